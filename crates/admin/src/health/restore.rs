//! The rules for a restore that was meant for a whole group, but has left out a replica. That replica either undoes the
//! restore with its newer data, or stops replicating.

use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::body::findings::RestoreRecord;
use mqcontainer_protocol::headers::operations::runtime_key;

use super::{BrokerReport, Finding, Subject};

/// Checks the replicas of one broker name.
pub(super) fn check_restore(reports: &[BrokerReport]) -> Option<Finding> {
    let restores = Vec::from_iter(reports.iter().map(|report| report.store_findings()?.ok()?.restore));
    check_undone(reports, &restores).or_else(|| check_diverged(reports, &restores))
}

/// Explains a replica that waits for an operator because the restored replicas have formed their new group without it.
fn check_diverged(reports: &[BrokerReport], restores: &[Option<RestoreRecord>]) -> Option<Finding> {
    let (master, restore) = reports.iter().zip(restores).find(|(report, _)| report.broker.is_master())?;
    let restore = restore.filter(|restore| restore.is_new_group && !restore.is_undone)?;
    let waits = |report: &BrokerReport| report.statistic::<String>(runtime_key::WAITS_FOR).is_some();
    let is_left_out = |other: &Option<RestoreRecord>| !other.is_some_and(|other| overlap(&restore, &other));
    let left_out = reports.iter().zip(restores).filter(|(report, other)| waits(report) && is_left_out(other));
    let left_out = Vec::from_iter(left_out.map(|(report, _)| report.to_string()));
    let name = &master.broker.name;
    let description = format!("the restore of {name} as a new group left out {}", left_out.join(" and "));
    let next_step = format!(
        "To complete the restore, run {}. That quarantines the log that was left out.",
        Advice::keep_log_at(name, &master.broker.address)
    );
    let finding = Finding::warning(Subject::BrokerName(name.clone()), description);
    (!left_out.is_empty()).then_some(Finding { next_step: Some(next_step), ..finding })
}

fn check_undone(reports: &[BrokerReport], restores: &[Option<RestoreRecord>]) -> Option<Finding> {
    let expected = reports.iter().filter_map(|report| report.required_replicas().max(report.known_replicas()));
    let was_included = find_undone_restore(restores, expected.fold(reports.len(), usize::max))?;
    // A replica that does not respond may have been restored too.
    let left_out = reports.iter().zip(was_included).filter(|(report, included)| !included && report.runtime.is_ok());
    let left_out = Vec::from_iter(left_out.map(|(report, _)| report.to_string()));
    let left_out = if left_out.is_empty() { "a replica that is absent now".to_owned() } else { left_out.join(" and ") };
    let name = &reports.first()?.broker.name;
    let description = format!(
        "the restore of {name} was undone: it left out {left_out}, and the restored replicas have received the newer data"
    );
    let next_step = format!(
        "To go back, stop all replicas of {name}, and repeat the restore on every one before you start any. To keep the \
         newer data, run {}.",
        Advice::clear_findings(name)
    );
    Some(Finding { next_step: Some(next_step), ..Finding::problem(Subject::BrokerName(name.clone()), description) })
}

/// Looks for an undone restore that had `--new-group` or included a majority, but not all replicas. Returns which of
/// `restores` belong to it.
fn find_undone_restore(restores: &[Option<RestoreRecord>], replica_count: usize) -> Option<Vec<bool>> {
    restores.iter().flatten().find_map(|one| {
        let together = Vec::from_iter(restores.iter().map(|other| other.filter(|other| overlap(one, other))));
        let included = || together.iter().flatten();
        let count = included().count();
        let is_for_group = included().any(|restore| restore.is_new_group) || count > replica_count / 2;
        // Snapshots differ in length, so the newer data may come from a restored replica, which then has received none.
        let is_undone = included().all(|restore| restore.is_undone);
        (is_for_group && is_undone && count < replica_count).then(|| together.iter().map(Option::is_some).collect())
    })
}

/// Returns whether two replicas were set back at the same time, rather than one after the other had rejoined its group.
fn overlap(a: &RestoreRecord, b: &RestoreRecord) -> bool {
    let begins_before_end =
        |a: &RestoreRecord, b: &RestoreRecord| b.continued_at.is_none_or(|end| a.restored_at <= end);
    a == b || begins_before_end(a, b) && begins_before_end(b, a)
}

#[cfg(test)]
mod tests {
    use mqcontainer_protocol::ids::Millis;

    use super::*;

    #[test]
    fn only_an_undone_restore_that_was_meant_for_the_group_is_reported() {
        let undone = |from, to| RestoreRecord {
            restored_at: Millis(from),
            continued_at: Some(Millis(to)),
            is_undone: true,
            ..RestoreRecord::default()
        };
        let (a, b) = (undone(10, 20), undone(12, 21));
        let new_group = RestoreRecord { is_new_group: true, ..a };
        let earlier = RestoreRecord { is_undone: false, ..undone(1, 5) };
        let longest = RestoreRecord { is_undone: false, continued_at: None, ..b };
        for (case, restores, expected) in [
            ("a majority", vec![Some(a), Some(b), None], Some(vec![true, true, false])),
            ("a new group", vec![None, Some(new_group), None], Some(vec![false, true, false])),
            ("after a rehearsal", vec![Some(earlier), Some(a), Some(b)], Some(vec![false, true, true])),
            ("the third is absent", vec![Some(a), Some(b)], Some(vec![true, true])),
            ("no restore", vec![None, None, None], None),
            ("one replica", vec![Some(a), None, None], None),
            ("one replica, and the others are absent", vec![Some(a)], None),
            ("one after the other", vec![Some(a), Some(undone(30, 40)), None], None),
            ("two snapshots and an empty disk", vec![Some(new_group), Some(longest), None], None),
            ("all, with a clock that is ahead", vec![Some(new_group), Some(b), Some(b)], None),
        ] {
            assert_eq!(find_undone_restore(&restores, 3), expected, "{case}");
        }
        assert_eq!(find_undone_restore(&[Some(a), None], 2), None, "one of two is no majority");
    }
}
