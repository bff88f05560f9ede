//! Broker names shown to operators, and lookup of the broker that an operator's request refers to.
//!
//! A member of a DLedger group has three identifiers: its member name, such as `n1`; its member number (1 for `n1`),
//! which is the id in its `BrokerIdentity`; and the broker id that clients see. That broker id is 0 for the leader,
//! and otherwise the member number plus one (2 for `n1`).

use mqcontainer_protocol::ids::{BrokerId, BrokerIdentity};
use mqcontainer_protocol::raft::MemberId;

use super::status::BrokerStatus;
use crate::container::error::Error;

/// Returns the cluster, broker name and id, followed by the member name for a member of a DLedger group.
pub(crate) fn display_name(broker: &mqcontainer_config::Broker) -> String {
    broker.log_label()
}

/// Returns the broker's member id in its DLedger group, if it has one.
pub(crate) fn dledger_member_id(broker: &mqcontainer_config::Broker) -> Option<MemberId> {
    // `me` is the number in this broker's `dLegerSelfId`.
    broker.dledger.as_ref().map(|dledger| MemberId(dledger.me))
}

/// Finds the broker that a removal request refers to. The requested id is compared with these ids, in this order:
///
/// 1. The id in the broker's configured identity.
/// 2. In Controller mode, the id that the Controller has assigned, if the configured id is 0 or less. This is needed
///    because Java's `mqadmin` refuses to send a negative id.
/// 3. In DLedger mode, the id that clients see, if this container hosts only one member of the group. With several
///    local members, an election could change which of them has that id.
///
/// # Errors
/// Returns an error if no broker in this container matches.
pub(crate) fn find_for_removal(
    requested: &BrokerIdentity,
    local_brokers: Vec<BrokerStatus>,
) -> Result<BrokerStatus, Error> {
    let is_group_member = |broker: &BrokerStatus| {
        broker.identity.cluster == requested.cluster
            && broker.identity.name == requested.name
            && broker.member.is_some()
    };
    let mut members: Vec<BrokerStatus> =
        local_brokers.iter().filter(|broker| is_group_member(broker)).cloned().collect();
    let has_assigned_id = |broker: &&BrokerStatus| {
        (&broker.identity.cluster, &broker.identity.name) == (&requested.cluster, &requested.name)
            && broker.identity.id <= BrokerId::MASTER
            && broker.controller_mode_status().is_some_and(|replica| replica.id == Some(requested.id))
    };
    let exact_match = local_brokers.iter().find(|broker| broker.identity == *requested);
    if let Some(found) = exact_match.or_else(|| local_brokers.iter().find(has_assigned_id)) {
        return Ok(found.clone());
    }
    if members.len() == 1 && members[0].id_for_clients() == requested.id {
        return Ok(members.remove(0));
    }
    let member_names: Vec<String> = members
        .iter()
        .map(|broker| format!("{} (for clients {})", broker.display_name(), broker.id_for_clients()))
        .collect();
    match member_names.is_empty() {
        true => Err(Error::NotExist),
        // This container hosts members of the group, but not the requested one.
        false => Err(Error::NotThatOne { wanted: requested.clone(), here: member_names.join(", ") }),
    }
}
