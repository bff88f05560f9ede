//! The rules that turn the reports of a cluster's servers into findings.

use std::str::FromStr;

use chrono::DateTime;
use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::body::condition::Participation;
use mqcontainer_protocol::body::controller::{ReplicaIdentity, ReplicasInfo};
use mqcontainer_protocol::headers::operations::runtime_key;
use mqcontainer_protocol::ids::Millis;
use mqcontainer_protocol::sys_flag::perm;

use super::archive::check_archive;
use super::clock::check_held_expiry;
use super::waits::describe_wait;
use super::{BrokerReport, ControllersReport, Finding, FindingKind, Subject, capacity, cluster_files};
use crate::brokers::host_of;
use crate::membership::Membership;
use crate::placement::Mode;
use crate::{Broker, Error, WritePermissions};

/// A process is reported once it uses this share of its connection limit.
const CONNECTIONS_PERCENT_MAX: i64 = 90;
/// A certificate is reported this long before it expires, as by the alert `CertificateExpiring`.
const CERTIFICATE_DAYS_MIN: i64 = 30;
/// The default of `haMaxGapNotInSync`, for a master that does not show its configuration.
const DEFAULT_GAP_BYTES_MAX: i64 = 256 << 20;

/// The next step for a NameServer or Controller that does not respond.
pub(super) const START_SERVER: &str = "Start it if it is down. Otherwise read its log, and check the network.";
const AWAIT_SLAVES: &str = "Wait while they catch up. If they do not, their /readyz says why; check the network to the \
                            master's haListenPort.";

impl BrokerReport {
    pub(super) fn setting<T: FromStr>(&self, key: &str) -> Option<T> {
        self.config.get(key)?.parse().ok()
    }

    pub(super) fn statistic<T: FromStr>(&self, key: &str) -> Option<T> {
        self.runtime.as_ref().ok()?.get(key)
    }

    pub(super) fn has_read_permission(&self) -> bool {
        self.setting("brokerPermission").is_none_or(perm::is_readable)
    }

    /// Returns the number of replicas, including the master, that the configuration or the Controller requires.
    pub(super) fn required_replicas(&self) -> Option<usize> {
        if self.mode() == Mode::Dledger {
            return Some(self.peers()?.len());
        }
        let known = self.known_replicas().filter(|_| self.mode() == Mode::Controller);
        known.max(self.setting("totalReplicas"))
    }

    /// Returns the number of replicas, including itself, that a master knows of.
    pub(super) fn known_replicas(&self) -> Option<usize> {
        self.statistic(runtime_key::SLAVES_EXPECTED).map(|slaves: usize| slaves.saturating_add(1))
    }
}

/// Checks what one NameServer has reported against the `reference` view of the cluster.
pub(super) fn check_namesrv(
    address: &str,
    view: &Result<Membership, Error>,
    reference: &Membership,
) -> Option<Finding> {
    match view {
        Err(error) => Some(server_failure(address, error)),
        Ok(view) if view.groups != reference.groups => {
            let description = format!("NameServer {address} lists other brokers than the other NameServers");
            let next_step = "If this lasts, give every broker all NameServers in namesrvAddr, and check the network.";
            Some(Finding::problem(Subject::Cluster, description).with_next_step(next_step))
        }
        Ok(_) => None,
    }
}

/// Reports a failed query to the NameServer or Controller at `address`.
fn server_failure(address: &str, error: &Error) -> Finding {
    let failed_host = matches!(error, Error::Unreachable { .. }).then(|| host_of(address).to_owned());
    let problem = Finding::problem(Subject::Cluster, error.to_string()).with_next_step(START_SERVER);
    Finding { is_outage: failed_host.is_some(), failed_host, ..problem }
}

/// Checks one broker name. `reports` is sorted by broker id, `controlled` is what its Controller knows, and
/// `waiting` are the replicas that run without being registered.
pub(super) fn check_group(
    reports: &[BrokerReport],
    controlled: Option<&ReplicasInfo>,
    waiting: &[BrokerReport],
    permissions: &WritePermissions,
) -> Vec<Finding> {
    let Some(primary) = reports.first() else { return Vec::new() };
    let mut findings = check_brokers(reports);
    findings.extend(check_writability(&primary.broker, permissions));
    findings.extend(check_replicas_exist(reports, waiting, controlled));
    findings.extend(check_replication(primary, &reports[1..]).or_else(|| check_catch_up(reports)));
    findings
}

/// Checks each broker of one name by itself.
pub(super) fn check_brokers(reports: &[BrokerReport]) -> Vec<Finding> {
    reports.iter().flat_map(check_broker).collect()
}

pub(super) fn check_broker(report: &BrokerReport) -> Vec<Finding> {
    let broker = &report.broker;
    let mut findings = Vec::from_iter(match &report.runtime {
        Err(error) if error.is_denial() => Some(Finding::not_checked(broker, error.to_string())),
        Err(error @ Error::Unreachable { .. }) => Some(Finding::outage(broker, error.to_string())),
        Err(error) => Some(Finding::problem(broker, error.to_string()).with_next_step("Read its log.")),
        Ok(_) if report.config.is_empty() => Some(Finding::not_checked(
            broker,
            format!("{broker} does not show its configuration, which names its replicas"),
        )),
        Ok(_) => None,
    });
    findings.extend(report.check_capacity().filter(|finding| !finding.is_disk_warning));
    if let Ok(runtime) = &report.runtime {
        let waits_for = runtime.0.get(runtime_key::WAITS_FOR);
        findings.extend(waits_for.map(|reason| Finding::problem(broker, describe_wait(report, reason))));
        findings.extend(check_table_sync(report));
        findings.extend(check_readability(report));
        findings.extend(check_held_expiry(report, runtime));
        let host = report.cluster_host.as_ref().map(|host| host.name.as_str());
        findings.extend(check_archive(broker, report, host, runtime));
    }
    findings
}

/// Checks that a slave gets its master's tables. A DLedger member has all later changes from its log.
fn check_table_sync(report: &BrokerReport) -> Option<Finding> {
    let reason = report.runtime.as_ref().ok()?.0.get(runtime_key::TABLE_SYNC_FAILURE)?;
    let kind = if report.mode() == Mode::Dledger { FindingKind::Warning } else { FindingKind::Problem };
    let description = format!("{report} cannot fetch the topics, groups or offsets of its master ({reason})");
    let next_step = "If it is refused, give it a super user's credentials in [security] or \
                     innerClientAuthenticationCredentials. Otherwise check the network to the master's listenPort.";
    Some(Finding::new(kind, &report.broker, description).with_next_step(next_step))
}

fn check_readability(report: &BrokerReport) -> Option<Finding> {
    (report.broker.is_master() && !report.has_read_permission()).then(|| {
        Finding::warning(&report.broker, format!("{report} has no read permission, so it refuses consumers"))
            .with_next_step("Set its brokerPermission to 6.")
    })
}

/// Checks that producers send to the broker name of `primary`, which is its master if it has one.
fn check_writability(primary: &Broker, permissions: &WritePermissions) -> Option<Finding> {
    let name = &primary.name;
    if !primary.is_master() {
        return Some(Finding::outage(primary, format!("{name} has no master, so it accepts no messages")));
    }
    let description = if permissions.is_disputed(name) {
        format!(
            "{name} is writable on only some NameServers; repeat {} or {} with all of them",
            Advice::drain(name),
            Advice::resume(name)
        )
    } else if !permissions.is_writable(name) {
        format!("{name} has no write permission, so producers avoid it; {} restores it", Advice::resume(name))
    } else {
        return None;
    };
    Some(Finding::warning(primary, description))
}

fn check_replicas_exist(
    reports: &[BrokerReport],
    waiting: &[BrokerReport],
    controlled: Option<&ReplicasInfo>,
) -> Vec<Finding> {
    let primary = &reports[0];
    let registered = reports.len();
    let broker = &primary.broker;
    let name = &broker.name;
    let dead: Vec<_> = controlled.into_iter().flat_map(all_replicas).filter(|replica| !replica.alive).collect();
    let is_more_than_registered = |count: &usize| *count > registered;
    if !dead.is_empty() {
        let describe = |ReplicaIdentity { broker_id: id, broker_address: address, .. }: &ReplicaIdentity| {
            if let Some(report) =
                reports.iter().chain(waiting).find(|it| it.broker.address == *address && it.runtime.is_ok())
            {
                let description =
                    format!("{report} is running, but the Controller has not admitted it; its /readyz says why");
                return Finding::problem(broker, description);
            }
            let description = format!(
                "replica {id} of {name} ({address}) is down; if it will not return, run {}",
                Advice::forget_replica(name, id)
            );
            Finding::outage(broker, description)
        };
        dead.into_iter().map(describe).collect()
    } else if let Some(required) = primary.required_replicas().filter(is_more_than_registered) {
        vec![Finding::outage(broker, format!("only {registered} of the {required} replicas of {name} are registered"))]
    } else if let Some(known) = primary.known_replicas().filter(is_more_than_registered) {
        // The slave may have been removed on purpose.
        let description = format!(
            "{name} has had {known} replicas since its master started, but has {registered} now; set totalReplicas to \
             the number that it needs, and run {} for a slave that will not return",
            Advice::forget_replica(name, "ID")
        );
        vec![Finding { is_outage: true, ..Finding::warning(broker, description) }]
    } else {
        Vec::new()
    }
}

/// Returns the replicas of a broker name that its Controller knows.
pub(super) fn all_replicas(controlled: &ReplicasInfo) -> impl Iterator<Item = &ReplicaIdentity> {
    controlled.in_sync_replicas.iter().chain(&controlled.not_in_sync_replicas)
}

/// Checks that a master replicates to all its registered `slaves`.
fn check_replication(
    master @ BrokerReport { broker, replication, .. }: &BrokerReport,
    slaves: &[BrokerReport],
) -> Option<Finding> {
    let replication = replication.as_ref()?;
    let links = &replication.ha_connection_info;
    // A master never calls a learner in sync, and does not say which link is whose.
    let gap_max = master.setting("haMaxGapNotInSync").unwrap_or(DEFAULT_GAP_BYTES_MAX);
    let is_learner =
        |slave: &&BrokerReport| slave.condition().is_some_and(|it| it.participation == Participation::Excluded);
    let close_links = links.iter().filter(|link| !link.in_sync && link.diff < gap_max).count();
    let learners_in_sync = slaves.iter().filter(is_learner).count().min(close_links);
    let in_sync = links.iter().filter(|link| link.in_sync).count() + learners_in_sync;
    if !replication.master {
        let problem = Finding::problem(broker, format!("{master} is registered as a master but acts as a slave"));
        Some(problem.with_next_step("Wait for the election. If this lasts, its /readyz says what it waits for."))
    } else if in_sync < slaves.len() {
        let description = format!("only {in_sync} of the {} slaves of {} are in sync", slaves.len(), broker.name);
        let responding = slaves.iter().filter(|slave| slave.runtime.is_ok()).count();
        Some(match in_sync >= responding {
            true => Finding::outage(broker, description),
            false => Finding::problem(broker, description).with_next_step(AWAIT_SLAVES),
        })
    } else {
        None
    }
}

/// Checks that the slaves have copied their master's log. The master itself counts a slave as in sync that lacks up to
/// `haMaxGapNotInSync`, which may be the whole log.
fn check_catch_up(reports: &[BrokerReport]) -> Option<Finding> {
    let (master, slaves) = reports.split_first().filter(|(primary, _)| primary.broker.is_master())?;
    // A dead master stays registered for a while, and no slave can catch up with it.
    if matches!(master.runtime, Err(Error::Unreachable { .. })) {
        return None;
    }
    let slave = slaves.iter().find(|slave| slave.statistic(runtime_key::IS_CATCHING_UP) == Some(true))?;
    let next_step = "Wait for it. If it makes no progress, its /readyz says why.";
    Some(
        Finding::problem(&slave.broker, format!("{slave} has not caught up with its master")).with_next_step(next_step),
    )
}

/// Checks one group of Controllers. `users` are the reports of the brokers that use them.
pub(super) fn check_controllers(controllers: &ControllersReport, users: &[&BrokerReport]) -> Vec<Finding> {
    // Only mqcontainer brokers say whether they reach the leader.
    let views: Vec<bool> = users.iter().filter_map(|user| user.statistic(runtime_key::REACHES_CONTROLLER)).collect();
    let is_any_reachable = controllers.unreachable.len() < controllers.count;
    let mut findings = Vec::new();
    if is_any_reachable {
        findings.extend(controllers.unreachable.iter().map(|(address, error)| server_failure(address, error)));
    }
    findings.extend(match &controllers.replicas {
        _ if !views.is_empty() && !views.contains(&true) => Some(Finding::problem(
            Subject::Cluster,
            "no broker reaches a Controller that leads, so no failover is possible; /readyz of each running Controller \
             says what it waits for and how to go on",
        )),
        Ok(_) => None,
        // A refusal shows that the Controller is running, and the brokers have reported the rest.
        Err(error) if error.is_denial() && !views.is_empty() => None,
        // The Controllers' port is often closed to clients.
        Err(error) if error.is_denial() || !is_any_reachable => Some(Finding::not_checked(
            Subject::Cluster,
            format!("the Controllers cannot be queried from here: {error}"),
        )),
        // The others may still name a leader that has failed.
        Err(error) => Some(match controllers.unreachable.iter().find(|(_, failure)| failure == error) {
            Some((address, _)) => server_failure(address, error),
            None => Finding::problem(Subject::Cluster, error.to_string()).with_next_step(
                "Start any Controller that is down. The /readyz of the others says what they wait for.",
            ),
        }),
    });
    findings
}

/// Describes what reloads have left pending. All brokers of a container report the same, so it is described once.
fn describe_pending_changes(reports: &[BrokerReport]) -> Vec<String> {
    let mut seen = std::collections::BTreeSet::new();
    let describe = |BrokerReport { broker, pending_changes, cluster_host, .. }: &BrokerReport| {
        let changes = pending_changes.as_ref()?;
        let owner = cluster_host.as_ref().map_or_else(|| broker.to_string(), |host| format!("host {}", host.name));
        seen.insert((host_of(&broker.address).to_owned(), changes.clone()))
            .then(|| format!("the container of {owner} has pending changes; {changes}"))
    };
    reports.iter().filter_map(describe).collect()
}

/// Checks the processes and disks that host the brokers.
pub(super) fn check_processes(reports: &[BrokerReport], now: Millis) -> Vec<Finding> {
    let mut warnings = describe_pending_changes(reports);
    warnings.extend(cluster_files::describe_differences(reports));
    warnings.extend(super::security::describe_security(reports));
    for BrokerReport { broker, process, .. } in reports {
        let Some(process) = process else { continue };
        if process.connections.saturating_mul(100) >= process.connection_limit.saturating_mul(CONNECTIONS_PERCENT_MAX) {
            warnings.push(format!(
                "the process of {broker} uses {} of its {} connections, and refuses new clients at the limit; raise \
                 limits.connections and the limit of open files",
                process.connections, process.connection_limit
            ));
        }
        let Some(expiry) = process.certificate_expires_at.and_then(DateTime::from_timestamp_secs) else { continue };
        let state = match Millis(expiry.timestamp_millis()).since(now) {
            ..0 => "has expired".to_owned(),
            millis if millis < CERTIFICATE_DAYS_MIN * 86_400_000 => {
                format!("expires within {CERTIFICATE_DAYS_MIN} days")
            }
            _ => continue,
        };
        warnings.push(format!("a TLS certificate of the process of {broker} {state} ({expiry}); replace its file"));
    }
    let warnings = warnings.into_iter().map(|warning| Finding::warning(Subject::Cluster, warning));
    capacity::disk_warnings(reports)
        .into_iter()
        .chain(super::sharing::exhaustion_warnings(reports))
        .chain(warnings)
        .collect()
}
