//! Reports for whom the broker waits, and handles GIVE_UP.

use mqcontainer_protocol::body::waits::{Awaited, GiveUpRequest};
use mqcontainer_protocol::command::Command;

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::basics::request::ok_json;
use crate::features::ha::HaState;
use crate::features::transactions::Transactions;
use crate::handlers::ha::repair::decode;

/// Maximum number of producer groups in a report.
const REPORTED_GROUPS_MAX: usize = 32;

pub(crate) fn awaited(ha: &HaState, transactions: &Transactions, context: &BrokerContext) -> Awaited {
    let groups = transactions.awaited_groups().take(REPORTED_GROUPS_MAX);
    Awaited {
        replicas: ha.awaited_replicas(context),
        producer_groups: groups.map(|(group, count)| (group.to_owned(), count)).collect(),
    }
}

/// Handles GIVE_UP.
pub(crate) fn give_up(
    ha: &mut HaState,
    transactions: &mut Transactions,
    context: &BrokerContext,
    command: &Command,
) -> Result<Command, Error> {
    let GiveUpRequest { broker_name, producer_group } = decode(command)?;
    if broker_name != context.identity.name {
        return Err(Error::InvalidParameter { reason: format!("this is a replica of {}", context.identity.name) });
    }
    let mut given_up = Awaited::default();
    match producer_group {
        Some(group) => {
            let count = transactions.give_up_group(context, &group);
            given_up.producer_groups.extend((count > 0).then_some((group, count)));
        }
        None => given_up.replicas = ha.give_up_replicas(context),
    }
    if given_up != Awaited::default() {
        tracing::warn!(broker = %context.label, ?given_up, "no longer waiting, at an operator's request");
    }
    Ok(ok_json(&given_up))
}
