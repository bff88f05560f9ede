//! Validation of a gRPC producer's message, and its conversion to the form that a broker stores.

use bytes::Bytes;
use mqcontainer_config::{DelayLevels, Proxy as Options};
use mqcontainer_protocol::ids::{Millis, millis};
use mqcontainer_protocol::properties::{self, key};
use mqcontainer_protocol::sys_flag;

use super::{TypeDetector, is_reserved};
use crate::Error;
use crate::api::{Code, Encoding, Message, MessageType, SystemProperties, Timestamp};
use crate::error::{known_enum, require};

/// A message that has passed all checks that need no broker.
pub(crate) struct ValidatedMessage<'a> {
    pub id: &'a str,
    pub kind: MessageType,
    /// The message group or lite topic, if any. Messages with the same key go to the same queue.
    pub order_key: Option<&'a str>,
    pub born_timestamp: Millis,
    pub sys_flag: i32,
    pub properties: String,
    pub body: &'a Bytes,
}

impl<'a> ValidatedMessage<'a> {
    pub fn validate(
        message: &'a Message,
        topic: &str,
        options: &Options,
        now: Millis,
    ) -> Result<ValidatedMessage<'a>, Error> {
        let (length, body_bytes_max) = (message.body.len(), options.body_bytes);
        require!(
            length > 0 || !options.refuses_empty_body,
            MessageBodyEmpty,
            "message body cannot be empty; see enableMessageBodyEmptyCheck"
        );
        require!(
            length <= body_bytes_max,
            MessageBodyTooLarge,
            "message body cannot exceed the max {body_bytes_max}; it has {length} bytes, above maxMessageSize"
        );
        let system = message.system_properties.as_ref().filter(|system| !system.message_id.trim().is_empty());
        let missing_id_error =
            || Error::refused(Code::IllegalMessageId, "message id cannot be empty; the producer must set one");
        let system = system.ok_or_else(missing_id_error)?;
        require!(has_no_control_chars(&system.message_id), IllegalMessageId, "the message id has a control character");
        check_tag_keys_and_user_properties(message, system, options)?;
        check_system_properties(system, options, now)?;
        let born_timestamp = system.born_timestamp.map_or(now, Timestamp::millis);
        let mut builder = build_properties(message, system, topic, born_timestamp);
        if let (Some(levels), Some(due)) = (&options.delay_levels, system.delivery_timestamp) {
            let level = delay_level_for(levels, due.millis().since(now))?;
            builder.add(key::DELAY_TIME_LEVEL, &level.to_string());
        }
        let (kind, properties) = (builder.type_detector.message_type(), builder.text);
        let (length, limit) = (properties.len(), properties::LENGTH_MAX);
        require!(
            length <= limit,
            MessagePropertiesTooLarge,
            "the message properties total {length} bytes, but a record allows at most {limit}"
        );
        let compressed_flag = if system.body_encoding() == Encoding::Gzip { sys_flag::COMPRESSED } else { 0 };
        let transaction_flag = if kind == MessageType::Transaction { sys_flag::TRANSACTION_PREPARED } else { 0 };
        let order_key = [system.message_group(), system.lite_topic()].into_iter().find(|key| !key.is_empty());
        Ok(ValidatedMessage {
            id: &system.message_id,
            kind,
            order_key,
            born_timestamp,
            sys_flag: compressed_flag | transaction_flag,
            properties,
            body: &message.body,
        })
    }
}

/// Validates the name of a lite topic, a lightweight queue under a parent topic (RocketMQ's LiteTopic).
pub(crate) fn check_lite_topic(name: &str, options: &Options) -> Result<(), Error> {
    let name_bytes_max = options.lite_topic_bytes;
    require!(!name.trim().is_empty(), IllegalLiteTopic, "lite topic {BLANK_ERROR}; it is {name:?}");
    require!(
        name.len() <= name_bytes_max,
        IllegalLiteTopic,
        "lite topic exceed the max size {name_bytes_max}; see maxLiteTopicSize"
    );
    require!(
        name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte)),
        IllegalLiteTopic,
        "lite topic can only contain alphanumeric characters, hyphens(-), and underscores(_); it is {name:?}"
    );
    Ok(())
}

/// Returns the shortest delay level that does not deliver a message before `delay_millis` have passed.
fn delay_level_for(levels: &DelayLevels, delay_millis: i64) -> Result<usize, Error> {
    let long_enough = levels.0.iter().map(|time| millis(*time)).zip(1..).filter(|(time, _)| *time >= delay_millis);
    let reason = || {
        format!(
            "the delay of {delay_millis} ms is above the longest level of messageDelayLevel, and useDelayLevel is on"
        )
    };
    long_enough.min().map(|(_, level)| level).ok_or_else(|| Error::Refused(Code::IllegalDeliveryTime, reason()))
}

const BLANK_ERROR: &str = "cannot be the char sequence of whitespace";
const CONTROL_CHAR_ERROR: &str = "cannot contain control character";

/// Returns whether `text` is free of control characters, which serve as separators in stored properties.
fn has_no_control_chars(text: &str) -> bool {
    // `fold` has no early exit, which lets the compiler vectorize the loop.
    let is_printable_ascii = text.bytes().fold(true, |all, byte| all & matches!(byte, b' '..=b'~'));
    is_printable_ascii || !text.chars().any(char::is_control)
}

/// Returns whether `text` is non-empty but contains only whitespace.
fn is_only_whitespace(text: &str) -> bool {
    !text.is_empty() && text.trim().is_empty()
}

fn check_tag_keys_and_user_properties(
    message: &Message,
    system: &SystemProperties,
    options: &Options,
) -> Result<(), Error> {
    let (count, count_max) = (message.user_properties.len(), options.property_count);
    require!(
        count <= count_max,
        MessagePropertiesTooLarge,
        "too many user properties, max is {count_max}; there are {count}, above userPropertyMaxNum"
    );
    let tag = system.tag();
    require!(!is_only_whitespace(tag), IllegalMessageTag, "tag {BLANK_ERROR}; it is {tag:?}");
    require!(!tag.contains('|'), IllegalMessageTag, "tag cannot contain '|'; it is {tag:?}");
    require!(has_no_control_chars(tag), IllegalMessageTag, "tag {CONTROL_CHAR_ERROR}; it is {tag:?}");
    let mut bytes = tag.len();
    for (name, value) in &message.user_properties {
        require!(
            !is_reserved(name),
            IllegalMessagePropertyKey,
            "property is used by system: {name}; choose another name"
        );
        require!(
            has_no_control_chars(name),
            IllegalMessagePropertyKey,
            "the key of property {CONTROL_CHAR_ERROR}; it is {name:?}"
        );
        require!(
            has_no_control_chars(value),
            IllegalMessagePropertyKey,
            "the value of property {CONTROL_CHAR_ERROR}; its key is {name:?}"
        );
        bytes += name.len() + value.len();
    }
    for key in &system.keys {
        require!(!is_only_whitespace(key), IllegalMessageKey, "key {BLANK_ERROR}; it is {key:?}");
        require!(has_no_control_chars(key), IllegalMessageKey, "key {CONTROL_CHAR_ERROR}; it is {key:?}");
        bytes += key.len();
    }
    // `property_bytes` is the maximum total size of the user properties, the tag and the keys.
    let limit = options.property_bytes;
    require!(
        bytes <= limit,
        MessagePropertiesTooLarge,
        "the total size of user property is too large, max is {limit}; properties, tag and keys have {bytes} bytes, \
         above maxUserPropertySize"
    );
    Ok(())
}

fn check_system_properties(system: &SystemProperties, options: &Options, now: Millis) -> Result<(), Error> {
    known_enum::<Encoding>("the body encoding", system.body_encoding, Code::BadRequest)?;
    let kind: MessageType = known_enum("the message type", system.message_type, Code::BadRequest)?;
    require!(
        kind != MessageType::Delay || system.delivery_timestamp.is_some(),
        IllegalDeliveryTime,
        "a message of type DELAY needs a delivery timestamp"
    );
    let (group, limit) = (system.message_group(), options.message_group_bytes);
    require!(!is_only_whitespace(group), IllegalMessageGroup, "message group {BLANK_ERROR}; it is {group:?}");
    require!(
        limit == 0 || group.len() < limit,
        IllegalMessageGroup,
        "message group exceed the max size {limit}; it must have fewer bytes than maxMessageGroupSize"
    );
    require!(has_no_control_chars(group), IllegalMessageGroup, "message group {CONTROL_CHAR_ERROR}; it is {group:?}");
    if !system.lite_topic().is_empty() {
        check_lite_topic(system.lite_topic(), options)?;
    }
    let (delay, limit) =
        (system.delivery_timestamp.map_or(0, |time| time.millis().since(now)), millis(options.delay_max));
    require!(
        limit == 0 || delay <= limit,
        IllegalDeliveryTime,
        "the max delay time of message is too large, max is {limit}; it is {delay} ms, above maxDelayTimeMills"
    );
    // `recovery_max` limits how long a producer may ask the broker to wait before it checks an unresolved transaction.
    let (wait, limit) = (
        system.orphaned_transaction_recovery_duration.map_or(0, |time| time.seconds),
        millis(options.recovery_max) / 1_000,
    );
    require!(wait >= 0, BadRequest, "the transaction recovery time cannot be negative; it is {wait} s");
    require!(
        limit == 0 || wait <= limit,
        BadRequest,
        "the max transaction recovery time of message is too large, max is {limit}; it is {wait} s, above \
         maxTransactionRecoverySecond"
    );
    require!(
        system.priority() >= 0,
        BadRequest,
        "The priority must be greater than or equal to 0; it is {}",
        system.priority()
    );
    require!(
        has_no_control_chars(&system.born_host) && has_no_control_chars(system.trace_context()),
        BadRequest,
        "the born host or the trace context has a control character"
    );
    Ok(())
}

/// Builds the encoded properties of a message, and detects the message type from them.
struct PropertiesBuilder {
    text: String,
    type_detector: TypeDetector,
}

impl PropertiesBuilder {
    fn add(&mut self, name: &str, value: &str) {
        properties::append(&mut self.text, name, value);
        self.type_detector.observe(name, value);
    }
}

fn build_properties(
    message: &Message,
    system: &SystemProperties,
    topic: &str,
    born_timestamp: Millis,
) -> PropertiesBuilder {
    let is_transaction = system.message_type() == MessageType::Transaction;
    let check_back_delay = system.orphaned_transaction_recovery_duration.filter(|_| is_transaction);
    let texts = [
        (key::UNIQ_KEY, system.message_id.as_str()),
        (key::TAGS, system.tag()),
        (key::KEYS, &system.keys.join(" ")),
        // gRPC producers have no group. The topic serves as the group, so any producer of the topic can receive a
        // transaction check-back.
        (key::PRODUCER_GROUP, topic),
        (key::TRANSACTION_PREPARED, if is_transaction { "true" } else { "" }),
        (key::SHARDING_KEY, system.message_group()),
        (key::LITE_TOPIC, system.lite_topic()),
        (key::TRACE_CONTEXT, system.trace_context()),
        (key::BORN_HOST, &system.born_host),
    ];
    let numbers = [
        (key::BORN_TIMESTAMP, Some(born_timestamp.0)),
        (key::RECONSUME_TIME, Some(system.delivery_attempt().into())),
        (key::TIMER_DELIVER_MS, system.delivery_timestamp.map(|time| time.millis().0)),
        (key::CHECK_IMMUNITY_TIME_IN_SECONDS, check_back_delay.map(|time| time.seconds)),
        (key::PRIORITY, system.priority.map(i64::from)),
    ];
    let mut builder = PropertiesBuilder { text: String::with_capacity(256), type_detector: TypeDetector::default() };
    for (name, text) in texts.into_iter().filter(|(_, text)| !text.is_empty()) {
        builder.add(name, text);
    }
    for (name, number) in numbers.into_iter().filter_map(|(name, number)| Some((name, number?))) {
        builder.add(name, itoa::Buffer::new().format(number));
    }
    let system_properties_end = builder.text.len();
    for (name, value) in &message.user_properties {
        // Skip a user property that would override a system property added above. Validation does not prevent this,
        // because it rejects only reserved names, and some of those system properties are not reserved.
        if properties::get(&builder.text[..system_properties_end], name).is_none() {
            builder.add(name, value);
        }
    }
    builder
}
