//! Fuzz target for recall handles and timer progress: `cargo +nightly fuzz run timer`. Any input is rejected or
//! survives a round trip. `ExternalProgress` is decoded from another broker's timer checkpoint, which has at least 56
//! bytes.
#![no_main]

use libfuzzer_sys::fuzz_target;
use mqcontainer_protocol::recall::RecallHandle;
use mqcontainer_store::timers::{ExternalProgress, TimerProgress};

fuzz_target!(|bytes: &[u8]| {
    if let Ok(handle) = RecallHandle::decode(&String::from_utf8_lossy(bytes)) {
        assert_eq!(RecallHandle::decode(&handle.encode()), Ok(handle));
    }
    assert!(TimerProgress::decode(bytes).is_none_or(|progress| progress.encode() == bytes));
    assert!(ExternalProgress::decode(bytes).is_none() || bytes.len() >= 56);
});
