//! When the consumer of a group started, as far as this replica can tell. `engine/group_starts/` explains the
//! rules.
//!
//! Every estimate errs on the early side. Brokers exchange ages instead of times, so their clocks need not agree.

use std::collections::BTreeMap;

use mqcontainer_protocol::body::heartbeat::MessageModel;
use mqcontainer_protocol::ids::{Millis, Moment, Now, millis};
use mqcontainer_remoting::ConnectionId;

use super::Clients;
use super::start_surveys::Starter;
use crate::basics::context::BrokerContext;
use crate::tables::offsets::TopicGroup;

/// A lower `subVersion` is a counter, and not a time. This is September 2001 in milliseconds.
const VERSION_MILLIS_MIN: i64 = 1_000_000_000_000;
const NANOS_PER_MILLI: i64 = 1_000_000;

/// How long a consumer may need from its subscription to its first pull. Java refreshes its routes every 30 s, and
/// takes up queues every 20 s.
const STARTING_MILLIS: i64 = 60_000;

/// What is known about the start of one group.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GroupStart {
    /// When the group's first request reached this replica.
    seen_at: Now,
    /// How long before `seen_at` its consumers say that they subscribed.
    own_lead_millis: i64,
    /// How long before `seen_at` it may have started on another broker. `None` until those have been asked.
    lead_elsewhere_millis: Option<i64>,
}

/// A start of this replica, or a change of its role. It has not heard of the groups that started just before.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Takeover {
    pub(crate) at: Moment,
    /// The store time of the newest record at that moment, or 0 if there was none.
    pub(crate) last_store_time: Millis,
}

impl GroupStart {
    pub(super) fn new(seen_at: Now) -> GroupStart {
        GroupStart { seen_at, own_lead_millis: 0, lead_elsewhere_millis: None }
    }

    /// Notes the `subVersion` of a subscription, which is the time at which it was made: in milliseconds for Java and
    /// the Proxy, and in nanoseconds for Go. The client's clock may be wrong, so it counts for `idle_millis` at most.
    pub(crate) fn on_subscription(&mut self, version: i64, now: Now, idle_millis: i64) {
        let Some(time) = [version / NANOS_PER_MILLI, version].into_iter().find(|it| *it >= VERSION_MILLIS_MIN) else {
            return;
        };
        let age_millis = now.wall.since(Millis(time)).min(idle_millis);
        self.own_lead_millis = self.own_lead_millis.max(self.lead(now.steady, age_millis));
    }

    /// Notes the greatest age that other brokers have reported since `asked_at`. If some could not be asked, the group
    /// may have started there.
    pub(crate) fn on_surveyed(&mut self, asked_at: Moment, age_millis: i64, is_incomplete: bool, idle_millis: i64) {
        let lead = self.lead(asked_at, age_millis).max(if is_incomplete { idle_millis } else { 0 });
        self.lead_elsewhere_millis.get_or_insert(lead);
    }

    /// Returns how long before `seen_at` something happened that had an age at the moment `at`.
    fn lead(&self, at: Moment, age_millis: i64) -> i64 {
        age_millis.saturating_sub(at.since(self.seen_at.steady))
    }

    /// Returns the takeover that may have hidden the group's real start.
    fn hidden_by(&self, takeover: Option<Takeover>, idle_millis: i64) -> Option<Takeover> {
        takeover.filter(|takeover| self.seen_at.steady.since(takeover.at) < idle_millis)
    }

    /// Returns the age that this replica reports. It leaves out what others have reported, so that a doubt does not spread.
    fn age(&self, now: Moment, takeover: Option<Takeover>, idle_millis: i64) -> i64 {
        let doubt = self.hidden_by(takeover, idle_millis).map_or(0, |_| idle_millis);
        now.since(self.seen_at.steady).saturating_add(self.own_lead_millis.max(doubt))
    }

    /// Returns the store time from which the group gets all messages, or `None` if the others have yet to be asked.
    fn time(&self, now: Now, takeover: Option<Takeover>, idle_millis: i64) -> Option<Millis> {
        // The two differ if the wall clock has been set since.
        let seen_at = self.seen_at.wall.min(now.wall.plus(-now.steady.since(self.seen_at.steady)));
        let known = seen_at.plus(-self.own_lead_millis.max(self.lead_elsewhere_millis?));
        // However long the broker was down before its takeover, the group may have started while it still ran.
        let possible = self.hidden_by(takeover, idle_millis).map(|takeover| match takeover.last_store_time {
            Millis(0) => seen_at.plus(-idle_millis),
            last => seen_at.min(last).plus(-idle_millis),
        });
        Some(possible.map_or(known, |possible| possible.min(known)))
    }
}

/// How far a group is in getting its first offsets in a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// It waits for its starting time.
    Wanted,
    /// The store looks for the offsets of that time.
    Searching,
    /// It tries again after the next housekeeping.
    Failed,
}

/// The state of this replica's starts, apart from each group's `GroupStart`, which lasts as long as its idle time.
#[derive(Debug, Default)]
pub(crate) struct GroupStarts {
    /// `None` if the broker had neither topics nor messages.
    pub(crate) takeover: Option<Takeover>,
    /// The groups that lack offsets in a topic. The subscriptions and the waiting pops limit their number.
    pub(crate) pending: BTreeMap<TopicGroup, Stage>,
}

impl Clients {
    /// Returns the store time from which a consumer gets all messages, or `None` if the other brokers must be asked first.
    pub(crate) fn start_time(&self, context: &BrokerContext, starter: &Starter) -> Option<Millis> {
        let (now, idle_millis) = (context.time, millis(context.config.expiring_groups.idle_timeout));
        let start = match starter {
            Starter::Group(group) => {
                // A full table has no room for the group, so nothing is known about it.
                let unknown = GroupStart { lead_elsewhere_millis: Some(idle_millis), ..GroupStart::new(now) };
                self.idle_groups.start(group).unwrap_or(unknown)
            }
            Starter::Subscriber { group, topic, client_id } => {
                let answer = self.start_surveys.answer(starter, now.steady)?;
                let own_lead_millis = self.shared_age(context, group, topic, client_id.is_some());
                let mut start = GroupStart { own_lead_millis, ..GroupStart::new(now) };
                start.on_surveyed(answer.asked_at, answer.found.age_millis, answer.found.is_incomplete, idle_millis);
                start
            }
        };
        start.time(now, self.takeover(context), idle_millis)
    }

    /// Returns how long ago the member on `connection` subscribed to a topic, or 0 if it has not.
    pub(crate) fn subscription_age(
        &self,
        context: &BrokerContext,
        group: &str,
        topic: &str,
        connection: ConnectionId,
    ) -> i64 {
        let (now, idle_millis) = (context.time, millis(context.config.expiring_groups.idle_timeout));
        let member = self.consumers.get(group).and_then(|members| members.consumption.get(&connection));
        let Some(&(listed_at, version)) = member.and_then(|member| member.first_listed.get(topic)) else { return 0 };
        let mut start = GroupStart { lead_elsewhere_millis: Some(0), ..GroupStart::new(listed_at) };
        start.on_subscription(version, listed_at, idle_millis);
        start.time(now, None, idle_millis).map_or(0, |time| now.wall.since(time))
    }

    /// Returns when the member on `connection` subscribed to a topic, if it may still have been starting at a recent
    /// takeover. The end that it fetched from the previous master may then never have been moved back.
    pub(crate) fn start_before_takeover(
        &self,
        context: &BrokerContext,
        group: &str,
        topic: &str,
        connection: ConnectionId,
    ) -> Option<Millis> {
        let takeover = self.starts.takeover.filter(|_| self.has_recent_takeover(context))?;
        let age = self.subscription_age(context, group, topic, connection);
        let lead = age - context.time.steady.since(takeover.at);
        (1..=STARTING_MILLIS).contains(&lead).then(|| context.time.wall.plus(-age))
    }

    /// Returns how long ago the first of the members that share a topic's queues subscribed to it. A consumer that
    /// `chooses_offsets` may never commit one, so the others count for `groups.idle_timeout` at most.
    pub(crate) fn shared_age(&self, context: &BrokerContext, group: &str, topic: &str, chooses_offsets: bool) -> i64 {
        let members = self.consumers.get(group).filter(|members| members.message_model != MessageModel::Broadcasting);
        let connections = members.into_iter().flat_map(|members| members.members.keys());
        let age = connections.map(|id| self.subscription_age(context, group, topic, *id)).max().unwrap_or(0);
        if chooses_offsets { age.min(millis(context.config.expiring_groups.idle_timeout)) } else { age }
    }

    /// Returns whether this replica has a sign that an ordinary group has started in a topic before now.
    pub(crate) fn may_have_started(&self, context: &BrokerContext, group: &str, topic: &str) -> bool {
        self.has_recent_takeover(context) || self.shared_age(context, group, topic, false) > 0
    }

    /// Returns whether this replica may not have heard of a consumer that has started lately.
    pub(crate) fn has_recent_takeover(&self, context: &BrokerContext) -> bool {
        let idle_millis = millis(context.config.expiring_groups.idle_timeout);
        GroupStart::new(context.time).hidden_by(self.takeover(context), idle_millis).is_some()
    }

    /// Returns how long ago an expiring group may have started on this replica.
    pub(crate) fn start_age(&self, context: &BrokerContext, group: &str) -> i64 {
        let (now, idle_millis) = (context.time, millis(context.config.expiring_groups.idle_timeout));
        let start = self.idle_groups.start(group).unwrap_or(GroupStart::new(now));
        start.age(now.steady, self.takeover(context), idle_millis)
    }

    /// A slave never knows all groups, because a Proxy talks only to masters.
    fn takeover(&self, context: &BrokerContext) -> Option<Takeover> {
        match context.is_slave() {
            true => Some(Takeover { at: context.time.steady, last_store_time: context.view.dispatched_time() }),
            false => self.starts.takeover,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE: i64 = 600;
    const SEEN: Now = Now { wall: Millis(1_700_000_000_000), steady: Moment(5_000) };

    /// Returns how long before its first request a group starts.
    fn lead(start: GroupStart, now: Now, takeover: Option<Takeover>) -> Option<i64> {
        start.time(now, takeover, IDLE).map(|time| SEEN.wall.since(time))
    }

    fn surveyed(age_millis: i64, is_incomplete: bool) -> GroupStart {
        let mut start = GroupStart::new(SEEN);
        start.on_surveyed(SEEN.steady.plus(10), age_millis, is_incomplete, IDLE);
        start
    }

    #[test]
    fn a_group_starts_when_the_first_broker_saw_it() {
        assert_eq!(lead(GroupStart::new(SEEN), SEEN, None), None);
        for (age, is_incomplete, expected) in [(0, false, 0), (50, false, 40), (50, true, IDLE), (910, true, 900)] {
            let start = surveyed(age, is_incomplete);
            assert_eq!(lead(start, SEEN.plus(99), None), Some(expected));
            assert_eq!(start.age(SEEN.steady.plus(99), None, IDLE), 99);
        }
    }

    #[test]
    fn a_subscription_tells_its_time_in_either_unit() {
        let wall = SEEN.wall.0;
        for (version, expected) in [
            (wall - 70, 70),
            ((wall - 70) * NANOS_PER_MILLI, 70),
            (wall - 9_000, IDLE),
            (wall + 70, 0),
            (3, 0),
            (-1, 0),
        ] {
            let mut start = surveyed(0, false);
            start.on_subscription(version, SEEN, IDLE);
            assert_eq!(lead(start, SEEN, None), Some(expected), "{version}");
            assert_eq!(start.age(SEEN.steady, None, IDLE), expected, "{version}");
        }
    }

    #[test]
    fn a_recent_takeover_moves_the_start_before_the_outage() {
        let start = surveyed(0, false);
        let takeover = |ago: i64, last_store_time| Some(Takeover { at: SEEN.steady.plus(-ago), last_store_time });
        let before_outage = SEEN.wall.plus(-9_000);
        assert_eq!(lead(start, SEEN, takeover(1, before_outage)), Some(9_000 + IDLE));
        assert_eq!(lead(start, SEEN, takeover(1, Millis(0))), Some(IDLE));
        assert_eq!(lead(start, SEEN, takeover(IDLE, before_outage)), Some(0));
        assert_eq!(start.age(SEEN.steady, takeover(1, before_outage), IDLE), IDLE);
    }

    #[test]
    fn setting_the_clock_never_makes_the_start_later() {
        let set_by = |millis| Now { wall: SEEN.wall.plus(millis), ..SEEN };
        assert_eq!([300, -300].map(|millis| lead(surveyed(0, false), set_by(millis), None)), [Some(0), Some(300)]);
    }
}
