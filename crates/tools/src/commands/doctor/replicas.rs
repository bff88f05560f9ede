//! The check that the replicas of a broker name agree on the settings whose difference shows only after a failover.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer_admin::Finding;

use super::facts::BrokerFacts;
use super::{Check, Diagnosis};

const DLEDGER: &str = "enableDLegerCommitLog";
const CONTROLLER: &str = "enableControllerMode";

/// Keys whose differences have the same consequence.
struct Rule {
    /// The rule applies if a replica has enabled one of these keys, or always if there is none.
    modes: &'static [&'static str],
    keys: &'static [&'static str],
    consequence: &'static str,
}

const NO_FAILOVER: &str = "a failover may fail";
const DURABILITY: &str = "a failover changes how safe an acknowledged message is";
const BEHAVIOR: &str = "a failover changes which requests succeed or how messages are delivered";

/// A configured slave never accepts sends, so the keys for sends matter only with elections.
const RULES: &[Rule] = &[
    Rule {
        modes: &[],
        keys: &[DLEDGER, CONTROLLER, "enableSlaveActingMaster", "mappedFileSizeCommitLog"],
        consequence: NO_FAILOVER,
    },
    Rule { modes: &[DLEDGER], keys: &["dLegerGroup", "dLegerPeers", "raft.learners"], consequence: NO_FAILOVER },
    Rule { modes: &[CONTROLLER], keys: &["controllerAddr"], consequence: NO_FAILOVER },
    Rule {
        modes: &[],
        keys: &["fileReservedTime", "limits.max_store_size", "cleanFileForciblyEnable"],
        consequence: "older messages may be missing after a failover",
    },
    Rule {
        modes: &[],
        keys: &["enabledAppendPropCRC"],
        consequence: "a failover changes whether new records get checksums",
    },
    Rule { modes: &[DLEDGER, CONTROLLER], keys: &["flushDiskType"], consequence: DURABILITY },
    Rule {
        modes: &[CONTROLLER],
        keys: &["allAckInSyncStateSet", "inSyncReplicas", "minInSyncReplicas"],
        consequence: DURABILITY,
    },
    Rule {
        modes: &[],
        keys: &[
            "authenticationEnabled",
            "authorizationEnabled",
            "enableLmq",
            "enableMultiDispatch",
            "enablePropertyFilter",
            "enableRetryTopicV2",
            "messageDelayLevel",
            "messageIndexEnable",
            "timerPrecisionMs",
            "timerWheelEnable",
        ],
        consequence: BEHAVIOR,
    },
    Rule {
        modes: &[DLEDGER, CONTROLLER],
        keys: &[
            "autoCreateSubscriptionGroup",
            "autoCreateTopicEnable",
            "brokerPermission",
            "defaultMessageRequestMode",
            "maxMessageSize",
            "recallMessageEnable",
            "rejectTransactionMessage",
            "timerMaxDelaySec",
            "transactionCheckMax",
        ],
        consequence: BEHAVIOR,
    },
];

/// `brokers` is sorted by name. The check `health` reports those that do not show their configuration.
pub(super) fn check(brokers: &[BrokerFacts], report: &mut Diagnosis) {
    for replicas in brokers.chunk_by(|a, b| a.broker.name == b.broker.name) {
        let broker = &replicas[0].broker;
        let is_enabled =
            |key: &&str| replicas.iter().any(|it| it.config.get(*key).is_some_and(|value| value == "true"));
        for rule in RULES.iter().filter(|rule| rule.modes.is_empty() || rule.modes.iter().any(is_enabled)) {
            for key in rule.keys {
                let Some(values) = describe_difference(replicas, key) else { continue };
                let problem =
                    format!("the replicas of {} disagree on {key}, so {}: {values}", broker.name, rule.consequence);
                let next_step = "Give all replicas the same value, and reload. If this is intended, use --skip.";
                report.add(Check::Replicas, Finding::problem(broker, problem), next_step);
            }
        }
    }
}

/// Lists the values of `key` with their replicas, if there are several. A replica that lacks the key is left out.
fn describe_difference(replicas: &[BrokerFacts], key: &str) -> Option<String> {
    let mut by_value: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for replica in replicas {
        // Leaving this key unset has a meaning of its own.
        let unset = (key == "cleanFileForciblyEnable" && !replica.config.is_empty()).then_some("");
        let Some(value) = replica.config.get(key).map(String::as_str).or(unset) else { continue };
        // The order of a list of peers has no effect.
        let items: BTreeSet<&str> = value.split(';').map(str::trim).filter(|item| !item.is_empty()).collect();
        by_value.entry(Vec::from_iter(items).join(";")).or_default().push(&replica.broker.address);
    }
    let values = by_value.iter().map(|(value, addresses)| format!("{value:?} on {}", addresses.join(" and ")));
    (by_value.len() > 1).then(|| Vec::from_iter(values).join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use mqcontainer_admin::{Broker, RuntimeInfo};
    use mqcontainer_config::keys::Section;

    fn problems(mode: &str, key: &str, values: &[&str]) -> Vec<String> {
        let replica = |(id, value): (i64, &&str)| BrokerFacts {
            broker: Broker::new("c".into(), "a".into(), id, format!("h:{id}")),
            runtime: RuntimeInfo::default(),
            config: [(mode.to_owned(), "true".to_owned()), (key.to_owned(), (*value).to_owned())].into(),
            error: None,
            queried_between: (0, 0),
            accepts_unsigned: false,
            machine_resources: None,
            topics_with_age: Ok(BTreeMap::new()),
        };
        let mut report = Diagnosis::default();
        check(&Vec::from_iter((0..).zip(values).map(replica)), &mut report);
        report.findings.into_iter().map(|advice| advice.finding.description).collect()
    }

    #[test]
    fn a_difference_names_its_consequence_and_each_value() {
        let expected = "the replicas of a disagree on fileReservedTime, so older messages may be missing after a \
                        failover: \"1\" on h:1, \"72\" on h:0 and h:2";
        assert_eq!(problems(DLEDGER, "fileReservedTime", &["72", "1", "72"]), [expected]);
    }

    #[test]
    fn only_differences_that_matter_in_the_mode_are_reported() {
        for (mode, key, values, count) in [
            (DLEDGER, "dLegerPeers", ["n0-h:1;n1-h:2", "n0-h:1;n1-h:3"], 1),
            (DLEDGER, "dLegerPeers", ["n0-h:1;n1-h:2", "n1-h:2;n0-h:1;"], 0),
            (CONTROLLER, "allAckInSyncStateSet", ["true", "false"], 1),
            (DLEDGER, "allAckInSyncStateSet", ["true", "false"], 0),
            ("", "enabledAppendPropCRC", ["true", "false"], 1),
            ("", "flushDiskType", ["SYNC_FLUSH", "ASYNC_FLUSH"], 0),
        ] {
            assert_eq!(problems(mode, key, &values).len(), count, "{mode} {key} {values:?}");
        }
    }

    #[test]
    fn every_compared_key_exists() {
        for key in RULES.iter().flat_map(|rule| rule.keys) {
            assert!(Section::Broker.key(key).is_some(), "{key}");
        }
    }
}
