//! The changes of a key that `mqcontainer reload` makes only after a confirmation.

use super::values::Value;

/// The direction in which a change is risky.
#[derive(Clone, Copy)]
enum When {
    Lowered,
    /// Like `Lowered`, for a key in which 0 means no limit.
    LimitLowered,
    Raised,
    SwitchedOn,
    SwitchedOff,
    GainsEntry,
    LosesEntry,
    GainsBit,
    /// The key had this word as its value.
    Leaves(&'static str),
    /// The key gets a value other than an empty secret.
    Changed,
}

pub(super) const DELETES: &str = "can delete messages earlier";
pub(super) const DELETES_OR_REFUSES: &str = "can delete messages earlier or refuse sends";
const LOSES: &str = "can lose acknowledged messages in a crash or failover";
const REFUSES: &str = "can refuse messages that are accepted now";
const HIDES: &str = "can keep stored messages from being delivered";
pub(super) const OPENS: &str = "can open access";
const MOVES: &str = "leaves the data behind at the old path";
const STORE: &str = "changes a setting on which the existing store depends";

const RISKS: &[(&str, When, &str)] = &[
    ("fileReservedTime", When::Lowered, DELETES),
    ("limits.max_store_size", When::LimitLowered, DELETES_OR_REFUSES),
    ("limits.disk_pool", When::Changed, DELETES_OR_REFUSES),
    ("replicasPerDiskPartition", When::Raised, DELETES),
    ("diskMaxUsedSpaceRatio", When::Lowered, DELETES),
    ("diskSpaceCleanForciblyRatio", When::Lowered, DELETES),
    ("cleanFileForciblyEnable", When::SwitchedOn, DELETES),
    ("minLiteTTl", When::Lowered, DELETES),
    ("diskSpaceWarningLevelRatio", When::Lowered, REFUSES),
    ("maxMessageSize", When::Lowered, REFUSES),
    ("transactionCheckMax", When::Lowered, HIDES),
    ("transactionCheckInterval", When::Lowered, HIDES),
    ("transactionTimeOut", When::Lowered, HIDES),
    ("enableRetryTopicV2", When::SwitchedOff, HIDES),
    ("retrieveMessageFromPopRetryTopicV1", When::SwitchedOff, HIDES),
    ("enableMultiDispatch", When::SwitchedOff, HIDES),
    ("timerWheelEnable", When::SwitchedOff, HIDES),
    ("enableLmq", When::SwitchedOff, HIDES),
    ("enableElectUncleanMaster", When::SwitchedOn, LOSES),
    ("flushDiskType", When::Leaves("SYNC_FLUSH"), LOSES),
    ("brokerRole", When::Leaves("SYNC_MASTER"), LOSES),
    ("allAckInSyncStateSet", When::SwitchedOff, LOSES),
    ("inSyncReplicas", When::Lowered, LOSES),
    ("minInSyncReplicas", When::Lowered, LOSES),
    ("enableAutoInSyncReplicas", When::SwitchedOn, LOSES),
    ("asyncLearner", When::SwitchedOn, LOSES),
    ("authenticationEnabled", When::SwitchedOff, OPENS),
    ("authorizationEnabled", When::SwitchedOff, OPENS),
    ("aclEnable", When::SwitchedOff, OPENS),
    ("authenticationWhitelist", When::GainsEntry, OPENS),
    ("authorizationWhitelist", When::GainsEntry, OPENS),
    ("initAuthenticationUser", When::Changed, OPENS),
    ("innerClientAuthenticationCredentials", When::Changed, OPENS),
    ("migrateAuthFromV1Enabled", When::SwitchedOn, OPENS),
    ("acl.file", When::Changed, OPENS),
    ("acl.directory", When::Changed, OPENS),
    ("configBlackList", When::LosesEntry, OPENS),
    ("brokerPermission", When::GainsBit, OPENS),
    ("storePathRootDir", When::Changed, MOVES),
    ("storePathCommitLog", When::Changed, MOVES),
    ("storePathBrokerIdentity", When::Changed, MOVES),
    ("storePathEpochFile", When::Changed, MOVES),
    ("enableDLegerCommitLog", When::Changed, STORE),
    ("dLegerGroup", When::Changed, STORE),
    ("enableControllerMode", When::Changed, STORE),
    ("mappedFileSizeCommitLog", When::Changed, STORE),
    ("mappedFileSizeConsumeQueue", When::Changed, STORE),
    ("mappedFileSizeTimerLog", When::Changed, STORE),
    ("maxHashSlotNum", When::Changed, STORE),
    ("maxIndexNum", When::Changed, STORE),
    ("timerPrecisionMs", When::Changed, STORE),
    ("messageDelayLevel", When::Changed, STORE),
];

/// Returns the risk of changing `key` between two different values. `None` stands for a key without a value.
pub(super) fn risk_of(key: &str, from: Option<&Value>, to: Option<&Value>) -> Option<&'static str> {
    let (_, when, risk) = RISKS.iter().find(|(name, ..)| *name == key)?;
    let has_more = |one: &[String], other: &[String]| one.iter().any(|entry| !other.contains(entry));
    let is_risky = match (when, from, to) {
        (When::Lowered, Some(Value::Int(from)), Some(Value::Int(to))) => to < from,
        (When::LimitLowered, Some(Value::Int(from)), Some(Value::Int(to))) => *to != 0 && (*from == 0 || to < from),
        (When::Raised, Some(Value::Int(from)), Some(Value::Int(to))) => to > from,
        (When::GainsBit, Some(Value::Int(from)), Some(Value::Int(to))) => to & !from != 0,
        (When::Leaves(word), Some(Value::Text(from)), _) => from.as_str() == *word,
        (When::SwitchedOn, _, Some(Value::Bool(to))) => *to,
        (When::SwitchedOff, _, Some(Value::Bool(to))) => !to,
        (When::GainsEntry, Some(Value::List(from, _)), Some(Value::List(to, _))) => has_more(to, from),
        (When::LosesEntry, Some(Value::List(from, _)), Some(Value::List(to, _))) => has_more(from, to),
        (When::Changed, _, Some(Value::Secret(to))) => !to.expose().is_empty(),
        _ => true,
    };
    is_risky.then_some(*risk)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::keys::Section;

    #[test]
    fn every_risky_key_exists() {
        for (name, ..) in RISKS {
            assert!(Section::ALL.into_iter().any(|section| section.key(name).is_some()), "{name}");
        }
    }
}
