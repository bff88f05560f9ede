//! What a replica adds to the requests that it relays to its master.
//!
//! A request's mark is its remark, which no signature covers, so the caller's own signature stays valid. Anyone can
//! set a mark, and it may therefore only restrict a request. Only `own::OPEN_RELAY`, which needs a replica's
//! credentials, makes the master take another address for the caller's.

use std::net::{IpAddr, SocketAddr};

use super::codes::{own, request, response};
use super::command::Command;
use super::ids::BrokerIdentity;
use super::requests::Handling;

const PREFIX: &str = "forwarded for ";
const REPLAY_REMARK: &str = "replayed";
const RETURNED_FIELD: &str = "relayReturned";

/// Returns whether a slave forwards the requests with this code. They create or update topics and groups.
pub fn applies_to(code: i32) -> bool {
    Handling::of(code) == Handling::Forwarded
}

/// Marks `request` as forwarded for the client at `caller`.
pub fn mark(request: &mut Command, caller: IpAddr) {
    request.remark = Some(format!("{PREFIX}{caller}"));
}

/// Returns the address of the client for which `request` claims to be forwarded.
pub fn caller(request: &Command) -> Option<IpAddr> {
    request.remark.as_deref()?.strip_prefix(PREFIX)?.parse().ok()
}

/// Returns whether consumers divide their queues by the response to this request.
pub fn depends_on_consumer_list(code: i32) -> bool {
    matches!(code, request::GET_CONSUMER_LIST_BY_GROUP | request::QUERY_ASSIGNMENT)
}

/// Marks a heartbeat as one from before the handover. The client's groups know it, and need no rebalance. It creates no
/// group, because a missing one may have been deleted since.
pub fn mark_as_replay(heartbeat: &mut Command) {
    heartbeat.remark = Some(REPLAY_REMARK.to_owned());
}

/// Returns whether `heartbeat` has the mark that [`mark_as_replay`] sets.
pub fn is_replay(heartbeat: &Command) -> bool {
    heartbeat.remark.as_deref() == Some(REPLAY_REMARK)
}

/// Builds the request that dedicates a connection to the requests of `client`.
pub fn open_request(broker: &BrokerIdentity, client: SocketAddr) -> Command {
    let mut command = Command { code: own::OPEN_RELAY, ..Command::default() };
    command.ext.set_text("clusterName", &broker.cluster);
    command.ext.set_text("brokerName", &broker.name);
    command.ext.set("clientAddress", client);
    command
}

/// Returns the client of an [`open_request`], or `None` if the request is malformed or meant for another broker.
pub fn opened_for(request: &Command, broker: &BrokerIdentity) -> Option<SocketAddr> {
    let is_for_broker =
        request.ext.get("clusterName")? == broker.cluster && request.ext.get("brokerName")? == broker.name;
    request.ext.get("clientAddress")?.parse().ok().filter(|_| is_for_broker)
}

/// Builds the response which promises that a relayed request had no effect, so that it may be sent to the next master.
pub fn returned_response() -> Command {
    let mut command = Command { code: response::SERVICE_NOT_AVAILABLE, ..Command::default() };
    command.ext.set_text(RETURNED_FIELD, "true");
    command
}

/// Returns whether `command` is a [`returned_response`], so that its request may be sent again.
pub fn is_returned(command: &Command) -> bool {
    command.code == response::SERVICE_NOT_AVAILABLE && command.ext.get(RETURNED_FIELD).is_some()
}
