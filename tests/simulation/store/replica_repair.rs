//! Tests of a store that repairs its log from another replica's. The tests play the broker, which carries the bytes.

use std::path::PathBuf;

use mqcontainer_config::FlushDiskType;
use mqcontainer_env::{Disk as _, OpenMode};
use mqcontainer_protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_store::{
    AppendError, CommitOffsetSource, DamageKind, DamageStatus, Event, ReadError, ReadMode, ReadRequest,
};

use crate::disk::Crash;
use crate::runner;
use crate::store::corrupt_master::connect;
use crate::store::corruption::{delete_all_derived_files, log_file, missing_messages};
use crate::store::log_repair::{BODY_AT, QUEUE_ID_AT, QUEUE_OFFSET_AT, flip_bit, overwrite, rebuild};
use crate::store::replication::check_replica;
use crate::store::retention::expire_all;
use crate::store::world::{LOG_FILE_BYTES, World, options, path};
use crate::support::rng::SeededRng;

const BODY_BYTES: usize = 200;
const FLAG_AT: i64 = 16;
const SYS_FLAG_AT: i64 = 36;
const PREPARED_OFFSET_AT: i64 = 76;
/// The last character of the topics "t0" and "t1".
const TOPIC_END_AT: i64 = BODY_AT + BODY_BYTES as i64 + 2;

#[derive(Clone, Copy)]
struct Setup {
    has_replicas: bool,
    writes_checksums: bool,
}

const LONE: Setup = Setup { has_replicas: false, writes_checksums: false };
const REPLICATED: Setup = Setup { has_replicas: true, ..LONE };
const CHECKSUMMED: Setup = Setup { writes_checksums: true, ..REPLICATED };

impl Setup {
    fn open(self) -> World {
        let mut options = options(FlushDiskType::Sync);
        options.has_replicas = self.has_replicas;
        options.writes_checksums = self.writes_checksums;
        options.java_history_end = PhysicalOffset(0);
        World::with_options(1, options)
    }

    /// Messages 0 to 9 are in queue 0 of "t0". Message 10 is the only one in its queue 1, and 11 the only one of "t1".
    /// Those of "later" reach into the second file.
    fn master(self) -> World {
        let mut world = self.open();
        let later = (0..20).map(|index| ("later", index % 2));
        for (topic, queue) in [("t0", 0); 10].into_iter().chain([("t0", 1), ("t1", 0)]).chain(later) {
            world.append_one(topic, queue, BODY_BYTES).unwrap();
        }
        world.run_until_idle();
        world
    }

    fn slave_of(self, master: &World) -> World {
        let mut slave = self.open();
        slave.store().follow_master();
        assert!((0..100).any(|_| connect(master, &mut slave, 1_000).is_ok()));
        slave.model = master.model.clone();
        slave.run_until_idle();
        slave
    }
}

/// Compares the log from `from` to its end.
fn compare(world: &mut World, source: &World, mut from: PhysicalOffset) {
    while let Some(mut copy) = source.view().inspect_log(from..PhysicalOffset(i64::MAX)).unwrap() {
        copy.is_master = source.store.as_ref().unwrap().is_leading();
        world.events.clear();
        world.store().compare(copy, 0);
        world.run_until_idle();
        let next =
            |event: &Event| if let Event::Compared(result) = event { Some(result.clone().unwrap().next) } else { None };
        let next = world.events.iter().find_map(next).unwrap();
        assert!(next > from);
        from = next;
    }
}

/// Repairs what the store has found by itself.
fn repair(world: &mut World, source: &World) {
    let first = world.view().findings().iter().map(|finding| finding.range.start).min();
    compare(world, source, first.expect("the damage must have been found"));
}

fn assert_whole(world: &mut World, source: &World) {
    assert_eq!(world.view().findings(), []);
    assert_eq!(missing_messages(world, false), [0; 0]);
    assert!(world.disk.content(&log_file(0)) == source.disk.content(&log_file(0)));
}

fn forget_checksummed_ranges(world: &World) {
    world.disk.paths().iter().filter(|file| **file == path("checksummed")).for_each(|it| world.disk.delete_durably(it));
}

/// Returns the number of messages that one read of queue 0 gets.
fn read(world: &World, topic: &str, from: i64) -> Result<usize, ReadError> {
    let from = QueueOffset(from);
    let request = ReadRequest { topic, queue: QueueId(0), from, max_messages: 32, max_bytes: 1 << 20, filter: None };
    world.view().read(&request, ReadMode::Blocking).map(|read| read.messages.len())
}

/// The message, the byte and the bit of each flip that changes where a record belongs.
fn header_flips() -> impl Iterator<Item = (usize, i64, u8)> {
    let offset_bits = [(7, 0), (7, 3), (7, 6), (4, 6), (0, 7)];
    let offsets = [0, 4, 8, 9]
        .into_iter()
        .flat_map(move |message| offset_bits.map(|(byte, bit)| (message, QUEUE_OFFSET_AT + byte, bit)));
    offsets
        .chain([4, 10].map(|message| (message, QUEUE_ID_AT + 3, 0)))
        .chain([4, 11].map(|message| (message, TOPIC_END_AT, 0)))
}

#[test]
fn a_damaged_header_costs_no_other_message_in_replication_or_in_a_rebuild() {
    for (message, at, bit) in header_flips() {
        let mut master = LONE.master();
        flip_bit(&master, message, at, bit);
        let slave = LONE.slave_of(&master);
        rebuild(&mut master);
        for (name, world) in [("slave", slave), ("master", master)] {
            let missing = missing_messages(&world, true);
            assert!(missing.iter().all(|index| *index == message), "{name}, {message}, {at}, {bit}: {missing:?}");
        }
    }
}

#[test]
fn the_queues_show_which_copy_of_a_header_is_right() {
    for (message, at, bit) in header_flips() {
        println!("message {message}, byte {at}, bit {bit}");
        let master = &mut REPLICATED.master();
        let healthy = &mut REPLICATED.slave_of(master);
        flip_bit(master, message, at, bit);
        let late = &mut REPLICATED.slave_of(master);
        // Two of three replicas have the damage, which must not outvote the third.
        compare(healthy, late, PhysicalOffset(0));
        compare(healthy, master, PhysicalOffset(0));
        assert_eq!(healthy.view().damage_status().repaired, 0);
        for damaged in [late, master] {
            repair(damaged, healthy);
            assert_whole(damaged, healthy);
            assert_eq!(damaged.view().queue_range("t0", QueueId(0)).max.0, 10);
        }
    }
}

#[test]
fn a_reader_waits_at_damage_while_other_queues_continue() {
    let master = &mut REPLICATED.master();
    let slave = &REPLICATED.slave_of(master);
    flip_bit(master, 4, BODY_AT, 0);
    assert_eq!(read(master, "t0", 0).unwrap(), 4);
    assert!(read(master, "t0", 4).unwrap_err().is_awaiting_repair());
    assert_eq!(read(master, "t1", 0).unwrap(), 1);
    master.view().skip_finding(master.view().findings()[0].id);
    assert_eq!(read(master, "t0", 4).unwrap(), 5);
    master.stop();
    master.open();
    assert_eq!(master.view().damage_status().unrepaired, 1);
    repair(master, slave);
    assert_whole(master, slave);
    assert_eq!(master.disk.paths().iter().filter(|file| file.starts_with(path("set-aside/damaged"))).count(), 1);
}

#[test]
fn the_offsets_of_unidentified_records_are_not_assigned_again_before_the_repair() {
    let master = &mut REPLICATED.master();
    let healthy = &REPLICATED.slave_of(master);
    let start = master.model[8].physical_offset;
    overwrite(master, start, &vec![0; (master.model[12].end - start) as usize]);
    rebuild(master);
    assert_eq!(master.append_one("t0", 0, 1).unwrap_err(), AppendError::AwaitingRepair);
    assert!(read(master, "later", 0).unwrap_err().is_awaiting_repair());
    let late = &mut REPLICATED.slave_of(master);
    late.store().try_promote();
    late.run_until_idle();
    assert!(late.store().is_following());
    // A placeholder is never a source.
    repair(late, master);
    assert_eq!(late.view().damage_status().repaired, 0);
    for damaged in [master, late] {
        repair(damaged, healthy);
        assert_whole(damaged, healthy);
        assert_eq!(damaged.append_one("t0", 0, 1).unwrap().queue_offset.0, 10);
    }
}

#[test]
fn an_expired_file_stays_until_its_unidentified_records_are_repaired() {
    let master = &REPLICATED.master();
    let slave = &mut REPLICATED.slave_of(master);
    let only_message = &master.model[11];
    overwrite(
        slave,
        only_message.physical_offset,
        &vec![0; (only_message.end - only_message.physical_offset) as usize],
    );
    rebuild(slave);
    slave.store().follow_master();
    expire_all(slave);
    slave.run_until_idle();
    assert_eq!(slave.view().log_range().0, PhysicalOffset(0));
    repair(slave, master);
    expire_all(slave);
    slave.run_until_idle();
    assert!(slave.view().log_range().0 > PhysicalOffset(0));
    assert_eq!(slave.view().queue_ends().ends, master.view().queue_ends().ends);
}

#[test]
fn zeros_that_reach_into_the_next_record_do_not_merge_the_two() {
    let master = &mut REPLICATED.open();
    let start = master.append_one("t0", 0, 10).unwrap().end.0;
    let next = master.append_one("t0", 0, 10).unwrap().end.0;
    // After the zeros, an empty body and a topic of 512 bytes would lead from `start` to the next record's properties.
    let properties_length_at = start + BODY_AT + 2 + 512;
    master.append_one("t0", 0, (properties_length_at - next - BODY_AT - 3) as usize).unwrap();
    (0..3).for_each(|_| drop(master.append_one("t0", 0, BODY_BYTES).unwrap()));
    master.run_until_idle();
    let healthy = &REPLICATED.slave_of(master);
    master.stop();
    overwrite(master, start + SYS_FLAG_AT, &[0; 512]);
    delete_all_derived_files(master);
    master.open();
    repair(master, healthy);
    assert_whole(master, healthy);
}

#[test]
fn readers_wait_at_the_first_message_of_a_queue_whose_second_is_repaired_first() {
    let master = &mut REPLICATED.open();
    for topic in ["t0", "t1", "t0", "t1"] {
        master.append_one(topic, 0, BODY_BYTES).unwrap();
    }
    master.run_until_idle();
    let healthy = &REPLICATED.slave_of(master);
    for message in [&healthy.model[0], &healthy.model[2]] {
        overwrite(master, message.physical_offset, &vec![0; (message.end - message.physical_offset) as usize]);
    }
    rebuild(master);
    compare(master, healthy, PhysicalOffset(healthy.model[2].physical_offset));
    assert_eq!(read(master, "t0", 1).unwrap(), 1);
    assert!(read(master, "t0", 0).is_err_and(|error| error.is_awaiting_repair()));
    repair(master, healthy);
    assert_whole(master, healthy);
}

#[test]
fn a_suspected_offset_in_the_first_record_does_not_move_the_start_of_its_queue() {
    let master = &mut CHECKSUMMED.master();
    let healthy = &CHECKSUMMED.slave_of(master);
    master.crash(Crash::Power);
    flip_bit(master, 0, QUEUE_OFFSET_AT + 2, 7);
    forget_checksummed_ranges(master);
    rebuild(master);
    assert!(read(master, "t0", 0).is_err_and(|error| error.is_awaiting_repair()));
    // The next start finds the record listed as out of sequence.
    master.stop();
    master.disk.delete_durably(&path("checkpoint"));
    master.disk.remove_dir(&path("consumequeue")).unwrap();
    master.open();
    assert!(read(master, "t0", 0).is_err_and(|error| error.is_awaiting_repair()));
    repair(master, healthy);
    assert_whole(master, healthy);
}

#[test]
fn readers_wait_at_the_first_messages_of_a_queue_after_a_second_replay() {
    let master = &mut REPLICATED.master();
    let healthy = &REPLICATED.slave_of(master);
    overwrite(master, 0, &vec![0; master.model[1].end as usize]);
    rebuild(master);
    master.stop();
    master.open();
    master.crash(Crash::Process);
    // The replay starts at 0 again, so only the queue's leading blanks are loaded.
    master.disk.delete_durably(&path("checkpoint"));
    master.open();
    assert!(read(master, "t0", 0).is_err_and(|error| error.is_awaiting_repair()));
    repair(master, healthy);
    assert_whole(master, healthy);
}

#[test]
fn a_repaired_message_is_found_by_its_key() {
    for is_index_written in [false, true] {
        let master = &mut REPLICATED.master();
        let healthy = &REPLICATED.slave_of(master);
        let start = master.model[4].physical_offset;
        overwrite(master, start, &vec![0; (master.model[5].end - start) as usize]);
        rebuild(master);
        if is_index_written {
            master.stop();
            master.open();
        }
        repair(master, healthy);
        master.check_keys();
    }
}

#[test]
fn a_damaged_checksum_is_suspected_after_other_damage() {
    let master = &CHECKSUMMED.master();
    let first_of_second_file = master.model.iter().position(|it| it.physical_offset >= LOG_FILE_BYTES as i64).unwrap();
    for message in [4, first_of_second_file] {
        let slave = &mut CHECKSUMMED.slave_of(master);
        slave.crash(Crash::Process);
        forget_checksummed_ranges(slave);
        let (previous, record) = (&master.model[message - 1], &master.model[message]);
        overwrite(slave, previous.physical_offset, &vec![0; (previous.end - previous.physical_offset) as usize]);
        // This byte is in the name of the checksum's property.
        let at = record.end as u64 - 15;
        slave.disk.flip_bit(&log_file(at - at % LOG_FILE_BYTES), (at % LOG_FILE_BYTES) as usize, 0);
        rebuild(slave);
        assert!(slave.view().findings().iter().any(|it| it.range.start.0 == record.physical_offset), "{message}");
        repair(slave, master);
        assert_whole(slave, master);
    }
}

#[test]
fn a_listed_record_stays_damaged_after_a_power_failure_before_the_first_checkpoint() {
    let master = &mut CHECKSUMMED.master();
    let slave = &CHECKSUMMED.slave_of(master);
    master.stop();
    master.open();
    master.crash(Crash::Process);
    flip_bit(master, 4, FLAG_AT, 0);
    let damaged = master.disk.content(&log_file(0)).unwrap();
    master.disk.delete_durably(&path("checkpoint"));
    master.open();
    assert_eq!(master.view().findings()[0].kind, DamageKind::Unidentified);
    // As if the power had failed after the start listed the record, and before it wrote the placeholder.
    master.crash(Crash::Power);
    overwrite(master, 0, &damaged);
    forget_checksummed_ranges(master);
    master
        .disk
        .paths()
        .iter()
        .filter(|file| **file == path("checkpoint"))
        .for_each(|it| master.disk.delete_durably(it));
    master.open();
    master.run_until_idle();
    assert!(read(master, "t0", 4).is_err_and(|error| error.is_awaiting_repair()));
    repair(master, slave);
    assert_whole(master, slave);
}

#[test]
fn a_crash_does_not_hide_that_a_repaired_record_has_a_checksum() {
    let master = &CHECKSUMMED.master();
    let slave = &mut CHECKSUMMED.slave_of(master);
    let zero_properties = |world: &World| {
        let start = world.model[4].physical_offset + TOPIC_END_AT + 3;
        overwrite(world, start, &vec![0; (world.model[4].end - start) as usize]);
    };
    // The slave has saved no ranges, so it learns only from the repair that this record has a checksum.
    slave.crash(Crash::Process);
    forget_checksummed_ranges(slave);
    zero_properties(slave);
    delete_all_derived_files(slave);
    slave.open();
    slave.run_until_idle();
    let copy = master.view().inspect_log(PhysicalOffset(0)..PhysicalOffset(i64::MAX)).unwrap().unwrap();
    slave.store().compare(copy, 0);
    slave.collect_jobs();
    while !slave.pending_jobs.is_empty() {
        slave.run_job(0);
    }
    assert_eq!(slave.view().damage_status().repaired, 1);

    slave.crash(Crash::Process);
    zero_properties(slave);
    slave.open();
    slave.run_until_idle();
    assert!(read(slave, "t0", 4).is_err_and(|error| error.is_awaiting_repair()));
    repair(slave, master);
    assert_whole(slave, master);
}

#[test]
fn readers_still_wait_if_a_filler_is_damaged_again() {
    for at in (0..BODY_AT + 8).step_by(3) {
        let master = &mut CHECKSUMMED.master();
        let healthy = &CHECKSUMMED.slave_of(master);
        overwrite(master, 0, &vec![0; master.model[3].end as usize]);
        rebuild(master);
        flip_bit(master, 0, at, 2);
        rebuild(master);
        assert!(read(master, "t0", 0).is_err_and(|error| error.is_awaiting_repair()), "byte {at}");
        repair(master, healthy);
        assert_whole(master, healthy);
    }
}

#[test]
fn readers_wait_for_a_record_whose_body_and_place_are_both_damaged() {
    for (message, at, bit) in header_flips().filter(|flip| flip.0 < 10) {
        println!("message {message}, byte {at}, bit {bit}");
        let master = &mut CHECKSUMMED.master();
        let healthy = &CHECKSUMMED.slave_of(master);
        flip_bit(master, message, at, bit);
        flip_bit(master, message, BODY_AT, 0);
        rebuild(master);
        match message {
            9 => assert_eq!(master.append_one("t0", 0, 1).unwrap_err(), AppendError::AwaitingRepair),
            _ => assert!(read(master, "t0", message as i64).unwrap_err().is_awaiting_repair()),
        }
        repair(master, healthy);
        assert_whole(master, healthy);
    }
}

#[test]
fn a_placeholder_that_has_lost_its_mark_is_still_repaired() {
    for setup in [REPLICATED, CHECKSUMMED] {
        let master = &mut setup.master();
        let healthy = &setup.slave_of(master);
        flip_bit(master, 0, BODY_AT, 0);
        rebuild(master);
        flip_bit(master, 0, PREPARED_OFFSET_AT, 0);
        repair(master, healthy);
        assert_whole(master, healthy);
    }
}

#[test]
fn a_placeholder_that_has_lost_its_mark_stays_listed_until_it_is_dispatched() {
    let master = &CHECKSUMMED.master();
    let slave = &mut CHECKSUMMED.slave_of(master);
    flip_bit(slave, 8, BODY_AT, 0);
    rebuild(slave);
    slave.stop();
    flip_bit(slave, 8, PREPARED_OFFSET_AT, 0);
    let is_derived = |file: &&PathBuf| !file.starts_with(path("commitlog")) && **file != path("lostMessages");
    slave.disk.paths().iter().filter(is_derived).for_each(|file| slave.disk.delete_durably(file));
    slave.options.commit_offset_source = Some(CommitOffsetSource::Unknown);
    slave.open();
    slave.store().follow_master();
    slave.run_until_idle();
    assert!(slave.view().dispatched().0 <= master.model[8].physical_offset);
    repair(slave, master);
    slave.store().commit(master.view().log_range().1);
    slave.run_until_idle();
    assert_whole(slave, master);
}

#[test]
fn a_slave_keeps_the_right_entry_of_a_record_whose_queue_offset_is_damaged() {
    let master = &CHECKSUMMED.master();
    let slave = &mut CHECKSUMMED.slave_of(master);
    flip_bit(slave, 9, QUEUE_OFFSET_AT + 5, 0);
    assert!(read(slave, "t0", 9).unwrap_err().is_awaiting_repair());
    slave.run_until_idle();
    let copy = master.view().inspect_log(PhysicalOffset(0)..PhysicalOffset(i64::MAX)).unwrap().unwrap();
    slave.store().compare(copy, 0);
    while !slave.view().findings().is_empty() {
        slave.collect_jobs();
        slave.run_job(0);
        // If the slave were elected now, it would assign a lower offset for the second time.
        assert_eq!(slave.view().queue_range("t0", QueueId(0)).max.0, 10);
    }
    assert_whole(slave, master);
}

#[test]
fn the_first_record_is_suspected_if_its_topic_and_the_name_of_its_checksum_are_damaged() {
    let master = &CHECKSUMMED.master();
    let slave = &mut CHECKSUMMED.slave_of(master);
    slave.stop();
    flip_bit(slave, 0, TOPIC_END_AT, 1);
    flip_bit(slave, 0, master.model[0].end - 15, 0);
    forget_checksummed_ranges(slave);
    delete_all_derived_files(slave);
    slave.open();
    slave.store().follow_master();
    slave.run_until_idle();
    assert!(slave.view().findings().iter().any(|it| it.range.start.0 == 0 && it.range.end.0 == master.model[0].end));
    // The record is in the queue of "t2", but now claims to belong to "t6".
    flip_bit(slave, 0, TOPIC_END_AT, 2);
    repair(slave, master);
    assert_whole(slave, master);
    assert_eq!(slave.view().queue_range("t2", QueueId(0)).max.0, 0);
}

#[test]
fn a_placeholder_that_has_lost_its_rollback_flag_is_not_delivered() {
    for bit in [2, 3] {
        let master = &mut REPLICATED.master();
        let healthy = &REPLICATED.slave_of(master);
        flip_bit(master, 4, BODY_AT, 0);
        rebuild(master);
        flip_bit(master, 4, SYS_FLAG_AT + 3, bit);
        master.run_until_idle();
        assert!(read(master, "t0", 4).unwrap_err().is_awaiting_repair());
        repair(master, healthy);
        assert_whole(master, healthy);
    }
}

#[test]
fn a_failed_fsync_of_the_log_during_a_repair_fails_the_store() {
    let master = &mut REPLICATED.master();
    flip_bit(master, 4, BODY_AT, 0);
    assert!(read(master, "t0", 4).unwrap_err().is_awaiting_repair());
    master.disk.fail_syncs(1);
    master.run_until_idle();
    assert!(master.events.iter().any(|event| matches!(event, Event::Failed(_))), "{:?}", master.events);
}

/// Restarts the process, which finds its last writes in the page cache, and later cuts the power.
fn restart_and_lose_power(world: &mut World) {
    world.crash(Crash::Process);
    world.open();
    world.run_until_idle();
    assert_eq!(world.view().findings(), []);
    world.stop();
    world.crash(Crash::Power);
    world.open();
}

#[test]
fn a_repaired_record_whose_fsync_failed_is_written_again_after_a_restart() {
    let master = &mut REPLICATED.master();
    let healthy = &REPLICATED.slave_of(master);
    master.stop();
    master.open();
    flip_bit(master, 4, BODY_AT, 0);
    assert!(read(master, "t0", 4).unwrap_err().is_awaiting_repair());
    master.run_until_idle();
    // The test makes the repair's write itself, because a repair fsyncs other files first.
    let file = master.disk.open(&log_file(0), OpenMode::Existing).unwrap();
    file.write_all_at(0, &healthy.disk.content(&log_file(0)).unwrap()).unwrap();
    master.disk.fail_syncs(1);
    file.sync().unwrap_err();
    restart_and_lose_power(master);
    assert_whole(master, healthy);
}

#[test]
fn a_repaired_queue_entry_whose_fsync_failed_is_written_again_after_a_restart() {
    let master = &mut CHECKSUMMED.master();
    let healthy = &CHECKSUMMED.slave_of(master);
    master.stop();
    overwrite(master, master.model[4].physical_offset, &[0; BODY_BYTES]);
    rebuild(master);
    master.stop();
    master.open();
    master.run_until_idle();
    let copy = healthy.view().inspect_log(PhysicalOffset(0)..PhysicalOffset(i64::MAX)).unwrap().unwrap();
    master.store().compare(copy, 0);
    while !master.view().findings().is_empty() {
        master.collect_jobs();
        master.run_job(0);
    }
    let queue_file = path("consumequeue/t0/0/00000000000000000000");
    master.disk.fail_syncs(1);
    master.disk.open(&queue_file, OpenMode::Existing).unwrap().sync().unwrap_err();
    assert!(master.disk.content(&queue_file) != master.disk.durable_content(&queue_file));
    restart_and_lose_power(master);
    assert_whole(master, healthy);
}

#[test]
fn a_damaged_body_alone_holds_up_no_send_after_a_recovery() {
    for message in 0..10 {
        let master = &mut CHECKSUMMED.master();
        flip_bit(master, message, BODY_AT, 0);
        rebuild(master);
        assert_eq!(master.append_one("new", 0, 1).unwrap().queue_offset.0, 0);
    }
}

#[test]
fn copies_that_nothing_tells_apart_are_both_kept_and_reported() {
    let master = &mut REPLICATED.master();
    let slave = &mut REPLICATED.slave_of(master);
    flip_bit(master, 4, FLAG_AT, 0);
    let before = slave.disk.content(&log_file(0));
    compare(slave, master, PhysicalOffset(0));
    let first_position = Some(PhysicalOffset(master.model[4].physical_offset));
    assert_eq!(slave.view().damage_status(), DamageStatus { conflicts: 1, first_position, ..DamageStatus::default() });
    assert!(slave.disk.content(&log_file(0)) == before);
    assert_eq!(missing_messages(slave, false), [0; 0]);
}

#[test]
fn a_record_that_damage_has_moved_to_a_deleted_topic_is_repaired() {
    let master = &mut REPLICATED.master();
    let slave = &REPLICATED.slave_of(master);
    master.store().delete_topic("t1");
    master.model.remove(11);
    flip_bit(master, 4, TOPIC_END_AT, 0);
    assert!(read(master, "t0", 4).unwrap_err().is_awaiting_repair());
    master.run_until_idle();
    repair(master, slave);
    assert_whole(master, slave);
}

#[test]
fn zeroed_properties_are_repaired_even_after_the_wait_has_ended() {
    for setup in [REPLICATED, CHECKSUMMED] {
        let master = &mut setup.master();
        let slave = &mut setup.slave_of(master);
        let start = master.model[4].physical_offset + TOPIC_END_AT + 3;
        overwrite(master, start, &vec![0; (master.model[4].end - start) as usize]);
        compare(slave, master, PhysicalOffset(0));
        assert_eq!(slave.view().damage_status(), DamageStatus::default());
        master.view().findings().iter().for_each(|finding| master.view().skip_finding(finding.id));
        // Only a checksum shows that the properties were not sent like this.
        assert_eq!(read(master, "t0", 0).unwrap(), if setup.writes_checksums { 9 } else { 10 });
        assert_eq!(master.view().findings().len(), usize::from(setup.writes_checksums));
        compare(master, slave, PhysicalOffset(0));
        assert_whole(master, slave);
    }
}

#[test]
fn the_first_record_is_suspected_if_a_zeroed_sector_has_taken_its_checksum() {
    let master = &mut CHECKSUMMED.open();
    // The first record's properties begin just before the second sector.
    for body_bytes in [510 - BODY_AT as usize - 5, 600, BODY_BYTES] {
        master.append_one("t0", 0, body_bytes).unwrap();
    }
    master.run_until_idle();
    let slave = &mut CHECKSUMMED.slave_of(master);
    slave.stop();
    forget_checksummed_ranges(slave);
    overwrite(slave, 512, &[0; 512]);
    delete_all_derived_files(slave);
    slave.open();
    repair(slave, master);
    assert_whole(slave, master);
}

#[test]
fn the_first_record_is_not_suspected_for_what_its_client_has_sent() {
    let zeros = format!("padding\u{1}{}\u{2}", "\0".repeat(1_100));
    for (properties, setup_after_crash) in [
        (zeros.clone(), REPLICATED),
        ("__CRC32#\u{1}0000000001\u{2}".to_owned(), REPLICATED),
        ("__CRC33#\u{1}0000000001\u{2}".to_owned(), REPLICATED),
        (zeros + "KEYS\u{1}a-key-longer-than-a-checksum\u{2}", CHECKSUMMED),
    ] {
        let master = &mut REPLICATED.open();
        master.append(vec![vec![crate::store::world::message("t0", 0, b"body", &properties)]]).remove(0).unwrap();
        master.run_until_idle();
        assert_eq!(REPLICATED.slave_of(master).view().findings(), []);
        master.crash(Crash::Process);
        master.options.writes_checksums = setup_after_crash.writes_checksums;
        assert_eq!(master.open_and_count_replayed(), 1);
        assert_eq!(master.view().findings(), []);
        assert_eq!(read(master, "t0", 0).unwrap(), 1);
    }
}

#[test]
fn a_tag_filter_does_not_pass_a_record_that_awaits_repair() {
    let master = &mut CHECKSUMMED.master();
    master.crash(Crash::Process);
    flip_bit(master, 4, FLAG_AT, 0);
    master.open();
    let filter = Some(&(|_: i64| false) as _);
    let request = ReadRequest {
        topic: "t0",
        queue: QueueId(0),
        from: QueueOffset(0),
        max_messages: 32,
        max_bytes: 1 << 20,
        filter,
    };
    assert!(master.view().read(&request, ReadMode::Blocking).unwrap_err().is_awaiting_repair());
}

#[test]
fn damage_longer_than_one_filler_is_repaired() {
    let open = || {
        let mut options = REPLICATED.open().options;
        options.store.commit_log_file_bytes = 20 << 20;
        options.store.max_message_bytes = 4 << 20;
        let mut world = World::with_options(1, options);
        (0..7).for_each(|_| drop(world.append_one("t0", 0, 3 << 20).unwrap()));
        world.run_until_idle();
        world
    };
    let damaged = &mut open();
    let healthy = &open();
    overwrite(damaged, 0, &vec![0; 20 << 20]);
    rebuild(damaged);
    repair(damaged, healthy);
    assert_whole(damaged, healthy);
}

#[test]
fn a_slave_restarts_a_queue_without_a_tombstone_only_if_its_master_has() {
    let master = &mut REPLICATED.master();
    master.store().delete_topic("t0");
    master.model.retain(|message| message.topic != "t0");
    master.append_one("t0", 0, 1).unwrap();
    master.run_until_idle();
    let slave = &mut REPLICATED.slave_of(master);
    slave.stop();
    slave.open();
    slave.store().follow_master();
    assert_eq!(slave.view().queue_range("t0", QueueId(0)).max.0, 10);
    repair(slave, master);
    assert_eq!(slave.view().queue_range("t0", QueueId(0)).max.0, 1);
    assert_whole(slave, master);
}

#[test]
fn with_the_record_checksum_no_flipped_byte_is_delivered() {
    let master = &mut CHECKSUMMED.master();
    let slave = &mut CHECKSUMMED.slave_of(master);
    for at in 0..master.model[4].end - master.model[4].physical_offset {
        flip_bit(master, 4, at, (at % 8) as u8);
        assert!(read(master, "t0", 4).is_err_and(|error| error.is_awaiting_repair()), "byte {at}");
        repair(master, slave);
    }
    check_replica(master, slave);
}

#[test]
fn a_lone_store_does_not_deliver_properties_that_were_damaged_along_with_their_checksum() {
    for filler in [0, 0xA5] {
        let world = &mut Setup { writes_checksums: true, ..LONE }.master();
        world.stop();
        let start = world.model[4].physical_offset + TOPIC_END_AT + 3;
        overwrite(world, start, &vec![filler; (world.model[4].end - start) as usize]);
        // Only the name of this checksum is damaged, so its digits still prove the message.
        flip_bit(world, 6, world.model[6].end - world.model[6].physical_offset - 15, 0);
        world.open();
        assert_eq!(read(world, "t0", 0).unwrap(), 9);
        assert_eq!(world.view().damage_status().unrepaired, 1);
    }
}

#[test]
fn repair_seeds_repeat_a_repair_after_a_crash() {
    runner::run_panicking_seeds(300, |seed| {
        let rng = &mut SeededRng::new(seed);
        let master = &mut CHECKSUMMED.master();
        let healthy = &CHECKSUMMED.slave_of(master);
        master.stop();
        let start = rng.below(16) * 512;
        overwrite(master, start as i64, &vec![0; (512 * (1 + rng.below(4))).min(8_192 - start) as usize]);
        if rng.percent(70) {
            master
                .disk
                .paths()
                .iter()
                .filter(|file| file.starts_with(path("consumequeue")))
                .for_each(|file| master.disk.delete_durably(file));
        }
        master.open();
        for _ in 0..3 {
            master.run_until_idle();
            let copy = healthy.view().inspect_log(PhysicalOffset(0)..PhysicalOffset(i64::MAX)).unwrap().unwrap();
            master.store().compare(copy, 0);
            master.collect_jobs();
            master.crash_during_jobs(if rng.percent(50) { Crash::Power } else { Crash::Process }, rng);
            master.open();
        }
        compare(master, healthy, PhysicalOffset(0));
        assert_whole(master, healthy);
        master.crash(Crash::Power);
        master.open();
        master.run_until_idle();
        assert_whole(master, healthy);
    });
}
