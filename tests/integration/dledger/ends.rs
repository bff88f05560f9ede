//! What members that have just started say of the ends of their queues.

use std::error::Error;

use mqcontainer::protocol::codes::{request, response};
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::headers::offset::OffsetResponse;
use mqcontainer::raft::Role;

use super::group::Group;
use super::{ALL, Producer, TOPIC, code};
use crate::support::{DEADLINE, Outcome, Peer, until};

/// Where queue 0 ends, once the member says so.
async fn end(peer: &Peer, address: &str) -> Outcome<i64> {
    let mut question = Command { code: request::GET_MAX_OFFSET, ..Command::default() };
    question.ext.set("topic", TOPIC);
    question.ext.set("queueId", "0");
    let answered = async {
        loop {
            match peer.call(address, question.clone()).await {
                Ok(answer) => return Ok::<_, Box<dyn Error>>(OffsetResponse::decode(&answer.ext)?.offset.0),
                Err(error) if code(&*error) == Some(response::SYSTEM_BUSY) => {}
                Err(error) => return Err(error),
            }
        }
    };
    tokio::time::timeout(DEADLINE, answered).await?
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_starts_says_where_queues_end_when_it_knows() -> Outcome<()> {
    let mut producer = Producer { peer: Peer::new(), sent: 0, acknowledged: Vec::new() };
    let mut group = Group::new(3, "")?;
    group.start_all().await?;
    let leader = producer.send(&group, &ALL, 100).await?;
    // One that was refused may be there all the same.
    let all = 100..=i64::try_from(producer.sent)?;
    for member in ALL {
        group.kill(member).await;
    }
    // Alone it cannot know. NameServers may name it as the leader for a while.
    group.start(leader).await?;
    let address = group.address(leader);
    let asked = tokio::spawn(async move { end(&Peer::new(), &address).await.map_err(|error| error.to_string()) });
    until("it has asked for votes", || async {
        group.raft_status(leader).is_some_and(|raft_status| raft_status.role == Role::PreCandidate)
    })
    .await;
    for member in ALL.into_iter().filter(|member| *member != leader) {
        group.start(member).await?;
        let end = end(&producer.peer, &group.address(member)).await?;
        assert!(all.contains(&end), "{end} at {member}");
    }
    let end = asked.await??;
    assert!(all.contains(&end), "{end}");
    group.stop_all().await;
    Ok(())
}
