//! Authentication and TLS of replication and Raft links between containers.
//!
//! A closed port requires credentials, which the peer proves in a challenge-response handshake. A hello is the first
//! data that a peer sends. A broker's HA or DLedger port is its client port plus one. `keys` are configuration lines.

use std::path::Path;

use bytes::Bytes;
use mqcontainer_config::Config;
use mqcontainer_env::Stream;
use mqcontainer_protocol::codes::{own, request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::{ha, raft};
use mqcontainer_replication::link::security::{LinkKind, LinkSecurity};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::support::{
    DEADLINE, TestClient, TestContainer, TestResult, broker_table, configuration, free_port, member_tables, until,
};

const CREDENTIALS: &str = "[security]\naccess_key = \"cluster\"\nsecret_key = \"first secret\"\n";
const REQUIRE_CREDENTIALS: &str = "ha.require_credentials = true\nraft.require_credentials = true\n";
const TLS: &str = "[tls]\nha.enable = true\nclient.authServer = false\n";
const TLS_ENFORCED: &str = "ha.mode = \"enforcing\"\n";

/// The only byte that a closed port sends to a peer without credentials.
const REFUSAL: [u8; 1] = [0xA7];

fn loopback_address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

/// Starts a container whose brokers register with `namesrv`.
async fn start(dir: TempDir, namesrv: &str, tables: &str) -> TestResult<TestContainer> {
    let ports = (free_port(), free_port());
    let text = configuration(dir.path(), ports.0, ports.1, tables);
    let text = text.replacen("[container]", &format!("[container]\nnamesrvAddr = \"{namesrv}\""), 1);
    TestContainer::from_text(dir, &text, ports, |env| env).await
}

fn slave_table(port: u16) -> String {
    broker_table("a", port) + "brokerRole = \"SLAVE\"\nbrokerId = 1\n"
}

/// Connects from `source`, sends `hello` and returns the start of the response.
async fn response_to(source: &str, port: u16, hello: &[u8]) -> TestResult<Vec<u8>> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(format!("{source}:0").parse()?)?;
    let (mut socket, mut response) = (socket.connect(loopback_address(port).parse()?).await?, Vec::new());
    socket.write_all(hello).await?;
    tokio::time::timeout(DEADLINE, socket.take(8).read_to_end(&mut response)).await??;
    Ok(response)
}

/// Returns whether a container with this `[security]` table completes the challenge on `port`.
async fn authenticates(security: &str, port: u16) -> TestResult<bool> {
    let text = format!("[namesrv]\n{security}{REQUIRE_CREDENTIALS}");
    let (config, _) = Config::load(Path::new("container.toml"), text.as_bytes(), &crate::support::host_env())?;
    let trust = mqcontainer_auth::trust::Trust::new(String::new());
    let links = LinkSecurity::new(&crate::support::environment(&config)?, &config.security, &trust, None, None);
    Ok(links
        .secure_outgoing(LinkKind::Replication, &loopback_address(port), Stream::connect(loopback_address(port)).await?)
        .await
        .is_ok())
}

#[apply(simulated_test!)]
async fn a_slave_replicates_at_every_step_of_closing_and_encrypting_a_group() -> TestResult<()> {
    let (closed, large) = (format!("{CREDENTIALS}{REQUIRE_CREDENTIALS}"), "x".repeat(3_000_000));
    // Each step gives the settings of the master and of the slave at one stage of a rolling change.
    let steps = [
        ("", CREDENTIALS),
        (CREDENTIALS, &*closed),
        (&*closed, CREDENTIALS),
        (&*closed, &*format!("{closed}{TLS}")),
        (&*format!("{closed}{TLS}{TLS_ENFORCED}"), &*format!("{CREDENTIALS}{TLS}")),
    ]
    .map(|(master, slave)| (master.to_owned(), slave.to_owned()));
    let replicate = async |(master_keys, slave_keys): &(String, String)| -> TestResult<()> {
        let (master_port, slave_port, peer) = (free_port(), free_port(), TestClient::new());
        let master = TestContainer::start(&(broker_table("a", master_port) + master_keys)).await?;
        let slave = start(tempfile::tempdir()?, &master.namesrv, &(slave_table(slave_port) + slave_keys)).await?;
        for body in [&*large, "small"] {
            peer.send(&loopback_address(master_port), "t", body).await?;
        }
        let slave_address = loopback_address(slave_port);
        until("the slave has both messages", || async {
            peer.offset(&slave_address, request::GET_MAX_OFFSET, "t").await.is_ok_and(|end| end == QueueOffset(2))
        })
        .await;
        tokio::join!(slave.stop(), master.stop());
        Ok(())
    };
    futures_util::future::try_join_all(steps.iter().map(replicate)).await.map(drop)
}

#[apply(simulated_test!)]
async fn a_closed_port_serves_only_listed_addresses_and_containers_with_its_credentials() -> TestResult<()> {
    let (port, dir) = (free_port(), tempfile::tempdir()?);
    let members = [free_port()];
    let tables = format!(
        "{}haSendHeartbeatInterval = 100\n{}{CREDENTIALS}{REQUIRE_CREDENTIALS}alternate_access_key = \"next\"\n\
         alternate_secret_key = \"second secret\"\nha.unsigned_addresses = [\"127.0.0.7\"]\n",
        broker_table("a", port),
        member_tables("g", &members, dir.path()).concat()
    );
    let _running = TestContainer::start_in(dir, &tables, |env| env).await?;
    let (ha_port, raft_port) = (port + 1, members[0] + 1);
    // The hellos of a Java slave (its offset), a Controller-mode slave, an mqcontainer slave and a Raft member.
    let java_report = [0; 8].to_vec();
    let auto_switch_hello = [[0, 0, 0, 1], [0; 4], [0; 4], [0, 0, 0, 2]].concat();
    let native_hello = [ha::GREETING.to_be_bytes(), [0; 4]].concat();
    let raft_greeting = raft::Greeting { container: 7 }.encode().to_vec();
    for hello in [&java_report, &auto_switch_hello, &native_hello, &raft_greeting] {
        assert_eq!(response_to("127.0.0.1", ha_port, hello).await?, REFUSAL);
        // An address in `ha.unsigned_addresses` gets no access to a DLedger port.
        assert_eq!(response_to("127.0.0.7", raft_port, hello).await?, REFUSAL);
    }
    assert_eq!(response_to("127.0.0.7", ha_port, &java_report).await?, [0; 8], "a frame at offset 0");
    let alternate = CREDENTIALS.replace("cluster", "next").replace("first", "second");
    for port in [ha_port, raft_port] {
        assert!(authenticates(CREDENTIALS, port).await? && authenticates(&alternate, port).await?);
        assert!(!authenticates(&CREDENTIALS.replace("first", "second"), port).await?);
    }
    Ok(())
}

#[apply(simulated_test!)]
async fn a_closed_slave_does_not_follow_a_master_that_cannot_prove_the_credentials() -> TestResult<()> {
    let impostor = TcpListener::bind("127.0.0.1:0").await?;
    let tables = format!(
        "{}haMasterAddress = \"{}\"\n{CREDENTIALS}{REQUIRE_CREDENTIALS}",
        slave_table(free_port()),
        impostor.local_addr()?
    );
    let _slave = TestContainer::start_without_waiting(tempfile::tempdir()?, &tables, |env| env).await?;
    let (mut socket, _) = tokio::time::timeout(DEADLINE, impostor.accept()).await??;
    // The slave opens the handshake with 8 bytes. The master echoes them with a nonce, and the slave responds with its
    // own nonce and a proof that it has the credentials.
    let (mut opening, mut nonce_and_proof, mut rest) = ([0; 8], [0; 52], Vec::new());
    socket.read_exact(&mut opening).await?;
    assert!(i64::from_be_bytes(opening) < 0, "a Java master must not take it for an acknowledged offset");
    socket.write_all(&[&opening[..], &[1; 32]].concat()).await?;
    socket.read_exact(&mut nonce_and_proof).await?;
    // The impostor replays the slave's own proof, which follows the nonce of 32 bytes.
    socket.write_all(&nonce_and_proof[32..]).await?;
    tokio::time::timeout(DEADLINE, socket.read_to_end(&mut rest)).await??;
    assert!(rest.is_empty(), "the slave accepted its own proof and sent a hello");
    Ok(())
}

#[apply(simulated_test!)]
async fn silent_connections_do_not_lock_slaves_out() -> TestResult<()> {
    let (port, mut silent) = (free_port(), Vec::new());
    let _running =
        TestContainer::start(&format!("{}{CREDENTIALS}{REQUIRE_CREDENTIALS}", broker_table("a", port))).await?;
    for _ in 0..200 {
        silent.push(TcpStream::connect(loopback_address(port + 1)).await?);
    }
    assert!(authenticates(CREDENTIALS, port + 1).await?);
    Ok(())
}

#[apply(simulated_test!)]
async fn a_dledger_group_commits_at_every_step_of_closing_and_encrypting_it() -> TestResult<()> {
    let closed = format!("{CREDENTIALS}{REQUIRE_CREDENTIALS}");
    let pairs = [
        [CREDENTIALS.to_owned(), closed.clone()],
        [closed.clone(), format!("{closed}{TLS}")],
        [format!("{closed}{TLS}"), format!("{closed}{TLS}{TLS_ENFORCED}")],
    ];
    // With only two of three members running, every commit needs the links between exactly those two.
    let commit = async |keys: &[String; 2]| -> TestResult<()> {
        let (namesrv, stores, peer) = (TestContainer::start("").await?, tempfile::tempdir()?, TestClient::new());
        let ports = [(); 3].map(|()| free_port());
        let mut members = Vec::new();
        for (table, keys) in member_tables("g", &ports, stores.path()).into_iter().zip(keys) {
            // On a busy machine, the handshakes take longer than the default timeout.
            let table = table + "raft.election_timeout_millis = \"3000;4000\"\n";
            members.push(start(tempfile::tempdir()?, &namesrv.namesrv, &(table + keys)).await?);
        }
        until("the group commits a message", || async {
            peer.send(&loopback_address(ports[0]), "t", "m").await.is_ok()
                || peer.send(&loopback_address(ports[1]), "t", "m").await.is_ok()
        })
        .await;
        futures_util::future::join_all(members.into_iter().map(TestContainer::stop)).await;
        Ok(())
    };
    futures_util::future::try_join_all(pairs.iter().map(commit)).await.map(drop)
}

/// Starts a container with Controller `number` of a group of three.
async fn start_controller(ports: &[u16; 3], number: usize, keys: &str) -> TestResult<TestContainer> {
    let (dir, [n0, n1, n2]) = (tempfile::tempdir()?, ports.map(loopback_address));
    let tables = format!(
        "[controller]\ncontrollerDLegerPeers = \"n0-{n0};n1-{n1};n2-{n2}\"\ncontrollerDLegerSelfId = \"n{number}\"\n\
         controllerStorePath = {:?}\n{keys}",
        dir.path()
    );
    TestContainer::start_in(dir, &tables, |env| env).await
}

#[apply(simulated_test!)]
async fn controllers_follow_a_leader_while_only_some_are_closed() -> TestResult<()> {
    let ports = [(); 3].map(|()| free_port());
    let closed = format!("{CREDENTIALS}{REQUIRE_CREDENTIALS}");
    let mut controllers = Vec::new();
    for (number, keys) in [CREDENTIALS, &closed, &format!("{closed}[tls]\nenable = true\nclient.authServer = false")]
        .into_iter()
        .enumerate()
    {
        controllers.push(start_controller(&ports, number, keys).await?);
    }
    for running in &controllers {
        until("the Controller has a leader", || async {
            running.http_get("/readyz").await.is_ok_and(|(_, text)| text.contains("in term"))
        })
        .await;
    }
    Ok(())
}

#[apply(simulated_test!)]
async fn a_closed_controller_refuses_raft_messages_without_a_valid_challenge() -> TestResult<()> {
    let (ports, peer) = ([(); 3].map(|()| free_port()), TestClient::new());
    let _running = start_controller(&ports, 0, &format!("{CREDENTIALS}{REQUIRE_CREDENTIALS}")).await?;
    // Each request names a step of the challenge, or is a Raft message (`None`). The proof is always wrong.
    for (step, expected) in [
        (None, response::NO_PERMISSION),
        (Some("prove"), response::NO_PERMISSION),
        (Some("start"), response::SUCCESS),
        (None, response::NO_PERMISSION),
        (Some("start"), response::SUCCESS),
        (Some("prove"), response::NO_PERMISSION),
        (None, response::NO_PERMISSION),
    ] {
        let mut command =
            Command { code: own::CONTROLLER_PEER, body: Bytes::from(vec![0; 52]).into(), ..Command::default() };
        step.into_iter().for_each(|step| command.ext.set("challenge", step));
        assert_eq!(peer.call_any_code(&loopback_address(ports[0]), command).await?.code, expected, "{step:?}");
    }
    Ok(())
}

#[apply(simulated_test!)]
async fn a_refused_link_is_in_the_audit_log() -> TestResult<()> {
    let (port, dir) = (free_port(), tempfile::tempdir()?);
    let file = dir.path().join("audit.log");
    let tables =
        format!("{}{CREDENTIALS}{REQUIRE_CREDENTIALS}audit.file = \"{}\"\n", broker_table("a", port), file.display());
    let running = TestContainer::start(&tables).await?;
    assert!(!authenticates(&CREDENTIALS.replace("first", "wrong"), port + 1).await?);
    until("the refusal is audited", || async {
        let text = std::fs::read_to_string(&file).unwrap_or_default();
        text.lines().any(|line| line.contains(r#""request":"LINK""#) && line.contains(r#""verdict":"refused""#))
    })
    .await;
    running.stop().await;
    Ok(())
}
