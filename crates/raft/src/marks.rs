//! Detection of a member whose directory was set back to a backup or a volume snapshot.
//!
//! Such a directory is consistent, so the member cannot see that it has forgotten votes and acknowledged data. The
//! group therefore remembers how far each member's disk has advanced, in a [`HighWaterMark`]. Every message carries all
//! marks that its sender knows, and they are handled before the message. A member that finds its disk below its own
//! mark suspects log loss (`log_loss.rs`) before it casts or counts another vote.
//!
//! A mark never accuses an intact disk, because it states only what is fsynced and is never removed: the count of
//! starts, and committed data. A start is counted when the member has caught up with a leader or is elected. Restarting
//! a restored member therefore does not raise its count to the one that the group knows.
//!
//! The restore stays undetected if none of the members that take part in an election has heard of the member since the
//! copy was taken.
//!
//! The marks are not in the log, because the lagging member that needs them would lack that part.

use mqcontainer_protocol::ids::{Moment, PhysicalOffset};

use super::core::State;
use super::{HighWaterMark, HighWaterMarks, LogEnd, Raft};

/// Marks that differ only in their offsets are saved at most once in this many election timeouts
/// (`election_max_millis`), because they change with every commit.
const SAVE_ELECTION_TIMEOUTS: i64 = 2;

/// The marks that a member knows, which may be ahead of those in its hard state.
#[derive(Debug)]
pub(super) struct KnownMarks {
    marks: HighWaterMarks,
    /// Whether the member's own mark counts the current start.
    is_start_counted: bool,
    next_save_at: Moment,
}

impl KnownMarks {
    pub(super) fn new(marks: HighWaterMarks, now: Moment) -> KnownMarks {
        KnownMarks { marks, is_start_counted: false, next_save_at: now }
    }
}

impl Raft {
    /// Advances this member's own mark, and has the marks saved if that is due. `fsynced` is the offset up to which
    /// the log survives a power failure. Call it before [`Raft::tick`].
    pub fn update_marks(&mut self, now: Moment, fsynced: PhysicalOffset) {
        let known = &mut self.known_marks;
        if self.recovery.has_caught_up {
            let own = known.marks.entry(self.me).or_default();
            if !std::mem::replace(&mut known.is_start_counted, true) {
                *own = HighWaterMark { starts: own.starts.saturating_add(1), held: PhysicalOffset(0) };
            }
            own.held = own.held.max(self.committed.min(fsynced));
        }
        let saved = &self.hard_state.marks;
        let starts_of = |marks: &HighWaterMarks, member| marks.get(member).map_or(0, |mark| mark.starts);
        let has_new_start = known.marks.iter().any(|(member, mark)| mark.starts != starts_of(saved, member));
        if has_new_start || now >= known.next_save_at && known.marks != *saved {
            self.hard_state.marks.clone_from(&known.marks);
            known.next_save_at = now.plus(SAVE_ELECTION_TIMEOUTS * self.options.election_max_millis);
        }
    }

    /// Returns the marks to send. This member's own count of starts is announced only once it is on disk.
    pub(super) fn marks_to_send(&self) -> HighWaterMarks {
        let mut marks = self.known_marks.marks.clone();
        let saved = self.saved_hard_state.marks.get(&self.me).copied().unwrap_or_default();
        if let Some(own) = marks.get_mut(&self.me).filter(|own| own.starts != saved.starts) {
            *own = saved;
        }
        marks
    }

    /// Merges the marks that another member knows, and checks the local disk against this member's own.
    pub(super) fn on_marks(&mut self, now: Moment, marks: &HighWaterMarks, log: LogEnd) {
        let own = self.known_marks.marks.get(&self.me).copied().unwrap_or_default();
        let reported = marks.get(&self.me).copied().unwrap_or_default();
        if self.recovery.has_caught_up || matches!(self.state, State::Leader(_)) {
            // The member has recovered whatever it lost. Its mark must still overtake the one from before the loss.
            self.known_marks.is_start_counted &= reported <= own;
        } else if reported > (HighWaterMark { starts: own.starts, held: log.end }) {
            self.suspect_loss_of_any_data(now);
        }
        let known = &mut self.known_marks.marks;
        for (member, mark) in marks {
            let entry = known.entry(*member).or_default();
            *entry = (*entry).max(*mark);
        }
        known.retain(|member, _| *member == self.me || self.hard_state.membership.contains(*member));
    }
}
