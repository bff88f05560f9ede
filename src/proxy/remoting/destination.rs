//! Whose request is it. A client that takes the Proxy for each of its brokers says so in different places, or not at all. Pure.

use std::time::Duration;

use serde::Deserialize;

use super::error_response;
use crate::protocol::codes::{request, response};
use crate::protocol::command::Command;
use crate::protocol::{json, sys_flag};

/// No answer is awaited for longer, whatever a poll asks for.
const POLL_TIME_MAX: Duration = Duration::from_secs(300);

/// Who answers a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Destination {
    /// The broker of this name.
    Broker(String),
    /// The broker of this topic, if it has just one.
    OnlyBrokerOf(String),
    /// Any broker of this topic.
    AnyBrokerOf(String),
    /// The client asks the same once for each broker of this topic.
    EachBrokerOf(String),
    /// Any broker that knows the consumers of this group.
    BrokerOfGroup(String),
    /// All brokers of the client.
    Heartbeat,
    /// All brokers that know the client.
    Unregister,
    /// A NameServer, with the Proxy's address for those of brokers.
    Route,
}

/// The fields of all bodies that say where they belong.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct RoutingFields {
    broker_name: Option<String>,
    topic: Option<String>,
    mq_set: Vec<RoutingFields>,
    subscription_data: Option<Box<RoutingFields>>,
}

/// Finds the destination, or the answer that says why there is none.
pub(super) fn resolve(command: &Command) -> Result<Destination, Box<Command>> {
    use request::*;
    let field = |name| command.ext.get(name).filter(|value| !value.is_empty()).map(str::to_owned);
    let named =
        |broker, topic| field(broker).map(Destination::Broker).or_else(|| field(topic).map(Destination::OnlyBrokerOf));
    let body = || {
        json::from_java::<RoutingFields>(&command.body.to_bytes())
            .map_err(|error| Box::new(error_response(response::SYSTEM_ERROR, error)))
    };
    let found = match command.code {
        GET_ROUTEINFO_BY_TOPIC => Some(Destination::Route),
        HEART_BEAT => Some(Destination::Heartbeat),
        UNREGISTER_CLIENT => Some(Destination::Unregister),
        SEND_MESSAGE_V2 | SEND_BATCH_MESSAGE | SEND_REPLY_MESSAGE_V2 => named("n", "b"),
        CONSUMER_SEND_MSG_BACK => named("bname", "originTopic"),
        SEND_MESSAGE | SEND_REPLY_MESSAGE | END_TRANSACTION | RECALL_MESSAGE => named("bname", "topic"),
        PULL_MESSAGE | LITE_PULL_MESSAGE | QUERY_CONSUMER_OFFSET | UPDATE_CONSUMER_OFFSET => named("bname", "topic"),
        SEARCH_OFFSET_BY_TIMESTAMP | GET_EARLIEST_MSG_STORETIME => named("bname", "topic"),
        GET_MAX_OFFSET | GET_MIN_OFFSET | VIEW_MESSAGE_BY_ID => named("bname", "topic"),
        POP_MESSAGE | ACK_MESSAGE | CHANGE_MESSAGE_INVISIBLETIME => named("bname", "topic"),
        PEEK_MESSAGE | NOTIFICATION | POLLING_INFO => named("bname", "topic"),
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
    found.ok_or_else(|| Box::new(broker_not_named()))
}

/// The answer to a request that could be for several brokers.
pub(super) fn broker_not_named() -> Command {
    let remark = "the request does not name its broker (field bname); Java's client does from 4.9.5 and 5.1.0 on";
    error_response(response::VERSION_NOT_SUPPORTED, remark)
}

/// How long a broker may hold a long poll; none for other requests.
pub(super) fn poll_time(command: &Command) -> Option<Duration> {
    let field = match command.code {
        request::PULL_MESSAGE | request::LITE_PULL_MESSAGE => "suspendTimeoutMillis",
        request::POP_MESSAGE | request::NOTIFICATION => "pollTime",
        _ => return None,
    };
    Some(Duration::from_millis(command.ext.get(field)?.parse().ok()?).min(POLL_TIME_MAX))
}

/// The same pull or pop, which a broker answers at once; none for other requests.
pub(super) fn without_waiting(command: &Command) -> Option<Command> {
    if command.code == request::POP_MESSAGE {
        let mut immediate = command.clone();
        // With its time of birth, a pop that may not wait would count as too late after half a second.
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
        use crate::protocol::requests::{Port, Requirement};
        // Of tools, and of lite consumers, which only gRPC has.
        let others = [request::RESUME_CHECK_HALF_MESSAGE, request::POP_LITE_MESSAGE, request::LITE_SUBSCRIPTION_CTL];
        for code in 0..=300_000 {
            let needs = Port::Broker.policy(code).map(|terms| terms.needs);
            let refusal = || resolve(&Command { code, ..Command::default() }).err().map(|response| response.code);
            let is_forwarded = || refusal() != Some(response::REQUEST_CODE_NOT_SUPPORTED);
            match needs {
                Some(Requirement::Nothing) => {}
                Some(Requirement::Tables | Requirement::Rewind | Requirement::Source) => {
                    assert!(!is_forwarded(), "{code}")
                }
                Some(_) => assert_eq!(is_forwarded(), !others.contains(&code), "{code}"),
                None => assert_eq!(is_forwarded(), code == request::GET_ROUTEINFO_BY_TOPIC, "{code}"),
            }
        }
    }

    #[test]
    fn pop_and_recall_requests_go_to_the_named_broker() {
        use request::*;
        let changes = [CHANGE_MESSAGE_INVISIBLETIME, RECALL_MESSAGE];
        for code in changes.into_iter().chain([PEEK_MESSAGE, NOTIFICATION, POLLING_INFO]) {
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
