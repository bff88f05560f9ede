//! Tests of the deletion, retention and loading of light message queues. The randomized tests cover their dispatch.
//!
//! The store option `multi_dispatch` is true if the configuration keys `enableLmq` and `enableMultiDispatch` are both
//! set.

use mqcontainer_config::FlushDiskType;
use mqcontainer_env::Disk;
use mqcontainer_protocol::ids::{Millis, QueueId};
use mqcontainer_store::Append;

use crate::disk::Crash;
use crate::store::world::{World, message, path};

const QUEUE: &str = "%LMQ%q";

/// Appends `count` messages that list `QUEUE`, without dispatching them.
fn send(world: &mut World, topic: &str, count: usize) {
    let messages = vec![message(topic, 0, b"m", &format!("INNER_MULTI_DISPATCH\u{1}{QUEUE}\u{2}")); count];
    let now = Millis(world.now);
    world.store().append(&[Append { messages: messages.into() }], now).remove(0).unwrap();
}

/// Returns the min and max offset of queue 0 of a topic or light queue.
fn range(world: &World, name: &str) -> (i64, i64) {
    let range = world.view().queue_range(name, QueueId(0));
    (range.min.0, range.max.0)
}

/// Deletes a topic or light queue and makes the deletion durable.
fn delete(world: &mut World, name: &str) {
    world.store().delete_topic(name);
    world.store().deletion_persister()(&world.disk.clone()).unwrap();
}

/// Checks the range of `QUEUE` now, after a crash, and after all queues are rebuilt from the log.
fn assert_durable_range(world: &mut World, expected: (i64, i64)) {
    world.run_until_idle();
    assert_eq!(range(world, QUEUE), expected);
    for rebuilds in [false, true] {
        world.crash(Crash::Process);
        if rebuilds {
            world.disk.remove_dir(&path("consumequeue")).unwrap();
        }
        world.open();
        assert_eq!(range(world, QUEUE), expected, "rebuilt: {rebuilds}");
    }
}

#[test]
fn a_light_queue_that_is_deleted_before_its_messages_are_dispatched_restarts_at_0() {
    let mut world = World::new(1, FlushDiskType::Sync);
    send(&mut world, "t", 2);
    world.run_until_idle();
    send(&mut world, "t", 3);
    delete(&mut world, QUEUE);
    send(&mut world, "t", 1);
    assert_durable_range(&mut world, (0, 1));
    assert_eq!(range(&world, "t"), (0, 6));
}

#[test]
fn deleting_a_topic_leaves_no_gap_in_a_light_queue() {
    let mut world = World::new(2, FlushDiskType::Sync);
    send(&mut world, "kept", 1);
    world.run_until_idle();
    send(&mut world, "deleted", 2);
    delete(&mut world, "deleted");
    send(&mut world, "kept", 1);
    assert_durable_range(&mut world, (0, 4));
    assert_eq!(range(&world, "deleted"), (0, 0));
}

/// Stops the store, and leaves its files as a release without light queues would: `QUEUE` is missing, and the
/// checkpoint lacks the `LMQ1` marker (byte 4088). Its sum of max offsets (byte 4080) counts only the topic `t`.
fn stop_as_earlier_release(world: &mut World) {
    world.run_until_idle();
    let sum = range(world, "t").1;
    world.stop();
    world.disk.remove_dir(&path("consumequeue").join(QUEUE)).unwrap();
    let mut checkpoint = world.disk.content(&path("checkpoint")).unwrap();
    checkpoint[4080..4088].copy_from_slice(&sum.to_be_bytes());
    let crc = crc32fast::hash(&checkpoint[4072..4088]);
    checkpoint[4068..4072].copy_from_slice(&crc.to_be_bytes());
    checkpoint[4088..].fill(0);
    world.disk.replace(&path("checkpoint"), &checkpoint, None).unwrap();
}

#[test]
fn a_store_of_an_earlier_release_builds_light_queues_at_its_first_start_with_multi_dispatch() {
    // `disabled_starts` is the number of starts without `multi_dispatch` before the first start with it.
    for disabled_starts in [0, 2] {
        let mut world = World::new(3, FlushDiskType::Async);
        send(&mut world, "t", 3);
        stop_as_earlier_release(&mut world);
        world.options.store.multi_dispatch = false;
        for _ in 0..disabled_starts {
            assert_eq!((world.open_and_count_replayed(), range(&world, QUEUE)), (0, (0, 0)));
            send(&mut world, "t", 1);
            world.stop();
        }
        world.options.store.multi_dispatch = true;
        assert_eq!((world.open_and_count_replayed(), range(&world, QUEUE)), (3 + disabled_starts, (0, 3)));
        world.stop();
        assert_eq!((world.open_and_count_replayed(), range(&world, QUEUE)), (0, (0, 3)));
    }
}

#[test]
fn a_recovery_without_multi_dispatch_keeps_the_messages_of_a_light_queue() {
    let mut world = World::new(7, FlushDiskType::Sync);
    send(&mut world, "t", 3);
    world.stop();
    world.open();
    send(&mut world, "t", 3);
    world.crash(Crash::Process);
    for multi_dispatch in [false, true] {
        world.options.store.multi_dispatch = multi_dispatch;
        world.open();
        assert_eq!(range(&world, QUEUE), (0, 6), "keys set: {multi_dispatch}");
        world.stop();
    }
}

#[test]
fn without_multi_dispatch_offsets_from_a_producer_do_not_change_a_light_queue() {
    let mut world = World::new(8, FlushDiskType::Sync);
    send(&mut world, "t", 3);
    world.stop();
    world.options.store.multi_dispatch = false;
    world.open();
    for offset in [0, 50] {
        let properties = format!("INNER_MULTI_DISPATCH\u{1}{QUEUE}\u{2}INNER_MULTI_QUEUE_OFFSET\u{1}{offset}\u{2}");
        world.append(vec![vec![message("forwarded", 0, b"m", &properties)]]).remove(0).unwrap();
    }
    assert_durable_range(&mut world, (0, 3));
}

#[test]
fn an_lmq_name_with_several_files_or_queues_is_loaded_without_a_rebuild() {
    let mut world = World::new(4, FlushDiskType::Async);
    // Each queue file holds 16 entries.
    send(&mut world, "t", 16);
    send(&mut world, "t", 4);
    for queue in 0..2 {
        world.append_one("%LMQ%topic", queue, 10).unwrap();
    }
    world.stop();
    assert_eq!((world.open_and_count_replayed(), range(&world, QUEUE)), (0, (0, 20)));
    assert_eq!(world.view().queue_range("%LMQ%topic", QueueId(1)).max.0, 1);
}

#[test]
fn a_lost_light_queue_is_rebuilt() {
    let mut world = World::new(5, FlushDiskType::Async);
    send(&mut world, "t", 3);
    world.stop();
    world.disk.remove_dir(&path("consumequeue").join(QUEUE)).unwrap();
    world.open();
    assert_eq!(range(&world, QUEUE), (0, 3));
}

#[test]
fn a_light_queue_keeps_its_max_offset_after_its_messages_expire() {
    let mut world = World::new(6, FlushDiskType::Async);
    send(&mut world, "t", 3);
    (0..10).for_each(|_| drop(world.append_one("filler", 0, 3000).unwrap()));
    for _ in 0..3 {
        world.now += 100 * 3_600_000;
        world.store().request_expired_deletion();
        world.run_until_idle();
    }
    assert_durable_range(&mut world, (3, 3));
    send(&mut world, "t", 1);
    assert_durable_range(&mut world, (3, 4));
}
