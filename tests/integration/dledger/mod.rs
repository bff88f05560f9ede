//! Three members of a DLedger group: they elect a leader, take messages, lose leaders, and lose nothing that was acknowledged. And
//! a directory that was a master's becomes a member's, and is a master's again.

mod away;
mod changing;
mod damage;
mod ends;
mod group;
mod positions;
mod quiet;
mod tables;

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
const ALL: [u32; 3] = [0, 1, 2];

/// Whoever leads goes on although the machine stands still for a moment.
const STEADY: &str = "raft.election_timeout_millis = [2500, 3500]";

/// Sends messages with growing numbers. One that was not acknowledged may be there all the same, so it is sent no second time.
struct Producer {
    peer: Peer,
    sent: usize,
    acknowledged: Vec<String>,
}

impl Producer {
    /// Sends until `count` more are acknowledged, to whoever of these members leads: on a loaded machine that may change at any time.
    /// Returns who took the last one.
    async fn send(&mut self, group: &Group, among: &[u32], count: usize) -> Outcome<u32> {
        let wanted = self.acknowledged.len() + count;
        tokio::time::timeout(DEADLINE, async {
            loop {
                let leader = group.leader(among).await;
                let body = format!("{:06}", self.sent);
                self.sent += 1;
                match self.peer.send(&group.address(leader), TOPIC, &body).await {
                    Ok(_) => self.acknowledged.push(body),
                    Err(error)
                        if matches!(code(&*error), Some(response::SERVICE_NOT_AVAILABLE | response::SYSTEM_ERROR)) => {}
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
        let answer = self.peer.send(&group.address(member), TOPIC, "to one that does not lead").await;
        answer.is_err_and(|error| code(&*error) == Some(response::SERVICE_NOT_AVAILABLE))
    }
}

/// Sends until it is not refused: a new leader is announced before a majority has answered its first heartbeat.
async fn send_to_new_leader(peer: &Peer, leader: &str, topic: &str, body: &str) -> Outcome<QueueOffset> {
    let sending = async {
        loop {
            match peer.send(leader, topic, body).await {
                Err(error) if is_not_now(&*error) => {}
                sent => return sent,
            }
        }
    };
    tokio::time::timeout(DEADLINE, sending).await?
}

fn is_not_now(error: &(dyn std::error::Error + 'static)) -> bool {
    matches!(code(error), Some(response::SERVICE_NOT_AVAILABLE | response::SYSTEM_BUSY))
}

/// All members but one.
fn without(member: u32) -> Vec<u32> {
    ALL.into_iter().filter(|other| *other != member).collect()
}

fn code(error: &(dyn std::error::Error + 'static)) -> Option<i32> {
    error.downcast_ref::<Refused>().map(|refused| refused.code)
}

async fn lives_on(flush: &str) -> Outcome<()> {
    let mut producer = Producer { peer: Peer::new(), sent: 0, acknowledged: Vec::new() };
    let mut group = Group::new(3, &format!("flushDiskType = \"{flush}\""))?;
    group.start_all().await?;
    producer.send(&group, &ALL, 100).await?;
    until("the others say that they do not lead", || async {
        let others = without(group.leader(&ALL).await);
        producer.is_refused(&group, others[0]).await && producer.is_refused(&group, others[1]).await
    })
    .await;

    // The leader is gone from one moment to the next.
    let first = group.leader(&ALL).await;
    group.kill(first).await;
    let second = producer.send(&group, &without(first), 100).await?;
    group.start(first).await?;

    // The next one hears nobody and nobody hears it: it stops taking messages by itself.
    group.shut_off(second, true);
    producer.send(&group, &without(second), 100).await?;
    until("the old leader knows", || producer.is_refused(&group, second)).await;
    group.shut_off(second, false);

    // And one that is asked to stop.
    until("the old leader follows", || async {
        group.raft_status(second).is_some_and(|raft_status| raft_status.leader.is_some())
    })
    .await;
    let leader = group.leader(&ALL).await;
    group.stop(leader).await;
    producer.send(&group, &without(leader), 100).await?;
    group.start(leader).await?;

    producer.send(&group, &ALL, 1).await?;
    group.logs_become_equal().await;
    let acknowledged = producer.acknowledged;
    let mut read: Vec<String> = Vec::new();
    while read.last() != acknowledged.last() {
        let (from, last) = (QueueOffset(i64::try_from(read.len())?), group.leader(&ALL).await);
        match tokio::time::timeout(DEADLINE, producer.peer.pull(&group.address(last), TOPIC, from)).await? {
            Ok(more) => read.extend(more),
            // It leads no more: a busy machine may change that at any time.
            Err(error) if is_not_now(&*error) => {}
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
async fn a_group_lives_on_without_its_leader() -> Outcome<()> {
    lives_on("ASYNC_FLUSH").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_that_flushes_lives_on_without_its_leader() -> Outcome<()> {
    lives_on("SYNC_FLUSH").await
}

/// An ordinary master on the directory of a member.
async fn as_master(group: &Group, member: u32, sends: std::ops::Range<usize>, expected: usize) -> Outcome<()> {
    let folder = group.folder();
    let table = format!(
        "[[broker]]\nlistenPort = {}\nbrokerRole = \"ASYNC_MASTER\"\nstorePathRootDir = \"{}\"\n",
        free_port(),
        group.root(member).display()
    );
    let config = Arc::new(config(folder, &table).brokers.remove(0));
    assert_eq!(config.role, Role::AsyncMaster);
    let transport = Transport::new(Limits::default());
    let live =
        group::start(group.env(), &transport, &config, mailbox::bounded(1).0, watch::channel(LocalLinks::new()).1)
            .await?;
    let (peer, address) = (Peer::new(), format!("127.0.0.1:{}", config.ports.main));
    for number in sends {
        peer.send(&address, TOPIC, &format!("{number:06}")).await?;
    }
    let bodies = peer.pull_all(&address, TOPIC, expected).await?;
    assert_eq!(bodies, (0..expected).map(|number| format!("{number:06}")).collect::<Vec<_>>());
    live.end().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_of_a_master_becomes_a_members_and_a_masters_again() -> Outcome<()> {
    // The others learn first: two empty voters could elect one of themselves.
    let mut group = Group::new(3, "raft.learners = [\"n1\", \"n2\"]")?;
    as_master(&group, 0, 0..50, 50).await?;
    let before = group::log(&group.root(0));
    group.start_all().await?;
    let leader = group.leader(&[0, 1, 2]).await;
    assert_eq!(leader, 0);
    let acknowledged = (0..50).map(|number| format!("{number:06}")).collect();
    let mut producer = Producer { peer: Peer::new(), sent: 50, acknowledged };
    producer.send(&group, &[0], 50).await?;
    assert_eq!(producer.peer.pull_all(&group.address(0), TOPIC, 100).await?, producer.acknowledged);
    group.logs_become_equal().await;
    group.stop_all().await;
    assert!(group::log(&group.root(2)).starts_with(&before), "not a byte of the master's log has changed");
    as_master(&group, 0, 100..120, 120).await?;
    as_master(&group, 2, 100..110, 110).await?;
    Ok(())
}
