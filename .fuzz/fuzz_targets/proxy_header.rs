//! Fuzz target for HAProxy's PROXY header: `cargo +nightly fuzz run proxy_header`. The result must not depend on how
//! the network splits the input, or on the bytes after the header.
#![no_main]

use libfuzzer_sys::fuzz_target;
use mqcontainer_remoting::proxy_header::{HeaderDetection, detect};

fuzz_target!(|bytes: &[u8]| {
    let whole = detect(bytes);
    for end in 0..bytes.len() {
        let partial = detect(&bytes[..end]);
        match whole {
            HeaderDetection::Header { length, .. } if end < length => assert_eq!(partial, HeaderDetection::Incomplete),
            HeaderDetection::Header { .. } => assert_eq!(partial, whole),
            _ => assert!(partial == HeaderDetection::Incomplete || partial == whole),
        }
    }
    if let HeaderDetection::Header { length, .. } = whole {
        assert!(length <= bytes.len());
    }
});
