//! Server-side load balancing: selects a client's queues from a topic's route.

use std::collections::BTreeMap;

use mqcontainer_protocol::body::MessageQueue;
use mqcontainer_protocol::body::assignment::{MessageQueueAssignment, MessageRequestMode, QueryAssignmentResponse};
use mqcontainer_protocol::body::route::{QueueData, TopicRouteData};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::sys_flag::perm;

use crate::basics::context::BrokerContext;
use crate::basics::request::ok_json;

/// The queue id with which a client pops all queues of a broker.
const ALL_QUEUES: i32 = -1;

/// At most this many queues of a topic, counted across all brokers, are assigned to consumers.
const QUEUES_MAX: usize = 1 << 16;

/// The rule that selects a client's queues of a topic. It is applied once the topic's route is known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AssignmentPlan {
    /// The topic whose queues are assigned.
    pub topic: String,
    pub(crate) mode: MessageRequestMode,
    pub(crate) rule: AllocationRule,
}

impl AssignmentPlan {
    /// Builds the response for a light message queue, which has no route. As in Java, only this broker's queue is
    /// assigned. Returns `None` if `self.topic` is an ordinary topic.
    #[must_use]
    pub(crate) fn lmq_response(&self, context: &BrokerContext) -> Option<Command> {
        context.serves_lmq(&self.topic).then(|| {
            let broker_name = context.identity.name.clone();
            let queue = QueueData { broker_name, perm: perm::READ, read_queue_nums: 1, ..QueueData::default() };
            self.to_response(Some(&TopicRouteData { queue_datas: vec![queue], ..TopicRouteData::default() }))
        })
    }

    /// Builds the QUERY_ASSIGNMENT response. Without a route, the client keeps its current assignment.
    #[must_use]
    pub(crate) fn to_response(&self, route: Option<&TopicRouteData>) -> Command {
        let assign = |(broker, queue_id): (&str, i32)| MessageQueueAssignment {
            attachments: BTreeMap::new(),
            message_queue: MessageQueue { broker_name: broker.to_owned(), queue_id, topic: self.topic.clone() },
            mode: self.mode,
        };
        let queues = route.and_then(|route| self.rule.select(readable_queues(route)));
        ok_json(&QueryAssignmentResponse {
            message_queue_assignments: queues.map(|assigned| assigned.into_iter().map(assign).collect()),
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AllocationRule {
    /// The client keeps its current assignment.
    KeepCurrent,
    /// The client is not a member of the group.
    NoQueues,
    /// The client is a broadcasting consumer, or server-side load balancing is disabled.
    EveryQueue,
    /// One entry per broker, with the queue id `ALL_QUEUES`.
    EveryBroker,
    /// The queues of member `member_index` out of `member_count`, plus those of the next `neighbours` members (Java:
    /// `popShareQueueNum`).
    Subset { strategy: Strategy, member_index: usize, member_count: usize, neighbours: usize },
}

impl AllocationRule {
    /// Returns the client's share of `queues` (broker name and queue id), or `None` to keep its current assignment.
    pub(crate) fn select(self, mut queues: Vec<(&str, i32)>) -> Option<Vec<(&str, i32)>> {
        let queue_count = queues.len();
        Some(match self {
            AllocationRule::KeepCurrent => return None,
            AllocationRule::NoQueues => Vec::new(),
            AllocationRule::EveryQueue => queues,
            AllocationRule::EveryBroker => {
                queues.dedup_by_key(|(broker, _)| *broker);
                queues.into_iter().map(|(broker, _)| (broker, ALL_QUEUES)).collect()
            }
            // Every POP consumer gets a queue, even if there are more consumers than queues.
            AllocationRule::Subset { member_index, member_count, neighbours: 1.., .. }
                if member_count > queue_count =>
            {
                vec![queues[member_index.checked_rem(queue_count)?]]
            }
            AllocationRule::Subset { strategy, member_index, member_count, neighbours } => {
                let is_assigned = |index| {
                    (strategy.owner_index(index, queue_count, member_count) + member_count - member_index)
                        % member_count
                        <= neighbours
                };
                (0..queue_count).filter(|index| is_assigned(*index)).map(|index| queues[index]).collect()
            }
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Strategy {
    /// AVG: each member gets a contiguous range of queues, and the first members get the longer ranges.
    Average,
    /// AVG_BY_CIRCLE: queues are assigned round-robin.
    AverageByCircle,
}

impl Strategy {
    /// Returns the index of the member that gets queue `index` out of `queue_count`.
    fn owner_index(self, index: usize, queue_count: usize, member_count: usize) -> usize {
        let (per_member, remainder) = (queue_count / member_count, queue_count % member_count);
        match self {
            Strategy::AverageByCircle => index % member_count,
            Strategy::Average if index < remainder * (per_member + 1) => index / (per_member + 1),
            Strategy::Average => (index - remainder) / per_member,
        }
    }
}

/// Returns the readable queues of a route as sorted pairs of broker name and queue id.
fn readable_queues(route: &TopicRouteData) -> Vec<(&str, i32)> {
    let brokers = route.queue_datas.iter().filter(|broker| perm::is_readable(broker.perm));
    let queues = brokers.flat_map(|broker| (0..broker.read_queue_nums).map(|id| (&*broker.broker_name, id)));
    let mut queues: Vec<_> = queues.take(QUEUES_MAX).collect();
    queues.sort();
    queues
}
