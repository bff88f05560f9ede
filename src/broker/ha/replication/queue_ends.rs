//! Where the queues end whose messages have expired before a copy of a log begins. Pure.
//!
//! ```text
//! bytes for an empty log, not from its beginning --copying.rs--> refused, asked for --> whom the log comes from
//!                      ^                                                                        |
//!                      '-- the link comes again, and is let in -- on disk <-- store.learn_ends <-'
//! ```
//!
//! Without them a quiet queue would count from 0 once this broker leads, and groups that stand further on would get none of its messages. A broker
//! of ours says all of them at once. A Java master is asked for its topics and for the end of each queue. What the log itself says wins.
//!
//! Invariant: a member of a DLedger group has no byte of a log that begins late before it has them. A slave waits [`WAIT_TIMEOUT_MILLIS`] for a master that
//! cannot be asked, because a copy with wrong numbers is better than none; it goes on asking, in later lives too.

use crate::protocol::body::queue_ends::QueueEnds;
use crate::protocol::body::stats::KvTable;
use crate::protocol::body::topic::TopicConfigTable;
use crate::protocol::codes::{own, request, response};
use crate::protocol::command::Command;
use crate::protocol::headers::offset::{MaxOffsetRequest, OffsetResponse};
use crate::protocol::ids::{Moment, PhysicalOffset, QueueId};
use crate::protocol::json;
use crate::replication::epochs::Epochs;

use super::ReplicationEffect;
use crate::broker::engine::context::Turn;
use crate::broker::engine::effects::Effects;

/// A slave copies a log that begins late after this long without them.
const WAIT_TIMEOUT_MILLIS: i64 = 30_000;
/// The pause after a question that was in vain, and before one that has to be asked again.
const RETRY_MILLIS: i64 = 1_000;

/// What a copy knows of its need for them.
#[derive(Debug, Default)]
pub(crate) struct QueueEndsFetcher {
    /// Since when a log waits for them.
    waiting_since: Option<Moment>,
    is_needed: bool,
    is_query_in_flight: bool,
    /// The answer that is under way speaks of another log.
    is_outdated: bool,
    next_query_at: Moment,
    stage: FetchStage,
}

/// What is asked for next.
#[derive(Debug, Default)]
enum FetchStage {
    /// All of them, of a broker of ours.
    #[default]
    All,
    /// How far the log of a Java master is.
    Position,
    /// Its topics.
    Topics { position: i64 },
    /// The end of the last queue of the last topic. Each topic has so many queues that were not asked for yet.
    Queue { topics: Vec<(String, i32)>, ends: QueueEnds },
}

impl FetchStage {
    fn request(&self) -> Command {
        let code = match self {
            FetchStage::All => own::QUEUE_ENDS,
            FetchStage::Position => request::GET_BROKER_RUNTIME_INFO,
            // Without a page: all of them.
            FetchStage::Topics { .. } => request::GET_ALL_TOPIC_CONFIG,
            FetchStage::Queue { .. } => request::GET_MAX_OFFSET,
        };
        let mut command = Command { code, ..Command::default() };
        if let FetchStage::Queue { topics, .. } = self
            && let Some((topic, queues)) = topics.last()
        {
            MaxOffsetRequest { topic, queue_id: QueueId(queues - 1), committed: true }.encode(&mut command.ext);
        }
        command
    }

    /// Goes on with the answer; the ends when that was the last one.
    fn on_response(&mut self, response: &Command) -> Result<Option<QueueEnds>, String> {
        let is_java = matches!(self, FetchStage::All) && response.code == response::REQUEST_CODE_NOT_SUPPORTED;
        if response.code != response::SUCCESS && !is_java {
            return Err(format!("code {}: {}", response.code, response.remark.as_deref().unwrap_or("no remark")));
        }
        let body = response.body.to_bytes();
        let to_message = |error: json::JsonError| error.to_string();
        *self = match std::mem::take(self) {
            FetchStage::All if is_java => FetchStage::Position,
            FetchStage::All => return json::from_java(&body).map(Some).map_err(to_message),
            FetchStage::Position => {
                let KvTable { table } = json::from_java(&body).map_err(to_message)?;
                let number = |name| table.get(name).and_then(|value: &String| value.parse::<i64>().ok());
                let end = number("commitLogMaxOffset").ok_or("it does not say where its log ends")?;
                FetchStage::Topics { position: end - number("dispatchBehindBytes").unwrap_or(0).max(0) }
            }
            FetchStage::Topics { position } => {
                let table: TopicConfigTable = json::from_java(&body).map_err(to_message)?;
                let queues = table.topic_config_table.into_iter();
                let queues = queues.map(|(topic, config)| (topic, config.read_queue_nums.max(config.write_queue_nums)));
                let ends = QueueEnds { position, ..QueueEnds::default() };
                FetchStage::Queue { topics: queues.filter(|(_, queues)| *queues > 0).collect(), ends }
            }
            FetchStage::Queue { mut topics, mut ends } => {
                let end = OffsetResponse::decode(&response.ext).map_err(|error| error.to_string())?.offset.0;
                if let Some((topic, queues)) = topics.last_mut() {
                    *queues -= 1;
                    if end > 0 {
                        ends.ends.entry(topic.clone()).or_default().insert(*queues, end);
                    }
                }
                topics.pop_if(|(_, queues)| *queues == 0);
                FetchStage::Queue { topics, ends }
            }
        };
        let FetchStage::Queue { topics, ends } = self else { return Ok(None) };
        let ends = topics.is_empty().then(|| std::mem::take(ends));
        if ends.is_some() {
            *self = FetchStage::All;
        }
        Ok(ends)
    }
}

impl QueueEndsFetcher {
    /// Whether a log may begin at `at`, when `known` is how far that of its leader had gone when it said where its queues end: what comes
    /// from `at` on counts itself.
    pub(super) fn has_ends_for(
        &self,
        turn: &Turn,
        at: PhysicalOffset,
        known_position: Option<PhysicalOffset>,
        in_dledger: bool,
    ) -> bool {
        let waited = self.waiting_since.map_or(0, |since| turn.time.steady.since(since));
        known_position.is_some_and(|known_position| at <= known_position)
            || !in_dledger && waited >= WAIT_TIMEOUT_MILLIS
    }

    /// A log is to begin late, at `at`.
    pub(super) fn require_ends(
        &mut self,
        turn: &Turn,
        now: Moment,
        at: PhysicalOffset,
        known_position: Option<PhysicalOffset>,
        in_dledger: bool,
    ) {
        self.is_needed = known_position.is_none_or(|known_position| at > known_position);
        if !self.is_needed {
            self.waiting_since = None;
        } else if self.waiting_since.is_none() {
            self.waiting_since = Some(now);
        } else if self.has_ends_for(turn, at, known_position, in_dledger) {
            tracing::warn!(broker = %turn.identity, %at,
                "the log begins although the master does not say where its queues end: should this broker become the master before it does, quiet queues count from 0");
        }
    }

    /// The log has begun without them in an earlier life, or its own early files have expired, which cannot be told apart.
    pub(crate) fn mark_missing(&mut self) {
        self.is_needed = true;
    }

    /// The log takes these epochs over. While it is empty, other ones than before may be those of another log, whose queues end elsewhere.
    pub(super) fn on_epochs_adopted(
        &mut self,
        turn: &Turn,
        current: &Epochs,
        epochs: &Epochs,
        effects: &mut dyn Effects<ReplicationEffect>,
    ) {
        if turn.view.log_range().1.0 == 0 && current != epochs {
            self.is_outdated = self.is_query_in_flight;
            effects.push(ReplicationEffect::ForgetEnds);
        }
    }

    /// Asks whom the log comes from.
    pub(crate) fn query_if_due(&mut self, turn: &Turn, effects: &mut dyn Effects<ReplicationEffect>) {
        if self.next_deadline().is_some_and(|at| at <= turn.time.steady) {
            self.is_query_in_flight = true;
            effects.push(ReplicationEffect::QueryEnds(self.stage.request()));
        }
    }

    /// When there is something to ask.
    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        (self.is_needed && !self.is_query_in_flight).then_some(self.next_query_at)
    }

    /// It has answered, or not.
    pub(crate) fn on_response(
        &mut self,
        turn: &Turn,
        response: Result<Command, String>,
        effects: &mut dyn Effects<ReplicationEffect>,
    ) {
        self.is_query_in_flight = false;
        let is_outdated = std::mem::take(&mut self.is_outdated);
        let response = if is_outdated { Err("another log is copied now".to_owned()) } else { response };
        match response.and_then(|response| self.stage.on_response(&response)) {
            Ok(None) => {}
            Ok(Some(ends)) => {
                tracing::info!(broker = %turn.identity, topics = ends.ends.len(), position = ends.position,
                    "knows where the queues end whose log it does not get");
                self.is_needed = false;
                self.next_query_at = turn.time.steady.plus(RETRY_MILLIS);
                effects.push(ReplicationEffect::LearnEnds(ends));
            }
            Err(reason) => {
                tracing::debug!(broker = %turn.identity, reason, "does not know where the queues end");
                self.stage = FetchStage::All;
                self.next_query_at = turn.time.steady.plus(RETRY_MILLIS);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::broker::engine::action::{Action, AfterCall};
    use crate::broker::engine::event::Event;
    use crate::broker::testing::{Bench, command};

    const LOG_START: PhysicalOffset = PhysicalOffset(500);

    /// What it asks for now.
    fn take_request(bench: &mut Bench) -> Option<Command> {
        bench.pass(0);
        let index = bench.outside.iter().position(|action| matches!(action, Action::CallUpstream { .. }))?;
        let Action::CallUpstream { command, .. } = bench.outside.remove(index) else { return None };
        Some(command)
    }

    /// Its question is answered; what the store is to know then.
    fn response(bench: &mut Bench, response: Result<Command, &str>) -> Option<QueueEnds> {
        let (response, mut actions) = (response.map_err(str::to_owned), Vec::new());
        bench.machine.core.handle(
            bench.now,
            Event::CallCompleted { then: AfterCall::QueueEnds, response },
            &mut actions,
        );
        actions.into_iter().find_map(|action| match action {
            Action::AdoptQueueEnds { ends } => Some(ends),
            _ => None,
        })
    }

    fn slave() -> Bench {
        Bench::with("brokerRole = \"SLAVE\"\nbrokerId = 1")
    }

    #[test]
    fn a_slave_fetches_queue_ends_before_a_nonzero_start_and_stops_waiting_after_a_timeout() {
        let mut bench = slave();
        assert_eq!(take_request(&mut bench), None, "as long as no log begins late");
        let now = bench.now.steady;
        bench.machine.core.ha.queue_ends.require_ends(&bench.machine.core.turn, now, LOG_START, None, false);
        assert_eq!(take_request(&mut bench).map(|command| command.code), Some(own::QUEUE_ENDS));
        assert_eq!(take_request(&mut bench), None, "one question at a time");
        response(&mut bench, Err("refused"));
        assert_eq!(take_request(&mut bench), None);
        bench.pass(RETRY_MILLIS);
        assert!(
            take_request(&mut bench).is_some()
                && !bench.machine.core.ha.queue_ends.has_ends_for(&bench.machine.core.turn, LOG_START, None, false)
        );
        bench.pass(WAIT_TIMEOUT_MILLIS);
        assert!(bench.machine.core.ha.queue_ends.has_ends_for(&bench.machine.core.turn, LOG_START, None, false));

        // Its next life has the log, and asks on.
        let mut restarted = slave();
        restarted.machine.core.ha.queue_ends.mark_missing();
        assert_eq!(take_request(&mut restarted).map(|command| command.code), Some(own::QUEUE_ENDS));

        // Asked when the master had less than what has gone since.
        let known = |known: i64| Some(PhysicalOffset(known));
        bench.machine.core.ha.queue_ends.require_ends(&bench.machine.core.turn, now, LOG_START, known(500), false);
        assert_eq!(
            [499, 500].map(|end| bench.machine.core.ha.queue_ends.has_ends_for(
                &bench.machine.core.turn,
                LOG_START,
                known(end),
                false
            )),
            [false, true]
        );
    }

    #[test]
    fn a_java_master_is_queried_for_each_queue() {
        let mut bench = slave();
        let now = bench.now.steady;
        bench.machine.core.ha.queue_ends.require_ends(&bench.machine.core.turn, now, LOG_START, None, false);
        take_request(&mut bench);
        response(&mut bench, Ok(Command { code: response::REQUEST_CODE_NOT_SUPPORTED, ..Command::default() }));
        let exchange = |bench: &mut Bench, code: i32, fields: &[(&str, &str)], body: &str| {
            assert_eq!(take_request(bench).map(|command| command.code), Some(code));
            response(bench, Ok(command(response::SUCCESS, fields, body.to_owned())))
        };
        let info = r#"{"table":{"commitLogMaxOffset":"900","dispatchBehindBytes":"100"}}"#;
        exchange(&mut bench, request::GET_BROKER_RUNTIME_INFO, &[], info);
        let topics = r#"{"topicConfigTable":{"T":{"readQueueNums":2,"writeQueueNums":1},"U":{"readQueueNums":0,"writeQueueNums":1}}}"#;
        exchange(&mut bench, request::GET_ALL_TOPIC_CONFIG, &[], topics);
        // Of U, then the second and the first one of T.
        let learned = ["0", "40", "7"].map(|end| exchange(&mut bench, request::GET_MAX_OFFSET, &[("offset", end)], ""));
        let ends = BTreeMap::from([("T".to_owned(), BTreeMap::from([(0, 7), (1, 40)]))]);
        assert_eq!(learned, [None, None, Some(QueueEnds { ends, position: 800 })]);
        assert_eq!(take_request(&mut bench), None);
    }
}
