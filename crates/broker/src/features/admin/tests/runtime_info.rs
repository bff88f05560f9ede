//! Tests of GET_BROKER_RUNTIME_INFO.

use super::*;
use crate::features::ha::condition::Survey;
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
fn runtime_info_shows_that_consumers_wait_until_the_other_replicas_have_reported_their_logs() {
    let mut broker = TestBroker::new();
    expire_first_file(&mut broker);
    // Like a restored broker, it now dates the missing file by its oldest message, which has not expired.
    let mut broker = broker.crash_and_reopen();
    let unanswered = Survey::new(broker.now.steady);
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
