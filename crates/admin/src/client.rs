//! The client's connections, and requests to single brokers and to the NameServers.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use mqcontainer_auth::Credentials;
use mqcontainer_env::{Clock, Env, SystemClock, Tasks};
use mqcontainer_protocol::body::oversized;
use mqcontainer_protocol::body::route::TopicRouteData;
use mqcontainer_protocol::codes::{own, request, response};
use mqcontainer_protocol::command::{Command, ExtFields};
use mqcontainer_protocol::headers::namesrv::route_query;
use mqcontainer_protocol::host_port::HostPort;
use mqcontainer_protocol::ids::Millis;
use mqcontainer_protocol::json;
use mqcontainer_protocol::typed_text::list_items;
use mqcontainer_remoting::lookup::{Answer, Answers, Cause, Failure, Lookup};
use mqcontainer_remoting::{CallError, Client, Limits, PushError, Transport};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;

use super::clusters::route_within;
use super::java_4::{OffsetTables, explain_unsupported};
use super::{Broker, Error, Viewer, send_timeout};

const NAMESRV_PORT: u16 = 9876;

/// The time limit of a request, unless [`AdminClient::with_timeout`] sets another. `mqadmin` uses the same.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a master may wait for its replicas before it responds to a metadata change. It is added to the timeout of
/// such requests.
const REPLICATION_WAIT: Duration = Duration::from_secs(3);

/// How long a container may need for the plan of a reload, for which it reads files and asks each broker.
const RELOAD_WAIT: Duration = Duration::from_secs(15);

/// How long a container may need to query all brokers of its cluster and to move masters.
const MAINTENANCE_WAIT: Duration = Duration::from_secs(120);

/// How long a container may need to try its program file and to query its peers.
const RESTART_WAIT: Duration = Duration::from_secs(130);

/// The pause before a query that a busy broker has rejected is repeated.
const BUSY_RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Maximum number of concurrent requests in one step of an operation.
pub(super) const CONCURRENT_CALLS_MAX: usize = 32;

/// Maximum number of requests that wait on one connection. It is high because reading a topic takes one pending long
/// poll for each of its queues.
const CALLS_PER_CONNECTION_MAX: usize = 1 << 17;

/// A client of one cluster. It connects on first use. Cloning is cheap, and clones share the connections.
#[derive(Clone)]
pub struct AdminClient {
    remoting: Client,
    namesrvs: Arc<[String]>,
    timeout: Duration,
    pub(super) clock: Arc<dyn Clock>,
    /// The only cluster whose brokers and routes the lookups return.
    cluster: Option<Arc<str>>,
    pub(super) viewer: Option<Arc<Viewer>>,
    /// With complete lookups, the error of each NameServer that has not answered one, by address.
    unreached_namesrvs: Option<Arc<Mutex<BTreeMap<String, Error>>>>,
    pub(super) offset_tables: Arc<OffsetTables>,
    is_silent: Option<SilenceTest>,
    _close_on_drop: Option<Arc<CancelOnDrop>>,
}

/// Returns whether the server at an address is known not to respond.
type SilenceTest = Arc<dyn Fn(&str) -> bool + Send + Sync>;

/// Closes the connections when the last clone of the client is dropped.
struct CancelOnDrop(Tasks);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

impl AdminClient {
    /// Creates a client for the NameServers in `namesrv`, a list of `host:port` separated by `;` or `,`. The port is
    /// 9876 if it is left out.
    ///
    /// # Panics
    /// If called outside a tokio runtime.
    #[must_use]
    pub fn new(namesrv: &str) -> AdminClient {
        AdminClient::with_transport(namesrv, &Transport::new(AdminClient::limits()))
    }

    /// Like [`AdminClient::new`], but uses the caller's transport. Its limits should be based on
    /// [`AdminClient::limits`].
    #[must_use]
    pub fn with_transport(namesrv: &str, transport: &Arc<Transport>) -> AdminClient {
        let (clock, tasks): (Arc<dyn Clock>, _) = (Arc::new(SystemClock::new()), Tasks::new());
        AdminClient {
            remoting: Client::new(&"admin".into(), transport, Arc::clone(&clock), &tasks, None),
            namesrvs: parse_namesrv_addresses(namesrv).into(),
            timeout: DEFAULT_TIMEOUT,
            clock,
            cluster: None,
            viewer: None,
            unreached_namesrvs: None,
            offset_tables: Arc::default(),
            is_silent: None,
            _close_on_drop: Some(Arc::new(CancelOnDrop(tasks))),
        }
    }

    /// Creates a client that uses the connections and credentials of `remoting`, and leaves them open when dropped.
    #[doc(hidden)]
    pub fn over(remoting: Client, namesrvs: Vec<String>, clock: Arc<dyn Clock>) -> AdminClient {
        AdminClient {
            remoting,
            namesrvs: namesrvs.into(),
            timeout: DEFAULT_TIMEOUT,
            clock,
            cluster: None,
            viewer: None,
            unreached_namesrvs: None,
            offset_tables: Arc::default(),
            is_silent: None,
            _close_on_drop: None,
        }
    }

    /// Creates a client that acts for `viewer`. It has its own connections, because a broker closes a connection after
    /// too many wrong signatures.
    #[doc(hidden)]
    pub fn for_viewer(
        viewer: &Arc<Viewer>,
        namesrvs: Vec<String>,
        transport: &Arc<Transport>,
        env: &Env,
    ) -> AdminClient {
        let tasks = env.tasks.child();
        let remoting = Client::new(&"viewer".into(), transport, Arc::clone(&env.clock), &tasks, None);
        AdminClient {
            viewer: Some(Arc::clone(viewer)),
            _close_on_drop: Some(Arc::new(CancelOnDrop(tasks))),
            ..AdminClient::over(remoting, namesrvs, Arc::clone(&env.clock))
        }
    }

    /// Returns the transport limits that the client needs.
    #[must_use]
    pub fn limits() -> Limits {
        Limits { calls_per_connection: CALLS_PER_CONNECTION_MAX, ..Limits::default() }
    }

    /// Sets the time limit of each request, including the time to connect. A change of a broker's metadata gets 3
    /// seconds more, because a master may wait that long for its replicas. A read of messages or offsets is repeated for
    /// this long while the broker is busy.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> AdminClient {
        AdminClient { timeout, ..self }
    }

    /// Allows the first lookup of each host name twice the current time limit, in addition to it. By default, that outlasts
    /// the five seconds for which the system waits for a dead DNS server before it asks the next.
    #[doc(hidden)]
    #[must_use]
    pub fn tolerating_slow_dns(self) -> AdminClient {
        AdminClient { remoting: self.remoting.with_first_lookup_timeout(self.timeout.saturating_mul(2)), ..self }
    }

    /// Makes a request to one server fail at once if `is_silent` returns true for its address.
    #[doc(hidden)]
    #[must_use]
    pub fn skipping_silent_servers(self, is_silent: impl Fn(&str) -> bool + Send + Sync + 'static) -> AdminClient {
        AdminClient { is_silent: Some(Arc::new(is_silent)), ..self }
    }

    /// Sets the credentials with which every request is signed.
    #[must_use]
    pub fn with_credentials(self, credentials: Option<Credentials>) -> AdminClient {
        AdminClient { remoting: self.remoting.with_credentials(credentials), ..self }
    }

    /// Limits the client to the brokers with this `brokerClusterName`. Only [`AdminClient::health`] and
    /// [`AdminClient::topic_names`] still report on all that the NameServers know.
    #[must_use]
    pub fn in_cluster(self, cluster: &str) -> AdminClient {
        AdminClient { cluster: Some(cluster.into()), ..self }
    }

    /// Returns a client without the limit of [`AdminClient::in_cluster`].
    #[doc(hidden)]
    #[must_use]
    pub fn across_clusters(&self) -> AdminClient {
        AdminClient { cluster: None, ..self.clone() }
    }

    /// Returns the cluster to which the client is limited.
    #[doc(hidden)]
    pub fn cluster(&self) -> Option<&str> {
        self.cluster.as_deref()
    }

    /// Returns the name of the user who signs the requests.
    #[doc(hidden)]
    pub fn access_key(&self) -> Option<&str> {
        self.remoting.access_key()
    }

    /// Returns the addresses of the NameServers.
    #[must_use]
    pub fn namesrvs(&self) -> &[String] {
        &self.namesrvs
    }

    /// Returns the current time by this machine's clock.
    #[must_use]
    pub fn now(&self) -> Millis {
        Millis(self.clock.now_millis())
    }

    /// Sends any request to a broker and returns its successful response.
    ///
    /// # Errors
    /// The broker does not respond, or responds with a code other than `SUCCESS`.
    pub async fn call(&self, broker: &Broker, command: Command) -> Result<Command, Error> {
        let code = command.code;
        let is_change = is_metadata_change(code);
        let extra_time = if is_change { REPLICATION_WAIT } else { Duration::ZERO };
        match self.call_accepting_any_code(broker, command, extra_time).await {
            Ok(response) => ensure_success(broker, code, response),
            Err(Error::Unreachable { server, source: source @ (CallError::Timeout { .. } | CallError::Closed(_)) })
                if is_change =>
            {
                Err(Error::Unconfirmed { server, source })
            }
            Err(error) => Err(error),
        }
    }

    /// Like [`AdminClient::call`], and decodes the JSON body of the response.
    ///
    /// # Errors
    /// As for [`AdminClient::call`], or the body is not a `T`.
    pub async fn call_json<T: DeserializeOwned>(&self, broker: &Broker, command: Command) -> Result<T, Error> {
        decode_body(broker, &self.call(broker, command).await?)
    }

    /// Sends any request to the NameServer at `address` and returns its successful response.
    ///
    /// # Errors
    /// The NameServer does not respond, or responds with a code other than `SUCCESS`.
    pub async fn call_namesrv(&self, address: &str, command: Command) -> Result<Command, Error> {
        self.call_server("NameServer", address, command).await
    }

    /// Sends a request to a server other than a broker, and returns its successful response. `kind` names the server in
    /// errors.
    pub(super) async fn call_server(&self, kind: &str, address: &str, command: Command) -> Result<Command, Error> {
        let server = format!("{kind} {address}");
        let code = command.code;
        let extra_time = match code {
            // An election waits for the handover of the old master.
            request::CONTROLLER_ELECT_MASTER => REPLICATION_WAIT,
            own::PLAN_RELOAD | own::START_RELOAD | own::GET_RELOAD => RELOAD_WAIT,
            // A container first asks the other replicas of a broker that is to be added or removed.
            request::ADD_BROKER | request::GET_BROKER_CONFIG => RELOAD_WAIT,
            own::SET_MAINTENANCE | own::GET_MAINTENANCE => RELOAD_WAIT,
            own::CHECK_MAINTENANCE | own::REBALANCE_MASTERS => MAINTENANCE_WAIT,
            own::CHECK_RESTART | own::RESTART_CONTAINER => RESTART_WAIT,
            _ => Duration::ZERO,
        };
        match self.call_address(address, command, self.timeout.saturating_add(extra_time)).await {
            Ok(response) if response.code == response::SUCCESS => Ok(response),
            Ok(response) => Err(server_rejection(&server, code, response)),
            Err(source) => Err(Error::Unreachable { server, source }),
        }
    }

    /// Returns a broker's response whatever its code. `extra_time` is added to the timeout. It is how long the broker
    /// may hold the request, as in a long poll. A query for messages or offsets is repeated while the broker is busy.
    pub(super) async fn call_accepting_any_code(
        &self,
        broker: &Broker,
        command: Command,
        extra_time: Duration,
    ) -> Result<Command, Error> {
        if !is_message_or_offset_query(command.code) {
            return self.call_once(broker, command, extra_time).await;
        }
        let started = self.clock.monotonic();
        loop {
            let response = self.call_once(broker, command.clone(), extra_time).await?;
            let is_over_quota = command.code == request::QUERY_MESSAGE && response.code == response::FLOW_CONTROL;
            let may_pass_later = is_over_quota || response.code == response::SYSTEM_BUSY;
            if !may_pass_later || self.time_left(started).is_zero() {
                return Ok(response);
            }
            tokio::time::sleep(BUSY_RETRY_INTERVAL).await;
        }
    }

    /// Returns what remains of a time limit that began at `started`, a monotonic time.
    pub(super) fn time_left(&self, started: Duration) -> Duration {
        self.timeout.saturating_sub(self.clock.monotonic().saturating_sub(started))
    }

    async fn call_once(&self, broker: &Broker, command: Command, extra_time: Duration) -> Result<Command, Error> {
        let timeout = self.timeout.saturating_add(extra_time);
        if let Some(viewer) = &self.viewer {
            // Boxed, because it would enlarge the future of every call.
            return viewer.call(&self.remoting, broker, command, timeout).boxed().await;
        }
        let response = self.call_address(&broker.address, command, timeout).await;
        response.map_err(|source| Error::Unreachable { server: broker.to_string(), source })
    }

    /// Sends a message, and waits longer than the broker may hold it.
    pub(super) async fn call_send(&self, broker: &Broker, send: Command) -> Result<Command, Error> {
        let unreachable = |source| Error::Unreachable { server: broker.to_string(), source };
        let connected = self.remoting.connect(&broker.address).await;
        let connected =
            connected.inspect_err(|_| self.remoting.forget(&broker.address, "the connection attempt failed"));
        let remote = connected.map_err(unreachable)?.remote();
        // Boxed, because few sends get as far as this query.
        let config = async { Box::pin(self.broker_config(broker)).await.unwrap_or_default() };
        tokio::select! {
            biased;
            response = self.call_accepting_any_code(broker, send, send_timeout::DURABILITY_WAIT_MAX) => response,
            timeout = send_timeout::elapse(self.timeout, config) => {
                Err(unreachable(CallError::Timeout { remote, timeout }))
            }
        }
    }

    async fn call_address(&self, address: &str, command: Command, timeout: Duration) -> Result<Command, CallError> {
        if self.is_silent.as_ref().is_some_and(|is_silent| is_silent(address)) {
            let reason = "it does not respond to this container's probes".to_owned();
            return Err(self.on_call_error(
                address,
                CallError::Connect { address: address.to_owned(), reason },
                timeout,
            ));
        }
        self.remoting.call(address, command, timeout).await.map_err(|error| self.on_call_error(address, error, timeout))
    }

    /// Prepares for the next call to `address`, and returns the error to report.
    fn on_call_error(&self, address: &str, error: CallError, timeout: Duration) -> CallError {
        if matches!(error, CallError::Connect { .. }) {
            // Reset the reconnect backoff. Callers decide themselves when to retry, and the backoff would only delay
            // them.
            self.remoting.forget(address, "the connection attempt failed");
        }
        // Report the whole time limit, not the part that remained after connecting.
        match error {
            CallError::Timeout { remote, .. } => CallError::Timeout { remote, timeout },
            error => error,
        }
    }

    /// Makes lookups wait for every NameServer, as a change that must reach all brokers requires.
    /// [`AdminClient::unreached_namesrvs`] then names those that did not answer.
    #[doc(hidden)]
    #[must_use]
    pub fn with_complete_lookups(self) -> AdminClient {
        AdminClient { unreached_namesrvs: Some(Arc::default()), ..self }
    }

    /// Returns an error for each NameServer without which a complete lookup has gone ahead.
    #[doc(hidden)]
    #[must_use]
    pub fn unreached_namesrvs(&self) -> Vec<Error> {
        self.unreached_namesrvs.as_ref().map(|errors| errors.lock().values().cloned().collect()).unwrap_or_default()
    }

    /// Returns the merged answer of the NameServers, or `None` if the topic or key does not exist. Fails if no NameServer
    /// answers.
    pub(super) async fn query_namesrvs<T: Answer>(&self, query: &Command) -> Result<Option<T>, Error> {
        let lookup = Lookup::new(&self.remoting, &self.namesrvs, self.timeout);
        let silent = self.unreached_namesrvs.as_ref().map(|errors| errors.lock().keys().cloned().collect());
        let Answers { value, answered, failures, .. } = match &silent {
            Some(silent) => lookup.complete_except(query, silent).await,
            None => lookup.quick(query).await,
        };
        let mut errors = Vec::new();
        for Failure { address, cause } in failures {
            let server = format!("NameServer {address}");
            let error = match cause {
                Cause::Unreachable(error) => {
                    Error::Unreachable { server, source: self.on_call_error(&address, error, self.timeout) }
                }
                Cause::Refused(response) => server_rejection(&server, query.code, *response),
                Cause::Malformed(reason) => malformed_response_error(&server, reason),
                Cause::Late => continue,
            };
            match &self.unreached_namesrvs {
                Some(unreached) if answered > 0 => drop(unreached.lock().insert(address, error)),
                _ => errors.push(error),
            }
        }
        if answered > 0 { Ok(value) } else { Err(namesrv_error(errors)) }
    }

    /// Returns the route of a topic, or `None` if no registered broker has the topic.
    ///
    /// # Errors
    /// No NameServer responds.
    pub async fn route(&self, topic: &str) -> Result<Option<TopicRouteData>, Error> {
        let route: Option<TopicRouteData> = self.query_namesrvs(&route_query(topic)).await?;
        Ok(match self.cluster() {
            Some(cluster) => route.and_then(|route| route_within(route, cluster)),
            None => route,
        })
    }
}

/// Splits a list at `;` and `,`, and adds the default NameServer port to addresses without a port.
pub fn parse_namesrv_addresses(list: &str) -> Vec<String> {
    parse_addresses(list, NAMESRV_PORT)
}

/// Splits a list of addresses that are separated by `;` or `,`, and adds `default_port` to those without a port.
pub(super) fn parse_addresses(list: &str, default_port: u16) -> Vec<String> {
    let with_port = |address: &str| match HostPort::split(address).port_text.is_some() {
        true => address.to_owned(),
        false => format!("{address}:{default_port}"),
    };
    list_items(list).map(with_port).collect()
}

/// A broker rejects these as busy after an election, during a repair and while it loads its archive. Pulls are not
/// listed, because their cursor may have to repeat them at another replica.
fn is_message_or_offset_query(code: i32) -> bool {
    matches!(
        code,
        request::GET_MIN_OFFSET
            | request::GET_MAX_OFFSET
            | request::SEARCH_OFFSET_BY_TIMESTAMP
            | request::QUERY_CONSUMER_OFFSET
            | request::QUERY_MESSAGE
            | request::VIEW_MESSAGE_BY_ID
            | own::TRACE_MESSAGE
    )
}

fn is_metadata_change(code: i32) -> bool {
    matches!(
        code,
        request::UPDATE_AND_CREATE_TOPIC
            | request::DELETE_TOPIC_IN_BROKER
            | own::PURGE_TOPIC
            | own::FORGET_GROUP_TOPIC
            | request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP
            | request::DELETE_SUBSCRIPTIONGROUP
            | request::SET_MESSAGE_REQUEST_MODE
            | request::UPDATE_AND_GET_GROUP_FORBIDDEN
            | request::UPDATE_CONSUMER_OFFSET
            | request::INVOKE_BROKER_TO_RESET_OFFSET
            | request::AUTH_CREATE_USER
            | request::AUTH_UPDATE_USER
            | request::AUTH_DELETE_USER
            | request::AUTH_CREATE_ACL
            | request::AUTH_UPDATE_ACL
            | request::AUTH_DELETE_ACL
    )
}

/// Selects the error to report when no NameServer gave a result. An error response is preferred, because it is more
/// informative than a failed connection.
pub(super) fn namesrv_error(errors: Vec<Error>) -> Error {
    let mut attempts = Vec::new();
    for error in errors {
        match error {
            Error::Unreachable { source: source @ CallError::Connect { .. }, .. } => attempts.push(source.to_string()),
            Error::Unreachable { source: CallError::Closed(_) | CallError::Push(PushError::Closed(_)), .. } => {
                attempts.push(format!("{error} (the port may require TLS or a client certificate)"));
            }
            Error::Unreachable { .. } => attempts.push(error.to_string()),
            error => return error,
        }
    }
    let attempts = match attempts.as_slice() {
        [] => "no address was given".to_owned(),
        [only] => only.clone(),
        // The survivor of a cluster refuses other machines, so it looks as if it were down too.
        all => format!("{}. One that reaches no other host serves only commands on its own host", all.join("; ")),
    };
    Error::NoNameServer { attempts }
}

/// Builds a request whose header fields are set by `encode`.
pub(super) fn command(code: i32, encode: impl FnOnce(&mut ExtFields)) -> Command {
    let mut command = Command { code, ..Command::default() };
    encode(&mut command.ext);
    command
}

pub(super) fn ensure_success(server: &impl Display, request: i32, response: Command) -> Result<Command, Error> {
    if response.code == response::SUCCESS { Ok(response) } else { Err(rejection(server, request, response)) }
}

/// Converts an error response into an error. `request` is the request code.
pub(super) fn rejection(server: &impl Display, request: i32, response: Command) -> Error {
    let remark =
        explain_unsupported(request, &response).or(response.remark).unwrap_or_else(|| "no reason given".to_owned());
    Error::Rejected { server: server.to_string(), request, code: response.code, remark }
}

/// Like [`rejection`], for a server other than a broker.
fn server_rejection(server: &str, request: i32, mut response: Command) -> Error {
    // With closed routes, a NameServer does know users, and names the right that one lacks.
    if let Some(remark) = response.remark.as_mut().filter(|_| response.code == response::NO_PERMISSION)
        && !remark.contains("has no permission to access")
    {
        remark.push_str(" (apart from closed routes, this port accepts only the container's credentials)");
    }
    rejection(&server, request, response)
}

pub(super) fn malformed_response_error(server: &impl Display, reason: impl Display) -> Error {
    Error::Malformed { what: format!("the response of {server}"), reason: reason.to_string() }
}

pub(super) fn decode_body<T: DeserializeOwned>(server: &impl Display, response: &Command) -> Result<T, Error> {
    let body = oversized::decompressed_body(response).map_err(|error| malformed_response_error(server, error))?;
    json::from_java(&body).map_err(|error| malformed_response_error(server, error))
}

/// Runs the futures, at most [`CONCURRENT_CALLS_MAX`] at a time, and returns their results in order.
pub(super) fn concurrently<F: Future>(futures: Vec<F>) -> impl Future<Output = Vec<F::Output>> {
    concurrently_up_to(CONCURRENT_CALLS_MAX, futures)
}

/// Like [`concurrently`], with another limit.
pub(super) fn concurrently_up_to<F: Future>(limit: usize, futures: Vec<F>) -> impl Future<Output = Vec<F::Output>> {
    stream::iter(futures).buffered(limit).collect()
}

/// Like [`concurrently`], but stops at the first error, so that a broker that hangs costs only one timeout.
pub(super) fn try_concurrently<T, F: Future<Output = Result<T, Error>>>(
    futures: Vec<F>,
) -> impl Future<Output = Result<Vec<T>, Error>> {
    stream::iter(futures).buffered(CONCURRENT_CALLS_MAX).try_collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_server_that_is_known_to_be_silent_is_not_asked() {
        let admin = AdminClient::new("").skipping_silent_servers(|address| address == "silent:1");
        let error = admin.call_namesrv("silent:1", Command::default()).await.unwrap_err();
        assert!(error.to_string().ends_with("does not respond to this container's probes"), "{error}");
    }

    #[test]
    fn the_failure_of_several_name_servers_mentions_that_one_may_be_cut_off() {
        let source = CallError::Connect { address: "a:1".to_owned(), reason: "refused".to_owned() };
        let refused = Error::Unreachable { server: "a:1".to_owned(), source };
        assert!(!namesrv_error(vec![refused.clone()]).to_string().contains("its own host"));
        assert!(namesrv_error(vec![refused; 2]).to_string().ends_with("only commands on its own host"));
    }

    #[test]
    fn addresses_may_lack_a_port_and_be_separated_by_commas() {
        assert_eq!(parse_addresses("a, b:1;[::1];[::1]:2,", 9), ["a:9", "b:1", "[::1]:9", "[::1]:2"]);
        assert_eq!(parse_addresses("a；b:1，c", 9), ["a:9", "b:1", "c:9"]);
    }
}
