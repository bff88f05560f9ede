//! Which Controller is in contact with the most replicas.
//!
//! Raft elects a leader by the links between the Controllers alone, so it may choose one that the brokers cannot reach.
//! Each Controller therefore counts the replicas that it hears and that hear it, and tells the others. A leader hands over
//! to a follower with more. The count grows with each handover, so the leadership comes to rest.

use std::collections::BTreeMap;

use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::lease::{ContactFields, UnansweredFlag};
use mqcontainer_protocol::ids::Moment;
use mqcontainer_protocol::raft::MemberId;

use super::groups::validated_text;

/// How long a request counts, unless half the heartbeat timeout is less. Followers get a heartbeat every three seconds, or
/// three times per timeout. The leader must hand over before the timeout, at which it would depose the masters.
const CONTACT_MILLIS_MAX: i64 = 5_000;

/// How long a follower must have had more contacts. The same heartbeat reaches the Controllers at different times.
const ADVANTAGE_MILLIS: i64 = 1_000;

/// The minimum time between two handovers of one Controller, in case a replica complains about every leader.
const HANDOVER_INTERVAL_MILLIS: i64 = 10_000;

const EXPIRY_INTERVAL_MILLIS: i64 = 200;

/// Maximum number of counted replicas. It exceeds what the replicated state can hold.
const REPLICAS_MAX: usize = 65_536;

#[derive(Debug)]
struct Contact {
    connection: u64,
    expires_at: Moment,
}

/// Another Controller's last report.
#[derive(Debug)]
struct Report {
    received_at: Moment,
    count: usize,
    /// Since when each of its reports has exceeded this Controller's count.
    ahead_since: Option<Moment>,
}

#[derive(Debug, Default)]
pub(super) struct Contacts {
    /// The replicas by their address.
    replicas: BTreeMap<String, Contact>,
    reports: BTreeMap<MemberId, Report>,
    next_expiry_at: Moment,
    next_handover_at: Moment,
}

impl Contacts {
    pub(super) fn count(&self) -> usize {
        self.replicas.len()
    }

    /// Returns the count of another Controller, or 0 if it reports none.
    pub(super) fn count_of(&self, member: MemberId) -> usize {
        self.reports.get(&member).map_or(0, |report| report.count)
    }

    pub(super) fn on_request(&mut self, now: Moment, connection: u64, command: &Command) {
        let Ok(fields) = ContactFields::decode(&command.ext) else { return };
        let Ok(address) = validated_text("brokerAddr", fields.broker_address) else { return };
        if UnansweredFlag::decode(&command.ext).is_ok_and(|flag| flag.is_unanswered) {
            self.replicas.remove(&address);
        } else if self.replicas.len() < REPLICAS_MAX {
            let millis = fields.timeout_millis.map_or(CONTACT_MILLIS_MAX, |it| (it / 2).clamp(0, CONTACT_MILLIS_MAX));
            self.replicas.insert(address, Contact { connection, expires_at: now.plus(millis) });
        }
    }

    pub(super) fn on_closed(&mut self, connection: u64) {
        self.replicas.retain(|_, contact| contact.connection != connection);
    }

    pub(super) fn expire(&mut self, now: Moment) {
        if now >= self.next_expiry_at {
            self.next_expiry_at = now.plus(EXPIRY_INTERVAL_MILLIS);
            self.replicas.retain(|_, contact| now < contact.expires_at);
        }
    }

    pub(super) fn on_report(&mut self, now: Moment, from: MemberId, count: usize) {
        let previous = self.reports.get(&from).filter(|report| now.since(report.received_at) < ADVANTAGE_MILLIS);
        let since = previous.and_then(|report| report.ahead_since).unwrap_or(now);
        let ahead_since = (count > self.count()).then_some(since);
        self.reports.insert(from, Report { received_at: now, count, ahead_since });
    }

    /// Returns whether this Controller, as the leader, should hand over to `member`.
    pub(super) fn is_better_leader(&self, now: Moment, member: MemberId) -> bool {
        now >= self.next_handover_at
            && self.reports.get(&member).is_some_and(|report| {
                report.ahead_since.is_some_and(|since| report.received_at.since(since) >= ADVANTAGE_MILLIS)
            })
    }

    pub(super) fn has_better_leader(&self, now: Moment) -> bool {
        self.reports.keys().any(|member| self.is_better_leader(now, *member))
    }

    pub(super) fn on_handover(&mut self, now: Moment) {
        self.next_handover_at = now.plus(HANDOVER_INTERVAL_MILLIS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOLLOWER: MemberId = MemberId(1);

    fn heartbeat(is_unanswered: bool) -> Command {
        let mut command = Command::default();
        ContactFields { broker_address: "a:1", timeout_millis: Some(2_000) }.encode(&mut command.ext);
        UnansweredFlag { is_unanswered }.encode(&mut command.ext);
        command
    }

    #[test]
    fn a_replica_counts_until_it_is_silent_unanswered_or_disconnected() {
        let count_after = |step: fn(&mut Contacts)| {
            let mut contacts = Contacts::default();
            contacts.on_request(Moment(0), 7, &heartbeat(false));
            step(&mut contacts);
            contacts.count()
        };
        assert_eq!(count_after(|it| it.expire(Moment(999))), 1);
        assert_eq!(count_after(|it| it.on_closed(8)), 1);
        assert_eq!(count_after(|it| it.expire(Moment(1_000))), 0);
        assert_eq!(count_after(|it| it.on_closed(7)), 0);
        assert_eq!(count_after(|it| it.on_request(Moment(1), 7, &heartbeat(true))), 0);
    }

    #[test]
    fn only_a_lasting_advantage_moves_the_leadership_and_not_twice_in_a_row() {
        let mut contacts = Contacts::default();
        for (millis, count, expected) in [
            (0, 1, false),
            (5_000, 1, false),
            (5_500, 0, false),
            (6_000, 1, false),
            (6_500, 1, false),
            (7_000, 1, true),
        ] {
            contacts.on_report(Moment(millis), FOLLOWER, count);
            assert_eq!(contacts.has_better_leader(Moment(millis)), expected, "at {millis}");
        }
        contacts.on_handover(Moment(7_000));
        assert!(!contacts.has_better_leader(Moment(7_001)));
    }
}
