//! Test of a member that was offline while the other members deleted the commit log files that it needs to catch up.

use std::path::Path;

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueOffset;

use super::group::Group;
use super::{ALL_MEMBERS, TOPIC, all_except, send_to_new_leader};
use crate::support::{TestClient, TestResult, until};

/// Returns the name of the oldest commit log file, or an empty string if the log was just discarded.
fn oldest_log_file(root: &Path) -> String {
    let names = std::fs::read_dir(root.join("commitlog")).unwrap().map(|entry| entry.unwrap().file_name());
    names.min().unwrap_or_default().into_string().unwrap()
}

/// The member discards its log and resyncs automatically. It reports that it is catching up until it has the whole log,
/// so that an operator knows not to stop another member before then.
#[apply(simulated_test!)]
async fn member_offline_longer_than_retention_resyncs() -> TestResult<()> {
    let peer = TestClient::new();
    let mut group = Group::new(3, "fileReservedTime = \"0h\"\nraft.election_timeout_millis = [2500, 3500]")?;
    group.start_all().await?;
    let leader = group.leader(&ALL_MEMBERS).await;
    let others = all_except(leader);
    let (offline, other) = (others[0], others[1]);
    let body = |number: usize| format!("{number:060000}");
    peer.send(&group.address(leader), TOPIC, &body(0)).await?;
    group.wait_for_equal_logs().await;
    group.kill(offline).await;
    // Fill three commit log files of 1 MiB each.
    for number in 1..60 {
        peer.send(&group.address(leader), TOPIC, &body(number)).await?;
    }
    let has_deleted_needed_files = async |member: u32| {
        let delete_expired = Command { code: request::DELETE_EXPIRED_COMMITLOG, ..Command::default() };
        peer.call(&group.address(member), delete_expired).await.is_ok()
            && oldest_log_file(&group.root(member)) > oldest_log_file(&group.root(offline))
    };
    until("the other members delete the files that the offline member needs", async || {
        (has_deleted_needed_files(leader).await & has_deleted_needed_files(other).await)
            && oldest_log_file(&group.root(leader)) == oldest_log_file(&group.root(other))
    })
    .await;

    group.start(offline).await?;
    let has_ended = || group.running[&offline].started.join_handle.is_finished();
    until("the member stops in order to resync", async || has_ended()).await;
    let replication = group.running[&offline].started.handle.replication_status().unwrap();
    assert!(replication.is_catching_up(), "{replication:?}");
    group.kill(offline).await;
    // Simulate a crash during the removal of the log, which leaves only some of the files.
    std::fs::remove_file(group.root(offline).join("commitlog").join(oldest_log_file(&group.root(offline))))?;
    // Restart the member, as its container would.
    group.start(offline).await?;
    until("the member has caught up", async || {
        let replication = group.running[&offline].started.handle.replication_status().unwrap();
        let has_caught_up = oldest_log_file(&group.root(offline)) == oldest_log_file(&group.root(leader))
            && replication.lag_bytes() == Some(0);
        assert!(has_caught_up || replication.is_catching_up(), "{replication:?}");
        !replication.is_catching_up()
    })
    .await;
    group.wait_for_equal_logs().await;

    // The group now tolerates the loss of another member, and the queue offsets continue without a gap.
    group.kill(leader).await;
    let next_leader = group.leader(&others).await;
    let sent = send_to_new_leader(&peer, &group.address(next_leader), TOPIC, "last").await?;
    assert_eq!(sent, QueueOffset(60));
    group.stop_all().await;
    Ok(())
}
