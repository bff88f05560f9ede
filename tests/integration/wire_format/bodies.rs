//! Checks of recorded bodies: maps each request code to its body type, and verifies that the type keeps everything that
//! Java sent.

use std::fmt::Debug;

use bytes::BytesMut;
use mqcontainer_protocol::body::{connection, group, heartbeat, lock, progress, register, route, stats, topic};
use mqcontainer_protocol::codes::request as code;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::record::{self, BodyCrc};
use mqcontainer_protocol::{batch, json, properties_text};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::wire_format::golden::GoldenFrame;

/// Checks the body of `command`, which was decoded from `golden`, a frame recorded from Java RocketMQ.
pub(crate) fn check(golden: &GoldenFrame, command: &Command) {
    let body = command.body.to_bytes();
    let name = &golden.name;
    if body.is_empty() {
        return;
    }
    match golden.response {
        None => check_request(name, golden.request, &body),
        Some(_) => check_response(name, golden.request, &body),
    }
}

fn check_request(name: &str, request_code: i32, body: &[u8]) {
    match request_code {
        // The body is the raw message payload, so there is nothing to decode.
        code::SEND_MESSAGE_V2 => {}
        code::SEND_BATCH_MESSAGE => check_batch(name, body),
        code::CONSUME_MESSAGE_DIRECTLY => check_records(name, body),
        code::HEART_BEAT => check_json::<heartbeat::HeartbeatData>(name, body),
        code::LOCK_BATCH_MQ | code::UNLOCK_BATCH_MQ => check_json::<lock::LockRequest>(name, body),
        code::REGISTER_BROKER => check_json::<register::RegisterBrokerBody>(name, body),
        code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP => check_json::<group::SubscriptionGroupConfig>(name, body),
        code::UPDATE_BROKER_CONFIG | code::UPDATE_NAMESRV_CONFIG => check_properties(name, body),
        other => panic!("{name}: no body type for the request {other}"),
    }
}

fn check_response(name: &str, request_code: i32, body: &[u8]) {
    match request_code {
        code::PULL_MESSAGE | code::LITE_PULL_MESSAGE | code::QUERY_MESSAGE | code::VIEW_MESSAGE_BY_ID => {
            check_records(name, body);
        }
        code::GET_ROUTEINFO_BY_TOPIC => check_json::<route::TopicRouteData>(name, body),
        code::GET_BROKER_CLUSTER_INFO => check_json::<route::ClusterInfo>(name, body),
        code::GET_ALL_TOPIC_LIST_FROM_NAMESERVER => check_json::<topic::TopicList>(name, body),
        code::GET_TOPIC_STATS_INFO => check_json::<topic::TopicStatsTable>(name, body),
        code::GET_TOPIC_CONFIG => check_json::<topic::TopicConfigAndDetail>(name, body),
        code::QUERY_TOPIC_CONSUME_BY_WHO => check_json::<group::GroupList>(name, body),
        code::GET_CONSUMER_LIST_BY_GROUP => check_json::<heartbeat::ConsumerIdList>(name, body),
        code::LOCK_BATCH_MQ => check_json::<lock::LockResponse>(name, body),
        code::GET_CONSUMER_CONNECTION_LIST => check_json::<connection::ConsumerConnection>(name, body),
        code::GET_PRODUCER_CONNECTION_LIST => check_json::<connection::ProducerConnection>(name, body),
        code::GET_CONSUME_STATS => check_json::<progress::ConsumeStats>(name, body),
        code::INVOKE_BROKER_TO_RESET_OFFSET => check_json::<progress::ResetOffsetBody>(name, body),
        code::GET_BROKER_CONSUME_STATS => check_json::<progress::ConsumeStatsList>(name, body),
        code::VIEW_BROKER_STATS_DATA => check_json::<stats::BrokerStatsData>(name, body),
        code::GET_BROKER_RUNTIME_INFO | code::REGISTER_BROKER => check_json::<stats::KvTable>(name, body),
        code::GET_BROKER_CONFIG | code::GET_NAMESRV_CONFIG => check_properties(name, body),
        // The broker relays these bodies unchanged from the client to the admin tool, so only their JSON syntax is
        // checked.
        code::GET_CONSUMER_RUNNING_INFO | code::CONSUME_MESSAGE_DIRECTLY => check_json::<Value>(name, body),
        other => panic!("{name}: no body type for the response to {other}"),
    }
}

/// Checks that a JSON body, decoded as `T` and encoded again, has every field that Java sent, with the same value. It
/// may also have newer fields, with their defaults.
fn check_json<T: Serialize + DeserializeOwned + PartialEq + Debug>(name: &str, body: &[u8]) {
    let value: T = json::from_java(body).unwrap_or_else(|error| panic!("{name}: {error}"));
    let written = json::to_java(&value);
    assert_eq!(json::from_java::<T>(&written).unwrap(), value, "{name}");
    let (java, reencoded): (Value, Value) = (json::from_java(body).unwrap(), json::from_java(&written).unwrap());
    assert!(contains_json(&reencoded, &java), "{name}:\nJava        {java}\nmqcontainer {reencoded}");
}

fn contains_json(reencoded: &Value, java: &Value) -> bool {
    match (reencoded, java) {
        (Value::Object(reencoded), Value::Object(java)) => {
            java.iter().all(|(key, value)| reencoded.get(key).is_some_and(|reencoded| contains_json(reencoded, value)))
        }
        // Ignore the order of the elements, because Java serializes sets in arbitrary order.
        (Value::Array(reencoded), Value::Array(java)) => {
            reencoded.len() == java.len()
                && java.iter().all(|value| reencoded.iter().any(|reencoded| contains_json(reencoded, value)))
        }
        (reencoded, java) => reencoded == java,
    }
}

/// Checks a body of message records: each record decodes, its body CRC matches, and encoding it again gives the same
/// bytes.
fn check_records(name: &str, body: &[u8]) {
    let mut encoded = BytesMut::new();
    for record in record::records(body, BodyCrc::Check) {
        let view = record.unwrap_or_else(|error| panic!("{name}: {error}"));
        let start = encoded.len();
        record::encode(&view.to_new(), &mut encoded).unwrap();
        record::patch(&mut encoded[start..], view.queue_offset, view.physical_offset, view.store_timestamp);
        assert!(view.property("UNIQ_KEY").is_some(), "{name}: clients set UNIQ_KEY");
    }
    assert_eq!(encoded, body, "{name}");
}

fn check_batch(name: &str, body: &[u8]) {
    let mut encoded = BytesMut::new();
    for message in batch::messages(body) {
        let message = message.unwrap_or_else(|error| panic!("{name}: {error}"));
        batch::encode(&message, &mut encoded).unwrap();
    }
    assert_eq!(encoded, body, "{name}");
}

fn check_properties(name: &str, body: &[u8]) {
    let text = std::str::from_utf8(body).unwrap();
    let pairs = properties_text::parse(text).unwrap();
    assert!(!pairs.is_empty(), "{name}");
    let encoded = properties_text::write(pairs.iter().map(|(key, value)| (key.as_str(), value.as_str())));
    assert_eq!(properties_text::parse(&encoded), Ok(pairs), "{name}");
}
