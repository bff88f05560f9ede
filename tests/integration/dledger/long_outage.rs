//! A member that was away while the others deleted what its log needs next.

use std::path::Path;

use mqcontainer::protocol::codes::request;
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::ids::QueueOffset;

use super::group::Group;
use super::{ALL_MEMBERS, TOPIC, all_except, send_to_new_leader};
use crate::support::{Outcome, Peer, until};

/// The oldest file of a log, by its name; none when it has just begun anew.
fn oldest_log_file(root: &Path) -> String {
    let names = std::fs::read_dir(root.join("commitlog")).unwrap().map(|entry| entry.unwrap().file_name());
    names.min().unwrap_or_default().into_string().unwrap()
}

/// It begins anew by itself, and is waited for until it has everything: before that no other one may be stopped.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_offline_longer_than_retention_resyncs() -> Outcome<()> {
    let peer = Peer::new();
    let mut group = Group::new(3, "fileReservedTime = \"0h\"\nraft.election_timeout_millis = [2500, 3500]")?;
    group.start_all().await?;
    let leader = group.leader(&ALL_MEMBERS).await;
    let others = all_except(leader);
    let (offline, other) = (others[0], others[1]);
    let body = |number: usize| format!("{number:060000}");
    peer.send(&group.address(leader), TOPIC, &body(0)).await?;
    group.wait_for_equal_logs().await;
    group.kill(offline).await;
    // Three files of 1 MiB each.
    for number in 1..60 {
        peer.send(&group.address(leader), TOPIC, &body(number)).await?;
    }
    let has_deleted = async |member: u32| {
        let clean = Command { code: request::DELETE_EXPIRED_COMMITLOG, ..Command::default() };
        peer.call(&group.address(member), clean).await.is_ok()
            && oldest_log_file(&group.root(member)) > oldest_log_file(&group.root(offline))
    };
    until("the others delete what comes next", async || {
        (has_deleted(leader).await & has_deleted(other).await)
            && oldest_log_file(&group.root(leader)) == oldest_log_file(&group.root(other))
    })
    .await;

    group.start(offline).await?;
    let has_ended = || group.running[&offline].started.join_handle.is_finished();
    until("it has given its log up", async || has_ended()).await;
    let replication = group.running[&offline].started.handle.replication_status().unwrap();
    assert!(replication.is_catching_up(), "{replication:?}");
    group.kill(offline).await;
    // A crash while it removes its log leaves some of the files.
    std::fs::remove_file(group.root(offline).join("commitlog").join(oldest_log_file(&group.root(offline))))?;
    // As its container does.
    group.start(offline).await?;
    until("it has caught up", async || {
        let replication = group.running[&offline].started.handle.replication_status().unwrap();
        let has_caught_up = oldest_log_file(&group.root(offline)) == oldest_log_file(&group.root(leader))
            && replication.lag_bytes() == Some(0);
        assert!(has_caught_up || replication.is_catching_up(), "{replication:?}");
        !replication.is_catching_up()
    })
    .await;
    group.wait_for_equal_logs().await;

    // Now another one may go, and the queue goes on with the same numbers.
    group.kill(leader).await;
    let next = group.leader(&others).await;
    let sent = send_to_new_leader(&peer, &group.address(next), TOPIC, "last").await?;
    assert_eq!(sent, QueueOffset(60));
    group.stop_all().await;
    Ok(())
}
