//! The summary that `mqcontainer check` prints for a valid configuration.

use std::fmt::Write;

use super::checked::{Broker, Config, FlushDiskType};

/// Formats the process's ports, one component per line, followed by a table of the brokers.
#[must_use]
pub fn summary(config: &Config) -> String {
    let container = &config.container;
    // A fast port is `listenPort` - 2 (RocketMQ's VIP channel).
    let (main, fast) = (container.ports.main, container.ports.fast);
    let mut out = String::new();
    if container.ports.are_enabled() {
        write_labeled_line(&mut out, "container", &format!("{}:{main} and {fast}", container.bind));
    }
    if let Some(namesrv) = &config.namesrv {
        write_labeled_line(&mut out, "namesrv", &format!("{}:{}", namesrv.bind, namesrv.port));
        for (network, port) in namesrv.networks.ports() {
            write_labeled_line(&mut out, "namesrv", &format!("{}:{port} (network {network})", namesrv.bind));
        }
    }
    if let Some(controller) = &config.controller {
        write_labeled_line(
            &mut out,
            "controller",
            &format!("{}:{}, {}", controller.bind, controller.port(), controller.display_name()),
        );
    }
    if let Some(http) = &config.http {
        write_labeled_line(&mut out, "http", &http.listen.to_string());
    }
    if let Some(proxy) = &config.proxy {
        write_labeled_line(&mut out, "proxy", &format!("{}:{} (gRPC)", proxy.bind, proxy.grpc_port));
        if proxy.remoting_port != 0 {
            write_labeled_line(&mut out, "proxy", &format!("{}:{} (remoting)", proxy.bind, proxy.remoting_port));
        }
    }
    if let Some(bucket) = &config.archive.bucket {
        write_labeled_line(&mut out, "archive", &format!("{} at {}", bucket.url(), bucket.endpoint));
    }
    let name_servers = match &container.address_server {
        Some(server) => format!("the NameServers that {} lists", server.url),
        None => container.namesrv_addrs.join(" and "),
    };
    // A standalone Proxy has no broker to register, so show the NameServers from which it gets its routes instead.
    match config.proxy.as_ref().filter(|_| config.brokers.is_empty() && !container.ports.are_enabled()) {
        Some(proxy) => {
            let source = if proxy.namesrv_addrs.is_empty() { name_servers } else { proxy.namesrv_addrs.join(" and ") };
            write_labeled_line(&mut out, "routes", &format!("from {source}"));
        }
        None if name_servers.is_empty() => write_labeled_line(&mut out, "registers", "nowhere"),
        None => write_labeled_line(&mut out, "registers", &format!("at {name_servers}")),
    }
    if config.brokers.is_empty() {
        return out;
    }
    out.push('\n');
    let header = ["BROKER", "CLUSTER", "ROLE", "ADDRESS", "FAST", "HA", "FLUSH", "STORE"].map(str::to_owned);
    let rows: Vec<[String; 8]> = std::iter::once(header).chain(config.brokers.iter().map(broker_row)).collect();
    write_columns(&mut out, &rows);
    out
}

fn write_labeled_line(out: &mut String, name: &str, value: &str) {
    let result = writeln!(out, "{name:<11} {value}");
    debug_assert!(result.is_ok(), "writing into a String does not fail");
}

fn broker_row(broker: &Broker) -> [String; 8] {
    let flush_disk_type = match broker.store.flush.disk {
        FlushDiskType::Async => "async",
        FlushDiskType::Sync => "sync",
    };
    [
        broker.display_name(),
        broker.identity.cluster.clone(),
        // `CONTROLLED` means that a Controller elects the master.
        if broker.controller_mode.is_some() { "CONTROLLED" } else { broker.role.as_str() }.to_owned(),
        broker.client_endpoint(),
        broker.ports.fast.to_string(),
        broker.ports.ha.to_string(),
        flush_disk_type.to_owned(),
        broker.store.root.display().to_string(),
    ]
}

/// Appends a table in which each column is as wide as its widest cell.
pub(super) fn write_columns<const N: usize>(out: &mut String, rows: &[[String; N]]) {
    let widths: [usize; N] =
        std::array::from_fn(|column| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0));
    for row in rows {
        let mut text = String::new();
        for (cell, width) in row.iter().zip(widths) {
            let result = write!(text, "{cell:<width$}  ");
            debug_assert!(result.is_ok(), "writing into a String does not fail");
        }
        out.push_str(text.trim_end());
        out.push('\n');
    }
}
