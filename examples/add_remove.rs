//! Example of adding a broker to a running container and removing it, as `mqadmin addBroker` and `removeBroker` do
//! (request codes 902 and 903).
//!
//! `cargo run --example add_remove [FIRST_PORT]`
#![allow(clippy::disallowed_methods, reason = "an example writes its own file")]

mod support;

use mqcontainer::admin::{AdminClient, Scope};
use support::{ExampleResult, Ports, broker_table, create_topic, java_conf, launch, read, send, shut_down};

const TOPIC: &str = "Added";

#[tokio::main]
async fn main() -> ExampleResult<()> {
    let dir = tempfile::tempdir()?;
    let mut ports = Ports::from_arguments()?;
    let broker_a = broker_table("broker-a", ports.take());
    let (container, admin) = launch(dir.path(), &mut ports, &broker_a).await?;
    let address = container.addresses().container.ok_or("the container has no admin port")?.to_string();

    let conf = dir.path().join("broker-b.conf").display().to_string();
    std::fs::write(&conf, java_conf("broker-b", ports.take(), &dir.path().join("store-b")))?;
    println!("added {conf}: {:?}", admin.add_broker(&address, &conf).await?);
    print_masters(&admin).await?;
    create_topic(&admin, TOPIC).await?;
    send(&admin, TOPIC, "broker-b", "sent to the added broker").await?;

    let refusal = admin.add_broker(&address, &conf).await.err().ok_or("the broker was added twice")?;
    println!("adding it again fails: {refusal}");

    admin.remove_broker(&address, "DefaultCluster", "broker-b", 0).await?;
    println!("removed broker-b");
    print_masters(&admin).await?;

    admin.add_broker(&address, &conf).await?;
    println!("added again, it still has {:?}", read(&admin, TOPIC, "broker-b", 1).await?);
    shut_down(container).await
}

async fn print_masters(admin: &AdminClient) -> ExampleResult<()> {
    let masters = admin.masters(&Scope::default()).await?.into_complete()?;
    println!("masters now: {:?}", masters.iter().map(ToString::to_string).collect::<Vec<_>>());
    Ok(())
}
