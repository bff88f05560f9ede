//! Reservation of free ports. The examples, tests and benches of this package run concurrently in many processes, and
//! must not pick the same port.

/// Finds a port `p` such that `p + offset` is free for each of `offsets`, reserves those ports until this process
/// exits, and returns `p`.
pub fn claim(offsets: &[i32]) -> u16 {
    // The servers of all tests that run at once share the limit of this process.
    mqcontainer_env::raise_file_limit();
    match mqcontainer_env::claim_port(offsets) {
        Ok(port) => port,
        Err(error) => panic!("{error}"),
    }
}

/// Listens on a loopback port. Unlike a `TcpListener`, the socket frees the port on drop even while another test is
/// spawning a process. Must be called inside a runtime.
pub fn occupy(port: u16) -> std::io::Result<mqcontainer_env::ListeningSocket> {
    mqcontainer_env::listen(([127, 0, 0, 1], port).into(), 1)
}
