//! The check `prefixes`: topics on a broker that `topics.prefixes` does not give them, and brokers that would accept more.

use std::collections::BTreeSet;

use mqcontainer_admin::{AdminClient, Finding, Subject};
use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::reservations::Reservations;
use mqcontainer_protocol::typed_text::list_items;

use super::facts::{BrokerFacts, Facts};
use super::{Check, Diagnosis};

const UNAWARE_STEP: &str = "Reload all hosts with the same cluster file. With separate files, list the prefixes in \
                            topics.reserved, which Java and older brokers lack.";

/// Adds the findings to `report`. Brokers that did not respond are left out, because `health` reports them.
pub(super) async fn check(facts: &Facts, admin: &AdminClient, report: &mut Diagnosis) {
    let responding = facts.brokers.iter().filter(|facts| facts.error.is_none());
    let known: Vec<_> = responding.map(|facts| (&facts.broker, reservations_of(facts))).collect();
    let mut misplaced = Vec::new();
    for (broker, own) in &known {
        let of_cluster = known.iter().filter(|(other, _)| other.cluster == broker.cluster);
        let all: Reservations = of_cluster.flat_map(|(_, reservations)| reservations.entries()).collect();
        let own = BTreeSet::from_iter(own.entries());
        if let Some((name, prefix)) = all.entries().find(|entry| !own.contains(entry)) {
            let problem = format!("{broker} does not know that {name} has the prefix {prefix}");
            report.add(Check::Prefixes, Finding::problem(Subject::Cluster, problem), UNAWARE_STEP);
        }
        if all.is_empty() || !broker.is_master() {
            continue;
        }
        match admin.misplaced_topics(broker, &all).await {
            Ok(topics) => misplaced.extend(topics.iter().filter_map(|topic| {
                let problem = all.check(topic, &broker.name).err()?;
                Some((problem, advise_move(topic, &broker.name, report.cluster_to_select(&broker.name))))
            })),
            Err(error) => {
                let finding = Finding::not_checked(Subject::Cluster, format!("the topics were not listed: {error}"));
                report.add(Check::Prefixes, finding, "Connect as a user with List on topics.");
            }
        }
    }
    for (problem, next_step) in misplaced {
        report.add(Check::Prefixes, Finding::problem(Subject::Cluster, problem), next_step);
    }
}

fn advise_move(topic: &str, broker: &str, cluster: Option<&str>) -> String {
    let [create, close] =
        [Advice::create_topic(topic), Advice::make_read_only(topic, broker)].map(|it| it.in_cluster(cluster));
    format!(
        "The topic keeps working. To move it, run {create} with its present settings, and then {close}; the old \
         messages stay readable. Or accept it with --skip prefixes."
    )
}

fn reservations_of(facts: &BrokerFacts) -> Reservations {
    let list = |key: &str| list_items(facts.config.get(key).map_or("", String::as_str));
    Reservations::of_broker(&facts.broker.name, list("topics.prefixes"), list("topics.reserved"))
}
