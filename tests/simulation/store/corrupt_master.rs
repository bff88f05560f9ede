//! Tests of a replica whose master sends a corrupt commit log. Replication must get past the damage, and the replica
//! must keep every intact message around it.

use mqcontainer_config::FlushDiskType;
use mqcontainer_protocol::ids::{Millis, PhysicalOffset, QueueId};
use mqcontainer_store::AppendError;

use crate::disk::Crash;
use crate::store::corruption::{log_file, missing_messages};
use crate::store::log_repair::{BODY_AT, DAMAGES, Damage, QUEUE_OFFSET_AT, flip_bit, overwrite, rebuild, two_files};
use crate::store::replication::{bytes_at, check_replica, follower};
use crate::store::world::World;

/// Replicates from the end of the replica's log, as one connection does, until it has caught up or rejects a frame.
pub fn connect(master: &World, replica: &mut World, frame_bytes: usize) -> Result<(), AppendError> {
    let now = Millis(replica.now);
    let mut at = replica.store().written();
    while let Some(frame) = bytes_at(master, at, frame_bytes) {
        let frame_end = at + frame.len() as i64;
        at = replica.store().append_replicated(at, frame, now)?;
        assert_eq!(at, frame_end, "the whole frame must be consumed");
    }
    Ok(())
}

fn check_damages(frame_bytes: usize) {
    for Damage { name, apply, lost } in DAMAGES {
        let master = &mut two_files();
        let intact_file = master.disk.content(&log_file(0));
        apply(master);
        let replica = &mut follower(2, FlushDiskType::Sync);
        let rejection = connect(master, replica, frame_bytes);
        let end = replica.store().written();
        assert!(matches!(rejection, Err(AppendError::Corrupt { position, .. }) if position == end), "{name}");
        assert_eq!(connect(master, replica, frame_bytes), Ok(()), "{name}");
        replica.run_until_idle();
        replica.model = master.model.clone();
        assert_eq!(replica.store().written(), master.store().written(), "{name}");
        assert_eq!(missing_messages(replica, false), lost, "{name}");
        if lost.is_empty() {
            assert!(replica.disk.content(&log_file(0)) == intact_file, "{name}: the original bytes must be restored");
        }
        rebuild(replica);
        assert_eq!(replica.store().first_lost_position(), None, "{name}: the replica's log must be valid");
        assert_eq!(missing_messages(replica, false), lost, "{name}");
    }
}

#[test]
fn damage_in_frames_shorter_than_a_header_costs_no_intact_message() {
    check_damages(7);
}

#[test]
fn damage_in_frames_that_split_records_costs_no_intact_message() {
    check_damages(1_000);
}

#[test]
fn damage_in_frames_of_a_whole_file_costs_no_intact_message() {
    check_damages(1 << 20);
}

#[test]
fn data_that_is_corrupt_only_once_is_not_repaired() {
    let master = &mut two_files();
    let replica = &mut follower(2, FlushDiskType::Sync);
    // The same record arrives with two different errors, and then another record with one.
    for (message, bit) in [(3, 0), (3, 1), (5, 1)] {
        flip_bit(master, message, BODY_AT + 20, bit);
        assert!(matches!(connect(master, replica, 1_000), Err(AppendError::Corrupt { .. })));
        assert_eq!(replica.store().written(), PhysicalOffset(master.model[message].physical_offset));
        flip_bit(master, message, BODY_AT + 20, bit);
    }
    connect(master, replica, 1_000).unwrap();
    replica.run_until_idle();
    check_replica(master, replica);
    assert_eq!(replica.model.len(), 14);
}

/// A gap is filled with blank entries, unless it would take more than 2^20 of them.
#[test]
fn a_replica_drops_older_entries_only_if_the_queue_offset_jumps_too_far_to_fill() {
    for (jump, dropped) in [(100, &[][..]), ((1 << 20) + 1, &[0, 1])] {
        let master = &mut World::new(1, FlushDiskType::Sync);
        (0..4).for_each(|_| drop(master.append_one("t", 0, 100).unwrap()));
        for index in 2..4 {
            master.model[index].queue_offset += jump;
            let message = &master.model[index];
            overwrite(master, message.physical_offset + QUEUE_OFFSET_AT, &message.queue_offset.to_be_bytes());
        }
        let replica = &mut follower(2, FlushDiskType::Sync);
        connect(master, replica, 1_000).unwrap();
        replica.model = master.model.clone();
        for _ in 0..2 {
            replica.now += 60_000;
            replica.run_until_idle();
            assert_eq!(missing_messages(replica, false), dropped);
            assert_eq!(replica.view().queue_range("t", QueueId(0)).max.0, jump + 4);
            replica.crash(Crash::Power);
            replica.open();
        }
    }
}

/// The bits of a queue offset's first byte that make it too large and negative.
const INVALID_OFFSET_BITS: [u8; 2] = [6, 7];

#[test]
fn an_invalid_queue_offset_costs_only_its_message() {
    for bit in INVALID_OFFSET_BITS {
        let master = &mut two_files();
        flip_bit(master, 6, QUEUE_OFFSET_AT, bit);
        let replica = &mut follower(2, FlushDiskType::Sync);
        connect(master, replica, 1_000).unwrap();
        replica.model = master.model.clone();
        replica.run_until_idle();
        assert_eq!(missing_messages(replica, false), [6], "bit {bit}");
        rebuild(replica);
        replica.check();
    }
}

#[test]
fn a_promoted_replica_does_not_continue_from_an_invalid_queue_offset() {
    for bit in INVALID_OFFSET_BITS {
        let master = &mut World::new(1, FlushDiskType::Sync);
        (0..3).for_each(|_| drop(master.append_one("t", 0, 100).unwrap()));
        flip_bit(master, 2, QUEUE_OFFSET_AT, bit);
        let replica = &mut follower(2, FlushDiskType::Sync);
        connect(master, replica, 1_000).unwrap();
        assert!(!replica.store().try_promote());
        replica.run_until_idle();
        replica.model = master.model[..2].to_vec();
        replica.append_one("t", 0, 100).unwrap();
        replica.run_until_idle();
        replica.check();
    }
}
