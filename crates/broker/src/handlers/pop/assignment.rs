//! Server-side load balancing: QUERY_ASSIGNMENT (400), SET_MESSAGE_REQUEST_MODE (401) (Java:
//! `QueryAssignmentProcessor`).
//!
//! ```text
//! group members and request mode --> AssignmentPlan ----+--> the client's queues on all brokers
//! topic route, from a NameServer -----------------------'
//! ```

use mqcontainer_protocol::body::assignment::{MessageRequestMode, QueryAssignmentRequest, SetMessageRequestMode};
use mqcontainer_protocol::body::heartbeat::MessageModel;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::topic_name;

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::basics::request::{decode_body, ok};
use crate::features::pop::assignment::{AllocationRule, AssignmentPlan, Strategy};
use crate::features::responses::GatedResponse;
use crate::tables::clients::Clients;
use crate::tables::metadata::Metadata;
use crate::tables::metadata::persistence::MetadataFile;
use crate::tables::metadata::request_modes::{MODES_MAX, RequestMode};

/// Handles QUERY_ASSIGNMENT.
pub(crate) fn query_assignment(
    clients: &Clients,
    metadata: &Metadata,
    context: &BrokerContext,
    command: &Command,
) -> Result<AssignmentPlan, Error> {
    let (query, options): (QueryAssignmentRequest, _) = (decode_body(command)?, &context.config.pop);
    let (mode, share_queue_num) = match metadata.groups.request_modes().get(&query.consumer_group, &query.topic) {
        Some(configured) => (configured.mode, configured.share),
        // `is_default_mode` means that `defaultMessageRequestMode` is POP. `default_sharing` is the value of
        // `defaultPopShareQueueNum`.
        None if options.is_default_mode && !topic_name::is_retry(&query.topic) => {
            (MessageRequestMode::Pop, options.default_sharing)
        }
        None => (MessageRequestMode::Pull, 0),
    };
    // `balances_load` is `serverLoadBalancerEnable`.
    let rule = match query.message_model == MessageModel::Broadcasting || !options.balances_load {
        true => AllocationRule::EveryQueue,
        false => clustering_rule(
            clients,
            &query,
            (mode == MessageRequestMode::Pop).then(|| usize::try_from(share_queue_num).unwrap_or(0)),
        ),
    };
    Ok(AssignmentPlan { topic: query.topic, mode, rule })
}

/// Returns the allocation rule for a clustering consumer. `share_queue_num` is the number of other members whose queues
/// a POP client also reads, where 0 means all. It is `None` for a client in pull mode.
fn clustering_rule(
    clients: &Clients,
    query: &QueryAssignmentRequest,
    share_queue_num: Option<usize>,
) -> AllocationRule {
    let strategy = match &*query.strategy_name {
        "AVG" => Strategy::Average,
        "AVG_BY_CIRCLE" => Strategy::AverageByCircle,
        _ => return AllocationRule::KeepCurrent,
    };
    let Some(group) = clients.consumers.get(&query.consumer_group) else { return AllocationRule::KeepCurrent };
    let member_count = group.client_ids.distinct_count();
    if share_queue_num.is_some_and(|neighbours| neighbours == 0 || neighbours + 1 >= member_count) {
        return AllocationRule::EveryBroker;
    }
    let member_index = group.client_ids.index_of(&query.client_id);
    member_index.map_or(AllocationRule::NoQueues, |member_index| AllocationRule::Subset {
        strategy,
        member_index,
        member_count,
        neighbours: share_queue_num.unwrap_or(0),
    })
}

/// Handles SET_MESSAGE_REQUEST_MODE.
pub(crate) fn set_request_mode(
    metadata: &mut Metadata,
    context: &BrokerContext,
    command: &Command,
) -> Result<GatedResponse, Error> {
    let mode: SetMessageRequestMode = decode_body(command)?;
    if topic_name::is_retry(&mode.topic) {
        return Err(Error::ConfigForbidden {
            reason: format!("{} is a retry topic, which is always pulled", mode.topic),
        });
    }
    metadata.topic_or_lmq(context, &mode.topic)?;
    metadata.get_or_create_group(context, &mode.consumer_group)?;
    let setting = RequestMode { mode: mode.mode, share: mode.pop_share_queue_num };
    match metadata.groups.set_request_mode(context.time.wall, &mode.consumer_group, &mode.topic, setting) {
        true => Ok(GatedResponse::after_metadata_change(MetadataFile::Groups, ok())),
        false => Err(Error::TableFull { what: "consume modes", limit: MODES_MAX }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::action::Action;
    use crate::testing::{TestBroker, command};
    use mqcontainer_protocol::codes::request;

    /// Returns the queues assigned to each of `members` consumers, out of five queues on brokers `a` and `b`. `a2b0`
    /// means queue 2 of `a` and queue 0 of `b`, and queue -1 means all queues of a broker. Without `share_queue_num`
    /// the consumers are in pull mode.
    fn assignments(members: u64, strategy: &str, share_queue_num: Option<i32>) -> Vec<String> {
        let mut test_broker = TestBroker::new();
        test_broker.create_topic("t");
        (1..=members).for_each(|connection| drop(test_broker.heartbeat(connection, "g", &["t"])));
        if let Some(share_queue_num) = share_queue_num {
            let mode =
                format!(r#"{{"consumerGroup":"g","mode":"POP","popShareQueueNum":{share_queue_num},"topic":"t"}}"#);
            assert_eq!(test_broker.call(request::SET_MESSAGE_REQUEST_MODE, &[], &mode).code, 0);
            assert!(test_broker.written_files.contains(&MetadataFile::RequestModes));
        }
        let assignment = |member| {
            let query = format!(
                r#"{{"clientId":"client-{member}","consumerGroup":"g","strategyName":"{strategy}","topic":"t"}}"#
            );
            test_broker.send(command(request::QUERY_ASSIGNMENT, &[], query));
            let Some(Action::QueryAssignment { assignment, .. }) = test_broker.recorded_actions.pop() else {
                panic!("the broker did not query the route")
            };
            let queues = assignment.rule.select(vec![("a", 0), ("a", 1), ("a", 2), ("b", 0), ("b", 1)]);
            queues.map_or("unchanged".to_owned(), |assigned| {
                assigned.iter().map(|(broker, id)| format!("{broker}{id}")).collect()
            })
        };
        (1..=members).map(assignment).collect()
    }

    #[test]
    fn queues_are_allocated_by_strategy_and_share_queue_num() {
        assert_eq!(assignments(3, "AVG", None), ["a0a1", "a2b0", "b1"]);
        assert_eq!(assignments(3, "AVG_BY_CIRCLE", None), ["a0b0", "a1b1", "a2"]);
        assert_eq!(assignments(6, "AVG", None), ["a0", "a1", "a2", "b0", "b1", ""]);
        assert_eq!(assignments(1, "MACHINE_ROOM", None), ["unchanged"]);
        assert_eq!(assignments(2, "AVG", Some(0)), ["a-1b-1"; 2]);
        assert_eq!(assignments(3, "AVG", Some(1)), ["a0a1a2b0", "a2b0b1", "a0a1b1"]);
        assert_eq!(assignments(6, "AVG", Some(1)), ["a0", "a1", "a2", "b0", "b1", "a0"]);
    }
}
