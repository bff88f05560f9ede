//! Fuzz target for POP receipt handles: `cargo +nightly fuzz run pop`. Any text, parsed as a handle or as a POP
//! response, is rejected or yields handles that survive a round trip.
#![no_main]

use libfuzzer_sys::fuzz_target;
use mqcontainer_protocol::headers::pop::PopResponse;
use mqcontainer_protocol::ids::{QueueId, QueueOffset};
use mqcontainer_protocol::pop::{Handle, Receipts};

fuzz_target!(|text: &str| {
    let mut parts = text.split('\0');
    let (start_offset_info, msg_offset_info, order_count_info) = (parts.next(), parts.next(), parts.next());
    let response = PopResponse { start_offset_info, msg_offset_info, order_count_info, ..PopResponse::default() };
    let handle_from_response =
        Receipts::read(&response, "b").ok().and_then(|receipts| receipts.handle("t", QueueId(0), QueueOffset(1)));
    for handle in handle_from_response.into_iter().chain(Handle::parse(text)) {
        assert_eq!(Handle::parse(&handle.to_string()), Ok(handle));
    }
});
