//! The list of the commit log's damaged ranges. Recovery, dispatch, reads and verification add what they find to it,
//! each *finding* as a [`DamagedRange`], and `store/repair` removes them.
//!
//! ```text
//! found --> awaiting repair --no replica has a copy--> skipped
//!                 |                                       |
//!                 +--------------> resolved <-------------+
//! ```
//!
//! Readers wait at a finding that awaits repair, and pass one that is skipped. Without other replicas, a finding is
//! skipped from the start.
//!
//! A follower stops dispatching at damage that may hide anything, so that deletions and metadata changes take effect in
//! log order. A configured master cannot do that without hiding the messages that follow. It leaves blank queue
//! entries, which the repair fills.

mod file;
pub(crate) mod unreadable;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::record::RECORD_SIZE_MIN;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::record::corruption::REPLACEMENT_BYTES_MAX;
pub use file::reset_repaired_records;

/// Maximum number of findings. Further damage widens the nearest finding, and further doubts are not listed.
const FINDINGS_MAX: usize = 1_024;
/// How often a finding at one position may turn out to be a false alarm. After that it stays listed, because readers
/// would otherwise wait there forever.
const FALSE_ALARMS_MAX: u8 = 3;

/// What is wrong with a range of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DamageKind {
    /// The records are damaged, and it is unknown which queues they belong to.
    Unidentified,
    /// The records are damaged, but have their places in their queues.
    Corrupt,
    /// The record may be intact. It is compared with another replica's, and never hidden.
    Suspect,
    /// Another replica has different bytes, and nothing shows which are right.
    Conflict,
    /// The record's queue offset does not fit its queue, so it has no queue entry.
    OutOfSequence,
    /// The queue of the record that follows the range lacks messages, which must have been within the range.
    Gap,
    /// The disk cannot read the end of the range (`unreadable.rs`). Readers never skip it.
    Unreadable,
}

impl DamageKind {
    /// Returns whether consumers lack a message because of such a finding.
    fn is_loss(self) -> bool {
        !matches!(self, DamageKind::Suspect | DamageKind::Conflict)
    }
}

/// How readers treat a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    AwaitingRepair,
    /// Readers have stopped waiting. For an unreadable range, this only slows the search for a copy.
    Skipped,
}

/// Whether an operator must still be told about a finding. The most urgent variant comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Attention {
    /// This replica is the first to meet the damage.
    New,
    /// An earlier release or another replica has already given up the records.
    Inherited,
    /// An operator has cleared the finding.
    Cleared,
}

/// A damaged or doubtful range of the log. It starts at a record boundary. Its flags are independent of each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedRange {
    /// Identifies the finding while the store is open.
    pub id: u64,
    /// The commit log offsets.
    pub range: Range<PhysicalOffset>,
    /// What is wrong.
    pub kind: DamageKind,
    stage: Stage,
    attention: Attention,
    /// Whether this store's recovery has replaced the records with a placeholder.
    pub(crate) is_lost_in_recovery: bool,
    /// Whether another replica has supplied the first record, or has the same one in its queue.
    pub is_confirmed: bool,
    /// Whether this run has replaced bytes of the range, which shows that the finding was no false alarm.
    is_rewritten: bool,
    /// Whether an earlier run has saved the finding.
    is_from_earlier_run: bool,
    /// Whether the range must be read again to see if the finding still holds.
    needs_check: bool,
}

impl DamagedRange {
    /// Creates a new, unconfirmed finding that awaits repair and has no id yet.
    pub fn new(kind: DamageKind, range: Range<PhysicalOffset>) -> DamagedRange {
        DamagedRange {
            id: 0,
            range,
            kind,
            stage: Stage::AwaitingRepair,
            attention: Attention::New,
            is_lost_in_recovery: false,
            is_confirmed: false,
            is_rewritten: false,
            is_from_earlier_run: false,
            needs_check: false,
        }
    }

    /// Returns whether a copy is still expected. Otherwise the finding is skipped.
    pub fn awaits_repair(&self) -> bool {
        self.stage == Stage::AwaitingRepair
    }

    pub(crate) fn delays_readers(&self) -> bool {
        self.awaits_repair() && self.kind != DamageKind::Conflict
    }

    /// Returns whether the range must be read again to see if the finding still holds.
    pub fn needs_check(&self) -> bool {
        self.needs_check
    }

    /// Returns whether an earlier run may have repaired these records without making that durable.
    pub(crate) fn may_have_unsynced_repair(&self) -> bool {
        self.is_from_earlier_run && self.kind.is_loss() && self.kind != DamageKind::Gap
    }

    pub(crate) fn inherited(self) -> DamagedRange {
        DamagedRange { attention: Attention::Inherited, ..self }
    }

    /// Returns whether the finding concerns the record at `position`. Nearly all records within a gap are intact.
    fn concerns(&self, position: PhysicalOffset) -> bool {
        self.kind != DamageKind::Gap && self.range.contains(&position)
    }

    /// Returns the largest number of queue entries that can be missing because of this finding.
    fn missing_entries_max(&self) -> i64 {
        match self.kind {
            DamageKind::Unidentified => ((self.range.end - self.range.start) / RECORD_SIZE_MIN as i64).max(1),
            DamageKind::OutOfSequence => 1,
            DamageKind::Corrupt
            | DamageKind::Suspect
            | DamageKind::Conflict
            | DamageKind::Gap
            | DamageKind::Unreadable => 0,
        }
    }
}

/// A summary of a store's damage, for health checks and metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DamageStatus {
    /// The number of newly damaged ranges at which readers wait.
    pub awaiting_repair: u64,
    /// The number of newly damaged ranges that readers skip.
    pub unrepaired: u64,
    /// The number of damaged ranges that are not new, or that an operator has cleared.
    pub acknowledged: u64,
    /// The number of those that no operator has cleared.
    pub inherited: u64,
    /// The number of records that differ from another replica's, unless an operator has cleared them.
    pub conflicts: u64,
    /// The number of records repaired since an operator last cleared the findings.
    pub repaired: u64,
    /// The number of records repaired since the store was opened.
    pub repaired_total: u64,
    /// The start of the first of these ranges. New ones take precedence.
    pub first_position: Option<PhysicalOffset>,
}

/// The findings of one commit log.
#[derive(Default)]
pub(crate) struct DamageList {
    /// Whether there is no finding and nothing to save. Appends and reads of an intact log then take no lock.
    is_idle: AtomicBool,
    has_replicas: AtomicBool,
    revision: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The directory of the log, which identifies the broker in log lines.
    dir: PathBuf,
    findings: Vec<DamagedRange>,
    /// Resolved findings stay in the file until a checkpoint has made their queue entries durable.
    resolved: Vec<DamagedRange>,
    false_alarms: BTreeMap<PhysicalOffset, FalseAlarms>,
    last_id: u64,
    resolved_total: u64,
    repaired: u64,
    repaired_total: u64,
    is_dirty: bool,
}

/// The findings at one position that have ended without a repair.
#[derive(Default)]
struct FalseAlarms {
    count: u8,
    /// Whether one was a suspicion. Only that has been put to the other replicas, so only that rules out another.
    includes_suspect: bool,
}

impl DamageList {
    pub(crate) fn new(dir: PathBuf) -> DamageList {
        DamageList { state: Mutex::new(State { dir, ..State::default() }), ..DamageList::default() }
    }

    /// Sets whether there are other replicas, and so whether new damage is worth waiting at.
    pub(crate) fn set_has_replicas(&self, has_replicas: bool) {
        self.has_replicas.store(has_replicas, Ordering::Relaxed);
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.is_idle.load(Ordering::Acquire)
    }

    /// Returns a number that changes whenever the findings do.
    pub(crate) fn revision(&self) -> u64 {
        self.revision.load(Ordering::Acquire)
    }

    /// Lists a finding unless it is listed already. Returns whether it awaits repair.
    pub(crate) fn add(&self, finding: DamagedRange) -> bool {
        let stage = if self.has_replicas.load(Ordering::Relaxed) { Stage::AwaitingRepair } else { Stage::Skipped };
        self.update(|state| state.add(DamagedRange { stage, ..finding }))
    }

    /// Like `add`, but supersedes the findings that start within the range.
    pub(crate) fn replace(&self, finding: DamagedRange) {
        self.remove_within(finding.range.clone());
        self.add(finding);
    }

    /// Removes the findings that start within a range that is no longer part of the log.
    pub(crate) fn remove_within(&self, range: Range<PhysicalOffset>) {
        let is_within = |finding: &DamagedRange| match finding.kind {
            DamageKind::Gap => range.contains(&finding.range.end),
            _ => range.contains(&finding.range.start),
        };
        self.update(|state| {
            let count = state.findings.len() + state.resolved.len();
            state.findings.retain(|finding| !is_within(finding));
            state.resolved.retain(|finding| !is_within(finding));
            state.false_alarms.retain(|position, _| !range.contains(position));
            state.is_dirty |= state.findings.len() + state.resolved.len() != count;
        });
    }

    pub(crate) fn all(&self) -> Vec<DamagedRange> {
        self.query(|findings| findings.to_vec())
    }

    /// Returns the finding about the record at `position`.
    pub(crate) fn at(&self, position: PhysicalOffset) -> Option<DamagedRange> {
        self.query(|findings| findings.iter().find(|finding| finding.concerns(position)).cloned())
    }

    /// Returns the first position at or after `from` that dispatch should not pass before the repair.
    pub(crate) fn dispatch_limit(&self, from: PhysicalOffset) -> Option<PhysicalOffset> {
        self.query(|findings| {
            let blocking =
                awaiting(findings).filter(|it| it.missing_entries_max() > 0 || it.kind == DamageKind::Suspect);
            blocking.filter(|it| it.range.end > from).map(|it| it.range.start.max(from)).min()
        })
    }

    /// Returns the start of the first range that awaits repair and may hold the newest message of a queue.
    pub(crate) fn unknown_queue_ends_from(&self) -> Option<PhysicalOffset> {
        self.query(|findings| {
            awaiting(findings).filter(|it| it.missing_entries_max() > 0).map(|it| it.range.start).min()
        })
    }

    /// Returns the end of the last such range.
    pub(crate) fn unknown_queue_ends_before(&self) -> Option<PhysicalOffset> {
        self.query(|findings| awaiting(findings).filter(|it| it.missing_entries_max() > 0).map(|it| it.range.end).max())
    }

    /// Returns whether a new master could assign the queue offsets of damaged records again.
    pub(crate) fn delays_promotion(&self, dispatched: PhysicalOffset) -> bool {
        self.unknown_queue_ends_before().is_some() || self.dispatch_limit(dispatched).is_some()
    }

    /// Returns the start of the first range at which readers wait.
    pub(crate) fn first_awaiting_repair(&self) -> Option<PhysicalOffset> {
        self.query(|findings| awaiting(findings).map(|finding| finding.range.start).min())
    }

    /// Returns how many findings have been resolved in this run. Their records are readable through their queues.
    pub(crate) fn repair_count(&self) -> u64 {
        self.state.lock().resolved_total
    }

    /// Returns the position of damage that awaits a repair which may fill blank queue entries.
    pub(crate) fn awaited_by_blanks(&self) -> Option<PhysicalOffset> {
        let may_fill = |finding: &&DamagedRange| finding.missing_entries_max() > 0 || finding.kind == DamageKind::Gap;
        self.query(|findings| awaiting(findings).find(may_fill).map(|finding| finding.range.start))
    }

    /// Returns how many entries a queue can lack because of known damage within `range`.
    pub(crate) fn missing_entries_max(&self, range: &Range<PhysicalOffset>) -> i64 {
        self.query(|findings| {
            findings.iter().filter(|it| overlaps(&it.range, range)).map(DamagedRange::missing_entries_max).sum()
        })
    }

    /// Returns whether this store's recovery has given up records that have not been repaired.
    pub(crate) fn has_recovery_loss(&self) -> bool {
        self.query(|findings| findings.iter().any(|finding| finding.is_lost_in_recovery))
    }

    /// Records that another replica has supplied or confirmed the records in `range`.
    pub(crate) fn confirm(&self, range: &Range<PhysicalOffset>) {
        self.update(|state| {
            for finding in &mut state.findings {
                finding.is_confirmed |= finding.kind != DamageKind::Gap && range.contains(&finding.range.start);
                // A record that returns to its own queue can close a gap there, or free a place in another queue.
                let depends_on_others = matches!(finding.kind, DamageKind::Gap | DamageKind::OutOfSequence);
                finding.needs_check |= depends_on_others || overlaps(&finding.range, range);
            }
        });
    }

    pub(crate) fn count_repaired(&self, records: u64) {
        self.update(|state| {
            state.repaired += records;
            state.repaired_total += records;
            state.is_dirty = true;
        });
    }

    /// Returns whether the list must be saved, or a finding must be checked.
    pub(crate) fn has_work(&self) -> bool {
        self.query(|findings| findings.iter().any(DamagedRange::needs_check))
            || !self.is_idle() && self.state.lock().is_dirty
    }

    /// Returns the findings to check. Those that depend on others come last.
    pub(crate) fn to_check(&self) -> Vec<DamagedRange> {
        let mut findings: Vec<_> = self.all().into_iter().filter(|finding| finding.needs_check).collect();
        findings.sort_by_key(|finding| (finding.kind, finding.range.start));
        findings
    }

    /// Records the result of checking a finding, and resolves the part before `first_fault`. Returns whether it has
    /// resolved anything.
    pub(crate) fn complete_check(&self, checked: &DamagedRange, first_fault: Option<PhysicalOffset>) -> bool {
        self.update(|state| {
            // A finding that has changed meanwhile is checked again.
            let Some(index) = state.findings.iter().position(|finding| finding == checked) else { return false };
            state.findings[index].needs_check = false;
            let start = checked.range.start;
            let resolved = match first_fault {
                None if checked.is_rewritten || state.count_alarm(checked) <= FALSE_ALARMS_MAX => {
                    state.findings.remove(index)
                }
                Some(fault) if checked.is_confirmed && fault > start => {
                    state.findings[index].range.start = fault;
                    DamagedRange { range: start..fault, ..checked.clone() }
                }
                _ => return false,
            };
            state.resolved.push(resolved);
            state.resolved_total += 1;
            true
        })
    }

    /// Records that the bytes of a range were replaced.
    pub(crate) fn on_rewritten(&self, range: &Range<PhysicalOffset>) {
        self.update(|state| {
            state.false_alarms.retain(|position, _| !range.contains(position));
            state.findings.iter_mut().for_each(|finding| finding.is_rewritten |= overlaps(&finding.range, range));
        });
    }

    /// Records that the queue entries of all resolved findings are durable.
    pub(crate) fn on_checkpoint(&self) {
        self.update(|state| state.is_dirty |= !std::mem::take(&mut state.resolved).is_empty());
    }

    /// Lets readers pass a finding.
    pub(crate) fn skip(&self, id: u64) {
        self.update(|state| {
            if let Some(finding) = state.findings.iter_mut().find(|finding| finding.id == id) {
                finding.stage = Stage::Skipped;
            }
            state.is_dirty = true;
        });
    }

    /// Removes a finding as a false alarm. Its record is not suspected again.
    pub(crate) fn dismiss(&self, id: u64) {
        self.update(|state| {
            let Some(index) = state.findings.iter().position(|finding| finding.id == id) else { return };
            let dismissed = state.findings.remove(index);
            state.count_alarm(&dismissed);
            state.is_dirty = true;
        });
    }

    /// Marks everything found so far as known to the operator.
    pub(crate) fn acknowledge(&self) {
        self.update(|state| {
            state.is_dirty |= state.repaired > 0 || !state.findings.is_empty();
            state.findings.iter_mut().for_each(|finding| finding.attention = Attention::Cleared);
            state.repaired = 0;
        });
    }

    pub(crate) fn status(&self) -> DamageStatus {
        let state = self.state.lock();
        let mut status =
            DamageStatus { repaired: state.repaired, repaired_total: state.repaired_total, ..DamageStatus::default() };
        let is_reported =
            |it: &&DamagedRange| it.kind.is_loss() || it.kind == DamageKind::Conflict && it.attention == Attention::New;
        let reported = || state.findings.iter().filter(is_reported);
        for finding in reported() {
            status.inherited += u64::from(finding.attention == Attention::Inherited);
            match (finding.kind, finding.attention, finding.stage) {
                (DamageKind::Conflict, _, _) => status.conflicts += 1,
                (_, Attention::Inherited | Attention::Cleared, _) => status.acknowledged += 1,
                (_, Attention::New, Stage::Skipped) => status.unrepaired += 1,
                (_, Attention::New, Stage::AwaitingRepair) => status.awaiting_repair += 1,
            }
        }
        status.first_position =
            reported().min_by_key(|it| (it.attention != Attention::New, it.range.start)).map(|it| it.range.start);
        status
    }

    fn query<T>(&self, query: impl FnOnce(&[DamagedRange]) -> T) -> T {
        if self.is_idle() { query(&[]) } else { query(&self.state.lock().findings) }
    }

    fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let had_findings = !state.findings.is_empty();
        let result = change(&mut state);
        self.revision.fetch_add(u64::from(had_findings || !state.findings.is_empty()), Ordering::AcqRel);
        self.is_idle.store(state.findings.is_empty() && !state.is_dirty, Ordering::Release);
        result
    }
}

impl State {
    fn add(&mut self, new: DamagedRange) -> bool {
        let start = new.range.start;
        if new.kind == DamageKind::Suspect
            && (!new.awaits_repair() || self.false_alarms.get(&start).is_some_and(|alarms| alarms.includes_suspect))
        {
            return false;
        }
        if new.kind.is_loss() && new.kind != DamageKind::Gap {
            self.findings.retain(|old| old.kind.is_loss() || !old.concerns(start));
        }
        let is_same = |old: &&mut DamagedRange| match new.kind {
            DamageKind::Gap => old.kind == DamageKind::Gap && old.range.end == new.range.end,
            // The second filler for a long range does not start at a record boundary.
            _ => {
                old.concerns(start)
                    || old.kind == new.kind
                        && old.range.end == start
                        && start - old.range.start >= REPLACEMENT_BYTES_MAX as i64
            }
        };
        if let Some(old) = self.findings.iter_mut().find(is_same) {
            self.is_dirty |= new.range.end > old.range.end;
            old.range.end = old.range.end.max(new.range.end);
            return old.awaits_repair();
        }
        let is_full = self.findings.len() >= FINDINGS_MAX;
        if is_full && (!new.kind.is_loss() || new.kind == DamageKind::Gap) {
            return false;
        }
        if new.kind.is_loss() && new.attention == Attention::New && !is_full {
            let next_step = match new.stage {
                Stage::Skipped => "there is no other replica, so consumers skip the affected messages",
                Stage::AwaitingRepair => "asking the other replicas for a copy",
            };
            tracing::error!(dir = %self.dir.display(), position = %start, end = %new.range.end, kind = ?new.kind, "commit log corruption: {next_step}. Check the disk");
        }
        let new = if is_full { self.merge_with_nearest(new) } else { new };
        let awaits_repair = new.awaits_repair();
        self.push(new);
        self.is_dirty = true;
        awaits_repair
    }

    fn push(&mut self, finding: DamagedRange) {
        self.last_id += 1;
        self.findings.push(DamagedRange { id: self.last_id, needs_check: true, ..finding });
    }

    /// Removes the finding that is nearest to `new`, and returns one that spans both.
    fn merge_with_nearest(&mut self, new: DamagedRange) -> DamagedRange {
        let distance = |index: &usize| (self.findings[*index].range.start - new.range.start).abs();
        let Some(index) = (0..self.findings.len()).min_by_key(distance) else { return new };
        let old = self.findings.remove(index);
        DamagedRange {
            range: old.range.start.min(new.range.start)..old.range.end.max(new.range.end),
            kind: old.kind.min(new.kind),
            attention: old.attention.min(new.attention),
            is_lost_in_recovery: old.is_lost_in_recovery || new.is_lost_in_recovery,
            ..new
        }
    }

    /// Counts that a finding has ended without a repair, and returns how often that has happened there.
    fn count_alarm(&mut self, finding: &DamagedRange) -> u8 {
        let position = finding.range.start;
        if self.false_alarms.len() >= FINDINGS_MAX && !self.false_alarms.contains_key(&position) {
            self.false_alarms.pop_first();
        }
        let alarms = self.false_alarms.entry(position).or_default();
        alarms.includes_suspect |= finding.kind == DamageKind::Suspect;
        alarms.count = alarms.count.saturating_add(1);
        alarms.count
    }
}

fn awaiting(findings: &[DamagedRange]) -> impl Iterator<Item = &DamagedRange> {
    findings.iter().filter(|finding| finding.awaits_repair())
}

fn overlaps(a: &Range<PhysicalOffset>, b: &Range<PhysicalOffset>) -> bool {
    a.start < b.end && b.start < a.end
}

#[cfg(test)]
mod tests;
