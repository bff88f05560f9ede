//! Example of embedding a NameServer and a broker in your own program: `cargo run --example embed [PORT]`

use mqcontainer::{Configuration, Container};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // The container uses the ten ports from this one on.
    let port: u16 = std::env::args().nth(1).map_or(Ok(9970), |argument| argument.parse())?;
    let config = format!(
        r#"
        namesrv = {{ listenPort = {port}, kvConfigPath = "target/tmp/embedded/kvConfig.json" }}
        container = {{ bindAddress = "127.0.0.1", listenPort = {container_port} }}
        [[broker]]
        brokerName = "broker-a"
        brokerIP1 = "127.0.0.1"
        listenPort = {broker_port}
        storePathRootDir = "target/tmp/embedded/broker-a"
        "#,
        container_port = port + 4,
        broker_port = port + 8,
    );
    let container = Container::launch(Configuration::from_text(&config)?).await?;
    container.ready().await?;
    for broker in container.brokers() {
        println!("{} is {} at {}", broker.display_name(), broker.state.name(), broker.endpoint);
    }
    println!("clients connect through {:?}", container.addresses().name_server);
    // `shutdown` reports any state that could not be written to disk.
    println!("stopped; not saved: {:?}", container.shutdown().await);
    Ok(())
}
