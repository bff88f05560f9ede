//! Fuzz target for the records of the trace topic: `cargo +nightly fuzz run trace_record`. Each record is rejected or
//! survives a round trip.
#![no_main]

use libfuzzer_sys::fuzz_target;
use mqcontainer_protocol::trace_record::parse_all;

fuzz_target!(|bytes: &[u8]| {
    for record in parse_all(&String::from_utf8_lossy(bytes)).flatten() {
        assert_eq!(parse_all(&record.encode()).collect::<Vec<_>>(), [Ok(record)]);
    }
});
