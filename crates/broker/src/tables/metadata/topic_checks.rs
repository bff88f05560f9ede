//! Checks of a topic that an operator or a slave wants to add to the topic table or change.

use mqcontainer_protocol::body::topic::TopicConfig;
use mqcontainer_protocol::metadata_rules::QUEUES_MAX;
use mqcontainer_protocol::sys_flag::perm;
use mqcontainer_protocol::topic_name;

use super::Metadata;
use crate::basics::context::BrokerContext;
use crate::basics::error::Error;

/// Checks a topic's name, queue counts and permissions.
pub(crate) fn check_topic_settings(
    metadata: &Metadata,
    context: &BrokerContext,
    topic: &TopicConfig,
) -> Result<(), Error> {
    let name = topic.topic_name.as_str();
    topic_name::check_topic(name).map_err(|error| Error::TopicIllegal { reason: error.to_string() })?;
    check_not_system_topic(metadata, name)?;
    metadata.check_not_being_deleted(context, name)?;
    for (field, queues) in [("readQueueNums", topic.read_queue_nums), ("writeQueueNums", topic.write_queue_nums)] {
        if !(0..=QUEUES_MAX).contains(&queues) {
            return Err(Error::InvalidParameter {
                reason: format!("{field} of topic {name} is {queues}, expected 0 to {QUEUES_MAX}"),
            });
        }
    }
    if !perm::is_valid(topic.perm) {
        let reason = format!("perm of topic {name} is {}, expected a sum of 4 read, 2 write, 1 inherit", topic.perm);
        return Err(Error::InvalidParameter { reason });
    }
    Ok(())
}

pub(crate) fn check_not_system_topic(metadata: &Metadata, topic: &str) -> Result<(), Error> {
    if metadata.is_system_topic(topic) {
        return Err(Error::InvalidParameter { reason: format!("The topic[{topic}] is conflict with system topic.") });
    }
    Ok(())
}
