//! Limits and timeouts of lite topics, the lightweight sub-topics of a parent topic (Java: `BrokerConfig`,
//! `MessageStoreConfig`). A field's comment names the configuration key that sets it.

use crate::values::Values;

/// Upper limit on a broker's lite topics, regardless of `maxLmqConsumeQueueNum`.
const TOPICS_MAX: usize = 1_000_000;

/// Limits and timeouts of lite topics.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lite {
    /// Maximum number of lite topics and light message queues together: `maxLmqConsumeQueueNum` if `enableLmqQuota` is
    /// set, and never more than one million.
    pub topics_max: usize,
    /// `maxLiteSubscriptionCount`: maximum number of lite topic subscriptions on the broker.
    pub subscriptions_max: usize,
    /// `liteSubscriptionCheckTimeoutMills`: time of inactivity after which a client loses its lite topic subscriptions.
    pub silence_millis: i64,
    /// `liteTtlCheckInterval`: interval between checks for expired lite topics.
    pub sweep_millis: i64,
    /// `minLiteTTl`: minimum time to live of a lite topic. A lite topic does not expire until this long after both its
    /// last message and the broker's start.
    pub life_millis_min: i64,
}

impl Lite {
    pub(super) fn from_values(values: &Values) -> Lite {
        let millis = |key| i64::try_from(values.duration(key).as_millis()).unwrap_or(i64::MAX);
        Lite {
            topics_max: match values.bool("enableLmqQuota") {
                true => TOPICS_MAX.min(values.number("maxLmqConsumeQueueNum")),
                false => TOPICS_MAX,
            },
            subscriptions_max: values.number("maxLiteSubscriptionCount"),
            silence_millis: millis("liteSubscriptionCheckTimeoutMills"),
            sweep_millis: millis("liteTtlCheckInterval"),
            life_millis_min: millis("minLiteTTl"),
        }
    }
}
