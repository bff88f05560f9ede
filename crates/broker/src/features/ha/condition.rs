//! What a replica knows about its own losses and about the condition of the others. This file does no I/O.
//!
//! Only a replica that has lost something surveys the others, so a healthy group sends nothing. One that does not
//! respond keeps its last report for `limits.repair_wait`, or counts as healthy for that long if it has none. Without
//! that key, the wait ends only when an operator gives the replica up.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer_protocol::body::condition::{Condition, Impairment, Lack, Participation};
use mqcontainer_protocol::ids::{Moment, PhysicalOffset};

use super::silent_replicas::SilentReplicas;
use crate::tables::metadata::persistence::MetadataFile;

/// The pause between two rounds of a survey.
const SURVEY_INTERVAL_MILLIS: i64 = 1_000;

/// Maximum number of replicas in a survey.
const SURVEYED_REPLICAS_MAX: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct ConditionState {
    pub(crate) is_in_maintenance: bool,
    /// Whether a due scheduled message was corrupt, and the store still has findings.
    pub(crate) has_met_corruption: bool,
    /// The files whose content must be fetched from another replica.
    pub(crate) lost_tables: BTreeSet<MetadataFile>,
    /// Those that this master is fetching.
    pub(crate) requested_tables: BTreeSet<MetadataFile>,
    /// The files whose content has arrived, but is not on disk yet. The next start would still have to fetch it.
    pub(crate) unsaved_tables: BTreeSet<MetadataFile>,
    /// Set while this master accepts no messages, because the offsets that it has moved back are not saved yet. It holds
    /// the result of `ConsumerOffsets::mark_current_changes`.
    pub(crate) unsaved_lowering: Option<u64>,
    /// Whether a master has sent its consumer offsets since this replica started.
    pub(crate) has_fetched_offsets: bool,
    /// The start of the log when this replica was last a slave.
    pub(crate) log_start_as_slave: PhysicalOffset,
    /// Since when this master has lacked files that it has deleted itself.
    pub(crate) cleaned_first_at: Option<Moment>,
    /// The result of the last turn, so that only a change is logged.
    pub(crate) last_impairment: Option<Impairment>,
    pub(crate) survey: Option<ConditionSurvey>,
}

/// What the caller of a survey must do next.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Wait,
    FindReplicas,
    Query(Vec<String>),
    /// A round has ended, so the reports are fresh.
    Evaluate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    PausedUntil(Moment),
    Finding,
    Found,
    Querying { pending: usize },
}

#[derive(Debug, Default)]
struct Peer {
    report: Option<Condition>,
    has_responded: bool,
}

#[derive(Debug)]
pub(crate) struct ConditionSurvey {
    phase: Phase,
    peers: BTreeMap<String, Peer>,
    /// Since when not all replicas have responded.
    incomplete_since: Option<Moment>,
    awaits_replica: bool,
    /// Since when a replica has reported a full or stalled disk.
    disk_fault_since: Option<Moment>,
    awaits_disk: bool,
    reports: Vec<Condition>,
    /// The replicas that the last round has waited for in vain.
    awaited: SilentReplicas,
    /// When a round last did so.
    awaited_at: Option<Moment>,
    /// Whether an operator has given them up. That holds until all replicas have responded and have working disks.
    has_given_up: bool,
}

impl ConditionSurvey {
    pub(crate) fn new(now: Moment) -> ConditionSurvey {
        ConditionSurvey {
            phase: Phase::PausedUntil(now),
            peers: BTreeMap::new(),
            incomplete_since: Some(now),
            awaits_replica: true,
            disk_fault_since: None,
            awaits_disk: false,
            reports: vec![Condition::default()],
            awaited: SilentReplicas::default(),
            awaited_at: None,
            has_given_up: false,
        }
    }

    pub(crate) fn reports(&self) -> &[Condition] {
        &self.reports
    }

    /// Returns the awaited replicas, which are silent or report a full or stalled disk.
    pub(crate) fn awaited(&self) -> &SilentReplicas {
        &self.awaited
    }

    /// Returns when a replica was last awaited.
    pub(crate) fn awaited_at(&self) -> Option<Moment> {
        self.awaited_at
    }

    /// Makes the next round stop waiting for the awaited replicas, if there are any.
    pub(crate) fn give_up(&mut self) {
        self.has_given_up |= !std::mem::take(&mut self.awaited).is_empty();
    }

    /// Returns whether a replica that cannot take over yet may have older messages than `own`. One whose disk is full or
    /// stalled gets as much time as a silent one.
    pub(crate) fn awaits_longer_log(&self, own: &Condition) -> bool {
        let is_longer = |other: &Condition| {
            own.lack(&[Condition { is_disk_unhealthy: false, ..*other }]) == Some(Lack::OldMessages)
        };
        self.awaits_replica || self.awaits_disk && self.reports.iter().any(is_longer)
    }

    /// Returns the address of the most up-to-date replica that has its tables.
    pub(crate) fn source_of_tables(&self) -> Option<&str> {
        let running = self.peers.iter().filter(|(_, peer)| peer.has_responded);
        running
            .filter_map(|(address, peer)| Some((address.as_str(), peer.report?)))
            .filter(|(_, report)| !report.has_lost_tables && report.participation != Participation::Excluded)
            .max_by_key(|(_, report)| report.log_end)
            .map(|(address, _)| address)
    }

    pub(crate) fn deadline(&self) -> Option<Moment> {
        if let Phase::PausedUntil(until) = self.phase { Some(until) } else { None }
    }

    /// `expected` is the number of other replicas.
    pub(crate) fn next_step(&mut self, now: Moment, expected: usize, wait_millis: i64) -> Step {
        match self.phase {
            Phase::PausedUntil(until) if now < until => Step::Wait,
            Phase::PausedUntil(_) if self.incomplete_since.is_some() => {
                self.phase = Phase::Finding;
                Step::FindReplicas
            }
            Phase::PausedUntil(_) | Phase::Found if !self.peers.is_empty() => {
                self.phase = Phase::Querying { pending: self.peers.len() };
                Step::Query(self.peers.keys().cloned().collect())
            }
            Phase::PausedUntil(_) | Phase::Found | Phase::Querying { pending: 0 } => {
                self.end_round(now, expected, wait_millis);
                Step::Evaluate
            }
            Phase::Finding | Phase::Querying { .. } => Step::Wait,
        }
    }

    fn end_round(&mut self, now: Moment, expected: usize, wait_millis: i64) {
        let wait_millis = if self.has_given_up { 0 } else { wait_millis };
        let is_incomplete = self.peers.values().filter(|peer| peer.has_responded).count() < expected;
        self.incomplete_since = is_incomplete.then(|| self.incomplete_since.unwrap_or(now));
        self.awaits_replica = self.incomplete_since.is_some_and(|since| now.since(since) < wait_millis);
        self.peers.retain(|_, peer| peer.has_responded || self.awaits_replica);
        self.reports = self.peers.values().filter_map(|peer| peer.report).collect();
        let has_unlisted = self.awaits_replica && self.peers.len() < expected;
        // A replica's log only shrinks at its start, so its last report says the most that it can have.
        self.awaits_replica &= self.reports.len() < expected;
        self.reports.extend(self.awaits_replica.then(Condition::default));
        let has_disk_fault = self.reports.iter().any(|report| report.is_disk_unhealthy);
        self.disk_fault_since = has_disk_fault.then(|| self.disk_fault_since.unwrap_or(now));
        self.awaits_disk = self.disk_fault_since.is_some_and(|since| now.since(since) < wait_millis);
        let is_awaited =
            |peer: &Peer| !peer.has_responded || self.awaits_disk && peer.report.is_some_and(|it| it.is_disk_unhealthy);
        let addresses = self.peers.iter().filter(|(_, peer)| is_awaited(peer)).map(|(address, _)| address.clone());
        self.awaited = SilentReplicas { addresses: addresses.collect(), has_unlisted };
        self.awaited_at = if self.awaited.is_empty() { self.awaited_at } else { Some(now) };
        self.has_given_up &= is_incomplete || has_disk_fault;
        self.phase = Phase::PausedUntil(now.plus(SURVEY_INTERVAL_MILLIS));
    }

    pub(crate) fn on_replicas_found(&mut self, addresses: &BTreeSet<String>) {
        if self.phase != Phase::Finding {
            return;
        }
        self.phase = Phase::Found;
        for address in addresses {
            if self.peers.len() < SURVEYED_REPLICAS_MAX {
                self.peers.entry(address.clone()).or_default();
            }
        }
    }

    /// `report` is `None` if the query has failed.
    pub(crate) fn on_response(&mut self, address: &str, report: Option<Condition>) {
        if let (Phase::Querying { pending }, Some(peer)) = (&mut self.phase, self.peers.get_mut(address)) {
            *pending = pending.saturating_sub(1);
            *peer = Peer { report: report.or(peer.report), has_responded: report.is_some() };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAIT_MILLIS: i64 = 30_000;

    /// Runs a round in a group whose other replicas are `a` and `b`.
    fn run_round(survey: &mut ConditionSurvey, now: i64, reports: [Option<Condition>; 2]) {
        run_round_with_limit(survey, now, reports, WAIT_MILLIS);
    }

    fn run_round_with_limit(survey: &mut ConditionSurvey, now: i64, reports: [Option<Condition>; 2], wait_millis: i64) {
        loop {
            match survey.next_step(Moment(now), 2, wait_millis) {
                Step::FindReplicas => survey.on_replicas_found(&["a", "b"].map(String::from).into()),
                Step::Query(peers) => {
                    peers.iter().for_each(|it| survey.on_response(it, reports[usize::from(it == "b")]))
                }
                Step::Evaluate => return,
                Step::Wait => panic!("the round is stuck: {survey:?}"),
            }
        }
    }

    fn ending_at(end: i64) -> Condition {
        Condition { log_end: PhysicalOffset(end), ..Condition::default() }
    }

    #[test]
    fn a_silent_replica_is_awaited_for_a_limited_time() {
        let (mut survey, a, b) = (ConditionSurvey::new(Moment(0)), ending_at(1), ending_at(2));
        run_round(&mut survey, 0, [Some(a), None]);
        assert_eq!((survey.awaits_longer_log(&a), survey.reports()), (true, &[a, Condition::default()][..]));
        run_round(&mut survey, WAIT_MILLIS, [Some(a), None]);
        assert_eq!((survey.awaits_longer_log(&a), survey.reports()), (false, &[a][..]));
        run_round(&mut survey, 2 * WAIT_MILLIS, [Some(a), Some(b)]);
        run_round(&mut survey, 3 * WAIT_MILLIS, [Some(a), None]);
        assert_eq!(survey.reports(), [a, b]);
        run_round(&mut survey, 4 * WAIT_MILLIS, [Some(a), None]);
        assert_eq!(survey.reports(), [a]);
    }

    #[test]
    fn without_a_limit_a_silent_replica_is_awaited_until_an_operator_gives_it_up() {
        const DAY_MILLIS: i64 = 86_400_000;
        let (mut survey, a) = (ConditionSurvey::new(Moment(0)), ending_at(1));
        let awaited_on = |survey: &mut ConditionSurvey, day: i64, b| {
            run_round_with_limit(survey, day * DAY_MILLIS, [Some(a), b], i64::MAX);
            Vec::from_iter(survey.awaited().addresses.clone())
        };
        assert_eq!(awaited_on(&mut survey, 30, None), ["b"]);
        assert!(survey.awaits_longer_log(&a));
        survey.give_up();
        assert!(awaited_on(&mut survey, 31, None).is_empty() && !survey.awaits_longer_log(&a));
        assert!(awaited_on(&mut survey, 32, Some(a)).is_empty());
        assert_eq!(awaited_on(&mut survey, 33, None), ["b"]);
    }

    #[test]
    fn a_longer_log_on_a_stalled_disk_is_awaited_for_a_limited_time() {
        let own = Condition { log_start: PhysicalOffset(1), has_lost_old_messages: true, ..ending_at(2) };
        let stalled = Condition { is_disk_unhealthy: true, ..ending_at(2) };
        let mut survey = ConditionSurvey::new(Moment(0));
        for (now, is_awaited) in [(0, true), (WAIT_MILLIS, false)] {
            run_round(&mut survey, now, [Some(own), Some(stalled)]);
            assert_eq!(survey.awaits_longer_log(&own), is_awaited);
        }
    }

    #[test]
    fn tables_come_from_the_longest_log_that_has_them() {
        for (b, source) in [
            (ending_at(2), "b"),
            (Condition { has_lost_tables: true, ..ending_at(2) }, "a"),
            (Condition { participation: Participation::Excluded, ..ending_at(2) }, "a"),
        ] {
            let mut survey = ConditionSurvey::new(Moment(0));
            run_round(&mut survey, 0, [Some(ending_at(1)), Some(b)]);
            assert_eq!(survey.source_of_tables(), Some(source));
        }
    }
}
