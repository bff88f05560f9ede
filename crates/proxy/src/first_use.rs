//! Configuration on first use, for `mqcontainer dev`. Unlike the other message types, lite and priority messages work
//! only if their topic has that type, and a lite consumer's group must be bound to the topic.

use std::sync::Arc;
use std::time::Duration;

use mqcontainer_protocol::body::group::SubscriptionGroupConfig;
use mqcontainer_protocol::body::topic::TopicConfig;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::headers::topic_admin::CreateTopicRequest;

use crate::access::Requester;
use crate::api::MessageType;
use crate::brokers::{command, command_with_body, decode_body};
use crate::metadata::{self, Group};
use crate::{Error, Shared};

/// Gives a normal topic the type `kind`, and keeps its other settings. It uses no cache, because a test may just have
/// deleted the topic and created it again.
pub(super) async fn set_topic_type(shared: &Shared, topic: &str, kind: MessageType) -> Result<(), Error> {
    let change = format!("+message.type={}", kind.as_str_name());
    for master in &shared.routes.topic(topic).await?.masters() {
        let response = shared.brokers.request(&Requester::Proxy, master, metadata::topic_config_request(topic)).await?;
        let config: TopicConfig = decode_body(response)?;
        if config.attributes.get("message.type").is_some_and(|current| current != "NORMAL") {
            continue;
        }
        let header = CreateTopicRequest {
            topic,
            read_queue_nums: config.read_queue_nums,
            write_queue_nums: config.write_queue_nums,
            perm: config.perm,
            topic_filter_type: config.topic_filter_type.name(),
            topic_sys_flag: Some(config.topic_sys_flag),
            order: config.order,
            attributes: Some(&change),
            ..CreateTopicRequest::default()
        };
        let update = command(request::UPDATE_AND_CREATE_TOPIC, |ext| header.encode(ext));
        shared.brokers.request(&Requester::Proxy, master, update).await?;
    }
    Ok(())
}

/// Binds a group that has no parent topic to `topic`, and returns the group's new configuration.
pub(super) async fn bind_lite_group(shared: &Shared, group: Arc<Group>, topic: &str) -> Result<Arc<Group>, Error> {
    set_topic_type(shared, topic, MessageType::Lite).await?;
    if group.lite_parent().is_some() {
        return Ok(group);
    }
    let attributes = [("+lite.bind.topic".to_owned(), topic.to_owned())].into();
    let config = SubscriptionGroupConfig { attributes, ..group.config.clone() };
    let route = shared.routes.topic(topic).await?;
    for master in &route.masters() {
        let update = command_with_body(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &config);
        shared.brokers.request(&Requester::Proxy, master, update).await?;
    }
    metadata::group(shared, &Requester::Proxy, &config.group_name, Some(&route), Duration::ZERO).await
}
