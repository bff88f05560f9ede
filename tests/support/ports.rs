//! Reservation of free ports. The examples, tests and benches of this package run concurrently in many processes, and
//! must not pick the same port.

/// Reserves a free port, together with the ports at `offsets` from it, until this process exits.
pub fn claim(offsets: &[i32]) -> u16 {
    // Each claimed port keeps a file open until the process ends, and one process runs hundreds of tests.
    mqcontainer::env::raise_file_limit();
    match mqcontainer::env::claim_port(offsets) {
        Ok(port) => port,
        Err(error) => panic!("{error}"),
    }
}
