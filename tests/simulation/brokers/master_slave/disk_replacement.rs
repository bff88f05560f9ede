//! Rolling disk replacement. The members get empty disks one after another, each time only
//! when all of them are ready by the rules of `/readyz`.
//!
//! The leader comes last. It is marked for a resync, which makes it copy the log from a follower before it leads, and
//! it must then have every acknowledged message.

use mqcontainer_broker::{CatchUpStatus, UpstreamStatus};
use mqcontainer_store::DamageKind;

use super::*;
use crate::brokers::invariants::ready;

/// Maximum age of a follower's information about the end of the leader's log.
const MAX_STATUS_AGE_MILLIS: i64 = 4_000;
/// Maximum number of disk replacements in a run.
const REPLACEMENTS_MAX: usize = 6;

/// The state of the simulated operator who replaces disks.
pub(super) struct DiskReplacement {
    rng: SeededRng,
    pub(super) is_enabled: bool,
    /// Number of disks replaced so far.
    replaced: usize,
    /// For each member, whether it has a new disk and has not been ready since.
    has_new_disk: Vec<bool>,
    /// The messages that were acknowledged when the leader's disk was replaced, kept until it leads again.
    leader_messages: Vec<AcknowledgedMessage>,
}

impl DiskReplacement {
    pub(super) fn new(members: usize, mut rng: SeededRng, bug: Option<Bug>) -> DiskReplacement {
        let enabled_by_seed = rng.percent(40);
        let is_enabled = bug.map_or(enabled_by_seed, |bug| matches!(bug, Bug::ReadyAtOnce | Bug::SkipQueueEndsQuery));
        DiskReplacement {
            rng,
            is_enabled,
            replaced: 0,
            has_new_disk: vec![false; members],
            leader_messages: Vec::new(),
        }
    }
}

impl World {
    /// Returns whether `/readyz` would report the member as ready.
    fn is_ready(&self, member: usize) -> bool {
        let Some(running) = &self.members[member].running else { return false };
        let is_online = running.machine.core.ha.online_status() == OnlineStatus::Online;
        is_online && !running.is_catching_up() || self.bug == Some(Bug::ReadyAtOnce)
    }

    /// Checks a follower with a new disk when it first becomes ready. It must have every acknowledged message below the
    /// log end that its leader last reported. Messages acknowledged within the last `MAX_STATUS_AGE_MILLIS` are exempt,
    /// because the follower may not know of them yet.
    pub(super) fn check_readiness(&mut self, member: usize) -> Result<(), String> {
        if !self.mode.disk_replacement.has_new_disk[member] || !self.is_ready(member) {
            return Ok(());
        }
        let replication_status = self.members[member].running.as_ref().and_then(|running| running.replication_status);
        let reported_end = match replication_status {
            // An operator would not replace the next disk while the leader is unreachable.
            Some(CatchUpStatus { upstream: UpstreamStatus::Unreachable, .. }) => return Ok(()),
            Some(CatchUpStatus { upstream: UpstreamStatus::EndsAt(end), .. }) => end.0,
            _ => i64::MAX,
        };
        self.mode.disk_replacement.has_new_disk[member] = false;
        self.trace(|| format!("{member} is ready"));
        let log_start = self.log_start(member).max(self.log_start(LEADER));
        let held = self.acknowledged_held_by(member, log_start);
        let is_old_enough = |message: &&AcknowledgedMessage| {
            message.acknowledged_at + MAX_STATUS_AGE_MILLIS < self.now && message.physical_offset < reported_end
        };
        let missing =
            self.mode.load.acknowledged_from(log_start).filter(is_old_enough).map(|message| message.physical_offset);
        // Dispatch waits at the leader's damage, and at a first record with zeros in its properties, until that is compared
        // with another copy. The log has the later messages nevertheless.
        let view = self.store(member).view();
        let (start, end) = view.log_range();
        let is_held_up = view.findings().iter().any(|it| match it.kind {
            DamageKind::Suspect => it.range.start == start,
            kind => kind == DamageKind::Unidentified && it.range.start == view.dispatched(),
        });
        let missing = missing.filter(|physical_offset| !is_held_up || *physical_offset >= end.0);
        let missing = missing.filter(|physical_offset| {
            !held.contains(physical_offset) && !self.mode.corruption.is_corrupt_at(*physical_offset)
        });
        ready::check(member, &missing.collect::<Vec<_>>())
    }

    /// Checks that a leader with a new disk has recovered all its messages from its followers by the time it leads.
    ///
    /// The caller, `rebase_acknowledged`, has just rebuilt `load.acknowledged` from the messages that it could read in
    /// the leader's new log. A message of `leader_messages` that is missing from that list was therefore lost.
    pub(super) fn check_leader_restored(&mut self) -> Result<(), String> {
        let (log_start, leader_messages) =
            (self.log_start(LEADER), std::mem::take(&mut self.mode.disk_replacement.leader_messages));
        let is_present = |message: &AcknowledgedMessage| {
            self.mode.load.acknowledged.iter().any(|acknowledged| {
                acknowledged.physical_offset == message.physical_offset && acknowledged.body == message.body
            })
        };
        let must_exist = |message: &&AcknowledgedMessage| {
            message.physical_offset >= log_start && !self.mode.corruption.is_corrupt_at(message.physical_offset)
        };
        let lost = leader_messages
            .iter()
            .filter(must_exist)
            .filter(|message| !is_present(message))
            .map(|message| message.physical_offset);
        ready::check(LEADER, &lost.collect::<Vec<_>>())
    }

    /// Replaces the leader's disk. This only happens after the producers have stopped.
    fn replace_leader_disk(&mut self) {
        self.trace(|| "the leader gets a new disk and must resync from a follower".to_owned());
        self.mode.disk_replacement.leader_messages = self.mode.load.acknowledged.clone();
        self.exit(LEADER, Crash::Process);
        let Member { config, disk, .. } = &self.members[LEADER];
        disk.mount(&config.store.root, vec![(config.store.resync_marker(), Default::default())]);
        self.coverage.record("disks of masters replaced");
        // The leader's log now differs from its previous one: it is empty until the resync.
        self.restart_leader_with_different_log();
    }

    /// Possibly replaces the disk of the next member, if all members are ready.
    pub(super) fn replace_disk(&mut self) {
        let DiskReplacement { rng, is_enabled, replaced, .. } = &mut self.mode.disk_replacement;
        if !*is_enabled || *replaced >= REPLACEMENTS_MAX || !rng.percent(70) {
            return;
        }
        let is_busy = self.mode.divergence.is_leader_disk_changing()
            || self.mode.divergence.has_unverified_discards()
            || self.network.has_partition();
        if is_busy || !(0..self.members.len()).all(|member| self.is_ready(member)) {
            return;
        }
        let member = (1 + self.mode.disk_replacement.replaced) % self.members.len();
        // A broker marked for a resync waits until there is data to replicate, so the log must not be empty.
        let has_log =
            self.members[LEADER].running.as_ref().is_some_and(|running| running.machine.store.written().0 > 0);
        // Replace the leader's disk only after the followers have had time to copy its last messages. The simulated
        // operator runs every 2 s, and `healing_rounds` counts its rounds since fault injection and the producers
        // stopped. The third round is thus at least 4 s after that.
        if member == LEADER && (self.mode.divergence.healing_rounds < 3 || !has_log) {
            return;
        }
        self.mode.disk_replacement.replaced += 1;
        if member == LEADER {
            return self.replace_leader_disk();
        }
        self.trace(|| format!("{member} gets a new disk"));
        self.exit(member, Crash::Process);
        let root = self.members[member].config.store.root.clone();
        self.members[member].disk.mount(&root, Vec::new());
        self.mode.disk_replacement.has_new_disk[member] = true;
        self.coverage.record("disks of slaves replaced");
        let pause = 1_000 + self.mode.disk_replacement.rng.signed_below(1_500);
        self.restart_after(member, pause);
    }
}
