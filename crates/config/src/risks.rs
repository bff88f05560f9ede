//! The changes of a key that `mqcontainer reload` makes only after a confirmation.

use std::fmt;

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

/// What a change can do. Its text follows the name of the key in a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Risk {
    DeletesEarlier,
    DeletesEarlierOrRefuses,
    LosesMessages,
    RefusesMessages,
    HidesMessages,
    OpensAccess,
    LeavesDataBehind,
    AffectsStore,
}

impl fmt::Display for Risk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Risk::DeletesEarlier => "can delete messages earlier",
            Risk::DeletesEarlierOrRefuses => "can delete messages earlier or refuse sends",
            Risk::LosesMessages => "can lose acknowledged messages in a crash or failover",
            Risk::RefusesMessages => "can refuse messages that are accepted now",
            Risk::HidesMessages => "can keep stored messages from being delivered",
            Risk::OpensAccess => "can open access",
            Risk::LeavesDataBehind => "leaves the data behind at the old path",
            Risk::AffectsStore => "changes a setting on which the existing store depends",
        })
    }
}

const RISKS: &[(&str, When, Risk)] = &[
    ("fileReservedTime", When::Lowered, Risk::DeletesEarlier),
    ("limits.max_store_size", When::LimitLowered, Risk::DeletesEarlierOrRefuses),
    ("limits.disk_pool", When::Changed, Risk::DeletesEarlierOrRefuses),
    ("replicasPerDiskPartition", When::Raised, Risk::DeletesEarlier),
    ("diskMaxUsedSpaceRatio", When::Lowered, Risk::DeletesEarlier),
    ("diskSpaceCleanForciblyRatio", When::Lowered, Risk::DeletesEarlier),
    ("cleanFileForciblyEnable", When::SwitchedOn, Risk::DeletesEarlier),
    ("minLiteTTl", When::Lowered, Risk::DeletesEarlier),
    ("diskSpaceWarningLevelRatio", When::Lowered, Risk::RefusesMessages),
    ("maxMessageSize", When::Lowered, Risk::RefusesMessages),
    ("transactionCheckMax", When::Lowered, Risk::HidesMessages),
    ("transactionCheckInterval", When::Lowered, Risk::HidesMessages),
    ("transactionTimeOut", When::Lowered, Risk::HidesMessages),
    ("enableRetryTopicV2", When::SwitchedOff, Risk::HidesMessages),
    ("retrieveMessageFromPopRetryTopicV1", When::SwitchedOff, Risk::HidesMessages),
    ("enableMultiDispatch", When::SwitchedOff, Risk::HidesMessages),
    ("timerWheelEnable", When::SwitchedOff, Risk::HidesMessages),
    ("enableLmq", When::SwitchedOff, Risk::HidesMessages),
    ("enableElectUncleanMaster", When::SwitchedOn, Risk::LosesMessages),
    ("flushDiskType", When::Leaves("SYNC_FLUSH"), Risk::LosesMessages),
    ("brokerRole", When::Leaves("SYNC_MASTER"), Risk::LosesMessages),
    ("allAckInSyncStateSet", When::SwitchedOff, Risk::LosesMessages),
    ("inSyncReplicas", When::Lowered, Risk::LosesMessages),
    ("minInSyncReplicas", When::Lowered, Risk::LosesMessages),
    ("enableAutoInSyncReplicas", When::SwitchedOn, Risk::LosesMessages),
    ("asyncLearner", When::SwitchedOn, Risk::LosesMessages),
    ("authenticationEnabled", When::SwitchedOff, Risk::OpensAccess),
    ("authorizationEnabled", When::SwitchedOff, Risk::OpensAccess),
    ("aclEnable", When::SwitchedOff, Risk::OpensAccess),
    ("authenticationWhitelist", When::GainsEntry, Risk::OpensAccess),
    ("authorizationWhitelist", When::GainsEntry, Risk::OpensAccess),
    ("initAuthenticationUser", When::Changed, Risk::OpensAccess),
    ("innerClientAuthenticationCredentials", When::Changed, Risk::OpensAccess),
    ("migrateAuthFromV1Enabled", When::SwitchedOn, Risk::OpensAccess),
    ("acl.file", When::Changed, Risk::OpensAccess),
    ("acl.directory", When::Changed, Risk::OpensAccess),
    ("configBlackList", When::LosesEntry, Risk::OpensAccess),
    ("brokerPermission", When::GainsBit, Risk::OpensAccess),
    ("storePathRootDir", When::Changed, Risk::LeavesDataBehind),
    ("storePathCommitLog", When::Changed, Risk::LeavesDataBehind),
    ("storePathBrokerIdentity", When::Changed, Risk::LeavesDataBehind),
    ("storePathEpochFile", When::Changed, Risk::LeavesDataBehind),
    ("enableDLegerCommitLog", When::Changed, Risk::AffectsStore),
    ("dLegerGroup", When::Changed, Risk::AffectsStore),
    ("enableControllerMode", When::Changed, Risk::AffectsStore),
    ("mappedFileSizeCommitLog", When::Changed, Risk::AffectsStore),
    ("mappedFileSizeConsumeQueue", When::Changed, Risk::AffectsStore),
    ("mappedFileSizeTimerLog", When::Changed, Risk::AffectsStore),
    ("maxHashSlotNum", When::Changed, Risk::AffectsStore),
    ("maxIndexNum", When::Changed, Risk::AffectsStore),
    ("timerPrecisionMs", When::Changed, Risk::AffectsStore),
    ("messageDelayLevel", When::Changed, Risk::AffectsStore),
];

/// Returns the risk of changing `key` between two different values. `None` stands for a key without a value.
pub(super) fn risk_of(key: &str, from: Option<&Value>, to: Option<&Value>) -> Option<Risk> {
    let (_, when, risk) = RISKS.iter().find(|(name, ..)| *name == key)?;
    let has_more = |one: &[String], other: &[String]| one.iter().any(|entry| !other.contains(entry));
    let is_risky = match (when, from, to) {
        (When::Lowered, Some(Value::Int(from)), Some(Value::Int(to))) => to < from,
        // The replica counts have derived defaults, which are 1 or 2.
        (When::Lowered, None, Some(Value::Int(to))) => *to < 2,
        (When::Lowered, Some(Value::Int(from)), None) => *from > 1,
        (When::LimitLowered, Some(Value::Int(from)), Some(Value::Int(to))) => *to != 0 && (*from == 0 || to < from),
        (When::Raised, Some(Value::Int(from)), Some(Value::Int(to))) => to > from,
        (When::GainsBit, Some(Value::Int(from)), Some(Value::Int(to))) => to & !from != 0,
        (When::Leaves(word), Some(Value::Text(from)), _) => from.as_str() == *word,
        (When::SwitchedOn, _, Some(Value::Bool(to))) => *to,
        (When::SwitchedOn, Some(Value::Bool(from)), None) => !from,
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
    use crate::keys::Section;

    #[test]
    fn every_risky_key_exists() {
        for (name, ..) in RISKS {
            assert!(Section::ALL.into_iter().any(|section| section.key(name).is_some()), "{name}");
        }
    }
}
