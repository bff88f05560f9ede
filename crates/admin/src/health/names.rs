//! The name by which operators know a replica among those of its broker name.
//!
//! The id under which a replica registers is no such name, because an election changes it. The name is:
//!
//! | HA mode | Name |
//! |---|---|
//! | Master and slave | The `brokerId` |
//! | DLedger | The member name, such as `n1` |
//! | Controller | The host's name in the cluster file. The configured id and the Controller's id could be confused. |
//!
//! Commands also accept a replica's address, and its host if that has no other replica of the broker name.

use std::fmt;

use mqcontainer_config::Peer;
use mqcontainer_protocol::host_port::HostPort;
use mqcontainer_protocol::raft::MemberId;

use super::BrokerReport;
use super::hosts::Listing;
use super::missing::UNKNOWN_ID;
use crate::brokers::host_of;
use crate::client::concurrently;
use crate::placement::Mode;
use crate::{AdminClient, Broker, Error};

/// A replica with everything by which a command can select it.
#[derive(Clone, Debug)]
pub struct NamedReplica {
    /// The replica as the caller has described it.
    pub broker: Broker,
    /// The HA mode, if any replica of the broker name has reported its configuration.
    pub mode: Option<Mode>,
    /// The replica's name, if it has one and that is known.
    pub name: Option<String>,
    /// The name of its host in a cluster file.
    pub host_name: Option<String>,
    /// The admin port of its container.
    pub container: Option<String>,
    /// The id by which its container knows it.
    pub configured_id: Option<i64>,
}

impl NamedReplica {
    /// Returns the only one of `replicas` that `wanted` means. `broker_name` and `kind`, such as "running replica", are
    /// for the error.
    ///
    /// # Errors
    /// None or several of them match.
    pub fn select<'a>(
        replicas: &'a [NamedReplica],
        wanted: &str,
        broker_name: &str,
        kind: &str,
    ) -> Result<&'a NamedReplica, Error> {
        let all = Vec::from_iter(replicas);
        let list = |replicas: &[&NamedReplica]| Vec::from_iter(replicas.iter().map(ToString::to_string)).join(", ");
        let matching = replicas.iter().filter(|it| it.name.as_deref() == Some(wanted) || it.is_at(wanted));
        let reason = match Vec::from_iter(matching).as_slice() {
            [replica] => return Ok(replica),
            [] if all.is_empty() => format!("{broker_name} has no {kind}"),
            [] => format!("{broker_name} has no {kind} {wanted}; choose one of {}", list(&all)),
            several => format!(
                "{wanted} can mean several replicas of {broker_name}; give the address of one of {}",
                list(several)
            ),
        };
        Err(Error::Invalid(reason))
    }

    /// Returns whether `place` is the replica's address or its host: the name in the cluster file, the IP address, the
    /// DNS name, or the first part of that, which on Kubernetes is the pod's name.
    pub fn is_at(&self, place: &str) -> bool {
        let address = HostPort::split(&self.broker.address);
        let first_label = address.host().split('.').next().filter(|_| address.ip().is_none());
        [self.broker.address.as_str(), address.host(), address.host_text].contains(&place)
            || [self.host_name.as_deref(), first_label].contains(&Some(place))
    }
}

impl fmt::Display for NamedReplica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.name {
            Some(name) => write!(f, "{name} ({})", self.broker.address),
            None => f.write_str(&self.broker.address),
        }
    }
}

impl AdminClient {
    /// Finds the names of `replicas`, which have one broker name and need not run. The result has the same order.
    #[doc(hidden)]
    pub async fn name_replicas<'a>(&self, replicas: impl IntoIterator<Item = &'a Broker>) -> Vec<NamedReplica> {
        let reports = concurrently(replicas.into_iter().map(|replica| self.fetch_report(replica)).collect()).await;
        // Only the cluster file of another replica knows the host of one that is down.
        let listings = match reports.iter().any(|report| report.runtime.is_err()) {
            true => self.fetch_listings(&Vec::from_iter(&reports)).await,
            false => Vec::new(),
        };
        let named = |report: &BrokerReport| {
            let Names { mode, name, host_name } = report.names(&reports, &listings);
            NamedReplica {
                broker: report.broker.clone(),
                mode,
                name,
                host_name,
                container: report.container_address(),
                configured_id: match report.mode() {
                    Mode::Dledger => report.member().map(|member| member.0.into()),
                    // Java's examples for Controller mode have the id -1, which a container takes for 0.
                    Mode::Controller | Mode::MasterSlave => {
                        report.setting::<i64>("brokerId").map(|id| if id == -1 { 0 } else { id })
                    }
                },
            }
        };
        reports.iter().map(named).collect()
    }
}

/// The fields of the same names in a [`NamedReplica`].
pub(super) struct Names {
    pub mode: Option<Mode>,
    pub name: Option<String>,
    pub host_name: Option<String>,
}

impl BrokerReport {
    /// `replicas` are the reports of the broker name. They and the `listings` name a replica that does not respond.
    pub(super) fn names(&self, replicas: &[BrokerReport], listings: &[Listing]) -> Names {
        let broker = &self.broker;
        let mut hosts = listings.iter().map(|listing| &listing.host);
        let listed =
            hosts.find(|host| self.runtime.is_err() && host.replicas.get(&broker.name) == Some(&broker.address));
        let host_name = self.cluster_host.as_ref().map(|host| &host.name).or(listed.map(|host| &host.name)).cloned();
        let mode = group_mode(replicas.iter().chain([self]));
        let name = mode.and_then(|mode| match mode {
            Mode::MasterSlave => (broker.id != UNKNOWN_ID).then(|| broker.id.to_string()),
            Mode::Dledger if self.config.is_empty() => {
                let host = listed.map_or(broker.host(), |host| &host.address);
                silent_member_on(host, replicas).map(|member| member.to_string())
            }
            Mode::Dledger => self.member().map(|member| member.to_string()),
            Mode::Controller => host_name.clone(),
        });
        Names { mode, name, host_name }
    }

    fn member(&self) -> Option<MemberId> {
        self.members("dLegerSelfId").first().copied().map(MemberId)
    }

    pub(super) fn container_address(&self) -> Option<String> {
        self.container.admin_port.map(|port| format!("{}:{port}", self.broker.host()))
    }
}

/// Returns the only member that the `dLegerPeers` of `replicas` place on `host`, and that none of them reports to be.
fn silent_member_on(host: &str, replicas: &[BrokerReport]) -> Option<MemberId> {
    let lists = replicas.iter().filter_map(|replica| replica.config.get("dLegerPeers"));
    let peers = lists.flat_map(|list| list.split(';')).filter_map(Peer::parse);
    let members = peers.filter(|peer| host_of(&peer.address) == host).map(|peer| MemberId(peer.member));
    let mut silent = members.filter(|member| replicas.iter().all(|replica| replica.member() != Some(*member)));
    let first = silent.next()?;
    silent.all(|member| member == first).then_some(first)
}

/// During a change of the mode, the one with elections counts, because it makes the registered ids unreliable.
fn group_mode<'a>(reports: impl Iterator<Item = &'a BrokerReport>) -> Option<Mode> {
    let modes = reports.filter(|report| !report.config.is_empty()).map(BrokerReport::mode);
    modes.max_by_key(|mode| *mode != Mode::MasterSlave)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replica(name: &str, host_name: &str, address: &str) -> NamedReplica {
        NamedReplica {
            broker: Broker::from_address(address),
            mode: Some(Mode::Dledger),
            name: Some(name.to_owned()),
            host_name: Some(host_name.to_owned()),
            container: None,
            configured_id: None,
        }
    }

    #[test]
    fn a_word_selects_a_replica_only_if_it_can_mean_no_other() {
        let replicas =
            [replica("n0", "n1", "10.0.0.1:1"), replica("n1", "b", "mq-1.mq:1"), replica("n2", "c", "[::1]:1")];
        let select = |wanted| NamedReplica::select(&replicas, wanted, "d", "replica").map(ToString::to_string);
        for (wanted, index) in [("n0", 0), ("10.0.0.1", 0), ("b", 1), ("mq-1", 1), ("mq-1.mq:1", 1), ("::1", 2)] {
            assert_eq!(select(wanted).unwrap(), replicas[index].to_string(), "{wanted}");
        }
        for wanted in ["2", "10", ""] {
            let error = select(wanted).unwrap_err().to_string();
            assert!(error.ends_with("choose one of n0 (10.0.0.1:1), n1 (mq-1.mq:1), n2 ([::1]:1)"), "{error}");
        }
        let error = select("n1").unwrap_err().to_string();
        assert!(error.ends_with("give the address of one of n0 (10.0.0.1:1), n1 (mq-1.mq:1)"), "{error}");
    }
}
