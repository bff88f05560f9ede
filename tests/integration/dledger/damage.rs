//! A member whose disk has lost a message that the others have.

use std::fs;

use super::group::Group;
use super::{ALL, Producer, STEADY, TOPIC, without};
use crate::support::{Outcome, Peer, until};

/// Its log goes on furthest, so it is elected; but it hands over as soon as another one can lead, and consumers get every message.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_lost_a_message_leads_only_while_no_other_can() -> Outcome<()> {
    const BODY: &str = "a message that one disk will lose";
    let mut group = Group::new(3, STEADY)?;
    group.start_all().await?;
    let damaged = group.leader(&ALL).await;
    let rest = without(damaged);
    let (behind, other) = (rest[0], rest[1]);
    let peer = Peer::new();
    peer.send(&group.address(damaged), TOPIC, BODY).await?;
    group.logs_become_equal().await;
    group.kill(behind).await;
    let mut producer = Producer { peer: Peer::new(), sent: 0, acknowledged: vec![BODY.to_owned()] };
    producer.send(&group, &[damaged, other], 3).await?;
    group.kill(other).await;
    group.kill(damaged).await;

    let root = group.root(damaged);
    let log = root.join("commitlog/00000000000000000000");
    let mut bytes = fs::read(&log)?;
    let at = bytes.windows(BODY.len()).position(|bytes| bytes == BODY.as_bytes()).unwrap();
    bytes[at..at + 4].copy_from_slice(b"lost");
    fs::write(&log, &bytes)?;
    // So that the start reads all of the log.
    fs::remove_dir_all(root.join("consumequeue"))?;

    group.start(damaged).await?;
    group.start(behind).await?;
    until("the other one leads", async || group.leader(&[damaged, behind]).await == behind).await;
    let wanted = producer.acknowledged.len();
    let found = peer.pull_all(&group.address(behind), TOPIC, wanted).await?;
    assert_eq!(found, producer.acknowledged);
    assert!(root.join("lostMessages").exists());
    group.stop_all().await;
    Ok(())
}

/// Its first start ends with a table that cannot be read. The one after that must not vote as if nothing were missing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_lost_committed_messages_is_in_doubt_after_a_start_that_failed_too() -> Outcome<()> {
    let mut group = Group::new(3, STEADY)?;
    group.start_all().await?;
    let leader = group.leader(&ALL).await;
    let peer = Peer::new();
    // More than a file of the log holds.
    for _ in 0..25 {
        peer.send(&group.address(leader), TOPIC, &"m".repeat(60_000)).await?;
    }
    group.stop(leader).await;
    for member in without(leader) {
        group.kill(member).await;
    }
    let root = group.root(leader);
    for file in fs::read_dir(root.join("commitlog"))? {
        let file = file?;
        if file.file_name() != "00000000000000000000" {
            fs::remove_file(file.path())?;
        }
    }
    let doubts = || fs::read_to_string(root.join("raftState")).unwrap().contains("doubt=anything");
    assert!(!doubts());

    let topics = root.join("config/topics.json");
    let (whole, backup) = (fs::read(&topics)?, topics.with_extension("json.bak"));
    fs::write(&topics, "{")?;
    fs::write(&backup, "{")?;
    assert!(group.start(leader).await.is_err());
    assert!(!doubts());
    fs::write(&topics, whole)?;
    group.start(leader).await?;
    assert!(doubts());
    group.stop_all().await;
    Ok(())
}
