//! Tells the replicas that were removed from the configuration from those that are down. The NameServers miss both.

use std::collections::BTreeSet;

use mqcontainer_config::Peer;

use super::BrokerReport;
use super::hosts::Listing;
use crate::brokers::host_of;
use crate::client::concurrently;
use crate::membership::Membership;
use crate::placement::Mode;
use crate::{AdminClient, Broker, Error};

impl AdminClient {
    /// Makes the NameServers forget the replicas that have left the configuration, which only a running broker can tell.
    /// A name keeps its missing replicas unless all configured ones are registered. Returns the
    /// errors of the NameServers that may still remember one.
    #[doc(hidden)]
    pub async fn forget_retired_replicas(&self) -> Vec<Error> {
        let Ok(mut membership) = self.membership(None).await else { return Vec::new() };
        let missing = membership.missing_replicas.clone();
        let others = membership.registered().filter(|broker| missing.contains_key(&broker.name));
        let reports = concurrently(others.map(|broker| self.fetch_report(broker)).collect()).await;
        let reports = Vec::from_iter(&reports);
        drop_retired_replicas(&mut membership, &reports, &self.fetch_listings(&reports).await);
        let retired = missing.values().flatten().filter(|it| !membership.missing_replicas.contains_key(&it.name));
        let requests = Vec::from_iter(retired.map(|it| self.forget_missing_replica(&it.name, &it.address)));
        concurrently(requests).await.into_iter().flatten().collect()
    }
}

/// Keeps only as many missing replicas of each broker name as its configuration has room for. Addresses only decide
/// which ones, because a replica may register under another address than the configured one.
pub(super) fn drop_retired_replicas(membership: &mut Membership, reports: &[&BrokerReport], listings: &[Listing]) {
    for (name, missing) in &mut membership.missing_replicas {
        let reports = Vec::from_iter(reports.iter().copied().filter(|report| report.broker.name == *name));
        let mut listed = Vec::from_iter(listings.iter().filter_map(|listing| listing.host.replicas.get(name)));
        // Each version of a cluster file has its own listings.
        listed.sort();
        listed.dedup();
        let members = reports.iter().filter(|report| report.mode() == Mode::Dledger);
        let lists = members.filter_map(|member| member.config.get("dLegerPeers"));
        let peers = Vec::from_iter(lists.flat_map(|list| list.split(';')).filter_map(Peer::parse));
        // A cluster file may have only the slaves of a master that runs elsewhere.
        let has_fixed_roles = reports.iter().any(|report| report.runtime.is_ok() && report.mode() == Mode::MasterSlave);
        let lacks_unlisted_master =
            has_fixed_roles && missing.iter().any(|replica| replica.id == 0 && !listed.contains(&&replica.address));
        if (listed.is_empty() && peers.is_empty()) || lacks_unlisted_master {
            continue;
        }
        let expected = reports.iter().flat_map(|report| [report.required_replicas(), report.known_replicas()]);
        let size = expected.flatten().fold(listed.len(), usize::max);
        let registered = membership.groups.iter().filter(|group| group.primary.name == *name);
        let registered = Vec::from_iter(registered.flat_map(|group| group.members()));
        let is_configured = |replica: &Broker| {
            listed.contains(&&replica.address) || peers.iter().any(|peer| host_of(&peer.address) == replica.host())
        };
        // A replica that still runs after its removal must not take the place of a configured one that is down.
        let mut vacant_hosts = BTreeSet::from_iter(missing.iter().filter(|it| is_configured(it)).map(Broker::host));
        vacant_hosts.retain(|host| registered.iter().all(|replica| replica.host() != *host));
        let room = size.saturating_sub(registered.len()).max(vacant_hosts.len());
        if missing.len() > room {
            let is_running = |replica: &Broker| reports.iter().any(|report| report.broker == *replica);
            // The sort is stable, so among equals, those that left last stay.
            missing.sort_by_key(|replica| (!is_running(replica), !is_configured(replica)));
            missing.truncate(room);
        }
    }
    membership.missing_replicas.retain(|_, missing| !missing.is_empty());
}
