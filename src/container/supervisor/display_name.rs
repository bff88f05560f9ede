//! Broker names shown to operators, and lookup of the broker that an operator's request refers to.
//!
//! A member of a DLedger group has three identifiers: its member name (`n1`), the id in its identity (1), and the
//! broker id that clients see. The last is 0 while the member is the leader, and otherwise its member number plus one
//! (2).

use crate::config;
use crate::protocol::ids::BrokerIdentity;
use crate::protocol::raft::MemberId;

use super::status::BrokerStatus;
use crate::container::error::Error;

/// Returns the cluster, broker name and id, followed by the member name for a member of a DLedger group.
pub(crate) fn display_name(broker: &config::Broker) -> String {
    format_name(&broker.identity, member(broker))
}

pub(crate) fn format_name(identity: &BrokerIdentity, member: Option<MemberId>) -> String {
    member.map_or_else(|| identity.to_string(), |member| format!("{identity} ({member})"))
}

/// Returns the broker's member id in its DLedger group, if it has one.
pub(crate) fn member(broker: &config::Broker) -> Option<MemberId> {
    broker.dledger.as_ref().map(|dledger| MemberId(dledger.me))
}

/// Finds the broker that a removal request refers to. If several members of a DLedger group run in this container, only
/// the id in their identity matches, because the ids that clients see change with every election. A single local member
/// also matches by the id that clients see.
///
/// # Errors
/// Returns an error if no broker in this container matches.
pub(crate) fn find_for_removal(wanted: &BrokerIdentity, here: Vec<BrokerStatus>) -> Result<BrokerStatus, Error> {
    let is_group_member = |broker: &BrokerStatus| {
        broker.identity.cluster == wanted.cluster && broker.identity.name == wanted.name && broker.member.is_some()
    };
    let mut members: Vec<BrokerStatus> = here.iter().filter(|broker| is_group_member(broker)).cloned().collect();
    if let Some(found) = here.into_iter().find(|broker| broker.identity == *wanted) {
        return Ok(found);
    }
    if members.len() == 1 && members[0].id_for_clients() == wanted.id {
        return Ok(members.remove(0));
    }
    let names: Vec<String> = members
        .iter()
        .map(|broker| format!("{} (for clients {})", broker.display_name(), broker.id_for_clients()))
        .collect();
    match names.is_empty() {
        true => Err(Error::NotExist),
        false => Err(Error::NotThatOne { wanted: wanted.clone(), here: names.join(", ") }),
    }
}
