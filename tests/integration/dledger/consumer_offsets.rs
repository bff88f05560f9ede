//! Tests that the consumer offsets of a DLedger group survive crashes and shutdowns of its members.
//!
//! The leader replicates consumer offsets by writing them to the commit log as records, twice a second.

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::offset::{OffsetResponse, QueryConsumerOffsetRequest, UpdateConsumerOffsetRequest};
use mqcontainer_protocol::ids::{QueueId, QueueOffset};

use super::group::{Group, commit_log_bytes};
use super::{ALL_MEMBERS, Producer, TOPIC, all_except};
use crate::support::{DEADLINE, TestClient, TestResult, until};

const QUEUE: QueueId = QueueId(0);

async fn commit(peer: &TestClient, address: &str, offset: i64) -> TestResult<()> {
    let mut command = Command { code: request::UPDATE_CONSUMER_OFFSET, ..Command::default() };
    let commit_offset = QueueOffset(offset);
    UpdateConsumerOffsetRequest { consumer_group: "c", topic: TOPIC, queue_id: QUEUE, commit_offset }
        .encode(&mut command.ext);
    peer.call(address, command).await.map(drop)
}

async fn query_offset(peer: &TestClient, address: &str) -> TestResult<i64> {
    let mut command = Command { code: request::QUERY_CONSUMER_OFFSET, ..Command::default() };
    let set_zero_if_not_found = Some(false);
    QueryConsumerOffsetRequest { consumer_group: "c", topic: TOPIC, queue_id: QUEUE, set_zero_if_not_found }
        .encode(&mut command.ext);
    Ok(OffsetResponse::decode(&peer.call(address, command).await?.ext)?.offset.0)
}

/// Counts the records in a member's commit log that store `offset` as the consumer offset.
fn count_offset_records(group: &Group, member: u32, offset: i64) -> usize {
    let record = format!("\"{TOPIC}@c\":{{\"0\":{offset}}}");
    commit_log_bytes(&group.root(member)).windows(record.len()).filter(|bytes| *bytes == record.as_bytes()).count()
}

/// Commits `offset` to the current leader, repeatedly, until every member's commit log has a record of it.
async fn commit_until_replicated(peer: &TestClient, group: &Group, offset: i64) {
    until("every member has a record of the offset", || async {
        let leader = group.leader(&ALL_MEMBERS).await;
        commit(peer, &group.address(leader), offset).await.is_ok()
            && ALL_MEMBERS.iter().all(|member| count_offset_records(group, *member, offset) > 0)
    })
    .await;
}

/// Queries the consumer offset from the current leader among `candidates`. Retries on errors, because on a busy machine
/// the leader can change at any time.
async fn offset_at_leader(peer: &TestClient, group: &Group, candidates: &[u32]) -> TestResult<i64> {
    let querying = async {
        loop {
            if let Ok(offset) = query_offset(peer, &group.address(group.leader(candidates).await)).await {
                return offset;
            }
        }
    };
    Ok(tokio::time::timeout(DEADLINE, querying).await?)
}

/// Settings under which the periodic flush of the offset file never runs during a test, and the leader keeps its role
/// until it is stopped, even on a busy machine.
const SETTINGS: &str = "flushConsumerOffsetInterval = 3600000\nraft.election_timeout_millis = [2500, 3500]";

#[apply(simulated_test!)]
async fn offsets_survive_killing_all_members() -> TestResult<()> {
    let mut producer = Producer { peer: TestClient::new(), sent: 0, acknowledged: Vec::new() };
    let mut group = Group::new(3, SETTINGS)?;
    group.start_all().await?;
    producer.send(&group, &ALL_MEMBERS, 20).await?;
    for offset in [7, 8] {
        commit_until_replicated(&producer.peer, &group, offset).await;
    }
    for member in ALL_MEMBERS {
        group.kill(member).await;
    }
    group.start_all().await?;
    assert_eq!(offset_at_leader(&producer.peer, &group, &ALL_MEMBERS).await?, 8);
    group.stop_all().await;
    Ok(())
}

// Values for the parameter `all_at_once` of `commit_then_stop_leader`.
const STOP_LEADER_ONLY: bool = false;
const STOP_ALL: bool = true;

/// Commits two offsets and immediately stops the leader, or all members if `all_at_once` is set. The second commit
/// comes too late for the regular replication of offsets, so the shutdown has to replicate it. Returns the former
/// leader and the second offset.
///
/// A stopping leader waits only half a second for its followers, which may be too short on a busy machine. In that case
/// the attempt is repeated with the next two offsets.
async fn commit_then_stop_leader(
    peer: &TestClient,
    group: &mut Group,
    first_offset: i64,
    all_at_once: bool,
) -> TestResult<(u32, i64)> {
    let stopping = async {
        for offset in (first_offset..).step_by(2) {
            let leader = group.leader(&ALL_MEMBERS).await;
            let address = group.address(leader);
            let is_committed =
                commit(peer, &address, offset).await.is_ok() && commit(peer, &address, offset + 1).await.is_ok();
            match all_at_once {
                true => group.stop_all().await,
                false => group.stop(leader).await,
            }
            if is_committed
                && all_except(leader).iter().all(|member| count_offset_records(group, *member, offset + 1) > 0)
            {
                return Ok((leader, offset + 1));
            }
            match all_at_once {
                true => group.start_all().await?,
                false => group.start(leader).await?,
            }
        }
        unreachable!("the range of offsets is unbounded")
    };
    tokio::time::timeout(DEADLINE, stopping).await?
}

#[apply(simulated_test!)]
async fn graceful_shutdown_replicates_the_newest_offsets() -> TestResult<()> {
    let mut producer = Producer { peer: TestClient::new(), sent: 0, acknowledged: Vec::new() };
    let mut group = Group::new(3, SETTINGS)?;
    group.start_all().await?;
    producer.send(&group, &ALL_MEMBERS, 20).await?;
    let (leader, newest_offset) = commit_then_stop_leader(&producer.peer, &mut group, 3, STOP_LEADER_ONLY).await?;
    assert_eq!(offset_at_leader(&producer.peer, &group, &all_except(leader)).await?, newest_offset);
    group.start(leader).await?;

    // Stop all members at once, then restart the group without its former leader.
    let (leader, newest_offset) =
        commit_then_stop_leader(&producer.peer, &mut group, newest_offset + 1, STOP_ALL).await?;
    let others = all_except(leader);
    for member in &others {
        group.start(*member).await?;
    }
    assert_eq!(offset_at_leader(&producer.peer, &group, &others).await?, newest_offset);
    group.stop_all().await;
    Ok(())
}
