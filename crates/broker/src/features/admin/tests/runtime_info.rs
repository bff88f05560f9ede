//! Tests of GET_BROKER_RUNTIME_INFO.

use super::*;
use crate::features::ha::condition::ConditionSurvey;
use crate::testing::messages::expire_first_file;

#[test]
fn runtime_info_of_an_empty_slave_has_no_earliest_message() {
    let mut broker = TestBroker::with_config("brokerRole = \"SLAVE\"\nbrokerId = 1");
    let response = broker.call(GET_BROKER_RUNTIME_INFO, &[], "");
    assert_eq!(response.code, 0, "{:?}", response.remark);
    let table = json::from_java::<KvTable>(&response.body.to_bytes()).unwrap().table;
    assert_eq!(table.get("earliestMessageTimeStamp").map(String::as_str), Some("-1"));
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the test removes a file")]
fn runtime_info_shows_that_consumers_wait_until_the_other_replicas_have_reported_their_logs() {
    let mut broker = TestBroker::new();
    expire_first_file(&mut broker);
    // Like a restored broker, it has no record of the deletion, and dates the missing file by its oldest message, which
    // has not expired.
    std::fs::remove_file(broker.machine.core.context.config.store.root.join("losses")).unwrap();
    let mut broker = broker.crash_and_reopen();
    let unanswered = ConditionSurvey::new(broker.now.steady);
    for (survey, must_wait) in [(Some(unanswered), true), (None, false)] {
        let core = &mut broker.machine.core;
        core.ha.condition.survey = survey;
        core.ha.guard_old_messages(&core.context);
        let search = [("topic", "filler"), ("queueId", "0"), ("timestamp", "0")];
        assert_eq!(broker.call(SEARCH_OFFSET_BY_TIMESTAMP, &search, "").code, if must_wait { 2 } else { 0 });
        let info: KvTable = json::from_java(&broker.call(GET_BROKER_RUNTIME_INFO, &[], "").body.to_bytes()).unwrap();
        assert_eq!(info.table.get("waitsFor").is_some_and(|it| it.starts_with("makes consumers wait")), must_wait);
    }
}

#[test]
fn consumers_wait_for_no_replica_after_a_deletion_by_retention_and_a_restart() {
    let mut broker = TestBroker::new();
    expire_first_file(&mut broker);
    let mut broker = broker.crash_and_reopen();
    let core = &mut broker.machine.core;
    core.ha.condition.survey = Some(ConditionSurvey::new(core.context.time.steady));
    core.ha.guard_old_messages(&core.context);
    assert!(core.context.view.has_lost_old_messages() && !core.context.view.awaits_old_messages());
    assert!(!core.ha.condition(&core.context).has_losses());
}

#[test]
fn runtime_info_has_every_key_that_admin_tools_read() {
    let mut broker = TestBroker::new();
    broker.create_topic("t");
    broker.produce("t", 0, "one", "");
    broker.advance_millis(10_000);
    let response = broker.call(GET_BROKER_RUNTIME_INFO, &[], "");
    let table = json::from_java::<KvTable>(&response.body.to_bytes()).unwrap().table;
    let expected = [
        ("brokerActive", "true"),
        ("brokerVersionDesc", "V5_5_0"),
        ("runtime", "[ 0 days, 0 hours, 0 minutes, 10 seconds ]"),
        ("msgPutTotalTodayNow", "1"),
        ("msgGetTotalTodayNow", "0"),
        ("putTps", "0.1 0.1 0.1"),
        ("getTotalTps", "0.0 0.0 0.0"),
        ("getTransferredTps", "0.0 0.0 0.0"),
        ("earliestMessageTimeStamp", "1700000000000"),
        ("commitLogMinOffset", "0"),
        ("dispatchBehindBytes", "0"),
        ("sendThreadPoolQueueHeadWaitTimeMills", "0"),
        ("timerEnqueueTps", "0.0"),
    ];
    for (key, value) in expected {
        assert_eq!(table.get(key).map(String::as_str), Some(value), "{key}");
    }
    for key in [
        "startAcceptSendRequestTimeStamp",
        "remainTransientStoreBufferNumbs",
        "remainHowManyDataToFlush",
        "commitLogDirCapacity",
        "pageCacheLockTimeMills",
        "sendThreadPoolQueueCapacity",
        "ackThreadPoolQueueSize",
        "EndTransactionQueueSize",
        "EndTransactionThreadPoolQueueCapacity",
        "bootTimestamp",
        "putMessageEntireTimeMax",
        "putMessageTimesTotal",
        "putMessageFailedTimes",
        "putMessageSizeTotal",
        "putMessageDistributeTime",
        "putMessageAverageSize",
        "dispatchMaxBuffer",
        "getMessageEntireTimeMax",
        "getFoundTps",
        "getMissTps",
        "putLatency99",
        "putLatency999",
        "commitLogDiskRatio",
        "consumeQueueDiskRatio",
        "commitLogMaxOffset",
        "msgPutTotalYesterdayMorning",
        "msgGetTotalYesterdayMorning",
        "msgPutTotalTodayMorning",
        "timerCongestNum",
    ] {
        assert!(table.contains_key(key), "{key}");
    }
}

/// The exporter drops all these metrics if it cannot parse one. It also reads them from slaves.
#[test]
fn runtime_info_has_what_every_release_of_the_exporter_parses() {
    const WHOLE_NUMBERS: &str = "bootTimestamp commitLogMaxOffset commitLogMinOffset dispatchBehindBytes \
        dispatchMaxBuffer earliestMessageTimeStamp getMessageEntireTimeMax msgGetTotalTodayMorning msgGetTotalTodayNow \
        msgGetTotalYesterdayMorning msgPutTotalTodayMorning msgPutTotalTodayNow msgPutTotalYesterdayMorning \
        pageCacheLockTimeMills pullThreadPoolQueueCapacity pullThreadPoolQueueHeadWaitTimeMills pullThreadPoolQueueSize \
        putMessageEntireTimeMax putMessageSizeTotal putMessageTimesTotal queryThreadPoolQueueCapacity \
        queryThreadPoolQueueHeadWaitTimeMills queryThreadPoolQueueSize remainTransientStoreBufferNumbs \
        sendThreadPoolQueueCapacity sendThreadPoolQueueHeadWaitTimeMills sendThreadPoolQueueSize \
        startAcceptSendRequestTimeStamp";
    // Each has the positions of the numbers among the words of its value.
    const FRACTIONS: [(&str, &[usize]); 4] = [
        ("commitLogDiskRatio consumeQueueDiskRatio putLatency99 putLatency999 putMessageAverageSize", &[0]),
        ("getFoundTps getMissTps getTotalTps getTransferedTps getTransferredTps putTps", &[0, 1, 2]),
        ("remainHowManyDataToFlush", &[0]),
        ("commitLogDirCapacity", &[2, 6]),
    ];
    for config in ["", "brokerRole = \"SLAVE\"\nbrokerId = 1"] {
        let response = TestBroker::with_config(config).call(GET_BROKER_RUNTIME_INFO, &[], "");
        let table = json::from_java::<KvTable>(&response.body.to_bytes()).unwrap().table;
        let value = |key: &str| table.get(key).unwrap_or_else(|| panic!("{key} is missing")).clone();
        assert_eq!(value("brokerVersion").parse(), Ok(mqcontainer_protocol::codes::version::V5_5_0));
        for key in WHOLE_NUMBERS.split(' ') {
            assert!(value(key).parse::<i64>().is_ok(), "{key}");
        }
        for (keys, positions) in FRACTIONS {
            for key in keys.split(' ') {
                let is_number: Vec<bool> = value(key).split(' ').map(|word| word.parse::<f64>().is_ok()).collect();
                assert!(positions.iter().all(|position| is_number[*position]), "{key}");
            }
        }
    }
}
