//! Decides which replicas resync. This module does no I/O.

use mqcontainer_protocol::body::resync::{LogStanding, Standing};

use super::generations::{ChosenGeneration, check_may_join};
use crate::Error;

/// What the replicas of a broker name say about their logs.
#[derive(Debug)]
pub struct LogSurvey {
    /// The replica that the operator has named, or that has diverged.
    pub subject: LogStanding,
    /// The other replicas that have responded.
    pub others: Vec<LogStanding>,
    /// The failures of the rest.
    pub errors: Vec<Error>,
    /// Whether a NameServer refuses the subject because of its generation.
    pub is_refused: bool,
}

/// The choice of a log.
#[derive(Debug)]
pub struct Plan {
    /// A replica whose log remains.
    pub kept: LogStanding,
    /// The replicas that quarantine their stores, the master first.
    pub resynced: Vec<LogStanding>,
    /// Whether the log that the group uses now is given up.
    pub replaces_group_log: bool,
    pub(super) only_if_unused: bool,
    /// Set for a choice between generations.
    pub(super) chosen_generation: Option<ChosenGeneration>,
}

impl LogSurvey {
    /// Plans to keep the subject's log. If it has diverged, other diverged replicas stay as they are, because they may
    /// have more of the same log.
    ///
    /// # Errors
    /// There is no conflict, it is not known which replicas have the other log, or only that log has data.
    pub fn keep_subject(&self) -> Result<Plan, Error> {
        if self.has_other_generation() {
            return self.keep_generation();
        }
        let replaces_group_log = match self.subject.standing {
            Standing::Unknown => return Err(not_compared(&self.subject)),
            standing => standing == Standing::Diverged,
        };
        let has_other_log = |other: &&LogStanding| (other.standing == Standing::Diverged) != replaces_group_log;
        let mut resynced = Vec::from_iter(self.others.iter().filter(has_other_log).cloned());
        resynced.sort_by_key(|replica| replica.standing != Standing::Master);
        if let Some(error) = self.errors.first().filter(|_| replaces_group_log || resynced.is_empty()) {
            return Err(error.clone());
        }
        if let Some(replica) = resynced.iter().find(|it| it.standing == Standing::Unknown && it.log_end.0 > 0) {
            return Err(not_compared(replica));
        }
        if let Some(used) = resynced.iter().find(|it| self.subject.is_unused && !it.is_unused) {
            return Err(Error::Unavailable(format!(
                "{} has never held data, but {1} has; to keep that data, use --keep {1}",
                self.subject.address, used.address
            )));
        }
        // Controllers may insist on a log that no running replica has any more.
        let resets_controllers = replaces_group_log && !self.subject.controllers.is_empty();
        if resynced.is_empty() && !resets_controllers {
            let address = &self.subject.address;
            return Err(Error::Unavailable(format!(
                "no running replica has a log that conflicts with that of {address}"
            )));
        }
        Ok(Plan {
            kept: self.subject.clone(),
            resynced,
            replaces_group_log,
            only_if_unused: false,
            chosen_generation: None,
        })
    }

    /// Plans that only the subject copies its master's log again.
    ///
    /// # Errors
    /// The subject is the master, or no master responds.
    pub fn resync_subject(&self) -> Result<Plan, Error> {
        let address = &self.subject.address;
        if self.subject.standing == Standing::Master {
            return Err(Error::Unavailable(format!(
                "{address} is the master; elect another replica first, or name a diverged one with --keep"
            )));
        }
        let no_master = || Error::Unavailable(format!("no master is running from which {address} could copy the log"));
        let master = self.master().ok_or_else(|| self.errors.first().cloned().unwrap_or_else(no_master))?;
        if master.generation != self.subject.generation {
            check_may_join(&self.subject, master)?;
        }
        Ok(self.copy_from(master))
    }

    fn copy_from(&self, kept: &LogStanding) -> Plan {
        let resynced = vec![self.subject.clone()];
        Plan { kept: kept.clone(), resynced, replaces_group_log: false, only_if_unused: false, chosen_generation: None }
    }

    /// Returns the plan that needs no operator, because the replicas that give way have never held data.
    pub fn automatic_plan(&self) -> Option<Plan> {
        if self.subject.standing != Standing::Diverged || self.has_other_generation() {
            return None;
        }
        let plan = if self.subject.is_unused {
            // Controllers elect no master while they wait for the replica that had the subject's address.
            let has_data = |other: &&LogStanding| other.standing == Standing::Matching && !other.is_unused;
            self.copy_from(self.master().or_else(|| self.others.iter().find(has_data))?)
        } else {
            // Only a master knows everything that its group has acknowledged.
            self.master().and(self.keep_subject().ok())?
        };
        plan.resynced.iter().all(|replica| replica.is_unused).then_some(Plan { only_if_unused: true, ..plan })
    }

    fn master(&self) -> Option<&LogStanding> {
        let masters = self.others.iter().filter(|other| other.standing == Standing::Master);
        masters.min_by_key(|master| master.generation != self.subject.generation)
    }
}

fn not_compared(replica: &LogStanding) -> Error {
    Error::Unavailable(format!("{} has not compared its log with a master's yet; try again", replica.address))
}

#[cfg(test)]
mod tests {
    use mqcontainer_protocol::ids::PhysicalOffset;

    use super::*;

    /// Each letter is a replica: the master, a slave, a diverged or an unknown one, in lowercase if it is unused. The
    /// first is the subject, and `!` does not respond. A replica's address is its index.
    fn survey(letters: &str) -> LogSurvey {
        let mut replicas = letters.trim_end_matches('!').char_indices().map(|(index, letter)| LogStanding {
            address: index.to_string(),
            standing: match letter.to_ascii_uppercase() {
                'M' => Standing::Master,
                'S' => Standing::Matching,
                'D' => Standing::Diverged,
                _ => Standing::Unknown,
            },
            log_end: PhysicalOffset(100),
            is_unused: letter.is_lowercase(),
            ..LogStanding::default()
        });
        let errors = letters.matches('!').map(Error::invalid).collect();
        LogSurvey { subject: replicas.next().unwrap(), others: replicas.collect(), errors, is_refused: false }
    }

    fn resynced(plan: Option<Plan>) -> String {
        plan.map_or_else(|| "-".to_owned(), |plan| plan.resynced.into_iter().map(|replica| replica.address).collect())
    }

    #[test]
    fn only_replicas_that_are_known_to_have_the_other_log_resync() {
        // The replicas that resync with --keep, with --replica, and without an operator.
        for (letters, expected) in [
            ("MSD", ["2", "-", "-"]),
            ("SMDU!", ["2", "0", "-"]),
            ("DSM", ["21", "0", "-"]),
            ("DDM", ["2", "0", "-"]),
            ("DUM", ["-", "0", "-"]),
            ("UMD", ["-", "0", "-"]),
            ("sms", ["-", "0", "-"]),
            ("Dsm", ["21", "0", "21"]),
            ("DsM", ["21", "0", "-"]),
            ("DSm", ["21", "0", "-"]),
            ("Dm!", ["-", "0", "-"]),
            ("Dss", ["12", "-", "-"]),
            ("dMS", ["-", "0", "0"]),
            ("ddS", ["-", "-", "0"]),
            ("dDs", ["2", "-", "-"]),
        ] {
            let survey = survey(letters);
            let plans = [survey.keep_subject().ok(), survey.resync_subject().ok(), survey.automatic_plan()];
            assert_eq!(plans.map(resynced), expected, "{letters}");
        }
    }
}
