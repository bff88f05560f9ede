//! Client settings negotiation. A producer receives the Proxy's settings, and a consumer receives those of its group.
//!
//! A lite consumer subscribes to lite topics, which are lightweight queues under one parent topic.

use std::time::Duration;

use mqcontainer_protocol::body::group::GroupRetryPolicyType;

use super::{checked_topic, filter, lite, required_group, required_topic};
use crate::access::Requester;
use crate::api::retry_policy::Strategy;
use crate::api::settings::PubSub;
use crate::api::{
    self, ClientType, Code, CustomizedBackoff, ExponentialBackoff, Metric, Publishing, RetryPolicy, Settings,
    Subscription,
};
use crate::error::require;
use crate::metadata::{self, Group};
use crate::session::ClientProfile;
use crate::{Error, Shared, first_use};

/// The delays between delivery attempts for a group that configures none.
const DEFAULT_RETRY_SECONDS: [i64; 18] =
    [1, 5, 10, 30, 60, 120, 180, 240, 300, 360, 420, 480, 540, 600, 1_200, 1_800, 3_600, 7_200];

/// The maximum encoded size of one client's settings. The limit is low because decoded settings take many times as
/// much memory.
const SETTINGS_BYTES_MAX: usize = 128 * 1024;

/// Completes the `settings` that a client has sent with the values that the server decides, such as the retry policy.
/// Returns the group and topics that the client has declared.
pub(super) async fn complete_settings(
    shared: &Shared,
    requester: &Requester,
    settings: &mut Settings,
) -> Result<ClientProfile, Error> {
    require!(
        prost::Message::encoded_len(settings) <= SETTINGS_BYTES_MAX,
        PayloadTooLarge,
        "settings have at most {SETTINGS_BYTES_MAX} bytes"
    );
    let is_lite = matches!(settings.client_type(), ClientType::LitePushConsumer | ClientType::LiteSimpleConsumer);
    let (profile, policy) = match &mut settings.pub_sub {
        Some(PubSub::Publishing(publishing)) => complete_producer_settings(shared, publishing)?,
        Some(PubSub::Subscription(subscription)) => {
            complete_consumer_settings(shared, requester, subscription, is_lite).await?
        }
        None => {
            let reason = "there is no publishing or subscription data in settings; a client must send one of them";
            return Err(Error::refused(Code::UnrecognizedClientType, reason));
        }
    };
    settings.backoff_policy = Some(policy);
    // Some clients fail if the metric settings are missing.
    settings.metric = Some(Metric { on: false, endpoints: None });
    Ok(profile)
}

fn complete_producer_settings(
    shared: &Shared,
    publishing: &mut Publishing,
) -> Result<(ClientProfile, RetryPolicy), Error> {
    let options = &shared.options;
    let body_bytes_max = options.body_bytes;
    publishing.max_body_size = i32::try_from(body_bytes_max).unwrap_or(i32::MAX);
    // A client's own check names no remedy, and keeps failing until it next fetches the route. The Proxy checks instead.
    publishing.validate_message_type = false;
    let topics =
        publishing.topics.iter().map(|topic| filter::to_subscription(checked_topic(topic)?, None, shared.wall_now()));
    let profile = ClientProfile { group: None, is_lite: false, topics: topics.collect::<Result<_, _>>()? };
    let backoff = ExponentialBackoff {
        initial: Some(options.backoff_initial.into()),
        max: Some(options.backoff_max.into()),
        multiplier: options.backoff_multiplier.into(),
    };
    Ok((
        profile,
        RetryPolicy { max_attempts: options.send_attempts, strategy: Some(Strategy::ExponentialBackoff(backoff)) },
    ))
}

async fn complete_consumer_settings(
    shared: &Shared,
    requester: &Requester,
    subscription: &mut Subscription,
    is_lite: bool,
) -> Result<(ClientProfile, RetryPolicy), Error> {
    let (options, group_name) = (&shared.options, required_group(&subscription.group)?.to_owned());
    let mut topics = Vec::new();
    for entry in &subscription.subscriptions {
        // An invalid filter is skipped here and rejected only when it is used. If the Proxy rejected the client's
        // settings instead, some clients would wait forever for the server's settings.
        topics.extend(
            filter::to_subscription(required_topic(&entry.topic)?, entry.expression.as_ref(), shared.wall_now()).ok(),
        );
        filter::yield_after_long_expression(entry.expression.as_ref()).await;
    }
    let route = match topics.first() {
        Some(first) => shared.routes.topic(&first.topic).await.ok(),
        None => None,
    };
    // A maximum cache age of zero fetches the group's current settings. A client decides only once whether it consumes
    // in order, so it would never recover from an outdated `fifo` value.
    let mut group = metadata::group(shared, requester, &group_name, route.as_deref(), Duration::ZERO).await?;
    if let Some(parent) = topics.first().filter(|_| is_lite && options.configures_on_first_use) {
        group = Box::pin(first_use::bind_lite_group(shared, group, &parent.topic)).await?;
    }
    require!(
        is_lite == group.lite_parent().is_some(),
        IllegalConsumerGroup,
        "{} LITE mode: {group_name}; groups with lite.bind.topic are for lite consumers, and only those",
        if is_lite { "regular group cannot use" } else { "lite group must use" }
    );
    if is_lite {
        topics.iter().try_for_each(|topic_subscription| lite::check_parent_topic(&group, &topic_subscription.topic))?;
    }
    subscription.fifo = Some(group.config.consume_message_orderly);
    subscription.receive_batch_size = Some(options.batch_size);
    subscription.long_polling_timeout = Some(options.poll_max.into());
    subscription.lite_subscription_quota = Some(group.lite_quota());
    let lite_topic_name_bytes_max = options.lite_topic_bytes;
    subscription.max_lite_topic_size = i32::try_from(lite_topic_name_bytes_max).ok();
    Ok((ClientProfile { group: Some(group_name), is_lite, topics }, retry_policy(&group)))
}

fn retry_policy(group: &Group) -> RetryPolicy {
    let (policy, from_millis) = (group.config.group_retry_policy.clone(), api::Duration::from_millis);
    let strategy = match policy.kind {
        GroupRetryPolicyType::Exponential => {
            let configured = policy.exponential_retry_policy.unwrap_or_default();
            Strategy::ExponentialBackoff(ExponentialBackoff {
                initial: Some(from_millis(configured.initial)),
                max: Some(from_millis(configured.max)),
                multiplier: configured.multiplier as f32,
            })
        }
        GroupRetryPolicyType::Customized => {
            let configured =
                policy.customized_retry_policy.map(|configured| configured.next).filter(|next| !next.is_empty());
            let delays = configured.unwrap_or_else(|| DEFAULT_RETRY_SECONDS.map(|seconds| seconds * 1_000).into());
            Strategy::CustomizedBackoff(CustomizedBackoff { next: delays.into_iter().map(from_millis).collect() })
        }
    };
    RetryPolicy { max_attempts: group.max_attempts(), strategy: Some(strategy) }
}
