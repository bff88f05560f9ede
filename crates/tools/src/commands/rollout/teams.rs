//! What `reload --all` does besides changing the hosts: it applies the cluster file's definitions, generates the passwords
//! of new users, and shows what a removed broker takes with it.
//!
//! The users of a removed broker are deleted first, because a repeated command could no longer ask it for its prefixes.
//! The definitions are applied last, when the new brokers run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mqcontainer_admin::definitions::{ClusterDefinitions, Document, Key, Kind, Plan, Step};
use mqcontainer_admin::{AdminClient, Broker, Scope};
use mqcontainer_config::advice::Advice;
use mqcontainer_config::{DeclaredBroker, HostEnv, MainFile};
use mqcontainer_protocol::body::reload::Action;
use mqcontainer_protocol::typed_text::list_items;
use serde::{Deserialize, Serialize};

use super::plan::Plan as HostsPlan;
use super::wait::{PEERS_TIMEOUT, Wait};
use crate::commands::definitions::describe_step;
use crate::commands::format::count;
use crate::commands::user::generate_password;
use crate::commands::{Error, Output};

/// The maximum number of topics and groups that are listed for one removed broker.
const LOSSES_LISTED_MAX: usize = 50;

/// The brokers and definitions of a cluster file.
#[derive(Default)]
pub struct Declarations {
    brokers: Vec<DeclaredBroker>,
    document: Document,
}

impl Declarations {
    /// Reads a cluster file. Any other file declares nothing.
    ///
    /// # Errors
    /// A definition is invalid, or one team's policy covers the names of another.
    pub fn read(file: &MainFile, host_env: &HostEnv) -> Result<Declarations, Error> {
        let Some(cluster) = file.cluster(host_env) else { return Ok(Declarations::default()) };
        let invalid = |reason: &str| Error::Failed(format!("{}: {reason}", file.path().display()));
        let document = Document::of_cluster_file(file.text()).map_err(|reason| invalid(&reason))?;
        let brokers = cluster.declared_brokers();
        if !document.kinds.is_empty() && brokers.iter().any(|broker| broker.cluster != brokers[0].cluster) {
            return Err(invalid("a file with definitions needs the same brokerClusterName for all its brokers"));
        }
        let prefixes = brokers.iter().flat_map(|broker| &broker.prefixes).map(String::as_str).collect();
        document.check_nested_teams(&prefixes).map_err(|reason| invalid(&reason))?;
        Ok(Declarations { brokers, document })
    }

    /// Returns what a reload will say about the removed brokers and the definitions, while the hosts still have the
    /// `former` file.
    pub(in crate::commands) async fn forecast(
        &self,
        former: &Declarations,
        admin: &AdminClient,
    ) -> Result<Forecast, Error> {
        let mut teams = Teams::new(self, admin);
        if former.brokers.iter().any(|broker| !self.lists(&broker.name)) {
            teams.survey_removals(|broker| former.lists(&broker.name)).await?;
        }
        teams.preview().await?;
        Ok(Forecast { lines: teams.report.plan_lines(), risks: teams.risks().collect() })
    }

    fn lists(&self, name: &str) -> bool {
        self.brokers.iter().any(|broker| broker.name == name)
    }

    /// Returns why the definitions of one of the file's brokers are unknown.
    fn gap_in(&self, cluster: &ClusterDefinitions) -> Option<String> {
        let failure = cluster.failures.iter().find(|(broker, _)| self.lists(&broker.name));
        let absent = self.brokers.iter().find(|broker| !cluster.broker_names.contains(&broker.name));
        failure
            .map(|(_, error)| error.to_string())
            .or(absent.map(|broker| format!("{} is not registered", broker.name)))
    }
}

/// The lines that [`Report::plan_lines`] will have, and the risks among them.
#[derive(Default, Serialize, Deserialize)]
pub(in crate::commands) struct Forecast {
    pub lines: Vec<String>,
    pub risks: BTreeSet<String>,
}

/// What the operator is shown. It has no `Debug`, because it holds passwords.
#[derive(Default, Serialize)]
pub(super) struct Report {
    /// The changes of definitions, as they are expected before the hosts change.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    definitions: Vec<String>,
    /// What becomes unavailable, by removed broker.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    losses: BTreeMap<String, Vec<String>>,
    /// The generated passwords, by user.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    passwords: BTreeMap<String, String>,
    #[serde(skip)]
    applied: BTreeSet<Key>,
}

impl Report {
    pub(super) fn plan_lines(&self) -> Vec<String> {
        let losses = self.losses.iter().map(|(name, lines)| (format!("unavailable without {name}:"), lines));
        let sections = losses.chain([("definitions:".to_owned(), &self.definitions)]);
        let mut all = Vec::new();
        for (title, lines) in sections.filter(|(_, lines)| !lines.is_empty()) {
            all.push(title);
            all.extend(lines.iter().map(|line| format!("  {line}")));
        }
        all
    }

    pub(super) fn result_lines(&self) -> Vec<String> {
        let changed =
            (!self.applied.is_empty()).then(|| format!("Changed {}.", count(self.applied.len(), "definition")));
        let passwords = self.passwords.iter().map(|(user, password)| format!("Password of {user}: {password}"));
        changed.into_iter().chain(passwords).collect()
    }
}

pub(super) struct Teams<'a> {
    declarations: &'a Declarations,
    admin: &'a AdminClient,
    departures: Plan,
    /// The definitions whose risk the operator has been shown, with their lines.
    risky: BTreeMap<Key, BTreeSet<String>>,
    has_new_broker: bool,
    pub report: Report,
}

impl<'a> Teams<'a> {
    fn new(declarations: &'a Declarations, admin: &'a AdminClient) -> Teams<'a> {
        let (departures, risky, report) = Default::default();
        Teams { declarations, admin, departures, risky, has_new_broker: false, report }
    }

    /// Looks at the cluster, and changes nothing. A failure only warns, because the reload may be the repair.
    pub(super) async fn survey(
        declarations: &'a Declarations,
        hosts: &HostsPlan,
        admin: &'a AdminClient,
        out: &mut Output,
    ) -> Teams<'a> {
        let has_new_broker = hosts.steps().any(|step| step.action == Action::Add);
        let mut teams = Teams { has_new_broker, ..Teams::new(declarations, admin) };
        let removals = Vec::from_iter(hosts.steps().filter(|step| step.action == Action::Remove));
        let is_removed = |broker: &Broker| removals.iter().any(|step| is_label_of(&step.target, broker));
        if !removals.is_empty()
            && let Err(error) = teams.survey_removals(is_removed).await
        {
            out.note(format_args!("warning: the topics and users of a removed broker are unknown: {error}"));
        }
        if let Err(error) = teams.preview().await {
            out.note(format_args!("warning: the definitions cannot be compared yet: {error}"));
        }
        teams
    }

    async fn survey_removals(&mut self, is_removed: impl Fn(&Broker) -> bool) -> Result<(), Error> {
        let mut retired = self.admin.brokers_to_query().await?.value;
        retired.retain(|it| !self.declarations.lists(&it.name) && is_removed(it));
        let mut prefixes = Vec::new();
        for broker in &retired {
            let config = self.admin.broker_config(broker).await?;
            prefixes.extend(list_items(config.get("topics.prefixes").map_or("", String::as_str)).map(str::to_owned));
            let losses = self.losses_without(broker).await?;
            self.report.losses.insert(broker.name.clone(), losses);
        }
        if prefixes.is_empty() {
            return Ok(());
        }
        let Declarations { brokers, document } = self.declarations;
        let kept = Vec::from_iter(brokers.iter().flat_map(|broker| &broker.prefixes).cloned());
        let is_retired = |topic: &str| leaves_with(topic, &prefixes, &kept);
        let cluster = self.fetch(&[Kind::Topic, Kind::User, Kind::Policy].into()).await?;
        // A broker that does not tell its topics may have one that the users still need.
        cluster.masters(|name| self.declarations.lists(name))?;
        let removed = Vec::from_iter(retired.iter().map(|broker| broker.name.as_str()));
        let departures =
            Plan::of_departing_users(&cluster.snapshots, document, self.admin.access_key(), &removed, is_retired);
        self.show(&departures.steps);
        self.report.definitions.extend(departures.unlisted.iter().map(|user| {
            let delete = Advice::delete_user(&user.name);
            format!("keep {user}, who also has rights on the remaining brokers; to end its access, run {delete}")
        }));
        self.departures = departures;
        Ok(())
    }

    async fn losses_without(&self, broker: &Broker) -> Result<Vec<String>, Error> {
        let mut losses = Vec::new();
        for group in self.admin.groups(/* include_system */ false).await?.value {
            let lag: i64 = group.queues.iter().filter(|queue| queue.broker == broker.name).map(|queue| queue.lag).sum();
            losses.extend((lag > 0).then(|| format!("group {}: {lag} not consumed", group.name)));
        }
        let topics = self.admin.stored_messages(broker).await?;
        losses.extend(topics.iter().map(|(topic, messages)| format!("topic {topic}: {messages} stored")));
        if losses.len() > LOSSES_LISTED_MAX {
            let unlisted = losses.split_off(LOSSES_LISTED_MAX).len();
            losses.push(format!("and {unlisted} more"));
        }
        Ok(losses)
    }

    async fn preview(&mut self) -> Result<(), Error> {
        let document = &self.declarations.document;
        if document.kinds.is_empty() {
            return Ok(());
        }
        let cluster = self.fetch(&document.kinds_to_fetch()).await?;
        let (mut plan, _unused_passwords) = self.plan(&cluster, /* generates_passwords */ true).await?;
        // The brokers do not have the new prefixes yet.
        let topics = plan.steps.iter_mut().filter(|step| step.difference.key.kind == Kind::Topic);
        topics.for_each(|step| step.obstacle = None);
        self.show(&plan.steps);
        Ok(())
    }

    fn show(&mut self, steps: &[Step]) {
        for step in steps {
            let line = describe_step(step, "its brokers");
            if step.risk.is_some() {
                self.risky.entry(step.difference.key.clone()).or_default().insert(line.clone());
            }
            self.report.definitions.push(line);
        }
        self.report.definitions.dedup();
    }

    async fn fetch(&self, kinds: &BTreeSet<Kind>) -> Result<ClusterDefinitions, Error> {
        let cluster = self.declarations.brokers.first().map(|broker| broker.cluster.clone());
        Ok(self.admin.cluster_definitions(&Scope { cluster, brokers: Vec::new() }, kinds).await?)
    }

    /// Returns the plan, and the passwords that it gives to the users which no broker has.
    async fn plan(
        &self,
        cluster: &ClusterDefinitions,
        generates_passwords: bool,
    ) -> Result<(Plan, BTreeMap<String, String>), Error> {
        let mut document = self.declarations.document.clone();
        let mut passwords = BTreeMap::new();
        for user in document.new_users(&cluster.snapshots).into_iter().filter(|_| generates_passwords) {
            let password = generate_password()?;
            document.set_password(&user, &password);
            passwords.insert(user.name, password.expose().to_owned());
        }
        let mut plan = Plan::of_cluster_file(&cluster.snapshots, &document, self.admin.access_key());
        self.admin.place_plan(&mut plan, &cluster.snapshots, &document).await;
        self.admin.assess_plan(&mut plan).await?;
        let is_created = |user: &String, step: &Step| {
            let key = &step.difference.key;
            key.kind == Kind::User && key.name == *user && step.obstacle.is_none()
        };
        passwords.retain(|user, _| plan.steps.iter().any(|step| is_created(user, step)));
        Ok((plan, passwords))
    }

    /// Returns the lines of the plan that need a confirmation.
    pub(super) fn risks(&self) -> impl Iterator<Item = String> {
        self.risky.values().flatten().cloned()
    }

    /// Returns what the operator has to confirm, if anything.
    pub(super) fn question(&self) -> Option<String> {
        (!self.risky.is_empty()).then(|| format!("make a risky change to {}", count(self.risky.len(), "definition")))
    }

    pub(super) async fn delete_departing_users(&mut self, out: &mut Output) -> Result<(), Error> {
        let mut departures = std::mem::take(&mut self.departures);
        self.apply(&mut departures, out).await
    }

    /// Plans again, because the brokers have changed. It asks only about a risk that the survey has not shown.
    pub(super) async fn apply_definitions(&mut self, is_confirmed: bool, out: &mut Output) -> Result<(), Error> {
        if self.declarations.document.kinds.is_empty() {
            return Ok(());
        }
        let cluster = self.await_brokers(out).await?;
        let gap = self.declarations.gap_in(&cluster);
        if let Some(gap) = &gap {
            out.warn_incomplete(format_args!("the definitions do not reach every broker ({gap}); repeat the command"));
        }
        // A broker that does not respond may have the user, whose clients would then need two passwords.
        let (mut plan, passwords) = self.plan(&cluster, /* generates_passwords */ gap.is_none()).await?;
        let is_surprise = |step: &&Step| step.risk.is_some() && !self.risky.contains_key(&step.difference.key);
        let surprises = plan.steps.iter().filter(is_surprise).map(|step| describe_step(step, &step.broker_label()));
        let surprises = Vec::from_iter(surprises);
        if !surprises.is_empty() {
            out.confirm(is_confirmed, surprises.join(" and ")).map_err(|error| {
                Error::Failed(format!("the hosts are reloaded, but the definitions are not applied: {error}"))
            })?;
        }
        self.report.passwords = passwords;
        self.apply(&mut plan, out).await
    }

    /// Reads the definitions, once the brokers that this command has added have a master.
    async fn await_brokers(&self, out: &mut Output) -> Result<ClusterDefinitions, Error> {
        let mut wait = Wait::new(if self.has_new_broker { PEERS_TIMEOUT } else { Duration::ZERO });
        loop {
            let cluster = self.fetch(&self.declarations.document.kinds_to_fetch()).await;
            let gap = match &cluster {
                Ok(cluster) => self.declarations.gap_in(cluster),
                Err(error) => Some(error.to_string()),
            };
            let Some(gap) = gap else { return cluster };
            if wait.pause(gap, out).await.is_err() {
                return cluster;
            }
        }
    }

    async fn apply(&mut self, plan: &mut Plan, out: &mut Output) -> Result<(), Error> {
        if let Some(step) = plan.steps.iter().find(|step| step.obstacle.is_some()) {
            out.warn_incomplete(describe_step(step, &step.broker_label()));
        }
        let errors = self.admin.apply_plan(plan, &|| ()).await;
        let applied = plan.steps.iter().filter(|step| step.is_applied);
        self.report.applied.extend(applied.map(|step| step.difference.key.clone()));
        match errors.first() {
            Some(error) => Err(Error::Failed(format!("{error}; fix the cause and repeat the command"))),
            None => Ok(()),
        }
    }
}

/// Returns whether all topics that start with `start` belong on brokers with `removed` prefixes, and not `kept` ones.
fn leaves_with(start: &str, removed: &[String], kept: &[String]) -> bool {
    let longest = |prefixes: &[String]| prefixes.iter().filter(|it| start.starts_with(*it)).map(String::len).max();
    longest(removed) > longest(kept) && !kept.iter().any(|prefix| prefix.starts_with(start))
}

/// Returns whether the target of a reload's step, such as `DefaultCluster_shop_1 (n1)`, is a replica of `broker`.
fn is_label_of(label: &str, broker: &Broker) -> bool {
    label.rsplit_once('_').is_some_and(|(names, _id)| names == format!("{}_{}", broker.cluster, broker.name))
}
