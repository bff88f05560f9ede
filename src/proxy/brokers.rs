//! Calls to brokers, and which of them have failed lately.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hashbrown::HashMap;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;

use super::api::Code;
use super::routes::{Master, Routes};
use super::{Error, locked};
use crate::env::Clock;
use crate::protocol::codes::response;
use crate::protocol::command::{Command, ExtFields};
use crate::protocol::json;
use crate::remoting::{CallError, Client, Connection, Service};

/// How long a server may take for an answer.
pub(super) const ANSWER_PATIENCE: Duration = Duration::from_secs(30);

/// The same while there is another one to turn to; clients give up after three seconds by default.
pub(super) const SHORT_PATIENCE: Duration = Duration::from_secs(2);

/// Broker names that are remembered.
const NAMES_MAX: usize = 4_096;

/// Connections of one kind to a broker. The next is opened when those before it are full, as calls that share one share its writes.
const LANES: usize = 16;

/// Calls on one of them.
const CALLS_PER_LANE: usize = 512;

/// How long sends avoid a broker that has failed.
const AVOIDED_FOR: Duration = Duration::from_secs(10);

/// Sends have connections of their own.
#[derive(Clone, Copy)]
enum Kind {
    Send,
    Other,
}

type Answer = Result<Command, Error>;

/// By kind and lane.
type Lanes<T> = [[T; LANES]; 2];

fn lanes<T>(make: &dyn Fn() -> T) -> Lanes<T> {
    std::array::from_fn(|_| std::array::from_fn(|_| make()))
}

/// The connections to brokers.
pub(super) struct Brokers {
    clients: Lanes<Client>,
    /// By broker name, so that one that hangs takes nothing from the others.
    room: Mutex<HashMap<Arc<str>, Arc<Lanes<Semaphore>>>>,
    /// Opens the links of single clients.
    links: Client,
    /// Addresses, each with the time until which it is avoided.
    failed: Mutex<Vec<(Arc<str>, Duration)>>,
    routes: Arc<Routes>,
    clock: Arc<dyn Clock>,
}

impl Brokers {
    pub(super) fn new(client: &dyn Fn() -> Client, routes: &Arc<Routes>, clock: &Arc<dyn Clock>) -> Brokers {
        let (routes, clock) = (Arc::clone(routes), Arc::clone(clock));
        Brokers {
            clients: lanes(client),
            room: Mutex::default(),
            links: client(),
            failed: Mutex::default(),
            routes,
            clock,
        }
    }

    /// Has a message stored.
    pub(super) fn send(&self, master: &Master, command: Command, patience: Duration) -> impl Future<Output = Answer> {
        self.call(Kind::Send, master, command, patience)
    }

    /// Any other request that is answered at once.
    pub(super) fn ask(&self, master: &Master, command: Command) -> impl Future<Output = Answer> {
        self.ask_within(master, command, ANSWER_PATIENCE)
    }

    pub(super) fn ask_within(
        &self,
        master: &Master,
        command: Command,
        patience: Duration,
    ) -> impl Future<Output = Answer> {
        self.call(Kind::Other, master, command, patience)
    }

    /// A connection for the client at `from` alone.
    pub(super) async fn link(
        &self,
        master: &Master,
        from: SocketAddr,
        service: Arc<dyn Service>,
    ) -> Result<Connection, Error> {
        self.meet(master);
        self.noting(master, self.links.connect_for(&master.address, from, &service).await.map_err(Error::from))
    }

    pub(super) fn is_well(&self, master: &Master) -> bool {
        !locked(&self.failed)
            .iter()
            .any(|(address, until)| *address == master.address && self.clock.monotonic() < *until)
    }

    /// Whether a broker of this name was ever called.
    pub(super) fn has_met(&self, name: &str) -> bool {
        locked(&self.room).contains_key(name)
    }

    fn meet(&self, master: &Master) -> Arc<Lanes<Semaphore>> {
        let mut room = locked(&self.room);
        if room.len() >= NAMES_MAX {
            room.retain(|_, lanes| Arc::strong_count(lanes) > 1);
        }
        let empty = || Arc::new(lanes(&|| Semaphore::new(CALLS_PER_LANE)));
        Arc::clone(room.entry(Arc::clone(&master.name)).or_insert_with(empty))
    }

    async fn call(&self, kind: Kind, master: &Master, command: Command, patience: Duration) -> Answer {
        let room = self.meet(master);
        let mut lanes = self.clients[kind as usize].iter().zip(&room[kind as usize]);
        let Some((client, _call)) = lanes.find_map(|(client, room)| Some((client, room.try_acquire().ok()?))) else {
            let reason = format!("flow limit; too many calls wait for {}", master.name);
            return Err(Error::Refused(Code::TooManyRequests, reason));
        };
        let answer = client.call(&master.address, command, patience).await;
        self.noting(master, answer.map_err(Error::from).and_then(success))
    }

    /// Passes an outcome on, and remembers if it says that the broker is gone or leads no longer.
    fn noting<T>(&self, master: &Master, outcome: Result<T, Error>) -> Result<T, Error> {
        use response::{NO_PERMISSION, SERVICE_NOT_AVAILABLE, SLAVE_NOT_AVAILABLE};
        let has_failed = matches!(
            outcome,
            Err(Error::Call(CallError::Connect { .. } | CallError::Closed(_) | CallError::Timeout { .. })
                | Error::Broker { code: SERVICE_NOT_AVAILABLE | SLAVE_NOT_AVAILABLE | NO_PERMISSION, .. })
        );
        if has_failed {
            let (now, mut failed) = (self.clock.monotonic(), locked(&self.failed));
            failed.retain(|(address, until)| *address != master.address && now < *until);
            failed.push((Arc::clone(&master.address), now + AVOIDED_FOR));
            self.routes.expire();
        }
        outcome
    }
}

/// A request with the fields that `header` writes.
pub(super) fn command(code: i32, header: impl FnOnce(&mut ExtFields)) -> Command {
    let mut command = Command { code, ext: ExtFields::with_capacity(16, 512), ..Command::default() };
    header(&mut command.ext);
    command
}

/// A request or response that is all body.
pub(super) fn with_body(code: i32, body: &impl serde::Serialize) -> Command {
    Command { code, body: json::to_java(body).into(), ..Command::default() }
}

pub(super) fn success(answer: Command) -> Result<Command, Error> {
    match answer.code {
        response::SUCCESS => Ok(answer),
        code => Err(Error::Broker { code, remark: answer.remark.unwrap_or_default() }),
    }
}

pub(super) fn body_of<T: DeserializeOwned>(answer: Command) -> Result<T, Error> {
    json::from_java(&success(answer)?.body.to_bytes()).map_err(Error::unreadable)
}
