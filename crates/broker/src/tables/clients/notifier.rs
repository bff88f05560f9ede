//! Decides when the members of a consumer group are notified that the group has changed (NOTIFY_CONSUMER_IDS_CHANGED).
//!
//! Each notification makes its receiver fetch the list of all members. Notifying everyone of every change, as Java
//! does, therefore costs n * n notifications, and as many fetches, when n consumers join. Here a *round* notifies each
//! member once, and a large group pauses between rounds. All changes during a round or a pause are announced by the
//! next round.
//!
//! Invariant: after any change, a complete round starts. Every member is therefore notified after the last change.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use mqcontainer_protocol::ids::Moment;
use mqcontainer_remoting::ConnectionId;

use super::registry::ClientsByConnection;

/// A group of up to this many members does not pause between rounds. A larger one pauses for 1 ms per member.
const MEMBERS_WITHOUT_PAUSE_MAX: usize = 16;

/// The longest pause between two rounds of a group.
const PAUSE_MILLIS_MAX: i64 = 5_000;

/// The maximum number of notifications per millisecond for all groups together, so that a round of a large group does
/// not delay other requests.
const NOTIFICATIONS_PER_MILLI_MAX: usize = 256;

/// The groups that have a round pending or in progress, or that are pausing after one.
#[derive(Debug, Default)]
pub(crate) struct ChangeNotifier {
    groups: BTreeMap<Arc<str>, GroupState>,
    /// For each entry of `groups`, the time at which it is handled next.
    schedule: BTreeSet<(Moment, Arc<str>)>,
    /// Set when `NOTIFICATIONS_PER_MILLI_MAX` was reached: the time before which nothing is sent.
    throttled_until: Option<Moment>,
}

#[derive(Debug, Default)]
struct GroupState {
    /// Whether the group has changed since its last round started.
    has_changed: bool,
    /// The member that the round in progress notified last, or `None` between rounds.
    last_notified: Option<ConnectionId>,
}

impl ChangeNotifier {
    /// Records that these groups have changed.
    pub(crate) fn on_changed(&mut self, groups: impl IntoIterator<Item = Arc<str>>, now: Moment) {
        for group in groups {
            let state = self.groups.entry(group).or_insert_with_key(|group| {
                self.schedule.insert((now, Arc::clone(group)));
                GroupState::default()
            });
            state.has_changed = true;
        }
    }

    /// Returns the next time at which `ChangeNotifier::take_due` has work to do.
    #[must_use]
    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        let (due, _) = self.schedule.first()?;
        Some(self.throttled_until.map_or(*due, |until| until.max(*due)))
    }

    /// Returns the notifications to send now, as pairs of group and member. `members_of` returns a group's current
    /// members, or `None` if the group needs no notifications.
    pub(crate) fn take_due<'m>(
        &mut self,
        now: Moment,
        members_of: impl Fn(&str) -> Option<&'m ClientsByConnection>,
    ) -> Vec<(Arc<str>, ConnectionId)> {
        let mut notifications = Vec::new();
        while self.next_deadline().is_some_and(|due| due <= now)
            && let Some((_, group)) = self.schedule.pop_first()
        {
            let state = self.groups.get_mut(&group).filter(|state| state.has_changed || state.last_notified.is_some());
            let (Some(state), Some(members)) = (state, members_of(&group)) else {
                self.groups.remove(&group);
                continue;
            };
            if state.last_notified.is_none() {
                state.has_changed = false;
            }
            let mut remaining = members.range((state.last_notified.map_or(Unbounded, Excluded), Unbounded));
            for (member, _) in remaining.by_ref().take(NOTIFICATIONS_PER_MILLI_MAX - notifications.len()) {
                notifications.push((Arc::clone(&group), *member));
                state.last_notified = Some(*member);
            }
            // An unfinished round continues as soon as the rate limit allows. A finished one is followed by the pause.
            let due = if remaining.next().is_some() {
                now
            } else {
                state.last_notified = None;
                now.plus(pause_millis(members.len()))
            };
            self.schedule.insert((due, group));
            if notifications.len() == NOTIFICATIONS_PER_MILLI_MAX {
                self.throttled_until = Some(now.plus(1));
            }
        }
        notifications
    }
}

fn pause_millis(members: usize) -> i64 {
    match members {
        0..=MEMBERS_WITHOUT_PAUSE_MAX => 0,
        _ => i64::try_from(members).unwrap_or(i64::MAX).min(PAUSE_MILLIS_MAX),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::tables::clients::registry::Member;
    use mqcontainer_protocol::ids::Now;

    fn member() -> Member {
        let remote = ([127, 0, 0, 1], 1).into();
        Member { client_id: "c".into(), user: None, language: 0, version: 0, remote, last_heartbeat: Now::default() }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        /// Each change is (milliseconds since the previous one, the connection that joins or leaves).
        #[test]
        fn every_member_is_notified_after_the_last_change(
            initial_members in 0..700_u64,
            changes in prop::collection::vec((prop_oneof![0..3_i64, 0..900_i64], 0..800_u64), 1..20),
        ) {
            let mut members: ClientsByConnection = (0..initial_members).map(|id| (ConnectionId(id), member())).collect();
            let (mut notifier, mut now, mut notified_members) = (ChangeNotifier::default(), Moment(0), BTreeSet::new());
            for (delay, id) in changes {
                now = now.plus(delay);
                if members.remove(&ConnectionId(id)).is_none() {
                    members.insert(ConnectionId(id), member());
                }
                notifier.on_changed(["g".into()], now);
                notified_members = notifier.take_due(now, |_| Some(&members)).into_iter().map(|(_, id)| id).collect();
            }
            while let Some(due) = notifier.next_deadline() {
                let notifications = notifier.take_due(due.max(now), |_| Some(&members));
                prop_assert!(notifications.len() <= NOTIFICATIONS_PER_MILLI_MAX);
                prop_assert!(notifications.is_empty() || due.since(now) <= 1_000);
                notified_members.extend(notifications.into_iter().map(|(_, id)| id));
            }
            prop_assert!(notified_members.iter().eq(members.keys()));
            prop_assert!(notifier.groups.is_empty());
        }
    }
}
