//! The check `definitions`: topics, groups, request modes, users and policies that differ between brokers.

use mqcontainer_admin::definitions::Kind;
use mqcontainer_admin::{AdminClient, Finding, Subject};
use mqcontainer_config::advice::Advice;

use super::facts::Facts;
use super::{Check, Diagnosis};

/// Adds the findings to `report`. Brokers that did not respond are left out, because `health` reports them.
pub(super) async fn check(facts: &Facts, admin: &AdminClient, report: &mut Diagnosis) {
    let responding = facts.brokers.iter().filter(|facts| facts.error.is_none()).map(|facts| &facts.broker);
    let drift = admin.definition_drift(&responding.collect::<Vec<_>>(), &Kind::ALL.into()).await;
    for found in drift.value {
        let cluster = (!report.clusters.is_empty()).then_some(found.cluster.as_str());
        let [apply, copy] = [Advice::apply_definitions(), Advice::copy_definitions()].map(|it| it.in_cluster(cluster));
        let mut next_step =
            format!("Run {apply} with your definitions file, or {copy} with a --to for each broker that lacks it.");
        // A removed team leaves its groups behind.
        if found.key.kind == Kind::Group {
            let delete = Advice::delete_group(&found.key.name).in_cluster(cluster);
            next_step = format!("{next_step} If nobody needs the group and its offsets any more, run {delete}.");
        }
        report.add(Check::Definitions, Finding::problem(Subject::Cluster, found.to_string()), next_step);
    }
    for error in drift.errors {
        let next_step = "Connect as a user with List on topics and groups, and Get on the cluster.";
        let reason = format!("the definitions were not compared: {error}");
        report.add(Check::Definitions, Finding::not_checked(Subject::Cluster, reason), next_step);
    }
}
