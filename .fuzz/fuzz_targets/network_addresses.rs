//! Fuzz target for the addresses that a broker advertises per network: `cargo +nightly fuzz run network_addresses`. It
//! checks that any addresses that a broker accepts from its configuration survive a round trip through the header that
//! the NameServer parses.
#![no_main]

use libfuzzer_sys::fuzz_target;
use mqcontainer_protocol::networks::NetworkAddresses;

fuzz_target!(|text: &str| {
    if let Ok(addresses) = NetworkAddresses::parse(text.split(';'), Some(10_911)) {
        assert_eq!(NetworkAddresses::from_header(&addresses.to_string()), Ok(addresses));
    }
});
