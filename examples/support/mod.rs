//! Code that several examples share. It uses only the crate root and `admin`, so it can be copied along with them.
#![allow(dead_code, reason = "no example needs all of it")]
#![allow(clippy::disallowed_methods, reason = "examples are not part of the server")]

pub mod process;

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use mqcontainer::admin::{AdminClient, NewMessage, ReadEvent, ReadOptions, Scope, TopicSettings};
use mqcontainer::{Configuration, Container};

pub type ExampleResult<T> = Result<T, Box<dyn Error>>;

/// The time after which an example gives up waiting.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Hands out the ports of an example, from its first argument on or else from 9900 on.
pub struct Ports {
    next: u16,
}

impl Ports {
    pub fn from_arguments() -> ExampleResult<Ports> {
        Ok(Ports { next: std::env::args().nth(1).map_or(Ok(9900), |argument| argument.parse())? })
    }

    /// Returns a `listenPort`. A broker or container also uses the port two below it, and a broker the one above.
    pub fn take(&mut self) -> u16 {
        self.next += 4;
        self.next - 2
    }
}

pub fn local_address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

/// Returns the `[[broker]]` table of one broker.
pub fn broker_table(name: &str, port: u16) -> String {
    format!("[[broker]]\nbrokerName = \"{name}\"\nlistenPort = {port}\n")
}

/// Returns a broker's `.conf` file, as a Java BrokerContainer reads it.
pub fn java_conf(name: &str, port: u16, store: &Path) -> String {
    format!(
        "# a broker of a Java container\nbrokerClusterName=DefaultCluster\nbrokerName={name}\nbrokerId=0\n\
         brokerRole=ASYNC_MASTER\nflushDiskType=ASYNC_FLUSH\nlistenPort={port}\nbrokerIP1=127.0.0.1\n\
         storePathRootDir={}\nmappedFileSizeCommitLog=16777216\n",
        store.display()
    )
}

/// Launches a container with a NameServer, an HTTP server and `broker_tables`, which keeps its files in `dir`. Returns
/// it with a client once all brokers are ready.
pub async fn launch(dir: &Path, ports: &mut Ports, broker_tables: &str) -> ExampleResult<(Container, AdminClient)> {
    let namesrv = ports.take();
    let text = format!(
        r#"
        container = {{ listenPort = {container}, bindAddress = "127.0.0.1" }}
        http = {{ listen = "127.0.0.1:0" }}
        namesrv = {{ listenPort = {namesrv}, kvConfigPath = "{dir}/kvConfig.json" }}
        [defaults]
        brokerIP1 = "127.0.0.1"
        mappedFileSizeCommitLog = "16MiB"
        storePathRootDir = "{dir}/${{brokerName}}-${{brokerId}}"
        {broker_tables}
        "#,
        container = ports.take(),
        dir = dir.display(),
    );
    let file = dir.join("container.toml");
    std::fs::write(&file, text)?;
    let container = Container::launch(Configuration::from_file(file)?).await?;
    container.ready().await?;
    Ok((container, AdminClient::new(&local_address(namesrv))))
}

/// Shuts a container down, and fails if it could not save everything.
pub async fn shut_down(container: Container) -> ExampleResult<()> {
    let failures = container.shutdown().await;
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n").into()) }
}

/// Repeats `attempt` until it succeeds. Returns its last error if that takes too long.
pub async fn retry<T>(mut attempt: impl AsyncFnMut() -> ExampleResult<T>) -> ExampleResult<T> {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    loop {
        match attempt().await {
            Err(_) if tokio::time::Instant::now() < deadline => tokio::time::sleep(Duration::from_millis(20)).await,
            result => return result,
        }
    }
}

/// Creates a topic with one queue on every master.
pub async fn create_topic(admin: &AdminClient, topic: &str) -> ExampleResult<()> {
    let settings = TopicSettings { read_queues: Some(1), write_queues: Some(1), ..TopicSettings::default() };
    admin.create_topic(topic, &settings, &Scope::default()).await?.into_complete()?;
    Ok(())
}

/// Sends a message to the current master of `broker`. Fails unless it is flushed and replicated as configured.
pub async fn send(admin: &AdminClient, topic: &str, broker: &str, body: &str) -> ExampleResult<()> {
    let mut producer = admin.producer(topic).await?;
    producer.pin_to_queue(broker, 0)?;
    let receipt = producer.send(&NewMessage { body: body.to_owned().into(), ..NewMessage::default() }).await?;
    if receipt.is_confirmed() { Ok(()) } else { Err(receipt.status.into()) }
}

/// Returns the bodies of the first `count` messages of a topic on `broker`. They come from a slave if it has no master.
pub async fn read(admin: &AdminClient, topic: &str, broker: &str, count: usize) -> ExampleResult<Vec<String>> {
    // With `follow`, the reader waits for messages that are not readable yet.
    let mut reader = admin.read(topic, ReadOptions { follow: true, ..ReadOptions::default() }).await?;
    let mut bodies = Vec::new();
    while bodies.len() < count {
        match tokio::time::timeout(TIMEOUT, reader.next()).await?.ok_or("the reader has ended")? {
            ReadEvent::Message(message) if message.broker == broker => {
                bodies.push(String::from_utf8(message.body()?.to_vec())?);
            }
            ReadEvent::Gap(error) => return Err(error.into()),
            // After an interruption, the reader resumes by itself.
            ReadEvent::Message(_) | ReadEvent::Interrupted(_) => {}
        }
    }
    Ok(bodies)
}

/// Waits until `broker_count` masters and slaves are registered, and each slave has its master's whole commit log.
pub async fn wait_until_replicated(admin: &AdminClient, broker_count: usize) -> ExampleResult<()> {
    retry(async || {
        let brokers = admin.health().await?.brokers;
        let masters = brokers.iter().filter(|member| member.broker.is_master()).count();
        let slaves = brokers.iter().filter(|member| member.replication_lag_bytes == Some(0)).count();
        if masters + slaves == broker_count { Ok(()) } else { Err(format!("not replicated: {brokers:?}").into()) }
    })
    .await
}
