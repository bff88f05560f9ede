//! Tests of how the first start after Java tells lost queues from deleted topics.

use std::sync::Arc;

use mqcontainer_config::FlushDiskType;
use mqcontainer_env::Disk;
use mqcontainer_protocol::ids::QueueId;
use mqcontainer_store::JavaTables;

use crate::disk::Crash;
use crate::store::world::{World, path};

const JAVA_FIELDS_BYTES: usize = 48;

/// The number of messages that follow those of a test. They fill several files, of which a start replays only the last.
const LATER_MESSAGES: u64 = 40;

/// Returns a store with one message for each of `queues` of the topic `t`.
fn with_messages(queues: &[i32]) -> World {
    let mut world = World::new(1, FlushDiskType::Sync);
    send(&mut world, queues);
    world
}

fn send(world: &mut World, queues: &[i32]) {
    queues.iter().for_each(|queue| drop(world.append_one("t", *queue, 10).unwrap()));
}

fn delete_topic(world: &mut World) {
    world.run_until_idle();
    world.store().delete_topic("t");
    world.run_until_idle();
    world.model.retain(|message| message.topic != "t");
}

/// Stops the store, removes what Java does not write and the queue files at `lost`, and starts it again. Returns whether it
/// has replayed the whole log.
fn take_over(world: &mut World, lost: Option<&str>, topics: &[&str], consumed_queues: &[i32]) -> bool {
    (0..LATER_MESSAGES).for_each(|_| drop(world.append_one("other", 0, 500).unwrap()));
    world.stop();
    let mut checkpoint = world.disk.content(&path("checkpoint")).unwrap();
    checkpoint[JAVA_FIELDS_BYTES..].fill(0);
    world.disk.replace(&path("checkpoint"), &checkpoint, None).unwrap();
    world.disk.delete_durably(&path("deletedTopics"));
    if let Some(lost) = lost {
        world.disk.remove_dir(&path("consumequeue").join(lost)).unwrap();
    }
    world.options.java_tables = Some(Arc::new(JavaTables {
        topics: Some(topics.iter().map(|topic| Arc::from(*topic)).collect()),
        consumed_queues: consumed_queues.iter().map(|queue| (Arc::from("t"), QueueId(*queue))).collect(),
    }));
    world.open_and_count_replayed() > LATER_MESSAGES
}

fn range(world: &World, queue: i32) -> (i64, i64) {
    let range = world.view().queue_range("t", QueueId(queue));
    (range.min.0, range.max.0)
}

#[test]
fn complete_queues_are_not_rebuilt() {
    let world = &mut with_messages(&[0, 1]);
    assert!(!take_over(world, None, &["t", "other", "unused"], &[]));
    world.check();
}

#[test]
fn a_lost_queue_is_rebuilt_if_anything_shows_that_it_is_live() {
    for (queues, lost, consumed_queues) in
        [(&[0, 1, 0][..], "t/0", &[][..]), (&[0, 0], "t", &[0]), (&[0, 1, 0, 2, 1], "t", &[2])]
    {
        let world = &mut with_messages(queues);
        take_over(world, Some(lost), &["t", "other"], consumed_queues);
        world.check();
    }
}

#[test]
fn lost_files_of_a_remaining_directory_are_rebuilt() {
    for (count, file) in [(3, "00000000000000000000"), (20, "00000000000000000320")] {
        let world = &mut with_messages(&vec![0; count]);
        take_over(world, Some(&format!("t/0/{file}")), &["t", "other"], &[]);
        world.check();
    }
}

#[test]
fn a_rebuild_does_not_restore_a_deleted_topic() {
    for (later_queues, topics) in [(&[][..], &["other", "lost"][..]), (&[0], &["t", "other", "lost"])] {
        let world = &mut with_messages(&[1, 0, 1, 2, 1]);
        delete_topic(world);
        send(world, later_queues);
        [0, 1].into_iter().for_each(|queue| drop(world.append_one("lost", queue, 10).unwrap()));
        // A client may have committed an offset of the deleted topic.
        assert!(take_over(world, Some("lost/1"), topics, &[1]));
        world.check();
    }
}

#[test]
fn a_lost_queue_of_a_recreated_topic_gets_only_its_new_messages() {
    let world = &mut with_messages(&[0, 1, 1, 1]);
    delete_topic(world);
    send(world, &[0, 1]);
    take_over(world, Some("t/1"), &["t", "other"], &[]);
    world.check();
}

#[test]
fn messages_in_doubt_are_hidden_and_can_be_restored() {
    let world = &mut with_messages(&[0, 0, 0]);
    take_over(world, Some("t"), &["t", "other"], &[]);
    assert_eq!(range(world, 0), (3, 3));
    world.crash(Crash::Process);
    world.open();
    assert_eq!(range(world, 0), (3, 3));
    send(world, &[0]);
    world.run_until_idle();
    assert_eq!(range(world, 0), (3, 4));

    world.stop();
    world.disk.delete_durably(&path("deletedTopics"));
    world.disk.remove_dir(&path("consumequeue")).unwrap();
    world.open();
    world.check();
}
