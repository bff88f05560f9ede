//! The rules for a broker's archive.

use super::Health;
use crate::admin::{Broker, RuntimeInfo};
use crate::protocol::headers::operations::{ArchiveFields, ArchiveSafetyFields};

impl Health {
    /// Checks the archive of one broker, if it reports one.
    pub(super) fn check_archive(&mut self, broker: &Broker, runtime: &RuntimeInfo) {
        let fields = runtime.fields();
        let Ok(archive) = ArchiveFields::decode(&fields) else { return };
        let backend = if archive.uses_bucket { "bucket" } else { "directory" };
        let safety = ArchiveSafetyFields::decode(&fields).unwrap_or_default();
        if let Some(cause) = archive.failure.filter(|_| safety.is_missing) {
            return self.problems.push(format!(
                "the archive of {broker} is missing, so its messages cannot be read and the broker deletes no commit log \
                 file: {cause}"
            ));
        }
        if safety.has_second_master {
            self.warnings.push(format!(
                "another master writes to the archive of {broker}, so no objects are deleted; stop the master that was \
                 replaced, or run \"mqcontainer restore --in-place\" on it if it is a snapshot"
            ));
        }
        if let Some(failure) = archive.failure.filter(|_| safety.is_read_failure) {
            self.problems.push(format!(
                "the archive of {broker} is failing to serve messages ({failure}); their consumers wait until you repair its \
                 {backend}"
            ));
        } else if let Some(failure) = archive.failure {
            let on_full_disk = if archive.drops_on_full_disk { "deletes unarchived messages" } else { "rejects sends" };
            self.problems.push(format!(
                "the archive of {broker} is failing ({failure}); repair its {backend} before the disk is full, because \
                 the broker then {on_full_disk}"
            ));
        }
        if archive.damaged_objects > 0 {
            self.problems.push(format!(
                "the archive of {broker} has {}, so some archived messages cannot be read; run \"mqcontainer archive \
                 verify\", and restore what it lists from a copy",
                count(archive.damaged_objects, "missing or corrupt object")
            ));
        }
        if archive.is_incomplete {
            let advice = if archive.uses_bucket {
                "wait until the broker has loaded it from the bucket"
            } else {
                "keep the other replicas until the broker has copied it"
            };
            self.problems.push(format!(
                "the archive of {broker} is incomplete, so some archived messages cannot be read there; {advice}, and \
                 read its log if this persists"
            ));
        }
        if archive.dropped_files > 0 {
            self.warnings.push(format!(
                "since its start, {broker} has deleted {} on a full disk without archiving, so messages may be lost; \
                 add disk space, and check that the archive keeps up",
                count(archive.dropped_files, "commit log file")
            ));
        }
        if archive.unknown_objects > 0 {
            self.warnings.push(format!(
                "the archive {backend} of {broker} has {}, which the broker never deletes; run \"mqcontainer archive \
                 list\" to see whose they are and whether they can be deleted",
                count(archive.unknown_objects, "unknown object")
            ));
        }
    }
}

fn count(number: i64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::command::ExtFields;

    fn health_of(archive: &ArchiveFields<'_>) -> Health {
        let mut fields = ExtFields::default();
        archive.encode(&mut fields);
        let runtime = RuntimeInfo(fields.iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect());
        let mut health = Health::default();
        health.check_archive(&Broker::from_address("host:1"), &runtime);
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
}
