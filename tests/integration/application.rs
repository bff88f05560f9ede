//! A test application that keeps sending and consuming while a test reconfigures or restarts its brokers. At the end,
//! every acknowledged message must be readable from the master that the NameServer returns, and at the queue offset at
//! which the consumer first read it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use mqcontainer_protocol::ids::QueueOffset;
use tokio::task::JoinHandle;

use crate::support::{DEADLINE, TestClient, until};

const TOPIC: &str = "Application";

/// Number of producers per broker name. Each has its own connection and sends one message at a time.
const PRODUCERS: usize = 3;

/// Pause between a response and the next send, and between two pulls from an empty queue.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Timeout of a send or pull, equal to the Java client's default `sendMsgTimeout`.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

pub struct Application {
    shared: Arc<Shared>,
    producers: Vec<JoinHandle<()>>,
    consumer: JoinHandle<Consumer>,
}

struct Shared {
    namesrv: String,
    /// Bodies of the acknowledged messages, by broker name.
    sent: Mutex<BTreeMap<String, BTreeSet<String>>>,
    stopping: AtomicBool,
}

/// A consumer that reads queue 0 of each broker name from offset 0.
struct Consumer {
    peer: TestClient,
    shared: Arc<Shared>,
    /// The bodies read so far, by broker name and in queue order.
    received: BTreeMap<String, Vec<String>>,
}

impl Application {
    /// Starts the consumer, and producers for each of `broker_names`.
    pub fn start(namesrv: &str, broker_names: &[&str]) -> Application {
        let shared = Shared { namesrv: namesrv.to_owned(), sent: Mutex::default(), stopping: AtomicBool::new(false) };
        let shared = Arc::new(shared);
        let consumer = tokio::spawn(Consumer::new(&shared).run());
        let mut application = Application { shared, producers: Vec::new(), consumer };
        broker_names.iter().for_each(|name| application.add_producers(name));
        application
    }

    /// Starts producers for one more broker name.
    pub fn add_producers(&mut self, name: &str) {
        self.shared.with_sent(|sent| sent.insert(name.to_owned(), BTreeSet::new()));
        let producer = |number| tokio::spawn(Arc::clone(&self.shared).produce(name.to_owned(), number));
        self.producers.extend((0..PRODUCERS).map(producer));
    }

    /// Waits until the broker name `name` has acknowledged `count` more messages.
    pub async fn wait_for_acks(&self, name: &str, count: usize) {
        let acknowledged = || self.shared.with_sent(|sent| sent[name].len());
        let target = acknowledged() + count;
        until(&format!("{name} acknowledges {count} more messages"), || async { acknowledged() >= target }).await;
    }

    /// Stops the application. Asserts that the consumer receives every acknowledged message, and that a new consumer
    /// reads the same messages at the same queue offsets.
    pub async fn finish(self) -> AckedMessages {
        self.shared.stopping.store(true, Ordering::Relaxed);
        for producer in self.producers {
            producer.await.unwrap();
        }
        let sent = AckedMessages(self.shared.with_sent(|sent| sent.clone()));
        let mut consumer = self.consumer.await.unwrap();
        consumer.read_until_complete(&sent).await;
        let mut fresh_consumer = Consumer::new(&self.shared);
        fresh_consumer.read_until_complete(&sent).await;
        for (name, first) in &consumer.received {
            let common_len = first.len().min(fresh_consumer.received[name].len());
            assert!(
                first[..common_len] == fresh_consumer.received[name][..common_len],
                "{name}: a second read returned different messages"
            );
        }
        sent
    }
}

/// Bodies of all acknowledged messages, by broker name.
pub struct AckedMessages(BTreeMap<String, BTreeSet<String>>);

impl AckedMessages {
    /// Asserts that the broker at the address `broker` has every message that was acknowledged for the broker name
    /// `name`.
    pub async fn assert_stored_on(&self, name: &str, broker: &str) {
        let (peer, mut bodies) = (TestClient::new(), Vec::new());
        let reading = async {
            while missing_count(&bodies, &self.0[name]) > 0 {
                pull_more(&peer, broker, &mut bodies).await;
            }
        };
        assert!(tokio::time::timeout(DEADLINE, reading).await.is_ok(), "{broker} has only {} messages", bodies.len());
    }
}

impl Shared {
    fn with_sent<T>(&self, action: impl FnOnce(&mut BTreeMap<String, BTreeSet<String>>) -> T) -> T {
        action(&mut self.sent.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    /// Sends messages until the application stops, retrying each until it is acknowledged. The first attempt goes to
    /// the cached master, and each retry to the master that the NameServer returns.
    async fn produce(self: Arc<Shared>, name: String, number: usize) {
        let (peer, mut cached_master) = (TestClient::new(), None);
        for message in 0.. {
            let body = format!("{number}-{message}");
            while !send(&peer, &mut cached_master, &body).await {
                if self.stopping() {
                    return;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
                cached_master = self.master(&peer, &name).await;
            }
            self.with_sent(|sent| sent.get_mut(&name).unwrap().insert(body));
            if self.stopping() {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Looks up the master of the broker name `name` in the route of TBW102, a topic that every broker has.
    async fn master(&self, peer: &TestClient, name: &str) -> Option<String> {
        let masters = peer.route(&self.namesrv, "TBW102").await.ok()?;
        masters.into_iter().find(|(other, _)| other == name).map(|(_, address)| address)
    }
}

/// Makes one send attempt and returns whether it was acknowledged. Returns `false` if no master is known.
async fn send(peer: &TestClient, cached_master: &mut Option<String>, body: &str) -> bool {
    let Some(master) = cached_master else { return false };
    let is_sent = matches!(tokio::time::timeout(REQUEST_TIMEOUT, peer.send(master, TOPIC, body)).await, Ok(Ok(_)));
    if !is_sent {
        peer.disconnect(master);
    }
    is_sent
}

/// Pulls the messages that follow those already in `bodies`, and appends them.
async fn pull_more(peer: &TestClient, broker: &str, bodies: &mut Vec<String>) {
    let from = QueueOffset(i64::try_from(bodies.len()).unwrap());
    let batch = match tokio::time::timeout(REQUEST_TIMEOUT, peer.pull(broker, TOPIC, from)).await {
        Ok(Ok(batch)) => batch,
        Ok(Err(_)) | Err(_) => {
            peer.disconnect(broker);
            Vec::new()
        }
    };
    if batch.is_empty() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    bodies.extend(batch);
}

/// Counts the messages of `sent` that are not in `bodies`. While `bodies` is shorter than `sent`, the result is only a
/// lower bound.
fn missing_count(bodies: &[String], sent: &BTreeSet<String>) -> usize {
    if bodies.len() < sent.len() {
        return sent.len() - bodies.len();
    }
    let bodies: BTreeSet<&String> = bodies.iter().collect();
    sent.iter().filter(|body| !bodies.contains(body)).count()
}

impl Consumer {
    fn new(shared: &Arc<Shared>) -> Consumer {
        Consumer { peer: TestClient::new(), shared: Arc::clone(shared), received: BTreeMap::new() }
    }

    async fn run(mut self) -> Consumer {
        while !self.shared.stopping() {
            self.poll_masters().await;
        }
        self
    }

    /// Pulls new messages from the master of each broker name.
    async fn poll_masters(&mut self) {
        for name in self.shared.with_sent(|sent| sent.keys().cloned().collect::<Vec<_>>()) {
            match self.shared.master(&self.peer, &name).await {
                Some(master) => pull_more(&self.peer, &master, self.received.entry(name).or_default()).await,
                None => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    async fn read_until_complete(&mut self, sent: &AckedMessages) {
        let missing = |read: &BTreeMap<String, Vec<String>>| {
            sent.0
                .iter()
                .map(|(name, sent)| missing_count(read.get(name).map_or(&[], Vec::as_slice), sent))
                .sum::<usize>()
        };
        let reading = async {
            while missing(&self.received) > 0 {
                self.poll_masters().await;
            }
        };
        let result = tokio::time::timeout(DEADLINE, reading).await;
        assert!(result.is_ok(), "{} acknowledged messages could not be consumed", missing(&self.received));
    }
}
