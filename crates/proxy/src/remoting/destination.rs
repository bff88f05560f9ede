//! Routing of remoting requests to brokers. A client uses the Proxy's address for all of its brokers, and names the
//! intended broker in a field that depends on the request, or not at all. This module does no I/O.

use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::{json, sys_flag};
use serde::Deserialize;

use super::error_response;

/// The server or servers that handle a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Destination {
    /// The broker of this name.
    Broker(String),
    /// The only broker that has this topic. The request is rejected if several have it.
    OnlyBrokerOf(String),
    /// Any broker of this topic.
    AnyBrokerOf(String),
    /// Each broker of this topic in turn. The client sends the same request once for each broker, and the Proxy
    /// forwards each copy to the next broker.
    EachBrokerOf(String),
    /// Any broker that knows the consumers of this group.
    BrokerOfGroup(String),
    /// A heartbeat, which goes to all brokers that the client uses.
    Heartbeat,
    /// An unregistration, which goes to all brokers that know the client.
    Unregister,
    /// A NameServer, for a route query. The broker addresses in its response are replaced with the Proxy's address.
    RouteQuery,
}

/// The fields that identify the destination, across all types of request body.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct RoutingFields {
    broker_name: Option<String>,
    topic: Option<String>,
    /// The message queues of a request to lock or unlock queues.
    mq_set: Vec<RoutingFields>,
    subscription_data: Option<Box<RoutingFields>>,
}

/// Returns the destination of a request, or the error response to send if it has none.
pub(super) fn resolve(command: &Command) -> Result<Destination, Box<Command>> {
    use request::*;
    let field = |name| command.ext.get(name).filter(|value| !value.is_empty()).map(str::to_owned);
    // Takes the names of two header fields: the one with the broker name, and the one with the topic to fall back on.
    let from_header_fields = |broker_field, topic_field| {
        field(broker_field).map(Destination::Broker).or_else(|| field(topic_field).map(Destination::OnlyBrokerOf))
    };
    let body = || {
        json::from_request::<RoutingFields>(&command.body.to_bytes())
            .map_err(|error| Box::new(error_response(response::SYSTEM_ERROR, error)))
    };
    let destination = match command.code {
        GET_ROUTEINFO_BY_TOPIC => Some(Destination::RouteQuery),
        HEART_BEAT => Some(Destination::Heartbeat),
        UNREGISTER_CLIENT => Some(Destination::Unregister),
        // Version 2 headers have one-letter field names: `n` is the broker name and `b` the topic.
        SEND_MESSAGE_V2 | SEND_BATCH_MESSAGE | SEND_REPLY_MESSAGE_V2 => from_header_fields("n", "b"),
        CONSUMER_SEND_MSG_BACK => from_header_fields("bname", "originTopic"),
        SEND_MESSAGE | SEND_REPLY_MESSAGE | END_TRANSACTION | RECALL_MESSAGE => from_header_fields("bname", "topic"),
        PULL_MESSAGE | LITE_PULL_MESSAGE | QUERY_CONSUMER_OFFSET | UPDATE_CONSUMER_OFFSET => {
            from_header_fields("bname", "topic")
        }
        SEARCH_OFFSET_BY_TIMESTAMP | GET_EARLIEST_MSG_STORETIME => from_header_fields("bname", "topic"),
        GET_MAX_OFFSET | GET_MIN_OFFSET | VIEW_MESSAGE_BY_ID => from_header_fields("bname", "topic"),
        POP_MESSAGE | ACK_MESSAGE | CHANGE_MESSAGE_INVISIBLETIME => from_header_fields("bname", "topic"),
        PEEK_MESSAGE | NOTIFICATION | POLLING_INFO => from_header_fields("bname", "topic"),
        BATCH_ACK_MESSAGE => body()?.broker_name.map(Destination::Broker),
        LOCK_BATCH_MQ | UNLOCK_BATCH_MQ => {
            body()?.mq_set.pop().and_then(|queue| queue.broker_name).map(Destination::Broker)
        }
        QUERY_ASSIGNMENT => body()?.topic.map(Destination::AnyBrokerOf),
        CHECK_CLIENT_CONFIG => body()?.subscription_data.and_then(|fields| fields.topic).map(Destination::AnyBrokerOf),
        QUERY_MESSAGE => field("topic").map(Destination::EachBrokerOf),
        GET_CONSUMER_LIST_BY_GROUP | GET_CONSUMER_CONNECTION_LIST => {
            field("consumerGroup").map(Destination::BrokerOfGroup)
        }
        code => {
            let remark = format!("request type {code} not supported by a Proxy; give tools a NameServer's address");
            return Err(Box::new(error_response(response::REQUEST_CODE_NOT_SUPPORTED, remark)));
        }
    };
    destination.ok_or_else(|| Box::new(broker_not_named()))
}

/// Returns the error response for a request that does not say which of several brokers it is for.
pub(super) fn broker_not_named() -> Command {
    let remark = "the request does not name its broker (field bname); Java's client does from 4.9.5 and 5.1.0 on";
    error_response(response::VERSION_NOT_SUPPORTED, remark)
}

/// Returns a copy of a pull or pop request with long polling switched off, so that the broker responds immediately.
/// Returns `None` for other requests.
pub(super) fn to_immediate_poll(command: &Command) -> Option<Command> {
    if command.code == request::POP_MESSAGE {
        let mut immediate = command.clone();
        // A broker rejects a pop that arrives more than half a second after `bornTime + pollTime`. Clearing `bornTime`
        // along with `pollTime` disables that check.
        ["pollTime", "bornTime"].iter().for_each(|name| immediate.ext.set_number(name, 0));
        return Some(immediate);
    }
    let flags: i32 = command.ext.get("sysFlag")?.parse().ok()?;
    let mut immediate = command.clone();
    immediate.ext.set_number("sysFlag", flags & !sys_flag::pull::SUSPEND);
    matches!(command.code, request::PULL_MESSAGE | request::LITE_PULL_MESSAGE).then_some(immediate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn producer_and_consumer_requests_are_forwarded() {
        use mqcontainer_protocol::requests::{Port, Requirement};
        // These requests are not forwarded. They come from admin tools or from lite consumers, which exist only in
        // gRPC.
        let not_forwarded =
            [request::RESUME_CHECK_HALF_MESSAGE, request::POP_LITE_MESSAGE, request::LITE_SUBSCRIPTION_CTL];
        for code in 0..=300_000 {
            let broker_requirement = Port::Broker.policy(code).map(|policy| policy.needs);
            let refusal = || resolve(&Command { code, ..Command::default() }).err().map(|response| response.code);
            let is_forwarded = || refusal() != Some(response::REQUEST_CODE_NOT_SUPPORTED);
            match broker_requirement {
                // Both client and admin requests can have this requirement, so it does not decide forwarding.
                Some(Requirement::Nothing) => {}
                // These are metadata changes, offset resets and metadata replication.
                Some(Requirement::Tables | Requirement::Rewind | Requirement::Source) => {
                    assert!(!is_forwarded(), "{code}")
                }
                Some(_) => assert_eq!(is_forwarded(), !not_forwarded.contains(&code), "{code}"),
                None => assert_eq!(is_forwarded(), code == request::GET_ROUTEINFO_BY_TOPIC, "{code}"),
            }
        }
    }

    #[test]
    fn pop_and_recall_requests_go_to_the_named_broker() {
        use request::*;
        let write_codes = [CHANGE_MESSAGE_INVISIBLETIME, RECALL_MESSAGE];
        for code in write_codes.into_iter().chain([PEEK_MESSAGE, NOTIFICATION, POLLING_INFO]) {
            let mut command = Command { code, ..Command::default() };
            command.ext.set("topic", "T");
            assert!(matches!(resolve(&command), Ok(Destination::OnlyBrokerOf(topic)) if topic == "T"), "{code}");
            command.ext.set("bname", "b");
            assert!(matches!(resolve(&command), Ok(Destination::Broker(name)) if name == "b"), "{code}");
        }
        let body = br#"{"acks":[],"brokerName":"b"}"#.to_vec().into();
        let acks = Command { code: BATCH_ACK_MESSAGE, body, ..Command::default() };
        assert!(matches!(resolve(&acks), Ok(Destination::Broker(name)) if name == "b"));
    }
}
