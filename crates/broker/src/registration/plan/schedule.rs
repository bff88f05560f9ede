//! The time at which the plan must next look at each broker, so that an event for one broker does not visit all others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mqcontainer_protocol::ids::BrokerIdentity;

/// Has at most one time for each broker.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    by_broker: BTreeMap<BrokerIdentity, Duration>,
    by_time: BTreeSet<(Duration, BrokerIdentity)>,
    changed: BTreeSet<BrokerIdentity>,
}

impl Schedule {
    /// Makes a broker due at once, because its state has changed.
    pub fn mark_changed(&mut self, identity: &BrokerIdentity) {
        self.set(identity.clone(), Duration::ZERO);
        self.changed.insert(identity.clone());
    }

    /// Returns the brokers that have been marked since the last call.
    pub fn take_changed(&mut self) -> BTreeSet<BrokerIdentity> {
        std::mem::take(&mut self.changed)
    }

    pub fn set(&mut self, identity: BrokerIdentity, due: Duration) {
        if let Some(previous) = self.by_broker.insert(identity.clone(), due) {
            self.by_time.remove(&(previous, identity.clone()));
        }
        self.by_time.insert((due, identity));
    }

    pub fn next_due(&self) -> Option<Duration> {
        self.by_time.first().map(|(due, _)| *due)
    }

    /// Removes and returns the brokers that are due.
    pub fn take_due(&mut self, now: Duration) -> BTreeSet<BrokerIdentity> {
        let mut brokers = BTreeSet::new();
        while self.next_due().is_some_and(|due| due <= now)
            && let Some((_, identity)) = self.by_time.pop_first()
        {
            self.by_broker.remove(&identity);
            brokers.insert(identity);
        }
        brokers
    }
}

#[cfg(test)]
mod tests {
    use mqcontainer_protocol::ids::BrokerId;

    use super::*;

    #[test]
    fn only_the_latest_time_of_a_broker_counts() {
        let [a, b, c] =
            ["a", "b", "c"].map(|name| BrokerIdentity { cluster: "c".into(), name: name.into(), id: BrokerId::MASTER });
        let mut schedule = Schedule::default();
        for (identity, seconds) in [(&a, 1), (&b, 2), (&c, 3), (&a, 4)] {
            schedule.set(identity.clone(), Duration::from_secs(seconds));
        }
        schedule.mark_changed(&c);
        assert_eq!(schedule.take_due(Duration::from_secs(2)), BTreeSet::from([b, c]));
        assert_eq!(schedule.next_due(), Some(Duration::from_secs(4)));
        assert_eq!(schedule.take_due(Duration::from_secs(4)), BTreeSet::from([a]));
        assert_eq!(schedule.next_due(), None);
    }
}
