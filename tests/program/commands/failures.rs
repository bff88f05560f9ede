//! Tests of `status`, and of the other commands while a server is down.
//!
//! `shell` runs the `mqcontainer` binary. `ok` and `json` require success and return stdout. `expect(code, text)`
//! asserts the exit code and a part of stderr, and returns stdout. `numbers(n)` is the lines "1" to n.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::time::Duration;

use bytes::BytesMut;
use mqcontainer::admin::{AdminClient, Broker};
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::{Command, FLAG_RESPONSE};
use mqcontainer_protocol::frame;
use mqcontainer_protocol::headers::namesrv::RegisterBrokerRequest;
use mqcontainer_protocol::headers::send::SendResponse;
use serde_json::{Value, json};

use super::{FAILED, INCOMPLETE, UNHEALTHY, column, dledger_tables, numbers, one_master, start};
use crate::support::remoting::Server;
use crate::support::shell::Shell;
use crate::support::{TestClient, TestContainer, TestResult, broker_table, free_port, until};

/// Registers a master `b` with the topics `t` and `u` at an address on which nothing listens, like a broker whose
/// machine has failed.
pub(super) async fn register_dead_broker(peer: &TestClient, namesrv: &str) -> TestResult<()> {
    register_broker(peer, namesrv, &format!("127.0.0.1:{}", free_port())).await
}

async fn register_broker(peer: &TestClient, namesrv: &str, address: &str) -> TestResult<()> {
    let topics =
        json!({ "t": { "topicName": "t", "readQueueNums": 1, "writeQueueNums": 1 }, "u": { "topicName": "u" } });
    let body = json!({ "topicConfigSerializeWrapper": { "topicConfigTable": topics } }).to_string().into_bytes();
    let mut command = Command { code: request::REGISTER_BROKER, body: body.into(), ..Command::default() };
    let (broker_name, cluster_name) = ("b", "DefaultCluster");
    RegisterBrokerRequest {
        broker_name,
        cluster_name,
        broker_address: address,
        ha_server_address: address,
        ..Default::default()
    }
    .encode(&mut command.ext);
    peer.call(namesrv, command).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_is_down_makes_every_result_incomplete() -> TestResult<()> {
    let (running, shell, _) = one_master("").await?;
    shell.ok("topic create t --queues 1");
    shell.ok("group create g");
    let peer = TestClient::new();
    register_dead_broker(&peer, &running.namesrv).await?;
    assert_eq!(column(&json!(shell.json_lines("send t x --count 2")), "broker"), json!(["a", "a"]));
    for line in [
        "read t",
        "read t --key k",
        "topic list",
        "topic show t",
        "topic create v",
        "topic update t --queues 2",
        "group reset g --topic t --to first --yes",
        "group list",
        "group show g",
        "group create h",
        "group delete h --yes",
        "dlq list",
        "dlq show g",
        "topic delete t --yes",
    ] {
        shell.run(line).expect(INCOMPLETE, "b (127.0.0.1:");
    }
    shell.run("group show unknown").expect(FAILED, "cannot connect");
    let status: Value = serde_json::from_str(&shell.run("status --json").expect(UNHEALTHY, ""))?;
    assert_eq!(
        (&status["is_healthy"], column(&status["brokers"], "is_reachable")),
        (&json!(false), json!([true, false]))
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slave_without_its_master_serves_reads_with_a_warning_and_accepts_no_change() -> TestResult<()> {
    let master =
        broker_table("a", free_port()) + "brokerRole = \"SYNC_MASTER\"\ntotalReplicas = 2\ninSyncReplicas = 2\n";
    let dir = tempfile::tempdir()?;
    let slave =
        format!("brokerId = 1\nbrokerRole = \"SLAVE\"\nslaveReadEnable = true\nstorePathRootDir = {:?}\n", dir.path());
    let (running, shell) = start(&format!("{master}{}{slave}", broker_table("a", free_port())), 2).await?;
    shell.ok("topic create t --queues 1");
    shell.ok("group create g");
    shell.ok("send t x");
    shell.await_messages("t", 1);
    TestClient::new().remove_broker(&running.admin, "a").await?;
    assert!(shell.run("status --wait 300ms").expect(UNHEALTHY, "waiting: ").contains("a has no master"));
    assert_eq!(shell.run("read t").expect(INCOMPLETE, "a has no master"), "x\n");
    shell.run("group list").expect(INCOMPLETE, "a has no master");
    shell.run("group reset g --topic t --to last --yes").expect(FAILED, "a has no master");
    shell.run("topic create u").expect(FAILED, "a has no master");
    running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slave_that_is_refused_its_tables_is_a_problem() -> TestResult<()> {
    let access = r#"
        authenticationEnabled = true
        authorizationEnabled = true
        initAuthenticationUser = '{"username":"admin","password":"the-right-password"}'
        innerClientAuthenticationCredentials = '{"accessKey":"admin","secretKey":"another-password"}'
    "#;
    let dir = tempfile::tempdir()?;
    let slave = format!("brokerId = 1\nbrokerRole = 'SLAVE'\nstorePathRootDir = {:?}\n", dir.path());
    let [first, second] = [free_port(), free_port()].map(|port| broker_table("a", port) + access);
    let running = TestContainer::start(&format!("{first}\n{second}\n{slave}")).await?;
    let shell = Shell::new(&running.namesrv);
    for command in ["status", "doctor"] {
        until(command, || async {
            let result = shell.run(&format!("{command} --access-key admin --secret-key the-right-password"));
            result.code == UNHEALTHY
                && result.stdout.contains("cannot fetch the topics, groups or offsets of its master")
        })
        .await;
    }
    running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn follow_continues_across_a_failover_without_gaps_or_repeats() -> TestResult<()> {
    let (dir, ports) = (tempfile::tempdir()?, [free_port(), free_port(), free_port()]);
    let (running, shell) = start(&dledger_tables("d", &ports, dir.path()).concat(), 3).await?;
    shell.ok("topic create t --queues 1");
    let reader = shell.start("read t --follow --count 6");
    let next_three = || (0..3).map(|_| reader.next_line() + "\n").collect::<String>();
    shell.run_with_input("send t", numbers(3).as_bytes()).ok();
    assert_eq!(next_three(), numbers(3));

    let leader = shell.json("status")["brokers"][0]["address"].clone();
    let member = ports.iter().position(|port| leader == format!("127.0.0.1:{port}")).unwrap();
    TestClient::new().remove_broker_id(&running.admin, "d", member as i64).await?;
    shell.json_when("topic show t", |topic| topic["messages"] == 3);
    shell.run_with_input("send t", b"4\n5\n6\n").ok();
    assert_eq!(next_three(), "4\n5\n6\n");
    assert_eq!(reader.exit_code(), Some(0));
    assert!(shell.run("status").expect(UNHEALTHY, "").contains("only 2 of the 3 replicas of d are registered"));
    running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn unreachable_namesrvs_are_named_and_one_that_responds_is_enough() -> TestResult<()> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let (silent, refusing) = (listener.local_addr()?.to_string(), format!("127.0.0.1:{}", free_port()));
    let dead = Shell::new(&format!("{silent};{refusing}"));
    for line in ["send t x", "read t", "status", "status --wait 100ms"] {
        let exited = dead.run(&format!("{line} --timeout 200ms"));
        assert!(exited.stderr.contains(&silent), "{exited:?}");
        exited.expect(FAILED, &refusing);
    }
    let (running, shell, _) = one_master("").await?;
    Shell::new(&format!("{silent};{refusing};{}", running.namesrv)).ok("topic list");
    assert!(
        Shell::new(&format!("{refusing};{}", running.namesrv)).run("status").expect(UNHEALTHY, "").contains(&refusing)
    );
    assert!(shell.run("status --brokers 2").expect(UNHEALTHY, "").contains("only 1 of the 2 expected brokers"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn light_message_queues_are_reported_as_unsupported() -> TestResult<()> {
    let (_running, shell, _) = one_master("").await?;
    for line in ["read %LMQ%x", "read %LMQ%x --follow", "topic delete %LMQ%x --yes", "group show %LMQ%g"] {
        shell.run(line).expect(FAILED, "which this command does not support");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_that_fails_on_every_broker_prints_no_result() -> TestResult<()> {
    let (running, shell, _) = one_master("").await?;
    let peer = TestClient::new();
    register_dead_broker(&peer, &running.namesrv).await?;
    peer.remove_broker(&running.admin, "a").await?;
    let admin = &AdminClient::new(&running.namesrv);
    until("only b is registered", || async move { admin.replica_groups().await.is_ok_and(|groups| groups.len() == 1) })
        .await;
    for line in ["topic list", "topic list --json", "topic show t", "group list", "dlq list"] {
        assert_eq!(shell.run(line).expect(FAILED, "b (127.0.0.1:"), "", "{line}");
    }
    let report = shell.run("doctor --skip health,address,authentication").expect(INCOMPLETE, "b (127.0.0.1:");
    assert!(report.contains("The diagnosis is incomplete") && !report.contains("Found 0"), "{report}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_send_that_cannot_connect_is_not_reported_as_possibly_stored() -> TestResult<()> {
    let (running, shell, _) = one_master("").await?;
    let peer = TestClient::new();
    register_dead_broker(&peer, &running.namesrv).await?;
    let exited = shell.run("send t x");
    assert!(!exited.stderr.contains("may have stored"), "{exited:?}");
    exited.expect(FAILED, "cannot connect");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_waits_longer_than_a_master_waits_for_its_replicas() -> TestResult<()> {
    let silent = TcpListener::bind("127.0.0.1:0")?;
    let broker = Broker::from_address(&silent.local_addr()?.to_string());
    let admin = AdminClient::new("").with_timeout(Duration::from_secs(1));
    let change = Command { code: request::UPDATE_AND_CREATE_TOPIC, ..Command::default() };
    let error = admin.call(&broker, change).await.unwrap_err().to_string();
    assert!(error.contains("within 4s; the change may have been applied") && error.contains("--timeout"), "{error}");
    Ok(())
}

/// Acts as a broker that has no users, and closes the connection when it is asked to create a user.
fn serve_until_user_creation(listener: &TcpListener) -> std::io::Result<()> {
    let (mut stream, _) = listener.accept()?;
    let (mut input, mut byte) = (BytesMut::new(), [0]);
    loop {
        stream.read_exact(&mut byte)?;
        input.extend_from_slice(&byte);
        let Some(received) = frame::decode(&mut input).map_err(std::io::Error::other)? else { continue };
        if received.code == request::AUTH_CREATE_USER {
            return Ok(());
        }
        let response = Command { opaque: received.opaque, flag: FLAG_RESPONSE, ..Command::default() };
        stream.write_all(&frame::encode_to_bytes(&response))?;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_generated_password_is_printed_if_the_change_is_unconfirmed() -> TestResult<()> {
    let (running, shell, _) = one_master("").await?;
    let (listener, peer) = (TcpListener::bind("127.0.0.1:0")?, TestClient::new());
    register_broker(&peer, &running.namesrv, &listener.local_addr()?.to_string()).await?;
    std::thread::spawn(move || serve_until_user_creation(&listener));
    let stdout = shell.run("user create app --broker b").expect(FAILED, "the change may have been applied");
    assert!(stdout.starts_with("Password: "), "{stdout}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_send_over_the_quota_is_not_reported_as_possibly_stored() -> TestResult<()> {
    let (_running, shell, _) = one_master("quota.topic.send_bytes_per_second = 1").await?;
    shell.ok(&format!("send t {}", "x".repeat(1_000)));
    let refused = shell.run("send t x");
    assert!(!refused.stderr.contains("may have stored"), "{}", refused.stderr);
    refused.expect(FAILED, "the send quota of topic t");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_send_outwaits_the_broker_and_reports_a_possible_duplicate() -> TestResult<()> {
    let (running, shell, _) = one_master("").await?;
    let (broker, peer) = (Server::start(Default::default()), TestClient::new());
    register_broker(&peer, &running.namesrv, &broker.address().to_string()).await?;
    let command = std::thread::spawn(move || shell.run("send t x"));
    let next_attempt = async || {
        until("a send arrives", || async { broker.service.held() > 0 }).await;
        broker.service.held.lock().unwrap().remove(0)
    };
    let first = next_attempt().await;
    first.connection.close("the response is lost");
    let second = next_attempt().await;
    // This is longer than the default `slaveTimeout`.
    tokio::time::sleep(Duration::from_millis(3_200)).await;
    let mut stored = Command::default();
    SendResponse::default().encode(&mut stored.ext);
    second.reply.respond(stored);
    command.join().unwrap().expect(0, "may be stored twice");
    assert_eq!(broker.service.held(), 0);
    Ok(())
}
