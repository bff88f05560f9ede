//! Fuzz target for the objects of an archive: `cargo +nightly fuzz run archive_object`. Each input must either be
//! rejected or yield a manifest, entry, locator page, state or name that readers can use without leaving its bounds.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| mqcontainer_store::exercise_archive_decoders(bytes));
