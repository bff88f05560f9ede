//! The check that a rotation, a stage of `[security]` or a new certificate has reached every host.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::body::security::SecurityState;

use super::BrokerReport;

/// The states of the hosts of one cluster, by host name.
type Hosts<'a> = BTreeMap<&'a str, &'a SecurityState>;

/// A second secret, which is accepted during a rotation.
struct Alternate {
    description: &'static str,
    is_accepted: fn(&SecurityState) -> bool,
}

const ALTERNATES: [Alternate; 2] = [
    Alternate {
        description: "a second secret of the container (container.alternate)",
        is_accepted: |state| state.has_alternate_secret,
    },
    Alternate {
        description: "a second HTTP password (monitor.alternate)",
        is_accepted: |state| state.has_alternate_http_password,
    },
];

/// Describes the differences between the hosts of each cluster file, and every unfinished rotation.
pub(super) fn describe_security(reports: &[BrokerReport]) -> BTreeSet<String> {
    let mut by_cluster: BTreeMap<(&str, bool), Hosts<'_>> = BTreeMap::new();
    for BrokerReport { broker, cluster_host, security, .. } in reports {
        let name = cluster_host.as_ref().map_or(broker.address.as_str(), |host| host.name.as_str());
        let hosts = by_cluster.entry((broker.cluster.as_str(), cluster_host.is_some())).or_default();
        hosts.extend(security.as_ref().map(|state| (name, state)));
    }
    let mut warnings = BTreeSet::new();
    for ((_, has_cluster_file), hosts) in &by_cluster {
        // Containers with ordinary files may differ on purpose.
        if *has_cluster_file {
            warnings.extend(describe_missed_hosts(hosts));
        }
        for Alternate { description, is_accepted } in ALTERNATES {
            let accepting = names_with(hosts, is_accepted);
            if !accepting.is_empty() && (accepting.len() == hosts.len() || !has_cluster_file) {
                warnings.insert(format!(
                    "{description} is accepted on {}; finish the rotation as in docs/security/rotation.md",
                    accepting.join(", ")
                ));
            }
        }
    }
    warnings
}

/// Describes each change of the secrets, the certificates or the stage that has not reached all `hosts`.
pub fn describe_missed_hosts(hosts: &BTreeMap<&str, &SecurityState>) -> Vec<String> {
    let restart = Advice::restart_hosts();
    let remedy = format!("copy your directory of secrets to every host, including deletions, and run {restart}");
    let mut warnings = Vec::new();
    for Alternate { description, is_accepted } in ALTERNATES {
        let accepting = names_with(hosts, is_accepted);
        if (1..hosts.len()).contains(&accepting.len()) {
            let names = accepting.join(", ");
            warnings.push(format!("a rotation has missed a host: {description} is accepted only on {names}; {remedy}"));
        }
    }
    let stages = group_by(hosts, |state| Some(state.stage.as_deref().unwrap_or("none")));
    if stages.len() > 1 {
        let stages = Vec::from_iter(stages.iter().map(|(stage, names)| format!("{stage} on {}", names.join(", "))));
        warnings.push(format!(
            "the hosts' stages of [security] differ ({}); give every host the same settings, and run {restart}",
            stages.join("; ")
        ));
    }
    let trust_files = group_by(hosts, |state| state.trust_digest.as_deref());
    let certificates = group_by(hosts, |state| state.shared_certificate.as_ref().map(|it| it.digest.as_str()));
    for (files, groups) in [("trust files (ca.crt)", trust_files), ("certificates (server.crt)", certificates)] {
        if groups.len() > 1 {
            let versions = BTreeSet::from_iter(groups.values().map(|names| names.join(", ")));
            let versions = Vec::from_iter(versions).join(", and another on ");
            warnings.push(format!("the hosts' {files} differ: one version is in use on {versions}; {remedy}"));
        }
    }
    warnings.extend(hosts.iter().filter_map(|(name, state)| {
        let address = state.shared_certificate.as_ref()?.missing_address.as_ref()?;
        Some(format!(
            "the certificate of host {name} does not name its address {address}, so Prometheus and other clients that \
             verify host names cannot connect; renew the certificate for all hosts as in docs/security/rotation.md"
        ))
    }));
    warnings
}

fn names_with<'a>(hosts: &Hosts<'a>, is_wanted: fn(&SecurityState) -> bool) -> Vec<&'a str> {
    hosts.iter().filter(|(_, state)| is_wanted(state)).map(|(name, _)| *name).collect()
}

/// Returns the host names for each value. Hosts without a value do not count.
fn group_by<'a>(hosts: &Hosts<'a>, value: fn(&SecurityState) -> Option<&str>) -> BTreeMap<&'a str, Vec<&'a str>> {
    let mut groups: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (name, state) in hosts {
        if let Some(value) = value(state) {
            groups.entry(value).or_default().push(name);
        }
    }
    groups
}
