//! Fuzz target for the Controller-mode replication frames: `cargo +nightly fuzz run auto_switch`. Any input is
//! rejected, is incomplete, or decodes to a frame that survives a round trip.
#![no_main]

use bytes::BytesMut;
use libfuzzer_sys::fuzz_target;
use mqcontainer_protocol::auto_switch::{MasterFrame, SlaveFrame};
use mqcontainer_protocol::body::log_sample::LogSample;

fuzz_target!(|bytes: &[u8]| {
    if let Some(sample) = LogSample::decode(bytes) {
        assert_eq!(sample.encode(), bytes);
        sample.compare(&sample);
    }
    if let Ok(Some(frame)) = MasterFrame::decode(&mut BytesMut::from(bytes)) {
        let mut encoded = Vec::new();
        let body = frame.clone().encode(&mut encoded);
        encoded.extend(body);
        assert_eq!(MasterFrame::decode(&mut BytesMut::from(&encoded[..])), Ok(Some(frame)));
    }
    if let Ok(Some(frame)) = SlaveFrame::decode(&mut BytesMut::from(bytes)) {
        let mut encoded = Vec::new();
        frame.encode(&mut encoded);
        assert_eq!(SlaveFrame::decode(&mut BytesMut::from(&encoded[..])), Ok(Some(frame)));
    }
});
