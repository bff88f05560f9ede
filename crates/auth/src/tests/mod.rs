//! Tests of access control. `tests/interop/access/verdicts.rs` compares its decisions with Java's.

mod edits;
mod plain;
mod plain_forms;
mod plain_rights;
mod rights;
mod scope;
mod signature;
mod table;

use std::net::IpAddr;

use mqcontainer_protocol::command::Command;
use proptest::prelude::ProptestConfig;
use proptest::test_runner::RngSeed;

/// Returns a property test configuration with a fixed seed.
fn fixed_seed_config() -> ProptestConfig {
    ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() }
}

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// Builds a request from fields such as `topic=t queueId=0`.
fn command(code: i32, fields: &str, body: &str) -> Command {
    let mut command = Command { code, body: body.as_bytes().to_vec().into(), ..Command::default() };
    for (name, value) in fields.split(' ').filter_map(|field| field.split_once('=')) {
        command.ext.set_text(name, value);
    }
    command
}

/// Builds a request that every handler can decode, with `topic` and `group` in the header and body fields that name a
/// topic or a consumer group.
fn request_with_all_fields(code: i32, topic: &str, group: &str) -> Command {
    let numeric_fields = "queueId sysFlag bornTimestamp flag defaultTopicQueueNums queueOffset maxMsgNums commitOffset \
        suspendTimeoutMillis subVersion offset delayLevel timestamp tranStateTableOffset commitLogOffset \
        commitOrRollback maxNum beginTimestamp endTimestamp invisibleTime pollTime bornTime initMode readQueueNums \
        writeQueueNums perm index count maxMsgNum";
    let text_fields =
        "producerGroup defaultTopic msgId recallHandle clientID clientId key extraInfo topicFilterType isForce";
    let mut fields = format!("topic={topic} originTopic={topic}");
    for name in ["consumerGroup", "group", "groupName", "srcGroup", "destGroup", "compareGroup"] {
        fields += &format!(" {name}={group}");
    }
    fields.extend(numeric_fields.split(' ').chain(text_fields.split(' ')).map(|name| format!(" {name}=0")));
    let body = serde_json::json!({
        "topic": topic, "group": group, "consumerGroup": group, "groupName": group,
        "mqSet": [{"topic": topic}], "subscriptionData": {"topic": topic}, "acks": [{"t": topic, "c": group}],
        "consumerDataSet": [{"groupName": group, "subscriptionDataSet": [{"topic": topic}]}],
        "subscriptionSet": [{"topic": topic, "group": group}],
        "topicConfigList": [{"topicName": topic}], "groupConfigList": [{"groupName": group}],
        "topicList": [topic], "groupNameList": [group],
    });
    command(code, &fields, &body.to_string())
}

/// Returns the request codes that `port` serves. The ranges cover RocketMQ's ordinary codes, its POP and lite topic
/// codes, and mqcontainer's own codes.
fn served_codes(port: mqcontainer_protocol::requests::Port) -> impl Iterator<Item = i32> {
    (0..5_100).chain(200_000..200_200).chain(990_000..991_000).filter(move |code| port.policy(*code).is_some())
}
