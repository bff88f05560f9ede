//! Keys of `[proxy]` and `rmq-proxy.json` (Java: `ProxyConfig`).

use super::store::DELAY_LEVELS;
use super::{I32_MAX, Key, Kind, PORT, Refused, bytes, int, millis};
use crate::config::units::TimeUnit;

const DAY: i64 = 86_400_000;

pub(super) const KEYS: &[Key] = &[
    Key::computed("include", Kind::Path, "none", "A stock rmq-proxy.json; keys of the table win over it."),
    Key::computed(
        "namesrvAddr",
        Kind::Addresses,
        "those of [container]",
        "NameServers of the cluster behind the Proxy.",
    ),
    Key::computed("bindAddress", Kind::Ip, "bindAddress of [container]", "Address on which the Proxy listens."),
    Key::new(
        "proxyMode",
        Kind::Words(&["CLUSTER", "LOCAL", "cluster", "local"]),
        "CLUSTER",
        "In a rmq-proxy.json behind -c, LOCAL also runs the broker of brokerConfigPath. Elsewhere both mean the same.",
    ),
    Key::computed("brokerConfigPath", Kind::Path, "$ROCKETMQ_HOME/conf/broker.conf", "The broker of proxyMode LOCAL."),
    Key::new("grpcServerPort", PORT, "8081", "Port of gRPC."),
    Key::new("remotingListenPort", int(0, 65_535), "8080", "Port for clients of the remoting protocol; 0 opens none."),
    Key::new(
        "remotingAccessAddr",
        Kind::Text,
        "",
        "Host, or host:port, that their routes name; when empty, the address at which the client's connection arrived.",
    ),
    Key::new("enableRemotingLocalProxyGrpc", Kind::Bool, "true", "Serve gRPC on remotingListenPort too."),
    Key::new(
        "tls.mode",
        Kind::Words(&["permissive", "enforcing", "disabled"]),
        "permissive",
        "Whether both ports take TLS and plaintext, only TLS, or only plaintext (Java: -Dtls.server.mode).",
    ),
    Key::new(
        "tlsTestModeEnable",
        Kind::Bool,
        "true",
        "Make a self-signed certificate at each start instead of reading one.",
    ),
    Key::computed(
        "tlsCertPath",
        Kind::Path,
        "$ROCKETMQ_HOME/conf/tls/rocketmq.crt",
        "The chain of certificates as PEM, the Proxy's own first.",
    ),
    Key::computed(
        "tlsKeyPath",
        Kind::Path,
        "$ROCKETMQ_HOME/conf/tls/rocketmq.key",
        "Its private key as PEM, without a password.",
    ),
    Key::new("tlsCertWatchIntervalMs", millis(10, 365 * DAY), "1h", "How often both files are read again."),
    Key::new(
        "rocketMQClusterName",
        Kind::Name,
        "DefaultCluster",
        "The cluster in the Proxy's metrics, and whose brokers are asked first for a group. Brokers of all clusters are reached.",
    ),
    Key::new(
        "grpc.advertised_address",
        Kind::Address,
        "",
        "Host and port that routes name; when empty, those that the client used.",
    ),
    Key::new(
        "useEndpointPortFromRequest",
        Kind::Bool,
        "true",
        "Routes repeat the port that the client used; false, Java's default, names grpcServerPort.",
    ),
    Key::new(
        "topics.auto_create",
        Kind::Bool,
        "false",
        "Create a topic that a gRPC client asks for, for normal messages, on the brokers that have autoCreateTopicEnable.",
    ),
    Key::new(
        "topics.broker_absence_timeout",
        millis(0, 365 * DAY),
        "10m",
        "How long sends to the message groups and lite topics of a broker without a writable master are refused before they move to other queues; 0 moves them at once, as Java does.",
    ),
    Key::new(
        "enableTopicMessageTypeCheck",
        Kind::Bool,
        "true",
        "Refuse a message of another type than its topic's message.type.",
    ),
    Key::new("enableMessageBodyEmptyCheck", Kind::Bool, "true", "Refuse a message without a body."),
    Key::new("maxMessageSize", bytes(1, I32_MAX), "4MiB", "Longest body of a message."),
    Key::new("maxUserPropertySize", bytes(0, I32_MAX), "16KiB", "Properties, tag and keys of one message together."),
    Key::new("userPropertyMaxNum", int(0, I32_MAX), "128", "Properties of one message."),
    Key::new(
        "maxMessageGroupSize",
        int(0, I32_MAX),
        "64",
        "A message group is shorter than this many bytes; 0 is no limit.",
    ),
    Key::new("maxLiteTopicSize", int(1, I32_MAX), "64", "Longest name of a lite topic."),
    Key::new(
        "maxLiteRenewNumPerChannel",
        int(0, I32_MAX),
        "100",
        "A lite push consumer with more unacknowledged messages gets no further ones.",
    ),
    Key::new(
        "maxDelayTimeMills",
        millis(0, 3650 * DAY),
        "24h",
        "Longest delay of a message; 0 leaves it to the broker.",
    ),
    Key::new(
        "useDelayLevel",
        Kind::Bool,
        "false",
        "For brokers without timers: delay a message by the next longer level, or by the longest.",
    ),
    Key::new("messageDelayLevel", Kind::Delays, DELAY_LEVELS, "The levels of those brokers."),
    Key::new(
        "maxTransactionRecoverySecond",
        Kind::Time { unit: TimeUnit::Seconds, min: 0, max: I32_MAX },
        "3600",
        "Longest time that a producer may ask for until the first check of a transaction; 0 is no limit.",
    ),
    Key::new(
        "defaultInvisibleTimeMills",
        millis(1_000, DAY),
        "60s",
        "How long our brokers hide a push consumer's message unless the Proxy renews it.",
    ),
    Key::new(
        "renewMaxTimeMillis",
        millis(1, 365 * DAY),
        "3h",
        "How long a push consumer's message is renewed at most.",
    ),
    Key::new(
        "minInvisibleTimeMillsForRecv",
        millis(0, DAY),
        "10s",
        "Shortest invisible time that a simple consumer may ask for.",
    ),
    Key::new("maxInvisibleTimeMills", millis(0, 365 * DAY), "12h", "Longest invisible time; 0 is no limit."),
    Key::new(
        "grpcClientConsumerMinLongPollingTimeoutMillis",
        millis(0, DAY),
        "5s",
        "Shortest wait for messages. A call whose deadline is too near for that waits as long as it asks.",
    ),
    Key::new("grpcClientConsumerMaxLongPollingTimeoutMillis", millis(1, DAY), "20s", "Longest wait for messages."),
    Key::new(
        "grpcClientConsumerLongPollingBatchSize",
        int(1, I32_MAX),
        "32",
        "Messages that push consumers ask for at once; they get at most 32.",
    ),
    Key::new("grpcClientProducerMaxAttempts", int(1, I32_MAX), "3", "How often producers try a send."),
    Key::new(
        "grpcClientProducerBackoffInitialMillis",
        millis(0, DAY),
        "10",
        "First pause of a producer that is told to slow down.",
    ),
    Key::new("grpcClientProducerBackoffMaxMillis", millis(0, DAY), "1000", "Longest pause of such a producer."),
    Key::new("grpcClientProducerBackoffMultiplier", int(1, 1_000), "2", "By how much its pauses grow."),
    Key::new(
        "channelExpiredTimeout",
        millis(1, DAY),
        "120s",
        "A gRPC client that has not called for this long is forgotten, unless it holds messages and calls another Proxy.",
    ),
    Key::new(
        "grpcClientIdleTimeMills",
        millis(1, DAY),
        "120s",
        "A connection without calls for this long is closed; one with open streams is pinged.",
    ),
    Key::new(
        "grpcMaxInboundMessageSize",
        bytes(1 << 10, I32_MAX),
        "130MiB",
        "Longest request that sends messages; other requests have at most 1 MiB.",
    ),
    Key::new(
        "grpcMaxConcurrentCallsPerConnection",
        int(4, I32_MAX),
        "2048",
        "Calls of one connection at a time; half of them may wait for messages.",
    ),
    Key::new("limits.sessions", int(1, 1_000_000), "20000", "gRPC clients that are known at a time."),
    Key::new(
        "limits.long_polls",
        int(1, 10_000_000),
        "100000",
        "Calls that wait for messages, of all clients together.",
    ),
    Key::new(
        "limits.request_bytes",
        bytes(1 << 20, 1 << 40),
        "512MiB",
        "Bytes of gRPC requests that are not answered yet. A connection may hold as much as it leaves to others.",
    ),
    Key::new(
        "limits.response_bytes",
        bytes(1 << 20, 1 << 40),
        "256MiB",
        "Bytes of gRPC responses that wait for their readers, shared likewise.",
    ),
];

const NO_ACCESS_CONTROL: &str = "access control is not supported, the Proxy would be open to everybody";

pub(super) const REFUSED: &[Refused] = &[
    Refused { name: "authenticationEnabled", allowed: "false", why: NO_ACCESS_CONTROL },
    Refused { name: "authorizationEnabled", allowed: "false", why: NO_ACCESS_CONTROL },
    Refused { name: "enableACL", allowed: "false", why: NO_ACCESS_CONTROL },
];

/// The fields of Java 5.5.0's `ProxyConfig`.
pub(super) const KNOWN_TO_JAVA: &str = "
    aclCacheExpiredSeconds aclCacheMaxNum aclCacheRefreshSeconds brokerConfigPath channelExpiredInSeconds
    channelExpiredTimeout consumerProcessorThreadPoolNums consumerProcessorThreadPoolQueueCapacity
    contextExpiredInSeconds defaultInvisibleTimeMills detectInterval detectTimeout enableAclRpcHookForClusterMode
    enableBatchAck enableGrpcEpoll enableMessageBodyEmptyCheck enablePrintJstack enableProxyAutoRenew
    enableRemotingLocalProxyGrpc enableTopicMessageTypeCheck grpcBossLoopNum grpcClientConsumerLongPollingBatchSize
    grpcClientConsumerMaxLongPollingTimeoutMillis grpcClientConsumerMinLongPollingTimeoutMillis
    grpcClientIdleTimeMills grpcClientManagerThreadPoolNums grpcClientManagerThreadQueueCapacity
    grpcClientProducerBackoffInitialMillis grpcClientProducerBackoffMaxMillis grpcClientProducerBackoffMultiplier
    grpcClientProducerMaxAttempts grpcConsumerThreadPoolNums grpcConsumerThreadQueueCapacity
    grpcMaxConcurrentCallsPerConnection grpcMaxInboundMessageSize grpcProducerThreadPoolNums
    grpcProducerThreadQueueCapacity grpcProxyRelayRequestTimeoutInSeconds grpcRouteThreadPoolNums
    grpcRouteThreadQueueCapacity grpcServerPort grpcShutdownTimeSeconds grpcThreadPoolNums grpcThreadPoolQueueCapacity
    grpcTransactionThreadPoolNums grpcTransactionThreadQueueCapacity grpcWorkerLoopNum heartbeatSyncerThreadPoolNums
    heartbeatSyncerThreadPoolQueueCapacity heartbeatSyncerTopicClusterName heartbeatSyncerTopicName
    invisibleTimeMillisWhenClear localProxyConnectTimeoutMs localServeAddr lockTimeoutMsInHandleGroup
    longPollingReserveTimeInMillis maxDelayTimeMills maxInvisibleTimeMills maxLiteRenewNumPerChannel maxLiteTopicSize
    maxMessageGroupSize maxMessageSize maxRenewRetryTimes maxSyncLiteSubscriptionRate maxTransactionRecoverySecond
    maxUserPropertySize messageDelayLevel metadataThreadPoolNums metadataThreadPoolQueueCapacity
    metricCollectorAddress metricCollectorMode metricGrpcExporterIntervalInMills metricGrpcExporterTimeOutInMills
    metricLoggingExporterIntervalInMills metricsExporterType metricsGrpcExporterHeader metricsGrpcExporterTarget
    metricsInDelta metricsLabel metricsPromExporterHost metricsPromExporterPort minInvisibleTimeMillsForRecv
    namesrvAddr namesrvDomain namesrvDomainSubgroup printJstackInMillis printThreadPoolStatusInMillis
    producerProcessorThreadPoolNums producerProcessorThreadPoolQueueCapacity proxyClusterName proxyMode proxyName
    regionId remotingAccessAddr remotingDefaultThreadPoolNums remotingDefaultThreadPoolQueueCapacity
    remotingHeartbeatThreadPoolNums remotingHeartbeatThreadPoolQueueCapacity remotingListenPort
    remotingPullMessageThreadPoolNums remotingPullThreadPoolQueueCapacity remotingSendMessageThreadPoolNums
    remotingSendThreadPoolQueueCapacity remotingTopicRouteThreadPoolNums remotingTopicRouteThreadPoolQueueCapacity
    remotingUpdateOffsetThreadPoolNums remotingUpdateOffsetThreadPoolQueueCapacity remotingWaitTimeMillsInDefaultQueue
    remotingWaitTimeMillsInHeartbeatQueue remotingWaitTimeMillsInPullQueue remotingWaitTimeMillsInSendQueue
    remotingWaitTimeMillsInTopicRouteQueue remotingWaitTimeMillsInUpdateOffsetQueue renewAheadTimeMillis
    renewMaxThreadPoolNums renewMaxTimeMillis renewSchedulePeriodMillis renewThreadPoolNums
    renewThreadPoolQueueCapacity returnHandleGroupThreadPoolNums rocketMQClusterName rocketmqMQClientNum
    sendLatencyEnable startDetectorEnable subscriptionGroupConfigCacheExpiredSeconds
    subscriptionGroupConfigCacheMaxNum subscriptionGroupConfigCacheRefreshSeconds tlsCertPath tlsCertWatchIntervalMs
    tlsKeyPassword tlsKeyPath tlsTestModeEnable topicConfigCacheExpiredSeconds topicConfigCacheMaxNum
    topicConfigCacheRefreshSeconds topicRouteServiceCacheExpiredSeconds topicRouteServiceCacheMaxNum
    topicRouteServiceCacheRefreshSeconds topicRouteServiceThreadPoolNums topicRouteServiceThreadPoolQueueCapacity
    traceOn transactionDataExpireMillis transactionDataExpireScanPeriodMillis transactionDataMaxNum
    transactionDataMaxWaitClearMillis transactionHeartbeatBatchNum transactionHeartbeatPeriodSecond
    transactionHeartbeatThreadPoolNums transactionHeartbeatThreadPoolQueueCapacity useDelayLevel
    useEndpointPortFromRequest userCacheExpiredSeconds userCacheMaxNum userCacheRefreshSeconds userPropertyMaxNum";
