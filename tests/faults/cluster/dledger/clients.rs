//! Producers and a consumer for a replica group, and the watcher that finds the group's leader for them. The clients
//! record every send and delivery in a `History`, which is checked after the test. A message is identified by its
//! value, a unique number at the start of its body.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_remoting::CallError;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::history::{History, SendOutcome};
use crate::support::rng::SeededRng;
use crate::support::{DEADLINE, Refused, TestClient, TestResult};

/// Number of producers. Each has its own topic and sends one message at a time.
const PRODUCERS: usize = 8;

/// Delay between a producer's successful send and its next message.
const SEND_INTERVAL: Duration = Duration::from_millis(15);
/// Delay between two polls of a member or a queue, and before a failed send is retried.
const POLL_INTERVAL: Duration = Duration::from_millis(3);

/// Timeout of one send attempt, like `sendMsgTimeout` in the Java client.
const SEND_TIMEOUT: Duration = Duration::from_secs(3);

/// Timeout of a status query or pull, after which the client reconnects and tries again.
const PROBE_TIMEOUT: Duration = Duration::from_millis(200);

/// Multiplies `duration` by ten when testing Java brokers. Six JVMs already load a small machine heavily, and their
/// outages last seconds, so frequent polling is not needed.
pub fn scaled_for_java(duration: Duration) -> Duration {
    static IS_JAVA: LazyLock<bool> = LazyLock::new(|| std::env::var_os("FAULTS_JAVA").is_some());
    if *IS_JAVA { 10 * duration } else { duration }
}

/// The leadership status that each member last reported.
#[derive(Clone, Debug)]
struct LeaderClaims {
    /// Whether each member responded to the latest status query.
    reachable: Vec<bool>,
    /// For each member that claims to be the leader, the sequence number of that claim.
    claim_order: Vec<Option<usize>>,
    claim_count: usize,
}

impl LeaderClaims {
    /// Returns the member with the most recent claim, because a partitioned leader may not know that it was replaced.
    fn leader(&self) -> Option<usize> {
        let claims = self.claim_order.iter().enumerate().filter(|(_, claim_order)| claim_order.is_some());
        claims.max_by_key(|(_, claim_order)| **claim_order).map(|(member, _)| member)
    }

    /// Records a member's status (`None` if it did not respond) and returns whether anything changed.
    fn record(&mut self, member: usize, is_leader: Option<bool>) -> bool {
        let before = (self.reachable[member], self.claim_order[member]);
        self.reachable[member] = is_leader.is_some();
        match is_leader {
            Some(true) if self.claim_order[member].is_none() => {
                self.claim_count += 1;
                self.claim_order[member] = Some(self.claim_count);
            }
            Some(false) => self.claim_order[member] = None,
            // A member that does not respond may still be the leader.
            Some(true) | None => {}
        }
        before != (self.reachable[member], self.claim_order[member])
    }
}

/// Continuously polls every member to find out which one is the leader.
#[derive(Clone)]
pub struct LeaderWatcher {
    pub addresses: Arc<[String]>,
    claims: watch::Sender<LeaderClaims>,
}

impl LeaderWatcher {
    /// Starts polling the given addresses. Polling continues until the runtime shuts down.
    pub fn start(addresses: Vec<String>) -> LeaderWatcher {
        let count = addresses.len();
        let claims = watch::Sender::new(LeaderClaims {
            reachable: vec![false; count],
            claim_order: vec![None; count],
            claim_count: 0,
        });
        let leader_watcher = LeaderWatcher { addresses: addresses.into(), claims };
        for member in 0..count {
            tokio::spawn(leader_watcher.clone().poll_member(member));
        }
        leader_watcher
    }

    async fn poll_member(self, member: usize) {
        let (peer, address) = (TestClient::new(), &self.addresses[member]);
        loop {
            let response = tokio::time::timeout(scaled_for_java(PROBE_TIMEOUT), peer.ha_status(address))
                .await
                .ok()
                .and_then(Result::ok);
            if response.is_none() {
                peer.disconnect(address);
            }
            let is_leader = response.map(|status| status.master);
            self.claims.send_if_modified(|claims| claims.record(member, is_leader));
            tokio::time::sleep(scaled_for_java(POLL_INTERVAL)).await;
        }
    }

    /// Waits until there is a leader and returns its index.
    pub async fn leader(&self) -> usize {
        let mut claims = self.claims.subscribe();
        let found = claims.wait_for(|claims| claims.leader().is_some()).await;
        found.unwrap().leader().unwrap()
    }

    /// Waits until a member other than `leader` is the leader.
    pub async fn wait_for_leader_change(&self, leader: usize) {
        let mut claims = self.claims.subscribe();
        let has_changed = |claims: &LeaderClaims| claims.leader().is_some_and(|other| other != leader);
        drop(claims.wait_for(has_changed).await);
    }

    /// Returns whether all members respond and exactly one claims to be the leader.
    pub fn all_reachable_with_one_leader(&self) -> bool {
        let claims = self.claims.borrow();
        claims.reachable.iter().all(|reachable| *reachable) && claims.claim_order.iter().flatten().count() == 1
    }
}

/// The running producers and consumer.
pub struct Clients {
    producers: Vec<JoinHandle<i64>>,
    consumer: JoinHandle<Consumer>,
    stop_flag: Arc<AtomicBool>,
    leader_watcher: LeaderWatcher,
}

impl Clients {
    pub fn start(leader_watcher: &LeaderWatcher, history: &Arc<History>, rng: &mut SeededRng) -> Clients {
        let (stop_flag, next_value) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
        let producer = |index: usize| {
            let producer = Producer {
                index,
                key: sharding_key(index),
                peer: TestClient::new(),
                leader_watcher: leader_watcher.clone(),
                history: Arc::clone(history),
                next_value: Arc::clone(&next_value),
                rng: SeededRng::new(rng.next()),
            };
            tokio::spawn(producer.run(Arc::clone(&stop_flag)))
        };
        let producers = (0..PRODUCERS).map(producer).collect();
        let consumer = Consumer {
            peer: TestClient::new(),
            leader_watcher: leader_watcher.clone(),
            history: Some(Arc::clone(history)),
            received: vec![Vec::new(); PRODUCERS],
        };
        let consumer = tokio::spawn(consumer.run(Arc::clone(&stop_flag)));
        Clients { producers, consumer, stop_flag, leader_watcher: leader_watcher.clone() }
    }

    /// Stops each producer once its last message is accepted, and the consumer once it has received all accepted
    /// messages. Then reads everything again to verify that no message has changed since it was consumed.
    pub async fn finish(self) -> TestResult<()> {
        self.stop_flag.store(true, Ordering::Relaxed);
        let mut last_offsets = Vec::new();
        for producer in self.producers {
            last_offsets.push(producer.await?);
        }
        let mut consumer = self.consumer.await?;
        consumer.read_up_to(&last_offsets).await;
        let received = vec![Vec::new(); PRODUCERS];
        let mut verifier =
            Consumer { peer: TestClient::new(), leader_watcher: self.leader_watcher, history: None, received };
        verifier.read_up_to(&last_offsets).await;
        for (index, (consumed, reread)) in consumer.received.iter().zip(&verifier.received).enumerate() {
            let common_len = consumed.len().min(reread.len());
            if consumed[..common_len] != reread[..common_len] {
                return Err(format!("{}: rereading returned different messages", topic(index)).into());
            }
        }
        Ok(())
    }
}

/// Returns the producer's sharding key. The checker of OpenChaos (a fault testing framework) verifies message order per
/// sharding key.
fn sharding_key(producer: usize) -> String {
    format!("shardingKey{producer}")
}

fn topic(producer: usize) -> String {
    format!("chaos-{producer}")
}

fn now_millis() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64
}

struct Producer {
    index: usize,
    /// The sharding key of all messages of this producer.
    key: String,
    peer: TestClient,
    leader_watcher: LeaderWatcher,
    history: Arc<History>,
    /// Counter shared by all producers, which gives each message a unique value.
    next_value: Arc<AtomicUsize>,
    rng: SeededRng,
}

impl Producer {
    /// Sends messages until `stop_flag` is set. Returns the queue offset of the last message, or -1 if there was none.
    async fn run(mut self, stop_flag: Arc<AtomicBool>) -> i64 {
        let mut last_offset = -1;
        while !stop_flag.load(Ordering::Relaxed) {
            let value = self.next_value.fetch_add(1, Ordering::Relaxed);
            let padding = if self.rng.within(0..=9) == 0 { self.rng.within(1_000..=9_000) } else { 100 };
            last_offset = loop {
                match self.send(value, padding).await {
                    Some(offset) => break offset.0,
                    None => tokio::time::sleep(scaled_for_java(POLL_INTERVAL)).await,
                }
            };
            tokio::time::sleep(scaled_for_java(SEND_INTERVAL)).await;
        }
        last_offset
    }

    /// Makes one send attempt, which is abandoned as soon as the leader changes.
    async fn send(&self, value: usize, padding: usize) -> Option<QueueOffset> {
        let leader = self.leader_watcher.leader().await;
        let address = &self.leader_watcher.addresses[leader];
        let started_at = self.history.record_request(self.index, value, &self.key);
        let body = format!("{value} {started_at} {}", "x".repeat(padding));
        let topic = topic(self.index);
        let sent = tokio::select! {
            sent = self.peer.send(address, &topic, &body) => sent,
            () = self.leader_watcher.wait_for_leader_change(leader) => Err("the leader changed".into()),
            () = tokio::time::sleep(SEND_TIMEOUT) => Err("no response".into()),
        };
        let outcome = match &sent {
            Ok(_) => (SendOutcome::Success, "SEND_OK".to_owned()),
            Err(error) => (outcome_from_error(error.as_ref()), error.to_string()),
        };
        if sent.is_err() {
            self.peer.disconnect(address);
        }
        self.history.record_outcome(self.index, value, &self.key, started_at, (outcome.0, &outcome.1));
        sent.ok()
    }
}

/// Classifies a failed send. Only a failed connect proves that the message was not stored: a member that returns an
/// error may have stored the message and then lost its leadership.
fn outcome_from_error(error: &(dyn std::error::Error + 'static)) -> SendOutcome {
    match error.downcast_ref() {
        Some(CallError::Connect { .. }) => SendOutcome::Failure,
        _ => SendOutcome::Unknown,
    }
}

struct Consumer {
    peer: TestClient,
    leader_watcher: LeaderWatcher,
    /// `None` for the final reread, whose deliveries are not recorded.
    history: Option<Arc<History>>,
    /// The values received so far, per topic.
    received: Vec<Vec<String>>,
}

impl Consumer {
    async fn run(mut self, stop_flag: Arc<AtomicBool>) -> Consumer {
        while !stop_flag.load(Ordering::Relaxed) {
            self.poll().await;
            tokio::time::sleep(scaled_for_java(POLL_INTERVAL)).await;
        }
        self
    }

    /// Polls until the consumer has received each topic up to and including its offset in `last_offsets`.
    async fn read_up_to(&mut self, last_offsets: &[i64]) {
        let reading = async {
            while self.received.iter().zip(last_offsets).any(|(received, end)| received.len() as i64 <= *end) {
                self.poll().await;
                tokio::time::sleep(scaled_for_java(POLL_INTERVAL)).await;
            }
        };
        assert!(
            tokio::time::timeout(DEADLINE, reading).await.is_ok(),
            "the queues end before the offsets of the last accepted messages: {last_offsets:?}"
        );
    }

    /// Pulls the new messages of each topic from the current leader.
    async fn poll(&mut self) {
        let address = &self.leader_watcher.addresses[self.leader_watcher.leader().await];
        for index in 0..self.received.len() {
            let from = QueueOffset(self.received[index].len() as i64);
            let pulled =
                tokio::time::timeout(scaled_for_java(PROBE_TIMEOUT), self.peer.pull(address, &topic(index), from))
                    .await;
            let bodies = match pulled {
                Ok(Ok(bodies)) => bodies,
                // The topic has no messages yet, or the member is lagging.
                Ok(Err(error)) if error.is::<Refused>() => continue,
                Ok(Err(_)) | Err(_) => return self.peer.disconnect(address),
            };
            for body in bodies {
                let mut fields = body.split(' ');
                let (value, sent_at) = (fields.next().unwrap_or_default(), fields.next().unwrap_or_default());
                if let Some(history) = &self.history {
                    // The consumer's client number is the one after those of the producers.
                    history.record_received(
                        PRODUCERS,
                        value,
                        &sharding_key(index),
                        sent_at.parse().unwrap_or_else(|_| now_millis()),
                    );
                }
                self.received[index].push(value.to_owned());
            }
        }
    }
}
