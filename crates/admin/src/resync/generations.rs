//! Decides which replicas resync when those of a broker name have different generations. This module does no I/O.

use mqcontainer_protocol::body::resync::{LogStanding, Standing};

use super::{LogSurvey, Plan};
use crate::Error;

/// What keeps the generation that an operator has chosen from serving.
#[derive(Debug)]
pub(super) struct ChosenGeneration {
    /// The addresses of its replicas that stay out.
    pub(super) excluded: Vec<String>,
    /// Whether a NameServer may remember another generation, and refuse this one.
    pub(super) may_be_refused: bool,
}

impl LogSurvey {
    /// Returns whether another generation runs, or still keeps the subject from serving.
    pub(super) fn has_other_generation(&self) -> bool {
        let is_other = |other: &LogStanding| other.generation != self.subject.generation;
        self.subject.place.is_out || self.is_refused || self.others.iter().any(is_other)
    }

    /// Plans that the replicas of all other generations join the subject's.
    pub(super) fn keep_generation(&self) -> Result<Plan, Error> {
        let kept = &self.subject;
        if !can_be_kept(kept) {
            return Err(Error::Unavailable(format!(
                "{} is a learner in its file, so it cannot serve its log; name another replica of its group, or start \
                 it with a file in which it can be elected",
                kept.address
            )));
        }
        let (same, mut resynced): (Vec<_>, Vec<_>) =
            self.others.iter().cloned().partition(|other| other.generation == kept.generation);
        resynced.sort_by_key(|replica| replica.standing != Standing::Master);
        if let Some(used) = resynced.iter().find(|replica| kept.is_unused && !replica.is_unused && can_be_kept(replica))
        {
            return Err(Error::Unavailable(format!(
                "{} has never held data, but {1} has; to keep that data, use --keep {1}",
                kept.address, used.address
            )));
        }
        resynced.iter().try_for_each(|replica| check_may_join(replica, kept))?;
        let excluded = same.iter().chain([kept]).filter(|replica| replica.place.is_out);
        let excluded = excluded.map(|replica| replica.address.clone()).collect();
        let is_going_back = resynced.iter().any(|replica| replica.generation > kept.generation);
        let may_be_refused = is_going_back || kept.place.is_out || self.is_refused;
        let chosen_generation = Some(ChosenGeneration { excluded, may_be_refused });
        Ok(Plan { kept: kept.clone(), resynced, replaces_group_log: true, only_if_unused: false, chosen_generation })
    }
}

/// A learner that stays out has no voter of its generation.
fn can_be_kept(replica: &LogStanding) -> bool {
    !(replica.place.is_out && replica.place.is_learner)
}

/// An empty replica whose file describes a group of its own would found that group again, and perhaps in the generation
/// of `kept`.
pub(super) fn check_may_join(replica: &LogStanding, kept: &LogStanding) -> Result<(), Error> {
    let (address, electors) = (&replica.address, &replica.place.electors);
    if electors.is_empty() && !kept.generation.is_first() {
        Err(Error::Unavailable(format!(
            "{address} cannot join a group that was restored as a new one; upgrade it first"
        )))
    } else if !kept.place.electors.iter().all(|elector| electors.contains(elector)) {
        Err(Error::Unavailable(format!(
            "the file of {address} does not describe the group of {}; restart it with that group's file, which \
             must list its host, or stop it, and repeat the command",
            kept.address
        )))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use mqcontainer_protocol::body::resync::Place;
    use mqcontainer_protocol::generation::Generation;

    use super::*;

    /// Each letter of `electors` is a voter.
    fn replica(address: &str, generation: Generation, electors: &str, is_out: bool) -> LogStanding {
        let place = Place { electors: electors.chars().map(String::from).collect(), is_out, ..Place::default() };
        let standing = if is_out { Standing::Diverged } else { Standing::Master };
        LogStanding { address: address.into(), standing, generation, place, ..LogStanding::default() }
    }

    fn old(address: &str) -> LogStanding {
        replica(address, Generation::FIRST, "abc", true)
    }

    fn survivor(electors: &str) -> LogStanding {
        replica("c", Generation::FIRST.next(7), electors, false)
    }

    fn survey(subject: LogStanding, others: &[LogStanding]) -> LogSurvey {
        LogSurvey { subject, others: others.to_vec(), errors: Vec::new(), is_refused: false }
    }

    fn resynced(plan: &Plan) -> String {
        plan.resynced.iter().map(|replica| replica.address.as_str()).collect()
    }

    #[test]
    fn old_replicas_rejoin_only_at_an_operators_request() {
        assert_eq!(resynced(&survey(survivor("c"), &[old("a"), old("b")]).keep_subject().unwrap()), "ab");
        let one = survey(old("a"), &[old("b"), survivor("c")]);
        assert_eq!(resynced(&one.resync_subject().unwrap()), "a");
        assert!(one.automatic_plan().is_none());
    }

    #[test]
    fn going_back_needs_the_old_file_on_the_survivor() {
        assert!(survey(old("a"), &[old("b"), survivor("c")]).keep_subject().is_err());
        let plan = survey(old("a"), &[old("b"), survivor("abc")]).keep_subject().unwrap();
        assert_eq!(resynced(&plan), "c");
        assert_eq!(plan.chosen_generation.unwrap().excluded, ["b", "a"]);
        assert_eq!(resynced(&survey(old("a"), &[]).keep_subject().unwrap()), "", "the survivor is gone");
    }

    #[test]
    fn the_log_of_a_learner_that_stays_out_cannot_be_chosen() {
        let mut drill = replica("d", Generation::FIRST.next(7), "abc", true);
        drill.place.is_learner = true;
        assert!(survey(drill, &[replica("a", Generation::FIRST, "abc", false)]).keep_subject().is_err());
    }

    #[test]
    fn a_drill_can_end_for_a_name_without_data() {
        let unused = LogStanding { is_unused: true, ..replica("a", Generation::FIRST, "abc", false) };
        let mut drill = replica("d", Generation::FIRST.next(7), "abc", true);
        assert!(survey(unused.clone(), &[drill.clone()]).keep_subject().is_err());
        drill.place.is_learner = true;
        assert_eq!(resynced(&survey(unused, &[drill]).keep_subject().unwrap()), "d");
    }
}
