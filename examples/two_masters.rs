//! Example of two masters in one process. A client finds them through the embedded NameServer, sends messages to both
//! and reads them back.
//!
//! `cargo run --example two_masters [FIRST_PORT]`

mod support;

use mqcontainer::admin::Scope;
use support::{ExampleResult, Ports, broker_table, create_topic, launch, read, send, shut_down};

const TOPIC: &str = "Greetings";

#[tokio::main]
async fn main() -> ExampleResult<()> {
    let dir = tempfile::tempdir()?;
    let mut ports = Ports::from_arguments()?;
    let brokers = broker_table("broker-a", ports.take()) + &broker_table("broker-b", ports.take());
    let (container, admin) = launch(dir.path(), &mut ports, &brokers).await?;

    let masters = admin.masters(&Scope::default()).await?.into_complete()?;
    println!("the NameServer at {} knows {} masters:", admin.namesrvs()[0], masters.len());
    create_topic(&admin, TOPIC).await?;
    for master in &masters {
        for number in 0..3 {
            send(&admin, TOPIC, &master.name, &format!("hello {number} from {}", master.name)).await?;
        }
        println!("  {master}: {:?}", read(&admin, TOPIC, &master.name, 3).await?);
    }

    shut_down(container).await?;
    println!("both stopped");
    Ok(())
}
