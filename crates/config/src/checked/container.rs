//! Options of the process: the container, its HTTP endpoint, and its embedded Controller, NameServer and Proxy. Every
//! type here holds settings, not run-time state. If a field is set by one configuration key, its comment names that
//! key.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use mqcontainer_env::{TlsMode, TlsServerOptions};

use super::access::BrokerAccess;
use super::broker::DelayLevels;
use super::dledger::{Peer, parse_member_number};
use super::networks::ClientNetworks;
use crate::address_server::AddressServer;
use crate::tls::{Tls, parse_mode};
use crate::values::Values;

/// Options of the container (Java: `BrokerContainerConfig`, `NettyServerConfig`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Container {
    /// `rocketmqHome`, or the ROCKETMQ_HOME environment variable. It is only reported to admin tools. Default file
    /// paths use the environment variable, not this value.
    pub home: Option<PathBuf>,
    /// The admin ports.
    pub ports: ContainerPorts,
    /// `bindAddress` of the admin and broker ports. It is also the default for the NameServer, the Controller and the
    /// Proxy, but not for HTTP.
    pub bind: IpAddr,
    /// `namesrvAddr`: `host:port` of each NameServer; if it is empty, brokers register only with those of an
    /// address server.
    pub namesrv_addrs: Vec<String>,
    /// `fetchNamesrvAddrInterval`: how often the names in `namesrv_addrs` are resolved to all their addresses. `None`
    /// if `fetchNameSrvAddrByDnsLookup` is off.
    pub namesrv_lookup_interval: Option<Duration>,
    /// Lists the NameServers while `namesrv_addrs` is empty.
    pub address_server: Option<AddressServer>,
    /// `serverChannelMaxIdleTimeSeconds`: a connection without traffic this long is closed.
    pub idle_timeout: Duration,
    /// `serverWorkerThreads`: number of worker threads of the tokio runtime that all brokers share.
    pub worker_threads: usize,
    /// `[container.limits]`.
    pub limits: ContainerLimits,
    /// `[container.log]`, or `None` to log to stderr.
    pub log: Option<LogFile>,
    /// `cluster.id`, or `None` if this container accepts the servers of any cluster.
    pub cluster_id: Option<String>,
    /// `masters.rebalance_delay`, or `None` if masters are not rebalanced automatically.
    pub rebalance_delay: Option<Duration>,
    /// `masters.route_wait`: how long the routes of clients may name a former master.
    pub route_wait: Duration,
    pub(crate) values: Values,
}

impl Container {
    /// Every implemented key with its effective value, as GET_BROKER_CONFIG (26) shows it.
    #[must_use]
    pub fn effective(&self) -> BTreeMap<String, String> {
        self.values.effective()
    }

    /// Returns these options with changed `values`. The address server stays, because other tables may have chosen it.
    pub(crate) fn with_values(&self, values: Values) -> Container {
        Container { address_server: self.address_server.clone(), ..Container::from_values(values) }
    }

    pub(crate) fn from_values(values: Values) -> Container {
        let main: u16 = values.number("listenPort");
        Container {
            home: values.optional_path("rocketmqHome"),
            ports: ContainerPorts { main, fast: main - 2 },
            bind: values.ip("bindAddress"),
            namesrv_addrs: values.list("namesrvAddr"),
            namesrv_lookup_interval: values
                .bool("fetchNameSrvAddrByDnsLookup")
                .then(|| values.duration("fetchNamesrvAddrInterval")),
            address_server: None,
            idle_timeout: values.duration("serverChannelMaxIdleTimeSeconds"),
            worker_threads: values.number("serverWorkerThreads"),
            limits: ContainerLimits {
                connections: values.number("limits.connections"),
                inbound_bytes: values.number("limits.inbound_bytes"),
                partial_bytes: values.number("limits.partial_bytes"),
                outbound_bytes: values.number("limits.outbound_bytes"),
                io_threads: values.number("limits.io_threads"),
                outbox_frames: values.number("limits.outbox_frames"),
            },
            log: values.optional_path("log.file").map(|path| LogFile {
                path,
                size: values.number("log.size"),
                files: values.number("log.files"),
            }),
            cluster_id: values.entries.contains_key("cluster.id").then(|| values.text("cluster.id").to_owned()),
            rebalance_delay: Some(values.duration("masters.rebalance_delay")).filter(|delay| !delay.is_zero()),
            route_wait: values.duration("masters.route_wait"),
            values,
        }
    }
}

/// Ports of the container itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ContainerPorts {
    /// `listenPort`, or 0 if the process was started with a broker's or NameServer's file and so has no admin port.
    pub main: u16,
    /// The fast (VIP) port, `listenPort` - 2.
    pub fast: u16,
}

impl ContainerPorts {
    /// Returns whether the container listens on admin ports.
    #[must_use]
    pub fn are_enabled(self) -> bool {
        self.main != 0
    }
}

/// `[container.limits]`: resource limits of the whole process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerLimits {
    /// Maximum number of open connections across all ports.
    pub connections: usize,
    /// Maximum total size of in-flight requests across all brokers.
    pub inbound_bytes: usize,
    /// Maximum total size of partially received frames across all connections. The limit is always large enough for two
    /// frames of the maximum size.
    pub partial_bytes: usize,
    /// Maximum total size of unsent data across all connections.
    pub outbound_bytes: usize,
    /// Threads of the shared pool for blocking disk work.
    pub io_threads: usize,
    /// Maximum number of unsent frames that may be queued on one connection whose peer reads slowly.
    pub outbox_frames: usize,
}

/// `[container.log]`: the log file and its rotation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogFile {
    /// `file`.
    pub path: PathBuf,
    /// `size`: maximum size of one file in bytes.
    pub size: u64,
    /// `files`: number of files to keep, including the current one.
    pub files: usize,
}

/// `[http]`: the process's HTTP endpoint, which serves /metrics, /livez, /readyz, /brokers, the status page and its
/// JSON API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Http {
    /// `listen`.
    pub listen: SocketAddr,
    /// `show_messages`.
    pub shows_messages: bool,
    /// `host_names`.
    pub host_names: Vec<String>,
    pub(crate) values: Values,
}

impl Http {
    pub(crate) fn from_values(values: Values) -> Http {
        Http {
            listen: values.socket_addr("listen"),
            shows_messages: values.bool("show_messages"),
            host_names: values.list("host_names"),
            values,
        }
    }
}

/// `[controller]`: options of the embedded Controller (Java: `ControllerConfig`).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Controller {
    /// `controllerDLegerGroup`.
    pub group: String,
    /// This Controller's member number, which is the number in `controllerDLegerSelfId`: 0 for `n0`.
    pub me: u32,
    /// `controllerDLegerPeers`, including this Controller.
    pub peers: Vec<Peer>,
    /// `bindAddress`; defaults to the container's.
    pub bind: IpAddr,
    /// `controllerStorePath`: directory for the Controller's state.
    pub store: PathBuf,
    /// `configStorePath`: the properties file to which configuration changes made at run time are written.
    pub changes_file: Option<PathBuf>,
    /// `enableElectUncleanMaster`: whether a replica outside the SyncStateSet may be elected if no replica in it is
    /// alive.
    pub elects_unclean: bool,
    /// `election.rebalance_delay`: how long a replica with a better (lower) election priority than the master's must be
    /// in sync before it replaces a working master. `None` disables this rebalancing.
    pub rebalance_delay: Option<Duration>,
    /// `notifyBrokerRoleChanged`: whether Java brokers are notified of a new master immediately.
    pub notifies: bool,
    /// `controllerHeartBeatTimeoutMills`: applies to brokers that do not report their own timeout.
    pub heartbeat_timeout: Duration,
    /// `scanNotActiveBrokerInterval`: the interval between scans for brokers whose heartbeats have stopped.
    pub scan_interval: Duration,
    pub(crate) values: Values,
}

impl Controller {
    pub(crate) fn from_values(values: Values) -> Controller {
        Controller {
            group: values.text("controllerDLegerGroup").to_owned(),
            me: parse_member_number(values.text("controllerDLegerSelfId")).unwrap_or_default(),
            peers: values.list("controllerDLegerPeers").iter().filter_map(|text| Peer::parse(text)).collect(),
            bind: values.ip("bindAddress"),
            store: values.path("controllerStorePath"),
            changes_file: values.optional_path("configStorePath"),
            elects_unclean: values.bool("enableElectUncleanMaster"),
            rebalance_delay: Some(values.duration("election.rebalance_delay")).filter(|delay| !delay.is_zero()),
            notifies: values.bool("notifyBrokerRoleChanged"),
            heartbeat_timeout: values.duration("controllerHeartBeatTimeoutMills"),
            scan_interval: values.duration("scanNotActiveBrokerInterval"),
            values,
        }
    }

    /// Every implemented key with its effective value, as GET_CONTROLLER_CONFIG (1010) shows it.
    #[must_use]
    pub fn effective(&self) -> BTreeMap<String, String> {
        self.values.effective()
    }

    /// Returns a member's id as configured, such as `n0`, or an empty string for an unknown member.
    #[must_use]
    pub fn id_of(&self, number: u32) -> String {
        let peers = self.values.list("controllerDLegerPeers");
        let mut ids = peers.iter().filter_map(|peer| peer.split('-').next());
        ids.find(|id| parse_member_number(id) == Some(number)).unwrap_or_default().to_owned()
    }

    /// Returns a member's address, or an empty string for an unknown member.
    #[must_use]
    pub fn address_of(&self, number: u32) -> &str {
        self.peers.iter().find(|peer| peer.member == number).map_or("", |peer| &peer.address)
    }

    /// Returns the port on which this Controller listens.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.peers.iter().find(|peer| peer.member == self.me).map_or(0, Peer::port)
    }

    /// Returns a name for log lines, such as `n0 of group1`.
    #[must_use]
    pub fn display_name(&self) -> String {
        format!("{} of {}", self.id_of(self.me), self.group)
    }

    /// Returns the path of the state file. It includes the member id because Java's stock configurations give all
    /// Controllers on a machine the same `controllerStorePath`.
    #[must_use]
    pub fn file(&self) -> PathBuf {
        self.store.join(format!("controller-n{}/state", self.me))
    }
}

/// `[namesrv]`: options of the embedded NameServer (Java: `NamesrvConfig`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Namesrv {
    /// `bindAddress`; defaults to the container's.
    pub bind: IpAddr,
    /// `listenPort`.
    pub port: u16,
    /// `[namesrv.networks]`: assigns clients to networks, which decides the broker addresses that they receive.
    pub networks: ClientNetworks,
    /// `kvConfigPath`: where key-value configuration is kept.
    pub kv_config: PathBuf,
    /// `supportActingMaster`: whether routes may list a slave as the acting master of a group without a master.
    pub support_acting_master: bool,
    /// `notifyMinBrokerIdChanged`: whether brokers are notified when the smallest id in their group changes.
    pub notify_min_broker_id_changed: bool,
    /// `scanNotActiveBrokerInterval`: the interval between scans for brokers whose heartbeats have stopped.
    pub scan_interval: Duration,
    /// `returnOrderTopicConfigToBroker`: whether registration responses include the configuration of ordered topics.
    pub return_order_topics: bool,
    /// `orderMessageEnable`: whether routes carry the configuration of ordered topics (`orderTopicConf`).
    pub order_message: bool,
    /// `deleteTopicWithBrokerRegistration`: whether a topic missing from a broker's registration is removed from that
    /// broker's routes.
    pub delete_topic_with_registration: bool,
    pub(crate) values: Values,
}

impl Namesrv {
    /// Every implemented key with its effective value, as GET_NAMESRV_CONFIG (319) shows it.
    #[must_use]
    pub fn effective(&self) -> BTreeMap<String, String> {
        self.values.effective()
    }

    pub(crate) fn from_values(values: Values) -> Namesrv {
        Namesrv {
            bind: values.ip("bindAddress"),
            port: values.number("listenPort"),
            // A malformed entry is reported by `config::rules`.
            networks: ClientNetworks::parse(&values.list("networks.ports"), &values.list("networks.clients"))
                .unwrap_or_default(),
            kv_config: values.path("kvConfigPath"),
            support_acting_master: values.bool("supportActingMaster"),
            notify_min_broker_id_changed: values.bool("notifyMinBrokerIdChanged"),
            scan_interval: values.duration("scanNotActiveBrokerInterval"),
            return_order_topics: values.bool("returnOrderTopicConfigToBroker"),
            order_message: values.bool("orderMessageEnable"),
            delete_topic_with_registration: values.bool("deleteTopicWithBrokerRegistration"),
            values,
        }
    }
}

/// `[proxy]`: options of the embedded Proxy (Java: `ProxyConfig`).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Proxy {
    /// `namesrvAddr`. If empty, the container's NameServers are used.
    pub namesrv_addrs: Vec<String>,
    /// `bindAddress`; defaults to the container's.
    pub bind: IpAddr,
    /// `grpcServerPort`.
    pub grpc_port: u16,
    /// `remotingListenPort`.
    pub remoting_port: u16,
    /// `remotingAccessAddr`: the address advertised in routes to remoting clients.
    pub remoting_access: String,
    /// `enableRemotingLocalProxyGrpc`: whether the remoting port also accepts gRPC connections.
    pub grpc_on_remoting_port: bool,
    /// `tls.mode`.
    pub tls_mode: TlsMode,
    /// The TLS settings of the gRPC port, from `[proxy]` and `[tls]`.
    pub grpc_tls: TlsServerOptions,
    /// The TLS settings of the remoting port.
    pub remoting_tls: TlsServerOptions,
    /// `tlsTestModeEnable`: whether the Proxy creates a self-signed certificate instead of reading one.
    pub is_self_signed: bool,
    /// `tlsCertPath`.
    pub certificate_file: PathBuf,
    /// `tlsKeyPath`.
    pub key_file: PathBuf,
    /// `tlsCertWatchIntervalMs`: how often the certificate and key files are checked for changes.
    pub certificate_interval: Duration,
    /// `rocketMQClusterName`.
    pub cluster: String,
    /// `grpc.advertised_address`: the `host:port` advertised in routes to gRPC clients.
    pub advertised: String,
    /// `useEndpointPortFromRequest`: whether routes repeat the port that the client named in its request, instead of
    /// advertising `grpcServerPort`.
    pub repeats_port: bool,
    /// `topics.auto_create`: whether the Proxy creates an unknown topic that a gRPC client requests.
    pub creates_topics: bool,
    /// Whether topics and groups get the attributes for lite and priority messages on first use. This has no key and is
    /// only for `mqcontainer dev`, because it lets any client change them.
    pub configures_on_first_use: bool,
    /// `topics.broker_absence_timeout`: how long a broker group may lack a writable master. After that, the Proxy
    /// reassigns its FIFO message groups and lite topics to other queues.
    pub broker_absence: Duration,
    /// `trace.enabled`: whether the Proxy writes trace records for gRPC clients.
    pub writes_traces: bool,
    /// `trace.topic`.
    pub trace_topic: String,
    /// `enableTopicMessageTypeCheck`.
    pub checks_message_type: bool,
    /// `enableMessageBodyEmptyCheck`.
    pub refuses_empty_body: bool,
    /// `maxMessageSize`: maximum size of a message body.
    pub body_bytes: usize,
    /// `maxUserPropertySize`: maximum combined size of a message's properties, tag and keys.
    pub property_bytes: usize,
    /// `userPropertyMaxNum`: maximum number of properties of a message.
    pub property_count: usize,
    /// `maxMessageGroupSize`: length limit of a message group name.
    pub message_group_bytes: usize,
    /// `maxLiteTopicSize`: maximum length of a lite topic name.
    pub lite_topic_bytes: usize,
    /// `maxLiteRenewNumPerChannel`: number of unacknowledged messages above which delivery to a lite push consumer
    /// pauses.
    pub lite_unacknowledged: usize,
    /// `maxDelayTimeMills`: maximum delay of a timer message.
    pub delay_max: Duration,
    /// `messageDelayLevel`, or `None` if `useDelayLevel` is off.
    pub delay_levels: Option<DelayLevels>,
    /// `maxTransactionRecoverySecond`: maximum delay that a producer may request before a transaction's first
    /// check-back, which the gRPC API calls transaction recovery.
    pub recovery_max: Duration,
    /// `defaultInvisibleTimeMills`: how long a push consumer's message stays invisible (is "leased") unless the Proxy
    /// renews it.
    pub lease_time: Duration,
    /// `renewMaxTimeMillis`: maximum total time for which the Proxy renews a push consumer's message.
    pub renew_max: Duration,
    /// `minInvisibleTimeMillsForRecv`: minimum invisible time that a consumer may request when it receives messages.
    pub invisible_min: Duration,
    /// `maxInvisibleTimeMills`: maximum invisible time that a consumer may request.
    pub invisible_max: Duration,
    /// `grpcClientConsumerMinLongPollingTimeoutMillis`: minimum long polling time.
    pub poll_min: Duration,
    /// `grpcClientConsumerMaxLongPollingTimeoutMillis`: maximum long polling time.
    pub poll_max: Duration,
    /// `grpcClientConsumerLongPollingBatchSize`: the number of messages that push consumers request at a time.
    pub batch_size: i32,
    /// `grpcClientProducerMaxAttempts`: maximum number of attempts that a producer makes for a send.
    pub send_attempts: i32,
    /// `grpcClientProducerBackoffInitialMillis`.
    pub backoff_initial: Duration,
    /// `grpcClientProducerBackoffMaxMillis`.
    pub backoff_max: Duration,
    /// `grpcClientProducerBackoffMultiplier`.
    pub backoff_multiplier: u16,
    /// `channelExpiredTimeout`: time without a call after which the session of a gRPC client expires.
    pub session_timeout: Duration,
    /// `grpcClientIdleTimeMills`: time without a call after which a connection is closed.
    pub connection_idle: Duration,
    /// `grpcMaxInboundMessageSize`: maximum size of a send request.
    pub send_bytes: usize,
    /// `grpcMaxConcurrentCallsPerConnection`.
    pub calls_per_connection: u32,
    /// `limits.sessions`: maximum number of gRPC client sessions.
    pub sessions_max: usize,
    /// `limits.long_polls`: maximum number of waiting long polls across all clients.
    pub long_polls: usize,
    /// `limits.request_bytes`: maximum total size of in-flight gRPC requests.
    pub request_bytes: usize,
    /// `limits.response_bytes`: maximum total size of unsent gRPC responses.
    pub response_bytes: usize,
    /// Access control and quotas on both ports.
    pub access: BrokerAccess,
    /// `enableAclRpcHookForClusterMode`: whether the Proxy signs forwarded requests with its own credentials even if
    /// its own access control is off. Clients that it has not authenticated then act with the Proxy's rights.
    pub signs_for_clients: bool,
    pub(crate) values: Values,
}

impl Proxy {
    /// Every implemented key with its effective value.
    #[must_use]
    pub fn effective(&self) -> BTreeMap<String, String> {
        self.values.effective()
    }

    pub(crate) fn from_values(values: Values, tls: &Tls) -> Proxy {
        Proxy {
            namesrv_addrs: values.list("namesrvAddr"),
            bind: values.ip("bindAddress"),
            grpc_port: values.number("grpcServerPort"),
            remoting_port: values.number("remotingListenPort"),
            remoting_access: values.text("remotingAccessAddr").to_owned(),
            grpc_on_remoting_port: values.bool("enableRemotingLocalProxyGrpc"),
            tls_mode: parse_mode(values.text("tls.mode")),
            grpc_tls: tls.for_proxy(&values, tls.grpc_client_auth),
            remoting_tls: tls.for_proxy(&values, tls.server.client_auth),
            is_self_signed: values.bool("tlsTestModeEnable"),
            certificate_file: values.path("tlsCertPath"),
            key_file: values.path("tlsKeyPath"),
            certificate_interval: values.duration("tlsCertWatchIntervalMs"),
            cluster: values.text("rocketMQClusterName").to_owned(),
            advertised: values.text("grpc.advertised_address").to_owned(),
            repeats_port: values.bool("useEndpointPortFromRequest"),
            configures_on_first_use: false,
            creates_topics: values.bool("topics.auto_create"),
            broker_absence: values.duration("topics.broker_absence_timeout"),
            writes_traces: values.bool("trace.enabled"),
            trace_topic: values.text("trace.topic").to_owned(),
            checks_message_type: values.bool("enableTopicMessageTypeCheck"),
            refuses_empty_body: values.bool("enableMessageBodyEmptyCheck"),
            body_bytes: values.number("maxMessageSize"),
            property_bytes: values.number("maxUserPropertySize"),
            property_count: values.number("userPropertyMaxNum"),
            message_group_bytes: values.number("maxMessageGroupSize"),
            lite_topic_bytes: values.number("maxLiteTopicSize"),
            lite_unacknowledged: values.number("maxLiteRenewNumPerChannel"),
            delay_max: values.duration("maxDelayTimeMills"),
            delay_levels: values.bool("useDelayLevel").then_some(values.delay_levels("messageDelayLevel")),
            recovery_max: values.duration("maxTransactionRecoverySecond"),
            lease_time: values.duration("defaultInvisibleTimeMills"),
            renew_max: values.duration("renewMaxTimeMillis"),
            invisible_min: values.duration("minInvisibleTimeMillsForRecv"),
            invisible_max: values.duration("maxInvisibleTimeMills"),
            poll_min: values.duration("grpcClientConsumerMinLongPollingTimeoutMillis"),
            poll_max: values.duration("grpcClientConsumerMaxLongPollingTimeoutMillis"),
            batch_size: values.number("grpcClientConsumerLongPollingBatchSize"),
            send_attempts: values.number("grpcClientProducerMaxAttempts"),
            backoff_initial: values.duration("grpcClientProducerBackoffInitialMillis"),
            backoff_max: values.duration("grpcClientProducerBackoffMaxMillis"),
            backoff_multiplier: values.number("grpcClientProducerBackoffMultiplier"),
            session_timeout: values.duration("channelExpiredTimeout"),
            connection_idle: values.duration("grpcClientIdleTimeMills"),
            send_bytes: values.number("grpcMaxInboundMessageSize"),
            calls_per_connection: values.number("grpcMaxConcurrentCallsPerConnection"),
            sessions_max: values.number("limits.sessions"),
            long_polls: values.number("limits.long_polls"),
            request_bytes: values.number("limits.request_bytes"),
            response_bytes: values.number("limits.response_bytes"),
            access: BrokerAccess::from_values(&values),
            signs_for_clients: values.bool("enableAclRpcHookForClusterMode"),
            values,
        }
    }
}
