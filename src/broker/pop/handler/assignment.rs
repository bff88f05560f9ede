//! Load balancing at the broker: QUERY_ASSIGNMENT (400), SET_MESSAGE_REQUEST_MODE (401) (Java: `QueryAssignmentProcessor`).
//!
//! ```text
//! the group's members and mode, from the core --Share--> the topic's route, from a NameServer --> the client's queues of all brokers
//! ```

use std::collections::BTreeMap;

use crate::broker::clients::Clients;
use crate::broker::engine::consumption::Consumption;
use crate::broker::engine::context::Turn;
use crate::broker::engine::request::{ok, ok_json};
use crate::broker::error::Error;
use crate::broker::metadata::Catalogue;
use crate::broker::metadata::persistence::ConfigFile;
use crate::broker::pop::request_modes::MODES_MAX;
use crate::broker::requests::body::body;
use crate::broker::responses::Answer;
use crate::protocol::body::MessageQueue;
use crate::protocol::body::assignment::{
    MessageQueueAssignment, MessageRequestMode, QueryAssignmentRequest, QueryAssignmentResponse, SetMessageRequestMode,
};
use crate::protocol::body::heartbeat::MessageModel;
use crate::protocol::body::route::TopicRouteData;
use crate::protocol::command::Command;
use crate::protocol::sys_flag::perm;
use crate::protocol::topic_name;

/// The id under which a client pops all queues of a broker.
const ALL_QUEUES: i32 = -1;

/// Queues of a topic on all brokers that are shared out.
const QUEUES_MAX: usize = 1 << 16;

/// A client's share of a topic, whichever queues that has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Share {
    /// The topic.
    pub topic: String,
    mode: MessageRequestMode,
    rule: Rule,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    /// It keeps what it has.
    Unknown,
    Nothing,
    EveryQueue,
    EveryBroker,
    /// The queues of member `place` of `members`, and those of so many `neighbours` behind it.
    Part {
        strategy: Strategy,
        place: usize,
        members: usize,
        neighbours: usize,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Strategy {
    /// AVG: a run of queues each, the longer runs first.
    Runs,
    /// AVG_BY_CIRCLE: as cards are dealt.
    Circle,
}

impl Strategy {
    /// The member that gets queue `index` of `queues`.
    fn owner(self, index: usize, queues: usize, members: usize) -> usize {
        let (short, longer) = (queues / members, queues % members);
        match self {
            Strategy::Circle => index % members,
            Strategy::Runs if index < longer * (short + 1) => index / (short + 1),
            Strategy::Runs => (index - longer) / short,
        }
    }
}

impl Share {
    /// The answer. Without a route the client keeps what it has.
    #[must_use]
    pub fn answer(&self, route: Option<&TopicRouteData>) -> Command {
        let assign = |(broker, queue_id): (&str, i32)| MessageQueueAssignment {
            attachments: BTreeMap::new(),
            message_queue: MessageQueue { broker_name: broker.to_owned(), queue_id, topic: self.topic.clone() },
            mode: self.mode,
        };
        let queues = route.and_then(|route| self.rule.select(readable_queues(route)));
        ok_json(&QueryAssignmentResponse {
            message_queue_assignments: queues.map(|own| own.into_iter().map(assign).collect()),
        })
    }
}

impl Rule {
    fn select(self, mut queues: Vec<(&str, i32)>) -> Option<Vec<(&str, i32)>> {
        let count = queues.len();
        Some(match self {
            Rule::Unknown => return None,
            Rule::Nothing => Vec::new(),
            Rule::EveryQueue => queues,
            Rule::EveryBroker => {
                queues.dedup_by_key(|(broker, _)| *broker);
                queues.into_iter().map(|(broker, _)| (broker, ALL_QUEUES)).collect()
            }
            // Nobody who pops is left without a queue.
            Rule::Part { place, members, neighbours: 1.., .. } if members > count => {
                vec![queues[place.checked_rem(count)?]]
            }
            Rule::Part { strategy, place, members, neighbours } => {
                let is_own = |index| (strategy.owner(index, count, members) + members - place) % members <= neighbours;
                (0..count).filter(|index| is_own(*index)).map(|index| queues[index]).collect()
            }
        })
    }
}

/// Broker names and queue ids, in order.
fn readable_queues(route: &TopicRouteData) -> Vec<(&str, i32)> {
    let brokers = route.queue_datas.iter().filter(|broker| perm::is_readable(broker.perm));
    let queues = brokers.flat_map(|broker| (0..broker.read_queue_nums).map(|id| (&*broker.broker_name, id)));
    let mut queues: Vec<_> = queues.take(QUEUES_MAX).collect();
    queues.sort();
    queues
}

/// QUERY_ASSIGNMENT.
pub(crate) fn share(
    clients: &Clients,
    consumption: &Consumption,
    turn: &Turn,
    command: &Command,
) -> Result<Share, Error> {
    let (asked, options): (QueryAssignmentRequest, _) = (body(command)?, &turn.config.pop);
    let (mode, sharing) = match consumption.modes.get(&asked.topic, &asked.consumer_group) {
        Some(set) => (set.mode, set.pop_share_queue_num),
        None if options.is_default_mode && !topic_name::is_retry(&asked.topic) => {
            (MessageRequestMode::Pop, options.default_sharing)
        }
        None => (MessageRequestMode::Pull, 0),
    };
    let rule = match asked.message_model == MessageModel::Broadcasting || !options.balances_load {
        true => Rule::EveryQueue,
        false => {
            part(clients, &asked, (mode == MessageRequestMode::Pop).then(|| usize::try_from(sharing).unwrap_or(0)))
        }
    };
    Ok(Share { topic: asked.topic, mode, rule })
}

/// `sharing` is none for a client that pulls.
fn part(clients: &Clients, asked: &QueryAssignmentRequest, sharing: Option<usize>) -> Rule {
    let strategy = match &*asked.strategy_name {
        "AVG" => Strategy::Runs,
        "AVG_BY_CIRCLE" => Strategy::Circle,
        _ => return Rule::Unknown,
    };
    let Some(group) = clients.consumers.get(&asked.consumer_group) else { return Rule::Unknown };
    let mut ids: Vec<&str> = group.members.values().map(|member| &*member.client_id).collect();
    ids.sort();
    ids.dedup();
    if sharing.is_some_and(|neighbours| neighbours == 0 || neighbours + 1 >= ids.len()) {
        return Rule::EveryBroker;
    }
    let place = ids.iter().position(|id| *id == asked.client_id);
    place.map_or(Rule::Nothing, |place| Rule::Part {
        strategy,
        place,
        members: ids.len(),
        neighbours: sharing.unwrap_or(0),
    })
}

/// SET_MESSAGE_REQUEST_MODE.
pub(crate) fn set_mode(
    catalogue: &mut Catalogue,
    consumption: &mut Consumption,
    turn: &Turn,
    command: &Command,
) -> Result<Answer, Error> {
    let mode: SetMessageRequestMode = body(command)?;
    if topic_name::is_retry(&mode.topic) {
        return Err(Error::ConfigForbidden {
            reason: format!("{} is a retry topic, which is always pulled", mode.topic),
        });
    }
    catalogue.topic(&mode.topic)?;
    catalogue.group_in_use(turn, &mode.consumer_group)?;
    match consumption.modes.set(mode) {
        true => Ok(Answer::changed(ConfigFile::RequestModes, ok())),
        false => Err(Error::TableFull { what: "consume modes", limit: MODES_MAX }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::engine::action::Action;
    use crate::broker::testing::{Bench, command};
    use crate::protocol::codes::request;

    /// The queues of each of so many members, among five queues of two brokers.
    fn shares(members: u64, strategy: &str, sharing: Option<i32>) -> Vec<String> {
        let mut bench = Bench::new();
        bench.create_topic("t");
        (1..=members).for_each(|connection| drop(bench.beat(connection, "g", &["t"])));
        if let Some(sharing) = sharing {
            let mode = format!(r#"{{"consumerGroup":"g","mode":"POP","popShareQueueNum":{sharing},"topic":"t"}}"#);
            assert_eq!(bench.ask(request::SET_MESSAGE_REQUEST_MODE, &[], &mode).code, 0);
            assert!(bench.written.contains(&ConfigFile::RequestModes));
        }
        let share = |member| {
            let asked = format!(
                r#"{{"clientId":"client-{member}","consumerGroup":"g","strategyName":"{strategy}","topic":"t"}}"#
            );
            bench.send(command(request::QUERY_ASSIGNMENT, &[], asked));
            let Some(Action::Assign { share, .. }) = bench.outside.pop() else { panic!("no route is asked for") };
            let queues = share.rule.select(vec![("a", 0), ("a", 1), ("a", 2), ("b", 0), ("b", 1)]);
            queues
                .map_or("as before".to_owned(), |own| own.iter().map(|(broker, id)| format!("{broker}{id}")).collect())
        };
        (1..=members).map(share).collect()
    }

    #[test]
    fn queues_are_shared_out() {
        assert_eq!(shares(3, "AVG", None), ["a0a1", "a2b0", "b1"]);
        assert_eq!(shares(3, "AVG_BY_CIRCLE", None), ["a0b0", "a1b1", "a2"]);
        assert_eq!(shares(6, "AVG", None), ["a0", "a1", "a2", "b0", "b1", ""]);
        assert_eq!(shares(1, "MACHINE_ROOM", None), ["as before"]);
        assert_eq!(shares(2, "AVG", Some(0)), ["a-1b-1"; 2]);
        assert_eq!(shares(3, "AVG", Some(1)), ["a0a1a2b0", "a2b0b1", "a0a1b1"]);
        assert_eq!(shares(6, "AVG", Some(1)), ["a0", "a1", "a2", "b0", "b1", "a0"]);
    }
}
