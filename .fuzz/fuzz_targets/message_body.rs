//! Fuzz target for the decompression and escaping of message bodies in `mqcontainer read`: `cargo +nightly fuzz run
//! message_body`. Decompression stays within its limit, and no control character survives escaping.
#![no_main]

use libfuzzer_sys::fuzz_target;
use mqcontainer::admin::Compression;
use mqcontainer_tools::commands::escape;

const BYTES_MAX: usize = 1 << 16;

fuzz_target!(|bytes: &[u8]| {
    for format in [Compression::Zlib, Compression::Lz4, Compression::Zstd] {
        assert!(format.decompress(bytes, BYTES_MAX).unwrap_or_default().len() <= BYTES_MAX);
    }
    assert!(!escape(bytes).contains(char::is_control));
});
