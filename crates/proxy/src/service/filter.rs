//! Conversion of a consumer's filter expression to a broker subscription.

use mqcontainer_env::let_others_run;
use mqcontainer_protocol::body::heartbeat::SubscriptionData;
use mqcontainer_protocol::filter::FilterError;
use mqcontainer_protocol::ids::Millis;
use mqcontainer_protocol::java_hash::string_hash;
use mqcontainer_protocol::properties::key;
use mqcontainer_protocol::record::RecordView;
use mqcontainer_protocol::{filter, sql92};

use crate::Error;
use crate::api::{Code, FilterExpression, FilterType};
use crate::error::{known_enum, require};

/// A gRPC call yields to other tasks after it has parsed a filter expression longer than this.
const SHORT_EXPRESSION_BYTES: usize = 1024;

/// Yields to other tasks if the expression is long. Call it after [`to_subscription`], because one connection may send
/// many long expressions at once, and parsing them would delay other tasks.
pub(super) async fn yield_after_long_expression(filter: Option<&FilterExpression>) {
    if filter.is_some_and(|filter| filter.expression.len() > SHORT_EXPRESSION_BYTES) {
        let_others_run().await;
    }
}

pub(super) fn to_subscription(
    topic: &str,
    filter: Option<&FilterExpression>,
    now: Millis,
) -> Result<SubscriptionData, Error> {
    let (kind, text) = filter.map_or((i32::from(FilterType::Tag), ""), |filter| (filter.r#type, &filter.expression));
    let kind: FilterType = known_enum("the filter type", kind, Code::IllegalFilterExpression)?;
    require!(
        text.len() <= sql92::LENGTH_MAX,
        IllegalFilterExpression,
        "a filter has at most {} bytes",
        sql92::LENGTH_MAX
    );
    let mut subscription = SubscriptionData {
        topic: topic.to_owned(),
        sub_string: text.to_owned(),
        sub_version: now.0,
        ..SubscriptionData::default()
    };
    if kind == FilterType::Sql {
        require!(!text.is_empty(), IllegalFilterExpression, "Expression can't be null! SQL92; the filter is empty");
        // With Java's Proxy, it is the broker that rejects an invalid expression. The error here starts with the same
        // text as a Java broker's, so that clients see the same message.
        sql92::Filter::parse(text)
            .map_err(|error| illegal_filter(&error).with_prefix("parse the consumer's subscription failed"))?;
        subscription.expression_type = "SQL92".to_owned();
    } else if filter::tag_codes(text).map_err(illegal_tags)?.is_none() {
        // The expression matches all messages.
        subscription.sub_string = "*".to_owned();
    } else {
        for tag in text.split("||").map(str::trim).filter(|tag| !tag.is_empty()) {
            subscription.code_set.insert(string_hash(tag));
            subscription.tags_set.insert(tag.to_owned());
        }
    }
    Ok(subscription)
}

fn illegal_filter(reason: &impl ToString) -> Error {
    Error::Refused(Code::IllegalFilterExpression, reason.to_string())
}

fn illegal_tags(error: FilterError) -> Error {
    match error {
        FilterError::Empty(_) => illegal_filter(&error).with_prefix("subString split error"),
        FilterError::TooMany(_) => illegal_filter(&error),
    }
}

/// Returns whether the record's tag matches the subscription. The Proxy checks this because brokers compare only tag
/// hashes.
pub(super) fn matches_tags(subscription: &SubscriptionData, record: &RecordView<'_>) -> bool {
    subscription.tags_set.is_empty()
        || record.property(key::TAGS).is_some_and(|tag| subscription.tags_set.contains(tag))
}
