//! The damage, the crashes that interrupt its repair, and the reads and verifications that come across it.

use std::ops::Range;

use mqcontainer_env::Disk as _;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::record::BLANK_SIZE;

use super::reference::{Place, ReadOutcome, Record, index_of};
use super::{Coverage, DamagedGroup, Roles, Situation, StoreDir, verification};
use crate::support::rng::SeededRng;

/// The sizes of a zeroed block: a sector or a page.
const BLOCK_BYTES: [usize; 3] = [512, 512, 4_096];
/// A record's fields before its body, and roughly those after it. A flip there has the most varied effects.
const HEADER_BYTES: usize = 88;
const TRAILER_BYTES: usize = 48;
const NEWEST_RECORDS: usize = 5;
/// The limit on damage in one run, which leaves most of the log intact.
const DAMAGE_MAX: usize = 12;
/// The limit on crashes that are aimed at a repair, so that repairs also finish among the faults.
const CRASHES_MAX: usize = 3;

#[derive(Debug)]
pub struct Injector {
    rng: SeededRng,
    roles: Roles,
    damage_left: usize,
    crashes_left: usize,
    zeroed_percent: u64,
    /// The share of steps with a read. At 0, no verification starts either, which leaves damage for the final one.
    read_percent: u64,
    /// The flushed part of the victim's log when it last ran, and its count of repairs then.
    flushed: Range<usize>,
    repaired: u64,
}

impl Injector {
    pub fn new(mut rng: SeededRng, roles: Roles, injects_damage: bool) -> Injector {
        Injector {
            roles,
            damage_left: if injects_damage { rng.within(1..=DAMAGE_MAX) } else { 0 },
            crashes_left: rng.within(0..=CRASHES_MAX),
            zeroed_percent: [0, 30, 70][rng.index(3)],
            read_percent: [0, 2, 20][rng.index(3)],
            flushed: 0..0,
            repaired: 0,
            rng,
        }
    }

    pub(super) fn step(&mut self, group: &mut impl DamagedGroup, coverage: &mut Coverage) -> Result<(), String> {
        let Roles { victim, keeper } = self.roles;
        let mut is_repairing = false;
        if let Some(view) = group.view(victim) {
            let status = view.damage_status();
            is_repairing = status.awaiting_repair > 0;
            coverage.add(Situation::RepairDuringFaults, status.repaired_total.saturating_sub(self.repaired));
            self.repaired = status.repaired_total;
            self.flushed = index_of(view.log_range().0)..index_of(view.flushed());
        }
        if self.damage_left > 0 && self.rng.permille(if is_repairing { 30 } else { 3 }) && self.damage(group, coverage)
        {
            self.damage_left -= 1;
            coverage.add(Situation::DamageDuringRepair, is_repairing);
            self.maybe_stop_victim(group, coverage);
        } else if is_repairing && self.crashes_left > 0 && self.rng.percent(10) {
            self.crashes_left -= 1;
            coverage.add(Situation::CrashDuringRepair, true);
            group.crash_host(if self.rng.percent(75) { victim } else { keeper });
        }
        let member = if self.rng.percent(60) { victim } else { self.rng.index(group.member_count()) };
        if self.rng.permille(1) && self.read_percent > 0 && group.running(member).is_some() {
            group.note(format!("{member} starts a verification"));
            verification::send(group, member, "start");
        }
        if self.rng.percent(self.read_percent) { self.read(group, member, coverage) } else { Ok(()) }
    }

    /// Flips a bit or zeroes a block of the victim's log. Returns whether it found a place for that.
    fn damage(&mut self, group: &mut impl DamagedGroup, coverage: &mut Coverage) -> bool {
        let dir = group.store_dir(self.roles.victim);
        let has_own_store = group.has_own_store(self.roles.victim);
        let protected_end = group.unprotected_from(self.roles.keeper).map_or(usize::MAX, index_of);
        let reference = group.reference();
        let records = &reference.records;
        let first = records.partition_point(|record| record.range.start < self.flushed.start);
        let end = records.partition_point(|record| record.range.end <= self.flushed.end);
        if first >= end || !has_own_store {
            return false;
        }
        let earlier = reference.damaged.iter().nth(self.rng.index(reference.damaged.len()));
        let index = match (self.rng.below(4), earlier) {
            (0, _) => end.saturating_sub(self.rng.within(1..=NEWEST_RECORDS)),
            // A record that may be under repair, or its neighbor.
            (1, Some(earlier)) => (earlier + self.rng.index(3)).saturating_sub(1),
            _ => self.rng.within(first..=end - 1),
        };
        let at = self.choose_byte(&records[index.clamp(first, end - 1)]);
        let is_zeroed = self.rng.percent(self.zeroed_percent);
        let len = if is_zeroed { BLOCK_BYTES[self.rng.index(BLOCK_BYTES.len())] } else { 1 };
        let range = at - at % len..at - at % len + len;
        let path = dir.log_file(at);
        if range.end > records[end - 1].range.end.min(protected_end) || dir.disk.durable_content(&path).is_none() {
            return false;
        }
        let in_file = range.start % dir.file_bytes();
        match is_zeroed {
            true => dir.disk.zero_block(&path, in_file..in_file + len),
            false => dir.disk.flip_bit(&path, in_file, u8::try_from(self.rng.below(8)).unwrap()),
        }
        // A broker sees damage on its disk only after the page has left the cache.
        dir.disk.drop_caches();
        let hit = records.partition_point(|record| record.range.end <= range.start)
            ..records.partition_point(|record| record.range.start < range.end);
        let extent = records[hit.start].range.start..records[hit.end - 1].range.end;
        reference.damaged.extend(hit);
        group.note(format!("DAMAGE to bytes {range:?} of the records at {extent:?}, flushed {:?}", self.flushed));
        coverage.add(if is_zeroed { Situation::ZeroedBlock } else { Situation::FlippedBit }, true);
        coverage.add(Situation::DamagedMaster, group.any_master() == Some(self.roles.victim));
        true
    }

    fn choose_byte(&mut self, record: &Record) -> usize {
        match self.rng.below(3) {
            _ if record.is_blank => record.range.start + self.rng.index(BLANK_SIZE),
            0 => record.range.start + self.rng.index(HEADER_BYTES),
            1 => record.range.end - 1 - self.rng.index(TRAILER_BYTES),
            _ => record.range.start + self.rng.index(record.range.len()),
        }
    }

    /// May kill the victim before it can notice new damage. A stopped victim may also lose its derived files.
    fn maybe_stop_victim(&mut self, group: &mut impl DamagedGroup, coverage: &mut Coverage) {
        let victim = self.roles.victim;
        if !group.is_stopped(victim) {
            if self.rng.percent(65) {
                return coverage.add(Situation::DamageWhileRunning, true);
            }
            group.kill(victim);
        }
        coverage.add(Situation::DamageWhileStopped, true);
        if self.rng.percent(50) {
            return;
        }
        let StoreDir { disk, options } = group.store_dir(victim);
        for derived in [options.consume_queue(), options.index_dir(), options.checkpoint()] {
            if self.rng.percent(60) {
                disk.paths()
                    .iter()
                    .filter(|path| path.starts_with(&derived))
                    .for_each(|path| disk.delete_durably(path));
                disk.remove_dir(&derived).unwrap();
                group.note(format!("{} is deleted", derived.display()));
                coverage.add(Situation::DeletedDerivedFiles, true);
            }
        }
    }

    /// Reads a few messages around a damaged one.
    fn read(&mut self, group: &mut impl DamagedGroup, member: usize, coverage: &mut Coverage) -> Result<(), String> {
        let Some(view) = group.view(member) else { return Ok(()) };
        let reference = group.reference();
        let damaged = reference.damaged.iter().nth(self.rng.index(reference.damaged.len()));
        let Some(place) = damaged.and_then(|index| reference.records[*index].place) else { return Ok(()) };
        let from = Place { offset: QueueOffset((place.offset.0 - self.rng.between(0, 3)).max(0)), ..place };
        let outcome = reference.check_read(&view, from, 4).map_err(|violation| format!("{member} {violation}"))?;
        coverage.add(Situation::ReadAwaitingRepair, outcome == ReadOutcome::AwaitingRepair);
        Ok(())
    }
}
