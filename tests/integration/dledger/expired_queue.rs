//! A queue whose messages have all expired, in a group that replaces a disk.

use mqcontainer::protocol::codes::request;
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::ids::QueueOffset;

use super::group::Group;
use super::{ALL_MEMBERS, TOPIC, send_to_new_leader};
use crate::support::{Outcome, Peer, until};

const IDLE_TOPIC: &str = "quiet";
/// The member that gets another disk; it leads when it can.
const WIPED_MEMBER: u32 = 2;

/// It leads without ever having had a message of that queue, and a group that has read forty gets the next one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wiped_member_as_leader_continues_offsets_of_an_expired_queue() -> Outcome<()> {
    let peer = Peer::new();
    let settings = "fileReservedTime = \"0h\"\npreferredLeaderId = \"n2\"\nraft.election_timeout_millis = [2500, 3500]";
    let mut group = Group::new(3, settings)?;
    group.start_all().await?;
    let leader = group.address(group.leader(&[WIPED_MEMBER]).await);
    for number in 0..40 {
        assert_eq!(send_to_new_leader(&peer, &leader, IDLE_TOPIC, "old").await?, QueueOffset(number));
    }
    // Three files of 1 MiB each.
    for number in 0..60 {
        peer.send(&leader, TOPIC, &format!("{number:060000}")).await?;
    }
    until("the messages of the quiet queue have expired", async || {
        let mut has_expired = true;
        for member in ALL_MEMBERS {
            let address = group.address(member);
            let clean = Command { code: request::DELETE_EXPIRED_COMMITLOG, ..Command::default() };
            let oldest = peer.offset(&address, request::GET_MIN_OFFSET, IDLE_TOPIC).await;
            has_expired &=
                peer.call(&address, clean).await.is_ok() && oldest.is_ok_and(|oldest| oldest == QueueOffset(40));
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
    until("the group at 40 gets it", async || {
        peer.pull(&leader, IDLE_TOPIC, QueueOffset(40)).await.is_ok_and(|bodies| bodies == ["new"])
    })
    .await;
    group.stop_all().await;
    Ok(())
}
