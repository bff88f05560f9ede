//! Tests of what a broker refuses to create, and still creates, while its process is close to the memory limit.

use mqcontainer_env::MemoryShortage;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::properties::{self, key};

use crate::testing::messages::{bodies, broker_with_topic, send, update_topic};
use crate::testing::{TestBroker, response_parts, send_fields};

/// Sets the memory that the process uses, out of a limit of 1 GiB. More than 512 MiB counts as a shortage.
fn set_used_mib(broker: &mut TestBroker, used: u64) {
    broker.machine.core.context.memory_shortage = MemoryShortage::detect(used << 20, 1 << 30);
}

#[track_caller]
fn assert_refused(refusal: &Command) {
    let (code, remark, _) = response_parts(refusal);
    assert!(code == response::SYSTEM_ERROR && remark.contains("memory limit of 1024 MiB"), "{code}: {remark}");
}

#[test]
fn sends_create_no_topics_or_light_queues() {
    let mut broker = TestBroker::with_config("enableLmq = true\nenableMultiDispatch = true");
    broker.create_topic("t");
    update_topic(&mut broker, "parent", &[("attributes", "+message.type=LITE")]);
    // Sends to a topic, directly to an LMQ, to an LMQ that a property lists, and to a lite topic.
    let send_to_each_kind = |broker: &mut TestBroker, name: &str| {
        let dispatch_list = format!("%LMQ%listed-{name}");
        [
            broker.produce(name, 0, "a", ""),
            broker.produce(&format!("%LMQ%{name}"), 0, "a", ""),
            broker.produce("t", 0, "a", &properties::from_pairs([(key::INNER_MULTI_DISPATCH, dispatch_list.as_str())])),
            broker.produce("parent", 0, "a", &properties::from_pairs([(key::LITE_TOPIC, name)])),
        ]
    };
    assert_eq!(send_to_each_kind(&mut broker, "old").map(|response| response.code), [0; 4]);
    set_used_mib(&mut broker, 513);
    send_to_each_kind(&mut broker, "new").iter().for_each(assert_refused);
    assert_eq!(send_to_each_kind(&mut broker, "old").map(|response| response.code), [0; 4]);
    set_used_mib(&mut broker, 512);
    assert_eq!(send_to_each_kind(&mut broker, "new").map(|response| response.code), [0; 4]);
}

#[test]
fn consumers_create_no_groups() {
    let mut broker = broker_with_topic("");
    broker.create_group("old");
    set_used_mib(&mut broker, 513);
    let commit = [("consumerGroup", "new"), ("topic", "t"), ("queueId", "0"), ("commitOffset", "0")];
    assert_refused(&broker.call(request::UPDATE_CONSUMER_OFFSET, &commit, ""));
    let can_join = |broker: &mut TestBroker, group: &str| {
        assert_eq!(broker.heartbeat(1, group, &["t"]).code, 0);
        broker.machine.core.clients.consumers.get(group).is_some()
    };
    assert!(can_join(&mut broker, "old") && !can_join(&mut broker, "new"));
    let tables = &broker.machine.core.metadata;
    assert!(tables.groups.get("new").is_none() && tables.topics.get("%RETRY%new").is_none());
    set_used_mib(&mut broker, 512);
    assert!(can_join(&mut broker, "new"));
}

#[test]
fn groups_and_topics_for_retries_and_dead_letters_are_still_created() {
    let mut broker = broker_with_topic("");
    send(&mut broker, "t", "a", &[]);
    set_used_mib(&mut broker, 513);
    for (group, level) in [("retrying", "0"), ("failing", "-1")] {
        let fields = [("offset", "0"), ("group", group), ("delayLevel", level)];
        assert_eq!(broker.call(request::CONSUMER_SEND_MSG_BACK, &fields, "").code, 0);
    }
    assert!(broker.machine.core.metadata.topics.get("%RETRY%retrying").is_some());
    assert_eq!(bodies(&broker, "%DLQ%failing"), "a");
    send(&mut broker, "%RETRY%ordered", "b", &[]);
    send(&mut broker, "%DLQ%forwarded", "c", &[]);
}

#[test]
fn replies_and_listed_lite_topics_create_no_queues() {
    let mut broker = broker_with_topic("");
    set_used_mib(&mut broker, 513);
    let listing = properties::from_pairs([(key::INNER_MULTI_DISPATCH, "%LMQ%$t$new")]);
    for code in [request::SEND_MESSAGE_V2, request::SEND_REPLY_MESSAGE_V2] {
        assert_refused(&broker.call(code, &send_fields("t", "0", &listing), "a"));
    }
}
