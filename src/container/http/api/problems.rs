//! How the API presents findings. It calls problems and warnings alike "problems", and tells them apart by a "health".

use std::cmp::Reverse;

use mqcontainer_admin::{Finding, FindingKind, Subject};
use mqcontainer_protocol::body::disk::DiskLevel;
use serde::Serialize;

/// Maximum number of problems that are listed.
pub(super) const PROBLEMS_MAX: usize = 20;

/// How urgently something needs attention.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Health {
    Ok,
    Warning,
    Error,
}

impl Health {
    /// Returns the health of something that has these findings.
    pub(super) fn of<'a>(findings: impl IntoIterator<Item = &'a Finding>) -> Health {
        Health::of_severity(findings.into_iter().map(|finding| finding.kind).max())
    }

    pub(super) fn of_disk(level: DiskLevel) -> Health {
        match level {
            DiskLevel::Normal => Health::Ok,
            DiskLevel::Filling | DiskLevel::NearlyFull => Health::Warning,
            DiskLevel::Full => Health::Error,
        }
    }

    pub(super) fn of_severity(worst: Option<FindingKind>) -> Health {
        match worst {
            Some(FindingKind::Problem) => Health::Error,
            Some(FindingKind::Warning) => Health::Warning,
            Some(FindingKind::NotChecked) | None => Health::Ok,
        }
    }
}

/// The fields of an overview that list its problems.
#[derive(Serialize)]
pub(super) struct ProblemList {
    health: Health,
    /// The number of all problems, including those that `problems` omits.
    problem_count: usize,
    problems: Vec<ProblemRow>,
}

impl ProblemList {
    /// Lists the most severe `findings`. Equally severe ones keep their order.
    pub(super) fn new(mut findings: Vec<Finding>, problem_count: usize) -> ProblemList {
        findings.sort_by_key(|finding| Reverse(finding.kind));
        let health = Health::of(&findings);
        ProblemList { health, problem_count, problems: findings.into_iter().take(PROBLEMS_MAX).map(row).collect() }
    }

    /// Makes the health an error whenever `status` fails on `cluster`.
    pub(super) fn with_verdict_of(self, cluster: &mqcontainer_admin::Health) -> ProblemList {
        if cluster.is_unhealthy() { ProblemList { health: Health::Error, ..self } } else { self }
    }
}

#[derive(Serialize)]
struct ProblemRow {
    health: Health,
    /// The kind of the subject, from which the page derives its link.
    kind: &'static str,
    subject: String,
    description: String,
}

fn row(finding: Finding) -> ProblemRow {
    let health = Health::of([&finding]);
    let description = finding.to_string();
    let (kind, subject) = match finding.subject {
        Subject::Cluster => ("cluster", "Cluster".to_owned()),
        Subject::BrokerName(name) => ("broker_name", name),
        Subject::LocalBroker(display_name) => ("broker", display_name),
        Subject::LocalController => ("controller", "Controller".to_owned()),
        Subject::NameServer(address) => ("nameserver", format!("NameServer {address}")),
        Subject::Group(name) => ("group", name),
        Subject::Machine(host) => ("machine", host),
    };
    ProblemRow { health, kind, subject, description }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_subject_has_its_documented_kind_and_name() {
        for (subject, kind, name) in [
            (Subject::Cluster, "cluster", "Cluster"),
            (Subject::BrokerName("a".into()), "broker_name", "a"),
            (Subject::LocalBroker("a".into()), "broker", "a"),
            (Subject::LocalController, "controller", "Controller"),
            (Subject::NameServer("host:1".into()), "nameserver", "NameServer host:1"),
            (Subject::Group("g".into()), "group", "g"),
            (Subject::Machine("host".into()), "machine", "host"),
        ] {
            let json = serde_json::to_string(&ProblemList::new(vec![Finding::warning(subject, "text")], 1)).unwrap();
            let row = format!(r#"{{"health":"warning","kind":"{kind}","subject":"{name}","description":"text"}}"#);
            assert_eq!(json, format!(r#"{{"health":"warning","problem_count":1,"problems":[{row}]}}"#));
        }
    }

    #[test]
    fn a_problem_displaces_the_last_warning_from_a_full_list() {
        let mut findings =
            Vec::from_iter((1..=20).map(|number| Finding::warning(Subject::Cluster, number.to_string())));
        findings.push(Finding::problem(Subject::Cluster, "0"));
        let list = ProblemList::new(findings, 21);
        assert_eq!(list.health, Health::Error);
        assert!(list.problems.into_iter().map(|row| row.description).eq((0..20).map(|number| number.to_string())));
    }

    #[test]
    fn a_check_that_was_not_made_does_not_affect_the_health() {
        assert_eq!(Health::of([&Finding::not_checked(Subject::Cluster, "text")]), Health::Ok);
    }
}
