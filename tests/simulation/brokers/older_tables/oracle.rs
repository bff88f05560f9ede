//! The operator's changes of topics and groups, and the checks that none is lost.
//!
//! Each change of a name sets a higher queue count, and a deleted name is never used again. A member's queue count
//! therefore shows which changes it has.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer_broker::tables::metadata::groups::GroupsFile;
use mqcontainer_broker::tables::metadata::topics::TopicsFile;
use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::json;

use crate::support::rng::SeededRng;

/// The queue count of each topic and group in a member's files.
pub type Tables = BTreeMap<String, i32>;

pub fn is_topic(name: &str) -> bool {
    name.starts_with("admin-topic")
}

pub fn parse_tables(topics: Option<&[u8]>, groups: Option<&[u8]>) -> Tables {
    let topics: TopicsFile = topics.and_then(|content| json::from_java(content).ok()).unwrap_or_default();
    let groups: GroupsFile = groups.and_then(|content| json::from_java(content).ok()).unwrap_or_default();
    let topics = topics.topic_config_table.into_iter().map(|(name, topic)| (name, topic.write_queue_nums));
    topics
        .chain(groups.subscription_group_table.into_iter().map(|(name, group)| (name, group.retry_queue_nums)))
        .collect()
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Deletion {
    #[default]
    NotRequested,
    /// The deletion was not acknowledged, or a member has since returned with files that may predate it.
    Uncertain,
    Acknowledged,
}

/// Which settings a master with older files ends up with, if its replicas offer different ones.
#[derive(Clone, Copy)]
pub enum Winner {
    Newest,
    /// A DLedger leader logs an offer as a new change, which outranks the other offers.
    FirstOffer,
}

#[derive(Debug, Default)]
struct History {
    requested_queues: i32,
    acknowledged_queues: Option<i32>,
    deletion: Deletion,
    /// Whether the operator leaves the name alone, because the order of further changes would be unknown.
    is_frozen: bool,
}

#[derive(Default)]
pub struct Oracle {
    histories: BTreeMap<String, History>,
    request_count: u64,
    pub were_files_lost: bool,
}

impl Oracle {
    pub fn request_count(&self) -> u64 {
        self.request_count
    }

    /// Picks a name and its new queue count, or `None` to delete it.
    pub fn next_change(&mut self, rng: &mut SeededRng) -> (String, Option<i32>) {
        self.request_count += 1;
        let changeable: Vec<&String> =
            self.histories.iter().filter(|(_, history)| !history.is_frozen).map(|(name, _)| name).collect();
        let name = match changeable.get(usize::try_from(rng.below(2 * changeable.len() as u64 + 1)).unwrap()) {
            Some(name) => (*name).clone(),
            None => format!("admin-{}-{}", if rng.percent(50) { "topic" } else { "group" }, self.request_count),
        };
        let history = self.histories.entry(name.clone()).or_default();
        if history.requested_queues > 0 && rng.percent(40) {
            (history.deletion, history.is_frozen) = (Deletion::Uncertain, true);
            return (name, None);
        }
        history.requested_queues += 1;
        (name, Some(history.requested_queues))
    }

    /// Handles the response to the last change of a name. `code` is `None` if the request may still be on its way.
    pub fn on_response(&mut self, name: &str, code: Option<i32>) {
        let history = self.histories.get_mut(name).unwrap();
        match code {
            Some(response::SUCCESS) if history.deletion == Deletion::Uncertain => {
                history.deletion = Deletion::Acknowledged
            }
            Some(response::SUCCESS) => history.acknowledged_queues = Some(history.requested_queues),
            Some(_) => {}
            None => history.is_frozen = true,
        }
    }

    /// Notes that a member's files were replaced. From now on, a change is required only if some member still has it.
    pub fn on_files_lost(&mut self, members: &[Tables], winner: Winner) {
        self.were_files_lost = true;
        for (name, history) in &mut self.histories {
            let copies: BTreeSet<Option<i32>> = members.iter().map(|tables| tables.get(name).copied()).collect();
            let guaranteed = match winner {
                Winner::Newest => copies.last(),
                Winner::FirstOffer => copies.iter().nth(1).or(copies.first()),
            };
            history.acknowledged_queues = history.acknowledged_queues.min(guaranteed.copied().flatten());
            history.is_frozen = true;
            if history.deletion == Deletion::Acknowledged {
                history.deletion = Deletion::Uncertain;
            }
        }
    }

    /// Describes an acknowledged change that the tables lack.
    pub fn find_missing_change(&self, tables: &Tables) -> Option<String> {
        self.histories.iter().find_map(|(name, history)| {
            let found = tables.get(name).copied();
            let is_missing = match history.deletion {
                Deletion::NotRequested => found < history.acknowledged_queues,
                Deletion::Uncertain => false,
                Deletion::Acknowledged => found.is_some(),
            };
            is_missing.then(|| format!("{name} has {found:?} queues after {history:?}"))
        })
    }

    pub fn check_unless_files_were_lost(&self, member: usize, tables: &Tables) -> Result<(), String> {
        match self.find_missing_change(tables).filter(|_| !self.were_files_lost) {
            Some(change) => Err(format!("a change was acknowledged before member {member} had it: {change}")),
            None => Ok(()),
        }
    }

    /// Checks that all members have all acknowledged changes, and agree on the others.
    pub fn check_converged(&self, members: &[Tables]) -> Result<(), String> {
        for (member, tables) in members.iter().enumerate() {
            if let Some(change) = self.find_missing_change(tables) {
                return Err(format!("member {member} has lost an acknowledged change: {change}"));
            }
            let mut live = self.histories.iter().filter(|(_, history)| history.deletion == Deletion::NotRequested);
            if let Some((name, _)) = live.find(|(name, _)| tables.get(*name) != members[0].get(*name)) {
                return Err(format!("members 0 and {member} disagree on {name}"));
            }
        }
        Ok(())
    }
}
