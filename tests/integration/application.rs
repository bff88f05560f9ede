//! An application that sends and consumes all the time, whatever operators do to its brokers. In the end everything that was acknowledged must be in
//! sight: where the NameServer sends clients, and at the place where a consumer has seen it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use mqcontainer::protocol::ids::QueueOffset;
use tokio::task::JoinHandle;

use crate::support::{DEADLINE, Peer, until};

const TOPIC: &str = "Application";

/// Each has a connection of its own, and sends one message after the other.
const PRODUCERS: usize = 3;

/// From an answer to the next message, and from one look at a queue to the next.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Java: `sendMsgTimeout`.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

pub struct Application {
    shared: Arc<Shared>,
    producers: Vec<JoinHandle<()>>,
    consumer: JoinHandle<Consumer>,
}

struct Shared {
    namesrv: String,
    /// What each broker name has acknowledged.
    sent: Mutex<BTreeMap<String, BTreeSet<String>>>,
    stopping: AtomicBool,
}

/// Reads the queue of each broker name from its begin.
struct Consumer {
    peer: Peer,
    shared: Arc<Shared>,
    received: BTreeMap<String, Vec<String>>,
}

impl Application {
    /// Begins to use these broker names.
    pub fn start(namesrv: &str, broker_names: &[&str]) -> Application {
        let shared = Shared { namesrv: namesrv.to_owned(), sent: Mutex::default(), stopping: AtomicBool::new(false) };
        let shared = Arc::new(shared);
        let consumer = tokio::spawn(Consumer::new(&shared).run());
        let mut application = Application { shared, producers: Vec::new(), consumer };
        broker_names.iter().for_each(|name| application.add_producers(name));
        application
    }

    /// Sends to one more.
    pub fn add_producers(&mut self, name: &str) {
        self.shared.sent(|sent| sent.insert(name.to_owned(), BTreeSet::new()));
        let producer = |number| tokio::spawn(Arc::clone(&self.shared).produce(name.to_owned(), number));
        self.producers.extend((0..PRODUCERS).map(producer));
    }

    /// Waits until so many more messages are acknowledged by a broker name.
    pub async fn wait_for_acks(&self, name: &str, count: usize) {
        let acknowledged = || self.shared.sent(|sent| sent[name].len());
        let target = acknowledged() + count;
        until(&format!("{name} takes {count} more messages"), || async { acknowledged() >= target }).await;
    }

    /// Ends it. Everything that was acknowledged is found by the consumer, and what that has seen is still there, in its place.
    pub async fn finish(self) -> AckedMessages {
        self.shared.stopping.store(true, Ordering::Relaxed);
        for producer in self.producers {
            producer.await.unwrap();
        }
        let sent = AckedMessages(self.shared.sent(|sent| sent.clone()));
        let mut consumer = self.consumer.await.unwrap();
        consumer.read_until_complete(&sent).await;
        let mut fresh_consumer = Consumer::new(&self.shared);
        fresh_consumer.read_until_complete(&sent).await;
        for (name, first) in &consumer.received {
            let common_len = first.len().min(fresh_consumer.received[name].len());
            assert!(
                first[..common_len] == fresh_consumer.received[name][..common_len],
                "{name}: other messages than before"
            );
        }
        sent
    }
}

/// All that was acknowledged, by broker name.
pub struct AckedMessages(BTreeMap<String, BTreeSet<String>>);

impl AckedMessages {
    /// All of a broker name is at one of its brokers, too.
    pub async fn assert_stored_on(&self, name: &str, broker: &str) {
        let (peer, mut bodies) = (Peer::new(), Vec::new());
        let reading = async {
            while missing_count(&bodies, &self.0[name]) > 0 {
                pull_more(&peer, broker, &mut bodies).await;
            }
        };
        assert!(tokio::time::timeout(DEADLINE, reading).await.is_ok(), "{broker} has {} messages only", bodies.len());
    }
}

impl Shared {
    fn sent<T>(&self, action: impl FnOnce(&mut BTreeMap<String, BTreeSet<String>>) -> T) -> T {
        action(&mut self.sent.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    /// Each message again until it is acknowledged, at the master that was there last, then at the one that the NameServer names.
    async fn produce(self: Arc<Shared>, name: String, number: usize) {
        let (peer, mut cached_master) = (Peer::new(), None);
        for message in 0.. {
            let body = format!("{number}-{message}");
            while !send(&peer, &mut cached_master, &body).await {
                if self.stopping() {
                    return;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
                cached_master = self.master(&peer, &name).await;
            }
            self.sent(|sent| sent.get_mut(&name).unwrap().insert(body));
            if self.stopping() {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn master(&self, peer: &Peer, name: &str) -> Option<String> {
        let masters = peer.route(&self.namesrv, "TBW102").await.ok()?;
        masters.into_iter().find(|(other, _)| other == name).map(|(_, address)| address)
    }
}

async fn send(peer: &Peer, cached_master: &mut Option<String>, body: &str) -> bool {
    let Some(master) = cached_master else { return false };
    let is_sent = matches!(tokio::time::timeout(REQUEST_TIMEOUT, peer.send(master, TOPIC, body)).await, Ok(Ok(_)));
    if !is_sent {
        peer.disconnect(master);
    }
    is_sent
}

/// The next messages after those that were found.
async fn pull_more(peer: &Peer, broker: &str, bodies: &mut Vec<String>) {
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

/// How many of these are not among those that were found, or a few less.
fn missing_count(bodies: &[String], sent: &BTreeSet<String>) -> usize {
    if bodies.len() < sent.len() {
        return sent.len() - bodies.len();
    }
    let bodies: BTreeSet<&String> = bodies.iter().collect();
    sent.iter().filter(|body| !bodies.contains(body)).count()
}

impl Consumer {
    fn new(shared: &Arc<Shared>) -> Consumer {
        Consumer { peer: Peer::new(), shared: Arc::clone(shared), received: BTreeMap::new() }
    }

    async fn run(mut self) -> Consumer {
        while !self.shared.stopping() {
            self.poll_masters().await;
        }
        self
    }

    /// What is new at each master.
    async fn poll_masters(&mut self) {
        for name in self.shared.sent(|sent| sent.keys().cloned().collect::<Vec<_>>()) {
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
        assert!(result.is_ok(), "{} acknowledged messages are out of sight", missing(&self.received));
    }
}
