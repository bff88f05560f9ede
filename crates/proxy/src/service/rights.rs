//! The rights that each gRPC request needs. A method cannot be added to `grpc/methods.rs` without a rule here.
//!
//! Java's Proxy requires less for ChangeInvisibleDuration, an empty SyncLiteSubscription and a lite consumer's
//! heartbeat.

use mqcontainer_auth::{Action, Resource, Right};
use mqcontainer_protocol::properties::key;

use crate::api::settings::PubSub;
use crate::api::{self, ClientType, telemetry_command};

/// The access rule of a request message.
pub(crate) trait RequiredRights {
    /// The full protobuf name of the request type. The authentication and authorization whitelists identify a request
    /// by this name, as in Java.
    const NAME: &'static str;

    /// Returns the rights that the request needs. The user must have all of them. A missing topic or group counts as
    /// one with an empty name, so that leaving it out does not avoid a check. The exceptions are a missing group in
    /// NotifyClientTermination and the group in a heartbeat that is not a consumer's, because producers have none.
    fn rights(&self) -> Vec<Right<'_>>;
}

/// Implements `RequiredRights` for each listed request type, from an expression that yields the rights that it needs.
macro_rules! rules {
    ($($message:ident: |$request:ident| $rights:expr;)*) => {$(
        impl RequiredRights for api::$message {
            const NAME: &'static str = concat!("apache.rocketmq.v2.", stringify!($message));

            fn rights(&self) -> Vec<Right<'_>> {
                let $request = self;
                $rights.into_iter().collect()
            }
        }
    )*};
}

rules! {
    SendMessageRequest: |request| send_rights(&request.messages);
    EndTransactionRequest: |request| [publish_right(&request.topic)];
    RecallMessageRequest: |request| [publish_right(&request.topic)];
    QueryRouteRequest: |request| [publish_or_subscribe_right(&request.topic)];
    QueryAssignmentRequest: |request| consume_rights(&request.topic, &request.group);
    ReceiveMessageRequest: |request| consume_rights(polled_topic(request), &request.group);
    AckMessageRequest: |request| consume_rights(&request.topic, &request.group);
    ChangeInvisibleDurationRequest: |request| consume_rights(&request.topic, &request.group);
    ForwardMessageToDeadLetterQueueRequest: |request| consume_rights(&request.topic, &request.group);
    SyncLiteSubscriptionRequest: |request| consume_rights(&request.topic, &request.group);
    HeartbeatRequest: |request|
        is_consumer(request.client_type()).then(|| group_consume_right(name_or_empty(&request.group)));
    NotifyClientTerminationRequest: |request| non_empty(name_or_empty(&request.group)).map(group_consume_right);
    TelemetryCommand: |command| telemetry_rights(command);
}

/// Returns the right to consume a topic.
pub(crate) fn topic_consume_right(topic: &str) -> Right<'_> {
    Right::new(Resource::topic(topic), Action::Sub)
}

/// Returns the right to consume as a member of a group.
pub(crate) fn group_consume_right(group: &str) -> Right<'_> {
    Right::new(Resource::group(group), Action::Sub)
}

fn name_or_empty(resource: &Option<api::Resource>) -> &str {
    resource.as_ref().map_or("", |resource| &resource.name)
}

fn non_empty(name: &str) -> Option<&str> {
    Some(name).filter(|name| !name.is_empty())
}

fn polled_topic(request: &api::ReceiveMessageRequest) -> &Option<api::Resource> {
    request.message_queue.as_ref().map_or(&None, |queue| &queue.topic)
}

fn publish_right(topic: &Option<api::Resource>) -> Right<'_> {
    Right::publish(name_or_empty(topic))
}

fn send_rights(messages: &[api::Message]) -> Vec<Right<'_>> {
    // Only the first message's topic is checked, because the handler rejects a request with several topics.
    let Some(first) = messages.first() else { return Vec::new() };
    // The user also needs the right to publish to each light message queue (LMQ) that a message lists.
    let lmq_lists = messages.iter().filter_map(|message| message.user_properties.get(key::INNER_MULTI_DISPATCH));
    let mut rights: Vec<_> =
        lmq_lists.flat_map(|list| Right::publish_to_light_queues(name_or_empty(&first.topic), list)).collect();
    rights.sort_unstable();
    rights.dedup();
    rights.insert(0, publish_right(&first.topic));
    rights
}

/// Returns a right that a user has if it may either publish to the topic or subscribe to it.
fn publish_or_subscribe_right(topic: &Option<api::Resource>) -> Right<'_> {
    let Right { resource, actions } = publish_right(topic);
    Right::new(resource, actions | Action::Sub)
}

fn consume_rights<'a>(topic: &'a Option<api::Resource>, group: &'a Option<api::Resource>) -> [Right<'a>; 2] {
    [group_consume_right(name_or_empty(group)), topic_consume_right(name_or_empty(topic))]
}

fn is_consumer(kind: ClientType) -> bool {
    !matches!(kind, ClientType::Producer | ClientType::Unspecified)
}

/// Returns the rights for a command on the telemetry stream. Only the client's settings need any. Its other commands
/// are responses to requests that the Proxy sent to this same client.
fn telemetry_rights(command: &api::TelemetryCommand) -> Vec<Right<'_>> {
    let Some(telemetry_command::Command::Settings(settings)) = &command.command else { return Vec::new() };
    let mut rights: Vec<_> = match &settings.pub_sub {
        Some(PubSub::Publishing(publishing)) => {
            publishing.topics.iter().map(|topic| Right::publish(&topic.name)).collect()
        }
        Some(PubSub::Subscription(subscription)) => {
            let topics =
                subscription.subscriptions.iter().map(|entry| topic_consume_right(name_or_empty(&entry.topic)));
            topics.chain([group_consume_right(name_or_empty(&subscription.group))]).collect()
        }
        None => Vec::new(),
    };
    // Remove duplicates, because checking a right takes a scan of the user's policies.
    rights.sort_unstable();
    rights.dedup();
    rights
}
