//! Options of one broker (Java: `BrokerConfig`).

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use super::controller_mode::ControllerMode;
use super::dledger::{Dledger, Peer};
use super::group::Group;
use super::lite::Lite;
use super::pop::Pop;
use super::replication::Replication;
use super::store::StoreOptions;
use super::transactions::Transactions;
use crate::config::values::Values;
use crate::protocol::ids::{BrokerId, BrokerIdentity};

/// One broker of the container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    /// Cluster, name and id; of a member of a DLedger group the number of its `dLegerSelfId` (Java: `getBrokerIdentity`).
    pub identity: BrokerIdentity,
    /// `brokerRole`.
    pub role: Role,
    /// Its three ports.
    pub ports: Ports,
    /// What it tells others about where it is.
    pub addresses: Addresses,
    /// Its store.
    pub store: StoreOptions,
    /// How it copies its log, or that of its master.
    pub replication: Replication,
    /// Its part in its group.
    pub group: Group,
    /// Its part in its DLedger group; none for a broker whose role is configured.
    pub dledger: Option<Dledger>,
    /// How it deals with its Controllers, if they decide its role; `role` is then what it begins as, a slave.
    pub controller_mode: Option<ControllerMode>,
    /// Topics and groups that come into being by themselves.
    pub topics: Topics,
    /// When producers are asked about their transactions.
    pub transactions: Transactions,
    /// How consumers pop.
    pub pop: Pop,
    /// Limits and times of lite topics.
    pub lite: Lite,
    /// How requests are admitted and answered.
    pub requests: Requests,
    /// `messageDelayLevel`.
    pub delay_levels: DelayLevels,
    /// Messages with a time of delivery.
    pub timers: super::Timers,
    /// `flushDelayOffsetInterval`: how often the positions of the delay levels are saved.
    pub delay_offset_flush_interval: Duration,
    /// `flushConsumerOffsetInterval`: how often consumer offsets are saved.
    pub consumer_offset_flush_interval: Duration,
    /// How it keeps itself known at the NameServers.
    pub registration: Registration,
    /// `[broker.limits]`.
    pub limits: BrokerLimits,
    /// The `.conf` it came from (`include`, `brokerConfigPaths`, ADD_BROKER); none when all of it is in the TOML.
    pub origin: Option<PathBuf>,
    pub(in crate::config) values: Values,
}

impl Broker {
    /// Every implemented key with its effective value, as GET_BROKER_CONFIG (26) shows it.
    #[must_use]
    pub fn effective(&self) -> BTreeMap<String, String> {
        self.values.effective()
    }

    /// Whether an election decides its role, of its DLedger group or by a Controller.
    #[must_use]
    pub fn is_elected(&self) -> bool {
        self.dledger.is_some() || self.controller_mode.is_some()
    }

    /// Where the epochs of its log are.
    #[must_use]
    pub fn epoch_file(&self) -> PathBuf {
        self.controller_mode.as_ref().map_or_else(|| self.store.epoch_file(), |mode| mode.epoch_file.clone())
    }

    /// Its name and id, which tell it from the other copies of its messages.
    pub(in crate::config) fn display_name(&self) -> String {
        format!("{}-{}", self.identity.name, self.identity.id)
    }

    /// Where clients find it, `host:port`: by the name that `brokerIP1` gives, if it does.
    #[must_use]
    pub fn client_endpoint(&self) -> String {
        self.endpoint("brokerIP1", self.addresses.client, self.ports.main)
    }

    /// Where slaves find its log, `host:port`.
    #[must_use]
    pub fn ha_endpoint(&self) -> String {
        self.endpoint("brokerIP2", self.addresses.ha, self.ports.ha)
    }

    fn endpoint(&self, key: &str, ip: IpAddr, port: u16) -> String {
        match self.values.host(key) {
            Ok(_) => SocketAddr::new(ip, port).to_string(),
            Err(name) => format!("{name}:{port}"),
        }
    }

    /// The host names in `brokerIP1` and `brokerIP2`; none for an address.
    #[must_use]
    pub fn host_names(&self) -> [Option<&str>; 2] {
        ["brokerIP1", "brokerIP2"].map(|key| self.values.host(key).err())
    }

    /// The same broker, its host names having these addresses.
    #[must_use]
    pub fn with_addresses(&self, addresses: Addresses) -> Broker {
        Broker { addresses, ..self.clone() }
    }

    /// Whoever builds one also runs `config::rules` over it and drops it when they object.
    pub(in crate::config) fn from_values(values: Values, origin: Option<PathBuf>) -> Broker {
        let main: u16 = values.number("listenPort");
        let dledger = Dledger::from_values(&values);
        let controller_mode = ControllerMode::from_values(&values);
        let member_id = dledger.as_ref().map(|member_id| BrokerId(member_id.me.into()));
        let dledger_port = dledger.as_ref().and_then(Dledger::local_peer).map(Peer::port);
        Broker {
            identity: BrokerIdentity {
                cluster: values.text("brokerClusterName").to_owned(),
                name: values.text("brokerName").to_owned(),
                id: member_id.unwrap_or_else(|| BrokerId(values.number::<i64>("brokerId").max(0))),
            },
            role: match values.text("brokerRole") {
                _ if dledger.is_some() => Role::Dledger,
                _ if controller_mode.is_some() => Role::Slave,
                "SLAVE" => Role::Slave,
                "SYNC_MASTER" => Role::SyncMaster,
                _ => Role::AsyncMaster,
            },
            ports: Ports { main, fast: main - 2, ha: dledger_port.unwrap_or_else(|| values.number("haListenPort")) },
            addresses: Addresses {
                client: ip_or_unspecified(&values, "brokerIP1"),
                ha: ip_or_unspecified(&values, "brokerIP2"),
            },
            store: StoreOptions::from_values(&values),
            replication: Replication::from_values(&values),
            group: Group::from_values(&values),
            dledger,
            controller_mode,
            topics: Topics::from_values(&values),
            transactions: Transactions::from_values(&values),
            pop: Pop::from_values(&values),
            lite: Lite::from_values(&values),
            requests: Requests::from_values(&values),
            timers: super::Timers::from_values(&values),
            delay_levels: values.delay_levels("messageDelayLevel"),
            delay_offset_flush_interval: values.duration("flushDelayOffsetInterval"),
            consumer_offset_flush_interval: values.duration("flushConsumerOffsetInterval"),
            registration: Registration {
                period: values.duration("registerNameServerPeriod"),
                timeout: values.duration("registerBrokerTimeoutMills"),
                force: values.bool("forceRegister"),
                heartbeat_interval: values.duration("brokerHeartbeatInterval"),
                heartbeat_timeout: values.duration("sendHeartbeatTimeoutMillis"),
            },
            limits: BrokerLimits {
                inflight_bytes: values.number("limits.inflight_bytes"),
                inflight_requests: values.number("limits.inflight_requests"),
                cpu_weight: values.number("limits.cpu_weight"),
                io_weight: values.number("limits.io_weight"),
                open_files: STORE_FILES,
            },
            origin,
            values,
        }
    }
}

/// `brokerRole`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// ASYNC_MASTER: producers do not wait for slaves.
    AsyncMaster,
    /// SYNC_MASTER: producers wait for `inSyncReplicas`.
    SyncMaster,
    /// SLAVE: a copy of the master of its name; its id is greater than 0.
    Slave,
    /// A member of a DLedger group, which knows its role only when it runs: SYNC_MASTER while it leads, else SLAVE.
    Dledger,
}

impl Role {
    /// Java's word; `DLEDGER` for a member whose role is not known.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Role::AsyncMaster => "ASYNC_MASTER",
            Role::SyncMaster => "SYNC_MASTER",
            Role::Slave => "SLAVE",
            Role::Dledger => "DLEDGER",
        }
    }
}

/// The ports of one broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ports {
    /// `listenPort`.
    pub main: u16,
    /// `listenPort` - 2: the "fast" port (Java fixes the distance, clients compute it; Java answers no pulls there, this program does).
    pub fast: u16,
    /// `haListenPort`, `listenPort` + 1 unless given; of a member of a DLedger group the port of its own entry in `dLegerPeers`.
    pub ha: u16,
}

/// Of a host name nothing is known before the broker starts.
fn ip_or_unspecified(values: &Values, key: &str) -> IpAddr {
    values.host(key).unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED))
}

/// What a broker tells others about where it is; IP addresses because they are stored in every message. Unspecified as long as a host name
/// was not looked up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Addresses {
    /// `brokerIP1`: for clients, and the store host of its messages.
    pub client: IpAddr,
    /// `brokerIP2`: for slaves.
    pub ha: IpAddr,
}

/// Topics and groups that come into being by themselves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topics {
    /// `autoCreateTopicEnable`: sending to an unknown topic creates it after TBW102.
    pub auto_create: bool,
    /// `autoCreateSubscriptionGroup`.
    pub auto_create_group: bool,
    /// `defaultTopicQueueNums` of such a topic.
    pub default_queues: u32,
    /// `clusterTopicEnable`: a topic named after the cluster.
    pub cluster_topic: bool,
    /// `brokerTopicEnable`: a topic named after the broker.
    pub broker_topic: bool,
    /// `traceTopicEnable`: whether the trace topic is created.
    pub trace_topic: bool,
    /// `msgTraceTopicName`.
    pub trace_topic_name: String,
}

impl Topics {
    fn from_values(values: &Values) -> Topics {
        Topics {
            auto_create: values.bool("autoCreateTopicEnable"),
            auto_create_group: values.bool("autoCreateSubscriptionGroup"),
            default_queues: values.number("defaultTopicQueueNums"),
            cluster_topic: values.bool("clusterTopicEnable"),
            broker_topic: values.bool("brokerTopicEnable"),
            trace_topic: values.bool("traceTopicEnable"),
            trace_topic_name: values.text("msgTraceTopicName").to_owned(),
        }
    }
}

/// How requests are admitted and answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Requests {
    /// `brokerPermission`: bits 4 read, 2 write.
    pub permission: u8,
    /// `sendThreadPoolQueueCapacity`: sends that may wait in the mailbox.
    pub send_queue: usize,
    /// `pullThreadPoolQueueCapacity`: pulls that may wait, held long polls included.
    pub pull_queue: usize,
    /// `waitTimeMillsInSendQueue`: an older send is answered busy instead of stored.
    pub send_wait: Duration,
    /// `osPageCacheBusyTimeOutMills`: a longer append in progress makes new sends be answered busy.
    pub page_cache_busy: Duration,
    /// `maxMsgsNumBatch`: messages one query may return.
    pub query_messages: u32,
    /// `rejectTransactionMessage`.
    pub reject_transaction: bool,
    /// `longPollingEnable`.
    pub long_polling: bool,
    /// `shortPollingTimeMills`: how long a pull is held when long polling is off.
    pub short_polling: Duration,
    /// `notifyConsumerIdsChangedEnable`.
    pub notify_consumer_ids_changed: bool,
    /// `slaveReadEnable`: consumers far behind are sent to a slave.
    pub slave_read: bool,
    /// `offsetCheckInSlave`: a slave moves consumers whose offset it does not have.
    pub slave_corrects_offsets: bool,
    /// `enablePropertyFilter`: consumers may filter by SQL92 expressions.
    pub property_filter: bool,
    /// `enableMixedMessageType`: a topic may take messages of several types.
    pub mixed_topics: bool,
    /// `traceOn`: answers of sends tell clients that they may trace.
    pub trace_on: bool,
    /// `storeReplyMessageEnable`: replies are stored too.
    pub store_replies: bool,
    /// `regionId` in answers of sends.
    pub region_id: String,
}

impl Requests {
    fn from_values(values: &Values) -> Requests {
        Requests {
            permission: values.number("brokerPermission"),
            send_queue: values.number("sendThreadPoolQueueCapacity"),
            pull_queue: values.number("pullThreadPoolQueueCapacity"),
            send_wait: values.duration("waitTimeMillsInSendQueue"),
            page_cache_busy: values.duration("osPageCacheBusyTimeOutMills"),
            query_messages: values.number("maxMsgsNumBatch"),
            reject_transaction: values.bool("rejectTransactionMessage"),
            long_polling: values.bool("longPollingEnable"),
            short_polling: values.duration("shortPollingTimeMills"),
            notify_consumer_ids_changed: values.bool("notifyConsumerIdsChangedEnable"),
            slave_read: values.bool("slaveReadEnable"),
            slave_corrects_offsets: values.bool("offsetCheckInSlave"),
            property_filter: values.bool("enablePropertyFilter"),
            mixed_topics: values.bool("enableMixedMessageType"),
            trace_on: values.bool("traceOn"),
            store_replies: values.bool("storeReplyMessageEnable"),
            region_id: values.text("regionId").to_owned(),
        }
    }
}

/// `messageDelayLevel`: level 1 is the first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DelayLevels(pub Vec<Duration>);

impl DelayLevels {
    /// The highest level.
    #[must_use]
    pub fn max(&self) -> usize {
        self.0.len()
    }

    /// The delay of `level`, counted from 1; levels above the highest mean the highest, as in Java.
    /// None for level 0 and below: no delay.
    #[must_use]
    pub fn delay(&self, level: i32) -> Option<Duration> {
        let index = usize::try_from(level).ok()?.checked_sub(1)?;
        self.0.get(index).or(self.0.last()).copied()
    }
}

/// How a broker keeps itself known at the NameServers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    /// `registerNameServerPeriod`.
    pub period: Duration,
    /// `registerBrokerTimeoutMills` of one registration.
    pub timeout: Duration,
    /// `forceRegister`: register each period even when nothing changed.
    pub force: bool,
    /// `brokerHeartbeatInterval`.
    pub heartbeat_interval: Duration,
    /// `sendHeartbeatTimeoutMillis`.
    pub heartbeat_timeout: Duration,
}

/// Files that a store keeps open where the process may open enough: a container of eight stores stays below the usual 1024.
pub const STORE_FILES: usize = 96;

/// `[broker.limits]`: one broker's share of the process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerLimits {
    /// Bytes of its requests that were read and not answered yet.
    pub inflight_bytes: usize,
    /// Its requests that were read and not answered yet, held long polls not counted.
    pub inflight_requests: usize,
    /// Its weight at the shared runtime.
    pub cpu_weight: u32,
    /// Its weight at the shared I/O pool.
    pub io_weight: u32,
    /// Files of its store that may be open at a time: no key, but its part of what the process may open.
    pub open_files: usize,
}
