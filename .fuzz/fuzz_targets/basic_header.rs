//! Fuzz target for the `Authorization` header of HTTP requests: `cargo +nightly fuzz run basic_header`. Any header is
//! rejected or parsed without a panic, and a header that encodes a user and a password yields exactly those.
#![no_main]

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use libfuzzer_sys::fuzz_target;
use mqcontainer_auth::{Credentials, parse_basic_header};

fuzz_target!(|text: &str| {
    if let Some(credentials) = parse_basic_header(text) {
        assert!(!credentials.access_key.contains(':'));
    }
    let expected = text.split_once(':').map(|(user, password)| Credentials::new(user, password));
    assert_eq!(parse_basic_header(&format!("Basic {}", STANDARD.encode(text))), expected);
});
