//! The rules for a broker's archive.

use std::fmt::Display;

use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::headers::operations::{ArchiveFields, ArchiveSafetyFields};

use super::Finding;
use crate::{Broker, RuntimeInfo};

/// The facts from which the faults of an archive follow.
pub struct ArchiveCondition<'a> {
    /// The last error, while it persists.
    pub failure: Option<&'a str>,
    /// Whether `failure` means that the archive as a whole cannot be found.
    pub is_missing: bool,
    /// Whether `failure` comes from a read rather than a write.
    pub is_read_failure: bool,
    /// Whether any object is missing or corrupt.
    pub is_damaged: bool,
    /// Whether the broker still has to load or copy part of the archive.
    pub is_incomplete: bool,
}

/// Something that is wrong with an archive. The text is the error that the broker reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArchiveFault<'a> {
    /// The archive cannot be found, so the broker deletes no commit log file.
    Missing(&'a str),
    /// Archived messages cannot be served, so their consumers wait.
    ReadFailure(&'a str),
    /// Messages cannot be archived, so the disk may fill up.
    WriteFailure(&'a str),
    /// Some objects are missing or corrupt.
    Damaged,
    /// The broker still has to load part of the archive from the bucket, or copy it from another replica.
    Incomplete,
}

impl<'a> ArchiveCondition<'a> {
    /// Returns the faults, the most urgent one first. A missing archive has no others.
    pub fn faults(&self) -> Vec<ArchiveFault<'a>> {
        let failure = match self.failure {
            Some(cause) if self.is_missing => return vec![ArchiveFault::Missing(cause)],
            Some(cause) if self.is_read_failure => Some(ArchiveFault::ReadFailure(cause)),
            cause => cause.map(ArchiveFault::WriteFailure),
        };
        let damage = self.is_damaged.then_some(ArchiveFault::Damaged);
        [failure, damage, self.is_incomplete.then_some(ArchiveFault::Incomplete)].into_iter().flatten().collect()
    }
}

/// Checks the archive of one broker, if it reports one. The findings call it `replica`. `host` is its name in a
/// cluster file.
pub(super) fn check_archive(
    broker: &Broker,
    replica: &dyn Display,
    host: Option<&str>,
    runtime: &RuntimeInfo,
) -> Vec<Finding> {
    let fields = runtime.fields();
    let Ok(archive) = ArchiveFields::decode(&fields) else { return Vec::new() };
    let safety = ArchiveSafetyFields::decode(&fields).unwrap_or_default();
    let condition = ArchiveCondition {
        failure: archive.failure,
        is_missing: safety.is_missing,
        is_read_failure: safety.is_read_failure,
        is_damaged: archive.damaged_objects > 0,
        is_incomplete: archive.is_incomplete,
    };
    let faults = condition.faults();
    let verify = Advice::verify_archive(&broker.name).on_other_host(host);
    let problem = |fault: &ArchiveFault<'_>| {
        Finding::problem(broker, format!("the archive of {replica} {}", describe_fault(*fault, &archive, &verify)))
    };
    let mut findings: Vec<Finding> = faults.iter().map(problem).collect();
    if matches!(faults[..], [ArchiveFault::Missing(_)]) {
        return findings;
    }
    let mut warn = |description: String| findings.push(Finding::warning(broker, description));
    if safety.has_second_master {
        warn(format!(
            "another master writes to the archive of {replica}, so no objects are deleted; stop the master that was \
             replaced, or, if it is a snapshot, run {} on its host",
            Advice::mark_restored(&broker.name).on_other_host(None)
        ));
    }
    if archive.dropped_files > 0 {
        warn(format!(
            "since its start, {replica} has deleted {} on a full disk without archiving, so messages may be lost; add \
             disk space, and check that the archive keeps up",
            count(archive.dropped_files, "commit log file")
        ));
    }
    if archive.unknown_objects > 0 {
        warn(format!(
            "the archive {} of {replica} has {}, which the broker never deletes; run {} on its host to see whose they are and \
             whether they can be deleted",
            backend(&archive),
            count(archive.unknown_objects, "unknown object"),
            Advice::list_archive(&broker.name).on_other_host(host)
        ));
    }
    findings
}

/// Returns the rest of a sentence whose subject is the archive.
fn describe_fault(fault: ArchiveFault<'_>, archive: &ArchiveFields<'_>, verify: &str) -> String {
    let backend = backend(archive);
    match fault {
        ArchiveFault::Missing(cause) => {
            format!("is missing, so its messages cannot be read and the broker deletes no commit log file: {cause}")
        }
        ArchiveFault::ReadFailure(cause) => {
            format!("is failing to serve messages ({cause}); their consumers wait until you repair its {backend}")
        }
        ArchiveFault::WriteFailure(cause) => format!(
            "is failing ({cause}); repair its {backend} before the disk is full, because the broker then {}",
            if archive.drops_on_full_disk { "deletes unarchived messages" } else { "rejects sends" }
        ),
        ArchiveFault::Damaged => format!(
            "has {}, so some archived messages cannot be read; run {verify} on its host, and restore what it lists \
             from a copy",
            count(archive.damaged_objects, "missing or corrupt object")
        ),
        ArchiveFault::Incomplete => {
            let advice = if archive.uses_bucket {
                "wait until the broker has loaded it from the bucket"
            } else {
                "keep the other replicas until the broker has copied it"
            };
            format!(
                "is incomplete, so some archived messages cannot be read there; {advice}, and read its log if \
                 this persists"
            )
        }
    }
}

fn backend(archive: &ArchiveFields<'_>) -> &'static str {
    if archive.uses_bucket { "bucket" } else { "directory" }
}

pub(super) fn count<N: Display + PartialEq + From<u8>>(number: N, noun: &str) -> String {
    format!("{number} {noun}{}", if number == N::from(1) { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Health;
    use mqcontainer_protocol::command::ExtFields;

    fn health_of(archive: &ArchiveFields<'_>) -> Health {
        let mut fields = ExtFields::default();
        archive.encode(&mut fields);
        health_of_fields(&fields)
    }

    fn health_of_fields(fields: &ExtFields) -> Health {
        let runtime = RuntimeInfo(fields.iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect());
        let mut health = Health::default();
        let broker = Broker::from_address("host:1");
        health.add_findings(check_archive(&broker, &broker, None, &runtime));
        health
    }

    #[test]
    fn a_backlog_alone_is_healthy() {
        let health = health_of(&ArchiveFields { bytes: 9, objects: 2, backlog_bytes: 9, ..Default::default() });
        assert!(health.problems.is_empty() && health.warnings.is_empty(), "{health:?}");
    }

    #[test]
    fn a_failing_damaged_or_incomplete_archive_is_a_problem() {
        let failing = ArchiveFields { uses_bucket: true, failure: Some("no response"), ..Default::default() };
        for (archive, expected) in [
            (failing.clone(), "(no response); repair its bucket before the disk is full, because the broker then rej"),
            (ArchiveFields { drops_on_full_disk: true, ..failing }, "then deletes unarchived messages"),
            (ArchiveFields { damaged_objects: 2, ..Default::default() }, "has 2 missing or corrupt objects"),
            (ArchiveFields { is_incomplete: true, ..Default::default() }, "keep the other replicas"),
            (ArchiveFields { is_incomplete: true, uses_bucket: true, ..Default::default() }, "from the bucket"),
        ] {
            let health = health_of(&archive);
            let [problem] = health.problems.try_into().unwrap();
            assert!(problem.contains(expected) && health.warnings.is_empty(), "{problem}");
        }
    }

    #[test]
    fn unknown_objects_and_dropped_files_are_warnings() {
        for (archive, expected) in [
            (ArchiveFields { unknown_objects: 1, ..Default::default() }, "has 1 unknown object,"),
            (ArchiveFields { dropped_files: 3, ..Default::default() }, "has deleted 3 commit log files"),
        ] {
            let health = health_of(&archive);
            let [warning] = health.warnings.try_into().unwrap();
            assert!(warning.contains(expected) && health.problems.is_empty(), "{warning}");
        }
    }

    #[test]
    fn faults_are_listed_by_urgency_and_a_missing_archive_has_no_others() {
        use ArchiveFault::{Damaged, Incomplete, Missing, ReadFailure, WriteFailure};
        let intact = || ArchiveCondition {
            failure: None,
            is_missing: false,
            is_read_failure: false,
            is_damaged: false,
            is_incomplete: false,
        };
        let broken = || ArchiveCondition { failure: Some("cause"), is_damaged: true, is_incomplete: true, ..intact() };
        for (condition, expected) in [
            (intact(), vec![]),
            (ArchiveCondition { is_missing: true, is_read_failure: true, ..intact() }, vec![]),
            (ArchiveCondition { failure: None, ..broken() }, vec![Damaged, Incomplete]),
            (broken(), vec![WriteFailure("cause"), Damaged, Incomplete]),
            (ArchiveCondition { is_read_failure: true, ..broken() }, vec![ReadFailure("cause"), Damaged, Incomplete]),
            (ArchiveCondition { is_missing: true, is_read_failure: true, ..broken() }, vec![Missing("cause")]),
        ] {
            assert_eq!(condition.faults(), expected);
        }
    }

    #[test]
    fn a_missing_archive_gets_no_warnings() {
        for (is_missing, warnings) in [(false, 2), (true, 0)] {
            let mut fields = ExtFields::default();
            ArchiveFields { failure: Some("cause"), unknown_objects: 1, ..Default::default() }.encode(&mut fields);
            ArchiveSafetyFields { is_missing, has_second_master: true, ..Default::default() }.encode(&mut fields);
            let health = health_of_fields(&fields);
            assert_eq!((health.problems.len(), health.warnings.len()), (1, warnings), "{health:?}");
        }
    }
}
