//! Fuzz target for users, policies and ACL 1.0 files: `cargo +nightly fuzz run access_files`. Each parser must either
//! reject the input or return a value that is unchanged after being serialized and parsed again.
#![no_main]

use libfuzzer_sys::fuzz_target;
use mqcontainer_auth::{AccessTable, AddressList, PlainAcl, ResourcePattern};

fuzz_target!(|text: &str| {
    let migrated = PlainAcl::parse([("plain_acl.yml", text)]).ok().map(|acl| acl.migrate().0);
    for table in migrated.into_iter().chain(AccessTable::from_json(text.as_bytes())) {
        assert_eq!(AccessTable::from_json(&table.to_json()), Ok(table));
    }
    if let Ok(pattern) = text.parse::<ResourcePattern>() {
        assert_eq!(pattern.to_string().parse(), Ok(pattern));
    }
    if let Ok(addresses) = text.parse::<AddressList>() {
        assert_eq!(addresses.to_string().parse(), Ok(addresses));
    }
});
