//! The I/O half of the registrar, which registers the container's brokers with the NameServers: a handle for brokers,
//! one actor task, and one short task per request to a NameServer. The actor owns the `RegistrationPlan`, which decides
//! when each request (a `Call`) is due.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_broker::registration::calls::{self, EncodedBody};
use mqcontainer_broker::registration::plan::{
    Call, CallKind, LogEvent, Outcome, RegistrationPayload, RegistrationPlan, Timestamps, UNREGISTER_TIMEOUT,
};
use mqcontainer_broker::{MasterAddresses, Members};
use mqcontainer_env::mailbox::{self, Receiver, Sender, oneshot};
use mqcontainer_env::sleep_or_pending;
use mqcontainer_env::{Clock, Computation, ComputePool, Env, TaskKind, Tasks};
use mqcontainer_namesrv::TABLE_FULL;
use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::{BrokerIdentity, Millis};
use mqcontainer_remoting::{Client, Connection, ConnectionId, Request, Service, Transport};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::discovery::Discovery;
use super::{DuplicateMaster, NameServerStatus, RegistrationUpdate};
use crate::cluster::subscribers::{Subscribers, Subscription};

/// Maximum number of events queued for the actor; senders wait when the queue is full.
const QUEUED_EVENTS_MAX: usize = 1024;
/// How long [`Registrar::update_and_wait`] waits for unresponsive NameServers.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(3);
/// The plan schedules the retries, so this delay only lets all brokers share one failed connection attempt.
const CONNECT_BACKOFF: Duration = Duration::from_millis(100);

/// The reason why a registration exceeds a size limit, by broker and NameServer address.
type SizeLimitErrors = BTreeMap<(BrokerIdentity, String), String>;

/// The brokers whose write permission is wiped, each with the address of the NameServer that has said so.
type Drains = BTreeSet<(BrokerIdentity, String)>;

/// Handle to the registrar; clones share the same task.
#[derive(Clone)]
pub struct Registrar {
    events: Sender<Event>,
    status: watch::Receiver<Vec<NameServerStatus>>,
    masters: watch::Receiver<BTreeMap<BrokerIdentity, MasterAddresses>>,
    members: watch::Receiver<BTreeMap<BrokerIdentity, Members>>,
    duplicate_masters: watch::Receiver<BTreeMap<BrokerIdentity, DuplicateMaster>>,
    master_subscribers: Subscribers<BrokerIdentity>,
    member_subscribers: Subscribers<BrokerIdentity>,
    size_limit_errors: watch::Receiver<SizeLimitErrors>,
    drains: watch::Receiver<Drains>,
    /// With a [`Discovery`], the `namesrvAddr` that a background task turns into the list of NameServers.
    names_to_resolve: Option<Arc<watch::Sender<Vec<String>>>>,
    tasks: Tasks,
}

enum Event {
    Update(Box<RegistrationUpdate>, oneshot::Sender<()>),
    Remove(BrokerIdentity, oneshot::Sender<()>),
    /// Stops trying to unregister a removed broker, because `UNREGISTER_TIMEOUT` has passed.
    AbandonUnregister(BrokerIdentity),
    QueryMembers(BrokerIdentity),
    /// The flag is whether this slave has lost its master.
    SetMasterLost(BrokerIdentity, bool),
    RemoveAll(oneshot::Sender<()>),
    SetNameServers(Vec<String>),
    CallCompleted {
        call: Call,
        result: CallResult,
    },
}

/// The result of one request to a NameServer.
struct CallResult {
    outcome: Outcome,
    connection: Option<Connection>,
    /// The client networks that the broker lists in `networks.addresses` but that the NameServer does not define. Set
    /// only for an accepted registration.
    undefined_networks: Vec<String>,
    /// If a registration failed because of a size limit, the text that names the limit.
    size_limit_error: Option<String>,
    /// Whether the next registration may list only the changes.
    accepts_changes: bool,
    /// Whether the NameServer has wiped the broker's write permission, if the response tells.
    is_drained: Option<bool>,
}

impl Registrar {
    /// Starts the registrar for these NameServers (`host:port`), without brokers.
    #[must_use]
    pub fn start(name_servers: &[String], env: &Env, transport: &Arc<Transport>) -> Registrar {
        let tasks = env.tasks.child();
        let owner: Arc<str> = "registration".into();
        let closed = Arc::new(ClosedConnections::default());
        let service: Arc<dyn Service> = Arc::clone(&closed) as Arc<dyn Service>;
        let client = Client::new(&owner, transport, Arc::clone(&env.clock), &tasks, Some(service))
            .with_backoff_max(CONNECT_BACKOFF);
        let (events, event_receiver) = mailbox::bounded(QUEUED_EVENTS_MAX);
        let mut plan = RegistrationPlan::default();
        plan.set_name_servers(name_servers, now(&*env.clock));
        let (status_sender, status) = watch::channel(plan.status());
        let (masters_sender, masters) = watch::channel(BTreeMap::new());
        let (members_sender, members) = watch::channel(BTreeMap::new());
        let (duplicates_sender, duplicates) = watch::channel(BTreeMap::new());
        let (size_limit_errors_sender, size_limit_errors) = watch::channel(BTreeMap::new());
        let (drains_sender, drains) = watch::channel(Drains::new());
        let (master_subscribers, member_subscribers) = (Subscribers::new(), Subscribers::new());
        let actor = RegistrarActor {
            plan,
            clock: Arc::clone(&env.clock),
            client,
            event_receiver,
            events: events.clone(),
            closed,
            connections: HashMap::new(),
            warned_networks: BTreeSet::new(),
            update_waiters: Vec::new(),
            removal_waiters: Vec::new(),
            status_sender,
            masters_sender,
            members_sender,
            duplicates_sender,
            master_subscribers: master_subscribers.clone(),
            member_subscribers: member_subscribers.clone(),
            size_limit_errors_sender,
            drains_sender,
            tasks: tasks.clone(),
            owner: Arc::clone(&owner),
        };
        tasks.spawn(TaskKind::Registration, &owner, actor.run());
        Registrar {
            events,
            status,
            masters,
            members,
            duplicate_masters: duplicates,
            master_subscribers,
            member_subscribers,
            size_limit_errors,
            drains,
            names_to_resolve: None,
            tasks,
        }
    }

    /// Starts the registrar for the NameServers of `config`, without brokers. With an address server or
    /// `fetchNameSrvAddrByDnsLookup`, they are looked up first, and then again periodically.
    pub(crate) async fn for_container(
        config: &mqcontainer_config::Container,
        env: &Env,
        transport: &Arc<Transport>,
    ) -> Registrar {
        let Some(mut discovery) = Discovery::for_container(config) else {
            return Registrar::start(&config.namesrv_addrs, env, transport);
        };
        let registrar = Registrar::start(&discovery.look_up(&config.namesrv_addrs).await, env, transport);
        let (names_sender, mut names) = watch::channel(config.namesrv_addrs.clone());
        let (events, tasks) = (registrar.events.clone(), registrar.tasks.clone());
        let look_up_periodically = async move {
            // The wait ends early if the names change, and the loop ends when the last `Registrar` is dropped.
            while !matches!(tokio::time::timeout(discovery.next_delay(), names.changed()).await, Ok(Err(_))) {
                let current = names.borrow_and_update().clone();
                let _send_result = events.send(Event::SetNameServers(discovery.look_up(&current).await)).await;
            }
        };
        registrar.tasks.spawn(TaskKind::Registration, &"registration".into(), async move {
            tokio::select! {
                () = tasks.cancelled() => {}
                () = look_up_periodically => {}
            }
        });
        Registrar { names_to_resolve: Some(Arc::new(names_sender)), ..registrar }
    }

    /// Adds a broker or updates its topics. The registration is sent in the background, and several changes may be
    /// coalesced.
    pub async fn update(&self, registration: impl Into<RegistrationUpdate>) {
        let (done, _receiver) = oneshot::channel();
        self.send(Event::Update(Box::new(registration.into()), done)).await;
    }

    /// Like [`Registrar::update`], but waits up to 3 s until every responsive NameServer has the registration. Call it
    /// before telling a client that a new topic is usable.
    pub async fn update_and_wait(&self, registration: impl Into<RegistrationUpdate>) {
        let (done, completion) = oneshot::channel();
        self.send(Event::Update(Box::new(registration.into()), done)).await;
        // The caller continues after success and after a timeout alike.
        let _wait_result = tokio::time::timeout(UPDATE_TIMEOUT, completion).await;
    }

    /// Unregisters a broker from all NameServers, in parallel, within 3 s.
    pub async fn remove(&self, identity: &BrokerIdentity) {
        let (done, unregistered) = oneshot::channel();
        self.send(Event::Remove(identity.clone(), done)).await;
        if tokio::time::timeout(UNREGISTER_TIMEOUT, unregistered).await.is_err() {
            tracing::warn!(broker = %identity, "some NameServers did not respond to the unregistration; they will expire the broker on their own");
            self.send(Event::AbandonUnregister(identity.clone())).await;
        }
    }

    /// Replaces the NameServers (UPDATE_BROKER_CONFIG with `namesrvAddr`). Brokers are not unregistered from a removed
    /// NameServer, because the new list may contain the same server under another address. A server that really was
    /// removed expires the brokers by itself.
    pub async fn set_name_servers(&self, list: Vec<String>) {
        match &self.names_to_resolve {
            Some(names) => drop(names.send_replace(list)),
            None => self.send(Event::SetNameServers(list)).await,
        }
    }

    /// Returns the status of each NameServer.
    #[must_use]
    pub fn status(&self) -> Vec<NameServerStatus> {
        self.status.borrow().clone()
    }

    /// Returns the address of each NameServer. Unlike [`Registrar::status`], it does not copy the lists of brokers.
    #[must_use]
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.status.borrow().iter().map(|server| server.address.clone()).collect()
    }

    /// Returns why a broker cannot register with a NameServer, if the cause is a size limit. Unlike an outage, such a
    /// failure lasts until an operator acts.
    #[must_use]
    pub(crate) fn size_limit_error(&self, identity: &BrokerIdentity) -> Option<String> {
        let errors = self.size_limit_errors.borrow();
        let ((_, server), reason) = errors.iter().find(|((broker, _), _)| broker == identity)?;
        Some(format!("cannot register with the NameServer {server}: {reason}"))
    }

    /// Returns whether every NameServer with which a broker is registered keeps producers away from it. A change shows
    /// after the broker's next registration.
    #[must_use]
    pub fn is_drained(&self, identity: &BrokerIdentity) -> bool {
        let status = self.status.borrow();
        let drains = self.drains.borrow();
        let mut servers = status.iter().filter(|server| server.has_registered(identity)).peekable();
        servers.peek().is_some() && servers.all(|server| drains.contains(&(identity.clone(), server.address.clone())))
    }

    /// Returns a function that yields the current NameServer addresses, reachable ones first.
    #[must_use]
    pub fn name_servers(&self) -> mqcontainer_broker::NameServers {
        let status = self.status.clone();
        Arc::new(move || {
            let status = status.borrow();
            let mut servers = Vec::from_iter(status.iter());
            servers.sort_by_key(|server| server.reachable != Some(true));
            servers.into_iter().map(|server| server.address.clone()).collect()
        })
    }

    /// Waits until the status satisfies `condition` or the registrar has stopped.
    pub async fn wait_for_status(&self, condition: impl FnMut(&Vec<NameServerStatus>) -> bool) {
        let mut status = self.status.clone();
        // An error means that the registrar has stopped, so the status will never change again.
        let _wait_result = status.wait_for(condition).await;
    }

    /// For each slave in this container, watches the addresses of its master as a NameServer last reported
    /// them. An entry stays when the master goes away.
    #[must_use]
    pub fn masters(&self) -> watch::Receiver<BTreeMap<BrokerIdentity, MasterAddresses>> {
        self.masters.clone()
    }

    /// For each broker of this container, watches the members of its broker group, merged from the responding
    /// NameServers. The last result stays while none responds. A broker has no entry before the first response.
    #[must_use]
    pub fn members(&self) -> watch::Receiver<BTreeMap<BrokerIdentity, Members>> {
        self.members.clone()
    }

    /// Subscribes to one slave's entry of [`Registrar::masters`].
    pub(crate) fn subscribe_to_master(&self, identity: &BrokerIdentity) -> Subscription<BrokerIdentity> {
        self.master_subscribers.subscribe(identity.clone())
    }

    /// Subscribes to one broker's entry of [`Registrar::members`].
    pub(crate) fn subscribe_to_members(&self, identity: &BrokerIdentity) -> Subscription<BrokerIdentity> {
        self.member_subscribers.subscribe(identity.clone())
    }

    /// Watches this container's masters whose registration a NameServer refused because another master with their name
    /// is alive.
    #[must_use]
    pub(crate) fn duplicate_masters(&self) -> watch::Receiver<BTreeMap<BrokerIdentity, DuplicateMaster>> {
        self.duplicate_masters.clone()
    }

    /// Queries this broker's group members and refreshes its registration immediately. Never blocks: if the mailbox is
    /// full, the request is dropped and the next periodic query takes its place.
    pub fn query_members(&self, identity: &BrokerIdentity) {
        if self.events.try_send(Event::QueryMembers(identity.clone())).is_err() {
            tracing::debug!(broker = %identity, "the registrar is busy or has stopped");
        }
    }

    /// Sets whether a slave has lost its master. While the master is lost, the NameServers are polled for it every
    /// second.
    pub(crate) async fn set_master_lost(&self, identity: &BrokerIdentity, is_master_lost: bool) {
        self.send(Event::SetMasterLost(identity.clone(), is_master_lost)).await;
    }

    /// Unregisters all brokers, in parallel, within 3 s, and stops the registrar.
    pub async fn stop(&self) {
        let (done, unregistered) = oneshot::channel();
        self.send(Event::RemoveAll(done)).await;
        let _wait_result = tokio::time::timeout(UNREGISTER_TIMEOUT, unregistered).await;
        self.tasks.cancel();
        self.tasks.ended().await;
    }

    async fn send(&self, event: Event) {
        if self.events.send(event).await.is_err() {
            tracing::debug!("the registrar has stopped");
        }
    }
}

/// Collects the ids of NameServer connections that have closed, and wakes the actor to handle them.
#[derive(Debug, Default)]
struct ClosedConnections {
    connections: Mutex<Vec<ConnectionId>>,
    added: Notify,
}

impl Service for ClosedConnections {
    /// NameServers send no requests over these connections. Dropping a request sends an error response.
    fn request(&self, request: Request) {
        drop(request);
    }

    fn closed(&self, connection: &Connection) {
        self.connections.lock().push(connection.id());
        self.added.notify_one();
    }
}

struct RegistrarActor {
    plan: RegistrationPlan,
    clock: Arc<dyn Clock>,
    client: Client,
    event_receiver: Receiver<Event>,
    events: Sender<Event>,
    closed: Arc<ClosedConnections>,
    /// The connection last used to each NameServer.
    connections: HashMap<String, ConnectionId>,
    /// The NameServers and networks for which a warning about an undefined network has been logged.
    warned_networks: BTreeSet<(String, String)>,
    /// Callers that wait until the NameServers have a broker's update, identified by its revision (sequence number).
    update_waiters: Vec<(BrokerIdentity, u64, oneshot::Sender<()>)>,
    /// Callers that wait until these brokers are unregistered.
    removal_waiters: Vec<(Vec<BrokerIdentity>, oneshot::Sender<()>)>,
    status_sender: watch::Sender<Vec<NameServerStatus>>,
    masters_sender: watch::Sender<BTreeMap<BrokerIdentity, MasterAddresses>>,
    members_sender: watch::Sender<BTreeMap<BrokerIdentity, Members>>,
    duplicates_sender: watch::Sender<BTreeMap<BrokerIdentity, DuplicateMaster>>,
    master_subscribers: Subscribers<BrokerIdentity>,
    member_subscribers: Subscribers<BrokerIdentity>,
    size_limit_errors_sender: watch::Sender<SizeLimitErrors>,
    drains_sender: watch::Sender<Drains>,
    tasks: Tasks,
    /// The owner name under which the actor spawns its tasks.
    owner: Arc<str>,
}

impl RegistrarActor {
    async fn run(mut self) {
        let closed = Arc::clone(&self.closed);
        let tasks = self.tasks.clone();
        let mut events = Vec::new();
        loop {
            let until_next_call = self.plan.next_due().map(|due| due.saturating_sub(self.clock.monotonic()));
            tokio::select! {
                biased;
                () = tasks.cancelled() => return,
                () = closed.added.notified() => self.handle_closed_connections(),
                count = self.event_receiver.recv_many(&mut events, QUEUED_EVENTS_MAX) => match count {
                    0 => return,
                    _ => events.drain(..).for_each(|event| self.handle(event)),
                },
                () = sleep_or_pending(until_next_call) => {}
            }
            for call in self.plan.take_due_calls(now(&*self.clock)) {
                self.spawn_call(call);
            }
            self.publish_changes();
            // Notify the waiters only after publishing, so that a caller that waits for a removal sees no stale state.
            self.notify_waiters();
        }
    }

    /// Visits only the brokers that have changed, so that the start of many does not cost the square of their number.
    fn publish_changes(&mut self) {
        let changed = self.plan.take_changed();
        self.status_sender.send_modify(|status| *status = self.plan.status_from(std::mem::take(status), &changed));
        for broker in &changed {
            if publish_entry(&self.masters_sender, self.plan.masters(), broker) {
                self.master_subscribers.notify(broker);
            }
            if publish_entry(&self.members_sender, self.plan.members(), broker) {
                self.member_subscribers.notify(broker);
            }
            publish_entry(&self.duplicates_sender, self.plan.duplicate_masters(), broker);
        }
    }

    fn handle(&mut self, event: Event) {
        let now = now(&*self.clock);
        match event {
            Event::Update(update, done) => {
                let identity = update.registration.identity.clone();
                let revision = self.plan.update(*update, now);
                self.update_waiters.push((identity, revision, done));
            }
            Event::Remove(identity, done) => {
                self.plan.remove(&identity);
                self.size_limit_errors_sender.send_modify(|errors| errors.retain(|(broker, _), _| *broker != identity));
                self.drains_sender.send_modify(|drains| drains.retain(|(broker, _)| *broker != identity));
                self.removal_waiters.push((vec![identity], done));
            }
            Event::AbandonUnregister(identity) => self.plan.abandon_unregister(&identity),
            Event::QueryMembers(identity) => self.plan.schedule_member_query(&identity, now),
            Event::SetMasterLost(identity, is_master_lost) => self.plan.set_master_lost(&identity, is_master_lost, now),
            Event::RemoveAll(done) => {
                let all = self.plan.brokers();
                for identity in &all {
                    self.plan.remove(identity);
                }
                self.removal_waiters.push((all, done));
            }
            Event::SetNameServers(list) => {
                self.connections.retain(|server, _| list.contains(server));
                self.warned_networks.retain(|(server, _)| list.contains(server));
                self.size_limit_errors_sender
                    .send_modify(|errors| errors.retain(|(_, server), _| list.contains(server)));
                self.drains_sender.send_modify(|drains| drains.retain(|(_, server)| list.contains(server)));
                self.plan.set_name_servers(&list, now);
            }
            Event::CallCompleted { call, result } => self.complete_call(&call, result, now),
        }
    }

    fn complete_call(&mut self, call: &Call, result: CallResult, now: Timestamps) {
        // A NameServer that was removed during the call must not get entries again.
        if !self.plan.has_server(&call.server) {
            return;
        }
        let CallResult { outcome, connection, undefined_networks, size_limit_error, accepts_changes, is_drained } =
            result;
        if accepts_changes {
            self.plan.allow_changes_after(call);
        }
        self.update_size_limit_error(call, &outcome, size_limit_error);
        let identity = &call.payload.registration.identity;
        if let Some(is_drained) = is_drained {
            let key = (identity.clone(), call.server.clone());
            // The broker may have been removed during the call.
            let is_drained = is_drained && self.plan.has_broker(identity);
            self.drains_sender
                .send_if_modified(|drains| if is_drained { drains.insert(key) } else { drains.remove(&key) });
        }
        for network in undefined_networks {
            if self.warned_networks.insert((call.server.clone(), network.clone())) {
                tracing::warn!(
                    broker = %identity,
                    name_server = call.server,
                    network,
                    "the NameServer does not define this network of networks.addresses, so its clients receive \
                     brokerIP1; set networks.ports there, which Java NameServers do not support"
                );
            }
        }
        match self.plan.complete(&call.server, identity, call.kind, outcome, now) {
            Some(LogEvent::Registered) => tracing::info!(broker = %identity, name_server = call.server, "registered"),
            Some(LogEvent::Failed(error)) => {
                tracing::warn!(broker = %identity, name_server = call.server, call = ?call.kind, error, "a request to the NameServer failed; retrying");
            }
            None => {}
        }
        if let Some(connection) = connection {
            self.connections.insert(call.server.clone(), connection.id());
            if connection.is_closed() {
                self.plan.connection_lost(&call.server, now);
            }
        }
    }

    /// Records and logs that a registration failed because of a size limit. A later successful registration clears the
    /// failure.
    fn update_size_limit_error(&self, call: &Call, outcome: &Outcome, size_limit_error: Option<String>) {
        let key = (call.payload.registration.identity.clone(), call.server.clone());
        let Some(reason) = size_limit_error else {
            if call.kind == CallKind::Register && matches!(outcome, Outcome::Done | Outcome::SlaveRegistered(_)) {
                self.size_limit_errors_sender.send_modify(|errors| drop(errors.remove(&key)));
            }
            return;
        };
        // The broker may have been removed during the call.
        if !self.plan.has_broker(&key.0) {
            return;
        }
        if !self.size_limit_errors_sender.borrow().contains_key(&key) {
            tracing::error!(broker = %key.0, name_server = key.1, reason, "the broker cannot register, so its new topics have no routes");
        }
        self.size_limit_errors_sender.send_modify(|errors| drop(errors.insert(key, reason)));
    }

    fn handle_closed_connections(&mut self) {
        let closed = std::mem::take(&mut *self.closed.connections.lock());
        let now = now(&*self.clock);
        for connection in closed {
            // Ignore the close of a connection that has already been replaced.
            let server = self.connections.iter().find(|(_, last_used)| **last_used == connection);
            if let Some(server) = server.map(|(server, _)| server.clone()) {
                self.connections.remove(&server);
                self.plan.connection_lost(&server, now);
            }
        }
    }

    fn spawn_call(&self, call: Call) {
        let (client, events) = (self.client.clone(), self.events.clone());
        let compute_pool = self.tasks.compute_pool().clone();
        let task = async move {
            let result = execute_call(&client, &compute_pool, &call).await;
            if events.send(Event::CallCompleted { call, result }).await.is_err() {
                tracing::debug!("a NameServer call completed after the registrar had stopped");
            }
        };
        drop(self.tasks.spawn(TaskKind::Registration, &self.owner, task));
    }

    /// Notifies the callers whose update or removal has completed, and drops those that stopped waiting.
    fn notify_waiters(&mut self) {
        for (identity, revision, done) in std::mem::take(&mut self.update_waiters) {
            if self.plan.is_update_complete(&identity, revision) {
                let _send_result = done.send(());
            } else if !done.is_closed() {
                self.update_waiters.push((identity, revision, done));
            }
        }
        for (identities, done) in std::mem::take(&mut self.removal_waiters) {
            if identities.iter().all(|identity| self.plan.is_unregistered(identity)) {
                let _send_result = done.send(());
            } else if !done.is_closed() {
                self.removal_waiters.push((identities, done));
            }
        }
    }
}

/// Builds the request of a call. The body of a registration is encoded once, and on the compute pool if it is large.
///
/// # Errors
/// The registration exceeds the size limit.
async fn build_command(compute_pool: &ComputePool, call: &Call) -> Result<Command, String> {
    let RegistrationPayload { registration, topics, body } = &*call.payload;
    if call.kind != CallKind::Register {
        return Ok(calls::command(call, &EncodedBody::default()));
    }
    if let Some(changes) = calls::changes_command(call) {
        return Ok(compute_pool.run(changes).await);
    }
    let topics_in_body = &registration.body.topic_config_serialize_wrapper.topic_config_table;
    let item_count = topics.as_ref().map_or(topics_in_body.len(), |topics| topics.snapshot.entry_count());
    let payload = Arc::clone(&call.payload);
    let encode = Computation::new(item_count, move || EncodedBody::new(&payload.registration, payload.topics.as_ref()));
    let body = body.get_or_init(|| compute_pool.run(encode)).await.clone()?;
    // Signing hashes the whole body, so with credentials a large request is also built on the compute pool.
    // Without credentials, the item count 0 makes the computation run inline.
    let (item_count, call) = (if registration.credentials.is_some() { item_count } else { 0 }, call.clone());
    let sign = Computation::new(item_count, move || calls::command(&call, &body));
    Ok(compute_pool.run(sign).await)
}

async fn execute_call(client: &Client, compute_pool: &ComputePool, call: &Call) -> CallResult {
    let (mut undefined_networks, mut size_limit_error) = (Vec::new(), None);
    let (mut accepts_changes, mut is_drained) = (false, None);
    let unreachable = |error: &dyn std::fmt::Display| Outcome::Unreachable(error.to_string());
    let connection = match client.connect(&call.server).await {
        Ok(connection) => connection,
        Err(error) => {
            return CallResult {
                outcome: unreachable(&error),
                connection: None,
                undefined_networks,
                size_limit_error,
                accepts_changes,
                is_drained,
            };
        }
    };
    let registration = &call.payload.registration;
    let outcome = match build_command(compute_pool, call).await {
        Err(reason) => Outcome::Failed(size_limit_error.insert(reason).clone()),
        Ok(command) if call.kind == CallKind::Heartbeat => match connection.push(command) {
            Ok(()) => Outcome::Done,
            Err(error) => unreachable(&error),
        },
        Ok(command) => match connection.call(command, call.timeout()).await {
            Ok(response) => {
                if call.kind == CallKind::Register && response.code == response::SUCCESS {
                    undefined_networks = calls::undefined_networks(registration, &response);
                }
                is_drained = calls::is_drained(call.kind, &response);
                size_limit_error = response.remark.clone().filter(|remark| remark.starts_with(TABLE_FULL));
                accepts_changes = calls::accepts_changes(&response);
                calls::outcome(call, &response)
            }
            Err(error) => unreachable(&error),
        },
    };
    if size_limit_error.is_some() {
        // Without a successful registration, this broker would expire. The NameServer treats QUERY_DATA_VERSION as a
        // heartbeat, so sending one preserves the routes of the last accepted registration. If the query is lost, the
        // next registration attempt sends another.
        let query = Call { kind: CallKind::Query, ..call.clone() };
        let _push_result = connection.push(calls::command(&query, &EncodedBody::default()));
    }
    CallResult {
        outcome,
        connection: Some(connection),
        undefined_networks,
        size_limit_error,
        accepts_changes,
        is_drained,
    }
}

/// Makes a broker's published entry equal to that in `table`, and returns whether it has changed.
fn publish_entry<T: PartialEq + Clone>(
    sender: &watch::Sender<BTreeMap<BrokerIdentity, T>>,
    table: &BTreeMap<BrokerIdentity, T>,
    broker: &BrokerIdentity,
) -> bool {
    sender.send_if_modified(|published| match table.get(broker) {
        Some(entry) if published.get(broker) == Some(entry) => false,
        Some(entry) => {
            published.insert(broker.clone(), entry.clone());
            true
        }
        None => published.remove(broker).is_some(),
    })
}

fn now(clock: &dyn Clock) -> Timestamps {
    Timestamps { monotonic: clock.monotonic(), wall: Millis(clock.now_millis()) }
}
