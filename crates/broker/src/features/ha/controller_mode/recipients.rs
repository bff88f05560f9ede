//! Decides whether a heartbeat goes to all Controllers or only to their leader.
//!
//! Only the leader grants leases and elects masters. The others keep a replica's last heartbeat in case they become
//! leader, so they need every change, but a repetition only often enough for the replica to count as alive.

use mqcontainer_protocol::command::ExtFields;
use mqcontainer_protocol::ids::Moment;

/// The longest time between two heartbeats to all Controllers, unless a third of the heartbeat timeout is less.
const BROADCAST_INTERVAL_MILLIS_MAX: i64 = 3_000;

#[derive(Debug)]
pub(super) struct HeartbeatRecipients {
    broadcast_interval_millis: i64,
    next_broadcast_at: Moment,
    /// The fields of the last heartbeat to all Controllers, or `None` if it must be repeated.
    last_broadcast: Option<ExtFields>,
    /// The index of the Controller that has reported a steady group since the last heartbeat.
    steady_leader: Option<usize>,
}

impl HeartbeatRecipients {
    pub fn new(interval_millis: i64, timeout_millis: i64) -> HeartbeatRecipients {
        let limit_millis = BROADCAST_INTERVAL_MILLIS_MAX.min(timeout_millis / 3);
        HeartbeatRecipients {
            broadcast_interval_millis: limit_millis - limit_millis % interval_millis.max(1),
            next_broadcast_at: Moment(0),
            last_broadcast: None,
            steady_leader: None,
        }
    }

    pub fn on_leader_response(&mut self, index: usize, is_steady: bool) {
        self.steady_leader = is_steady.then_some(index);
    }

    /// Makes the next heartbeat go to all Controllers.
    pub fn broadcast_next(&mut self) {
        self.last_broadcast = None;
    }

    /// Records a heartbeat with these `fields`. Returns the index of its only recipient, or `None` if it goes to all.
    pub fn choose(&mut self, now: Moment, fields: &ExtFields) -> Option<usize> {
        let is_known_to_all = now < self.next_broadcast_at && self.last_broadcast.as_ref() == Some(fields);
        let only_recipient = self.steady_leader.take().filter(|_| is_known_to_all);
        if only_recipient.is_none() {
            self.last_broadcast = Some(fields.clone());
            self.next_broadcast_at = now.next_tick(self.broadcast_interval_millis);
        }
        only_recipient
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns which of seven heartbeats go to all Controllers. `after_heartbeat` runs after each of them.
    fn broadcasts(
        timeout_millis: i64,
        after_heartbeat: impl Fn(i64, &mut HeartbeatRecipients, &mut ExtFields),
    ) -> Vec<i64> {
        let mut recipients = HeartbeatRecipients::new(1_000, timeout_millis);
        let mut fields = ExtFields::default();
        let mut seconds = Vec::new();
        for second in 0..7 {
            if recipients.choose(Moment(second * 1_000), &fields).is_none() {
                seconds.push(second);
            }
            after_heartbeat(second, &mut recipients, &mut fields);
        }
        seconds
    }

    #[test]
    fn every_controller_receives_three_heartbeats_per_timeout() {
        let steady = |timeout_millis| broadcasts(timeout_millis, |_, it, _| it.on_leader_response(1, true));
        assert_eq!(steady(600_000), [0, 3, 6]);
        assert_eq!(steady(10_000), [0, 3, 6]);
        assert_eq!(steady(8_000), [0, 2, 4, 6]);
        assert_eq!(steady(4_000).len(), 7);
    }

    #[test]
    fn a_change_or_a_failed_call_is_followed_by_a_broadcast() {
        let seconds = broadcasts(10_000, |second, recipients, fields| {
            recipients.on_leader_response(1, true);
            match second {
                0 => fields.set_text("maxOffset", "100"),
                4 => recipients.broadcast_next(),
                _ => {}
            }
        });
        assert_eq!(seconds, [0, 1, 3, 5, 6]);
    }

    #[test]
    fn all_heartbeats_are_broadcast_unless_the_leader_keeps_reporting_a_steady_group() {
        let seconds = broadcasts(10_000, |second, recipients, _| match second {
            0 => recipients.on_leader_response(1, true),
            3 => recipients.on_leader_response(1, false),
            _ => {}
        });
        assert_eq!(seconds, [0, 2, 3, 4, 5, 6]);
    }
}
