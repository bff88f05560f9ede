//! Example of `AdminClient`: it creates a topic, sends messages, reads them back and checks the cluster's health. The
//! client works with any RocketMQ cluster; this example starts its own.
//!
//! `cargo run --example admin_client [PORT]`

use std::error::Error;

use mqcontainer::admin::{AdminClient, NewMessage, ReadEvent, ReadOptions, Scope, TopicSettings};
use mqcontainer::{Configuration, Container};

const TOPIC: &str = "Orders";

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    // The container uses the ten ports from this one on.
    let port: u16 = std::env::args().nth(1).map_or(Ok(9970), |argument| argument.parse())?;
    let dir = tempfile::tempdir()?;
    let config = format!(
        r#"
        namesrv = {{ listenPort = {port}, kvConfigPath = "{dir}/kvConfig.json" }}
        container = {{ bindAddress = "127.0.0.1", listenPort = {container_port} }}
        [[broker]]
        brokerName = "broker-a"
        brokerIP1 = "127.0.0.1"
        listenPort = {broker_port}
        storePathRootDir = "{dir}/broker-a"
        "#,
        dir = dir.path().display(),
        container_port = port + 4,
        broker_port = port + 8,
    );
    let container = Container::launch(Configuration::from_text(&config)?).await?;
    container.ready().await?;

    let result = administer(&AdminClient::new(&format!("127.0.0.1:{port}"))).await;
    for failure in container.shutdown().await {
        eprintln!("not saved: {failure}");
    }
    result
}

async fn administer(admin: &AdminClient) -> Result<(), Box<dyn Error>> {
    // An operation on several brokers can succeed in part. `into_complete` turns any broker's error into a failure.
    let settings = TopicSettings { read_queues: Some(1), write_queues: Some(1), ..TopicSettings::default() };
    admin.create_topic(TOPIC, &settings, &Scope::default()).await?.into_complete()?;

    let mut producer = admin.producer(TOPIC).await?;
    for body in ["first order", "second order"] {
        let receipt = producer.send(&NewMessage { body: body.into(), ..NewMessage::default() }).await?;
        println!("{} stored a message at offset {}", receipt.broker, receipt.offset);
    }

    // With `follow`, the reader waits for messages that are not readable yet.
    let mut reader = admin.read(TOPIC, ReadOptions { follow: true, ..ReadOptions::default() }).await?;
    let mut bodies = Vec::new();
    while bodies.len() < 2 {
        match reader.next().await.ok_or("the reader has ended")? {
            ReadEvent::Message(message) => bodies.push(String::from_utf8(message.body()?.to_vec())?),
            ReadEvent::Gap(error) | ReadEvent::Interrupted(error) => return Err(error.into()),
        }
    }
    println!("read {bodies:?}");

    println!("problems: {:?}", admin.health().await?.problems);
    Ok(())
}
