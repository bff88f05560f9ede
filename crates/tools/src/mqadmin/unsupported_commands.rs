//! The commands of Java's `mqadmin` 5.5.0 that are not built in, and what to use instead.

/// Each entry has Java commands, separated by spaces, and the `mqcontainer` command that serves the same purpose.
const EQUIVALENTS: [(&str, &str); 23] = [
    ("updateTopicList", "topic create TOPIC"),
    ("updateTopicPerm", "topic update TOPIC"),
    ("topicClusterList", "topic show TOPIC"),
    ("updateSubGroupList", "group create GROUP"),
    ("deleteSubGroup", "group delete GROUP"),
    ("consumerConnection consumerStatus getConsumerConfig", "group show GROUP"),
    ("brokerConsumeStats", "group list"),
    ("resetOffsetByTime", "group reset GROUP --to TIME"),
    ("skipAccumulatedMessage", "group reset GROUP --to last"),
    ("brokerStatus haStatus", "status"),
    ("statsAll producer producerConnection startMonitoring", "top"),
    ("printMsg printMsgByQueue consumeMessage queryMsgByOffset", "read TOPIC"),
    ("queryMsgById queryMsgByUniqueKey", "read TOPIC --id ID"),
    ("queryMsgByKey", "read TOPIC --key KEY"),
    ("sendMsgStatus checkMsgSendRT clusterRT", "bench send"),
    ("exportConfigs exportMetrics", "support-bundle"),
    ("createUser", "user create USER"),
    ("updateUser", "user update USER"),
    ("deleteUser", "user delete USER"),
    ("getUser listUser", "user list"),
    ("createAcl updateAcl", "acl create USER RESOURCE ACTIONS"),
    ("deleteAcl", "acl delete USER"),
    ("getAcl listAcl", "acl list"),
];

/// Java commands for features that mqcontainer brokers do not have. The second text of an entry names the feature and
/// says what to do instead.
const MISSING_FEATURES: [(&str, &str); 3] = [
    ("updateStaticTopic remappingStaticTopic", "static topics; create an ordinary topic with updateTopic"),
    ("dumpCompactionLog", "compaction; keep compacted topics on a Java broker"),
    (
        "rocksDBConfigToJson exportMetadataInRocksDB checkRocksdbCqWriteProgress exportPopRecord switchTimerEngine",
        "RocksDB stores; its brokers need no such step",
    ),
];

/// Java's remaining commands.
const JAVA_ONLY: &str = "allocateMQ cleanExpiredCQ cleanUnusedTopic cloneGroupOffset copyAcl copyUser deleteKvConfig \
    exportMetadata getBrokerEpoch getBrokerLiteInfo getColdDataFlowCtrInfo getControllerConfig getControllerMetaData \
    getLiteClientInfo getLiteGroupInfo getLiteTopicInfo getNamesrvConfig getParentTopicInfo queryCq queryMsgTraceById \
    removeColdDataFlowCtrGroupConfig resetMasterFlushOffset setCommitLogReadAheadMode setConsumeMode \
    triggerLiteDispatch updateColdDataFlowCtrGroupConfig updateControllerConfig updateKvConfig updateNamesrvConfig \
    updateOrderConf";

const JAVA_TOOL: &str = "the mqadmin of an Apache RocketMQ 5 distribution";

/// Returns what to use instead of the command `name`, or `None` if Java's tool does not have it either.
pub(super) fn advice(name: &str) -> Option<String> {
    let is_listed = |commands: &str| commands.split(' ').any(|command| command.eq_ignore_ascii_case(name));
    let advice = if let Some((_, equivalent)) = EQUIVALENTS.iter().find(|(commands, _)| is_listed(commands)) {
        format!("use \"mqcontainer {equivalent}\", or {JAVA_TOOL}")
    } else if let Some((_, feature)) = MISSING_FEATURES.iter().find(|(commands, _)| is_listed(commands)) {
        format!("mqcontainer does not support {feature}. For a Java broker, use {JAVA_TOOL}")
    } else {
        is_listed(JAVA_ONLY).then(|| format!("use {JAVA_TOOL}"))?
    };
    Some(format!("{name} is not built in; {advice}"))
}
