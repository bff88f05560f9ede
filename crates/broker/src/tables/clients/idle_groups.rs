//! How long each expiring group has been without consumers on this replica. `engine/expiring_groups/` explains the rules.
//!
//! A *sweep* visits the groups in name order. A group's idle time begins when a sweep first finds it unused, and not at
//! its last request, so the time for which this process was suspended does not count against a group that was in use.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use mqcontainer_protocol::ids::{Moment, Now};

use super::group_starts::GroupStart;
use super::registry::GROUPS_MAX;

const SWEEP_INTERVAL_MILLIS: i64 = 10_000;

/// How long a group waits for its next survey after one has kept it or has failed.
const SURVEY_INTERVAL_MILLIS: i64 = 60_000;

/// The number of groups in one survey, and therefore the number that one turn deletes. Only one survey runs at a time.
const GROUPS_PER_SURVEY_MAX: usize = 32;

/// What the other replicas and brokers have said about some idle groups.
#[derive(Debug)]
pub struct GroupSurvey {
    /// The groups that none of them uses, or the reason why not all could be asked.
    pub unused: Result<Vec<Arc<str>>, String>,
}

#[derive(Debug, Default)]
struct Activity {
    /// The latest deadline of the group's long polls.
    polls_until: Moment,
    idle_since: Option<Moment>,
    next_survey: Moment,
    /// Set by the group's first request.
    start: Option<GroupStart>,
}

/// The activity of the expiring groups. The parameter `idle_millis` is always `groups.idle_timeout`.
#[derive(Debug, Default)]
pub(crate) struct IdleGroups {
    groups: BTreeMap<Arc<str>, Activity>,
    /// The groups that have sent a heartbeat, and may need offsets in their topics.
    joined: BTreeSet<Arc<str>>,
    /// The last name that the running sweep has visited.
    swept_to: Option<Arc<str>>,
    last_sweep: Moment,
    /// Whether this broker could delete groups during the last sweep.
    could_delete: bool,
    /// The groups that wait for a survey.
    due: BTreeSet<Arc<str>>,
    is_surveying: bool,
    /// Set after a failed survey.
    surveys_paused_until: Option<Moment>,
}

impl IdleGroups {
    /// Notes a consumer's request, which the broker may hold for `hold_millis`.
    pub(crate) fn on_request(&mut self, group: &str, now: Now, hold_millis: i64) {
        let polls_until = now.steady.plus(hold_millis);
        if let Some(activity) = self.groups.get_mut(group) {
            activity.polls_until = activity.polls_until.max(polls_until);
            activity.idle_since = None;
            activity.start.get_or_insert(GroupStart::new(now));
        } else if self.groups.len() < GROUPS_MAX {
            // Beyond the limit, the next sweep adds the group if it exists.
            let start = Some(GroupStart::new(now));
            self.groups.insert(group.into(), Activity { polls_until, start, ..Activity::default() });
        }
    }

    pub(crate) fn on_heartbeat(&mut self, group: &Arc<str>, now: Now) {
        self.on_request(group, now, 0);
        if self.joined.len() < GROUPS_MAX {
            self.joined.insert(Arc::clone(group));
        }
    }

    pub(super) fn start(&self, group: &str) -> Option<GroupStart> {
        self.groups.get(group)?.start
    }

    pub(crate) fn start_mut(&mut self, group: &str) -> Option<&mut GroupStart> {
        self.groups.get_mut(group)?.start.as_mut()
    }

    pub(crate) fn take_joined_groups(&mut self) -> BTreeSet<Arc<str>> {
        std::mem::take(&mut self.joined)
    }

    /// Begins every group's idle time again.
    pub(crate) fn restart(&mut self) {
        self.groups.values_mut().for_each(|activity| activity.idle_since = None);
        self.due.clear();
    }

    /// Drops all state, except that a running survey still ends in `on_surveyed`.
    pub(crate) fn clear(&mut self) {
        *self = IdleGroups { is_surveying: self.is_surveying, ..IdleGroups::default() };
    }

    pub(crate) fn forget(&mut self, group: &str) {
        self.groups.remove(group);
        self.due.remove(group);
    }

    pub(crate) fn has_been_idle(&self, group: &str, now: Moment, idle_millis: i64) -> bool {
        let idle_since = self.groups.get(group).and_then(|activity| activity.idle_since);
        idle_since.is_some_and(|since| now.since(since) >= idle_millis)
    }

    pub(crate) fn contains(&self, group: &str) -> bool {
        self.groups.contains_key(group)
    }

    /// Returns the first group that sorts after `after`.
    pub(crate) fn group_after(&self, after: &str) -> Option<&Arc<str>> {
        self.groups.range::<str, _>((Excluded(after), Unbounded)).next().map(|(name, _)| name)
    }

    /// Returns when the next step of a sweep is due.
    pub(crate) fn next_sweep(&self, idle_millis: i64) -> Moment {
        match self.swept_to {
            Some(_) => self.last_sweep,
            None => self.last_sweep.plus(SWEEP_INTERVAL_MILLIS.min(idle_millis)),
        }
    }

    /// Begins a step of a sweep, and returns the name after which it continues. A broker that can delete groups again
    /// may have been out of its consumers' reach, so their idle time begins anew.
    pub(crate) fn resume_sweep(&mut self, now: Moment, can_delete: bool) -> Arc<str> {
        if can_delete != self.could_delete {
            self.could_delete = can_delete;
            self.restart();
        }
        self.last_sweep = now;
        self.swept_to.take().unwrap_or_default()
    }

    /// Ends a step after which further groups remain.
    pub(crate) fn suspend_sweep(&mut self, last_visited: Arc<str>) {
        self.swept_to = Some(last_visited);
    }

    /// Notes what the sweep has found. `is_held` is whether the group is connected or paused.
    pub(crate) fn on_swept(&mut self, group: &Arc<str>, is_held: bool, now: Moment, idle_millis: i64) {
        let activity = self.groups.entry(Arc::clone(group)).or_default();
        if is_held || now < activity.polls_until {
            activity.idle_since = None;
            return;
        }
        let idle_since = *activity.idle_since.get_or_insert(now);
        let next_survey = activity.next_survey.max(self.surveys_paused_until.unwrap_or_default());
        if self.could_delete && now.since(idle_since) >= idle_millis && now >= next_survey {
            self.due.insert(Arc::clone(group));
        }
    }

    /// Returns the groups of the next survey, if one should start now.
    pub(crate) fn begin_survey(&mut self, now: Moment, idle_millis: i64) -> Option<Vec<Arc<str>>> {
        if self.is_surveying || self.due.is_empty() {
            return None;
        }
        self.is_surveying = true;
        let groups: Vec<_> = std::iter::from_fn(|| self.due.pop_first()).take(GROUPS_PER_SURVEY_MAX).collect();
        for group in &groups {
            if let Some(activity) = self.groups.get_mut(group) {
                activity.next_survey = next_survey_after(now, idle_millis);
            }
        }
        Some(groups)
    }

    /// Ends a survey. Returns whether it is the first to fail since one has succeeded.
    pub(crate) fn on_surveyed(&mut self, survey: &GroupSurvey, now: Moment, idle_millis: i64) -> bool {
        self.is_surveying = false;
        if survey.unused.is_ok() {
            self.surveys_paused_until = None;
            return false;
        }
        self.due.clear();
        self.surveys_paused_until.replace(next_survey_after(now, idle_millis)).is_none()
    }
}

fn next_survey_after(now: Moment, idle_millis: i64) -> Moment {
    now.plus(SURVEY_INTERVAL_MILLIS.min(idle_millis))
}
