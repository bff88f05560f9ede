//! Producers and a consumer of a group, and how they find its leader.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use mqcontainer::protocol::ids::QueueOffset;
use mqcontainer::remoting::CallError;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::history::{Answer, History};
use crate::draws::Draws;
use crate::support::{DEADLINE, Outcome, Peer, Refused};

/// Each has a topic, and sends its messages one after the other.
const PRODUCERS: usize = 8;

/// From an answer to the next message, and from one look at a member or a queue to the next.
const REST: Duration = Duration::from_millis(15);
const LOOK: Duration = Duration::from_millis(3);

/// Java: `sendMsgTimeout`.
const PATIENCE: Duration = Duration::from_secs(3);

/// A member that does not answer within that time is asked anew.
const GLANCE: Duration = Duration::from_millis(200);

/// Java's brokers are asked a tenth as often: six JVMs on a small machine have enough to do, and their pauses are seconds.
pub fn paced(pause: Duration) -> Duration {
    static IS_JAVA: LazyLock<bool> = LazyLock::new(|| std::env::var_os("FAULTS_JAVA").is_some());
    if *IS_JAVA { 10 * pause } else { pause }
}

/// What the members say of themselves.
#[derive(Clone, Debug)]
struct Claims {
    /// Whether each answered when it was asked last.
    heard: Vec<bool>,
    /// Who says that it leads, and the how manieth claim that was.
    since: Vec<Option<usize>>,
    claims: usize,
}

impl Claims {
    /// One that was cut off does not know of its successor yet: the youngest claim counts.
    fn leader(&self) -> Option<usize> {
        let claims = self.since.iter().enumerate().filter(|(_, since)| since.is_some());
        claims.max_by_key(|(_, since)| **since).map(|(member, _)| member)
    }

    /// Returns whether that is news.
    fn note(&mut self, member: usize, answer: Option<bool>) -> bool {
        let before = (self.heard[member], self.since[member]);
        self.heard[member] = answer.is_some();
        match answer {
            Some(true) if self.since[member].is_none() => {
                self.claims += 1;
                self.since[member] = Some(self.claims);
            }
            Some(false) => self.since[member] = None,
            // Whoever is silent may lead still.
            Some(true) | None => {}
        }
        before != (self.heard[member], self.since[member])
    }
}

/// Asks every member all the time whether it leads.
#[derive(Clone)]
pub struct Lookout {
    pub addresses: Arc<[String]>,
    claims: watch::Sender<Claims>,
}

impl Lookout {
    /// It goes on until the runtime ends.
    pub fn start(addresses: Vec<String>) -> Lookout {
        let count = addresses.len();
        let claims = watch::Sender::new(Claims { heard: vec![false; count], since: vec![None; count], claims: 0 });
        let lookout = Lookout { addresses: addresses.into(), claims };
        for member in 0..count {
            tokio::spawn(lookout.clone().look_at(member));
        }
        lookout
    }

    async fn look_at(self, member: usize) {
        let (peer, address) = (Peer::new(), &self.addresses[member]);
        loop {
            let answer = tokio::time::timeout(paced(GLANCE), peer.ha_status(address)).await.ok().and_then(Result::ok);
            if answer.is_none() {
                peer.hang_up(address);
            }
            let leads = answer.map(|status| status.master);
            self.claims.send_if_modified(|claims| claims.note(member, leads));
            tokio::time::sleep(paced(LOOK)).await;
        }
    }

    /// Waits until somebody leads.
    pub async fn leader(&self) -> usize {
        let mut claims = self.claims.subscribe();
        let found = claims.wait_for(|claims| claims.leader().is_some()).await;
        found.unwrap().leader().unwrap()
    }

    /// Waits until somebody else leads.
    pub async fn another_than(&self, leader: usize) {
        let mut claims = self.claims.subscribe();
        let is_another = |claims: &Claims| claims.leader().is_some_and(|other| other != leader);
        drop(claims.wait_for(is_another).await);
    }

    /// Whether all members answer, and one of them leads.
    pub fn hears_all(&self) -> bool {
        let claims = self.claims.borrow();
        claims.heard.iter().all(|heard| *heard) && claims.since.iter().flatten().count() == 1
    }
}

/// Who sends and who receives.
pub struct Clients {
    producers: Vec<JoinHandle<i64>>,
    consumer: JoinHandle<Consumer>,
    stops: Arc<AtomicBool>,
    lookout: Lookout,
}

impl Clients {
    pub fn start(lookout: &Lookout, history: &Arc<History>, draws: &mut Draws) -> Clients {
        let (stops, values) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
        let producer = |number: usize| {
            let producer = Producer {
                number,
                key: key(number),
                peer: Peer::new(),
                lookout: lookout.clone(),
                history: Arc::clone(history),
                values: Arc::clone(&values),
                draws: Draws::from_seed(draws.next()),
            };
            tokio::spawn(producer.run(Arc::clone(&stops)))
        };
        let producers = (0..PRODUCERS).map(producer).collect();
        let consumer = Consumer {
            peer: Peer::new(),
            lookout: lookout.clone(),
            history: Some(Arc::clone(history)),
            read: vec![Vec::new(); PRODUCERS],
        };
        let consumer = tokio::spawn(consumer.run(Arc::clone(&stops)));
        Clients { producers, consumer, stops, lookout: lookout.clone() }
    }

    /// Producers end when their last message is accepted, the consumer when it has all that was. Then everything is read once more: what a
    /// consumer has seen stays.
    pub async fn finish(self) -> Outcome<()> {
        self.stops.store(true, Ordering::Relaxed);
        let mut ends = Vec::new();
        for producer in self.producers {
            ends.push(producer.await?);
        }
        let mut consumer = self.consumer.await?;
        consumer.reach(&ends).await;
        let read = vec![Vec::new(); PRODUCERS];
        let mut again = Consumer { peer: Peer::new(), lookout: self.lookout, history: None, read };
        again.reach(&ends).await;
        for (number, (first, second)) in consumer.read.iter().zip(&again.read).enumerate() {
            let both = first.len().min(second.len());
            if first[..both] != second[..both] {
                return Err(format!("{}: other messages than before", topic(number)).into());
            }
        }
        Ok(())
    }
}

/// OpenChaos looks for the order of these.
fn key(producer: usize) -> String {
    format!("shardingKey{producer}")
}

fn topic(producer: usize) -> String {
    format!("chaos-{producer}")
}

fn now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64
}

struct Producer {
    number: usize,
    key: String,
    peer: Peer,
    lookout: Lookout,
    history: Arc<History>,
    /// The next value of all producers.
    values: Arc<AtomicUsize>,
    draws: Draws,
}

impl Producer {
    /// Returns the place of its last message.
    async fn run(mut self, stops: Arc<AtomicBool>) -> i64 {
        let mut last = -1;
        while !stops.load(Ordering::Relaxed) {
            let value = self.values.fetch_add(1, Ordering::Relaxed);
            let padding = if self.draws.between(0, 9) == 0 { self.draws.between(1_000, 9_000) } else { 100 };
            last = loop {
                match self.send(value, padding).await {
                    Some(offset) => break offset.0,
                    None => tokio::time::sleep(paced(LOOK)).await,
                }
            };
            tokio::time::sleep(paced(REST)).await;
        }
        last
    }

    /// One try. Whoever hears that another one leads waits no more.
    async fn send(&self, value: usize, padding: usize) -> Option<QueueOffset> {
        let leader = self.lookout.leader().await;
        let address = &self.lookout.addresses[leader];
        let begun = self.history.asked(self.number, value, &self.key);
        let body = format!("{value} {begun} {}", "x".repeat(padding));
        let topic = topic(self.number);
        let sent = tokio::select! {
            sent = self.peer.send(address, &topic, &body) => sent,
            () = self.lookout.another_than(leader) => Err("another one leads".into()),
            () = tokio::time::sleep(PATIENCE) => Err("no answer".into()),
        };
        let told = match &sent {
            Ok(_) => (Answer::Success, "SEND_OK".to_owned()),
            Err(error) => (of_failed(error.as_ref()), error.to_string()),
        };
        if sent.is_err() {
            self.peer.hang_up(address);
        }
        self.history.sent(self.number, value, &self.key, begun, (told.0, &told.1));
        sent.ok()
    }
}

/// Without a connection nothing has left; a member that refuses may have stored the message and lost the lead since.
fn of_failed(error: &(dyn std::error::Error + 'static)) -> Answer {
    match error.downcast_ref() {
        Some(CallError::Connect { .. }) => Answer::Failure,
        _ => Answer::Unknown,
    }
}

struct Consumer {
    peer: Peer,
    lookout: Lookout,
    history: Option<Arc<History>>,
    /// All values, by topic.
    read: Vec<Vec<String>>,
}

impl Consumer {
    async fn run(mut self, stops: Arc<AtomicBool>) -> Consumer {
        while !stops.load(Ordering::Relaxed) {
            self.look().await;
            tokio::time::sleep(paced(LOOK)).await;
        }
        self
    }

    /// Reads until it has the messages at these places.
    async fn reach(&mut self, ends: &[i64]) {
        let reading = async {
            while self.read.iter().zip(ends).any(|(read, end)| read.len() as i64 <= *end) {
                self.look().await;
                tokio::time::sleep(paced(LOOK)).await;
            }
        };
        assert!(tokio::time::timeout(DEADLINE, reading).await.is_ok(), "queues end before what was accepted: {ends:?}");
    }

    /// What is new in each topic, at whoever leads.
    async fn look(&mut self) {
        let address = &self.lookout.addresses[self.lookout.leader().await];
        for number in 0..self.read.len() {
            let from = QueueOffset(self.read[number].len() as i64);
            let pulled = tokio::time::timeout(paced(GLANCE), self.peer.pull(address, &topic(number), from)).await;
            let bodies = match pulled {
                Ok(Ok(bodies)) => bodies,
                // A topic that nobody has sent to yet, a member that is behind.
                Ok(Err(error)) if error.is::<Refused>() => continue,
                Ok(Err(_)) | Err(_) => return self.peer.hang_up(address),
            };
            for body in bodies {
                let mut words = body.split(' ');
                let (value, sent) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
                if let Some(history) = &self.history {
                    history.received(PRODUCERS, value, &key(number), sent.parse().unwrap_or_else(|_| now()));
                }
                self.read[number].push(value.to_owned());
            }
        }
    }
}
