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
//! Invariant: a member of a DLedger group has no byte of a log that begins late before it has them. A slave waits [`PATIENCE_MILLIS`] for a master that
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
const PATIENCE_MILLIS: i64 = 30_000;
/// The pause after a question that was in vain, and before one that has to be asked again.
const RETRY_MILLIS: i64 = 1_000;

/// What a copy knows of its need for them.
#[derive(Debug, Default)]
pub(crate) struct Ends {
    /// Since when a log waits for them.
    since: Option<Moment>,
    is_wanted: bool,
    is_asking: bool,
    /// The answer that is under way speaks of another log.
    is_outdated: bool,
    next_at: Moment,
    asking: Asking,
}

/// What is asked for next.
#[derive(Debug, Default)]
enum Asking {
    /// All of them, of a broker of ours.
    #[default]
    All,
    /// How far the log of a Java master is.
    Position,
    /// Its topics.
    Topics { position: i64 },
    /// The end of the last queue of the last topic. Each topic has so many queues that were not asked for yet.
    Queue { topics: Vec<(String, i32)>, told: QueueEnds },
}

impl Asking {
    fn question(&self) -> Command {
        let code = match self {
            Asking::All => own::QUEUE_ENDS,
            Asking::Position => request::GET_BROKER_RUNTIME_INFO,
            // Without a page: all of them.
            Asking::Topics { .. } => request::GET_ALL_TOPIC_CONFIG,
            Asking::Queue { .. } => request::GET_MAX_OFFSET,
        };
        let mut command = Command { code, ..Command::default() };
        if let Asking::Queue { topics, .. } = self
            && let Some((topic, queues)) = topics.last()
        {
            MaxOffsetRequest { topic, queue_id: QueueId(queues - 1), committed: true }.encode(&mut command.ext);
        }
        command
    }

    /// Goes on with the answer; the ends when that was the last one.
    fn take(&mut self, answer: &Command) -> Result<Option<QueueEnds>, String> {
        let is_java = matches!(self, Asking::All) && answer.code == response::REQUEST_CODE_NOT_SUPPORTED;
        if answer.code != response::SUCCESS && !is_java {
            return Err(format!("code {}: {}", answer.code, answer.remark.as_deref().unwrap_or("no remark")));
        }
        let body = answer.body.to_bytes();
        let wrong = |error: json::JsonError| error.to_string();
        *self = match std::mem::take(self) {
            Asking::All if is_java => Asking::Position,
            Asking::All => return json::from_java(&body).map(Some).map_err(wrong),
            Asking::Position => {
                let KvTable { table } = json::from_java(&body).map_err(wrong)?;
                let number = |name| table.get(name).and_then(|value: &String| value.parse::<i64>().ok());
                let end = number("commitLogMaxOffset").ok_or("it does not say where its log ends")?;
                Asking::Topics { position: end - number("dispatchBehindBytes").unwrap_or(0).max(0) }
            }
            Asking::Topics { position } => {
                let table: TopicConfigTable = json::from_java(&body).map_err(wrong)?;
                let queues = table.topic_config_table.into_iter();
                let queues = queues.map(|(topic, config)| (topic, config.read_queue_nums.max(config.write_queue_nums)));
                let told = QueueEnds { position, ..QueueEnds::default() };
                Asking::Queue { topics: queues.filter(|(_, queues)| *queues > 0).collect(), told }
            }
            Asking::Queue { mut topics, mut told } => {
                let end = OffsetResponse::decode(&answer.ext).map_err(|error| error.to_string())?.offset.0;
                if let Some((topic, queues)) = topics.last_mut() {
                    *queues -= 1;
                    if end > 0 {
                        told.ends.entry(topic.clone()).or_default().insert(*queues, end);
                    }
                }
                topics.pop_if(|(_, queues)| *queues == 0);
                Asking::Queue { topics, told }
            }
        };
        let Asking::Queue { topics, told } = self else { return Ok(None) };
        let told = topics.is_empty().then(|| std::mem::take(told));
        if told.is_some() {
            *self = Asking::All;
        }
        Ok(told)
    }
}

impl Ends {
    /// Whether a log may begin at `at`, when `known` is how far that of its leader had gone when it said where its queues end: what comes
    /// from `at` on counts itself.
    pub(super) fn has_ends_for(
        &self,
        turn: &Turn,
        at: PhysicalOffset,
        known: Option<PhysicalOffset>,
        in_dledger: bool,
    ) -> bool {
        let waited = self.since.map_or(0, |since| turn.time.steady.since(since));
        known.is_some_and(|known| at <= known) || !in_dledger && waited >= PATIENCE_MILLIS
    }

    /// A log is to begin late, at `at`.
    pub(super) fn want_ends(
        &mut self,
        turn: &Turn,
        now: Moment,
        at: PhysicalOffset,
        known: Option<PhysicalOffset>,
        in_dledger: bool,
    ) {
        self.is_wanted = known.is_none_or(|known| at > known);
        if !self.is_wanted {
            self.since = None;
        } else if self.since.is_none() {
            self.since = Some(now);
        } else if self.has_ends_for(turn, at, known, in_dledger) {
            tracing::warn!(broker = %turn.identity, %at,
                "the log begins although the master does not say where its queues end: should this broker become the master before it does, quiet queues count from 0");
        }
    }

    /// The log has begun without them in an earlier life, or its own early files have expired, which cannot be told apart.
    pub(crate) fn miss_ends(&mut self) {
        self.is_wanted = true;
    }

    /// The log takes these epochs over. While it is empty, other ones than before may be those of another log, whose queues end elsewhere.
    pub(super) fn review_ends(
        &mut self,
        turn: &Turn,
        current: &Epochs,
        epochs: &Epochs,
        effects: &mut dyn Effects<ReplicationEffect>,
    ) {
        if turn.view.log_range().1.0 == 0 && current != epochs {
            self.is_outdated = self.is_asking;
            effects.push(ReplicationEffect::ForgetEnds);
        }
    }

    /// Asks whom the log comes from.
    pub(crate) fn ask_for_ends(&mut self, turn: &Turn, effects: &mut dyn Effects<ReplicationEffect>) {
        if self.ends_deadline().is_some_and(|at| at <= turn.time.steady) {
            self.is_asking = true;
            effects.push(ReplicationEffect::QueryEnds(self.asking.question()));
        }
    }

    /// When there is something to ask.
    pub(crate) fn ends_deadline(&self) -> Option<Moment> {
        (self.is_wanted && !self.is_asking).then_some(self.next_at)
    }

    /// It has answered, or not.
    pub(crate) fn ends_answered(
        &mut self,
        turn: &Turn,
        answer: Result<Command, String>,
        effects: &mut dyn Effects<ReplicationEffect>,
    ) {
        self.is_asking = false;
        let is_outdated = std::mem::take(&mut self.is_outdated);
        let answer = if is_outdated { Err("another log is copied now".to_owned()) } else { answer };
        match answer.and_then(|answer| self.asking.take(&answer)) {
            Ok(None) => {}
            Ok(Some(told)) => {
                tracing::info!(broker = %turn.identity, topics = told.ends.len(), position = told.position,
                    "knows where the queues end whose log it does not get");
                self.is_wanted = false;
                self.next_at = turn.time.steady.plus(RETRY_MILLIS);
                effects.push(ReplicationEffect::LearnEnds(told));
            }
            Err(reason) => {
                tracing::debug!(broker = %turn.identity, reason, "does not know where the queues end");
                self.asking = Asking::All;
                self.next_at = turn.time.steady.plus(RETRY_MILLIS);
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

    const AT: PhysicalOffset = PhysicalOffset(500);

    /// What it asks for now.
    fn asked(bench: &mut Bench) -> Option<Command> {
        bench.pass(0);
        let place = bench.outside.iter().position(|action| matches!(action, Action::AskSource { .. }))?;
        let Action::AskSource { command, .. } = bench.outside.remove(place) else { return None };
        Some(command)
    }

    /// Its question is answered; what the store is to know then.
    fn answer(bench: &mut Bench, answer: Result<Command, &str>) -> Option<QueueEnds> {
        let (answer, mut actions) = (answer.map_err(str::to_owned), Vec::new());
        bench.machine.core.handle(bench.now, Event::Called { then: AfterCall::QueueEnds, answer }, &mut actions);
        actions.into_iter().find_map(|action| match action {
            Action::LearnEnds { told } => Some(told),
            _ => None,
        })
    }

    fn slave() -> Bench {
        Bench::with("brokerRole = \"SLAVE\"\nbrokerId = 1")
    }

    #[test]
    fn a_slave_asks_before_its_log_begins_late_and_waits_for_nobody_for_ever() {
        let mut bench = slave();
        assert_eq!(asked(&mut bench), None, "as long as no log begins late");
        let now = bench.now.steady;
        bench.machine.core.leadership.ends.want_ends(&bench.machine.core.turn, now, AT, None, false);
        assert_eq!(asked(&mut bench).map(|command| command.code), Some(own::QUEUE_ENDS));
        assert_eq!(asked(&mut bench), None, "one question at a time");
        answer(&mut bench, Err("refused"));
        assert_eq!(asked(&mut bench), None);
        bench.pass(RETRY_MILLIS);
        assert!(
            asked(&mut bench).is_some()
                && !bench.machine.core.leadership.ends.has_ends_for(&bench.machine.core.turn, AT, None, false)
        );
        bench.pass(PATIENCE_MILLIS);
        assert!(bench.machine.core.leadership.ends.has_ends_for(&bench.machine.core.turn, AT, None, false));

        // Its next life has the log, and asks on.
        let mut later = slave();
        later.machine.core.leadership.ends.miss_ends();
        assert_eq!(asked(&mut later).map(|command| command.code), Some(own::QUEUE_ENDS));

        // Asked when the master had less than what has gone since.
        let known = |known: i64| Some(PhysicalOffset(known));
        bench.machine.core.leadership.ends.want_ends(&bench.machine.core.turn, now, AT, known(500), false);
        assert_eq!(
            [499, 500].map(|end| bench.machine.core.leadership.ends.has_ends_for(
                &bench.machine.core.turn,
                AT,
                known(end),
                false
            )),
            [false, true]
        );
    }

    #[test]
    fn a_java_master_is_asked_for_each_queue() {
        let mut bench = slave();
        let now = bench.now.steady;
        bench.machine.core.leadership.ends.want_ends(&bench.machine.core.turn, now, AT, None, false);
        asked(&mut bench);
        answer(&mut bench, Ok(Command { code: response::REQUEST_CODE_NOT_SUPPORTED, ..Command::default() }));
        let say = |bench: &mut Bench, code: i32, fields: &[(&str, &str)], body: &str| {
            assert_eq!(asked(bench).map(|command| command.code), Some(code));
            answer(bench, Ok(command(response::SUCCESS, fields, body.to_owned())))
        };
        let info = r#"{"table":{"commitLogMaxOffset":"900","dispatchBehindBytes":"100"}}"#;
        say(&mut bench, request::GET_BROKER_RUNTIME_INFO, &[], info);
        let topics = r#"{"topicConfigTable":{"T":{"readQueueNums":2,"writeQueueNums":1},"U":{"readQueueNums":0,"writeQueueNums":1}}}"#;
        say(&mut bench, request::GET_ALL_TOPIC_CONFIG, &[], topics);
        // Of U, then the second and the first one of T.
        let learned = ["0", "40", "7"].map(|end| say(&mut bench, request::GET_MAX_OFFSET, &[("offset", end)], ""));
        let ends = BTreeMap::from([("T".to_owned(), BTreeMap::from([(0, 7), (1, 40)]))]);
        assert_eq!(learned, [None, None, Some(QueueEnds { ends, position: 800 })]);
        assert_eq!(asked(&mut bench), None);
    }
}
