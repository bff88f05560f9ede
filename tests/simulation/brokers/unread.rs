//! What a master that is short of space keeps if `cleanFileForciblyEnable` is not set, and the expiry of delayed messages.

use mqcontainer_broker::FetchedTable;
use mqcontainer_broker::messages::event::Event;
use mqcontainer_broker::tables::offsets::ConsumerOffsets;
use mqcontainer_protocol::codes::{own, request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::pop::{PopResponse, init_mode};
use mqcontainer_protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::pop::Receipts;
use mqcontainer_protocol::record::{BodyCrc, records};
use mqcontainer_protocol::topic_name;
use mqcontainer_store::{ReadMode, StoreLimit};
use serde_json::{Value, json};

use crate::brokers::pops::consumers::command;
use crate::brokers::timers::broker::{Broker, DELETES_UNREAD, TOPIC};
use crate::disk::Crash;

/// Disk size, equal to 64 commit log files.
const DISK_BYTES: usize = 2 << 20;
const HOUR_MILLIS: i64 = 3_600_000;
/// The delay level of a send-back that asks for a dead letter.
const DEAD_LETTER: i32 = -1;

#[track_caller]
fn call(broker: &mut Broker, command: Command) -> Command {
    broker.push_command(command);
    let response = broker.last_response();
    assert_eq!(response.code, response::SUCCESS, "{response:?}");
    response
}

fn with_body(code: i32, body: &Value) -> Command {
    Command { code, body: body.to_string().into_bytes().into(), ..Command::default() }
}

fn create_group(broker: &mut Broker, group: &str, attributes: &Value) {
    let config = json!({ "groupName": group, "attributes": attributes });
    call(broker, with_body(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &config));
}

fn create_topic(broker: &mut Broker, topic: &str, attributes: &str) {
    let queues = [("readQueueNums", "1"), ("writeQueueNums", "1"), ("perm", "6"), ("topicFilterType", "SINGLE_TAG")];
    let fields = [&[("topic", topic), ("attributes", attributes)], &queues[..]].concat();
    assert_eq!(broker.call(request::UPDATE_AND_CREATE_TOPIC, &fields).code, response::SUCCESS);
}

fn subscribe(broker: &mut Broker, group: &str, model: &str) {
    let subscriptions = json!([{ "topic": TOPIC, "subString": "*" }]);
    let consumer = json!({ "groupName": group, "messageModel": model, "subscriptionDataSet": subscriptions });
    call(broker, with_body(request::HEART_BEAT, &json!({ "clientID": "c", "consumerDataSet": [consumer] })));
}

fn commit(broker: &mut Broker, group: &str, topic: &str, offset: i64) {
    let mut commit = command(request::UPDATE_CONSUMER_OFFSET, &[("queueId", &0), ("commitOffset", &offset)]);
    commit.ext.set("consumerGroup", group);
    commit.ext.set("topic", topic);
    broker.push_command(commit.clone());
    if broker.last_response().code != response::SUCCESS {
        create_group(broker, group, &json!({}));
        call(broker, commit);
    }
}

/// Commits the end of a topic's queue, if it has messages.
pub(super) fn consume(broker: &mut Broker, group: &str, topic: &str) {
    let end = broker.view().queue_range(topic, QueueId(0)).max.0;
    if end > 0 {
        commit(broker, group, topic, end);
    }
}

fn purge(broker: &mut Broker, topic: &str) {
    call(broker, command(own::PURGE_TOPIC, &[("topic", &topic), ("bytesToKeep", &0)]));
}

/// Sends the first message of `TOPIC` that the log has back for the group `g`.
fn send_back(broker: &mut Broker, delay_level: i32) {
    let view = broker.view();
    let first = view.queue_range(TOPIC, QueueId(0)).min;
    let position = view.queue_entry(TOPIC, QueueId(0), first, ReadMode::Blocking).unwrap().unwrap().physical_offset;
    let mut send_back =
        command(request::CONSUMER_SEND_MSG_BACK, &[("offset", &position), ("delayLevel", &delay_level)]);
    send_back.ext.set("group", "g");
    call(broker, send_back);
}

/// Returns a broker with one message in `TOPIC`.
fn with_message(config_lines: &str) -> Broker {
    let mut broker = Broker::new(0, &format!("flushDiskType = \"SYNC_FLUSH\"\n{config_lines}"));
    assert_eq!(broker.send("first", &[]).code, response::SUCCESS);
    broker
}

/// Adds two files of consumed messages, and lets the disk pass `diskSpaceCleanForciblyRatio`.
fn run_short_of_space(broker: &mut Broker) {
    (0..4).for_each(|_| broker.fill_commit_log_file());
    consume(broker, "g", "other");
    broker.disk.set_used_ratio(Some(0.88));
}

/// Waits for some disk usage checks, and returns whether the first file is gone.
fn has_cleaned(broker: &mut Broker) -> bool {
    broker.advance(30_000);
    broker.view().log_range().0.0 > 0
}

#[track_caller]
fn assert_held(broker: &mut Broker, topic: &str, group: Option<&str>) {
    assert!(!has_cleaned(broker));
    let holder = broker.view().space_holder().expect("the broker should name who holds the space");
    assert_eq!((&*holder.topic, holder.group.as_deref()), (topic, group));
}

#[track_caller]
fn assert_freed(broker: &mut Broker) {
    assert!(has_cleaned(broker), "{:?}", broker.view().space_holder());
    assert_eq!(broker.view().space_holder(), None);
    assert_eq!(broker.view().reported_findings().unexpired_files_deleted, 0, "nothing was lost");
}

/// Sends messages to `TOPIC` until one is refused, and returns the reason. `on_sent` runs after each of the others.
fn send_until_refused(broker: &mut Broker, mut on_sent: impl FnMut(&mut Broker)) -> Option<String> {
    (0..DISK_BYTES / 3_000).find_map(|number| {
        let response = broker.send(&format!("{number:0>1500}"), &[]);
        on_sent(broker);
        response.remark.filter(|_| response.code != response::SUCCESS).map(|remark| remark.to_string())
    })
}

#[test]
fn only_the_deletion_of_unread_files_can_make_consumers_wait() {
    for (config_lines, may_wait) in [("", false), (DELETES_UNREAD, true)] {
        let broker = &mut with_message(config_lines);
        consume(broker, "g", TOPIC);
        run_short_of_space(broker);
        assert!(has_cleaned(broker));
        let view = broker.view();
        view.set_skippable_end(PhysicalOffset(0));
        assert!(view.has_deleted_old_messages());
        assert_eq!(view.awaits_old_messages(), may_wait);
    }
}

#[test]
fn a_file_stays_until_every_group_has_consumed_it() {
    let broker = &mut with_message("");
    run_short_of_space(broker);
    assert_held(broker, TOPIC, None);
    consume(broker, "TOOLS_CONSUMER", TOPIC);
    assert_held(broker, TOPIC, None);
    commit(broker, "slow", TOPIC, 0);
    consume(broker, "fast", TOPIC);
    assert_held(broker, TOPIC, Some("slow"));
    subscribe(broker, "new", "CLUSTERING");
    consume(broker, "slow", TOPIC);
    assert_held(broker, TOPIC, Some("new"));
    call(broker, command(request::DELETE_SUBSCRIPTIONGROUP, &[("groupName", &"new"), ("cleanOffset", &true)]));
    assert_freed(broker);
}

#[test]
fn an_explicit_setting_ignores_consumers() {
    for (setting, is_consumed) in [(DELETES_UNREAD, false), ("cleanFileForciblyEnable = false", true)] {
        let broker = &mut with_message(setting);
        commit(broker, "g", TOPIC, is_consumed.into());
        run_short_of_space(broker);
        assert_eq!((has_cleaned(broker), broker.view().space_holder()), (!is_consumed, None), "{setting}");
    }
}

#[test]
fn unread_messages_still_expire() {
    let broker = &mut with_message("fileReservedTime = 1");
    run_short_of_space(broker);
    assert_held(broker, TOPIC, None);
    broker.crash(Crash::Process, 2 * HOUR_MILLIS);
    assert_freed(broker);
}

#[test]
fn a_broadcasting_group_holds_its_topic_across_a_restart() {
    let broker = &mut with_message("");
    consume(broker, "g", TOPIC);
    subscribe(broker, "caches", "BROADCASTING");
    broker.advance(30_000);
    broker.crash(Crash::Process, 0);
    run_short_of_space(broker);
    assert_held(broker, TOPIC, Some("caches"));
    subscribe(broker, "caches", "BROADCASTING");
    assert_held(broker, TOPIC, Some("caches"));
    assert!(broker.view().space_holder().unwrap().is_broadcasting);
    purge(broker, TOPIC);
    assert_freed(broker);
}

#[test]
fn retries_and_dead_letters_are_unread() {
    let broker = &mut with_message("");
    [1, DEAD_LETTER].into_iter().for_each(|level| send_back(broker, level));
    consume(broker, "g", TOPIC);
    broker.advance(2_000);
    run_short_of_space(broker);
    assert_held(broker, "%DLQ%g", None);
    // This is how `dlq resend` records its progress.
    consume(broker, "TOOLS_CONSUMER", "%DLQ%g");
    assert_held(broker, "%RETRY%g", Some("g"));
    consume(broker, "g", "%RETRY%g");
    assert_freed(broker);
}

#[test]
fn an_unacknowledged_pop_outlasts_forced_cleaning() {
    let broker = &mut with_message("");
    let pop = |broker: &mut Broker| {
        let mut pop =
            command(request::POP_MESSAGE, &[("queueId", &-1), ("maxMsgNums", &9), ("invisibleTime", &600_000)]);
        pop.ext.set("consumerGroup", "g");
        pop.ext.set("topic", TOPIC);
        broker.push_command(pop);
        records(&broker.last_response().body.to_bytes(), BodyCrc::Check).count()
    };
    assert_eq!(pop(broker), 1);
    run_short_of_space(broker);
    broker.advance(700_000);
    assert_eq!(pop(broker), 1);
}

#[test]
fn lite_topics_are_judged_instead_of_their_parent() {
    let broker = &mut Broker::new(0, "flushDiskType = \"SYNC_FLUSH\"");
    create_topic(broker, "chat", "+message.type=LITE");
    create_group(broker, "gateways", &json!({ "+lite.bind.topic": "chat" }));
    broker.push_message("chat", "hello", &[("__LITE_TOPIC", "ann")]);
    run_short_of_space(broker);
    assert_held(broker, "chat", None);
    let change = json!({
        "action": "PARTIAL_ADD", "clientId": "c", "group": "gateways", "topic": "chat", "liteTopicSet": ["ann"]
    });
    call(broker, with_body(request::LITE_SUBSCRIPTION_CTL, &json!({ "subscriptionSet": [change] })));
    assert_held(broker, "chat", Some("gateways"));
    create_group(broker, "all", &json!({ "+lite.bind.topic": "chat", "+lite.sub.wildcard": "true" }));
    let skip = |broker: &mut Broker, group: &str| {
        let mut reset = command(request::INVOKE_BROKER_TO_RESET_OFFSET, &[("timestamp", &-1), ("isForce", &true)]);
        reset.ext.set("topic", "chat");
        reset.ext.set("group", group);
        call(broker, reset);
    };
    skip(broker, "gateways");
    assert_held(broker, "chat", Some("all"));
    skip(broker, "all");
    assert_freed(broker);
}

#[test]
fn a_light_message_queue_is_unread_although_its_topic_is_consumed() {
    let broker = &mut with_message("enableLmq = true\nenableMultiDispatch = true");
    broker.send("second", &[("INNER_MULTI_DISPATCH", "%LMQ%a")]);
    consume(broker, "g", TOPIC);
    run_short_of_space(broker);
    assert_held(broker, "%LMQ%a", None);
    consume(broker, "g", "%LMQ%a");
    assert_freed(broker);
}

#[test]
fn traces_and_archived_topics_hold_nothing() {
    let broker = &mut with_message("traceTopicEnable = true\nfileReservedTime = 1");
    broker.push_message(topic_name::TRACE, "trace", &[]);
    assert_eq!(broker.last_response().code, response::SUCCESS);
    create_topic(broker, TOPIC, "+retention.ms=86400000");
    run_short_of_space(broker);
    assert_freed(broker);
    assert!(broker.view().is_archived(TOPIC, QueueId(0), QueueOffset(0)));
}

#[test]
fn a_slave_waits_for_the_offsets_of_its_master() {
    let broker = &mut with_message("");
    consume(broker, "g", TOPIC);
    run_short_of_space(broker);
    broker.disk.set_used_ratio(None);
    broker.advance(30_000);
    broker.disk.set_used_ratio(Some(0.88));
    broker.restart_with("brokerRole = \"SLAVE\"\nbrokerId = 1");
    assert!(!has_cleaned(broker), "the group may have been rewound meanwhile");
    let fetch = |broker: &mut Broker, offset: i64| {
        let table = json!({ "offsetTable": { "T@g": { "0": offset }, "other@g": { "0": 24 } } });
        let offsets = ConsumerOffsets::from_json(table.to_string().as_bytes()).unwrap();
        broker.push_event(Event::MetadataFetched(FetchedTable::ConsumerOffsets(Box::new(offsets))));
    };
    fetch(broker, 0);
    assert_held(broker, TOPIC, Some("g"));
    fetch(broker, 1);
    assert_freed(broker);
}

#[test]
fn a_full_disk_refuses_sends_until_the_group_catches_up() {
    let broker = &mut with_message("");
    broker.disk.set_size(DISK_BYTES);
    broker.advance(10_000);
    commit(broker, "g", TOPIC, 0);
    let mut warned_at_bytes = None;
    let reason = send_until_refused(broker, |broker| {
        warned_at_bytes = warned_at_bytes.or(broker.view().space_holder().map(|_| broker.disk.used_bytes()));
    });
    assert!(reason.unwrap().contains("diskSpaceWarningLevelRatio"));
    assert!((75..80).contains(&(100 * warned_at_bytes.unwrap() / DISK_BYTES)), "{warned_at_bytes:?}");
    assert_held(broker, TOPIC, Some("g"));

    [1, DEAD_LETTER].into_iter().for_each(|level| send_back(broker, level));
    broker.advance(2_000);
    assert_eq!(broker.view().queue_range("%RETRY%g", QueueId(0)).max.0, 1);
    commit(broker, "g", TOPIC, 100);
    assert!(has_cleaned(broker) && broker.view().queue_range(TOPIC, QueueId(0)).min.0 <= 100);
    assert_eq!(broker.send("again", &[]).code, response::SUCCESS);
}

/// gRPC clients consume with these requests.
#[test]
fn pops_and_acknowledgements_free_a_full_disk() {
    let broker = &mut with_message("");
    broker.disk.set_size(DISK_BYTES);
    broker.advance(10_000);
    assert!(send_until_refused(broker, |_| {}).unwrap().contains("diskSpaceWarningLevelRatio"));
    assert_held(broker, TOPIC, None);
    let of_group = |mut command: Command| {
        command.ext.set("consumerGroup", "g");
        command.ext.set("topic", TOPIC);
        command
    };
    for _ in 0..5 {
        let mut pop = command(request::POP_MESSAGE, &[("queueId", &0), ("maxMsgNums", &16), ("invisibleTime", &9_000)]);
        pop.ext.set("initMode", init_mode::MIN);
        let popped = call(broker, of_group(pop));
        let header = PopResponse::decode(&popped.ext).unwrap();
        let receipts = Receipts::read(&header, "b").unwrap();
        for record in records(&popped.body.to_bytes(), BodyCrc::Check).map(Result::unwrap) {
            let handle = receipts.handle(TOPIC, record.queue_id, record.queue_offset).unwrap();
            let mut ack = command(request::ACK_MESSAGE, &[("queueId", &0), ("offset", &record.queue_offset)]);
            ack.ext.set("extraInfo", handle);
            call(broker, of_group(ack));
        }
    }
    assert!(has_cleaned(broker) && broker.view().queue_range(TOPIC, QueueId(0)).min.0 <= 80);
    assert_eq!(broker.send("again", &[]).code, response::SUCCESS);
}

#[test]
fn only_consumed_messages_may_use_the_share_of_a_neighbor() {
    let broker = &mut with_message("replicasPerDiskPartition = 2");
    broker.disk.set_size(DISK_BYTES);
    broker.advance(10_000);
    let reason = send_until_refused(broker, |_| {});
    assert!(reason.unwrap().contains("unread messages have filled this broker's share"));
    assert_held(broker, TOPIC, None);
    let view = broker.view();
    assert!(view.usage().log_bytes.unsigned_abs().abs_diff(view.usage().share.share_bytes) < 4_000);
    assert!(view.reached_limit() == Some(StoreLimit::Share) && view.has_disk_space(), "it must not cause a failover");
    send_back(broker, 1);

    broker.advance(2_000);
    [TOPIC, "%RETRY%g"].into_iter().for_each(|topic| consume(broker, "g", topic));
    broker.advance(2_000);
    assert_eq!(send_until_refused(broker, |broker| consume(broker, "g", TOPIC)), None);
    assert!(broker.disk.used_bytes() > DISK_BYTES * 80 / 100);
}

#[test]
fn pending_work_may_not_use_the_share_of_a_neighbor() {
    let kinds: [(&str, &[(&str, &str)]); 3] = [
        (topic_name::WHEEL_TIMER, &[("TIMER_DELAY_SEC", "7200")]),
        (topic_name::SCHEDULE, &[("DELAY", "18")]),
        (topic_name::TRANSACTION_HALF, &[("TRAN_MSG", "true"), ("PGROUP", "p")]),
    ];
    for (topic, properties) in kinds {
        let broker = &mut Broker::new(0, "flushDiskType = \"SYNC_FLUSH\"\nreplicasPerDiskPartition = 2");
        broker.disk.set_size(DISK_BYTES);
        broker.advance(10_000);
        let refusal = (0..DISK_BYTES / 3_000).find_map(|number| {
            broker.advance(100);
            Some(broker.send(&format!("{number:0>1500}"), properties)).filter(|it| it.code != response::SUCCESS)
        });
        assert!(refusal.unwrap().remark.unwrap().contains("this broker's share"), "{topic}");
        let usage = broker.view().usage();
        let percent_of_share = 100 * usage.log_bytes.unsigned_abs() / usage.share.share_bytes;
        // The estimate omits the padding at the end of each file, which is up to a seventh of these small ones.
        assert!((90..117).contains(&percent_of_share), "{topic}: {percent_of_share}%");
        assert_held(broker, topic, None);
    }
}

#[test]
fn an_old_timer_counts_only_with_its_own_size() {
    let broker = &mut with_message("replicasPerDiskPartition = 2");
    broker.disk.set_size(DISK_BYTES);
    broker.send_timer("late", HOUR_MILLIS);
    broker.advance(10_000);
    while broker.view().usage().log_bytes.unsigned_abs() < DISK_BYTES as u64 * 60 / 100 {
        assert_eq!(broker.send(&"x".repeat(1_500), &[]).code, response::SUCCESS);
        consume(broker, "g", TOPIC);
    }
    assert_eq!(broker.view().space_holder(), None);
}

#[test]
fn pending_work_that_cannot_be_copied_stays_on_a_full_disk() {
    let broker = &mut Broker::new(0, "flushDiskType = \"SYNC_FLUSH\"\ntimerWheelEnable = false");
    broker.send("late", &[("DELAY", "18")]);
    run_short_of_space(broker);
    broker.disk.set_used_ratio(Some(0.99));
    (0..3).for_each(|_| broker.advance(600_000));
    assert!(!has_cleaned(broker));
    broker.disk.set_used_ratio(None);
    broker.crash(Crash::Process, 2 * HOUR_MILLIS);
    broker.advance(2_000);
    assert_eq!(broker.delivered.len(), 1);
}

#[test]
fn a_delay_may_be_longer_than_the_retention() {
    for has_timers in [true, false] {
        let settings = format!("flushDiskType = \"SYNC_FLUSH\"\nfileReservedTime = 1\ntimerWheelEnable = {has_timers}");
        let broker = &mut Broker::new(0, &settings);
        broker.send("late", &[("DELAY", "18")]);
        (0..4).for_each(|_| broker.fill_commit_log_file());
        broker.crash(Crash::Process, 3 * HOUR_MILLIS / 2);
        broker.call(request::DELETE_EXPIRED_COMMITLOG, &[]);
        assert_eq!((has_cleaned(broker), broker.delivered.len()), (has_timers, 0));
        broker.crash(Crash::Process, HOUR_MILLIS / 2);
        broker.advance(2_000);
        assert_eq!(broker.delivered.len(), 1, "timers: {has_timers}");
    }
}
