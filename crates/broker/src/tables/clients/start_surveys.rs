//! The questions to the other brokers about where consumers start, and the offset queries that wait for the answers.
//! `engine/group_starts/` explains the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mqcontainer_protocol::body::heartbeat::{ConsumeFromWhere, ConsumeType};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::Moment;
use mqcontainer_protocol::lite;
use mqcontainer_remoting::ConnectionId;

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::basics::request::{Client, RequestId};
use crate::tables::metadata::groups::is_expiring;

/// The fields of GET_CONSUMER_CONNECTION_LIST that ask about a `Starter::Subscriber`, and the field of the response with
/// its age in milliseconds. Java brokers and those up to 0.1.5 ignore the question.
pub(crate) const START_TOPIC_FIELD: &str = "startTopic";
pub(crate) const START_CLIENT_FIELD: &str = "startClientId";
pub(crate) const SUBSCRIPTION_AGE_FIELD: &str = "subscriptionAge";

/// Stands for a client id that has not arrived, or that several members have.
pub(crate) const UNKNOWN_CLIENT: &str = "?";

const STARTERS_PER_SURVEY_MAX: usize = 32;

/// Several surveys run at a time, so that a silent broker does not make a query wait for the surveys before its own.
const SURVEYS_MAX: usize = 8;

/// The limit of waiting queries, and that of remembered answers.
const QUERIES_MAX: usize = 10_000;

/// How long an answer serves a client's queries for its further queues.
const ANSWER_MILLIS: i64 = 3_000;

/// Whose start is in question.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Starter {
    /// An expiring group, which has one start for all its topics.
    Group(Arc<str>),
    /// The consumers of one topic. Their group may be far older than their subscriptions.
    Subscriber {
        /// The group.
        group: Arc<str>,
        /// The topic.
        topic: Arc<str>,
        /// The consumer that has chosen the end itself, or `None` if the broker chooses for the whole group.
        client_id: Option<Arc<str>>,
    },
}

impl Starter {
    /// Returns whose start gives a group its first offsets in a topic.
    pub(crate) fn of_group(context: &BrokerContext, group: &str, topic: &str) -> Starter {
        match is_expiring(&context.config, group) && lite::split(topic).is_none() {
            true => Starter::Group(group.into()),
            false => Starter::Subscriber { group: group.into(), topic: topic.into(), client_id: None },
        }
    }

    pub(crate) fn group(&self) -> &Arc<str> {
        let (Starter::Group(group) | Starter::Subscriber { group, .. }) = self;
        group
    }
}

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

/// What the other brokers have said about one start.
#[derive(Clone, Copy, Debug, Default)]
pub struct StartElsewhere {
    /// The longest time since it may have started on one of them.
    pub age_millis: i64,
    /// What its members ask for, if any are connected there.
    pub from: Option<RequestedStart>,
    /// Whether some broker may know of an earlier start.
    pub is_incomplete: bool,
    /// Whether the members there are broadcasting.
    pub is_broadcasting: bool,
}

/// The result of a survey.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Answer {
    pub(crate) found: StartElsewhere,
    pub(crate) asked_at: Moment,
    arrived_at: Moment,
}

/// A QUERY_CONSUMER_OFFSET that waits for a survey.
#[derive(Debug)]
pub(crate) struct HeldQuery {
    pub(crate) request_id: RequestId,
    pub(crate) client: Client,
    pub(crate) command: Command,
}

/// The starts about which the other brokers are asked.
#[derive(Debug, Default)]
pub(crate) struct StartSurveys {
    due: BTreeSet<Starter>,
    /// The subjects of the running surveys, and when those began.
    asked: BTreeMap<Starter, Moment>,
    running_count: usize,
    held: BTreeMap<Starter, Vec<HeldQuery>>,
    held_count: usize,
    answers: BTreeMap<Starter, Answer>,
}

impl StartSurveys {
    pub(crate) fn ask(&mut self, starter: &Starter) {
        if !self.asked.contains_key(starter) {
            self.due.insert(starter.clone());
        }
    }

    /// Holds a query until the other brokers have been asked about its group.
    pub(crate) fn hold(&mut self, starter: Starter, query: HeldQuery) -> Result<(), Error> {
        if self.held_count >= QUERIES_MAX {
            let reason = format!("{QUERIES_MAX} offset queries of new groups wait for other brokers; try again");
            return Err(Error::Busy { reason });
        }
        self.ask(&starter);
        self.held.entry(starter).or_default().push(query);
        self.held_count += 1;
        Ok(())
    }

    /// Removes and returns the queries of a closed connection.
    pub(crate) fn on_connection_closed(&mut self, connection: ConnectionId) -> Vec<RequestId> {
        let mut removed = Vec::new();
        for queries in self.held.values_mut() {
            removed.extend(queries.extract_if(.., |it| it.client.connection == connection).map(|it| it.request_id));
        }
        self.held_count -= removed.len();
        removed
    }

    /// Returns the subjects of the next survey, if one should start now.
    pub(crate) fn begin(&mut self, now: Moment) -> Option<Vec<Starter>> {
        if self.due.is_empty() || self.running_count >= SURVEYS_MAX {
            return None;
        }
        self.running_count += 1;
        let starters: Vec<_> = std::iter::from_fn(|| self.due.pop_first()).take(STARTERS_PER_SURVEY_MAX).collect();
        self.asked.extend(starters.iter().map(|starter| (starter.clone(), now)));
        Some(starters)
    }

    /// Ends a survey. `on_answer` follows for each of its subjects.
    pub(crate) fn end(&mut self) {
        self.running_count = self.running_count.saturating_sub(1);
        if self.answers.len() >= QUERIES_MAX {
            self.answers.clear();
        }
    }

    /// Returns when the question was asked, and the queries that have waited for the answer.
    pub(crate) fn on_answer(
        &mut self,
        starter: &Starter,
        found: StartElsewhere,
        now: Moment,
    ) -> (Moment, Vec<HeldQuery>) {
        let asked_at = self.asked.remove(starter).unwrap_or(now);
        self.answers.insert(starter.clone(), Answer { found, asked_at, arrived_at: now });
        let held = self.held.remove(starter).unwrap_or_default();
        self.held_count -= held.len();
        (asked_at, held)
    }

    /// Returns what the other brokers know of a start, or `None` if they must be asked.
    pub(crate) fn answer(&self, starter: &Starter, now: Moment) -> Option<Answer> {
        self.valid_answer(starter, now, |found| found.age_millis > 0 || found.is_broadcasting)
    }

    /// Returns where a group's members on other brokers ask to start, or `None` if the brokers must be asked.
    pub(crate) fn requested_start(&self, starter: &Starter, now: Moment) -> Option<RequestedStart> {
        let answer = self.valid_answer(starter, now, |found| found.from.is_some())?;
        Some(answer.found.from.unwrap_or(RequestedStart::Unknown))
    }

    /// A consumer that no broker knows may reach one at any moment, so that answer serves only the requests that have
    /// waited for it. Asking again is cheap unless a broker is silent.
    fn valid_answer(&self, starter: &Starter, now: Moment, is_known: fn(&StartElsewhere) -> bool) -> Option<Answer> {
        let answer = self.answers.get(starter)?;
        let lasts = is_known(&answer.found) || answer.found.is_incomplete;
        (now.since(answer.arrived_at) <= if lasts { ANSWER_MILLIS } else { 0 }).then_some(*answer)
    }
}
