//! Ports that nobody else takes: examples, tests and benches of this package run side by side, in many processes.

/// A port that is free together with those at these distances, for as long as this process runs.
pub fn claim(offsets: &[i32]) -> u16 {
    // Each claimed port keeps a file open until the process ends, and one process runs hundreds of tests.
    mqcontainer::env::raise_file_limit();
    match mqcontainer::env::claim_port(offsets) {
        Ok(port) => port,
        Err(error) => panic!("{error}"),
    }
}
