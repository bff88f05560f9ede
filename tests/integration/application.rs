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
const REST: Duration = Duration::from_millis(10);

/// Java: `sendMsgTimeout`.
const PATIENCE: Duration = Duration::from_secs(3);

pub struct Application {
    shared: Arc<Shared>,
    producers: Vec<JoinHandle<()>>,
    consumer: JoinHandle<Consumer>,
}

struct Shared {
    namesrv: String,
    /// What each broker name has acknowledged.
    sent: Mutex<BTreeMap<String, BTreeSet<String>>>,
    stops: AtomicBool,
}

/// Reads the queue of each broker name from its begin.
struct Consumer {
    peer: Peer,
    shared: Arc<Shared>,
    read: BTreeMap<String, Vec<String>>,
}

impl Application {
    /// Begins to use these broker names.
    pub fn start(namesrv: &str, names: &[&str]) -> Application {
        let shared = Shared { namesrv: namesrv.to_owned(), sent: Mutex::default(), stops: AtomicBool::new(false) };
        let shared = Arc::new(shared);
        let consumer = tokio::spawn(Consumer::new(&shared).run());
        let mut application = Application { shared, producers: Vec::new(), consumer };
        names.iter().for_each(|name| application.uses(name));
        application
    }

    /// Sends to one more.
    pub fn uses(&mut self, name: &str) {
        self.shared.sent(|sent| sent.insert(name.to_owned(), BTreeSet::new()));
        let producer = |number| tokio::spawn(Arc::clone(&self.shared).produce(name.to_owned(), number));
        self.producers.extend((0..PRODUCERS).map(producer));
    }

    /// Waits until so many more messages are acknowledged by a broker name.
    pub async fn goes_on(&self, name: &str, count: usize) {
        let acknowledged = || self.shared.sent(|sent| sent[name].len());
        let enough = acknowledged() + count;
        until(&format!("{name} takes {count} more messages"), || async { acknowledged() >= enough }).await;
    }

    /// Ends it. Everything that was acknowledged is found by the consumer, and what that has seen is still there, in its place.
    pub async fn finish(self) -> Sent {
        self.shared.stops.store(true, Ordering::Relaxed);
        for producer in self.producers {
            producer.await.unwrap();
        }
        let sent = Sent(self.shared.sent(|sent| sent.clone()));
        let mut consumer = self.consumer.await.unwrap();
        consumer.find(&sent).await;
        let mut again = Consumer::new(&self.shared);
        again.find(&sent).await;
        for (name, first) in &consumer.read {
            let both = first.len().min(again.read[name].len());
            assert!(first[..both] == again.read[name][..both], "{name}: other messages than before");
        }
        sent
    }
}

/// All that was acknowledged, by broker name.
pub struct Sent(BTreeMap<String, BTreeSet<String>>);

impl Sent {
    /// All of a broker name is at one of its brokers, too.
    pub async fn is_at(&self, name: &str, broker: &str) {
        let (peer, mut found) = (Peer::new(), Vec::new());
        let reading = async {
            while lacks(&found, &self.0[name]) > 0 {
                read_on(&peer, broker, &mut found).await;
            }
        };
        assert!(tokio::time::timeout(DEADLINE, reading).await.is_ok(), "{broker} has {} messages only", found.len());
    }
}

impl Shared {
    fn sent<T>(&self, with: impl FnOnce(&mut BTreeMap<String, BTreeSet<String>>) -> T) -> T {
        with(&mut self.sent.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn stops(&self) -> bool {
        self.stops.load(Ordering::Relaxed)
    }

    /// Each message again until it is acknowledged, at the master that was there last, then at the one that the NameServer names.
    async fn produce(self: Arc<Shared>, name: String, number: usize) {
        let (peer, mut known) = (Peer::new(), None);
        for message in 0.. {
            let body = format!("{number}-{message}");
            while !send(&peer, &mut known, &body).await {
                if self.stops() {
                    return;
                }
                tokio::time::sleep(REST).await;
                known = self.master(&peer, &name).await;
            }
            self.sent(|sent| sent.get_mut(&name).unwrap().insert(body));
            if self.stops() {
                return;
            }
            tokio::time::sleep(REST).await;
        }
    }

    async fn master(&self, peer: &Peer, name: &str) -> Option<String> {
        let masters = peer.route(&self.namesrv, "TBW102").await.ok()?;
        masters.into_iter().find(|(other, _)| other == name).map(|(_, address)| address)
    }
}

async fn send(peer: &Peer, known: &mut Option<String>, body: &str) -> bool {
    let Some(master) = known else { return false };
    let is_sent = matches!(tokio::time::timeout(PATIENCE, peer.send(master, TOPIC, body)).await, Ok(Ok(_)));
    if !is_sent {
        peer.hang_up(master);
    }
    is_sent
}

/// The next messages after those that were found.
async fn read_on(peer: &Peer, broker: &str, found: &mut Vec<String>) {
    let from = QueueOffset(i64::try_from(found.len()).unwrap());
    let more = match tokio::time::timeout(PATIENCE, peer.pull(broker, TOPIC, from)).await {
        Ok(Ok(more)) => more,
        Ok(Err(_)) | Err(_) => {
            peer.hang_up(broker);
            Vec::new()
        }
    };
    if more.is_empty() {
        tokio::time::sleep(REST).await;
    }
    found.extend(more);
}

/// How many of these are not among those that were found, or a few less.
fn lacks(found: &[String], sent: &BTreeSet<String>) -> usize {
    if found.len() < sent.len() {
        return sent.len() - found.len();
    }
    let found: BTreeSet<&String> = found.iter().collect();
    sent.iter().filter(|body| !found.contains(body)).count()
}

impl Consumer {
    fn new(shared: &Arc<Shared>) -> Consumer {
        Consumer { peer: Peer::new(), shared: Arc::clone(shared), read: BTreeMap::new() }
    }

    async fn run(mut self) -> Consumer {
        while !self.shared.stops() {
            self.look().await;
        }
        self
    }

    /// What is new at each master.
    async fn look(&mut self) {
        for name in self.shared.sent(|sent| sent.keys().cloned().collect::<Vec<_>>()) {
            match self.shared.master(&self.peer, &name).await {
                Some(master) => read_on(&self.peer, &master, self.read.entry(name).or_default()).await,
                None => tokio::time::sleep(REST).await,
            }
        }
    }

    async fn find(&mut self, sent: &Sent) {
        let missing = |read: &BTreeMap<String, Vec<String>>| {
            sent.0.iter().map(|(name, sent)| lacks(read.get(name).map_or(&[], Vec::as_slice), sent)).sum::<usize>()
        };
        let finding = async {
            while missing(&self.read) > 0 {
                self.look().await;
            }
        };
        let found = tokio::time::timeout(DEADLINE, finding).await;
        assert!(found.is_ok(), "{} acknowledged messages are out of sight", missing(&self.read));
    }
}
