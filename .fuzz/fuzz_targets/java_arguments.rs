//! Fuzz target for the options of Java's start commands: `cargo +nightly fuzz run java_arguments`. Any command line is
//! rejected, or yields values that are parts of it. Zero bytes separate the arguments.
#![no_main]

use libfuzzer_sys::fuzz_target;
use mqcontainer::internal::{Arguments, BROKER_WITH_PROXY};

fuzz_target!(|line: &str| {
    let words: Vec<String> = line.split('\0').map(str::to_owned).collect();
    if let Ok(Arguments { options, positional }) = Arguments::parse(BROKER_WITH_PROXY, &words) {
        assert!(options.iter().map(|(_, value)| value).chain(&positional).all(|value| line.contains(value)));
    }
});
