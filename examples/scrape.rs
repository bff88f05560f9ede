//! Example of the HTTP endpoints: one `/metrics` scrape for all brokers of the process, plus `/livez`, `/readyz`,
//! `/servingz` and `/brokers`.
//!
//! `cargo run --example scrape [FIRST_PORT]`

#![allow(clippy::disallowed_methods, reason = "an example uses a plain socket")]

mod support;

use std::net::SocketAddr;

use support::{ExampleResult, Ports, broker_table, create_topic, launch, send, shut_down};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const TOPIC: &str = "Orders";

#[tokio::main]
async fn main() -> ExampleResult<()> {
    let dir = tempfile::tempdir()?;
    let mut ports = Ports::from_arguments()?;
    let brokers = broker_table("broker-a", ports.take()) + &broker_table("broker-b", ports.take());
    let (container, admin) = launch(dir.path(), &mut ports, &brokers).await?;
    create_topic(&admin, TOPIC).await?;
    for number in 0..5 {
        send(&admin, TOPIC, "broker-a", &format!("order {number}")).await?;
    }
    send(&admin, TOPIC, "broker-b", "another").await?;

    let http = container.addresses().http.ok_or("the configuration has no [http] table")?;
    for path in ["/livez", "/readyz", "/servingz", "/brokers"] {
        let (status, body) = get(http, path).await?;
        println!("{path} {status}\n{body}");
    }
    let (status, metrics) = get(http, "/metrics").await?;
    let series_count = metrics.lines().filter(|line| !line.starts_with('#')).count();
    println!("/metrics {status}, {series_count} series; some of them:");
    let wanted =
        ["rocketmq_messages_in_total{", "rocketmq_storage_size_bytes{", "mqcontainer_broker_up{", "process_threads"];
    for line in metrics.lines().filter(|line| wanted.iter().any(|name| line.starts_with(name))) {
        println!("{line}");
    }
    if status != 200 || !metrics.contains("topic=\"Orders\"") {
        return Err("the scrape does not show the messages".into());
    }
    shut_down(container).await
}

/// Sends an HTTP GET and returns the status and body.
async fn get(address: SocketAddr, path: &str) -> ExampleResult<(u16, String)> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    let (header, body) = response.split_once("\r\n\r\n").ok_or("not HTTP")?;
    let status = header.split(' ').nth(1).ok_or("no status")?.parse()?;
    Ok((status, body.to_owned()))
}
