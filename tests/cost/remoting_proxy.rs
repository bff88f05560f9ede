//! What the remoting Proxy adds to the cost of a batch of sends, for a broker in its own process and in another one.

use mqcontainer_env::Tasks;
use mqcontainer_protocol::frame;

use super::segments::SentSegments;
use crate::support::simulation::Simulation;
use crate::support::{self, TestClient, TestResult, broker_table, free_port, until};
use crate::{BODY_BYTES, HeapStats, MEASUREMENTS, PATH_ROUNDS, PROPERTIES, RawClient, TOPIC, WARM_UP_ROUNDS};

/// The sends of one batch, which fit into one TCP segment.
const SENDS: usize = 16;

/// What is counted per batch. Only the allocations may depend on the number of sends.
const COSTS: [&str; 3] = ["allocations", "task polls", "TCP segments"];
const LOCAL_BUDGETS: [f64; 3] = [57.0, 2.5, 0.2];
/// The requests reach the broker in one segment, and the responses return in one.
const REMOTE_BUDGETS: [f64; 3] = [137.0, 5.5, 2.2];

fn proxy_table(remoting_port: u16) -> String {
    format!("[proxy]\ngrpcServerPort = {}\nremotingListenPort = {remoting_port}\n", free_port())
}

async fn send_batches(client: &mut RawClient, batch: &[u8], rounds: usize) {
    for _ in 0..rounds {
        client.round_trip(batch, SENDS).await;
    }
    assert_eq!(client.last_code(), 0);
}

/// Returns the costs of a batch that is sent to `port`, in the order of `COSTS`.
async fn measure(port: u16) -> TestResult<[f64; 3]> {
    let mut send = support::send_command(TOPIC, Some(PROPERTIES), vec![b'x'; BODY_BYTES].into());
    // The field `n` names the broker.
    send.ext.set("n", "a");
    let batch = frame::encode_to_bytes(&send).repeat(SENDS);
    let mut client = RawClient::connect(port).await;
    send_batches(&mut client, &batch, WARM_UP_ROUNDS).await;
    let mut cheapest = [f64::INFINITY; 3];
    for _ in 0..MEASUREMENTS {
        let segments = SentSegments::read()?;
        let polls = Tasks::polls_on_this_thread();
        let heap = HeapStats::get();
        send_batches(&mut client, &batch, PATH_ROUNDS).await;
        let totals = [
            HeapStats::get().total_blocks - heap.total_blocks,
            Tasks::polls_on_this_thread() - polls,
            SentSegments::read()?.since(&segments),
        ];
        cheapest = std::array::from_fn(|index| cheapest[index].min(totals[index] as f64 / PATH_ROUNDS as f64));
    }
    Ok(cheapest)
}

/// Describes every cost that exceeds its budget.
pub async fn costs_over_budget(simulation: &Simulation) -> TestResult<Vec<String>> {
    if !SentSegments::are_available() {
        support::skip("the costs of the remoting Proxy need `ss` from iproute2");
        return Ok(Vec::new());
    }
    let [broker_port, local_port, remote_port] = std::array::from_fn(|_| free_port());
    let with_broker = simulation
        .start_container(&(broker_table("a", broker_port) + crate::ASYNC_FLUSH + &proxy_table(local_port)))
        .await?;
    let remote_table = format!("{}namesrvAddr = \"{}\"\n", proxy_table(remote_port), with_broker.namesrv);
    let without_broker = simulation.start_container(&remote_table).await?;
    let admin = TestClient::new();
    admin.send(&format!("127.0.0.1:{broker_port}"), TOPIC, "creates the topic").await?;
    until("the topic has a route", || async { admin.route(&with_broker.namesrv, TOPIC).await.is_ok() }).await;

    let direct = measure(broker_port).await?;
    let mut over_budget = Vec::new();
    for (path, port, budgets) in [
        ("remoting Proxy, local broker", local_port, LOCAL_BUDGETS),
        ("remoting Proxy, remote broker", remote_port, REMOTE_BUDGETS),
    ] {
        let proxied = measure(port).await?;
        for (index, (name, budget)) in COSTS.into_iter().zip(budgets).enumerate() {
            let added = proxied[index] - direct[index];
            println!("{path:<36} {added:.2} more {name} per {SENDS} sends");
            if added > budget {
                over_budget.push(format!("{path}: {added:.2} more {name} per {SENDS} sends, budget {budget}"));
            }
        }
    }
    without_broker.stop().await;
    with_broker.stop().await;
    Ok(over_budget)
}
