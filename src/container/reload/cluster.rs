//! Asks the running cluster what a change would mean. Reloads, ADD_BROKER and `broker remove` share these checks.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use mqcontainer_admin::placement::Replica;
use mqcontainer_broker::Duty;
use mqcontainer_config::{Broker, Config};
use mqcontainer_protocol::ids::BrokerIdentity;

use super::plan::{self, Condition, Plan, RunningBroker, Step, Work, are_replicas};
use super::{Reloader, RouteVerdict, addresses, majority, routes};
use crate::container::BrokerStatus;

/// How long a NameServer or replica may take to respond.
pub(super) const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

impl Reloader {
    /// Plans a reload, with the risks that depend on other processes.
    ///
    /// # Errors
    /// The reason why the file cannot be applied.
    pub(super) async fn plan_in_cluster(
        &self,
        process: &Config,
        running: &mut [RunningBroker],
        file: &Config,
    ) -> Result<Plan, String> {
        // Only the steps that depend on the NameServers wait for them, because they may be down.
        let draft = plan::plan(process, running, file)?;
        let majority_checks = Vec::from_iter(running.iter().filter_map(|old| {
            Some(majority::check(old, file.brokers.iter().find(|new| new.identity == old.config.identity)?))
        }));
        join_all(majority_checks).await.into_iter().collect::<Result<(), String>>()?;
        let mut subjects: BTreeMap<&str, &Broker> = BTreeMap::new();
        for step in &draft.steps {
            let subject = match &step.work {
                Work::Remove(old) if !plan::is_retired(old, file) => Some(old),
                Work::Restart(new) if hands_over(new, running) => Some(new),
                work => work.new_settings().filter(|_| step.is_unchecked() || step.changes_routes()),
            };
            if let Some(broker) = subject {
                // The settings in force have the address and the credentials that the cluster knows.
                let known = running_settings(step, running).unwrap_or(broker);
                subjects.insert(&broker.identity.name, known);
            }
        }
        let names = Vec::from_iter(subjects.keys().map(|name| (*name).to_owned()));
        let queries = Vec::from_iter(subjects.into_values().map(|broker| self.replicas_elsewhere(broker)));
        let results = join_all(queries).await;
        let elsewhere: BTreeMap<String, Option<Vec<Replica>>> = names.into_iter().zip(results).collect();
        for broker in running.iter_mut() {
            broker.replicas_elsewhere = elsewhere.get(&broker.config.identity.name).cloned().flatten();
        }
        let mut plan = plan::plan(process, running, file)?;
        let probes = Vec::from_iter(
            plan.steps.iter().map(|step| addresses::risks(&step.changes, running_settings(step, running))),
        );
        let address_risks = join_all(probes).await;
        for (step, risks) in plan.steps.iter_mut().zip(address_risks) {
            step.risks.extend(risks);
            if let Work::Remove(old) = &step.work {
                let others = elsewhere.get(&old.identity.name).and_then(Option::as_deref);
                step.risks.extend(self.risk_to_oldest_messages(old, &file.brokers, others).await);
            }
            if let Some(new) = step.work.new_settings().filter(|_| step.changes_routes()) {
                match routes::check(new, elsewhere.get(&new.identity.name).and_then(Option::as_deref)) {
                    RouteVerdict::Safe => {}
                    RouteVerdict::Risky(risk) => step.risks.push(risk),
                    RouteVerdict::Refused(reason) => return Err(reason),
                }
            }
        }
        if let Some(step) = self.plan_opening(running, file).await {
            plan.steps.insert(0, step);
        }
        Ok(plan)
    }

    /// Decides whether a broker may be added.
    pub(in crate::container) async fn check_addition(&self, new: &Broker) -> RouteVerdict {
        routes::check(new, self.replicas_elsewhere(new).await.as_deref())
    }

    /// Returns what removing a broker would mean for its clients.
    pub(in crate::container) async fn removal_risks(&self, status: &BrokerStatus) -> Vec<String> {
        let Some(mut old) = self.inspect(status).await else { return Vec::new() };
        old.replicas_elsewhere = self.replicas_elsewhere(&old.config).await;
        let others = self.replicas_here(&status.identity).await;
        let settings = Vec::from_iter(others.iter().map(|other| Broker::clone(&other.config)));
        let mut risks = plan::removal_risks(&old, &Vec::from_iter(&others), &settings);
        risks.extend(self.risk_to_oldest_messages(&old.config, &settings, old.replicas_elsewhere.as_deref()).await);
        risks
    }

    /// Returns the other brokers of this container that have the same name.
    pub(super) async fn replicas_here(&self, identity: &BrokerIdentity) -> Vec<RunningBroker> {
        let mut others = self.supervisor.brokers();
        others.retain(|other| are_replicas(&other.identity, identity));
        let inspected = join_all(others.iter().map(|other| self.inspect(other))).await;
        inspected.into_iter().flatten().collect()
    }

    /// Returns the registered replicas of `broker` in other containers, or `None` if no NameServer responds.
    pub(super) async fn replicas_elsewhere(&self, broker: &Broker) -> Option<Vec<Replica>> {
        let name = &broker.identity.name;
        let admin = self.shared.admin_client(broker).with_timeout(QUERY_TIMEOUT);
        let has_address_server = self.current_config.lock().config.container.address_server.is_some();
        if admin.namesrvs().is_empty() && !has_address_server {
            return Some(Vec::new());
        }
        let mut replicas = admin.survey_group(name).await.ok()?.map(|group| group.replicas).unwrap_or_default();
        let mut here = self.supervisor.brokers();
        here.retain(|other| other.identity.name == *name);
        let is_here = |Replica { broker: registered, container, is_running, .. }: &Replica| match container {
            Some(container) => *container == self.shared.process_status.incarnation(),
            // This registration is left over from the broker's last run.
            None if !is_running && registered.address == broker.client_endpoint() => true,
            // A NameServer can translate the address, and it learns late of the id that an election has changed.
            None => here.iter().any(|other| {
                other.endpoint == registered.address
                    || other.state.is_ready() && other.id_for_clients().0 == registered.id
            }),
        };
        replicas.retain(|replica| !is_here(replica));
        Some(replicas)
    }
}

/// Returns the settings in force of the broker that `step` updates or restarts.
fn running_settings<'a>(step: &Step, running: &'a [RunningBroker]) -> Option<&'a Broker> {
    let identity = &step.work.new_settings()?.identity;
    running.iter().map(|broker| &*broker.config).find(|config| config.identity == *identity)
}

fn hands_over(broker: &Broker, running: &[RunningBroker]) -> bool {
    let old = running.iter().find(|it| it.config.identity == broker.identity);
    old.is_some_and(|old| old.condition == Condition::Serving(Duty::MasterWithSuccessor))
}
