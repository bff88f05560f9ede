//! The relay's tasks: connecting to the master, and passing requests in both directions. They report to the actor.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_env::mailbox::Sender;
use mqcontainer_env::{TaskKind, Tasks};
use mqcontainer_protocol::body::stats::KvTable;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::operations::runtime_key;
use mqcontainer_protocol::ids::BrokerIdentity;
use mqcontainer_protocol::{forwarded, json, long_poll};
use mqcontainer_remoting::{CallError, Client, Connection, ConnectionId, Provenance, PushError, Request, Service};

use super::link::Load;
use super::period::Scope;
use super::{HeldRequest, LinkId};
use crate::basics::error::Error;
use crate::runtime::actor::{ActorResources, TaskResult};

/// The response timeout. It is longer than the clients' timeouts, so that theirs take effect first.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long an attempt to open a link may take.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);

/// The interval at which a master that is not ready yet is asked again.
const OPEN_RETRY_DELAY: Duration = Duration::from_millis(20);

/// How long a replaced connection stays open, so that responses to polls still arrive and the client stays registered
/// until the next connection has taken over.
const LINGER: Duration = Duration::from_secs(1);

/// A connection to the master. It closes when the link and all requests other than polls are done with it.
pub(super) struct MasterConnection(pub(super) Connection);

impl Drop for MasterConnection {
    fn drop(&mut self) {
        self.0.drain();
    }
}

pub(super) enum OpenError {
    /// The master runs Java, and will accept no link.
    Unsupported(String),
    /// The master has refused this link, for example because of this broker's credentials.
    Refused(String),
    /// The master was not reached, or is not ready.
    Failed(String),
}

impl From<CallError> for OpenError {
    fn from(error: CallError) -> OpenError {
        OpenError::Failed(format!("its master did not respond ({error})"))
    }
}

/// The result of one of the relay's tasks.
pub(crate) struct LinkReport {
    pub(super) link: LinkId,
    pub(super) outcome: Outcome,
}

pub(super) enum Outcome {
    Opened {
        master: Arc<str>,
        result: Result<MasterConnection, OpenError>,
    },
    /// A request that was sent over `connection` has ended. It is `returned` if it certainly had no effect.
    Ended {
        connection: ConnectionId,
        load: Load,
        returned: Option<Box<HeldRequest>>,
    },
}

/// Starts the relay's tasks.
pub(super) struct Calls {
    identity: BrokerIdentity,
    /// The client with this broker's own credentials.
    client: Client,
    tasks: Tasks,
    broker_label: Arc<str>,
    reports: Sender<TaskResult>,
}

impl Calls {
    pub(super) fn new(identity: BrokerIdentity, resources: &ActorResources) -> Arc<Calls> {
        Arc::new(Calls {
            identity,
            client: resources.peers.client.clone(),
            tasks: resources.env.tasks.clone(),
            broker_label: Arc::clone(&resources.broker_label),
            reports: resources.task_result_sender.clone(),
        })
    }

    pub(super) fn broker_label(&self) -> &str {
        &self.broker_label
    }

    /// Connects to `master` on behalf of `client`, and reports [`Outcome::Opened`].
    pub(super) fn open(self: &Arc<Self>, link: LinkId, client: Connection, master: Arc<str>) {
        let calls = Arc::clone(self);
        self.spawn(async move {
            let result = tokio::time::timeout(OPEN_TIMEOUT, calls.connect(link.scope, client, &master)).await;
            let result = result.unwrap_or_else(|_| Err(OpenError::Failed("its master is not ready".to_owned())));
            calls.report(link, Outcome::Opened { master, result }).await;
        });
    }

    async fn connect(
        self: &Arc<Self>,
        scope: Scope,
        client: Connection,
        master: &str,
    ) -> Result<MasterConnection, OpenError> {
        let own_address = SocketAddr::new(client.local().ip(), 0);
        let client_address = client.remote();
        let service: Arc<dyn Service> = Arc::new(MasterToClient { client, calls: Arc::clone(self) });
        let connection = MasterConnection(self.client.connect_for(master, own_address, &service).await?);
        match scope {
            Scope::Messaging => self.dedicate(&connection.0, client_address).await?,
            Scope::Creation => self.require_check_of_mark(&connection.0).await?,
        }
        Ok(connection)
    }

    /// Makes the master treat the connection as that of `client`, as soon as it serves clients.
    async fn dedicate(&self, master: &Connection, client: SocketAddr) -> Result<(), OpenError> {
        let client = address_at_master(client, master.local().ip());
        let request = self.client.sign(forwarded::open_request(&self.identity, client));
        loop {
            let Command { code, remark, .. } = master.call(request.clone(), OPEN_TIMEOUT).await?;
            match code {
                response::SUCCESS => return Ok(()),
                response::SYSTEM_BUSY => tokio::time::sleep(OPEN_RETRY_DELAY).await,
                response::REQUEST_CODE_NOT_SUPPORTED => return Err(OpenError::Unsupported(remark.unwrap_or_default())),
                _ => return Err(OpenError::Refused(remark.unwrap_or_default())),
            }
        }
    }

    /// Fails if the master ignores [`forwarded::mark`], and would grant the caller the rights of this slave's address.
    async fn require_check_of_mark(&self, master: &Connection) -> Result<(), OpenError> {
        let query = self.client.sign(Command { code: request::GET_BROKER_RUNTIME_INFO, ..Command::default() });
        let info = master.call(query, OPEN_TIMEOUT).await?;
        let info: KvTable = json::from_java(&info.body.to_bytes()).unwrap_or_default();
        if info.table.contains_key(runtime_key::CHECKS_FORWARDED_CALLER) {
            return Ok(());
        }
        Err(OpenError::Unsupported(format!(
            "its master at {} accepts no forwarded requests, as with Java",
            master.remote()
        )))
    }

    /// Sends a request, passes the response to its client, and reports [`Outcome::Ended`]. A one-way request is sent as
    /// a call too, so that the master can return it.
    pub(super) fn send(self: &Arc<Self>, link: LinkId, master: &Arc<MasterConnection>, mut request: HeldRequest) {
        let is_poll = request.is_poll();
        let load = request.load();
        let timeout = RESPONSE_TIMEOUT + long_poll::poll_time(&request.command).unwrap_or_default();
        let connection = master.0.clone();
        let keeps_open = (!is_poll).then(|| Arc::clone(master));
        // Tasks start in any order, so the request is queued here. Only a poll waits, if its client is slow to read.
        let may_begin = !is_poll || request.slot.try_acquire_read_permit();
        let call = may_begin.then(|| connection.clone().into_call(request.for_master.clone(), timeout));
        request.slot.release_read_permit();
        let calls = Arc::clone(self);
        self.spawn(async move {
            let call = match call {
                Some(call) => call,
                None if request.slot.acquire_read_permit().await => {
                    connection.clone().into_call(request.for_master.clone(), timeout)
                }
                None => return,
            };
            if is_poll {
                request.slot.suspend();
            }
            let returned = respond_or_return(request, async { call?.await }.await).map(Box::new);
            drop(keeps_open);
            calls.report(link, Outcome::Ended { connection: connection.id(), load, returned }).await;
        });
    }

    /// Closes a connection that its link no longer uses, after [`LINGER`].
    pub(super) fn retire(&self, master: Arc<MasterConnection>) {
        let tasks = self.tasks.clone();
        self.spawn(async move {
            let _has_elapsed = tokio::time::timeout(LINGER, tasks.cancelled()).await;
            drop(master);
        });
    }

    async fn report(&self, link: LinkId, outcome: Outcome) {
        // The send fails only if the actor has ended. A returned request then gets an error response.
        let _send_result = self.reports.send(TaskResult::Relay(Box::new(LinkReport { link, outcome }))).await;
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        drop(self.tasks.spawn(TaskKind::RemoteCall, &self.broker_label, task));
    }
}

/// Returns a request as its sender would have signed it for the master, or `None` if the sender could not have. The
/// broker's own credentials would lend it their rights.
pub(super) fn for_master(command: &Command, provenance: &Provenance<'_>) -> Option<Command> {
    let mut copy = Command { remark: None, ..command.clone() };
    match *provenance {
        Provenance::AsReceived => {}
        Provenance::Edited { original } => copy.ext.clone_from(original),
        Provenance::LocalProxy { remote_credentials } => remote_credentials?.sign(&mut copy),
    }
    Some(copy)
}

/// Returns the address under which the master would see `client`, given that it sees this broker as `own`. A client on
/// this host must not get the rights of the master's loopback address.
fn address_at_master(client: SocketAddr, own: IpAddr) -> SocketAddr {
    if client.ip().is_loopback() && !own.is_loopback() { SocketAddr::new(own, client.port()) } else { client }
}

/// Responds to a relayed request, or returns it if the master has certainly not executed it.
fn respond_or_return(request: HeldRequest, result: Result<Command, CallError>) -> Option<HeldRequest> {
    let response = match result {
        Ok(response) if forwarded::is_returned(&response) => return Some(request),
        Err(CallError::Push(PushError::Closed(_))) => return Some(request),
        Ok(response) => response,
        Err(CallError::Push(error)) => {
            Error::Busy { reason: format!("cannot relay the request to the master: {error}") }.to_response()
        }
        Err(error) => match long_poll::EmptyPoll::of(&request.command) {
            Some(poll) => poll.response(),
            None => {
                let reason = format!("the request was relayed to the master, which may have executed it: {error}");
                Error::Failed { reason }.to_response()
            }
        },
    };
    request.slot.respond(response);
    None
}

/// Passes the master's requests, such as replies and transaction check-backs, to the client.
struct MasterToClient {
    client: Connection,
    calls: Arc<Calls>,
}

impl Service for MasterToClient {
    fn request(&self, Request { command, reply, .. }: Request) {
        if command.is_oneway() {
            // A client that does not read would miss the notification without a relay too.
            let _push_result = self.client.push(command);
            return;
        }
        let client = self.client.clone();
        self.calls.spawn(async move {
            let response = client.call(command, RESPONSE_TIMEOUT).await;
            reply.respond(response.unwrap_or_else(|error| Error::Failed { reason: error.to_string() }.to_response()));
        });
    }

    fn closed(&self, _connection: &Connection) {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use mqcontainer_auth::{ACCESS_KEY_FIELD, Credentials};

    #[test]
    fn a_request_of_the_local_proxy_is_relayed_only_with_the_credentials_of_that_proxy() {
        let credentials = Credentials::new("proxy", "secret-of-proxy");
        let closed = Provenance::LocalProxy { remote_credentials: Some(&credentials) };
        assert_eq!(for_master(&Command::default(), &closed).unwrap().ext.get(ACCESS_KEY_FIELD), Some("proxy"));
        assert!(for_master(&Command::default(), &Provenance::LocalProxy { remote_credentials: None }).is_none());
    }

    #[test]
    fn a_loopback_address_is_not_passed_to_another_host() {
        for (client, own, expected) in [
            ("127.0.0.1:7", "192.0.2.1", "192.0.2.1:7"),
            ("127.0.0.2:7", "127.0.0.1", "127.0.0.2:7"),
            ("192.0.2.9:7", "192.0.2.1", "192.0.2.9:7"),
        ] {
            assert_eq!(address_at_master(client.parse().unwrap(), own.parse().unwrap()).to_string(), expected);
        }
    }
}
