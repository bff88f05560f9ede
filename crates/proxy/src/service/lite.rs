//! The SyncLiteSubscription call, with which a consumer changes the lite topics that it subscribes to. A lite topic is
//! a lightweight queue under a parent topic. Every broker of the parent topic stores all of the subscriptions.
//!
//! A session is the Proxy's state for one gRPC client, and its profile lists the client's group and topics.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use mqcontainer_protocol::body::lite::{LiteAction, LiteSubscription, LiteSubscriptions, OffsetKind, OffsetOption};
use mqcontainer_protocol::codes::request;

use super::rights::{group_consume_right, topic_consume_right};
use super::{required_group, required_topic};
use crate::access::Requester;
use crate::api::{self, Code, LiteSubscriptionAction as Action, offset_option::OffsetType};
use crate::brokers::{RESPONSE_TIMEOUT, SHORT_TIMEOUT, command_with_body};
use crate::error::require;
use crate::grpc::Caller;
use crate::metadata::{self, Group};
use crate::routes::CACHE_MAX_AGE;
use crate::session::{ClientProfile, Session};
use crate::{Error, Shared, message};

/// The number of lite topics by which a client may exceed its quota, as in Java. The client enforces the quota itself,
/// but may overshoot when several of its threads subscribe at once.
const QUOTA_SLACK: usize = 300;

pub(crate) async fn sync_lite_subscription(
    caller: &Caller,
    request: &api::SyncLiteSubscriptionRequest,
) -> Result<api::SyncLiteSubscriptionResponse, Error> {
    let (shared, topic, group_name) =
        (caller.shared(), required_topic(&request.topic)?, required_group(&request.group)?);
    let unknown_action_error =
        |error| Error::refused(Code::BadRequest, error).with_prefix("unknown LiteSubscriptionAction: UNRECOGNIZED");
    let action = match Action::try_from(request.action).map_err(unknown_action_error)? {
        Action::PartialAdd => LiteAction::PartialAdd,
        Action::PartialRemove => LiteAction::PartialRemove,
        Action::CompleteAdd => LiteAction::CompleteAdd,
        Action::CompleteRemove => LiteAction::CompleteRemove,
    };
    request.lite_topic_set.iter().try_for_each(|name| message::check_lite_topic(name, &shared.options))?;
    let route = shared.routes.topic(topic).await?;
    let group = metadata::group(shared, &caller.requester, group_name, Some(&route), CACHE_MAX_AGE).await?;
    check_parent_topic(&group, topic)?;
    let (count, quota) = (request.lite_topic_set.len(), group.lite_quota().unsigned_abs() as usize);
    require!(
        count <= quota + QUOTA_SLACK,
        LiteSubscriptionQuotaExceeded,
        "lite subscription quota exceeded: {quota}; the client asks for {count} lite topics, see lite.sub.client.quota of {group_name}"
    );
    let session = caller.session()?;
    let change = LiteSubscription {
        action,
        client_id: session.broker_client_id().to_owned(),
        group: group_name.to_owned(),
        topic: topic.to_owned(),
        lite_topic_set: request.lite_topic_set.clone(),
        offset_option: request.offset_option.and_then(|option| option.offset_type).map(offset_option),
        version: request.version(),
    };
    send_to_brokers(shared, &caller.requester, &session, change).await?;
    Ok(api::SyncLiteSubscriptionResponse::default())
}

/// Removes the subscriptions of a departing client, if it is a lite consumer.
pub(super) async fn unsubscribe(caller: &Caller, session: &Arc<Session>) {
    let ClientProfile { group: Some(group), is_lite: true, mut topics } = session.profile() else { return };
    let Some(parent) = topics.pop() else { return };
    let client = session.broker_client_id();
    let requester =
        caller.requester.with_required_rights([group_consume_right(&group), topic_consume_right(&parent.topic)]);
    let change = LiteSubscription {
        action: LiteAction::CompleteRemove,
        client_id: client.to_owned(),
        group,
        topic: parent.topic,
        ..LiteSubscription::default()
    };
    if let Err(error) = send_to_brokers(caller.shared(), &requester, session, change).await {
        tracing::debug!(client, %error, "cannot remove the client's lite subscriptions; they remain until they expire");
    }
}

/// Fails unless `topic` is the parent topic to which the consumer group is bound.
pub(super) fn check_parent_topic(group: &Group, topic: &str) -> Result<(), Error> {
    let (name, parent) = (&group.config.group_name, group.lite_parent());
    require!(
        parent == Some(topic),
        IllegalTopic,
        "lite group {name} is expected to bind topic {}, but actual is {topic}; see lite.bind.topic of the group",
        parent.unwrap_or("null")
    );
    Ok(())
}

/// Sends the change to every readable broker of the parent topic, even if some fail. Returns the first error.
async fn send_to_brokers(
    shared: &Shared,
    requester: &Requester,
    session: &Arc<Session>,
    change: LiteSubscription,
) -> Result<(), Error> {
    let route = shared.routes.topic(&change.topic).await?;
    // Clients repeat their subscriptions periodically, which updates a broker that has missed a change. They do not
    // repeat a start offset, so every broker must confirm that.
    let grace_period = if change.offset_option.is_some() { Duration::MAX } else { SHORT_TIMEOUT };
    let command =
        command_with_body(request::LITE_SUBSCRIPTION_CTL, &LiteSubscriptions { subscription_set: vec![change] });
    let calls: Vec<_> = route
        .readable_brokers()
        .map(|broker_queues| session.call(shared, requester, &broker_queues.master, command.clone(), RESPONSE_TIMEOUT))
        .collect();
    await_responsive(calls, grace_period).await
}

/// Runs `calls` concurrently, and returns the first error. Once one has succeeded, it gives up on the rest if none of
/// them finishes within `grace_period`.
async fn await_responsive<T>(
    calls: Vec<impl Future<Output = Result<T, Error>>>,
    grace_period: Duration,
) -> Result<(), Error> {
    let mut calls: FuturesUnordered<_> = calls.into_iter().collect();
    let mut outcome = Ok(());
    let mut max_wait = Duration::MAX;
    while let Ok(Some(result)) = tokio::time::timeout(max_wait, calls.next()).await {
        if result.is_ok() {
            max_wait = grace_period;
        }
        outcome = outcome.and(result.map(drop));
    }
    outcome
}

fn offset_option(requested: OffsetType) -> OffsetOption {
    let (kind, value) = match requested {
        OffsetType::Policy(policy) => (OffsetKind::Policy, policy.into()),
        OffsetType::Offset(offset) => (OffsetKind::Offset, offset),
        OffsetType::TailN(count) => (OffsetKind::TailN, count),
        OffsetType::Timestamp(time) => (OffsetKind::Timestamp, time),
    };
    OffsetOption { kind, value }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn respond_after(seconds: u64, succeeds: bool) -> Result<(), Error> {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        if succeeds { Ok(()) } else { Err(Error::NoRoute("t".to_owned())) }
    }

    #[tokio::test(start_paused = true)]
    async fn a_hung_broker_is_left_behind_only_after_another_has_confirmed() {
        let failing_after = |seconds| vec![respond_after(seconds, false), respond_after(0, true)];
        assert!(await_responsive(failing_after(30), SHORT_TIMEOUT).await.is_ok());
        assert!(await_responsive(failing_after(1), SHORT_TIMEOUT).await.is_err());
        assert!(await_responsive(failing_after(30), Duration::MAX).await.is_err());
        assert!(await_responsive(vec![respond_after(30, false)], SHORT_TIMEOUT).await.is_err());
    }
}
