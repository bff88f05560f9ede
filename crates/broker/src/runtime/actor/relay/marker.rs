//! Decides when the store has the file `recentMaster`, which makes a replica relay after a restart. This module does no
//! I/O.
//!
//! The file must survive a crash, so it exists for the whole time as master, and until clients have followed the
//! successor. It holds no time, because relaying after a long downtime does no harm.

use mqcontainer_protocol::ids::Moment;

use super::period::RELAY_MILLIS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MarkerChange {
    Create,
    Remove,
}

#[derive(Debug)]
pub(super) struct Marker {
    needed_until: Moment,
    /// Whether the file exists, provided that the last change succeeds. A failed change is not repeated.
    exists: bool,
    is_changing: bool,
}

impl Marker {
    pub(super) fn new(now: Moment, exists: bool) -> Marker {
        Marker { needed_until: if exists { now.plus(RELAY_MILLIS) } else { now }, exists, is_changing: false }
    }

    /// Records the broker's role, and returns the change that is due. Changes run one at a time, to keep their order.
    pub(super) fn observe(&mut self, now: Moment, is_master: bool) -> Option<MarkerChange> {
        if is_master {
            self.needed_until = now.plus(RELAY_MILLIS);
        }
        let is_needed = now < self.needed_until;
        if self.is_changing || is_needed == self.exists {
            return None;
        }
        self.exists = is_needed;
        self.is_changing = true;
        Some(if is_needed { MarkerChange::Create } else { MarkerChange::Remove })
    }

    pub(super) fn on_changed(&mut self) {
        self.is_changing = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_exists_from_a_promotion_until_clients_have_left() {
        let mut marker = Marker::new(Moment(0), false);
        assert_eq!(marker.observe(Moment(0), false), None);
        assert_eq!(marker.observe(Moment(1), true), Some(MarkerChange::Create));
        marker.on_changed();
        assert_eq!(marker.observe(Moment(9), true), None);
        assert_eq!(marker.observe(Moment(8 + RELAY_MILLIS), false), None);
        assert_eq!(marker.observe(Moment(9 + RELAY_MILLIS), false), Some(MarkerChange::Remove));
    }

    #[test]
    fn the_file_outlasts_a_start_and_its_changes_do_not_overlap() {
        let mut marker = Marker::new(Moment(0), true);
        assert_eq!(marker.observe(Moment(RELAY_MILLIS - 1), false), None);
        assert_eq!(marker.observe(Moment(RELAY_MILLIS), false), Some(MarkerChange::Remove));
        assert_eq!(marker.observe(Moment(RELAY_MILLIS), true), None);
        marker.on_changed();
        assert_eq!(marker.observe(Moment(RELAY_MILLIS), true), Some(MarkerChange::Create));
    }
}
