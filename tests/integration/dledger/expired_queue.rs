//! Test of a queue whose messages have all expired, in a DLedger group in which one member's disk is replaced.

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueOffset;

use super::group::Group;
use super::{ALL_MEMBERS, TOPIC, send_to_new_leader};
use crate::support::{TestClient, TestResult, until};

const IDLE_TOPIC: &str = "quiet";
/// The member whose disk is replaced. It is also the preferred leader.
const WIPED_MEMBER: u32 = 2;

/// The wiped member becomes leader without ever having stored a message of the queue. It must continue at queue offset
/// 40, so that a consumer group that has read 40 messages receives the next one.
#[apply(simulated_test!)]
async fn wiped_member_as_leader_continues_offsets_of_an_expired_queue() -> TestResult<()> {
    let peer = TestClient::new();
    let settings = "fileReservedTime = \"0h\"\npreferredLeaderId = \"n2\"\nraft.election_timeout_millis = [2500, 3500]";
    let mut group = Group::new(3, settings)?;
    group.start_all().await?;
    let leader = group.address(group.leader(&[WIPED_MEMBER]).await);
    for number in 0..40 {
        assert_eq!(send_to_new_leader(&peer, &leader, IDLE_TOPIC, "old").await?, QueueOffset(number));
    }
    // Fill three commit log files of 1 MiB each, so that retention can delete the file with the idle topic's messages.
    for number in 0..60 {
        peer.send(&leader, TOPIC, &format!("{number:060000}")).await?;
    }
    until("the messages of the idle topic have expired", async || {
        let mut has_expired = true;
        for member in ALL_MEMBERS {
            let address = group.address(member);
            let delete_expired = Command { code: request::DELETE_EXPIRED_COMMITLOG, ..Command::default() };
            let own = peer.own_offsets(&address, IDLE_TOPIC).await;
            has_expired &=
                peer.call(&address, delete_expired).await.is_ok() && own.is_ok_and(|own| own.min_offset == 40);
        }
        has_expired
    })
    .await;

    group.kill(WIPED_MEMBER).await;
    std::fs::remove_dir_all(group.root(WIPED_MEMBER))?;
    group.start(WIPED_MEMBER).await?;
    peer.disconnect(&leader);
    group.leader(&[WIPED_MEMBER]).await;
    assert_eq!(send_to_new_leader(&peer, &leader, IDLE_TOPIC, "new").await?, QueueOffset(40));
    until("a pull from offset 40 returns the new message", async || {
        peer.pull(&leader, IDLE_TOPIC, QueueOffset(40)).await.is_ok_and(|bodies| bodies == ["new"])
    })
    .await;
    group.stop_all().await;
    Ok(())
}
