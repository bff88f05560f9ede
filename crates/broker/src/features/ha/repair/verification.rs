//! A verification: each window of the log is inspected locally, and then compared with every other replica.

use std::collections::BTreeSet;
use std::ops::Range;

use mqcontainer_protocol::body::log_copy::Digest;
use mqcontainer_protocol::body::verify::{VerifyProgress, VerifyState};
use mqcontainer_protocol::ids::{Moment, PhysicalOffset};
use mqcontainer_store::DamageStatus;

#[derive(Debug)]
pub(super) struct Verification {
    pub(crate) range: Range<PhysicalOffset>,
    /// The start of the next window.
    pub(super) next: PhysicalOffset,
    pub(super) next_at: Moment,
    pub(crate) bytes_per_second: u64,
    /// The comparisons that remain for the last window.
    pub(super) comparisons: Vec<WindowComparison>,
    /// The replicas that are left out, because a request to them has failed.
    pub(super) unreached: BTreeSet<String>,
    pub(super) error: Option<String>,
    pub(super) is_finished: bool,
    repaired_before: u64,
}

#[derive(Debug)]
pub(super) struct WindowComparison {
    pub(super) replica: String,
    pub(crate) range: Range<PhysicalOffset>,
    pub(crate) digest: Digest,
}

impl Verification {
    pub(super) fn new(range: Range<PhysicalOffset>, bytes_per_second: u64, damage: &DamageStatus) -> Verification {
        Verification {
            next: range.start,
            range,
            next_at: Moment::default(),
            bytes_per_second,
            comparisons: Vec::new(),
            unreached: BTreeSet::new(),
            error: None,
            is_finished: false,
            repaired_before: damage.repaired_total,
        }
    }

    pub(super) fn has_windows_left(&self) -> bool {
        self.next < self.range.end && self.error.is_none()
    }

    /// Advances past an inspected window, and plans its comparison with `replicas`.
    pub(super) fn advance<'a>(
        &mut self,
        end: PhysicalOffset,
        digest: Digest,
        replicas: impl Iterator<Item = &'a String>,
    ) {
        let range = self.next..end;
        let comparison = |replica: &String| WindowComparison { replica: replica.clone(), range: range.clone(), digest };
        self.comparisons = replicas.filter(|replica| !self.unreached.contains(*replica)).map(comparison).collect();
        self.next = end;
        let millis = (digest.len as u64 * 1_000).div_ceil(self.bytes_per_second.max(1));
        self.next_at = self.next_at.plus(millis.cast_signed());
    }

    pub(super) fn progress(&self, damage: &DamageStatus) -> VerifyProgress {
        VerifyProgress {
            state: if self.is_finished { VerifyState::Finished } else { VerifyState::Running },
            start_offset: self.range.start.0,
            checked_bytes: (self.next.min(self.range.end) - self.range.start).unsigned_abs(),
            total_bytes: (self.range.end - self.range.start).unsigned_abs(),
            repaired: damage.repaired_total - self.repaired_before,
            unrepaired: damage.awaiting_repair + damage.unrepaired + damage.acknowledged,
            conflicts: damage.conflicts,
            unreached: self.unreached.iter().cloned().collect(),
            error: self.error.clone(),
        }
    }
}
