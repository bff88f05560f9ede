//! The waits that precede a deletion: for how long messages have been hidden, and other writers have been silent.
//!
//! Waits are measured in *running time*, the monotonic time for which this replica has run, summed over its restarts.
//! No wall clock can shorten them. A step can run long after the moment that it was given, so a wait begins only with the
//! step after the one that has made the observation.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::state::SavedFloors;

/// A floor that keeps rising is noted this many times per grace period. Its objects can therefore stay that fraction longer.
const NOTES_PER_GRACE: i64 = 24;

/// The most running time that a restart takes from a wait.
const SAVE_INTERVAL_MILLIS_MAX: i64 = 600_000;

/// How long all other installations must have been silent before an inherited object is deleted: a week.
pub(crate) const INHERITANCE_SILENCE_MILLIS: i64 = 7 * 86_400_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Waits {
    running_millis: i64,
    /// For each topic that has hidden messages in the archive, its floors in rising order.
    floors: BTreeMap<String, Vec<NotedFloor>>,
    /// The other replicas of this installation.
    pub(crate) replicas: Silence,
    /// All other installations that use the broker's directory in the bucket.
    pub(crate) strangers: Silence,
}

/// The running time at which a wait began, or `None` if it begins with the next step.
type Since = Option<i64>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct NotedFloor {
    position: i64,
    since: Since,
}

/// The checksum of each object that shows a writer's activity, by its name.
pub(crate) type Activity = BTreeMap<String, u32>;

/// Since when some writers have not changed the bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Silence {
    last_seen: Activity,
    since: Since,
}

impl Silence {
    /// Returns whether the writers have been active. An object that has disappeared is no sign of that.
    pub(crate) fn observe(&mut self, activity: Activity) -> bool {
        let is_active = activity.iter().any(|(name, checksum)| self.last_seen.get(name) != Some(checksum));
        self.last_seen = activity;
        self.since.take_if(|_| is_active);
        is_active
    }

    /// Returns whether the last observation found no writer at all.
    pub(crate) fn has_no_writer(&self) -> bool {
        self.last_seen.is_empty()
    }
}

impl Waits {
    /// Must be called at the start of each step, with the time since the previous one.
    pub(crate) fn advance(&mut self, elapsed_millis: i64) {
        self.running_millis = self.running_millis.saturating_add(elapsed_millis.max(0));
        let floors = self.floors.values_mut().flatten().map(|floor| &mut floor.since);
        for since in floors.chain([&mut self.replicas.since, &mut self.strangers.since]) {
            since.get_or_insert(self.running_millis);
        }
    }

    /// Returns how long a silence has lasted if it has not ended since its last observation.
    pub(crate) fn silent_millis(&self, silence: &Silence) -> i64 {
        elapsed(silence.since, self.running_millis)
    }

    /// Notes the current floors of all topics that have hidden messages in the archive.
    pub(crate) fn observe_floors(&mut self, floors: &SavedFloors, grace_millis: i64) {
        self.floors.retain(|topic, _| grace_millis > 0 && floors.contains_key(topic));
        let age = |floor: &NotedFloor| elapsed(floor.since, self.running_millis);
        for (topic, &position) in floors.iter().filter(|_| grace_millis > 0) {
            let noted = self.floors.entry(topic.clone()).or_default();
            if let Some(index) = noted.iter().position(|floor| floor.position >= position) {
                noted.truncate(index + 1);
                noted[index].position = position;
            } else if noted.last().is_none_or(|floor| age(floor) > grace_millis / NOTES_PER_GRACE) {
                noted.push(NotedFloor { position, since: None });
            }
            noted.drain(..noted.iter().rposition(|floor| age(floor) >= grace_millis).unwrap_or(0));
        }
    }

    /// Begins the grace period of all hidden messages anew, because a floor may have fallen and risen again unobserved.
    pub(crate) fn forget_floors(&mut self) {
        self.floors.clear();
    }

    /// Returns, for the current `floors`, the part of each that has been in force for the whole grace period.
    pub(crate) fn matured(&self, floors: &SavedFloors, grace_millis: i64) -> SavedFloors {
        if grace_millis == 0 {
            return floors.clone();
        }
        let matured = floors.iter().filter_map(|(topic, position)| {
            let mut noted = self.floors.get(topic)?.iter();
            let floor = noted.rfind(|floor| elapsed(floor.since, self.running_millis) >= grace_millis)?;
            Some((topic.clone(), floor.position.min(*position)))
        });
        matured.collect()
    }

    /// Returns whether this differs enough from the `saved` value to be written.
    pub(crate) fn is_worth_saving(&self, saved: &Waits, grace_millis: i64) -> bool {
        let unsaved_millis = self.running_millis.saturating_sub(saved.running_millis);
        let is_in_grace =
            self.floors.values().flatten().any(|floor| elapsed(floor.since, saved.running_millis) < grace_millis);
        let awaits_inheritance =
            !self.strangers.has_no_writer() && saved.silent_millis(&saved.strangers) < INHERITANCE_SILENCE_MILLIS;
        self.floors != saved.floors
            || self.replicas != saved.replicas
            || self.strangers != saved.strangers
            || is_in_grace && unsaved_millis >= SAVE_INTERVAL_MILLIS_MAX.min(grace_millis / NOTES_PER_GRACE)
            || awaits_inheritance && unsaved_millis >= SAVE_INTERVAL_MILLIS_MAX
    }
}

fn elapsed(since: Since, running_millis: i64) -> i64 {
    since.map_or(0, |since| running_millis.saturating_sub(since))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;
    const GRACE: i64 = 72 * HOUR;

    /// Runs a step after `millis` that finds this floor, and returns the floor that has matured.
    fn step(waits: &mut Waits, millis: i64, floor: i64) -> i64 {
        let floors = SavedFloors::from([("t".to_owned(), floor)]);
        waits.advance(millis);
        waits.observe_floors(&floors, GRACE);
        waits.matured(&floors, GRACE).get("t").copied().unwrap_or(0)
    }

    #[test]
    fn a_floor_matures_one_grace_period_after_the_step_that_follows_it() {
        let mut waits = Waits::default();
        let steps =
            [(1_000 * HOUR, 50), (HOUR, 50), (4 * HOUR, 90), (0, 90), (68 * HOUR - 1, 90), (1, 90), (4 * HOUR, 90)];
        assert_eq!(steps.map(|(millis, floor)| step(&mut waits, millis, floor)), [0, 0, 0, 0, 0, 50, 90]);
        // A floor that has fallen must wait again for what it had hidden before.
        let steps = [(HOUR, 70), (HOUR, 90), (HOUR, 90), (GRACE - 1, 90), (1, 90)];
        assert_eq!(steps.map(|(millis, floor)| step(&mut waits, millis, floor)), [70, 70, 70, 70, 90]);
    }

    #[test]
    fn a_floor_that_keeps_rising_matures_late_but_never_early_and_needs_few_notes() {
        let mut waits = Waits::default();
        for now in (1..2_000).map(|count| count * HOUR / 6) {
            let matured = step(&mut waits, HOUR / 6, now);
            assert!(matured <= (now - GRACE).max(0) && matured >= now - GRACE - 4 * HOUR, "{matured} at {now}");
            assert!(waits.floors["t"].len() as i64 <= NOTES_PER_GRACE + 1);
        }
    }

    #[test]
    fn a_longer_grace_period_applies_to_a_floor_that_has_already_matured() {
        let mut waits = Waits::default();
        assert_eq!([0, 0, GRACE].map(|millis| step(&mut waits, millis, 50)), [0, 0, 50]);
        assert_eq!(waits.matured(&[("t".to_owned(), 50)].into(), GRACE + 1), SavedFloors::new());
    }

    #[test]
    fn only_a_new_or_changed_object_ends_a_silence() {
        let mut waits = Waits::default();
        let mut observe = |objects: &[(&str, u32)]| {
            waits.advance(HOUR);
            waits.strangers.observe(objects.iter().map(|(name, checksum)| ((*name).to_owned(), *checksum)).collect());
            waits.silent_millis(&waits.strangers) / HOUR
        };
        let both = [("a", 1), ("b", 1)];
        assert_eq!([observe(&both), observe(&both), observe(&both), observe(&[("a", 1)])], [0, 0, 1, 2]);
        assert_eq!([observe(&[("a", 2)]), observe(&[("a", 2)]), observe(&[("a", 2)]), observe(&both)], [0, 0, 1, 0]);
    }

    #[test]
    fn the_running_time_is_saved_only_while_something_waits() {
        let mut waits = Waits::default();
        let mut is_saved = |millis| {
            let saved = waits.clone();
            step(&mut waits, millis, 50);
            waits.is_worth_saving(&saved, GRACE)
        };
        assert_eq!([0, 0, 1_000, HOUR, GRACE, HOUR].map(&mut is_saved), [true, true, false, true, true, false]);
    }
}
