//! Decides the next step of a repair or a verification. One step runs at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use mqcontainer_protocol::body::log_copy::Digest;
use mqcontainer_protocol::body::verify::{VerifyAction, VerifyProgress, VerifyRequest};
use mqcontainer_protocol::ids::{Moment, PhysicalOffset};
use mqcontainer_store::{Compared, DamageKind, DamageStatus, DamagedRange};

use super::scans::InspectedWindow;
use super::verification::{Verification, WindowComparison};
use crate::features::ha::silent_replicas::SilentReplicas;

/// The interval between lookups of the replicas, and between attempts to reach one, while readers wait.
const RETRY_MILLIS: i64 = 500;
/// The same interval while no reader waits.
const SLOW_RETRY_MILLIS: i64 = 4_000;
/// Replicas that had no copy are asked again, because they may have been repaired. The interval doubles up to this.
const ASK_AGAIN_MILLIS_MAX: i64 = 300_000;
/// The least that readers wait for a finding that the store fails to check.
const CHECK_MILLIS_MAX: i64 = 60_000;
/// The bytes after a finding that are compared with it, because damage often spans several records.
const READ_AHEAD_BYTES: i64 = 64 << 10;
/// Maximum number of replicas that are asked.
pub(super) const REPLICAS_MAX: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    FindReplicas,
    /// Fetch the beginning of a range and compare it.
    Fetch {
        replica: String,
        range: Range<PhysicalOffset>,
        digest: Option<Digest>,
    },
    /// Check the beginning of a range of the local log.
    Inspect(Range<PhysicalOffset>),
    /// Let readers pass a finding.
    Skip(DamagedRange),
    /// Remove a suspicion or a conflict that no replica confirms.
    Dismiss(u64),
}

/// The result of a [`Step::Fetch`].
#[derive(Clone, Debug)]
pub(crate) enum Fetched {
    Compared(Compared),
    /// The replica does not have the range, or its digest matches.
    NothingToCompare,
    /// The replica runs Java.
    Unsupported,
    Failed,
}

/// The facts from which the schedule decides.
pub(crate) struct Situation<'a> {
    pub(crate) now: Moment,
    pub(crate) findings: &'a [DamagedRange],
    pub(crate) log_start: PhysicalOffset,
    /// The size of one commit log file.
    pub(crate) segment_bytes: i64,
    /// The number of other replicas that the group is known to have.
    pub(crate) expected_replicas: usize,
    /// How long readers wait for a replica that cannot be reached. It is `i64::MAX` if there is no limit.
    pub(crate) wait_millis: i64,
    /// Whether the store is replacing unreadable blocks or rebuilding files, for which a verification waits.
    pub(crate) is_repairing_files: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Schedule {
    /// The address of each replica, and the time before which it is not called.
    replicas: BTreeMap<String, Moment>,
    looked_up_at: Option<Moment>,
    searches: BTreeMap<u64, Search>,
    verification: Option<Verification>,
    running: Option<Running>,
    deadline: Option<Moment>,
    awaited: SilentReplicas,
    /// Whether an operator has given up the silent replicas. That holds for later findings too, since damage often
    /// spans many records, until all replicas have answered again.
    has_given_up: bool,
}

/// The search for a copy of one finding.
#[derive(Debug, Default)]
struct Search {
    started: Moment,
    /// The position up to which each replica has been compared.
    compared: BTreeMap<String, PhysicalOffset>,
    has_conflict: bool,
    /// Whether the replicas are being asked a second time, because a repair has left the finding listed.
    is_repeated: bool,
    ask_again_at: Option<Moment>,
    unchecked_since: Option<Moment>,
}

#[derive(Debug)]
enum Running {
    Lookup,
    Inspection,
    Fetch { replica: String, from: PhysicalOffset, file_end: PhysicalOffset, finding: Option<u64> },
}

impl Running {
    fn fetch(replica: &str, from: PhysicalOffset, finding: Option<u64>, situation: &Situation<'_>) -> Running {
        let file_end = from + (situation.segment_bytes - from.0.rem_euclid(situation.segment_bytes));
        Running::Fetch { replica: replica.to_owned(), from, file_end, finding }
    }
}

impl Search {
    /// Returns the part of a finding that is still to be compared with `replica`.
    fn remaining(
        &self,
        finding: &DamagedRange,
        replica: &str,
        log_start: PhysicalOffset,
    ) -> Option<Range<PhysicalOffset>> {
        let from = self.compared.get(replica).copied().unwrap_or_default().max(finding.range.start).max(log_start);
        // The record after a gap may be the damaged one.
        let end = finding.range.end + i64::from(finding.kind == DamageKind::Gap);
        (from < end).then(|| from..end + if finding.awaits_repair() { READ_AHEAD_BYTES } else { 0 })
    }

    fn restart(&mut self) {
        *self = Search { started: self.started, ..Search::default() };
    }
}

impl Schedule {
    /// Returns when `next_steps` must be called, even if the findings have not changed.
    pub(crate) fn deadline(&self) -> Option<Moment> {
        self.deadline.filter(|_| self.running.is_none())
    }

    /// Returns the replicas for which readers wait.
    pub(crate) fn awaited(&self) -> &SilentReplicas {
        &self.awaited
    }

    /// Stops waiting for the silent replicas, if there are any. The others are still asked.
    pub(crate) fn give_up(&mut self, now: Moment) {
        self.has_given_up |= !std::mem::take(&mut self.awaited).is_empty();
        self.deadline = Some(now);
    }

    /// Returns the steps to take now. At most one of them has a result, which the caller must report.
    pub(crate) fn next_steps(&mut self, situation: &Situation<'_>) -> Vec<Step> {
        if self.running.is_some() {
            return Vec::new();
        }
        let now = situation.now;
        self.track_findings(situation);
        let is_verifying = self.verification.as_ref().is_some_and(|verification| !verification.is_finished);
        if situation.findings.is_empty() && !is_verifying {
            *self = Schedule { verification: self.verification.take(), ..Schedule::default() };
            return Vec::new();
        }
        let is_urgent = situation.findings.iter().any(DamagedRange::awaits_repair);
        let interval = if is_urgent { RETRY_MILLIS } else { SLOW_RETRY_MILLIS };
        self.deadline = self.looked_up_at.map(|looked_up_at| looked_up_at.plus(interval));
        let mut steps = if self.looked_up_at.is_some() { self.end_searches(situation) } else { Vec::new() };
        if self.deadline.is_none_or(|deadline| deadline <= now) {
            self.running = Some(Running::Lookup);
            steps.push(Step::FindReplicas);
        } else {
            steps.extend(self.start_fetch(situation).or_else(|| self.continue_verification(situation)));
        }
        steps
    }

    fn track_findings(&mut self, situation: &Situation<'_>) {
        let now = situation.now;
        let ids: BTreeSet<u64> = situation.findings.iter().map(|finding| finding.id).collect();
        self.searches.retain(|id, _| ids.contains(id));
        for id in ids {
            let search = self.searches.entry(id).or_insert_with(|| Search { started: now, ..Search::default() });
            if search.ask_again_at.is_some_and(|at| at <= now) {
                search.restart();
            }
        }
    }

    /// Ends the wait at each finding that no reachable replica can supply.
    fn end_searches(&mut self, situation: &Situation<'_>) -> Vec<Step> {
        let now = situation.now;
        let wait_millis = if self.has_given_up { 0 } else { situation.wait_millis };
        let mut steps = Vec::new();
        let mut has_skippable_wait = false;
        for finding in situation.findings {
            let Some(search) = self.searches.get_mut(&finding.id) else { continue };
            // The store may yet resolve a finding that it is about to check.
            search.unchecked_since = finding.needs_check().then(|| search.unchecked_since.unwrap_or(now));
            has_skippable_wait |=
                finding.awaits_repair() && !matches!(finding.kind, DamageKind::Conflict | DamageKind::Unreadable);
            if let Some(since) = search.unchecked_since {
                if finding.awaits_repair() && now.since(since) >= CHECK_MILLIS_MAX.max(wait_millis) {
                    steps.push(Step::Skip(finding.clone()));
                }
                continue;
            }
            let is_unasked = |replica: &str| search.remaining(finding, replica, situation.log_start).is_some();
            let unasked: Vec<Moment> =
                self.replicas.iter().filter(|(it, _)| is_unasked(it)).map(|(_, at)| *at).collect();
            let have_all_answered = unasked.is_empty() && self.replicas.len() >= situation.expected_replicas;
            self.has_given_up &= !(have_all_answered && self.replicas.values().all(|at| *at == Moment::default()));
            // Each of the others must have failed since the wait ended.
            let wait_end = search.started.plus(wait_millis);
            let is_overdue = now >= wait_end && unasked.iter().all(|retry_at| *retry_at > wait_end);
            if matches!(finding.kind, DamageKind::Suspect | DamageKind::Conflict)
                && have_all_answered
                && !search.has_conflict
            {
                steps.push(Step::Dismiss(finding.id));
            } else if finding.awaits_repair() && (have_all_answered || is_overdue) {
                // A record may have been damaged again between its repair and its check.
                if finding.is_confirmed && !search.is_repeated {
                    search.restart();
                    search.is_repeated = true;
                    continue;
                }
                steps.push(Step::Skip(finding.clone()));
            }
            // A gap can span most of the log, so only a restart or a verification searches it again.
            if finding.kind != DamageKind::Gap && unasked.iter().all(|retry_at| *retry_at > now) {
                let pause = now.since(search.started).clamp(RETRY_MILLIS, ASK_AGAIN_MILLIS_MAX);
                let is_waiting = finding.awaits_repair() && now.plus(pause) >= wait_end;
                if !is_waiting {
                    search.ask_again_at.get_or_insert(now.plus(pause));
                }
            }
        }
        self.awaited = match has_skippable_wait && !self.has_given_up {
            true => self.silent_replicas(situation),
            false => SilentReplicas::default(),
        };
        steps
    }

    fn silent_replicas(&self, situation: &Situation<'_>) -> SilentReplicas {
        let failing = self.replicas.iter().filter(|(_, retry_at)| **retry_at != Moment::default());
        SilentReplicas {
            addresses: failing.map(|(address, _)| address.clone()).collect(),
            has_unlisted: self.replicas.len() < situation.expected_replicas,
        }
    }

    /// Starts with the findings at which readers wait, and among those with the shortest.
    fn start_fetch(&mut self, situation: &Situation<'_>) -> Option<Step> {
        let mut findings: Vec<&DamagedRange> = situation.findings.iter().collect();
        findings.sort_by_key(|finding| (!finding.awaits_repair(), finding.range.end - finding.range.start));
        // A replica that has failed comes last, so that its timeouts do not delay the others.
        let mut replicas: Vec<_> = self.replicas.iter().filter(|(_, retry_at)| **retry_at <= situation.now).collect();
        replicas.sort_by_key(|(_, retry_at)| **retry_at);
        for replicas in replicas.chunk_by(|a, b| a.1 == b.1) {
            for finding in findings.iter().filter(|finding| !(finding.needs_check() && finding.is_confirmed)) {
                let search = self.searches.get(&finding.id)?;
                for (replica, _) in replicas {
                    let Some(range) = search.remaining(finding, replica, situation.log_start) else { continue };
                    let replica = (*replica).clone();
                    self.running = Some(Running::fetch(&replica, range.start, Some(finding.id), situation));
                    return Some(Step::Fetch { replica, range, digest: None });
                }
            }
        }
        None
    }

    fn continue_verification(&mut self, situation: &Situation<'_>) -> Option<Step> {
        let verification = self.verification.as_mut().filter(|verification| !verification.is_finished)?;
        if let Some(WindowComparison { replica, range, digest }) = verification.comparisons.pop() {
            self.running = Some(Running::fetch(&replica, range.start, None, situation));
            return Some(Step::Fetch { replica, range, digest: Some(digest) });
        }
        if situation.is_repairing_files {
            self.deadline = self.deadline.min(Some(situation.now.plus(RETRY_MILLIS)));
            return None;
        }
        if !verification.has_windows_left() {
            verification.is_finished = self
                .searches
                .values()
                .filter_map(|search| search.unchecked_since)
                .all(|since| situation.now.since(since) >= CHECK_MILLIS_MAX);
            return None;
        }
        if verification.next_at > situation.now {
            self.deadline = self.deadline.min(Some(verification.next_at));
            return None;
        }
        if self.replicas.len() < situation.expected_replicas {
            verification.unreached.insert("a replica that is not registered".to_owned());
        }
        verification.next = verification.next.max(situation.log_start);
        verification.next_at = situation.now;
        self.running = Some(Running::Inspection);
        Some(Step::Inspect(verification.next..verification.range.end))
    }

    fn complete_step(&mut self, now: Moment) -> Option<Running> {
        self.deadline = Some(now);
        self.running.take()
    }

    pub(crate) fn on_replicas_found(&mut self, now: Moment, addresses: impl Iterator<Item = String>) {
        // The survey of conditions looks up the replicas too.
        if !matches!(self.running, Some(Running::Lookup)) {
            return;
        }
        self.complete_step(now);
        self.looked_up_at = Some(now);
        let known = std::mem::take(&mut self.replicas);
        for address in addresses.take(REPLICAS_MAX) {
            let retry_at = known.get(&address).copied().unwrap_or_default();
            self.replicas.insert(address, retry_at);
        }
        for search in self.searches.values_mut() {
            search.compared.retain(|replica, _| self.replicas.contains_key(replica));
        }
    }

    /// Returns the replica that the running step has called, unless its previous call failed too.
    pub(crate) fn newly_failing_replica(&self) -> Option<&str> {
        let Some(Running::Fetch { replica, .. }) = &self.running else { return None };
        (self.replicas.get(replica) == Some(&Moment::default())).then_some(replica)
    }

    pub(crate) fn on_fetched(&mut self, now: Moment, fetched: &Fetched) {
        let Some(Running::Fetch { replica, from, file_end, finding }) = self.complete_step(now) else { return };
        let retry_at = if matches!(fetched, Fetched::Failed) { now.plus(RETRY_MILLIS) } else { Moment::default() };
        self.replicas.insert(replica.clone(), retry_at);
        match (finding.map(|id| self.searches.get_mut(&id)), fetched) {
            (None, Fetched::Failed | Fetched::Unsupported) => {
                if let Some(verification) = &mut self.verification {
                    verification.unreached.insert(replica);
                }
            }
            (None | Some(None), _) | (_, Fetched::Failed) => {}
            (Some(Some(search)), Fetched::Compared(compared)) if compared.next > from => {
                search.has_conflict |= compared.conflicts.contains(&from);
                search.compared.insert(replica, compared.next);
            }
            // The replica's log may start with a later file.
            (Some(Some(search)), _) => {
                search.compared.insert(replica, file_end);
            }
        }
    }

    pub(crate) fn on_inspected(&mut self, now: Moment, result: Result<InspectedWindow, String>) {
        self.complete_step(now);
        let Some(verification) = &mut self.verification else { return };
        match result {
            Ok(window) if window.range.start == verification.next => {
                verification.advance(window.range.end, window.digest, self.replicas.keys());
            }
            // The window belongs to a verification that has been stopped.
            Ok(_) => {}
            Err(reason) => verification.error = Some(reason),
        }
    }

    /// Ends a verification that has passed `end`, because its next window may no longer start at a record.
    pub(crate) fn on_truncated(&mut self, end: PhysicalOffset) {
        if let Some(verification) = self.verification.as_mut().filter(|verification| end < verification.range.end) {
            verification.range.end = end.max(verification.range.start);
            verification.comparisons.retain(|comparison| comparison.range.start < end);
        }
    }

    /// Starts, stops or reports the verification of `log`.
    pub(crate) fn verify(
        &mut self,
        now: Moment,
        request: VerifyRequest,
        log: Range<PhysicalOffset>,
        damage: &DamageStatus,
    ) -> VerifyProgress {
        match (request.action, &mut self.verification) {
            (VerifyAction::Status, _) => {}
            (VerifyAction::Stop, _) => self.verification = None,
            (VerifyAction::Start, Some(running)) if !running.is_finished => {
                running.bytes_per_second = request.bytes_per_second;
                running.next_at = now;
            }
            (VerifyAction::Start, _) => {
                self.verification = Some(Verification::new(log, request.bytes_per_second, damage));
                self.searches.values_mut().for_each(Search::restart);
                self.looked_up_at = None;
            }
        }
        self.deadline = Some(now);
        self.verification.as_ref().map(|verification| verification.progress(damage)).unwrap_or_default()
    }
}
