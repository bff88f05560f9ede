//! An application with a topic of its own, which keeps its route as a stock client does. Its producer sends numbered
//! messages synchronously, and its consumer locks, pulls and commits over the same connection.

use std::cell::RefCell;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::ids::QueueOffset;

use super::{CONSUMER_GROUP, Failure, Group, assert_no_failures, grants_lock, lock_command};
use crate::support::name_service::NameService;
use crate::support::requests::command;
use crate::support::{TestClient, TestResult, until};

/// Java's `pollNameServerInterval`.
const ROUTE_INTERVAL: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(20);

#[derive(Clone)]
pub struct Settings {
    pub topic: String,
    pub namesrv: String,
    pub dns: NameService,
    /// Whether a failed request makes the application fetch its route early.
    pub reroutes_on_error: bool,
}

#[derive(Default)]
struct History {
    /// The acknowledged queue offset of each message, by its number.
    acknowledged: Vec<QueueOffset>,
    /// The number of the message in each failed send.
    resent: Vec<usize>,
    consumed: Vec<String>,
    consumer_rounds: usize,
    failures: Vec<Failure>,
    is_over: bool,
}

pub struct Application {
    pub settings: Settings,
    history: Arc<Mutex<History>>,
    thread: JoinHandle<()>,
}

impl Application {
    pub fn start(settings: Settings, master: String) -> Application {
        let history = Arc::default();
        let (own_settings, own_history) = (settings.clone(), Arc::clone(&history));
        let thread = std::thread::spawn(move || {
            tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
                let route = RefCell::new(Route { master, expires_at: Instant::now() + ROUTE_INTERVAL });
                let client =
                    Client { settings: own_settings, history: own_history, route, remoting: TestClient::new() };
                tokio::join!(client.repeat(Client::produce), client.repeat(Client::consume));
            });
        });
        Application { settings, history, thread }
    }

    /// Waits until the producer and the consumer have each completed a round that began after this call.
    pub async fn await_progress(&self) {
        let rounds = || {
            let history = self.history.lock().unwrap();
            [history.acknowledged.len(), history.consumer_rounds]
        };
        let before = rounds();
        let has_advanced = || async { rounds().into_iter().zip(before).all(|(now, before)| now >= before + 2) };
        until(&format!("the application of {} makes progress", self.settings.topic), has_advanced).await;
    }

    pub fn take_failures(&self) -> Vec<Failure> {
        std::mem::take(&mut self.history.lock().unwrap().failures)
    }

    /// Stops the application, and compares what it has seen with the master's queue.
    pub async fn stop_and_check(self, group: &Group) -> TestResult<()> {
        self.history.lock().unwrap().is_over = true;
        self.thread.join().unwrap();
        let History { acknowledged, resent, consumed, failures, .. } =
            std::mem::take(&mut *self.history.lock().unwrap());
        let topic = &self.settings.topic;
        assert_no_failures(group.mode, &failures);
        let master = group.address(group.master().await);
        let stored =
            group.operator.pull_all(&master, topic, usize::try_from(acknowledged.last().unwrap().0)? + 1).await?;
        assert!(stored.starts_with(&consumed), "{topic}: the consumer got messages that the master lacks");
        let numbers = Vec::from_iter(stored.iter().map(|body| body.parse::<usize>().unwrap()));
        assert!(acknowledged.is_sorted(), "{topic}: {acknowledged:?}");
        for (number, offset) in acknowledged.iter().enumerate() {
            assert_eq!(numbers[usize::try_from(offset.0)?], number, "{topic}: a message is lost or has moved");
            let count_in = |list: &[usize]| list.iter().filter(|other| **other == number).count();
            assert!(
                count_in(&numbers) <= 1 + count_in(&resent),
                "{topic}: {number} is stored more often than it was sent"
            );
        }
        println!("{topic}: {} messages, {} duplicates", acknowledged.len(), stored.len() - acknowledged.len());
        Ok(())
    }
}

struct Route {
    master: String,
    expires_at: Instant,
}

struct Client {
    settings: Settings,
    history: Arc<Mutex<History>>,
    route: RefCell<Route>,
    remoting: TestClient,
}

impl Client {
    async fn repeat(&self, round: impl AsyncFn(&Client, &str) -> TestResult<()>) {
        while !self.history.lock().unwrap().is_over {
            let master = self.route.borrow().master.clone();
            let started = Instant::now();
            let error = round(self, &master).await.err().map(|error| format!("{master}: {error}"));
            let is_route_expired = Instant::now() >= self.route.borrow().expires_at;
            let must_reroute = is_route_expired || error.is_some() && self.settings.reroutes_on_error;
            self.history
                .lock()
                .unwrap()
                .failures
                .extend(error.map(|error| Failure { error, after: started.elapsed() }));
            if must_reroute {
                self.fetch_route().await;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Keeps the current route if the NameServer is down or names no master.
    async fn fetch_route(&self) {
        let Settings { topic, namesrv, dns, .. } = &self.settings;
        if let Some((_, master)) = self.remoting.route(namesrv, topic).await.unwrap_or_default().pop() {
            self.route
                .replace(Route { master: dns.to_ip_address(&master), expires_at: Instant::now() + ROUTE_INTERVAL });
        }
    }

    async fn produce(&self, broker: &str) -> TestResult<()> {
        let number = self.history.lock().unwrap().acknowledged.len();
        let result = self.remoting.send(broker, &self.settings.topic, &number.to_string()).await;
        let mut history = self.history.lock().unwrap();
        let offset = result.inspect_err(|_| history.resent.push(number)).map_err(|error| format!("send: {error}"))?;
        history.acknowledged.push(offset);
        Ok(())
    }

    async fn consume(&self, broker: &str) -> TestResult<()> {
        let (remoting, topic) = (&self.remoting, self.settings.topic.as_str());
        let position = || QueueOffset(self.history.lock().unwrap().consumed.len().try_into().unwrap());
        if !grants_lock(&remoting.call(broker, lock_command(topic)).await.map_err(|error| format!("lock: {error}"))?) {
            return Err("the lock was not granted".into());
        }
        let bodies = remoting.pull(broker, topic, position()).await.map_err(|error| format!("pull: {error}"))?;
        self.history.lock().unwrap().consumed.extend(bodies);
        let end =
            remoting.offset(broker, request::GET_MAX_OFFSET, topic).await.map_err(|error| format!("end: {error}"))?;
        if end < position() {
            return Err(format!("the queue ends at {end}, but was consumed up to {}", position()).into());
        }
        let offset = position().to_string();
        let fields = [("consumerGroup", CONSUMER_GROUP), ("topic", topic), ("queueId", "0"), ("commitOffset", &offset)];
        let commit = command(request::UPDATE_CONSUMER_OFFSET, &fields);
        remoting.call(broker, commit).await.map_err(|error| format!("commit: {error}"))?;
        self.history.lock().unwrap().consumer_rounds += 1;
        Ok(())
    }
}
