//! Tests of the container that need access to its internals.

mod escape;
mod inventory;
mod local_clients;

use std::path::Path;

use super::*;

/// Loads a configuration with `lines` in `[container.limits]`. `expected` is either the error text or the resulting
/// transport limits: connections, request bytes, partial frame bytes, outbound bytes and frames per outbox (a
/// connection's queue of unsent responses).
fn check_transport_limits(lines: &str, expected: Result<(u64, usize, usize, usize, usize), &str>) {
    let text = format!("[container]\n[container.limits]\n{lines}\n[[broker]]\nbrokerName = \"b\"\n");
    // The machine's files could show a memory limit, which would lower the defaults.
    let host = HostEnv { read: Box::new(|_| Err(std::io::ErrorKind::NotFound.into())), ..host_env() };
    let loaded = Config::load(Path::new("container.toml"), text.as_bytes(), &host);
    let actual = loaded.map(|(config, _warnings)| {
        let transport = Transport::new(transport_limits(&config));
        let limits = transport.limits();
        (limits.connections, limits.request_bytes, limits.partial_bytes, limits.outbound_bytes, limits.outbox_frames)
    });
    assert_eq!(actual.map_err(|errors| errors.to_string()), expected.map_err(str::to_owned), "{lines}");
}

#[test]
fn transport_limits_come_from_the_configuration() {
    let mib = 1 << 20;
    check_transport_limits("", Ok((20_000, 512 * mib, 128 * mib, 256 * mib, 1_024)));
    let byte_limit_lines = "inbound_bytes = \"17MiB\"\npartial_bytes = \"32MiB\"\noutbound_bytes = \"18MiB\"\n";
    let lines = format!("connections = 7\noutbox_frames = 9\n{byte_limit_lines}");
    check_transport_limits(&lines, Ok((7, 17 * mib, 32 * mib, 18 * mib, 9)));
    let too_small_error = "container.toml:3: limits.partial_bytes = \"31MiB\": expected bytes, 32MiB to 1TiB";
    check_transport_limits("partial_bytes = \"31MiB\"", Err(too_small_error));
}
