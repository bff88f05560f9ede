//! Example of DLedger failover. Three members elect a leader, which is removed while a producer is sending. Another
//! member becomes leader, and no acknowledged message is lost.
//!
//! ```text
//! container: NameServer, broker-d n0, broker-d n1, broker-d n2      one of them is the leader, and is removed
//! ```
//!
//! `cargo run --example dledger [FIRST_PORT]`
#![allow(clippy::disallowed_methods, reason = "an example reads the clock")]

mod support;

use std::time::Instant;

use mqcontainer::admin::{AdminClient, Scope};
use support::{ExampleResult, Ports, broker_table, create_topic, launch, local_address, read, retry, send, shut_down};

const TOPIC: &str = "Elected";
const BROKER: &str = "broker-d";

#[tokio::main]
async fn main() -> ExampleResult<()> {
    let dir = tempfile::tempdir()?;
    let mut ports = Ports::from_arguments()?;
    let member_ports = [ports.take(), ports.take(), ports.take()];
    let (container, admin) = launch(dir.path(), &mut ports, &member_tables(&member_ports)).await?;

    let first_leader = retry(async || leader_address(&admin).await).await?;
    println!("the leader is {first_leader}");
    create_topic(&admin, TOPIC).await?;
    for number in 1..=3 {
        send(&admin, TOPIC, BROKER, &number.to_string()).await?;
    }
    println!("SEND_OK: two of three members have the message");
    // The container is ready once the group can tolerate the loss of any one member.
    container.ready().await?;

    let member = member_ports.iter().position(|port| local_address(*port) == first_leader).ok_or("not a member")?;
    let address = container.addresses().container.ok_or("the container has no admin port")?.to_string();
    let removed_at = Instant::now();
    admin.remove_broker(&address, "DefaultCluster", BROKER, i64::try_from(member)?).await?;
    println!("removed member n{member}");
    retry(async || send(&admin, TOPIC, BROKER, "4").await).await?;
    println!("producers continue on {} after {} ms", leader_address(&admin).await?, removed_at.elapsed().as_millis());
    println!("the new leader has {:?}", read(&admin, TOPIC, BROKER, 4).await?);

    for broker in container.brokers() {
        println!("{} is {}", broker.display_name(), broker.role_now());
    }
    shut_down(container).await
}

/// Returns the `[[broker]]` tables of the group. Member `i` serves clients on `ports[i]`, and the other members on the
/// next higher port.
fn member_tables(ports: &[u16]) -> String {
    let peer = |(number, port): (usize, &u16)| format!("n{number}-{}", local_address(port + 1));
    let peers = ports.iter().enumerate().map(peer).collect::<Vec<_>>().join(";");
    let table = |(number, port): (usize, &u16)| {
        broker_table(BROKER, *port)
            + &format!("enableDLegerCommitLog = true\ndLegerPeers = \"{peers}\"\ndLegerSelfId = \"n{number}\"\n")
    };
    ports.iter().enumerate().map(table).collect()
}

/// Returns the address of the leader, which registers as the master.
async fn leader_address(admin: &AdminClient) -> ExampleResult<String> {
    let mut masters = admin.masters(&Scope::default()).await?.into_complete()?;
    Ok(masters.pop().ok_or("no leader is registered")?.address)
}
