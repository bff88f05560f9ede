//! The rules for the settings and attributes of topics and groups (Java: `AttributeParser`, `AttributeUtil`,
//! `TopicAttributes`). A broker enforces them, and `admin` checks them before it sends a change.

use std::collections::{BTreeMap, BTreeSet};

use crate::body::group::{GroupRetryPolicyType, SubscriptionGroupConfig};
use crate::delivery_limit::{MAX_RATE, PAUSED, RATE_MAX};
use crate::retention::{RESERVE_TIME, RETENTION_BYTES, RETENTION_MILLIS};
use crate::topic_name;

/// Attributes by name.
pub(crate) type Attributes = BTreeMap<String, String>;

/// The reason why the settings of a topic or group are refused. The variants differ in their response codes.
#[derive(Debug, thiserror::Error)]
pub enum RuleError {
    /// A change of attributes breaks one of Java's rules (SYSTEM_ERROR).
    #[error("{0}")]
    Attribute(String),
    /// A value is invalid or not supported (INVALID_PARAMETER).
    #[error("{0}")]
    InvalidParameter(String),
}

/// The definition of one attribute.
struct AttributeSpec {
    name: &'static str,
    /// Whether the attribute may change after its topic or group was created.
    changeable: bool,
    values: AllowedValues,
}

enum AllowedValues {
    /// One of the values in the first list. The second list has values that Java supports and this broker rejects, each
    /// with what to do instead.
    OneOf(&'static [&'static str], &'static [(&'static str, &'static str)]),
    /// An integer between the minimum and the maximum, inclusive.
    Number(i64, i64),
    /// The name of a topic.
    Topic,
}

/// The change that asks for a batch consume queue. Every topic accepts batches, so it is accepted. It is not stored,
/// because Java would then look for the topic's queues in `batchconsumequeue/`.
const BATCH_QUEUE: (&str, &str) = ("+queue.type", "BatchCQ");

/// Java: `TopicAttributes.ALL`. COMPACTION is unsupported because it changes how a queue is stored.
const TOPIC_ATTRIBUTES: &[AttributeSpec] = &[
    AttributeSpec { name: "queue.type", changeable: false, values: AllowedValues::OneOf(&["SimpleCQ"], &[]) },
    AttributeSpec {
        name: "cleanup.policy",
        changeable: false,
        values: AllowedValues::OneOf(
            &["DELETE"],
            &[("COMPACTION", "omit the attribute if the messages may expire, or keep the topic on a Java broker")],
        ),
    },
    AttributeSpec {
        name: "message.type",
        changeable: true,
        values: AllowedValues::OneOf(
            &["UNSPECIFIED", "NORMAL", "FIFO", "DELAY", "TRANSACTION", "PRIORITY", "LITE", "MIXED"],
            &[],
        ),
    },
    AttributeSpec { name: RESERVE_TIME, changeable: true, values: AllowedValues::Number(-1, i64::MAX) },
    // Java lacks these two. The minimums refuse a number that was meant in a larger unit, such as hours or gigabytes.
    AttributeSpec { name: RETENTION_MILLIS, changeable: true, values: AllowedValues::Number(1_000, i64::MAX) },
    AttributeSpec { name: RETENTION_BYTES, changeable: true, values: AllowedValues::Number(1_024, i64::MAX) },
    // The maximum is 30 days, in minutes.
    AttributeSpec { name: "lite.topic.expiration", changeable: true, values: AllowedValues::Number(-1, 43_200) },
];

const BOOLEAN: AllowedValues = AllowedValues::OneOf(&["true", "false"], &[]);

/// The attributes of groups (Java: `SubscriptionGroupAttributes.ALL`).
const GROUP_ATTRIBUTES: &[AttributeSpec] = &[
    AttributeSpec { name: "priority.factor", changeable: true, values: AllowedValues::Number(0, 100) },
    AttributeSpec { name: "lite.bind.topic", changeable: true, values: AllowedValues::Topic },
    AttributeSpec {
        name: "lite.sub.model",
        changeable: true,
        values: AllowedValues::OneOf(&["Shared", "Exclusive"], &[]),
    },
    AttributeSpec { name: "lite.sub.reset.offset.exclusive", changeable: true, values: BOOLEAN },
    AttributeSpec { name: "lite.sub.reset.offset.unsubscribe", changeable: true, values: BOOLEAN },
    AttributeSpec { name: "lite.sub.client.quota", changeable: true, values: AllowedValues::Number(-1, i64::MAX) },
    AttributeSpec {
        name: "lite.sub.client.max.event.cnt",
        changeable: true,
        values: AllowedValues::Number(10, i64::MAX),
    },
    // Java and mqcontainer brokers look only at whether this attribute is present, so `false` would mean true.
    AttributeSpec {
        name: "lite.sub.wildcard",
        changeable: true,
        values: AllowedValues::OneOf(
            &["true"],
            &[("false", "omit the attribute, or remove it with -lite.sub.wildcard")],
        ),
    },
    // Java lacks these two.
    AttributeSpec { name: MAX_RATE, changeable: true, values: AllowedValues::Number(1, RATE_MAX as i64) },
    AttributeSpec { name: PAUSED, changeable: true, values: BOOLEAN },
];

/// Parses `+name=value,-name` into a map of changes. Each key keeps its sign: `+` sets the attribute, and `-` removes
/// it.
///
/// # Errors
/// A part lacks its sign or value, or a name occurs twice with the same sign.
pub fn parse_changes(text: &str) -> Result<Attributes, RuleError> {
    let mut changes = Attributes::new();
    for part in text.split(',').filter(|_| !text.is_empty()) {
        let (name, value) = match part.split_once('=') {
            Some((name, value)) if name.starts_with('+') => (name, value),
            None if part.starts_with('-') => (part, ""),
            _ => {
                return Err(RuleError::Attribute(format!(
                    "attribute format is wrong: {part:?}, expected +name=value or -name"
                )));
            }
        };
        if changes.insert(name.to_owned(), value.to_owned()).is_some() {
            return Err(RuleError::Attribute(format!("key duplication: {name}")));
        }
    }
    Ok(changes)
}

/// Returns a topic's attributes after applying `changes`. `current` is `None` if the topic is being created.
///
/// # Errors
/// An attribute is unknown, its value is invalid, or it does not allow the change.
pub fn apply_topic_attribute_changes(
    current: Option<&Attributes>,
    changes: &Attributes,
) -> Result<Attributes, RuleError> {
    let mut changes = changes.clone();
    changes.retain(|name, value| (name.as_str(), value.as_str()) != BATCH_QUEUE);
    apply_changes(TOPIC_ATTRIBUTES, current, &changes)
}

fn apply_changes(
    specs: &[AttributeSpec],
    current: Option<&Attributes>,
    changes: &Attributes,
) -> Result<Attributes, RuleError> {
    let mut altered = current.cloned().unwrap_or_default();
    for (prefixed_name, value) in changes {
        let (is_addition, name) = match (prefixed_name.strip_prefix('+'), prefixed_name.strip_prefix('-')) {
            (Some(name), _) => (true, name),
            (None, Some(name)) => (false, name),
            // A configuration that was read from a broker and sent back has no `+` or `-` before its attribute names.
            // Accept its unchanged entries.
            (None, None) if altered.get(prefixed_name) == Some(value) => continue,
            (None, None) => {
                return Err(RuleError::Attribute(format!(
                    "wrong format key: {prefixed_name}, expected a sign before it"
                )));
            }
        };
        if changes.contains_key(&format!("{}{name}", if is_addition { '-' } else { '+' })) {
            return Err(RuleError::Attribute(format!("alter duplication key. key: {name}")));
        }
        let spec = specs.iter().find(|spec| spec.name == name);
        let spec = spec.ok_or_else(|| RuleError::Attribute(format!("unsupported key: {name}")))?;
        if !is_addition && current.is_none() {
            return Err(RuleError::Attribute(format!(
                "only add attribute is supported while creating topic. key: {name}"
            )));
        }
        if !is_addition && !altered.contains_key(name) {
            return Err(RuleError::Attribute(format!("attempt to delete a nonexistent key: {name}")));
        }
        // A tool that creates a topic on every replica repeats its request, because slaves forward it to the master.
        // And a stored value that these rules refuse must not block a change of something else.
        if is_addition && altered.get(name) == Some(value) {
            continue;
        }
        if current.is_some() && !spec.changeable {
            return Err(RuleError::Attribute(format!("attempt to update an unchangeable attribute. key: {name}")));
        }
        if is_addition {
            validate_value(spec, value)?;
            altered.insert(name.to_owned(), value.clone());
        } else {
            altered.remove(name);
        }
    }
    Ok(altered)
}

fn validate_value(spec: &AttributeSpec, value: &str) -> Result<(), RuleError> {
    let name = spec.name;
    match spec.values {
        AllowedValues::OneOf(supported, _) if supported.contains(&value) => Ok(()),
        AllowedValues::OneOf(supported, unsupported) => match unsupported.iter().find(|(known, _)| *known == value) {
            Some((_, advice)) => {
                let reason = format!("{name}={value} is not supported by this broker; {advice}");
                Err(RuleError::InvalidParameter(reason))
            }
            None => Err(RuleError::Attribute(format!("value {value:?} of {name} is not in set: {supported:?}"))),
        },
        AllowedValues::Number(min, max) if value.parse().is_ok_and(|number: i64| (min..=max).contains(&number)) => {
            Ok(())
        }
        AllowedValues::Number(min, max) => {
            Err(RuleError::Attribute(format!("value {value:?} of {name} is not in range({min}, {max})")))
        }
        AllowedValues::Topic => topic_name::check_topic(value)
            .map_err(|error| RuleError::Attribute(format!("value {value:?} of {name} is not a topic name: {error}"))),
    }
}

/// Checks a group's name and queue count. A group that passes can be served, whatever its other settings are.
pub fn check_group(group: &SubscriptionGroupConfig) -> Result<(), RuleError> {
    let name = &group.group_name;
    topic_name::check_group(name).map_err(|error| RuleError::InvalidParameter(error.to_string()))?;
    if !(0..=QUEUES_MAX).contains(&group.retry_queue_nums) {
        let queues = group.retry_queue_nums;
        let reason = format!("retryQueueNums of group {name} is {queues}, expected 0 to {QUEUES_MAX}");
        return Err(RuleError::InvalidParameter(reason));
    }
    Ok(())
}

/// Checks a request that creates a group or replaces `current`, and returns the group's attributes after it.
///
/// A setting that the group already has is accepted even if it is out of range. Stored tables can have such values, and
/// every request repeats all settings, so a refusal would prevent unrelated changes, such as pausing the group.
///
/// # Errors
/// The name, a setting or a change of the attributes is invalid.
pub fn check_group_update(
    current: Option<&SubscriptionGroupConfig>,
    update: &SubscriptionGroupConfig,
) -> Result<Attributes, RuleError> {
    check_group(update)?;
    let stored = current.map(settings_below_minimum).unwrap_or_default();
    if let Some(LowSetting { name, value, min }) = settings_below_minimum(update).difference(&stored).next() {
        let reason = format!("{name} of group {} is {value}, expected {min} or more", update.group_name);
        return Err(RuleError::InvalidParameter(reason));
    }
    apply_changes(GROUP_ATTRIBUTES, current.map(|current| &current.attributes), &update.attributes)
}

/// A numeric setting of a group that is below its minimum.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct LowSetting {
    name: &'static str,
    value: i64,
    min: i64,
}

fn settings_below_minimum(group: &SubscriptionGroupConfig) -> BTreeSet<LowSetting> {
    let mut found = BTreeSet::new();
    let mut check = |name, value: i64, min: i64| found.extend((value < min).then_some(LowSetting { name, value, min }));
    check("retryMaxTimes", group.retry_max_times.into(), 0);
    check("consumeTimeoutMinute", group.consume_timeout_minute.into(), 1);
    check("brokerId", group.broker_id, 0);
    check("whichBrokerWhenConsumeSlowly", group.which_broker_when_consume_slowly, 0);
    let policy = &group.group_retry_policy;
    match (policy.kind, &policy.customized_retry_policy, &policy.exponential_retry_policy) {
        (GroupRetryPolicyType::Customized, Some(customized), _) => {
            customized.next.iter().for_each(|millis| check("a retry delay", *millis, 0));
        }
        (GroupRetryPolicyType::Exponential, _, Some(exponential)) => {
            check("the initial retry delay", exponential.initial, 0);
            check("the maximum retry delay", exponential.max, exponential.initial);
            check("the multiplier of the retry delay", exponential.multiplier, 1);
        }
        _ => {}
    }
    found
}

/// Maximum number of queues per topic. Java accepts any number, but many requests loop over all queues.
pub const QUEUES_MAX: i32 = 65_536;

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies `changes` to attributes written as `name=value,...`, or to a new topic if `current` is `None`. An
    /// expected error starts with its response code: 1 (SYSTEM_ERROR) or 29 (INVALID_PARAMETER).
    fn check(current: Option<&str>, changes: &str, expected: Result<&str, &str>) {
        let to_attributes = |text: &str| -> Attributes {
            let pairs = text.split(',').filter_map(|part| part.split_once('='));
            pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
        };
        let current = current.map(to_attributes);
        let actual =
            parse_changes(changes).and_then(|changes| apply_topic_attribute_changes(current.as_ref(), &changes));
        let actual = actual.map_err(|error| match error {
            RuleError::Attribute(reason) => format!("1 {reason}"),
            RuleError::InvalidParameter(reason) => format!("29 {reason}"),
        });
        assert_eq!(actual, expected.map(to_attributes).map_err(str::to_owned), "{changes}");
    }

    #[test]
    fn new_topic_accepts_only_known_attributes() {
        check(None, "", Ok(""));
        check(None, "+message.type=FIFO,+queue.type=SimpleCQ", Ok("message.type=FIFO,queue.type=SimpleCQ"));
        check(None, "-message.type", Err("1 only add attribute is supported while creating topic. key: message.type"));
        check(None, "+colour=red", Err("1 unsupported key: colour"));
        check(
            None,
            "message.type=FIFO",
            Err(r#"1 attribute format is wrong: "message.type=FIFO", expected +name=value or -name"#),
        );
        check(
            None,
            "+message.type",
            Err(r#"1 attribute format is wrong: "+message.type", expected +name=value or -name"#),
        );
        check(None, "+reserve.time=1,+reserve.time=2", Err("1 key duplication: +reserve.time"));
    }

    #[test]
    fn values_are_checked() {
        check(None, "+reserve.time=-1", Ok("reserve.time=-1"));
        check(None, "+reserve.time=x", Err(r#"1 value "x" of reserve.time is not in range(-1, 9223372036854775807)"#));
        check(
            None,
            "+cleanup.policy=COMPACTION",
            Err(
                "29 cleanup.policy=COMPACTION is not supported by this broker; omit the attribute if the messages may \
                 expire, or keep the topic on a Java broker",
            ),
        );
        check(None, "+message.type=MIXED", Ok("message.type=MIXED"));
        check(None, "+cleanup.policy=KEEP", Err(r#"1 value "KEEP" of cleanup.policy is not in set: ["DELETE"]"#));
    }

    fn group(settings: &str) -> SubscriptionGroupConfig {
        crate::json::from_java(format!(r#"{{"groupName":"g",{settings}}}"#).as_bytes()).unwrap()
    }

    #[test]
    fn a_group_setting_out_of_range_is_refused_unless_the_group_has_it() {
        let exponential =
            |fields| format!(r#""groupRetryPolicy":{{"type":"EXPONENTIAL","exponentialRetryPolicy":{{{fields}}}}}"#);
        for (settings, expected) in [
            (r#""retryMaxTimes":-1"#, "retryMaxTimes of group g is -1, expected 0 or more"),
            (r#""consumeTimeoutMinute":0"#, "consumeTimeoutMinute of group g is 0, expected 1 or more"),
            (r#""brokerId":-1"#, "brokerId of group g is -1"),
            (r#""whichBrokerWhenConsumeSlowly":-1"#, "whichBrokerWhenConsumeSlowly of group g is -1"),
            (r#""groupRetryPolicy":{"customizedRetryPolicy":{"next":[5,-5]}}"#, "a retry delay of group g is -5"),
            (&exponential(r#""initial":-1"#), "the initial retry delay of group g is -1"),
            (&exponential(r#""max":60"#), "the maximum retry delay of group g is 60, expected 5000 or more"),
            (&exponential(r#""multiplier":0"#), "the multiplier of the retry delay of group g is 0"),
        ] {
            let invalid = group(settings);
            for current in [None, Some(&group(r#""retryMaxTimes":0"#))] {
                let error = check_group_update(current, &invalid).unwrap_err().to_string();
                assert!(error.starts_with(expected), "{error}");
            }
            assert!(check_group_update(Some(&invalid), &invalid).is_ok(), "{settings}");
        }
    }

    #[test]
    fn a_lite_attribute_that_would_mean_something_else_is_refused_unless_the_group_has_it() {
        for (name, value) in [("lite.sub.wildcard", "false"), ("lite.sub.wildcard", "no"), ("lite.bind.topic", "")] {
            let [stored, update] =
                ["", "+"].map(|sign| group(&format!(r#""attributes":{{"{sign}{name}":"{value}"}}"#)));
            assert!(check_group_update(None, &update).unwrap_err().to_string().contains(name));
            assert_eq!(check_group_update(Some(&stored), &update).unwrap(), stored.attributes);
        }
    }

    #[test]
    fn a_batch_queue_is_accepted_but_not_stored() {
        check(None, "+queue.type=BatchCQ,+message.type=NORMAL", Ok("message.type=NORMAL"));
        check(Some("message.type=NORMAL"), "+queue.type=BatchCQ", Ok("message.type=NORMAL"));
    }

    #[test]
    fn existing_topic_allows_only_changeable_attributes() {
        let current = Some("message.type=FIFO,queue.type=SimpleCQ");
        check(current, "+message.type=DELAY", Ok("message.type=DELAY,queue.type=SimpleCQ"));
        check(current, "-message.type", Ok("queue.type=SimpleCQ"));
        check(current, "-reserve.time", Err("1 attempt to delete a nonexistent key: reserve.time"));
        check(current, "+queue.type=SimpleCQ", Ok("message.type=FIFO,queue.type=SimpleCQ"));
        check(current, "-queue.type", Err("1 attempt to update an unchangeable attribute. key: queue.type"));
        check(
            current,
            "+cleanup.policy=DELETE",
            Err("1 attempt to update an unchangeable attribute. key: cleanup.policy"),
        );
        check(current, "+message.type=DELAY,-message.type", Err("1 alter duplication key. key: message.type"));
    }
}
