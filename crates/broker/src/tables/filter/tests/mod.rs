//! Tests that SQL92 filtering is divided into short steps. They count reads and turns (batches of requests) instead of
//! measuring time. The filter budget limits how much filtering one store read may do.
//!
//! Each message has a property `shop`, and the filters compare it with `SHOP_COUNT` different values.

mod rollouts;

use mqcontainer_protocol::codes::request::{NOTIFICATION, POP_MESSAGE, PULL_MESSAGE, SEND_MESSAGE_V2};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::record::{BodyCrc, RecordView, records};
use mqcontainer_protocol::sql92::Filter;
use mqcontainer_store::{ReadError, ReadMode};

use super::budget::FilterBudget;
use crate::basics::request::RequestId;
use crate::testing::{TestBroker, command, send_fields};

const SUBSCRIPTION_PARSE_FAILED: i32 = 23;
/// The `use_fast_path` argument of `TestBroker::send_together`: sends need not go through the general send handler.
const USE_FAST_PATH: bool = true;
const SHOP_COUNT: usize = 3_000;
const NON_MATCHING_MESSAGES: usize = 200;
/// The limit on the average number of comparisons per store read.
const READ_COMPARISONS_MAX: usize = 25_000;

/// Builds an expression of about 48 KB: an OR of `SHOP_COUNT` comparisons such as `shop='s0007'`, numbered from
/// `first`.
fn shops_expression(first: usize) -> String {
    (first..first + SHOP_COUNT).map(|shop| format!("shop='s{shop:04}'")).collect::<Vec<_>>().join(" OR ")
}

fn broker_with_sql_enabled() -> TestBroker {
    let mut broker = TestBroker::with_config("enablePropertyFilter = true");
    broker.create_topic("t");
    broker.create_group("g");
    broker
}

/// Stores one message for each name, with that name as its `shop` property, all in a single turn.
fn store_messages<'s>(broker: &mut TestBroker, shop_names: impl Iterator<Item = &'s str>) {
    let send = |shop| command(SEND_MESSAGE_V2, &send_fields("t", "0", &format!("shop\u{1}{shop}\u{2}")), "m");
    broker.send_together(&shop_names.map(send).collect::<Vec<_>>(), USE_FAST_PATH);
    assert!(broker.replies.iter().all(|(_, response)| response.code == 0));
}

/// Builds a long-polling pull, POP or notification request with an SQL92 filter. Only a pull uses the start offset
/// `from`.
fn consume_request(code: i32, from: i64, expression: &str) -> Command {
    let from = from.to_string();
    let common = [("consumerGroup", "g"), ("topic", "t"), ("queueId", "0"), ("maxMsgNums", "32")];
    let specific: &[_] = match code {
        PULL_MESSAGE => &[
            ("queueOffset", &*from),
            // The pull may be suspended (2) and carries its subscription (4).
            ("sysFlag", "6"),
            ("commitOffset", "0"),
            ("suspendTimeoutMillis", "15000"),
            ("subVersion", "0"),
            ("expressionType", "SQL92"),
            ("subscription", expression),
        ],
        _ => &[
            ("invisibleTime", "60000"),
            ("pollTime", "15000"),
            ("bornTime", "0"),
            ("expType", "SQL92"),
            ("exp", expression),
        ],
    };
    command(code, &[&common[..], specific].concat(), "")
}

fn queue_offsets(response: &Command) -> Vec<i64> {
    records(&response.body.to_bytes(), BodyCrc::Check).map(|record| record.unwrap().queue_offset.0).collect()
}

#[test]
fn a_long_expression_is_evaluated_in_many_short_reads() {
    for code in [PULL_MESSAGE, POP_MESSAGE, NOTIFICATION] {
        // A held request is a long poll that was suspended before the messages arrived.
        for is_held in [false, true] {
            let mut broker = broker_with_sql_enabled();
            let held_request: Option<RequestId> =
                is_held.then(|| broker.send(consume_request(code, 0, &shops_expression(0))));
            let reads_before = broker.reads;
            store_messages(&mut broker, std::iter::repeat_n("other", NON_MATCHING_MESSAGES).chain(["s2999"]));
            let id = held_request.unwrap_or_else(|| broker.send(consume_request(code, 0, &shops_expression(0))));

            let response = broker.take_response(id).expect("the last message matches");
            match code {
                NOTIFICATION => assert_eq!(response.ext.get("hasMsg"), Some("true")),
                _ => assert_eq!(queue_offsets(&response), [NON_MATCHING_MESSAGES as i64]),
            }
            let reads = broker.reads - reads_before;
            assert!(
                NON_MATCHING_MESSAGES * SHOP_COUNT / reads <= READ_COMPARISONS_MAX,
                "code {code}, held {is_held}: {reads} reads"
            );
        }
    }
}

#[test]
fn no_message_is_skipped_or_repeated_when_a_read_exhausts_its_filter_budget() {
    for code in [PULL_MESSAGE, POP_MESSAGE] {
        let mut broker = broker_with_sql_enabled();
        store_messages(&mut broker, ["s0001", "other", "s0002"].into_iter().cycle().take(60));
        let (mut received, mut from) = (Vec::new(), 0);
        loop {
            let id = broker.send(consume_request(code, from, &shops_expression(0)));
            let Some(response) = broker.take_response(id) else { break };
            received.extend(queue_offsets(&response));
            from = response.ext.get("nextBeginOffset").map_or(0, |next| next.parse().unwrap());
        }
        assert_eq!(received, (0..60).filter(|offset| offset % 3 != 1).collect::<Vec<_>>(), "code {code}");
    }
}

#[test]
fn a_single_message_that_exceeds_the_filter_budget_is_evaluated_on_the_io_pool() {
    let mut broker = broker_with_sql_enabled();
    store_messages(&mut broker, [&*"x".repeat(30_000)].into_iter());
    let bytes = broker.machine.store.view().record_at(PhysicalOffset(0), ReadMode::Blocking).unwrap().unwrap();
    let record = RecordView::parse(&bytes, BodyCrc::Check).unwrap();
    let filter = Filter::parse(&["shop CONTAINS 'y'"; 100].join(" OR ")).unwrap();

    assert!(matches!(
        FilterBudget::new(ReadMode::CacheOnly).evaluate_and_charge(&filter, &record),
        Err(ReadError::WouldBlock)
    ));
    let mut io_pool_budget = FilterBudget::new(ReadMode::Blocking);
    assert!(!io_pool_budget.evaluate_and_charge(&filter, &record).unwrap());
    assert!(io_pool_budget.is_spent());
}

#[test]
fn turn_parses_one_long_expression_and_defers_other_requests_in_order() {
    const REQUESTS: usize = 8;
    for code in [PULL_MESSAGE, POP_MESSAGE] {
        let mut broker = broker_with_sql_enabled();
        // An invalid expression is never cached, and is rejected in the turn that parses it.
        let invalid: Vec<_> =
            (0..REQUESTS).map(|first| consume_request(code, 0, &(shops_expression(first) + " OR"))).collect();
        broker.send_together(&invalid, USE_FAST_PATH);
        assert_eq!(broker.yields, REQUESTS, "the actor yields to other tasks after parsing each expression");
        assert_eq!(
            broker.replies.iter().map(|(_, response)| response.code).collect::<Vec<_>>(),
            [SUBSCRIPTION_PARSE_FAILED; REQUESTS]
        );
        assert!(broker.replies.is_sorted_by_key(|(id, _)| *id));

        broker.send_together(&vec![consume_request(code, 0, &shops_expression(0)); REQUESTS], USE_FAST_PATH);
        assert_eq!(broker.yields, REQUESTS + 1, "a cached expression is not parsed again");
    }
}
