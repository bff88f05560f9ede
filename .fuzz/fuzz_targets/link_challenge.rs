//! Fuzz target for the challenge of replication and Raft links: `cargo +nightly fuzz run link_challenge`. A peer that
//! sends arbitrary bytes is refused by both sides, and gets no proof from the acceptor.
#![no_main]

use futures_util::FutureExt;
use libfuzzer_sys::fuzz_target;
use mqcontainer_auth::Credentials;
use mqcontainer_env::SystemEntropy;
use mqcontainer_replication::link::challenge::{run_as_acceptor, run_as_dialer};

/// The length of the acceptor's preamble and nonce, which it sends before the dialer has proved anything.
const GREETING_BYTES: usize = 8 + 32;

fuzz_target!(|bytes: &[u8]| {
    let accepted = [Credentials::new("container", "secret")];
    let channel_binding = [7; 32];

    let mut stream = tokio::io::join(bytes, Vec::new());
    let result = run_as_acceptor(&mut stream, channel_binding, &accepted, &SystemEntropy).now_or_never();
    assert!(matches!(result, Some(Err(_))));
    assert!(stream.writer().len() <= GREETING_BYTES);

    let mut stream = tokio::io::join(bytes, Vec::new());
    let result = run_as_dialer(&mut stream, channel_binding, &accepted[0], &SystemEntropy).now_or_never();
    assert!(matches!(result, Some(Err(_))));
});
