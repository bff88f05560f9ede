//! Configuration keys that Java accepts and mqcontainer does not implement, taken from the setters in 5.5.0 and 5.5.1.
//! A key may stay in these lists after mqcontainer implements it, because `Section::unimplemented_java_keys` filters
//! such keys out.

use super::{Refused, Section};

/// Keys that may have only their `allowed` value, because ignoring any other value would lose, hide or expose messages.
pub(super) const REFUSED: &[Refused] = &[
    Refused {
        name: "duplicationEnable",
        allowed: "false",
        why: "duplication is not supported in a container, not even in Java; remove the key",
    },
    Refused {
        name: "storeType",
        allowed: "default",
        why: "only Java's default file layout can be read and written; export the topics, groups and offsets with \
              mqcontainer definitions export --store-files, then remove the key; the consume queues are rebuilt from \
              the commit log",
    },
    Refused {
        name: "configManagerVersion",
        allowed: "v1",
        why: "only Java's JSON files under config/ can be read and written; export the topics, groups and offsets \
              with Java's mqadmin, then remove the key",
    },
    Refused {
        name: "messageStorePlugIn",
        allowed: "",
        why: "store plug-ins, such as tiered storage, are Java classes; remove the key and use [archive], or \
              stay on Java while consumers need messages that only the plug-in holds",
    },
];

/// Keys that appear in many published `.conf` files but that RocketMQ 5 does not read, each with its warning.
pub(super) const OBSOLETE_KEYS: &[(&str, &str)] = &[
    (
        "storePathConsumeQueue",
        "Java ignores this key: consume queues are always in consumequeue under storePathRootDir",
    ),
    ("storePathIndex", "Java ignores this key: the index is always in index under storePathRootDir"),
    ("storeCheckpoint", "Java ignores this key: the checkpoint is always in storePathRootDir"),
    ("abortFile", "Java ignores this key: the abort file is always in storePathRootDir"),
    ("mapedFileSizeCommitLog", "Java 5 ignores this spelling: write mappedFileSizeCommitLog"),
    ("mapedFileSizeConsumeQueue", "Java 5 ignores this spelling: write mappedFileSizeConsumeQueue"),
];

/// Returns the keys that Java accepts in `section` and mqcontainer does not implement, except those in `REFUSED`. The
/// result also includes some implemented keys, which the caller must filter out.
pub(super) fn key_names(section: Section) -> impl Iterator<Item = &'static str> {
    let lists: &[&'static str] = match section {
        Section::Container => &[CONTAINER_CONFIG, NETTY_SERVER_CONFIG, NETTY_CLIENT_CONFIG],
        Section::Http | Section::Security | Section::Tls | Section::Archive => &[],
        Section::Proxy => &[super::proxy::JAVA_KEY_NAMES, AUTH_CONFIG],
        Section::Controller => &[super::controller::OTHER_JAVA_KEY_NAMES, NETTY_SERVER_CONFIG, NETTY_CLIENT_CONFIG],
        Section::Namesrv => &[NAMESRV_CONFIG, NETTY_SERVER_CONFIG, NETTY_CLIENT_CONFIG],
        Section::Broker => &[
            BROKER_CONFIG,
            MESSAGE_STORE_CONFIG,
            AUTH_CONFIG,
            NETTY_SERVER_CONFIG,
            NETTY_CLIENT_CONFIG,
            READ_FROM_PROPERTIES,
        ],
    };
    lists.iter().flat_map(|list| list.split_ascii_whitespace())
}

/// Keys that Java's `BrokerContainerStartup` and `BrokerStartup` read directly from the properties, without a setter.
const READ_FROM_PROPERTIES: &str = "
    bindAddress rmqAddressServerDomain rmqAddressServerSubGroup
";

/// Keys of Java's `BrokerConfig`.
const BROKER_CONFIG: &str = "
    accountStatsEnable accountStatsPrintZeroValues ackMessageThreadPoolNums ackThreadPoolQueueCapacity
    adminBrokerThreadPoolNums adminBrokerThreadPoolQueueCapacity allowRecallWhenBrokerNotWriteable appendAckAsync
    appendCkAsync asyncSendEnable autoDeleteUnusedStats batchDeleteSubscriptionGroupMaxRate batchDeleteTopicMaxRate
    broadcastOffsetExpireMaxSecond broadcastOffsetExpireSecond brokerConfigPath brokerElectionPriority
    brokerFastFailureEnable brokerNotActiveTimeoutMillis cgColdReadThreshold channelExpiredTimeout
    checkSyncStateSetPeriod cleanOfflineBrokerInterval clearRetryTopicWhenDeleteTopic
    clientManagerThreadPoolQueueCapacity clientManageThreadPoolNums coldCtrStrategyEnable commercialBaseCount
    commercialSizePerMsg compatibleWithOldNameSrv compressedRegister consumerFallbehindThreshold
    consumerManagerThreadPoolQueueCapacity consumerManageThreadPoolNums consumerOffsetUpdateVersionStep controllerAddr
    controllerHeartBeatTimeoutMills defaultMessageRequestMode defaultPopShareQueueNum delayOffsetUpdateVersionStep
    disableConsumeIfConsumerReadSlowly enableBroadcastOffsetStore enableCalcFilterBitMap enableConnectionMetrics
    enableCreateSysGroup enableDetailStat enableFastChannelEventProcess enableLagAndDlqMetrics enableLiteEventMode
    enableLitePopLog enableLmqStats enableMessageStoreMetrics enableMixedMessageType enableNetWorkFlowControl
    enableNotifyAfterPopOrderLockRelease enableNotifyBeforePopCalculateLag enablePopBatchAck enablePopBufferMerge
    enablePopLog enablePopMessageThreshold enablePopMetrics enablePropertyFilter enableRegisterProducer
    enableRemoteEscape enableRemotingMetrics enableRequestMetrics enableRetryTopicV2 enableSingleTopicRegister
    enableSkipLongAwaitingAck enableSlaveActingMaster enableSplitMetadata enableSplitRegistration enableStatsMetrics
    enableTransactionMetrics endTransactionPoolQueueCapacity endTransactionThreadPoolNums estimateAccumulation
    expectConsumerNumUseFilter fetchControllerAddrByDnsLookup fetchNamesrvAddrByAddressServer
    fetchNameSrvAddrByDnsLookup fetchNamesrvAddrInterval filterDataCleanTimeSpan filterSupportRetry
    flushConsumerOffsetHistoryInterval forwardTimeout globalColdReadThreshold heartbeatThreadPoolNums
    heartbeatThreadPoolQueueCapacity highSpeedMode inBrokerContainer initPopOffsetByCheckMsgInMem isolateLogEnable
    liteEventCapacityCacheTtlMs liteEventCheckInterval liteEventFullDispatchDelayTime
    liteEventFullDispatchDelayTimeForWildcardGroup liteLagCountMetricsEnable liteLagLatencyCollectEnable
    liteLagLatencyMetricsEnable liteLagLatencyTopK litePullMessageEnable litePullMessageThreadPoolNums
    litePullThreadPoolQueueCapacity liteSubscriptionCheckInterval liteSubscriptionCheckTimeoutMills
    liteTtlCheckInterval loadBalancePollNameServerInterval loadBalanceProcessorThreadPoolNums
    loadBalanceThreadPoolQueueCapacity lockInStrictMode maxClientEventCount maxErrorRateOfBloomFilter
    maxLiteSubscriptionCount maxMessageFilterNumForNotification maxPopPollingSize maxStatsIdleTimeInMinutes
    metricGrpcExporterIntervalInMills metricGrpcExporterTimeOutInMills metricLoggingExporterIntervalInMills
    metricsExportBatchMaxConcurrent metricsExportBatchMaxDataPoints metricsExportBatchSplitEnabled metricsExporterType
    metricsExportOtelMemoryMode metricsGrpcExporterHeader metricsGrpcExporterTarget metricsInDelta metricsLabel
    metricsOtelCardinalityLimit metricsPromExporterHost metricsPromExporterPort minLiteTTl namesrvAddr
    persistConsumerOffsetIncrementally popCkMaxBufferSize popCkOffsetMaxQueueSize popCkStayBufferTime
    popCkStayBufferTimeOut popConsumerFSServiceInit popConsumerKVServiceEnable popConsumerKVServiceInit
    popConsumerKVServiceLog popFromRetryProbability popFromRetryProbabilityForPriority popInflightMessageThreshold
    popLongPollingForceNotifyInterval popOrderLockTimerTickMs popOrderLockTimerTicksPerWheel
    popPollingMapExpireTimeSeconds popPollingMapSize popPollingSize popResponseReturnActualRetryTopic
    popReviveConcurrency popReviveMaxAttemptTimes popReviveMaxReturnSizePerRead popReviveSkipIfGroupAbsent
    printChannelGroups printChannelGroupsMinNum priorityOrderAsc processReplyMessageThreadPoolNums
    pullMessageThreadPoolNums putMessageFutureThreadPoolNums putThreadPoolQueueCapacity queryMessageThreadPoolNums
    queryThreadPoolQueueCapacity realTimeNotifyConsumerChange recallMessageEnable recoverConcurrently
    recoverThreadPoolNums rejectPullConsumerEnable replyThreadPoolQueueCapacity retrieveMessageFromPopRetryTopicV1
    reviveAckWaitMs reviveInterval reviveMaxSlow reviveQueueNum reviveScanTime rocketmqHome sendMessageThreadPoolNums
    serverLoadBalancerEnable skipPreOnline skipWhenCKRePutReachMaxTimes splitMetadataSize splitRegistrationSize
    startAcceptSendRequestTimeStamp storeReplyMessageEnable subscriptionExpiredTimeout syncBrokerMemberGroupPeriod
    syncBrokerMetadataPeriod syncControllerMetadataPeriod transactionCheckInterval transactionCheckMax
    transactionCheckRocksdbCoreThreads transactionCheckRocksdbMaxThreads transactionCheckRocksdbQueueCapacity
    transactionMetricFlushInterval transactionOpBatchInterval transactionOpMsgMaxSize transactionTimeOut
    transferMsgByHeap updateNameServerAddrPeriod useMessageFilterForNotification usePIDColdCtrStrategy
    useSeparateRetryQueue useServerSideResetOffset useSingleRocksDBForAllConfigs useStaticSubscription
    validateSystemTopicWhenUpdateTopic waitTimeMillsInAckQueue waitTimeMillsInAdminBrokerQueue
    waitTimeMillsInHeartbeatQueue waitTimeMillsInLitePullQueue waitTimeMillsInPullQueue
    waitTimeMillsInTransactionQueue
";

/// Keys of Java's `MessageStoreConfig`.
const MESSAGE_STORE_CONFIG: &str = "
    accessMessageInMemoryHotRatio allAckInSyncStateSet appendTopicForTimerDeleteKey asyncLearner
    autoMessageVersionOnTopicLen batchDispatchRequestThreadPoolNums bitMapLengthConsumeQueueExt
    bottomMostCompressionTypeForConsumeQueueStore checkCommitLogOffsetOnRecover cleanRocksDBDirtyCQIntervalMin
    cleanSwapedMapInterval coldDataFlowControlEnable coldDataScanEnable combineAssignOffsetCQType
    combineCQEnableCheckSelf combineCQLoadingCQTypes combineCQMaxExtraSearchCommitLogFiles combineCQPreferCQType
    combineCQUseRocksdbForLmq commitCommitLogLeastPages commitCommitLogThoroughInterval commitIntervalCommitLog
    commitLogForceSwapMapInterval commitLogRecoverMaxNum commitLogSwapMapInterval commitLogSwapMapReserveFileNum
    compactionCqMappedFileSize compactionMappedFileSize compactionScheduleInternal compactionThreadNum
    correctLogicMinOffsetForceInterval correctLogicMinOffsetSleepInterval correctMinOffsetMadviseEnable
    dataReadAheadEnable debugLockEnable defaultQueryMaxNum deleteConsumeQueueFilesInterval disappearTimeAfterStart
    diskFallRecorded dispatchCqCacheNum dispatchCqThreads dispatchFromSenderThread dLegerGroup dLegerPeers
    dLegerSelfId enableAcceleratedRecovery enableAsyncReput enableAutoInSyncReplicas enableBatchPush
    enableBuildConsumeQueueConcurrently enableCleanExpiredOffset enableCompaction enabledAppendPropCRC enableLmqQuota
    enableLogConsumeQueueRepeatedlyBuildWhenRecover enableMultiDispatch enableRocksDBLog enableRunningFlagsInFlush
    enableScheduleAsyncDeliver enableScheduleMessageStats fastFailIfNoBufferInStorePool flushCommitLogTimed
    flushLeastPagesWhenWarmMapedFile forceVerifyPropCRC haFlowControlEnable haHousekeepingInterval haMasterAddress
    haMaxGapNotInSync haMaxTimeSlaveNotCatchup haSendHeartbeatInterval haTransferBatchSize indexFileReadEnable
    indexFileWriteEnable indexRocksDBEnable iteratorWhenUseRocksdbConsumeQueue logicalDiskSpaceCleanForciblyThreshold
    logicQueueForceSwapMapInterval logicQueueSwapMapInterval logicQueueSwapMapReserveFileNum
    mappedFileSizeConsumeQueueExt mappedFileSizeTimerLog mappedFileSwapEnable mapperFileSizeBatchConsumeQueue
    maxAsyncPutMessageRequests maxBatchDeleteFilesNum maxCheckMessageReuseBufferSize maxChecksumRange
    maxConsumeQueueScan maxFilterMessageSize maxHaTransferByteInSecond maxLmqConsumeQueueNum maxOffsetMapSize
    maxRecoveryCommitlogFiles maxRocksDBIndexQueryDays maxSlaveResendLength maxTopicLength memTableFlushIntervalMs
    offsetCheckInSlave popRocksdbBlockCacheSize popRocksdbWriteBufferSize preferredLeaderId pullBatchMaxMessageCount
    putConsumeQueueDataByFileChannel putMessageTimeout putMsgIndexHightWater readOnlyCommitLogStorePaths
    readUnCommitted realTimePersistRocksDBConfig recheckReputOffsetFromCq redeleteHangedFileInterval
    replicasPerDiskPartition rocksdbCompressionType rocksdbCQDoubleWriteEnable rocksdbCQSelectiveDoubleWriteEnable
    rocksdbFlushWalFrequency rocksdbMaxSizeAmplificationPercent rocksdbWalFileRollingThreshold sampleCountThreshold
    sampleSteps scheduleAsyncDeliverMaxPendingLimit scheduleAsyncDeliverMaxResendNum2Blocked searchBcqByCacheEnable
    sharedByteBufferNum slaveTimeout spinLockCollisionRetreatOptimalDegree statRocksDBCQIntervalSec
    storePathBrokerIdentity storePathDLedgerCommitLog storePathEpochFile syncFromLastFile
    syncMasterFlushOffsetWhenStartup timerColdDataCheckIntervalMs timerCongestNumEachSlot timerEnableCheckMetrics
    timerEnableRetryUntilSuccess timerFlushIntervalMs timerGetMessageThreadNum timerInterceptDelayLevel
    timerMaxDelaySec timerMetricSmallThreshold timerPrecisionMs timerProgressLogIntervalMs timerPutMessageThreadNum
    timerRecallToTimelineEnable timerRecallToTimeWheelEnable timerReputServiceCorePoolSize
    timerReputServiceMaxPoolSize timerReputServiceQueueCapacity timerRocksDBEnable timerRocksDBPrecisionMs
    timerRocksDBRollIntervalHours timerRocksDBRollMaxTps timerRocksDBRollRangeHours timerRocksDBStopScan
    timerRocksDBTimeExpiredMaxTps timerRollWindowSlot timerSkipUnknownError timerStopEnqueue timerWheelEnable
    timerWheelSnapshotFlush timerWheelSnapshotIntervalMs topicQueueLockNum transientStorePoolEnable
    transientStorePoolSize transRocksDBEnable transWriteOriginTransHalfEnable travelCqFileNumWhenGetMessage useABSLock
    useReentrantLockWhenPutMessage useSeparateStorePathForRocksdbCQ wakeCommitWhenPutMessage wakeFlushWhenPutMessage
    warmMapedFileEnable writeWithoutMmap
";

/// Keys of Java's `AuthConfig`.
const AUTH_CONFIG: &str = "
    aclCacheExpiredSecond aclCacheMaxNum aclCacheRefreshSecond authConfigPath authenticationMetadataProvider
    authenticationProvider authenticationStrategy authenticationWhitelist authorizationMetadataProvider
    authorizationProvider authorizationStrategy authorizationWhitelist clusterName configName initAuthenticationUser
    innerClientAuthenticationCredentials migrateAuthFromV1Enabled statefulAuthenticationCacheExpiredSecond
    statefulAuthenticationCacheMaxNum statefulAuthorizationCacheExpiredSecond statefulAuthorizationCacheMaxNum
    userCacheExpiredSecond userCacheMaxNum userCacheRefreshSecond
";

/// Keys of Java's `BrokerContainerConfig`.
const CONTAINER_CONFIG: &str = "
    fetchNamesrvAddrByAddressServer fetchNameSrvAddrByDnsLookup fetchNamesrvAddrInterval updateNamesrvAddrInterval
";

/// Keys of Java's `NettyServerConfig`, except `listenPort` and `bindAddress`, which each server declares itself.
const NETTY_SERVER_CONFIG: &str = "
    enableShutdownGracefully serverAsyncSemaphoreValue serverCallbackExecutorThreads serverChannelMaxIdleTimeSeconds
    serverNettyWorkerGroupEnable serverOnewaySemaphoreValue serverPooledByteBufAllocatorEnable serverSelectorThreads
    serverSocketBacklog serverSocketRcvBufSize serverSocketSndBufSize serverWorkerThreads shutdownWaitTimeSeconds
    useEpollNativeSelector writeBufferHighWaterMark writeBufferLowWaterMark
";

/// Keys of Java's `NettyClientConfig`.
const NETTY_CLIENT_CONFIG: &str = "
    channelNotActiveInterval clientAsyncSemaphoreValue clientCallbackExecutorThreads clientChannelMaxIdleTimeSeconds
    clientCloseSocketIfTimeout clientOnewaySemaphoreValue clientPooledByteBufAllocatorEnable clientSocketRcvBufSize
    clientSocketSndBufSize clientWorkerThreads connectTimeoutMillis disableCallbackExecutor disableNettyWorkerGroup
    enableReconnectForGoAway maxReconnectIntervalTimeSeconds scanAvailableNameSrv socksProxyConfig useTLS
";

/// Keys of Java's `NamesrvConfig`.
const NAMESRV_CONFIG: &str = "
    clientRequestThreadPoolNums clientRequestThreadPoolQueueCapacity clusterTest configStorePath defaultThreadPoolNums
    defaultThreadPoolQueueCapacity enableAllTopicList enableControllerInNamesrv enableTopicList needWaitForService
    productEnvName rocketmqHome unRegisterBrokerQueueCapacity waitSecondsForService
";
