//! Startup banner: the table printed to stdout after every broker has started or failed. A "joining" broker has started
//! but still waits for the other brokers of its group.

use std::fmt::Write;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use mqcontainer_config::{Config, Container};
use mqcontainer_env::TlsMode;

use crate::container::supervisor::status::{BrokerStatus, State};

/// Formats the banner: the addresses of all brokers and services, and the reason for each broker that is not ready.
/// `startup_duration` is the time that the container took to start.
pub(crate) fn format_banner(
    config: &Config,
    brokers: &[BrokerStatus],
    http: Option<SocketAddr>,
    now: Duration,
    startup_duration: Duration,
) -> String {
    let mut out = String::new();
    let mut push_line = |text: String| {
        let result = writeln!(out, "{}", text.trim_end());
        debug_assert!(result.is_ok(), "writing into a String does not fail");
    };
    let rows: Vec<[String; 6]> = std::iter::once(HEADER.map(str::to_owned)).chain(brokers.iter().map(row)).collect();
    let widths: [usize; 6] =
        std::array::from_fn(|column| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0));
    // Without brokers, omit the header row too.
    for row in rows.iter().skip(usize::from(brokers.is_empty())) {
        push_line(row.iter().zip(widths).map(|(cell, width)| format!("{cell:<width$}  ")).collect());
    }
    for broker in brokers {
        let (state_name, detail) = (broker.state.name(), broker.state.detail(now));
        if !broker.state.is_ready() && !detail.is_empty() {
            push_line(format!("{} {state_name}: {detail}", broker.display_name()));
        } else if let Some(replica) = broker.controller_mode_status() {
            push_line(format!("{}: {replica}", broker.display_name()));
        }
    }
    let (bind, ports) = (config.container.bind, config.container.ports);
    push_line(String::new());
    if let Some(host) = &config.cluster_host {
        push_line(format!("host        {}", host.name));
    }
    if ports.are_enabled() {
        push_line(format!("container   {}", SocketAddr::new(bind, ports.main)));
    }
    if let Some(namesrv) = &config.namesrv {
        push_line(format!("NameServer  {}", SocketAddr::new(namesrv.bind, namesrv.port)));
    }
    if let Some(controller) = &config.controller {
        push_line(format!(
            "Controller  {}, {}",
            SocketAddr::new(controller.bind, controller.port()),
            controller.display_name()
        ));
    }
    if let Some(http) = http {
        let scheme = if config.tls.http_mode == TlsMode::Enforcing { "https" } else { "http" };
        push_line(format!("http        {scheme}://{http}/metrics /readyz /brokers"));
        push_line(format!("status page {scheme}://{}/ui", browsable_address(http)));
    }
    if let Some(proxy) = &config.proxy {
        push_line(format!("Proxy       {} (gRPC)", SocketAddr::new(proxy.bind, proxy.grpc_port)));
        if proxy.remoting_port != 0 {
            push_line(format!("Proxy       {} (remoting)", SocketAddr::new(proxy.bind, proxy.remoting_port)));
        }
    }
    if !brokers.is_empty() {
        push_line(format!("shared      {}", describe_sharing(&config.container)));
    }
    full_disk_warning(brokers).into_iter().for_each(&mut push_line);
    let serving = brokers.iter().filter(|broker| broker.state.is_ready()).count();
    push_line(format!("{serving} of {} brokers serve after {} ms", brokers.len(), startup_duration.as_millis()));
    out
}

fn describe_sharing(config: &Container) -> String {
    let threads = |count: usize, kind: &str| format!("{count} {kind} thread{}", if count == 1 { "" } else { "s" });
    format!(
        "{}, {}, {} MiB for requests",
        threads(config.worker_threads, "worker"),
        threads(config.limits.io_threads, "I/O"),
        config.limits.inbound_bytes >> 20
    )
}

/// Returns one line about the first disk that is too full for sends. Brokers usually share it, and each logs its own state.
fn full_disk_warning(brokers: &[BrokerStatus]) -> Option<String> {
    brokers.iter().find_map(|broker| {
        let State::Serving(serving) = &broker.state else { return None };
        let percent = serving.handle.full_disk_percent_at_start?.round();
        Some(format!(
            "warning: sends are refused because the disk of {} is {percent}% full; free some space, or raise \
             diskSpaceWarningLevelRatio (up to 99)",
            broker.store.display()
        ))
    })
}

/// Replaces a wildcard address, which browsers refuse to open, with the loopback address.
fn browsable_address(address: SocketAddr) -> SocketAddr {
    match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => (Ipv4Addr::LOCALHOST, address.port()).into(),
        IpAddr::V6(ip) if ip.is_unspecified() => (Ipv6Addr::LOCALHOST, address.port()).into(),
        _ => address,
    }
}

/// Returns the text of the ROLE column. In Controller mode, it is the elected role and the epoch. In a DLedger group,
/// whose Raft status is in `standing`, it is the Raft role and the term. Otherwise it is the configured role.
fn role_text(broker: &BrokerStatus) -> String {
    if let Some(replica) = broker.controller_mode_status() {
        return format!("{} epoch {}", broker.role_now(), replica.epoch);
    }
    match &broker.standing {
        Some(raft_status) => format!("{} term {}", broker.role_now(), raft_status.term),
        None => broker.configured_role().to_owned(),
    }
}

const HEADER: [&str; 6] = ["BROKER", "ROLE", "ADDRESS", "MESSAGES", "READY AFTER", "STORE"];

fn row(broker: &BrokerStatus) -> [String; 6] {
    let (messages, ready_after) = match &broker.state {
        State::Serving(serving) => {
            let startup_time = format!("{} ms", serving.took.as_millis());
            (serving.messages.to_string(), serving.joining.as_ref().map_or(startup_time, |_| "joining".to_owned()))
        }
        state => ("-".to_owned(), state.name().to_owned()),
    };
    [
        broker.display_name(),
        role_text(broker),
        broker.endpoint.clone(),
        messages,
        ready_after,
        broker.store.display().to_string(),
    ]
}
