//! Tests of a broker in a master-slave group. Each test feeds events to the broker and checks the resulting actions.
//!
//! A starting broker is pre-online until it has synchronized with the other members. To "escape" a message is to
//! forward it to the master of another group. Bare response codes are 0 (SUCCESS), 1 (SYSTEM_ERROR) and 14
//! (SERVICE_NOT_AVAILABLE). The lists of request codes use the values in `protocol::codes`. The module `own` has the
//! request codes that only mqcontainer uses, and `Dialect::Ours` is mqcontainer's replication protocol.

use std::sync::Arc;

use mqcontainer_protocol::codes::request::*;
use mqcontainer_protocol::codes::{own, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ha::{Dialect, Epoch};
use mqcontainer_protocol::ids::{BrokerId, Moment, PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::requests::Port;
use mqcontainer_replication::LinkEvent;
use mqcontainer_replication::epochs::Epochs;
use mqcontainer_replication::progress::{FollowerIdentity, Session, SessionId};
use mqcontainer_store::NewMessage;

use super::pre_online::PreOnlineQuery;
use crate::UpstreamStatus;
use crate::features::ha::member_group::{Members, OnlineStatus};
use crate::handlers::ha::acting_master::may_truncate;
use crate::messages::action::{Action, AfterCall, AfterEscape};
use crate::messages::event::Event;
use crate::testing::{START, TestBroker, client, command, response_parts};

/// The configuration of a group of three brokers in which slaves may act as master.
const GROUP_CONFIG: &str = "enableSlaveActingMaster = true\ntotalReplicas = 3\nslaveReadEnable = true\n";

/// Returns a pre-online slave with id 2.
fn slave(extra_config: &str) -> TestBroker {
    let mut broker =
        TestBroker::with_config(&format!("brokerRole = \"SLAVE\"\nbrokerId = 2\n{GROUP_CONFIG}{extra_config}"));
    broker.recorded_actions.clear();
    broker
}

/// Tells the broker that the NameServers list these broker ids in its group. An empty list ends a slave's pre-online
/// phase, because there is no member to synchronize with.
fn report_members(broker: &mut TestBroker, ids: &[i64]) {
    let members = ids.iter().map(|id| (BrokerId(*id), format!("10.0.0.{id}:10911"))).collect();
    broker.handle_event(Event::MembersUpdated(Members(members)));
}

/// Drains the broker's outgoing actions as short descriptions. Pre-online status updates, epoch saves and registrations
/// are omitted.
/// - `906 to ADDRESS`: a request with code 906 is sent to that member. The codes are 21 (topics), 42 (unlock queues),
///   43 (consumer offsets), 45 (delay offsets), 201 (groups), 906 (HA address), 1007 (epochs) and 990103 (step down).
/// - `follow ADDRESS HA_ADDRESS`: the broker replicates from there. `follow None None` stops replication.
/// - `escape t 3 of 1 x0 ...`: a message for queue 3 of topic `t` is forwarded to another master. The topic has 1 write
///   queue, the message was reconsumed 0 times, and its properties follow.
fn take_actions(broker: &mut TestBroker) -> Vec<String> {
    let describe = |action: Action| match action {
        Action::SetOnlineStatus(OnlineStatus::Online) => Some("online".to_owned()),
        Action::SetOnlineStatus(OnlineStatus::PreOnline { .. })
        | Action::SaveEpochs { .. }
        | Action::PublishRegistration => None,
        Action::CallPeer { address, command, .. } => Some(format!("{} to {address}", command.code)),
        Action::SetUpstream(upstream) => Some(format!("follow {:?} {:?}", upstream.address, upstream.ha_address)),
        Action::Escape { message, write_queue_count, .. } => {
            let properties = String::from_utf8_lossy(&message.properties).replace(['\u{1}', '\u{2}'], " ");
            Some(format!(
                "escape {} {} of {write_queue_count} x{} {properties}",
                message.topic, message.queue, message.reconsume_times
            ))
        }
        action => Some(format!("{action:?}")),
    };
    broker.recorded_actions.drain(..).filter_map(describe).collect()
}

/// Replicates a message that the master stored in the queue of delay level 1.
fn replicate_delayed(broker: &mut TestBroker, name: &str) {
    let properties = format!("DELAY\u{1}1\u{2}KEYS\u{1}{name}\u{2}REAL_TOPIC\u{1}t\u{2}REAL_QID\u{1}3\u{2}");
    let message = new_message(broker, "SCHEDULE_TOPIC_XXXX", properties);
    broker.append_as_replicated(message);
}

fn new_message(broker: &TestBroker, topic: &str, properties: String) -> NewMessage {
    NewMessage {
        topic: topic.into(),
        queue: QueueId(0),
        flag: 0,
        sys_flag: 0,
        born: START,
        born_host: client(1).remote,
        store_host: broker.machine.core.context.store_host(),
        reconsume_times: 0,
        prepared_transaction_offset: PhysicalOffset(0),
        properties: properties.into(),
        body: "x".into(),
    }
}

/// Opens a replication link from a slave to this master.
fn connect_slave(broker: &mut TestBroker, slave: i64) {
    let info = Session {
        replica: FollowerIdentity::Broker(BrokerId(slave)),
        remote: None,
        opened_at: Moment(0),
        start_offset: PhysicalOffset(0),
        acknowledged: PhysicalOffset(0),
        term: None,
    };
    let session = SessionId(slave.unsigned_abs());
    broker.handle_event(Event::Replication(LinkEvent::FollowerSessionOpened {
        session,
        info,
        traffic: Arc::default(),
    }));
}

/// Completes an escape with the given result. `then`, taken from the `Action::Escape`, says what the broker does next.
fn finish_escape(broker: &mut TestBroker, then: AfterEscape, result: Result<(), &str>) {
    broker.handle_event(Event::Escaped { then, result: result.map_err(str::to_owned) });
}

/// Returns the request codes that a broker rejects with a remark containing `reason`. Each code is tried with an empty
/// request.
fn rejected_codes(config: &str, reason: &str) -> Vec<i32> {
    let mut broker = TestBroker::with_config(config);
    let mut is_rejected = |code: &i32| {
        let id = broker.send(command(*code, &[], ""));
        broker.take_response(id).is_some_and(|response| response_parts(&response).1.contains(reason))
    };
    (0..1_000_000).filter(|code| Port::Broker.policy(*code).is_some() && is_rejected(code)).collect()
}

#[test]
fn slaves_and_pre_online_brokers_reject_requests_they_cannot_serve() {
    // The request codes are grouped by kind: changes of topics and groups, sends and other writes, pulls, and POP.
    // The creation of a topic or group is forwarded to the master.
    let metadata_writes = [207, 215, 316, 353, 401, 5002, 5003, 990_110, 990_430];
    let slave_config = "brokerRole = \"SLAVE\"\nbrokerId = 2\n";
    let sorted_codes = |lists: &[&[i32]]| {
        let mut all = lists.concat();
        all.sort_unstable();
        all
    };
    let (writes, reads) = ([10, 37, 310, 320, 323, 324, 325, 370], [11, 361]);
    let pops = [200_050, 200_051, 200_052, 200_053, 200_054, 200_055, 200_070, 200_071, 200_151];
    assert_eq!(rejected_codes(slave_config, "this broker is a slave"), sorted_codes(&[&writes, &reads, &pops]));
    assert_eq!(
        rejected_codes(&format!("{slave_config}slaveReadEnable = true"), "this broker is a slave"),
        sorted_codes(&[&writes, &pops])
    );
    assert_eq!(rejected_codes(slave_config, "Can't modify topic or subscription group"), metadata_writes);
    assert_eq!(rejected_codes(slave_config, "Can not reset offset in slave broker"), [222, 314, 990_421]);
    let pre_online_reason = "this broker is still joining its group";
    // 14 and 15 query and update consumer offsets, 36 sends a message back, and 41 and 42 lock and unlock queues.
    let client_codes = sorted_codes(&[&writes, &reads, &pops, &[14, 15, 36, 41, 42]]);
    assert_eq!(rejected_codes(&format!("{slave_config}{GROUP_CONFIG}"), pre_online_reason), client_codes);
    // These are the requests with which a slave fetches its master's metadata.
    let slave_sync_codes = [21, 43, 45, 201, 990_101, 990_102];
    assert_eq!(rejected_codes(GROUP_CONFIG, pre_online_reason), sorted_codes(&[&client_codes, &slave_sync_codes]));
}

#[test]
fn the_slave_with_the_smallest_id_becomes_acting_master() {
    // The slave has id 2. `ids` are the live brokers, and `expected` is whether it becomes the acting master.
    let check = |config: &str, ids: &[i64], expected: bool| {
        let mut broker = slave(config);
        report_members(&mut broker, &[]);
        report_members(&mut broker, ids);
        assert_eq!(broker.machine.core.ha.group.is_acting_master(), expected, "{ids:?}");
    };
    check("", &[2, 3], true);
    check("", &[3], true);
    check("", &[], true);
    check("", &[1, 2], false);
    check("", &[0, 2], false);
    let mut slave_without_acting_mode =
        TestBroker::with_config("brokerRole = \"SLAVE\"\nbrokerId = 2\ntotalReplicas = 3");
    report_members(&mut slave_without_acting_mode, &[2, 3]);
    assert!(!slave_without_acting_mode.machine.core.ha.group.is_acting_master());
}

#[test]
fn an_acting_master_escapes_due_messages() {
    let mut broker = slave("");
    report_members(&mut broker, &[0, 2]);
    broker.handle_event(Event::Replication(LinkEvent::LeaderConnected {
        leader: "m".into(),
        dialect: mqcontainer_protocol::ha::Dialect::Ours,
        leader_info: None,
    }));
    replicate_delayed(&mut broker, "one");
    replicate_delayed(&mut broker, "two");
    broker.advance_millis(2_000);
    // The master was alive when the slave started, so the slave requested its HA address.
    assert_eq!(take_actions(&mut broker), ["906 to 10.0.0.0:10911"]);
    broker.handle_event(Event::CallCompleted {
        then: AfterCall::PreOnline { request: PreOnlineQuery::ExchangeHaInfo },
        response: Ok(Command::default()),
    });
    assert_eq!(take_actions(&mut broker), ["online"]);

    report_members(&mut broker, &[2]);
    let escapes = ["one", "two"].map(|name| format!("escape t 3 of 1 x0 DELAY 1 KEYS {name} REAL_TOPIC t REAL_QID 3 "));
    assert_eq!(take_actions(&mut broker), escapes);
    let after_delayed = |offset| AfterEscape::Delayed { level: 1, offset: QueueOffset(offset) };
    finish_escape(&mut broker, after_delayed(0), Ok(()));
    finish_escape(&mut broker, after_delayed(1), Err("nobody there"));
    assert_eq!(take_actions(&mut broker), [""; 0]);
    broker.advance_millis(1_000);
    assert_eq!(take_actions(&mut broker), escapes[1..]);
    finish_escape(&mut broker, after_delayed(1), Ok(()));
    assert_eq!(broker.machine.core.schedule.delays.progress().next(), Some((1, QueueOffset(2))));

    // The returning master asks the slave to step down. From then on the slave forwards no due messages, even before
    // the NameServers list the master again.
    assert_eq!(broker.call(own::STEP_DOWN, &[], "").code, 0);
    replicate_delayed(&mut broker, "three");
    broker.advance_millis(2_000);
    report_members(&mut broker, &[0, 2]);
    broker.advance_millis(2_000);
    assert_eq!(take_actions(&mut broker), [""; 0]);
}

#[test]
fn a_returning_master_takes_over_metadata_and_offsets_from_its_slave() {
    let mut broker = TestBroker::with_config(&format!("brokerRole = \"ASYNC_MASTER\"\n{GROUP_CONFIG}"));
    broker.machine.core.metadata.topics.get_or_create(START, "t", 4, false, 0);
    for (queue, offset) in [(0, 5), (1, 7)] {
        for _ in 0..7 {
            let message = NewMessage { queue: QueueId(queue), ..new_message(&broker, "t", String::new()) };
            broker.append_as_replicated(message);
        }
        broker.machine.core.consumer_state.offsets.commit(START, "t", "g", QueueId(queue), QueueOffset(offset));
    }
    replicate_delayed(&mut broker, "one");
    replicate_delayed(&mut broker, "two");
    broker.advance_millis(3_000);
    assert_eq!(take_actions(&mut broker), [""; 0], "a pre-online master delivers nothing");
    let response_codes = [SEND_MESSAGE_V2, PULL_MESSAGE, GET_ALL_CONSUMER_OFFSET, LOCK_BATCH_MQ]
        .map(|code| broker.call(code, &[], "").code);
    assert_eq!(response_codes, [14; 4]);

    report_members(&mut broker, &[0, 1]);
    assert_eq!(take_actions(&mut broker), ["1007 to 10.0.0.1:10911"]);
    let respond = |broker: &mut TestBroker, query, body: &str| {
        let response = Command { body: body.to_owned().into_bytes().into(), ..Command::default() };
        broker.handle_event(Event::CallCompleted {
            then: AfterCall::PreOnline { request: query },
            response: Ok(response),
        });
    };
    // A Java slave reports nothing about its log.
    respond(&mut broker, PreOnlineQuery::LogEpochs, "");
    assert_eq!(take_actions(&mut broker), ["follow None None", "906 to 10.0.0.1:10911"]);
    respond(&mut broker, PreOnlineQuery::ExchangeHaInfo, "");
    assert_eq!(take_actions(&mut broker), [""; 0]);
    connect_slave(&mut broker, 1);
    assert_eq!(take_actions(&mut broker), ["21 to 10.0.0.1:10911"]);
    let newer_topics = r#"{"dataVersion":{"counter":99},"topicConfigTable":{"made-later":{"perm":6}}}"#;
    respond(&mut broker, PreOnlineQuery::Topics, newer_topics);
    assert_eq!(take_actions(&mut broker), ["201 to 10.0.0.1:10911"]);
    respond(&mut broker, PreOnlineQuery::Groups, r#"{"subscriptionGroupTable":{"older":{}}}"#);
    assert!(
        broker.machine.core.metadata.topics.get("made-later").is_some()
            && broker.machine.core.metadata.topics.get("t").is_some()
    );
    assert_eq!(take_actions(&mut broker), ["990103 to 10.0.0.1:10911"]);
    let not_supported = Command { code: response::REQUEST_CODE_NOT_SUPPORTED, ..Command::default() };
    broker.handle_event(Event::CallCompleted {
        then: AfterCall::PreOnline { request: PreOnlineQuery::StepDown },
        response: Ok(not_supported),
    });
    assert_eq!(take_actions(&mut broker), ["45 to 10.0.0.1:10911"]);
    respond(&mut broker, PreOnlineQuery::DelayOffsets, r#"{"offsetTable":{1:1,2:99}}"#);
    assert_eq!(take_actions(&mut broker), ["43 to 10.0.0.1:10911"]);
    respond(&mut broker, PreOnlineQuery::ConsumerOffsets, r#"{"offsetTable":{"t@g":{0:6,1:6,2:4},"gone@g":{0:9}}}"#);
    assert_eq!(take_actions(&mut broker), ["online"]);
    let offset = |broker: &TestBroker, topic, queue| {
        broker.machine.core.consumer_state.offsets.get(topic, "g", QueueId(queue)).map(|offset| offset.0)
    };
    assert_eq!(
        [offset(&broker, "t", 0), offset(&broker, "t", 1), offset(&broker, "gone", 0)],
        [Some(6), Some(7), None]
    );
    assert_eq!(offset(&broker, "t", 2), Some(0), "the slave's offset lay beyond the end of the queue");
    // The slave had delivered the first message, so the master delivers only the second.
    broker.advance_millis(1);
    assert_eq!(broker.machine.core.context.view.queue_range("t", QueueId(3)).max, QueueOffset(1));
    assert_eq!(
        broker.machine.core.schedule.delays.progress().take(2).collect::<Vec<_>>(),
        [(1, QueueOffset(2)), (2, QueueOffset(0))]
    );
    assert_eq!(broker.call(GET_ALL_CONSUMER_OFFSET, &[], "").code, 0);
}

/// Passes a successful response to a pre-online broker.
fn complete_query(broker: &mut TestBroker, request: PreOnlineQuery, body: &'static str) {
    let response = Ok(command(response::SUCCESS, &[], body));
    broker.handle_event(Event::CallCompleted { then: AfterCall::PreOnline { request }, response });
}

/// Returns a pre-online master that has requested the topics of its slave.
fn master_awaiting_topics() -> TestBroker {
    let mut broker = TestBroker::with_config(&format!("brokerRole = \"ASYNC_MASTER\"\n{GROUP_CONFIG}"));
    report_members(&mut broker, &[0, 1]);
    complete_query(&mut broker, PreOnlineQuery::LogEpochs, "");
    complete_query(&mut broker, PreOnlineQuery::ExchangeHaInfo, "");
    connect_slave(&mut broker, 1);
    broker
}

#[test]
fn a_returning_master_waits_longer_for_tables_than_for_other_responses() {
    let mut broker = master_awaiting_topics();
    complete_query(&mut broker, PreOnlineQuery::Topics, r#"{"topicConfigTable":{}}"#);
    complete_query(&mut broker, PreOnlineQuery::Groups, r#"{"subscriptionGroupTable":{}}"#);
    complete_query(&mut broker, PreOnlineQuery::StepDown, "");
    complete_query(&mut broker, PreOnlineQuery::DelayOffsets, r#"{"offsetTable":{}}"#);
    let codes_and_timeout_seconds = broker.recorded_actions.iter().filter_map(|action| match action {
        Action::CallPeer { command, timeout_millis, .. } => Some((command.code, *timeout_millis / 1_000)),
        _ => None,
    });
    let expected = [(1007, 3), (906, 3), (21, 30), (201, 30), (own::STEP_DOWN, 3), (45, 3), (43, 30)];
    assert_eq!(codes_and_timeout_seconds.collect::<Vec<_>>(), expected);
}

#[test]
fn a_table_that_arrives_after_the_master_is_online_is_ignored() {
    let mut broker = master_awaiting_topics();
    report_members(&mut broker, &[0]);
    assert_eq!(broker.machine.core.ha.online_status(), OnlineStatus::Online);
    let newer_topics = r#"{"dataVersion":{"counter":99},"topicConfigTable":{"late":{"perm":6}}}"#;
    complete_query(&mut broker, PreOnlineQuery::Topics, newer_topics);
    assert!(broker.machine.core.metadata.topics.get("late").is_none());
}

#[test]
fn a_sync_flush_slave_has_caught_up_only_after_a_flush() {
    let mut broker = TestBroker::with_config("brokerRole = \"SLAVE\"\nbrokerId = 1\nflushDiskType = \"SYNC_FLUSH\"");
    let connected = LinkEvent::LeaderConnected { leader: "h0".to_owned(), dialect: Dialect::Ours, leader_info: None };
    broker.handle_event(Event::Replication(connected));
    broker.store_jobs_enabled = false;
    replicate_delayed(&mut broker, "a");
    broker.handle_event(Event::MasterStatus(UpstreamStatus::EndsAt(broker.machine.core.context.view.log_range().1)));
    assert!(
        broker
            .machine
            .core
            .ha
            .catch_up_status(&broker.machine.core.context)
            .is_some_and(|status| status.is_catching_up())
    );
    broker.store_jobs_enabled = true;
    broker.advance_millis(0);
    assert!(
        broker
            .machine
            .core
            .ha
            .catch_up_status(&broker.machine.core.context)
            .is_some_and(|status| !status.is_catching_up())
    );
}

#[test]
fn a_master_catches_up_with_a_longer_slave_log() {
    // `slave_log` is the slave's response with its epochs and the end of its log. In it, `SAME` stands for the end of
    // the master's log, `MORE` for an offset beyond that, and `SLAVE` for the slave's name and id.
    let check = |slave_log: &str, expected: &[&str]| {
        let mut broker = TestBroker::with_config(&format!("brokerRole = \"SYNC_MASTER\"\n{GROUP_CONFIG}"));
        let master_epochs = Epochs::new([Epoch { number: 3, start: PhysicalOffset(0) }]);
        broker.handle_event(Event::Replication(LinkEvent::AdoptEpochs { epochs: master_epochs, term: None }));
        let replicated = new_message(&broker, "t", "KEYS\u{1}k\u{2}".to_owned());
        broker.append_as_replicated(replicated);
        report_members(&mut broker, &[0, 1]);
        assert_eq!(take_actions(&mut broker), ["1007 to 10.0.0.1:10911"]);
        let end = broker.machine.core.context.view.log_range().1;
        let body = slave_log.replace("MORE", &(end.0 + 50).to_string()).replace("SAME", &end.0.to_string());
        let body = body.replace("SLAVE", r#""brokerName":"b","brokerId":1"#);
        let mut response = Command { body: body.into_bytes().into(), ..Command::default() };
        response.ext.set("haServerAddr", "10.0.0.1:10912");
        broker.handle_event(Event::CallCompleted {
            then: AfterCall::PreOnline { request: PreOnlineQuery::LogEpochs },
            response: Ok(response),
        });
        assert_eq!(take_actions(&mut broker), expected);
        broker
    };
    // The master does not lead after a response from itself or from another broker name.
    check(r#"{"brokerName":"b","brokerId":0,"maxOffset":SAME}"#, &[]);
    check(r#"{"brokerName":"other","brokerId":1,"maxOffset":SAME}"#, &[]);
    let actions_on_taking_lead = ["follow None None", "906 to 10.0.0.1:10911"];
    let broker =
        check(r#"{SLAVE,"epochList":[{"epoch":3,"startOffset":0}],"maxOffset":SAME}"#, &actions_on_taking_lead);
    assert!(broker.machine.core.ha.log.epoch_log.epochs().newest().is_some_and(|epoch| epoch.number > 3));
    // The slave's log has diverged, so the master cannot fetch it without truncating its own.
    let diverged_log =
        r#"{SLAVE,"epochList":[{"epoch":3,"startOffset":0},{"epoch":4,"startOffset":7}],"maxOffset":MORE}"#;
    check(diverged_log, &actions_on_taking_lead);
    let actions_on_following_slave = [r#"follow Some("10.0.0.1:10911") Some("10.0.0.1:10912")"#];
    let longer_log = r#"{SLAVE,"epochList":[{"epoch":3,"startOffset":0}],"maxOffset":MORE}"#;
    let mut broker = check(longer_log, &actions_on_following_slave);
    let rejects_followers_and_truncation = |broker: &TestBroker| {
        !broker.machine.core.ha.accepts_followers(&broker.machine.core.context)
            && !may_truncate(&broker.machine.core.context)
    };
    assert!(rejects_followers_and_truncation(&broker));
    let replicated = new_message(&broker, "t", "KEYS\u{1}k\u{2}".to_owned());
    broker.append_as_replicated(replicated);
    assert_eq!(take_actions(&mut broker), actions_on_taking_lead);
    assert!(broker.machine.core.ha.accepts_followers(&broker.machine.core.context));
    // The epochs from a delayed handshake must not replace the master's new epoch.
    let late_epochs = Epochs::new([Epoch { number: 3, start: PhysicalOffset(0) }]);
    broker.handle_event(Event::Replication(LinkEvent::AdoptEpochs { epochs: late_epochs, term: None }));
    assert!(broker.machine.core.ha.log.epoch_log.epochs().newest().is_some_and(|epoch| epoch.number > 3));
}

#[test]
fn a_slave_follows_the_address_sent_by_a_returning_master() {
    let mut broker = slave("");
    report_members(&mut broker, &[]);
    take_actions(&mut broker);
    let fields =
        [("masterHaAddress", "10.0.0.9:10912"), ("masterFlushOffset", "0"), ("masterAddress", "10.0.0.9:10911")];
    assert_eq!(broker.call(EXCHANGE_BROKER_HA_INFO, &fields, "").code, 0);
    assert_eq!(take_actions(&mut broker), [r#"follow Some("10.0.0.9:10911") Some("10.0.0.9:10912")"#]);
    assert_eq!(broker.call(EXCHANGE_BROKER_HA_INFO, &[], "").code, 0);
    assert_eq!(take_actions(&mut broker), [""; 0]);
}

#[test]
fn messages_sent_back_to_a_slave_escape_to_another_master() {
    let mut broker = slave("");
    report_members(&mut broker, &[]);
    let replicated = new_message(&broker, "t", "KEYS\u{1}k\u{2}".to_owned());
    broker.append_as_replicated(replicated);
    take_actions(&mut broker);
    // Sends a message back with the delay level `level`, checks that the escape's `AfterEscape` contains `expected`,
    // and completes the escape with `result`. Returns the response code.
    let mut send_back = |level: &str, expected: &str, result: Result<(), &str>| {
        let fields = [("offset", "0"), ("group", "g"), ("delayLevel", level), ("maxReconsumeTimes", "4")];
        let id = broker.send(command(CONSUMER_SEND_MSG_BACK, &fields, ""));
        let Some(Action::Escape { then, .. }) = broker.recorded_actions.pop() else { panic!("no escape") };
        let response = {
            let escape = format!("{then:?}");
            assert!(escape.contains(expected), "{escape}");
            finish_escape(&mut broker, then, result);
            broker.take_response(id).unwrap()
        };
        response_parts(&response).0
    };
    assert_eq!(send_back("0", "is_dead_letter: false", Ok(())), 0);
    assert_eq!(send_back("-1", "is_dead_letter: true", Ok(())), 0);
    assert_eq!(send_back("0", "is_dead_letter: false", Err("none")), 1);
    let id = broker.send(command(CONSUMER_SEND_MSG_BACK, &[("offset", "0"), ("group", "g"), ("delayLevel", "-1")], ""));
    let escape = take_actions(&mut broker).pop().unwrap();
    assert!(escape.starts_with("escape %DLQ%g 0 of 1 x1 KEYS k "), "{escape}");
    assert_eq!(broker.take_response(id), None);
    assert!(broker.machine.core.metadata.topics.get("%RETRY%g").is_none(), "a slave creates no topic");
}

#[test]
fn a_strict_lock_needs_more_than_half_of_the_group() {
    let body = r#"{"clientId":"c","consumerGroup":"g","mqSet":[{"brokerName":"b","queueId":0,"topic":"t"}]}"#;
    // `ids` are the live brokers. `responses` are the other brokers' responses to the lock request, and an empty string
    // stands for a timeout. `expected` is the number of locked queues and the unlock requests that follow.
    let check = |config: &str, ids: &[i64], responses: &[&str], expected: (usize, &[&str])| {
        let mut broker = slave(config);
        report_members(&mut broker, &[]);
        report_members(&mut broker, ids);
        take_actions(&mut broker);
        let id = broker.send(command(LOCK_BATCH_MQ, &[], body));
        let requests = take_actions(&mut broker);
        assert_eq!(requests.len(), responses.len(), "{requests:?}");
        for response in responses {
            assert_eq!(broker.take_response(id), None);
            let response = match *response {
                "" => Err("timeout".to_owned()),
                response => Ok(Command { body: response.to_owned().into_bytes().into(), ..Command::default() }),
            };
            broker.handle_event(Event::CallCompleted { then: AfterCall::LockVote { respond_to: id }, response });
        }
        let locked = broker.take_response(id).unwrap();
        let locked = response_parts(&locked).2.matches("queueId").count();
        assert_eq!(
            (locked, &take_actions(&mut broker)[..]),
            (expected.0, &expected.1.iter().map(|&want| want.to_owned()).collect::<Vec<_>>()[..])
        );
        let monotonic_now = broker.now.steady;
        assert_eq!(broker.machine.core.clients.locks.has_active_lock(monotonic_now, "g"), expected.0 > 0);
    };
    let granted = r#"{"lockOKMQSet":[{"brokerName":"b","queueId":0,"topic":"t"}]}"#;
    let strict = "lockInStrictMode = true";
    check(strict, &[0, 1, 2], &[granted, ""], (1, &[]));
    check(strict, &[0, 1, 2], &["", r#"{"lockOKMQSet":[]}"#], (0, &["42 to 10.0.0.0:10911", "42 to 10.0.0.1:10911"]));
    check(strict, &[2], &[], (0, &[]));
    check("", &[2], &[], (1, &[]));
}

#[test]
fn a_master_is_not_ready_while_another_replica_may_have_a_longer_log() {
    #[derive(Clone, Copy)]
    enum Step {
        Handshake(i64, i64),
        Follows(i64),
    }
    use Step::{Follows, Handshake};
    let check = |steps: &[(Step, bool)]| {
        let mut broker = TestBroker::new();
        for (number, (step, has_diverged)) in steps.iter().enumerate() {
            match *step {
                Follows(slave) => connect_slave(&mut broker, slave),
                Handshake(slave, end) => {
                    let (slave, end) = (BrokerId(slave), PhysicalOffset(end));
                    broker.handle_event(Event::Replication(LinkEvent::SlaveHandshake { slave, address: None, end }));
                }
            }
            assert_eq!(
                matches!(broker.machine.core.ha.online_status(), OnlineStatus::Diverged { .. }),
                *has_diverged,
                "step {number}"
            );
        }
    };
    // Each pair is a step and whether the master must report divergence (not ready) after it. `Handshake` has the
    // slave's id and the end of its log, and `Follows` means that the slave starts to replicate.
    check(&[(Handshake(1, 0), false), (Follows(1), false)]);
    // The master is not ready if a slave makes three handshakes without replicating. It becomes ready when that same
    // slave starts to replicate, but not when another one does.
    let longer_log = Handshake(1, 500);
    check(&[(longer_log, false), (longer_log, false), (longer_log, true), (Follows(2), true), (Follows(1), false)]);
    check(&[(Handshake(1, 0), false), (Handshake(1, 0), false), (Handshake(1, 0), true), (Follows(1), false)]);
    // Both slaves make two handshakes first, which is still tolerated.
    let tolerated_handshakes = [1, 1, 2, 2].map(|slave| (Handshake(slave, 9), false));
    check(
        &[
            &tolerated_handshakes[..],
            &[(Handshake(1, 9), true), (Handshake(2, 9), true), (Follows(1), true), (Follows(2), false)],
        ]
        .concat(),
    );
}
