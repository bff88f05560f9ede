//! A member that was away while the others deleted what its log needs next.

use std::path::Path;

use mqcontainer::protocol::codes::request;
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::ids::QueueOffset;

use super::group::Group;
use super::{ALL, TOPIC, send_to_new_leader, without};
use crate::support::{Outcome, Peer, until};

/// The oldest file of a log, by its name; none when it has just begun anew.
fn first(root: &Path) -> String {
    let names = std::fs::read_dir(root.join("commitlog")).unwrap().map(|entry| entry.unwrap().file_name());
    names.min().unwrap_or_default().into_string().unwrap()
}

/// It begins anew by itself, and is waited for until it has everything: before that no other one may be stopped.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_away_longer_than_retention_begins_its_log_anew() -> Outcome<()> {
    let peer = Peer::new();
    let mut group = Group::new(3, "fileReservedTime = \"0h\"\nraft.election_timeout_millis = [2500, 3500]")?;
    group.start_all().await?;
    let leader = group.leader(&ALL).await;
    let rest = without(leader);
    let (away, other) = (rest[0], rest[1]);
    let body = |number: usize| format!("{number:060000}");
    peer.send(&group.address(leader), TOPIC, &body(0)).await?;
    group.logs_become_equal().await;
    group.kill(away).await;
    // Three files of 1 MiB each.
    for number in 1..60 {
        peer.send(&group.address(leader), TOPIC, &body(number)).await?;
    }
    let has_deleted = async |member: u32| {
        let clean = Command { code: request::DELETE_EXPIRED_COMMITLOG, ..Command::default() };
        peer.call(&group.address(member), clean).await.is_ok() && first(&group.root(member)) > first(&group.root(away))
    };
    until("the others delete what comes next", async || {
        (has_deleted(leader).await & has_deleted(other).await)
            && first(&group.root(leader)) == first(&group.root(other))
    })
    .await;

    group.start(away).await?;
    let has_ended = || group.live[&away].started.ended.is_finished();
    until("it has given its log up", async || has_ended()).await;
    let copying = group.live[&away].started.handle.copying().unwrap();
    assert!(copying.is_awaited(), "{copying:?}");
    group.kill(away).await;
    // A crash while it removes its log leaves some of the files.
    std::fs::remove_file(group.root(away).join("commitlog").join(first(&group.root(away))))?;
    // As its container does.
    group.start(away).await?;
    until("it has caught up", async || {
        let copying = group.live[&away].started.handle.copying().unwrap();
        let has_all = first(&group.root(away)) == first(&group.root(leader)) && copying.behind() == Some(0);
        assert!(has_all || copying.is_awaited(), "{copying:?}");
        !copying.is_awaited()
    })
    .await;
    group.logs_become_equal().await;

    // Now another one may go, and the queue goes on with the same numbers.
    group.kill(leader).await;
    let next = group.leader(&rest).await;
    let sent = send_to_new_leader(&peer, &group.address(next), TOPIC, "last").await?;
    assert_eq!(sent, QueueOffset(60));
    group.stop_all().await;
    Ok(())
}
