//! Three members of a DLedger group: they elect a leader, take messages, lose leaders, and lose nothing that was acknowledged. And
//! a directory that was a master's becomes a member's, and is a master's again.

mod consumer_offsets;
mod corruption;
mod expired_queue;
mod group;
mod long_outage;
mod max_offsets;
mod membership_change;
mod metadata;

use std::sync::Arc;

use group::{Group, config};
use mqcontainer::broker::LocalLinks;
use mqcontainer::config::Role;
use mqcontainer::env::mailbox;
use mqcontainer::protocol::codes::response;
use mqcontainer::protocol::ids::QueueOffset;
use mqcontainer::remoting::{Limits, Transport};
use tokio::sync::watch;

use crate::support::{DEADLINE, Outcome, Peer, Refused, free_port, until};

const TOPIC: &str = "T";

/// All members.
const ALL_MEMBERS: [u32; 3] = [0, 1, 2];

/// Whoever leads goes on although the machine stands still for a moment.
const LONG_ELECTION_TIMEOUT: &str = "raft.election_timeout_millis = [2500, 3500]";

/// Sends messages with growing numbers. One that was not acknowledged may be there all the same, so it is sent no second time.
struct Producer {
    peer: Peer,
    sent: usize,
    acknowledged: Vec<String>,
}

impl Producer {
    /// Sends until `count` more are acknowledged, to whoever of these members leads: on a loaded machine that may change at any time.
    /// Returns who took the last one.
    async fn send(&mut self, group: &Group, candidates: &[u32], count: usize) -> Outcome<u32> {
        let wanted = self.acknowledged.len() + count;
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
                if self.acknowledged.len() == wanted {
                    return Ok(leader);
                }
            }
        })
        .await?
    }

    /// Whether a member says that it does not lead.
    async fn is_refused(&self, group: &Group, member: u32) -> bool {
        let response = self.peer.send(&group.address(member), TOPIC, "to one that does not lead").await;
        response.is_err_and(|error| response_code(&*error) == Some(response::SERVICE_NOT_AVAILABLE))
    }
}

/// Sends until it is not refused: a new leader is announced before a majority has answered its first heartbeat.
async fn send_to_new_leader(peer: &Peer, leader: &str, topic: &str, body: &str) -> Outcome<QueueOffset> {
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

/// All members but one.
fn all_except(member: u32) -> Vec<u32> {
    ALL_MEMBERS.into_iter().filter(|other| *other != member).collect()
}

fn response_code(error: &(dyn std::error::Error + 'static)) -> Option<i32> {
    error.downcast_ref::<Refused>().map(|refused| refused.code)
}

async fn survives_leader_loss(flush: &str) -> Outcome<()> {
    let mut producer = Producer { peer: Peer::new(), sent: 0, acknowledged: Vec::new() };
    let mut group = Group::new(3, &format!("flushDiskType = \"{flush}\""))?;
    group.start_all().await?;
    producer.send(&group, &ALL_MEMBERS, 100).await?;
    until("the others say that they do not lead", || async {
        let others = all_except(group.leader(&ALL_MEMBERS).await);
        producer.is_refused(&group, others[0]).await && producer.is_refused(&group, others[1]).await
    })
    .await;

    // The leader is gone from one moment to the next.
    let first = group.leader(&ALL_MEMBERS).await;
    group.kill(first).await;
    let second = producer.send(&group, &all_except(first), 100).await?;
    group.start(first).await?;

    // The next one hears nobody and nobody hears it: it stops taking messages by itself.
    group.isolated(second, true);
    producer.send(&group, &all_except(second), 100).await?;
    until("the old leader knows", || producer.is_refused(&group, second)).await;
    group.isolated(second, false);

    // And one that is asked to stop.
    until("the old leader follows", || async {
        group.raft_status(second).is_some_and(|raft_status| raft_status.leader.is_some())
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
            // It leads no more: a busy machine may change that at any time.
            Err(error) if is_retryable(&*error) => {}
            Err(error) => return Err(error),
        }
    }
    // What was answered with a failure may be there all the same; what was acknowledged is, in order.
    read.retain(|body| acknowledged.contains(body));
    assert_eq!(read, acknowledged);
    group.stop_all().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn async_flush_group_survives_leader_loss() -> Outcome<()> {
    survives_leader_loss("ASYNC_FLUSH").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sync_flush_group_survives_leader_loss() -> Outcome<()> {
    survives_leader_loss("SYNC_FLUSH").await
}

/// An ordinary master on the directory of a member.
async fn run_as_master(group: &Group, member: u32, sends: std::ops::Range<usize>, expected: usize) -> Outcome<()> {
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
    let (peer, address) = (Peer::new(), format!("127.0.0.1:{}", config.ports.main));
    for number in sends {
        peer.send(&address, TOPIC, &format!("{number:06}")).await?;
    }
    let bodies = peer.pull_all(&address, TOPIC, expected).await?;
    assert_eq!(bodies, (0..expected).map(|number| format!("{number:06}")).collect::<Vec<_>>());
    running.shutdown().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn store_converts_from_master_to_dledger_and_back() -> Outcome<()> {
    // The others learn first: two empty voters could elect one of themselves.
    let mut group = Group::new(3, "raft.learners = [\"n1\", \"n2\"]")?;
    run_as_master(&group, 0, 0..50, 50).await?;
    let before = group::commit_log_bytes(&group.root(0));
    group.start_all().await?;
    let leader = group.leader(&[0, 1, 2]).await;
    assert_eq!(leader, 0);
    let acknowledged = (0..50).map(|number| format!("{number:06}")).collect();
    let mut producer = Producer { peer: Peer::new(), sent: 50, acknowledged };
    producer.send(&group, &[0], 50).await?;
    assert_eq!(producer.peer.pull_all(&group.address(0), TOPIC, 100).await?, producer.acknowledged);
    group.wait_for_equal_logs().await;
    group.stop_all().await;
    assert!(group::commit_log_bytes(&group.root(2)).starts_with(&before), "not a byte of the master's log has changed");
    run_as_master(&group, 0, 100..120, 120).await?;
    run_as_master(&group, 2, 100..110, 110).await?;
    Ok(())
}
