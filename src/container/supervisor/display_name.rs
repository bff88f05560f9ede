//! What people call a broker, and which one they mean. A member of a DLedger group has a name of its own (`n1`), a number in its identity (1), and
//! for clients the id of its role: 0 while it leads, else its number and one (2).

use crate::config;
use crate::protocol::ids::BrokerIdentity;
use crate::protocol::raft::MemberId;

use super::status::BrokerStatus;
use crate::container::error::Error;

/// Cluster, name and id, and of a member of a DLedger group its own name.
pub(crate) fn display_name(broker: &config::Broker) -> String {
    format_name(&broker.identity, member(broker))
}

pub(crate) fn format_name(identity: &BrokerIdentity, member: Option<MemberId>) -> String {
    member.map_or_else(|| identity.to_string(), |member| format!("{identity} ({member})"))
}

/// Which member of its DLedger group it is.
pub(crate) fn member(broker: &config::Broker) -> Option<MemberId> {
    broker.dledger.as_ref().map(|dledger| MemberId(dledger.me))
}

/// The broker that is to be removed. Of several members of one group the number counts, for their ids change with every election; the only one that
/// is here is meant by its number and by the id that clients see.
///
/// # Errors
/// None of those here is meant.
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
