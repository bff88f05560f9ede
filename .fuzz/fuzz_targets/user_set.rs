//! Fuzz target for the users that replicas exchange and save: `cargo +nightly fuzz run user_set`. Each input must
//! either be rejected or yield a valid table that stops changing when the same input is merged repeatedly.
#![no_main]

use libfuzzer_sys::fuzz_target;
use mqcontainer_auth::AccessTable;
use mqcontainer_auth::user_set::merge_user_sets;

fuzz_target!(|json: &[u8]| {
    if let Some(table) = merge_user_sets(&[json, json]) {
        assert_eq!(AccessTable::from_json(&table.to_json()).as_ref(), Ok(&table));
        assert_eq!(merge_user_sets(&[json, json, json]), Some(table));
    }
});
