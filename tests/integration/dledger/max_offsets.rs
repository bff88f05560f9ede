//! Test of the max offsets that DLedger members report right after a restart.

use std::error::Error;

use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::offset::OffsetResponse;
use mqcontainer_raft::Role;

use super::group::Group;
use super::{ALL_MEMBERS, Producer, TOPIC, response_code};
use crate::support::{DEADLINE, TestClient, TestResult, until};

/// Returns the max offset of queue 0, retrying while the member responds with `SYSTEM_BUSY`.
async fn max_offset(peer: &TestClient, address: &str) -> TestResult<i64> {
    let mut query = Command { code: request::GET_MAX_OFFSET, ..Command::default() };
    query.ext.set("topic", TOPIC);
    query.ext.set("queueId", "0");
    let retrying = async {
        loop {
            match peer.call(address, query.clone()).await {
                Ok(response) => return Ok::<_, Box<dyn Error>>(OffsetResponse::decode(&response.ext)?.offset.0),
                Err(error) if response_code(&*error) == Some(response::SYSTEM_BUSY) => {}
                Err(error) => return Err(error),
            }
        }
    };
    tokio::time::timeout(DEADLINE, retrying).await?
}

#[apply(simulated_test!)]
async fn restarted_member_reports_max_offset_only_once_known() -> TestResult<()> {
    let mut producer = Producer { peer: TestClient::new(), sent: 0, acknowledged: Vec::new() };
    let mut group = Group::new(3, "")?;
    group.start_all().await?;
    let leader = producer.send(&group, &ALL_MEMBERS, 100).await?;
    // A message whose send failed may have been stored anyway.
    let expected_range = 100..=i64::try_from(producer.sent)?;
    for member in ALL_MEMBERS {
        group.kill(member).await;
    }
    // On its own, the former leader cannot know the committed max offset. Clients may still query it, because
    // NameServers can list it as the leader for a while.
    group.start(leader).await?;
    let address = group.address(leader);
    let early_query =
        tokio::spawn(async move { max_offset(&TestClient::new(), &address).await.map_err(|error| error.to_string()) });
    until("the former leader has requested pre-votes", || async {
        group.raft_status(leader).is_some_and(|raft_status| raft_status.role == Role::PreCandidate)
    })
    .await;
    for member in ALL_MEMBERS.into_iter().filter(|member| *member != leader) {
        group.start(member).await?;
        let max_offset = max_offset(&producer.peer, &group.address(member)).await?;
        assert!(expected_range.contains(&max_offset), "member {member} reports max offset {max_offset}");
    }
    let max_offset = early_query.await??;
    assert!(expected_range.contains(&max_offset), "{max_offset}");
    group.stop_all().await;
    Ok(())
}
