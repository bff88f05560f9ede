//! A container within a program of one's own: a NameServer and a broker, started, used by any client of RocketMQ, stopped.
//!
//! `cargo run --example embed`

use mqcontainer::{Configuration, Container};

const BROKER: &str = r#"
[namesrv]
listenPort = 9976
[container]
bindAddress = "127.0.0.1"
listenPort = 9811
[[broker]]
brokerName = "broker-a"
brokerIP1 = "127.0.0.1"
listenPort = 9911
storePathRootDir = "target/tmp/embedded"
"#;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let configuration = Configuration::from_text(BROKER)?;
    configuration.warnings().for_each(|warning| eprintln!("warning: {warning}"));

    let container = Container::launch(configuration).await?;
    container.ready().await?;
    for broker in container.brokers() {
        println!("{} is {} at {}", broker.title(), broker.state.word(), broker.endpoint);
    }
    println!("clients find it through {:?}", container.addresses().name_server);

    let unsaved = container.shutdown().await;
    println!("stopped; not saved: {unsaved:?}");
    Ok(())
}
