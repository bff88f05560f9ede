//! The records of the trace topic. `tests/interop/trace.rs` exchanges them with Java.

use mqcontainer_protocol::trace_record::{TraceEvent, TraceRecord, parse_all};

use crate::support::rng::SeededRng;

/// One record of each type, with `|` between the fields.
const SAMPLES: [&str; 5] = [
    "Pub|17|region|group|topic|id|tag|k1 k2|host:1|5|3|0|offset|true",
    "SubBefore|17|region|group|request|id|2|null",
    "SubAfter|request|id|3|false|k1|4|17|group",
    "EndTransaction|17|region|group|topic|id|tag|k1|host:1|2|transaction|COMMIT_MESSAGE|false",
    "Recall|17|region|group|topic|id|true",
];

fn encoded(sample: &str) -> String {
    sample.replace('|', "\u{1}") + "\u{2}"
}

fn parsed(sample: &str) -> TraceRecord {
    parse_all(&encoded(sample)).next().unwrap().unwrap()
}

#[test]
fn current_and_older_forms_are_parsed() {
    for sample in SAMPLES {
        let record = parsed(sample);
        assert_eq!((record.time, &*record.group, &*record.id), (Some(17), "group", "id"));
        assert_eq!(record.encode(), encoded(sample));
        assert_eq!(parsed(&format!("{sample}|client host")), record);
    }
    assert_eq!(parsed("SubAfter|request|id|3|true|k1").time, None);
    assert!(matches!(parsed("Pub|17|r|g|t|id|||host:1|5|3|0|true").event, TraceEvent::Pub { is_success: true, .. }));
}

#[test]
fn a_field_cannot_add_a_record() {
    let mut record = parsed(SAMPLES[1]);
    record.keys = format!("\u{2}{}", encoded(SAMPLES[4]));
    assert_eq!(parse_all(&record.encode()).count(), 1);
}

#[test]
fn a_damaged_record_is_rejected_or_survives_a_round_trip_and_leaves_the_next_intact() {
    const VALUES: [&str; 10] = ["", "null", "-1", "+7", "99999999999", "true", "größe", "Pub", "|", "\u{2}"];
    let mut rng = SeededRng::from_environment();
    let mut rejected = 0;
    for _ in 0..5_000 {
        let mut fields: Vec<&str> = SAMPLES[rng.index(SAMPLES.len())].split('|').collect();
        fields.truncate(rng.within(1..=30));
        for _ in 0..rng.below(3) {
            let index = rng.index(fields.len());
            fields[index] = VALUES[rng.index(VALUES.len())];
        }
        let body = encoded(&fields.join("|")) + &encoded(SAMPLES[0]);
        assert_eq!(parse_all(&body).last(), Some(Ok(parsed(SAMPLES[0]))), "{body:?}");
        rejected += usize::from(parse_all(&body).any(|record| record.is_err()));
        for record in parse_all(&body).flatten() {
            assert_eq!(parse_all(&record.encode()).collect::<Vec<_>>(), [Ok(record)], "{body:?}");
        }
    }
    assert!((500..4_500).contains(&rejected), "{rejected}");
}
