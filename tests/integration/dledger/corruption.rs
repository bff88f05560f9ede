//! Tests of a DLedger member whose disk has lost or corrupted messages that the other members still have.

use std::fs;

use mqcontainer_env::SystemDisk;
use mqcontainer_store::ShortLog;

use super::group::Group;
use super::{ALL_MEMBERS, LONG_ELECTION_TIMEOUT, Producer, TOPIC, all_except};
use crate::support::{TestClient, TestResult, until};

/// Of the two members that restart, the corrupt one has the longer log and therefore wins the election. It gets the
/// message from the other member, and consumers receive every message whichever of them leads.
#[apply(simulated_test!)]
async fn member_with_corrupt_message_is_repaired_by_a_member_with_a_shorter_log() -> TestResult<()> {
    const BODY: &str = "a message that one disk will lose";
    let mut group = Group::new(3, LONG_ELECTION_TIMEOUT)?;
    group.start_all().await?;
    let corrupt = group.leader(&ALL_MEMBERS).await;
    let others = all_except(corrupt);
    let (lagging, other) = (others[0], others[1]);
    let peer = TestClient::new();
    peer.send(&group.address(corrupt), TOPIC, BODY).await?;
    group.wait_for_equal_logs().await;
    group.kill(lagging).await;
    let mut producer = Producer { peer: TestClient::new(), sent: 0, acknowledged: vec![BODY.to_owned()] };
    producer.send(&group, &[corrupt, other], 3).await?;
    group.kill(other).await;
    group.kill(corrupt).await;

    let root = group.root(corrupt);
    let log = root.join("commitlog/00000000000000000000");
    let mut bytes = fs::read(&log)?;
    let body_position = bytes.windows(BODY.len()).position(|bytes| bytes == BODY.as_bytes()).unwrap();
    bytes[body_position..body_position + 4].copy_from_slice(b"lost");
    fs::write(&log, &bytes)?;
    // Delete the consume queues, so that recovery has to read the whole commit log and finds the corrupt message.
    fs::remove_dir_all(root.join("consumequeue"))?;

    group.start(corrupt).await?;
    group.start(lagging).await?;
    until("the leader serves every message", async || {
        let leader = group.address(group.leader(&[corrupt, lagging]).await);
        let found = peer.pull(&leader, TOPIC, Default::default()).await.unwrap_or_default();
        assert!(producer.acknowledged.starts_with(&found), "a message was skipped: {found:?}");
        found == producer.acknowledged
    })
    .await;
    until("the record is repaired", async || fs::read(&log).unwrap()[body_position..].starts_with(BODY.as_bytes()))
        .await;
    group.stop_all().await;
    Ok(())
}

/// A member that finds commit log files missing suspects log loss: it may lack messages that it has acknowledged. Here
/// the first start after the loss fails on an unreadable `topics.json`, before the suspicion is saved. The next start
/// must still detect the loss, because the member would otherwise vote as if its log were complete.
#[apply(simulated_test!)]
async fn suspected_log_loss_survives_a_failed_start() -> TestResult<()> {
    let mut group = Group::new(3, LONG_ELECTION_TIMEOUT)?;
    group.start_all().await?;
    let leader = group.leader(&ALL_MEMBERS).await;
    let peer = TestClient::new();
    // Write more than one commit log file.
    for _ in 0..25 {
        peer.send(&group.address(leader), TOPIC, &"m".repeat(60_000)).await?;
    }
    group.stop(leader).await;
    for member in all_except(leader) {
        group.kill(member).await;
    }
    let root = group.root(leader);
    for file in fs::read_dir(root.join("commitlog"))? {
        let file = file?;
        if file.file_name() != "00000000000000000000" {
            fs::remove_file(file.path())?;
        }
    }
    // In the Raft state file, `doubt=anything` records that an unknown part of the log may be missing.
    let suspects_log_loss = || fs::read_to_string(root.join("raftState")).unwrap().contains("doubt=anything");
    assert!(!suspects_log_loss());

    assert!(group.start(leader).await.is_err_and(|error| error.to_string().contains("is missing or incomplete")));
    // `restore --in-place` would also mark the store as a copy, which raises the suspicion by itself.
    let store = group.store_options(leader);
    ShortLog::find(&SystemDisk, &store)?.unwrap().accept(&SystemDisk, &store)?;
    // A store that is not marked is refused for as long as this file has the old end.
    fs::remove_file(root.join("durable"))?;

    let topics = root.join("config/topics.json");
    let (original, backup) = (fs::read(&topics)?, topics.with_extension("json.bak"));
    fs::write(&topics, "{")?;
    fs::write(&backup, "{")?;
    assert!(group.start(leader).await.is_err());
    assert!(!suspects_log_loss());
    fs::write(&topics, original)?;
    group.start(leader).await?;
    assert!(suspects_log_loss());
    group.stop_all().await;
    Ok(())
}
