//! The rules for a broker that waits for silent replicas or producers instead of giving messages up.

use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::body::waits::Awaited;
use mqcontainer_protocol::headers::operations::runtime_key;

use super::archive::count;
use super::{BrokerReport, Finding, Subject};

impl BrokerReport {
    /// Returns whether the replica's consumers wait for data that a silent replica may have.
    pub(super) fn awaits_replicas(&self) -> bool {
        let json = self.runtime.as_ref().ok().and_then(|runtime| runtime.0.get(runtime_key::AWAITED));
        json.and_then(|json| serde_json::from_str::<Awaited>(json).ok()).is_some_and(|it| !it.replicas.is_empty())
    }
}

/// Describes a wait in the replica's own words, whose advice lacks the options of this command.
pub(super) fn describe_wait(report: &BrokerReport, reason: &str) -> String {
    let broker = &report.broker;
    let reason = Advice::resync(&broker.name, &broker.address).complete_in(reason);
    format!("{report} {}", Advice::keep_log(&broker.name).complete_in(&reason))
}

/// Checks one replica, registered or not. Java brokers and older releases report no waits.
pub(super) fn check_waits(report: &BrokerReport) -> Vec<Finding> {
    let broker = &report.broker;
    let json = report.runtime.as_ref().ok().and_then(|runtime| runtime.0.get(runtime_key::AWAITED));
    let Some(json) = json else { return Vec::new() };
    let Awaited { replicas, producer_groups } = match serde_json::from_str(json) {
        Ok(awaited) => awaited,
        Err(error) => {
            return vec![Finding::not_checked(broker, format!("cannot decode for whom {broker} waits: {error}"))];
        }
    };
    let subject = || Subject::BrokerName(broker.name.clone());
    let for_replicas = (!replicas.is_empty()).then(|| {
        let description =
            format!("{report} waits for {}, which may have data that it has lost", replicas.join(" and "));
        let give_up = Advice::give_up_replicas(&broker.name, &broker.address);
        let next_step = format!("Start what is down. To let consumers continue without that data, run {give_up}.");
        Finding { next_step: Some(next_step), ..Finding::problem(subject(), description) }
    });
    let for_producers = producer_groups.iter().map(|(group, transactions)| {
        let transactions = count(*transactions, "open transaction");
        let description =
            format!("{report} waits for producer group {group:?} to answer the check-backs of {transactions}");
        let give_up = Advice::give_up_transactions(&broker.name, group);
        let next_step = format!(
            "Start a producer of that group; a Java one connects only once it has sent a message to this broker. To \
             abandon them, run {give_up}."
        );
        Finding { next_step: Some(next_step), ..Finding::warning(subject(), description) }
    });
    for_replicas.into_iter().chain(for_producers).collect()
}
