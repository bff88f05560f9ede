//! Tells the replicas that were removed from the configuration from those that are down. The NameServers miss both.

use mqcontainer_config::Peer;

use super::Report;
use super::hosts::Listing;
use crate::Broker;
use crate::brokers::host_of;
use crate::membership::Membership;
use crate::placement::Mode;

/// Keeps only as many missing replicas of each broker name as its configuration has room for. Addresses only decide
/// which ones, because a replica may register under another address than the configured one.
pub(super) fn drop_retired_replicas(membership: &mut Membership, reports: &[&Report], listings: &[Listing]) {
    for (name, missing) in &mut membership.missing_replicas {
        let reports = Vec::from_iter(reports.iter().copied().filter(|report| report.broker.name == *name));
        let mut listed = Vec::from_iter(listings.iter().filter_map(|listing| listing.host.replicas.get(name)));
        // Each version of a cluster file has its own listings.
        listed.sort();
        listed.dedup();
        let members = reports.iter().filter(|report| report.mode() == Mode::Dledger);
        let lists = members.filter_map(|member| member.config.get("dLegerPeers"));
        let peers = Vec::from_iter(lists.flat_map(|list| list.split(';')).filter_map(Peer::parse));
        if listed.is_empty() && peers.is_empty() {
            continue;
        }
        let expected = reports.iter().flat_map(|report| [report.required_replicas(), report.known_replicas()]);
        let size = expected.flatten().fold(listed.len(), usize::max);
        let registered = membership.groups.iter().filter(|group| group.primary.name == *name);
        let room = size.saturating_sub(registered.map(|group| group.members().count()).sum());
        if missing.len() > room {
            let is_running = |replica: &Broker| reports.iter().any(|report| report.broker == *replica);
            let is_configured = |replica: &Broker| {
                listed.contains(&&replica.address) || peers.iter().any(|peer| host_of(&peer.address) == replica.host())
            };
            // The sort is stable, so among equals, those that left last stay.
            missing.sort_by_key(|replica| (!is_running(replica), !is_configured(replica)));
            missing.truncate(room);
        }
    }
    membership.missing_replicas.retain(|_, missing| !missing.is_empty());
}
