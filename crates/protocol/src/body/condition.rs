//! What a replica reports about itself, and the two decisions that follow from the reports of a group: whether a replica
//! may lead, and whether it can stop. Brokers, containers and commands share them.
//!
//! The report is the response to GET_CONDITION, and part of that to GET_BROKER_RUNTIME_INFO.
//!
//! A replica judges itself, and elections get only the result. A loss counts only if another replica lacks less, so one
//! replica may always lead.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ids::PhysicalOffset;

/// Replicas that have all deleted unexpired files count as equal while they differ by at most this many files, or by
/// one part in `CLEANING_SLACK_DIVISOR` of the longer log.
const CLEANING_SLACK_FILES: i64 = 2;
const CLEANING_SLACK_DIVISOR: i64 = 4;

/// The condition of a replica. The default stands for a healthy one whose log is unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Condition {
    /// The replica's part in its group.
    pub participation: Participation,
    /// The offset of the oldest byte of the commit log.
    pub log_start: PhysicalOffset,
    /// The end of the commit log.
    pub log_end: PhysicalOffset,
    /// The size of one commit log file.
    pub file_bytes: i64,
    /// Whether messages before `log_start` have not expired yet.
    pub has_lost_old_messages: bool,
    /// Whether the replica has deleted those messages itself, when no group needed them any more.
    pub are_old_messages_unneeded: bool,
    /// Whether a file of topics, groups or offsets was lost, and its content has not been fetched again.
    pub has_lost_tables: bool,
    /// Whether a part of the store cannot be read, or was given up as corrupt.
    pub is_damaged: bool,
    /// Whether the disk is full or stalled.
    pub is_disk_unhealthy: bool,
    /// Whether the replica may be stopped at any time.
    pub is_in_maintenance: bool,
}

/// A replica's part in its group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Participation {
    /// The master or leader.
    Master,
    /// A slave that has caught up.
    #[default]
    InSync,
    /// A slave that has yet to catch up.
    CatchingUp,
    /// A learner, or a slave that waits for an operator.
    #[serde(other)]
    Excluded,
}

/// Why a replica should leave the master role to another, the most severe reason first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Impairment {
    /// Its disk is full or stalled.
    Disk,
    /// Another replica has data that it lacks.
    Lacks(Lack),
    /// It is in maintenance.
    Maintenance,
    /// It has not caught up, or takes no part in elections.
    NotInSync,
}

/// What a replica lacks and another has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lack {
    /// Unexpired messages before the start of its log.
    OldMessages,
    /// An intact copy of a part of its store.
    IntactStore,
    /// Topics, groups or offsets.
    Tables,
}

/// A predicate whose subject is the replica.
impl fmt::Display for Impairment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Impairment::Disk => "has a full or stalled disk",
            Impairment::Lacks(Lack::OldMessages) => "lacks unexpired messages that another replica has",
            Impairment::Lacks(Lack::IntactStore) => "has a damaged store",
            Impairment::Lacks(Lack::Tables) => "has lost a file of its topics, groups or offsets",
            Impairment::Maintenance => "is in maintenance",
            Impairment::NotInSync => "is not in sync",
        })
    }
}

impl Condition {
    /// Decides whether this replica should be the master of `group`, which may include it. This only chooses among the
    /// replicas that an election allows, and an impaired master stays if no other replica may lead.
    ///
    /// # Errors
    /// The most severe reason against it.
    pub fn may_lead(&self, group: &[Condition]) -> Result<(), Impairment> {
        if self.is_disk_unhealthy {
            Err(Impairment::Disk)
        } else if let Some(lack) = self.lack(group) {
            Err(Impairment::Lacks(lack))
        } else if self.is_in_maintenance {
            Err(Impairment::Maintenance)
        } else if !self.is_in_sync() {
            Err(Impairment::NotInSync)
        } else {
            Ok(())
        }
    }

    /// Returns what this replica lacks, compared with those of `group` that could take its place. At least one of them
    /// lacks nothing, so a loss that all share neither moves a master nor pins it.
    pub fn lack(&self, group: &[Condition]) -> Option<Lack> {
        let candidates = || group.iter().chain([self]).filter(|it| it.is_candidate());
        let is_shorter = |replica: &Condition| candidates().any(|other| replica.starts_later_than(other));
        let longest = || candidates().filter(|other| !is_shorter(other));
        if is_shorter(self) {
            Some(Lack::OldMessages)
        } else if self.is_damaged && longest().any(|other| !other.is_damaged) {
            Some(Lack::IntactStore)
        } else if self.has_lost_tables && longest().any(|it| !it.has_lost_tables && it.is_damaged == self.is_damaged) {
            Some(Lack::Tables)
        } else {
            None
        }
    }

    /// Returns whether the replica has lost something, which another one may have.
    pub fn has_losses(&self) -> bool {
        self.misses_old_messages() || self.has_lost_tables || self.is_damaged
    }

    fn misses_old_messages(&self) -> bool {
        self.has_lost_old_messages && !self.are_old_messages_unneeded
    }

    /// Returns whether the replica is the master or has caught up with it.
    pub fn is_in_sync(&self) -> bool {
        matches!(self.participation, Participation::Master | Participation::InSync)
    }

    /// All slaves are catching up just after an election, so that does not disqualify one.
    fn is_candidate(&self) -> bool {
        self.participation != Participation::Excluded && !self.is_disk_unhealthy
    }

    fn starts_later_than(&self, other: &Condition) -> bool {
        let length = other.log_end.0.saturating_sub(other.log_start.0);
        let slack = match other.has_lost_old_messages {
            true => other.file_bytes.saturating_mul(CLEANING_SLACK_FILES).max(length / CLEANING_SLACK_DIVISOR),
            false => 0,
        };
        // A log that ends before this one starts cannot catch up with it.
        self.misses_old_messages()
            && other.log_start.0.saturating_add(slack) < self.log_start.0
            && self.log_start <= other.log_end
    }

    fn can_confirm_sends(&self, group: &[Condition]) -> bool {
        let has_faulty_store = self.is_disk_unhealthy || self.lack(group) == Some(Lack::IntactStore);
        self.is_in_sync()
            && !self.is_in_maintenance
            && (self.participation == Participation::Master || !has_faulty_store)
    }
}

/// A planned stop of some replicas of a group.
#[derive(Clone, Copy, Debug)]
pub struct Stop<'a> {
    /// The replicas that stop.
    pub leaving: &'a [Condition],
    /// The replicas that keep running and have reported.
    pub staying: &'a [Condition],
    /// The number of further replicas that may be running.
    pub unknown: usize,
    /// The fewest replicas with which a send is acknowledged.
    pub needed: usize,
    /// Whether the group elects its master.
    pub is_elected: bool,
}

/// What a stop means for the clients of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopVerdict {
    /// The group keeps working.
    Continues,
    /// Too few replicas remain for sends.
    SendsFail {
        /// The number of those on which sends can rely.
        available: usize,
    },
    /// Every replica that could take over lacks something that a leaving one has.
    OnlyCompleteCopy,
    /// That depends on a replica that has not reported.
    Unknown,
}

/// Decides whether a group can do without the leaving replicas.
pub fn can_stop(Stop { leaving, staying, unknown, needed, is_elected }: Stop<'_>) -> StopVerdict {
    let group = [leaving, staying].concat();
    let reliable = || staying.iter().filter(|replica| replica.can_confirm_sends(&group));
    let available = reliable().count();
    // A configured master needs no slave unless its sends wait for one.
    let missing = if is_elected || needed > 1 { needed.saturating_sub(available) } else { 0 };
    let loses_data = is_elected && reliable().all(|replica| replica.lack(leaving).is_some());
    if missing > unknown {
        StopVerdict::SendsFail { available }
    } else if missing == 0 && !loses_data {
        StopVerdict::Continues
    } else if unknown > 0 {
        StopVerdict::Unknown
    } else {
        StopVerdict::OnlyCompleteCopy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a replica that has deleted the first `files` of 40 unexpired files.
    fn cleaned(files: i64) -> Condition {
        Condition {
            log_start: PhysicalOffset(files * 100),
            log_end: PhysicalOffset(4_000),
            file_bytes: 100,
            has_lost_old_messages: files > 0,
            ..Condition::default()
        }
    }

    fn stop(leaving: Condition, staying: &[Condition], unknown: usize) -> StopVerdict {
        can_stop(Stop { leaving: &[leaving], staying, unknown, needed: 2, is_elected: true })
    }

    #[test]
    fn a_shorter_log_yields_only_to_a_replica_that_could_serve_the_rest() {
        let complete = cleaned(0);
        for (other, yields) in [
            (complete, true),
            (Condition { is_in_maintenance: true, ..complete }, true),
            (Condition { participation: Participation::CatchingUp, ..complete }, true),
            (Condition { participation: Participation::Excluded, ..complete }, false),
            (Condition { is_disk_unhealthy: true, ..complete }, false),
            (Condition { log_end: PhysicalOffset(99), ..complete }, false),
            (Condition::default(), false),
        ] {
            let expected = yields.then_some(Impairment::Lacks(Lack::OldMessages));
            assert_eq!(cleaned(1).may_lead(&[other]).err(), expected, "{other:?}");
        }
    }

    #[test]
    fn expiry_and_common_cleaning_move_no_master_and_block_no_stop() {
        let expired = Condition { has_lost_old_messages: false, ..cleaned(30) };
        for (shorter, longer) in [(expired, cleaned(0)), (cleaned(10), cleaned(1)), (cleaned(39), cleaned(37))] {
            assert_eq!(shorter.may_lead(&[longer]), Ok(()));
            assert_eq!(stop(longer, &[shorter; 2], 0), StopVerdict::Continues);
        }
        assert_eq!(cleaned(11).lack(&[cleaned(1)]), Some(Lack::OldMessages));
    }

    #[test]
    fn deleting_unneeded_messages_is_no_loss() {
        let shorter = Condition { are_old_messages_unneeded: true, ..cleaned(30) };
        assert!(!shorter.has_losses());
        assert_eq!(shorter.may_lead(&[cleaned(0)]), Ok(()));
        assert_eq!(stop(cleaned(0), &[shorter; 2], 0), StopVerdict::Continues);
    }

    #[test]
    fn whatever_a_group_has_lost_one_replica_may_lead_and_all_agree_on_which() {
        let replica = |bits: usize| Condition {
            is_damaged: bits & 1 != 0,
            has_lost_tables: bits & 2 != 0,
            ..cleaned([0, 1, 8, 15][(bits >> 2) & 3])
        };
        for bits in 0..1 << 12 {
            let group = [bits, bits >> 4, bits >> 8].map(replica);
            assert!(group.iter().any(|it| it.may_lead(&group).is_ok()), "{group:?}");
            assert_eq!(group[0].may_lead(&group[1..]), group[0].may_lead(&group), "{group:?}");
        }
    }

    #[test]
    fn a_stop_needs_enough_reliable_replicas_and_a_complete_one() {
        let complete = cleaned(0);
        for unreliable in [
            Condition { is_in_maintenance: true, ..complete },
            Condition { is_disk_unhealthy: true, ..complete },
            Condition { is_damaged: true, ..complete },
            Condition { participation: Participation::CatchingUp, ..complete },
        ] {
            assert_eq!(stop(complete, &[complete, unreliable], 0), StopVerdict::SendsFail { available: 1 });
        }
        assert_eq!(stop(complete, &[complete], 1), StopVerdict::Unknown);
        assert_eq!(stop(complete, &[complete, cleaned(5)], 0), StopVerdict::Continues);
        assert_eq!(stop(complete, &[cleaned(5); 2], 0), StopVerdict::OnlyCompleteCopy);
    }

    #[test]
    fn reports_of_later_releases_and_extreme_offsets_are_tolerated() {
        let later: Condition = serde_json::from_str(r#"{"participation":"witness","other":1}"#).unwrap();
        assert_eq!(later.may_lead(&[]), Err(Impairment::NotInSync));
        let (log_start, log_end) = (PhysicalOffset(i64::MIN), PhysicalOffset(i64::MAX));
        let extreme = Condition { log_start, log_end, file_bytes: i64::MAX, ..cleaned(1) };
        assert_eq!(cleaned(1).lack(&[extreme]), Some(Lack::OldMessages));
    }
}
