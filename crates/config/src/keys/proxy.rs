//! Keys of `[proxy]` and `rmq-proxy.json` (Java: `ProxyConfig`).
//!
//! Each entry has a name, a type, a default and a description. In `Key::with_derived_default`, the default is not a
//! value but a text that says how the value is determined.

use super::store::DELAY_LEVELS;
use super::{I32_MAX, Key, Kind, PORT, bytes, int, millis};
use crate::units::TimeUnit;

const DAY_MILLIS: i64 = 86_400_000;

pub(super) const KEYS: &[Key] = &[
    Key::with_derived_default(
        "include",
        Kind::Path,
        "none",
        "Java rmq-proxy.json file to load; keys in this table override it.",
    ),
    Key::with_derived_default(
        "namesrvAddr",
        Kind::Addresses,
        "namesrvAddr of [container]",
        "NameServers of the cluster behind the Proxy.",
    ),
    Key::new(
        "namesrvDomain",
        Kind::Text,
        "",
        "Host or host:port of an address server from which the Proxy gets its NameServers, unless namesrvAddr, \
         NAMESRV_ADDR or [namesrv] is set.",
    ),
    Key::new(
        "namesrvDomainSubgroup",
        Kind::Text,
        "nsaddr",
        "Last part of the address server's path, /rocketmq/SUBGROUP.",
    ),
    Key::with_derived_default(
        "bindAddress",
        Kind::Ip,
        "bindAddress of [container]",
        "Address on which the Proxy listens.",
    ),
    Key::new(
        "proxyMode",
        Kind::Words(&["CLUSTER", "LOCAL"]),
        "CLUSTER",
        "In an rmq-proxy.json passed with -c, LOCAL also runs the broker in brokerConfigPath. Elsewhere the two \
         modes are equivalent.",
    ),
    Key::with_derived_default(
        "brokerConfigPath",
        Kind::Path,
        "$ROCKETMQ_HOME/conf/broker.conf",
        "Configuration file of the broker that runs with proxyMode LOCAL.",
    ),
    Key::new("grpcServerPort", PORT, "8081", "Port for gRPC clients."),
    Key::new("remotingListenPort", int(0, 65_535), "8080", "Port for remoting clients; 0 disables it."),
    Key::new(
        "remotingAccessAddr",
        Kind::Text,
        "",
        "Host or host:port advertised in routes to remoting clients. If empty, the address at which the client's \
         connection arrived.",
    ),
    Key::new("enableRemotingLocalProxyGrpc", Kind::Bool, "true", "Serve gRPC on remotingListenPort too."),
    Key::with_derived_default(
        "tls.mode",
        Kind::Words(&["permissive", "enforcing", "disabled"]),
        "server.mode of [tls]",
        "Whether the gRPC and remoting ports accept both TLS and plaintext, only TLS, or only plaintext (Java: \
         -Dtls.server.mode).",
    ),
    Key::with_derived_default(
        "tlsTestModeEnable",
        Kind::Bool,
        "true, unless [tls] has a server certificate",
        "Make a self-signed certificate at each start instead of reading one.",
    ),
    Key::with_derived_default(
        "tlsCertPath",
        Kind::Path,
        "server.certPath of [tls], else $ROCKETMQ_HOME/conf/tls/rocketmq.crt",
        "PEM file with the certificate chain, starting with the Proxy's certificate.",
    ),
    Key::with_derived_default(
        "tlsKeyPath",
        Kind::Path,
        "server.keyPath of [tls], else $ROCKETMQ_HOME/conf/tls/rocketmq.key",
        "PEM file with the Proxy's private key.",
    ),
    Key::new("tlsKeyPassword", Kind::Secret, "", "Password of tlsKeyPath, if the key is encrypted."),
    Key::with_derived_default(
        "tlsCertWatchIntervalMs",
        millis(10, 365 * DAY_MILLIS),
        "reload_interval of [tls] if the Proxy uses server.certPath of [tls], else 1h",
        "How often the certificate and key files are checked for changes.",
    ),
    Key::new(
        "rocketMQClusterName",
        Kind::Name,
        "DefaultCluster",
        "Cluster name in the Proxy's metrics. Its brokers are queried first for a consumer group, but the Proxy \
         serves brokers of all clusters.",
    ),
    Key::new(
        "grpc.advertised_address",
        Kind::Address,
        "",
        "Host and port advertised in routes to gRPC clients. If empty, the address that the client used.",
    ),
    Key::new(
        "useEndpointPortFromRequest",
        Kind::Bool,
        "true",
        "Advertise in routes the port that the client used. With false, Java's default, routes advertise \
         grpcServerPort.",
    ),
    Key::new(
        "topics.auto_create",
        Kind::Bool,
        "false",
        "When a gRPC client requests an unknown topic, create it for normal messages on the brokers that have \
         autoCreateTopicEnable.",
    ),
    Key::new(
        "topics.broker_absence_timeout",
        millis(0, 365 * DAY_MILLIS),
        "365d",
        "When a broker has no writable master, how long sends to its message groups and lite topics are rejected \
         before they are routed to other queues, which breaks their order. 0 reroutes them immediately, as Java does.",
    ),
    Key::new("trace.enabled", Kind::Bool, "false", "Write trace records for the messages of gRPC clients."),
    Key::new("trace.topic", Kind::Name, "RMQ_SYS_TRACE_TOPIC", "The topic for trace records, which must exist."),
    Key::new(
        "enableTopicMessageTypeCheck",
        Kind::Bool,
        "true",
        "Reject a message whose type differs from the message.type of its topic.",
    ),
    Key::new("enableMessageBodyEmptyCheck", Kind::Bool, "true", "Refuse a message without a body."),
    Key::new("maxMessageSize", bytes(1, I32_MAX), "4MiB", "Maximum size of a message body."),
    Key::new(
        "maxUserPropertySize",
        bytes(0, I32_MAX),
        "16KiB",
        "Maximum combined size of the properties, tag and keys of a message.",
    ),
    Key::new("userPropertyMaxNum", int(0, I32_MAX), "128", "Maximum number of properties of a message."),
    Key::new(
        "maxMessageGroupSize",
        int(0, I32_MAX),
        "64",
        "A message group name must be shorter than this many bytes; 0 means no limit.",
    ),
    Key::new("maxLiteTopicSize", int(1, I32_MAX), "64", "Maximum length of a lite topic name."),
    Key::new(
        "maxLiteRenewNumPerChannel",
        int(0, I32_MAX),
        "100",
        "Delivery to a lite push consumer pauses while it has more unacknowledged messages than this.",
    ),
    Key::new(
        "maxDelayTimeMills",
        millis(0, 3650 * DAY_MILLIS),
        "24h",
        "Maximum delay of a message; 0 leaves the limit to the broker.",
    ),
    Key::new(
        "useDelayLevel",
        Kind::Bool,
        "false",
        "For brokers without timer messages: round a delay up to the next delay level. A longer one is refused.",
    ),
    Key::new("messageDelayLevel", Kind::Delays, DELAY_LEVELS, "The brokers' delay levels, for useDelayLevel."),
    Key::new(
        "maxTransactionRecoverySecond",
        Kind::Time { unit: TimeUnit::Seconds, min: 0, max: I32_MAX },
        "3600",
        "Maximum delay that a producer may request before the first check-back of a transaction; 0 means no limit.",
    ),
    Key::new(
        "defaultInvisibleTimeMills",
        millis(1_000, DAY_MILLIS),
        "60s",
        "How long an mqcontainer broker keeps a push consumer's message invisible unless the Proxy renews it.",
    ),
    Key::new(
        "renewMaxTimeMillis",
        millis(1, 365 * DAY_MILLIS),
        "3h",
        "Maximum total time for which the Proxy renews a push consumer's message.",
    ),
    Key::new(
        "minInvisibleTimeMillsForRecv",
        millis(0, DAY_MILLIS),
        "10s",
        "Shortest invisible time that a simple consumer may ask for.",
    ),
    Key::new("maxInvisibleTimeMills", millis(0, 365 * DAY_MILLIS), "12h", "Longest invisible time; 0 is no limit."),
    Key::new(
        "grpcClientConsumerMinLongPollingTimeoutMillis",
        millis(0, DAY_MILLIS),
        "5s",
        "Minimum long polling time; a shorter requested time is raised to it. The minimum is ignored if the call's \
         deadline is too close to allow it.",
    ),
    Key::new(
        "grpcClientConsumerMaxLongPollingTimeoutMillis",
        millis(1, DAY_MILLIS),
        "20s",
        "Maximum long polling time.",
    ),
    Key::new(
        "grpcClientConsumerLongPollingBatchSize",
        int(1, I32_MAX),
        "32",
        "Batch size that push consumers request. They receive at most 32 messages at a time.",
    ),
    Key::new(
        "grpcClientProducerMaxAttempts",
        int(1, I32_MAX),
        "3",
        "Maximum number of attempts that a producer makes for a send.",
    ),
    Key::new(
        "grpcClientProducerBackoffInitialMillis",
        millis(0, DAY_MILLIS),
        "10",
        "Initial backoff of a throttled producer.",
    ),
    Key::new(
        "grpcClientProducerBackoffMaxMillis",
        millis(0, DAY_MILLIS),
        "1000",
        "Maximum backoff of a throttled producer.",
    ),
    Key::new(
        "grpcClientProducerBackoffMultiplier",
        int(1, 1_000),
        "2",
        "Factor by which the backoff of a throttled producer grows.",
    ),
    Key::new(
        "channelExpiredTimeout",
        millis(1, DAY_MILLIS),
        "120s",
        "Time without a call after which the session of a gRPC client expires; at most 20 s if the client has no open \
         stream. A push consumer's unacknowledged messages are then released for redelivery, unless the consumer is \
         still active on another Proxy.",
    ),
    Key::new(
        "grpcClientIdleTimeMills",
        millis(1, DAY_MILLIS),
        "120s",
        "A connection without calls for this long is closed; one with open streams is pinged.",
    ),
    Key::new(
        "grpcMaxInboundMessageSize",
        bytes(1 << 10, I32_MAX),
        "130MiB",
        "Maximum size of a send request. Other requests are limited to 1 MiB.",
    ),
    Key::new(
        "grpcMaxConcurrentCallsPerConnection",
        int(4, I32_MAX),
        "2048",
        "Maximum number of concurrent calls on one connection. Half of them may be long polls.",
    ),
    Key::new("limits.sessions", int(1, 1_000_000), "20000", "Maximum number of gRPC client sessions."),
    Key::new(
        "limits.long_polls",
        int(1, 10_000_000),
        "100000",
        "Maximum number of waiting long polls across all clients.",
    ),
    Key::new(
        "limits.request_bytes",
        bytes(1 << 20, 1 << 40),
        "512MiB",
        "Maximum total size of in-flight gRPC requests. One connection may use about half of the space that the other \
         connections leave free. The stored heartbeats of remoting clients have a separate limit of half this value.",
    ),
    Key::new(
        "limits.response_bytes",
        bytes(1 << 20, 1 << 40),
        "256MiB",
        "Maximum total size of unsent gRPC responses. One connection may use about half of the space that the other \
         connections leave free.",
    ),
];

/// The fields of Java 5.5.1's `ProxyConfig`.
pub(super) const JAVA_KEY_NAMES: &str = "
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
    grpcRouteThreadQueueCapacity grpcServerPermitKeepAliveTimeMillis grpcServerPermitKeepAliveWithoutCalls
    grpcServerPort grpcShutdownTimeSeconds grpcThreadPoolNums grpcThreadPoolQueueCapacity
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
