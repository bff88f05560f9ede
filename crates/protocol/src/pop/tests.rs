//! Tests of POP receipt handles, offsets and retry topic names.

use proptest::prelude::*;

use super::*;
use crate::headers::pop::PopResponse;
use crate::ids::{Millis, QueueOffset};

fn pop_response(infos: &OffsetInfos) -> PopResponse<'_> {
    PopResponse {
        pop_time: Millis(1_700_000_000_000),
        invisible_time: 60_000,
        revive_qid: QueueId(3),
        rest_num: 0,
        start_offset_info: Some(&infos.starts),
        msg_offset_info: Some(&infos.offsets),
        order_count_info: Some(&infos.order_counts),
    }
}

#[test]
fn handles_are_built_from_the_response() {
    let mut infos = OffsetInfos::default();
    infos.add(Source::Topic, QueueId(2), QueueOffset(10), &[QueueOffset(11), QueueOffset(14)]);
    infos.add(Source::RetryV2, QueueId(0), QueueOffset(5), &[QueueOffset(5)]);
    infos.add_order_counts(Source::Topic, QueueId(2), &[(QueueOffset(11), 2), (QueueOffset(14), 0)]);
    // Entries are separated by `;` and have the form `retry-flag queue value`. The retry flag is 0 for the topic itself
    // and 2 for a version 2 retry topic. `qo2%11` denotes the message at offset 11 of queue 2.
    assert_eq!(
        [&infos.starts, &infos.offsets, &infos.order_counts],
        ["0 2 10;2 0 5", "0 2 11,14;2 0 5", "0 qo2%11 2;0 2 0"]
    );

    // "a" is the broker name.
    let receipts = Receipts::read(&pop_response(&infos), "a").unwrap();
    let handle = |topic, queue, offset| receipts.handle(topic, QueueId(queue), QueueOffset(offset));
    // A handle lists: start offset, pop time, invisible time, revive queue, retry flag, broker, queue and offset.
    assert_eq!(handle("t", 2, 14).unwrap().to_string(), "10 1700000000000 60000 3 0 a 2 14");
    assert_eq!(handle("%RETRY%g+t", 0, 5).unwrap().to_string(), "5 1700000000000 60000 3 2 a 0 5");
    assert_eq!(handle("t", 0, 5), None);
    assert_eq!([11, 14].map(|offset| receipts.order_count(&handle("t", 2, offset).unwrap())), [2, 0]);
    assert_eq!(receipts.offsets(Source::Topic, QueueId(2)), [QueueOffset(11), QueueOffset(14)]);
}

#[test]
fn retry_topics_map_back_to_their_topic() {
    for (source, name) in
        [(Source::Topic, "a_b"), (Source::RetryV1, "%RETRY%g_h_a_b"), (Source::RetryV2, "%RETRY%g_h+a_b")]
    {
        assert_eq!(source.topic("a_b", "g_h"), name);
        assert_eq!((Source::from_topic(name), Source::popped_topic(name, "g_h")), (source, "a_b"));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(26), ..ProptestConfig::default() })]

    #[test]
    fn parsed_handles_round_trip(text in "(-?[0-2] ){4,7}(-?[0-9]{0,20} ?){0,3}") {
        if let Ok(handle) = Handle::parse(&text) {
            let written = handle.to_string();
            prop_assert_eq!(Handle::parse(&written), Ok(handle));
        }
    }

    #[test]
    fn offsets_round_trip(queue: i32, start: i64, offsets in proptest::collection::vec(any::<i64>().prop_map(QueueOffset), 1..33)) {
        let mut infos = OffsetInfos::default();
        infos.add(Source::Topic, QueueId(queue), QueueOffset(start), &offsets);
        let receipts = Receipts::read(&pop_response(&infos), "a").unwrap();
        prop_assert_eq!(receipts.offsets(Source::Topic, QueueId(queue)), &offsets[..]);
        prop_assert_eq!(receipts.handle("t", QueueId(queue), offsets[0]).unwrap().start, QueueOffset(start));
    }
}
