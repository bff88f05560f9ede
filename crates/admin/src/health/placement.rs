//! Where the masters are and where they could be, according to the brokers' reports.

use std::collections::BTreeSet;
use std::time::Duration;

use mqcontainer_config::advice::Advice;
use mqcontainer_config::{Peer, parse_member_number};
use mqcontainer_protocol::body::condition::Participation;
use mqcontainer_protocol::headers::placement::ReplicaFields;
use mqcontainer_protocol::ids::millis;

use super::condition::check_conditions;
use super::reachability::Links;
use super::{BrokerReport, Finding, Subject};
use crate::client::concurrently;
use crate::placement::{Group, Mode, Replica, spread};
use crate::{AdminClient, Error, ReplicaGroup, RuntimeInfo};

/// How long after an election the former master may be missing from the NameServers. It exceeds the registration's
/// `DEMOTION_DELAY`.
const REGISTRATION_WAIT: Duration = Duration::from_secs(4);

pub(super) const REGISTRATION_POLL_INTERVAL: Duration = Duration::from_millis(250);

impl AdminClient {
    /// Queries the registered replicas of the broker names that `is_wanted` selects.
    ///
    /// # Errors
    /// No NameServer responds, or a broker refuses the caller.
    #[doc(hidden)]
    pub async fn survey(&self, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<Group>, Error> {
        let reports = self.fetch_settled_reports(is_wanted).await?;
        match reports.iter().filter_map(|report| report.runtime.as_ref().err()).find(|error| error.is_denial()) {
            Some(denial) => Err(denial.clone()),
            None => Ok(surveyed_groups(&reports)),
        }
    }

    /// Like [`AdminClient::survey`] for one name, but a replica that refuses the caller counts as unknown.
    ///
    /// # Errors
    /// No NameServer responds.
    #[doc(hidden)]
    pub async fn survey_group(&self, name: &str) -> Result<Option<Group>, Error> {
        Ok(surveyed_groups(&self.fetch_settled_reports(|other| other == name).await?).pop())
    }

    /// Returns the reports of the broker names that `is_wanted` selects. Right after a handover, it waits for the former
    /// master to register as a slave, so that it does not count as down.
    async fn fetch_settled_reports(&self, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<BrokerReport>, Error> {
        let deadline = self.clock.monotonic() + REGISTRATION_WAIT;
        loop {
            let mut registered = self.replica_groups().await?;
            registered.retain(|group| is_wanted(&group.primary.name));
            let queries =
                Vec::from_iter(registered.iter().flat_map(ReplicaGroup::members).map(|it| self.fetch_report(it)));
            let reports = concurrently(queries).await;
            let is_settled = !reports.chunk_by(|a, b| a.broker.name == b.broker.name).any(may_lack_former_master);
            if is_settled || self.clock.monotonic() >= deadline {
                return Ok(reports);
            }
            tokio::time::sleep(REGISTRATION_POLL_INTERVAL).await;
        }
    }
}

/// Returns whether a broker name has just elected a master, and lacks a replica.
fn may_lack_former_master(reports: &[BrokerReport]) -> bool {
    reports.iter().any(|report| report.was_promoted_within(REGISTRATION_WAIT))
        && reports.iter().filter_map(BrokerReport::required_replicas).any(|required| required > reports.len())
}

impl BrokerReport {
    pub(super) fn replica_fields(&self) -> ReplicaFields {
        let runtime = self.runtime.as_ref().ok();
        runtime.and_then(|runtime| ReplicaFields::decode(&runtime.fields()).ok()).unwrap_or_default()
    }

    pub(super) fn was_promoted_within(&self, time: Duration) -> bool {
        self.replica_fields().millis_since_promotion.is_some_and(|age| age < millis(time))
    }

    /// Returns the numbers of the DLedger members that a key lists.
    pub(super) fn members(&self, key: &str) -> Vec<u32> {
        self.config.get(key).into_iter().flat_map(|list| list.split(';')).filter_map(parse_member_number).collect()
    }

    pub(super) fn mode(&self) -> Mode {
        if self.setting("enableDLegerCommitLog") == Some(true) {
            Mode::Dledger
        } else if self.setting("enableControllerMode") == Some(true) {
            Mode::Controller
        } else {
            Mode::MasterSlave
        }
    }

    /// Returns the member numbers in `dLegerPeers`, without the standbys.
    pub(super) fn peers(&self) -> Option<Vec<u32>> {
        let standbys = self.members("raft.standbys");
        let members = self.config.get("dLegerPeers")?.split(';').filter_map(Peer::parse).map(|peer| peer.member);
        Some(members.filter(|member| !standbys.contains(member)).collect())
    }

    /// `preferred` is the `preferredLeaderId` of the group.
    fn replica(&self, mode: Mode, preferred: &[u32], failed_link: Option<String>) -> Replica {
        let fields = self.replica_fields();
        let member = self.members("dLegerSelfId").first().copied();
        let priority = match mode {
            Mode::Dledger => (0..).zip(preferred).find(|(_, it)| Some(**it) == member).map(|(rank, _)| rank),
            Mode::Controller | Mode::MasterSlave => self.setting("brokerElectionPriority"),
        };
        Replica {
            broker: self.broker.clone(),
            id: fields.id,
            container: self.container.incarnation,
            is_running: self.runtime.as_ref().err().is_none_or(Error::is_denial),
            condition: self.condition(),
            replicas_needed: fields.replicas_needed.and_then(|needed| needed.try_into().ok()),
            peers: self.peers().unwrap_or_default(),
            priority: priority.unwrap_or(i32::MAX),
            failed_link,
        }
    }
}

/// `reports` is sorted by broker name and id, so the master's values take precedence.
fn groups(reports: &[BrokerReport]) -> Vec<Group> {
    let links = Links::of_reports(reports);
    let has_failed_link = links.has_failed_link();
    let group = |reports: &[BrokerReport]| {
        let mode =
            reports.iter().map(BrokerReport::mode).find(|mode| *mode != Mode::MasterSlave).unwrap_or(Mode::MasterSlave);
        let lists = reports.iter().map(|report| report.members("preferredLeaderId"));
        let mut lists: BTreeSet<_> = lists.filter(|list| mode == Mode::Dledger && !list.is_empty()).collect();
        let preferred = lists.pop_first().unwrap_or_default();
        let needed = reports.iter().find_map(|report| report.replica_fields().replicas_needed);
        let votes =
            |report: &&BrokerReport| report.condition().is_some_and(|it| it.participation != Participation::Excluded);
        let voters = Vec::from_iter(reports.iter().filter(votes).map(BrokerReport::host_label));
        let failed_link = |to: &BrokerReport| links.obstacle_to_move(reports[0].host_label(), to.host_label(), &voters);
        Group {
            name: reports[0].broker.name.clone(),
            mode,
            replicas: reports.iter().map(|report| report.replica(mode, &preferred, failed_link(report))).collect(),
            size: reports.iter().filter_map(BrokerReport::required_replicas).fold(reports.len(), usize::max),
            replicas_needed: needed.and_then(|needed| needed.try_into().ok()).unwrap_or(1),
            has_conflicting_preferences: !lists.is_empty(),
            has_failed_link,
        }
    };
    reports.chunk_by(|a, b| a.broker.name == b.broker.name).map(group).collect()
}

/// Returns the groups on which a stop or a handover may rely. A Java slave does not say whether it has caught up, and
/// its master does not say which link is whose, so it counts as in sync only if all links are.
fn surveyed_groups(reports: &[BrokerReport]) -> Vec<Group> {
    let mut groups = groups(reports);
    for (group, reports) in groups.iter_mut().zip(reports.chunk_by(|a, b| a.broker.name == b.broker.name)) {
        let links = reports.iter().filter_map(|it| it.replication.as_ref()).flat_map(|it| &it.ha_connection_info);
        if links.filter(|link| link.in_sync).count() + 1 >= reports.len() {
            continue;
        }
        for (replica, report) in group.replicas.iter_mut().zip(reports) {
            if let Some(slave) = replica.condition.as_mut().filter(|it| it.participation == Participation::InSync)
                && !report.runtime.as_ref().is_ok_and(RuntimeInfo::has_own_keys)
            {
                slave.participation = Participation::CatchingUp;
            }
        }
    }
    groups
}

/// Returns the addresses of the replicas that `broker elect` accepts.
pub(super) fn electable_replicas(reports: &[BrokerReport]) -> BTreeSet<String> {
    let mut addresses = BTreeSet::new();
    for group in groups(reports).iter().filter(|group| group.mode != Mode::MasterSlave) {
        let replicas = group.replicas.iter().filter(|replica| replica.id.is_some() && group.may_lead(replica).is_ok());
        addresses.extend(replicas.map(|replica| replica.broker.address.clone()));
    }
    addresses
}

/// Reports containers in maintenance, incomplete replicas, conflicting preferences and an uneven spread of the masters.
pub(super) fn check_placement(reports: &[BrokerReport]) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut seen = BTreeSet::new();
    for report in reports.iter().filter(|it| it.maintenance.is_on && seen.insert(it.container.incarnation)) {
        let port = report.container.admin_port.map(|port| format!(":{port}")).unwrap_or_default();
        let address = format!("{}{port}", report.broker.host());
        let end = match &report.cluster_host {
            _ if report.maintenance.ends_at_restart => "it restarts".to_owned(),
            Some(host) => format!("you run {}", Advice::end_maintenance_of_host_at(&host.name, &address)),
            None => format!("you run {}", Advice::end_maintenance_at(&address)),
        };
        let container = match &report.cluster_host {
            Some(host) => format!("host {}", host.name),
            None => format!("container {address}"),
        };
        let description = format!("{container} is in maintenance until {end}");
        findings.push(Finding::warning(Subject::Cluster, description));
    }
    let groups = groups(reports);
    findings.extend(groups.iter().flat_map(check_conditions));
    for Group { name, .. } in groups.iter().filter(|group| group.has_conflicting_preferences) {
        let description = format!("the members of {name} disagree on preferredLeaderId; give them all the same value");
        findings.push(Finding::suggestion(Subject::BrokerName(name.clone()), description));
    }
    if let Some(counts) = spread::uneven_counts(&groups).filter(|_| !groups.iter().any(|it| it.has_failed_link)) {
        let counts = Vec::from_iter(counts.iter().map(usize::to_string)).join(", ");
        let description =
            format!("the masters are spread unevenly over the containers ({counts}); run {}", Advice::rebalance());
        findings.push(Finding::suggestion(Subject::Cluster, description));
    }
    findings
}
