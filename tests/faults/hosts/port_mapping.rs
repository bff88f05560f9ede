//! Test of a DLedger group that serves clients inside and outside a private network, such as Docker's, at the same
//! time.
//!
//! ```text
//! OUTSIDE --> port mapper on Host::TEST --> SERVER <-- INSIDE          OUTSIDE has no link to SERVER
//! ```
//!
//! Like Docker's userland proxy, the mapper hides the client's address behind one from the inside network.

use std::collections::BTreeSet;

use mqcontainer_protocol::codes::response;
use tokio::net::{TcpListener, TcpStream};

use super::{DEFAULTS, program_on, start_on};
use crate::support::namespaces::run_isolated;
use crate::support::network::{Host, LinkCondition, Network};
use crate::support::shell::Exited;
use crate::support::{TestClient, TestResult, create_topic_command, until};

const SERVER: Host = Host(1);
const INSIDE: Host = Host(2);
const OUTSIDE: Host = Host(3);
const SERVER_IP: &str = "198.18.0.2";
const MAPPER_IP: &str = "198.18.0.1";

/// The `listenPort` of each member of the DLedger group.
const MEMBER_PORTS: [u16; 3] = [10_911, 10_921, 10_931];
/// The difference between a published port and the broker's port behind it.
const PUBLISHED_OFFSET: u16 = 10_000;

#[test]
fn inside_and_outside_clients_follow_a_failover() -> TestResult<()> {
    run_isolated(|| tokio::runtime::Runtime::new()?.block_on(follow_a_failover()))
}

async fn follow_a_failover() -> TestResult<()> {
    let (network, dir, peer) = (Network::create(0, 3)?, tempfile::tempdir()?, TestClient::new());
    network.set_link(OUTSIDE, SERVER, LinkCondition::BLOCKED);
    let server = start_on(&network, SERVER, dir.path(), &configuration())?;
    publish(9876, 19_876).await?;
    // Publish each member's main port and its fast (VIP channel) port.
    for port in MEMBER_PORTS.into_iter().flat_map(|port| [port, port - 2]) {
        publish(port + PUBLISHED_OFFSET, port).await?;
    }
    let (inside, outside) = (format!("{SERVER_IP}:9876"), format!("{MAPPER_IP}:9876"));
    let addresses = async |namesrv: &str, topic: &str| {
        let route = peer.route_data(namesrv, topic).await.unwrap_or_default();
        route.broker_datas.into_iter().next().map(|group| group.broker_addrs).unwrap_or_default()
    };
    let has_members = async |topic, count| {
        let members = addresses(&inside, topic).await;
        members.len() == count && members.contains_key(&0)
    };
    until("the group has a leader", || has_members("TBW102", 3)).await;
    let leader = addresses(&inside, "TBW102").await.remove(&0).unwrap();
    peer.call(&leader, create_topic_command("T", "NORMAL", 1)).await?;
    until("the topic has a route", || has_members("T", 3)).await;
    let listed = |ip: &str, offset| BTreeSet::from(MEMBER_PORTS.map(|port| format!("{ip}:{}", port + offset)));
    assert_eq!(BTreeSet::from_iter(addresses(&inside, "T").await.into_values()), listed(SERVER_IP, 0));
    assert_eq!(BTreeSet::from_iter(addresses(&outside, "T").await.into_values()), listed(MAPPER_IP, PUBLISHED_OFFSET));

    let client = |host, line: &str| {
        let mut command = program_on(&network, host);
        command.args(line.split(' ')).args([
            "--timeout=60s",
            "--namesrv",
            if host == INSIDE { &inside } else { &outside },
        ]);
        Exited::run(&mut command, b"").ok()
    };
    client(INSIDE, "send T first");
    client(OUTSIDE, "send T second");
    let leader_port: u16 = leader.rsplit_once(':').unwrap().1.parse()?;
    peer.send(&format!("{MAPPER_IP}:{}", leader_port + PUBLISHED_OFFSET - 2), "T", "through-vip").await?;

    let member = MEMBER_PORTS.iter().position(|port| *port == leader_port).unwrap();
    let removed = peer.remove_broker_id(&format!("{SERVER_IP}:10811"), "g", member.try_into()?).await?;
    assert_eq!(removed.code, response::SUCCESS);
    until("another member leads", || has_members("T", 2)).await;
    client(OUTSIDE, "send T third");
    for host in [INSIDE, OUTSIDE] {
        let read = client(host, "read T --follow --count 4");
        assert!(["first", "second", "through-vip", "third"].iter().all(|body| read.contains(body)), "{read}");
    }
    server.kill()
}

fn configuration() -> String {
    let peers = MEMBER_PORTS.iter().enumerate().map(|(member, port)| format!("n{member}-{SERVER_IP}:{}", port + 1));
    let peers = peers.collect::<Vec<_>>().join(";");
    let members = MEMBER_PORTS.iter().enumerate().map(|(member, port)| {
        format!(
            "[[broker]]\nbrokerName = \"g\"\nlistenPort = {port}\nenableDLegerCommitLog = true\ndLegerPeers = \"{peers}\"\n\
             dLegerSelfId = \"n{member}\"\nnetworks.addresses = [\"outside={MAPPER_IP}:{}\"]\n",
            port + PUBLISHED_OFFSET
        )
    });
    // `brokerIP1` is not set. The host has no default route, so its address must be found on its interface.
    format!("[namesrv]\nnetworks.ports = [\"outside=19876\"]\n{DEFAULTS}{}", members.collect::<String>())
}

/// Forwards connections from the mapper's port `published` to the server's port `target`.
async fn publish(published: u16, target: u16) -> TestResult<()> {
    let listener = TcpListener::bind((MAPPER_IP, published)).await?;
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            tokio::spawn(async move {
                tokio::io::copy_bidirectional(&mut client, &mut TcpStream::connect((SERVER_IP, target)).await?).await
            });
        }
    });
    Ok(())
}
