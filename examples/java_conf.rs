//! Example of using an unmodified Java `.conf` file. The TOML configuration includes it, and GET_BROKER_CONFIG reports
//! its values as a Java broker would.
//!
//! `cargo run --example java_conf [FIRST_PORT]`
#![allow(clippy::disallowed_methods, reason = "an example writes its own file")]

mod support;

use mqcontainer::admin::Broker;
use support::{ExampleResult, Ports, create_topic, java_conf, launch, local_address, read, send, shut_down};

const TOPIC: &str = "FromJava";

#[tokio::main]
async fn main() -> ExampleResult<()> {
    let dir = tempfile::tempdir()?;
    let mut ports = Ports::from_arguments()?;
    let port = ports.take();
    let conf = java_conf("broker-j", port, &dir.path().join("store"));
    println!("broker-j.conf:\n{conf}");
    std::fs::write(dir.path().join("broker-j.conf"), &conf)?;
    let (container, admin) = launch(dir.path(), &mut ports, "[[broker]]\ninclude = \"broker-j.conf\"").await?;

    let reported = admin.broker_config(&Broker::from_address(&local_address(port))).await?;
    for key in ["brokerName", "brokerRole", "flushDiskType", "mappedFileSizeCommitLog"] {
        println!("the broker reports {key}={}", reported.get(key).ok_or(key)?);
    }
    create_topic(&admin, TOPIC).await?;
    send(&admin, TOPIC, "broker-j", "a message").await?;
    println!("read back {:?}", read(&admin, TOPIC, "broker-j", 1).await?);
    shut_down(container).await
}
