//! The questions to the other brokers about where a group starts, and the offset queries that wait for the answers.
//! `engine/group_starts/` explains the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mqcontainer_protocol::body::heartbeat::{ConsumeFromWhere, ConsumeType};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::Moment;

use crate::basics::error::Error;
use crate::basics::request::{Client, RequestId};

const GROUPS_PER_SURVEY_MAX: usize = 32;

/// Several surveys run at a time, so that a silent broker does not make a query wait for the surveys before its own.
const SURVEYS_MAX: usize = 8;

/// The limit of waiting queries, and that of remembered answers.
const QUERIES_MAX: usize = 10_000;

/// How long an answer serves a client's queries for its further queues.
const ANSWER_MILLIS: i64 = 3_000;

/// Where a consumer asks to start if the broker offers it no offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestedStart {
    /// The oldest message.
    First,
    /// The end of the queue.
    End,
    /// A time that only the client knows.
    Time,
    /// Any of these. Java's pull and lite pull consumers always report the end, and may query before any heartbeat.
    Unknown,
}

impl RequestedStart {
    pub(crate) fn of(consume_type: ConsumeType, from: ConsumeFromWhere) -> RequestedStart {
        match (consume_type, from) {
            (_, ConsumeFromWhere::ConsumeFromFirstOffset) => RequestedStart::First,
            (_, ConsumeFromWhere::ConsumeFromTimestamp) => RequestedStart::Time,
            (ConsumeType::ConsumeActively, _) => RequestedStart::Unknown,
            _ => RequestedStart::End,
        }
    }

    /// Returns what holds for a consumer that is one of two. A later start skips messages, so both must agree on it.
    pub(crate) fn or(self, other: RequestedStart) -> RequestedStart {
        match (self, other) {
            _ if self == other => self,
            (RequestedStart::First, _) | (_, RequestedStart::First) => RequestedStart::First,
            _ => RequestedStart::Unknown,
        }
    }
}

/// What the other brokers have said about the start of one group.
#[derive(Clone, Copy, Debug, Default)]
pub struct StartElsewhere {
    /// For an expiring group, the longest time since it may have started on one of them.
    pub age_millis: i64,
    /// What its members ask for, if any are connected there.
    pub from: Option<RequestedStart>,
    /// Whether some broker may know of an earlier start.
    pub is_incomplete: bool,
}

/// A QUERY_CONSUMER_OFFSET that waits for a survey.
#[derive(Debug)]
pub(crate) struct HeldQuery {
    pub(crate) request_id: RequestId,
    pub(crate) client: Client,
    pub(crate) command: Command,
}

/// The groups about which the other brokers are asked.
#[derive(Debug, Default)]
pub(crate) struct StartSurveys {
    due: BTreeSet<Arc<str>>,
    /// The groups of the running surveys, and when those began.
    asked: BTreeMap<Arc<str>, Moment>,
    running_count: usize,
    held: BTreeMap<Arc<str>, Vec<HeldQuery>>,
    held_count: usize,
    /// What the members on other brokers ask for, and until when that answer holds.
    answers: BTreeMap<Arc<str>, (RequestedStart, Moment)>,
}

impl StartSurveys {
    pub(crate) fn ask(&mut self, group: &Arc<str>) {
        if !self.asked.contains_key(group) {
            self.due.insert(Arc::clone(group));
        }
    }

    /// Holds a query until the other brokers have been asked about its group.
    pub(crate) fn hold(&mut self, group: Arc<str>, query: HeldQuery) -> Result<(), Error> {
        if self.held_count >= QUERIES_MAX {
            let reason = format!("{QUERIES_MAX} offset queries of new groups wait for other brokers; try again");
            return Err(Error::Busy { reason });
        }
        self.ask(&group);
        self.held.entry(group).or_default().push(query);
        self.held_count += 1;
        Ok(())
    }

    /// Returns the groups of the next survey, if one should start now.
    pub(crate) fn begin(&mut self, now: Moment) -> Option<Vec<Arc<str>>> {
        if self.due.is_empty() || self.running_count >= SURVEYS_MAX {
            return None;
        }
        self.running_count += 1;
        let groups: Vec<_> = std::iter::from_fn(|| self.due.pop_first()).take(GROUPS_PER_SURVEY_MAX).collect();
        self.asked.extend(groups.iter().map(|group| (Arc::clone(group), now)));
        Some(groups)
    }

    /// Ends a survey. `on_answer` follows for each of its groups.
    pub(crate) fn end(&mut self) {
        self.running_count = self.running_count.saturating_sub(1);
    }

    /// Returns when the group was asked about, and the queries that have waited for the answer.
    pub(crate) fn on_answer(
        &mut self,
        group: &Arc<str>,
        found: StartElsewhere,
        now: Moment,
    ) -> (Moment, Vec<HeldQuery>) {
        if self.answers.len() >= QUERIES_MAX {
            self.answers.clear();
        }
        // A group without members may get its first one at any moment. Asking again is cheap unless a broker is silent.
        let lasts = found.from.is_some() || found.is_incomplete;
        let until = if lasts { now.plus(ANSWER_MILLIS) } else { now };
        self.answers.insert(Arc::clone(group), (found.from.unwrap_or(RequestedStart::Unknown), until));
        let held = self.held.remove(group).unwrap_or_default();
        self.held_count -= held.len();
        (self.asked.remove(group).unwrap_or(now), held)
    }

    /// Returns where a group's members on other brokers ask to start, or `None` if the brokers must be asked.
    pub(crate) fn requested_start(&self, group: &str, now: Moment) -> Option<RequestedStart> {
        self.answers.get(group).filter(|(_, until)| now <= *until).map(|(from, _)| *from)
    }
}
