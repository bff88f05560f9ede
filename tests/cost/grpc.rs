//! The cost of one message at a low rate through the Proxy: a push consumer's long poll waits, a producer sends, and the
//! consumer acknowledges. No two messages share any work. The allocations include those of the client.

use mqcontainer_env::let_others_run;
use mqcontainer_proxy::api::{Code, Message};

use crate::HeapStats;
use crate::support::grpc::{Client, TOPIC, message, push_poll};
use crate::support::simulation::Simulation;
use crate::support::{TestClient, TestContainer, TestResult, broker_table, create_topic_command, free_port, until};
use crate::{BODY_BYTES, MEASUREMENTS, WARM_UP_ROUNDS};

const QUEUES: i32 = 16;
const ROUNDS: usize = 100;

/// What is counted, and its budget per message. The three turns and writes are those of the send, the poll and the ack.
const BUDGETS: [(&str, f64); 4] =
    [("allocations", 300.0), ("allocated bytes", 53_000.0), ("turns", 3.5), ("commit log writes", 3.1)];

struct Site {
    running: TestContainer,
    producer: Client,
    consumer: Client,
    message: Message,
}

impl Site {
    async fn start(simulation: &Simulation) -> TestResult<Site> {
        let port = free_port();
        let proxy = format!(
            "[proxy]\ngrpcServerPort = {}\nremotingListenPort = 0\ngrpcClientConsumerMinLongPollingTimeoutMillis = 0\n",
            free_port()
        );
        let running = simulation.start_container(&(broker_table("a", port) + crate::ASYNC_FLUSH + &proxy)).await?;
        let admin = TestClient::new();
        admin.call(&format!("127.0.0.1:{port}"), create_topic_command(TOPIC, "NORMAL", QUEUES)).await?;
        until("the topic has a route", || async { admin.route(&running.namesrv, TOPIC).await.is_ok() }).await;
        let producer = Client::connect(&running.container, "producer").await;
        let consumer = Client::connect(&running.container, "consumer").await;
        // A first poll decides where the group starts.
        assert!(consumer.finds_nothing(0).await);
        let message = Message { body: vec![b'x'; BODY_BYTES].into(), ..message("id") };
        Ok(Site { running, producer, consumer, message })
    }

    async fn deliver(&self, messages: usize) {
        for _ in 0..messages {
            let mut poll = self.consumer.start("ReceiveMessage", &push_poll()).await;
            // This lets the poll reach the broker before the message does.
            let_others_run().await;
            self.producer.send(self.message.clone()).await;
            let (_, received) = poll.read_messages().await;
            assert_eq!(self.consumer.ack(&received[0]).await, Code::Ok);
        }
    }

    /// Returns the broker's turns and commit log writes so far.
    async fn turns_and_writes(&self) -> TestResult<[f64; 2]> {
        let (_, metrics) = self.running.http_get("/metrics").await?;
        Ok(["turn", "append"].map(|stage| {
            let label = format!("stage=\"{stage}\"");
            let is_wanted = |line: &&str| line.starts_with("mqcontainer_stage_seconds_count") && line.contains(&label);
            metrics.lines().find(is_wanted).and_then(|line| line.rsplit(' ').next()).unwrap().parse().unwrap()
        }))
    }

    /// Returns the costs per message, in the order of `BUDGETS`.
    async fn measure(&self) -> TestResult<[f64; 4]> {
        let [turns_before, writes_before] = self.turns_and_writes().await?;
        let before = HeapStats::get();
        self.deliver(ROUNDS).await;
        let after = HeapStats::get();
        let [turns, writes] = self.turns_and_writes().await?;
        let totals = [
            (after.total_blocks - before.total_blocks) as f64,
            (after.total_bytes - before.total_bytes) as f64,
            turns - turns_before,
            writes - writes_before,
        ];
        Ok(totals.map(|total| total / ROUNDS as f64))
    }
}

/// Describes every cost that exceeds its budget.
pub async fn costs_over_budget(simulation: &Simulation) -> TestResult<Vec<String>> {
    let site = Site::start(simulation).await?;
    site.deliver(WARM_UP_ROUNDS).await;
    let mut cheapest = [f64::INFINITY; 4];
    for _ in 0..MEASUREMENTS {
        let costs = site.measure().await?;
        cheapest = std::array::from_fn(|index| cheapest[index].min(costs[index]));
    }
    let mut over_budget = Vec::new();
    for ((name, budget), cost) in BUDGETS.into_iter().zip(cheapest) {
        println!("{:<36} {cost:.2} {name}", "gRPC: send, receive and ack");
        if cost > budget {
            over_budget.push(format!("a gRPC message: {cost:.2} {name}, budget {budget}"));
        }
    }
    drop((site.producer, site.consumer));
    site.running.stop().await;
    Ok(over_budget)
}
