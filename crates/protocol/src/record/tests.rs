//! Tests of the commit log record format.

use proptest::prelude::*;

use super::*;

fn sample_record() -> NewRecord<'static> {
    NewRecord {
        topic: "orders",
        queue_id: QueueId(3),
        flag: 7,
        sys_flag: 0,
        born_timestamp: Millis(1_700_000_000_000),
        born_host: "127.0.0.1:50000".parse().unwrap(),
        store_host: "127.0.0.1:10911".parse().unwrap(),
        reconsume_times: 1,
        prepared_transaction_offset: PhysicalOffset(0),
        body: b"hello",
        properties: b"TAGS\x01a\x02UNIQ_KEY\x01u\x02",
    }
}

/// Encodes `record` and fills in the fields that the store assigns: both offsets and the store time.
fn encode_as_stored(record: &NewRecord<'_>) -> BytesMut {
    let mut bytes = BytesMut::new();
    assert_eq!(encode(record, &mut bytes), Ok(size_of(record)));
    assert_eq!(bytes.len(), size_of(record));
    patch(&mut bytes, QueueOffset(9), PhysicalOffset(1000), Millis(1_700_000_000_001));
    bytes
}

/// Checks that `record` is unchanged by encoding and parsing, with both the full parser (`RecordView`) and the minimal
/// one (`RecordFrame`).
fn assert_round_trip(record: &NewRecord<'_>) {
    let bytes = encode_as_stored(record);
    let view = RecordView::parse(&bytes, BodyCrc::Check).unwrap();
    let read = NewRecord { sys_flag: view.sys_flag & !(BORN_HOST_V6 | STORE_HOST_V6), ..view.to_new() };
    assert_eq!(&read, record);
    let frame = RecordFrame::parse(&bytes).unwrap();
    assert_eq!((frame.physical_offset, frame.sys_flag), (view.physical_offset, view.sys_flag));
    assert_eq!((frame.body_crc, frame.body), (view.body_crc, view.body));
    assert_eq!(
        (view.queue_offset, view.physical_offset, view.store_timestamp),
        (QueueOffset(9), PhysicalOffset(1000), Millis(1_700_000_000_001))
    );
    assert_eq!(view.sys_flag & BORN_HOST_V6 != 0, record.born_host.is_ipv6());
    assert_eq!(view.sys_flag & STORE_HOST_V6 != 0, record.store_host.is_ipv6());
    assert_eq!(view.magic == MAGIC_V2, record.topic.len() > 127);
}

#[test]
fn records_of_every_shape_round_trip() {
    let v6: SocketAddr = "[::1]:1".parse().unwrap();
    assert_round_trip(&sample_record());
    assert_round_trip(&NewRecord { born_host: v6, ..sample_record() });
    assert_round_trip(&NewRecord { store_host: v6, ..sample_record() });
    assert_round_trip(&NewRecord { born_host: v6, store_host: v6, ..sample_record() });
    assert_round_trip(&NewRecord { body: b"", properties: b"", ..sample_record() });
    assert_round_trip(&NewRecord { topic: &"t".repeat(127), ..sample_record() });
    assert_round_trip(&NewRecord { topic: &"t".repeat(128), ..sample_record() });
    assert_round_trip(&NewRecord { topic: &"t".repeat(255), ..sample_record() });
}

#[test]
fn the_layout_matches_java() {
    let bytes = encode_as_stored(&sample_record());
    // The body has 5 bytes, the topic 6 and the properties 18.
    assert_eq!(bytes.len(), RECORD_SIZE_MIN + 5 + 6 + 18);
    // In order: the magic code, the body CRC, the queue offset, the physical offset, the store time, and the body with
    // its length.
    assert_eq!(bytes[4..8], [0xDA, 0xA3, 0x20, 0xA7]);
    assert_eq!(bytes[8..12], body_crc(b"hello").to_be_bytes());
    assert_eq!(bytes[20..28], 9_i64.to_be_bytes());
    assert_eq!(bytes[28..36], 1000_i64.to_be_bytes());
    assert_eq!(bytes[56..64], 1_700_000_000_001_i64.to_be_bytes());
    assert_eq!(bytes[84..93], *b"\0\0\0\x05hello");
    let view = RecordView::parse(&bytes, BodyCrc::Trust).unwrap();
    assert_eq!(view.property("TAGS"), Some("a"));
    assert_eq!(view.message_id(), "7F00000100002A9F00000000000003E8");
}

fn assert_parse_error(bytes: &[u8], expected: RecordError) {
    assert_eq!(RecordView::parse(bytes, BodyCrc::Check), Err(expected));
}

#[test]
fn malformed_records_give_specific_errors() {
    let good = encode_as_stored(&sample_record());
    // The sample has 120 bytes. Its total size is at byte 0, the born host's port at 52, the body length at 84, the
    // body at 88, the topic length at 93, the topic at 94 and the properties length at 100.
    let corrupted = |at: usize, value: &[u8]| {
        let mut bad = good.to_vec();
        bad[at..at + value.len()].copy_from_slice(value);
        bad
    };
    let mismatch = |stated, needed| RecordError::LengthMismatch { stated, needed };
    assert_parse_error(&[], RecordError::NeedMore { needed: 8, available: 0 });
    assert_parse_error(&good[..119], RecordError::NeedMore { needed: 120, available: 119 });
    assert_parse_error(&blank(123), RecordError::Blank { remaining: 123 });
    assert_parse_error(&[0; 100], RecordError::BadMagic { magic: 0 });
    assert_parse_error(&corrupted(0, &[0xFF; 4]), mismatch(-1, 91));
    assert_parse_error(&corrupted(0, &[0, 0, 0, 119]), mismatch(119, 120));
    assert_parse_error(&corrupted(84, &[0x7F, 0xFF, 0xFF, 0xFF]), mismatch(120, 88 + i64::from(i32::MAX)));
    assert_parse_error(&corrupted(84, &[0xFF; 4]), mismatch(120, 87));
    assert_parse_error(&corrupted(93, &[0xFF]), mismatch(120, 94 + 255));
    assert_parse_error(&corrupted(100, &[0, 17]), mismatch(120, 119));
    assert_parse_error(&corrupted(52, &[0, 1, 0, 0]), RecordError::Malformed { field: "born host" });
    assert_parse_error(&corrupted(94, &[0xFF]), RecordError::Malformed { field: "topic" });
    let (stored, computed) = (body_crc(b"hello"), body_crc(b"hellO"));
    assert_parse_error(&corrupted(92, b"O"), RecordError::BadCrc { stored, computed });
    assert!(RecordView::parse(&corrupted(92, b"O"), BodyCrc::Trust).is_ok());
}

#[test]
fn v1_record_with_a_topic_longer_than_127_bytes_is_parsed() {
    let topic = "t".repeat(200);
    let long = encode_as_stored(&NewRecord { topic: &topic, ..sample_record() });
    let size = long.len() as i32 - 1;
    // Turn the V2 record into a V1 record by dropping byte 93, the high byte of the topic length.
    let bytes = [&size.to_be_bytes(), &MAGIC_V1.to_be_bytes(), &long[8..93], &long[94..]].concat();
    assert_eq!(RecordView::parse(&bytes, BodyCrc::Check).map(|view| view.topic), Ok(&*topic));
}

#[test]
fn oversized_fields_are_not_encoded() {
    let mut out = BytesMut::new();
    let long = vec![b'x'; 32768];
    let properties = NewRecord { properties: &long, ..sample_record() };
    assert_eq!(encode(&properties, &mut out), Err(EncodeError::PropertiesTooLong { length: 32768 }));
    let long = "t".repeat(32768);
    let topic = NewRecord { topic: &long, ..sample_record() };
    assert_eq!(encode(&topic, &mut out), Err(EncodeError::TopicTooLong { length: 32768 }));
    assert!(out.is_empty());
}

#[test]
fn consecutive_records_are_iterated() {
    let mut bytes = encode_as_stored(&sample_record());
    bytes.unsplit(encode_as_stored(&NewRecord { body: b"second", ..sample_record() }));
    let bodies: Vec<_> = records(&bytes, BodyCrc::Check).map(|record| record.map(|view| view.body)).collect();
    assert_eq!(bodies, [Ok(&b"hello"[..]), Ok(b"second")]);
    let error_count = records(&bytes[..bytes.len() - 1], BodyCrc::Check).filter(Result::is_err).count();
    assert_eq!(error_count, 1);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..Default::default() })]
    #[test]
    fn every_record_round_trips(
        (topic, queue_id, flag, sys_flag) in ("[a-z%_]{0,200}", any::<i32>(), any::<i32>(), any::<i32>()),
        (born_host, store_host, reconsume_times) in (any::<SocketAddr>(), any::<SocketAddr>(), any::<i32>()),
        (body, properties) in (any::<Vec<u8>>(), any::<Vec<u8>>()),
    ) {
        // A record does not store the scope id or flow label of an IPv6 address.
        let ip_and_port_only = |host: SocketAddr| SocketAddr::new(host.ip(), host.port());
        assert_round_trip(&NewRecord {
            topic: &topic,
            queue_id: QueueId(queue_id),
            flag,
            sys_flag: sys_flag & !(BORN_HOST_V6 | STORE_HOST_V6),
            born_host: ip_and_port_only(born_host),
            store_host: ip_and_port_only(store_host),
            reconsume_times,
            body: &body,
            properties: &properties,
            ..sample_record()
        });
    }

    #[test]
    fn any_bytes_are_read_without_panic(bytes in any::<Vec<u8>>(), magic in prop_oneof![Just(MAGIC_V1), Just(MAGIC_V2), Just(BLANK_MAGIC), any::<i32>()]) {
        let mut bytes = bytes;
        if bytes.len() >= 8 {
            let size = bytes.len() as i32;
            bytes[..4].copy_from_slice(&size.to_be_bytes());
            bytes[4..8].copy_from_slice(&magic.to_be_bytes());
        }
        let frame = RecordFrame::parse(&bytes);
        if let Ok(view) = RecordView::parse(&bytes, BodyCrc::Trust) {
            prop_assert_eq!(view.bytes, &bytes[..]);
            prop_assert_eq!(frame.map(|frame| frame.body), Some(view.body));
        }
    }
}
