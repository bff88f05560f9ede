//! `cargo +nightly fuzz run pop`: any text is refused as a handle or as a pop's answer, or gives handles that are read back the same.
#![no_main]

use libfuzzer_sys::fuzz_target;
use mqcontainer::protocol::headers::pop::PopResponse;
use mqcontainer::protocol::ids::{QueueId, QueueOffset};
use mqcontainer::protocol::pop::{Handle, Receipts};

fuzz_target!(|text: &str| {
    let mut parts = text.split('\0');
    let (start_offset_info, msg_offset_info, order_count_info) = (parts.next(), parts.next(), parts.next());
    let answer = PopResponse { start_offset_info, msg_offset_info, order_count_info, ..PopResponse::default() };
    let made = Receipts::read(&answer, "b").ok().and_then(|receipts| receipts.handle("t", QueueId(0), QueueOffset(1)));
    for handle in made.into_iter().chain(Handle::parse(text)) {
        assert_eq!(Handle::parse(&handle.to_string()), Ok(handle));
    }
});
