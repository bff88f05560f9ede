//! Tests of a DLedger group of three members: they elect a leader, accept messages and survive the loss of leaders
//! without losing an acknowledged message. One test converts a master's store into a member's store and back.

mod consumer_offsets;
mod corruption;
mod expired_queue;
mod group;
mod late_heartbeats;
mod long_outage;
mod max_offsets;
mod membership_change;
mod metadata;

use std::sync::Arc;

use group::{Group, config};
use mqcontainer_broker::LocalLinks;
use mqcontainer_config::Role;
use mqcontainer_env::mailbox;
use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_remoting::{Limits, Transport};
use tokio::sync::watch;

use crate::support::{DEADLINE, Refused, TestClient, TestResult, free_port, until};

const TOPIC: &str = "T";

const ALL_MEMBERS: [u32; 3] = [0, 1, 2];

/// An election timeout long enough for the leader to keep its role when the machine stalls briefly.
const LONG_ELECTION_TIMEOUT: &str = "raft.election_timeout_millis = [2500, 3500]";

/// A producer that sends messages with increasing numbers as bodies. It never retries a message, because an
/// unacknowledged message may have been stored anyway.
struct Producer {
    peer: TestClient,
    /// The number of sends so far, including failed ones.
    sent: usize,
    acknowledged: Vec<String>,
}

impl Producer {
    /// Sends until `count` more messages are acknowledged. Each message goes to the current leader among `candidates`,
    /// which can change at any time on a busy machine. Returns the member that acknowledged the last message.
    async fn send(&mut self, group: &Group, candidates: &[u32], count: usize) -> TestResult<u32> {
        let target_count = self.acknowledged.len() + count;
        tokio::time::timeout(DEADLINE, async {
            loop {
                let leader = group.leader(candidates).await;
                let body = format!("{:06}", self.sent);
                self.sent += 1;
                match self.peer.send(&group.address(leader), TOPIC, &body).await {
                    Ok(_) => self.acknowledged.push(body),
                    Err(error)
                        if matches!(
                            response_code(&*error),
                            Some(response::SERVICE_NOT_AVAILABLE | response::SYSTEM_ERROR)
                        ) => {}
                    Err(error) => return Err(error),
                }
                if self.acknowledged.len() == target_count {
                    return Ok(leader);
                }
            }
        })
        .await?
    }

    /// Returns whether `member` refuses a send because it is not the leader.
    async fn is_refused(&self, group: &Group, member: u32) -> bool {
        let response = self.peer.send(&group.address(member), TOPIC, "to one that does not lead").await;
        response.is_err_and(|error| response_code(&*error) == Some(response::SERVICE_NOT_AVAILABLE))
    }
}

/// Sends a message, retrying while it is refused. A new leader can be announced before it accepts sends.
async fn send_to_new_leader(peer: &TestClient, leader: &str, topic: &str, body: &str) -> TestResult<QueueOffset> {
    let sending = async {
        loop {
            match peer.send(leader, topic, body).await {
                Err(error) if is_retryable(&*error) => {}
                sent => return sent,
            }
        }
    };
    tokio::time::timeout(DEADLINE, sending).await?
}

fn is_retryable(error: &(dyn std::error::Error + 'static)) -> bool {
    matches!(response_code(error), Some(response::SERVICE_NOT_AVAILABLE | response::SYSTEM_BUSY))
}

fn all_except(member: u32) -> Vec<u32> {
    ALL_MEMBERS.into_iter().filter(|other| *other != member).collect()
}

/// Returns the response code if `error` is a broker's error response, and `None` for any other error.
fn response_code(error: &(dyn std::error::Error + 'static)) -> Option<i32> {
    error.downcast_ref::<Refused>().map(|refused| refused.code)
}

async fn assert_survives_leader_loss(flush_disk_type: &str) -> TestResult<()> {
    let mut producer = Producer { peer: TestClient::new(), sent: 0, acknowledged: Vec::new() };
    let mut group = Group::new(3, &format!("flushDiskType = \"{flush_disk_type}\""))?;
    group.start_all().await?;
    producer.send(&group, &ALL_MEMBERS, 100).await?;
    until("the followers refuse sends", || async {
        let others = all_except(group.leader(&ALL_MEMBERS).await);
        producer.is_refused(&group, others[0]).await && producer.is_refused(&group, others[1]).await
    })
    .await;

    // First failover: the leader crashes.
    let first_leader = group.leader(&ALL_MEMBERS).await;
    group.kill(first_leader).await;
    let second_leader = producer.send(&group, &all_except(first_leader), 100).await?;
    group.start(first_leader).await?;

    // Second failover: the new leader is partitioned from the group and must stop accepting messages on its own.
    group.set_isolated(second_leader, true);
    producer.send(&group, &all_except(second_leader), 100).await?;
    until("the isolated leader refuses sends", || producer.is_refused(&group, second_leader)).await;
    group.set_isolated(second_leader, false);

    // Third failover: the leader is shut down gracefully.
    until("the formerly isolated member knows the leader", || async {
        group.raft_status(second_leader).is_some_and(|raft_status| raft_status.leader.is_some())
    })
    .await;
    let leader = group.leader(&ALL_MEMBERS).await;
    group.stop(leader).await;
    producer.send(&group, &all_except(leader), 100).await?;
    group.start(leader).await?;

    producer.send(&group, &ALL_MEMBERS, 1).await?;
    group.wait_for_equal_logs().await;
    let acknowledged = producer.acknowledged;
    let mut read: Vec<String> = Vec::new();
    while read.last() != acknowledged.last() {
        let (from, current_leader) = (QueueOffset(i64::try_from(read.len())?), group.leader(&ALL_MEMBERS).await);
        match tokio::time::timeout(DEADLINE, producer.peer.pull(&group.address(current_leader), TOPIC, from)).await? {
            Ok(more) => read.extend(more),
            // The member is no longer the leader, which can happen at any time on a busy machine.
            Err(error) if is_retryable(&*error) => {}
            Err(error) => return Err(error),
        }
    }
    // A message whose send failed may have been stored anyway. Every acknowledged message must be present, in order.
    read.retain(|body| acknowledged.contains(body));
    assert_eq!(read, acknowledged);
    group.stop_all().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn async_flush_group_survives_leader_loss() -> TestResult<()> {
    assert_survives_leader_loss("ASYNC_FLUSH").await
}

#[apply(simulated_test!)]
async fn sync_flush_group_survives_leader_loss() -> TestResult<()> {
    assert_survives_leader_loss("SYNC_FLUSH").await
}

/// Runs an ordinary master on the store of `member`, sends the messages numbered `sends`, and checks that the queue
/// then holds `expected` messages in order.
async fn run_as_master(group: &Group, member: u32, sends: std::ops::Range<usize>, expected: usize) -> TestResult<()> {
    let dir = group.dir();
    let table = format!(
        "[[broker]]\nlistenPort = {}\nbrokerRole = \"ASYNC_MASTER\"\nstorePathRootDir = \"{}\"\n",
        free_port(),
        group.root(member).display()
    );
    let config = Arc::new(config(dir, &table).brokers.remove(0));
    assert_eq!(config.role, Role::AsyncMaster);
    let transport = Transport::new(Limits::default());
    let running =
        group::start(group.env(), &transport, &config, mailbox::bounded(1).0, watch::channel(LocalLinks::new()).1)
            .await?;
    let (peer, address) = (TestClient::new(), format!("127.0.0.1:{}", config.ports.main));
    for number in sends {
        peer.send(&address, TOPIC, &format!("{number:06}")).await?;
    }
    let bodies = peer.pull_all(&address, TOPIC, expected).await?;
    assert_eq!(bodies, (0..expected).map(|number| format!("{number:06}")).collect::<Vec<_>>());
    running.shutdown().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn store_converts_from_master_to_dledger_and_back() -> TestResult<()> {
    // The new members start as learners. As voters with empty logs, the two could elect one of themselves.
    let mut group = Group::new(3, "raft.learners = [\"n1\", \"n2\"]")?;
    run_as_master(&group, 0, 0..50, 50).await?;
    let before = group::commit_log_bytes(&group.root(0));
    group.start_all().await?;
    let leader = group.leader(&[0, 1, 2]).await;
    assert_eq!(leader, 0);
    let acknowledged = (0..50).map(|number| format!("{number:06}")).collect();
    let mut producer = Producer { peer: TestClient::new(), sent: 50, acknowledged };
    producer.send(&group, &[0], 50).await?;
    assert_eq!(producer.peer.pull_all(&group.address(0), TOPIC, 100).await?, producer.acknowledged);
    group.wait_for_equal_logs().await;
    group.stop_all().await;
    assert!(
        group::commit_log_bytes(&group.root(2)).starts_with(&before),
        "the master's log must be preserved byte for byte"
    );
    run_as_master(&group, 0, 100..120, 120).await?;
    run_as_master(&group, 2, 100..110, 110).await?;
    Ok(())
}
