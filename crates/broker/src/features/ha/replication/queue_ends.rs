//! Fetching of queue ends, which are the max offsets of the leader's queues. A new replica needs them for the queues
//! whose messages all expired before it began to replicate. This module does no I/O.
//!
//! 1. The leader (the master or DLedger leader) sends data that starts at a nonzero offset, while the replica's log is
//!    still empty. The replica refuses the data (`engine/ha/replication/slave.rs`).
//! 2. The replica requests the queue ends from the leader, and the store saves them on disk.
//! 3. The replication link reconnects, and the data is accepted.
//!
//! Without the queue ends, an idle queue would restart at offset 0 once this broker leads, and consumer groups with
//! higher offsets would miss its messages. An mqcontainer broker returns all queue ends in a few pages. A Java master
//! is queried for its topics and then for the max offset of each queue. If a queue has messages in the replicated log,
//! their queue offsets override the fetched value.
//!
//! Invariant: a DLedger member never starts its log at a nonzero offset without the queue ends. A slave waits only
//! [`WAIT_TIMEOUT_MILLIS`] for a master that cannot be queried, because a replica with wrong queue offsets is better
//! than no replica. The slave keeps querying afterwards, even after a restart.

use mqcontainer_protocol::body::queue_ends::{AFTER_TOPIC_FIELD, PAGE_BYTES_FIELD, PAGE_BYTES_MAX, QueueEnds};
use mqcontainer_protocol::body::stats::KvTable;
use mqcontainer_protocol::body::topic::TopicConfigTable;
use mqcontainer_protocol::codes::{own, request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::offset::{MaxOffsetRequest, OffsetResponse};
use mqcontainer_protocol::ids::{Moment, PhysicalOffset, QueueId};
use mqcontainer_protocol::json;
use mqcontainer_replication::epochs::Epochs;

use super::QueueEndsEffect;
use crate::basics::context::BrokerContext;
use crate::basics::effects::Effects;

/// After this time, a slave accepts a log that starts at a nonzero offset even without the queue ends.
const WAIT_TIMEOUT_MILLIS: i64 = 30_000;
/// The minimum delay before a new fetch, whether the previous one failed or completed.
const RETRY_MILLIS: i64 = 1_000;

/// Tracks whether a replica needs the queue ends, and fetches them.
#[derive(Debug, Default)]
pub(crate) struct QueueEndsFetcher {
    /// Since when replication has been waiting for the queue ends.
    waiting_since: Option<Moment>,
    /// Whether the queue ends still have to be fetched.
    is_needed: bool,
    is_query_in_flight: bool,
    /// Whether the query in flight was sent before the leader's epochs changed, so that its response may describe a
    /// different commit log.
    is_query_stale: bool,
    next_query_at: Moment,
    stage: FetchStage,
}

/// The next request of a fetch.
#[derive(Debug, Default)]
enum FetchStage {
    /// The first page of all queue ends. Only an mqcontainer broker supports this request.
    #[default]
    FirstPage,
    /// The page that follows the topic `after`. `ends` holds the earlier pages.
    NextPage { after: String, ends: QueueEnds },
    /// The dispatched commit log offset of a Java master. It becomes `QueueEnds::position`: the queue ends account for
    /// every message before that offset.
    DispatchedOffset,
    /// The topics of a Java master.
    Topics { position: i64 },
    /// The max offset of one queue of a Java master. `topics` lists each topic with the number of its queues that are
    /// still to be queried. The next query is for the highest remaining queue id of the last topic.
    MaxOffset { topics: Vec<(String, i32)>, ends: QueueEnds },
}

impl FetchStage {
    fn request(&self) -> Command {
        let code = match self {
            FetchStage::FirstPage | FetchStage::NextPage { .. } => own::QUEUE_ENDS,
            FetchStage::DispatchedOffset => request::GET_BROKER_RUNTIME_INFO,
            // Without paging fields, the request returns all topics.
            FetchStage::Topics { .. } => request::GET_ALL_TOPIC_CONFIG,
            FetchStage::MaxOffset { .. } => request::GET_MAX_OFFSET,
        };
        let mut command = Command { code, ..Command::default() };
        if code == own::QUEUE_ENDS {
            command.ext.set_number(PAGE_BYTES_FIELD, PAGE_BYTES_MAX);
        }
        if let FetchStage::NextPage { after, .. } = self {
            command.ext.set_text(AFTER_TOPIC_FIELD, after);
        }
        if let FetchStage::MaxOffset { topics, .. } = self
            && let Some((topic, queues)) = topics.last()
        {
            MaxOffsetRequest { topic, queue_id: QueueId(queues - 1), committed: true }.encode(&mut command.ext);
        }
        command
    }

    /// Advances to the next stage with this response. Returns the queue ends if it was the last response.
    fn on_response(&mut self, response: &Command) -> Result<Option<QueueEnds>, String> {
        let is_java = matches!(self, FetchStage::FirstPage) && response.code == response::REQUEST_CODE_NOT_SUPPORTED;
        if response.code != response::SUCCESS && !is_java {
            return Err(format!("code {}: {}", response.code, response.remark.as_deref().unwrap_or("no remark")));
        }
        let body = response.body.to_bytes();
        let error_text = |error: json::JsonError| error.to_string();
        *self = match std::mem::take(self) {
            FetchStage::FirstPage if is_java => FetchStage::DispatchedOffset,
            FetchStage::FirstPage => return Ok(self.on_page(json::from_java(&body).map_err(error_text)?, response)),
            FetchStage::NextPage { mut ends, .. } => {
                let page: QueueEnds = json::from_java(&body).map_err(error_text)?;
                ends.ends.extend(page.ends);
                // The pages were read at different times, so together they account only for the messages before the
                // lowest of their commit log positions.
                ends.position = ends.position.min(page.position);
                return Ok(self.on_page(ends, response));
            }
            FetchStage::DispatchedOffset => {
                let KvTable { table } = json::from_java(&body).map_err(error_text)?;
                let number = |name| table.get(name).and_then(|value: &String| value.parse::<i64>().ok());
                let end = number("commitLogMaxOffset").ok_or("the response has no commitLogMaxOffset")?;
                FetchStage::Topics { position: end - number("dispatchBehindBytes").unwrap_or(0).max(0) }
            }
            FetchStage::Topics { position } => {
                let table: TopicConfigTable = json::from_java(&body).map_err(error_text)?;
                let queues = table.topic_config_table.into_iter();
                let queues = queues.map(|(topic, config)| (topic, config.read_queue_nums.max(config.write_queue_nums)));
                let ends = QueueEnds { position, ..QueueEnds::default() };
                FetchStage::MaxOffset { topics: queues.filter(|(_, queues)| *queues > 0).collect(), ends }
            }
            FetchStage::MaxOffset { mut topics, mut ends } => {
                let end = OffsetResponse::decode(&response.ext).map_err(|error| error.to_string())?.offset.0;
                if let Some((topic, queues)) = topics.last_mut() {
                    *queues -= 1;
                    if end > 0 {
                        ends.ends.entry(topic.clone()).or_default().insert(*queues, end);
                    }
                }
                topics.pop_if(|(_, queues)| *queues == 0);
                FetchStage::MaxOffset { topics, ends }
            }
        };
        let FetchStage::MaxOffset { topics, ends } = self else { return Ok(None) };
        let ends = topics.is_empty().then(|| std::mem::take(ends));
        if ends.is_some() {
            *self = FetchStage::FirstPage;
        }
        Ok(ends)
    }

    /// Returns `ends`, the pages so far, if `response` was the last page. Otherwise advances to the next page.
    fn on_page(&mut self, ends: QueueEnds, response: &Command) -> Option<QueueEnds> {
        let Some(after) = response.ext.get(AFTER_TOPIC_FIELD) else { return Some(ends) };
        *self = FetchStage::NextPage { after: after.to_owned(), ends };
        None
    }
}

impl QueueEndsFetcher {
    /// Returns whether an empty log may start at `log_start`. `ends_position` is the commit log offset that the leader
    /// had reached when it reported its queue ends. If that offset is before `log_start`, the messages in between are
    /// covered neither by that report nor by replication. Outside DLedger mode, the log may also start once the wait
    /// has timed out. `ends_position` is `None` if no queue ends are known.
    pub(crate) fn may_start_log_at(
        &self,
        context: &BrokerContext,
        log_start: PhysicalOffset,
        ends_position: Option<PhysicalOffset>,
        in_dledger: bool,
    ) -> bool {
        let waited = self.waiting_since.map_or(0, |since| context.time.steady.since(since));
        ends_position.is_some_and(|ends_position| log_start <= ends_position)
            || !in_dledger && waited >= WAIT_TIMEOUT_MILLIS
    }

    /// Records that the empty log is about to start at the nonzero offset `log_start`, and schedules a fetch if the
    /// known queue ends are missing or too old.
    pub(crate) fn schedule_fetch_if_needed(
        &mut self,
        context: &BrokerContext,
        now: Moment,
        log_start: PhysicalOffset,
        ends_position: Option<PhysicalOffset>,
        in_dledger: bool,
    ) {
        self.is_needed = ends_position.is_none_or(|ends_position| log_start > ends_position);
        if !self.is_needed {
            self.waiting_since = None;
        } else if self.waiting_since.is_none() {
            self.waiting_since = Some(now);
        } else if self.may_start_log_at(context, log_start, ends_position, in_dledger) {
            tracing::warn!(broker = %context.label, at = %log_start,
                "starting replication although the master has not reported the max offsets of its queues; if this \
                 broker becomes master before it does, idle queues restart at offset 0");
        }
    }

    /// Schedules a fetch at startup, for a log that starts at a nonzero offset and whose queue ends were never fetched.
    /// This happens if the slave stopped waiting for the queue ends, began to replicate, and was then restarted. The
    /// fetch is unnecessary if the log started at 0 and its oldest files have expired, but the broker cannot
    /// distinguish the two cases.
    pub(crate) fn schedule_fetch_at_startup(&mut self) {
        self.is_needed = true;
    }

    /// Discards the known queue ends if an empty log adopts different epochs (the history of which leader wrote which
    /// part of the log). The new epochs may belong to another log, whose queues end at other offsets.
    pub(crate) fn on_epochs_adopted(
        &mut self,
        context: &BrokerContext,
        old_epochs: &Epochs,
        new_epochs: &Epochs,
        effects: &mut dyn Effects<QueueEndsEffect>,
    ) {
        let (_, log_end) = context.view.log_range();
        let is_log_empty = log_end.0 == 0;
        if is_log_empty && old_epochs != new_epochs {
            self.is_query_stale = self.is_query_in_flight;
            self.stage = FetchStage::FirstPage;
            effects.push(QueueEndsEffect::Clear);
        }
    }

    /// Sends the next query to the upstream broker, if one is due.
    pub(crate) fn query_if_due(&mut self, context: &BrokerContext, effects: &mut dyn Effects<QueueEndsEffect>) {
        if self.next_deadline().is_some_and(|at| at <= context.time.steady) {
            self.is_query_in_flight = true;
            effects.push(QueueEndsEffect::Query(self.stage.request()));
        }
    }

    /// Returns when the next query is due.
    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        (self.is_needed && !self.is_query_in_flight).then_some(self.next_query_at)
    }

    /// Handles the response to a query, or its failure.
    pub(crate) fn on_response(
        &mut self,
        context: &BrokerContext,
        response: Result<Command, String>,
        effects: &mut dyn Effects<QueueEndsEffect>,
    ) {
        self.is_query_in_flight = false;
        let is_query_stale = std::mem::take(&mut self.is_query_stale);
        let response =
            if is_query_stale { Err("a different commit log is being replicated now".to_owned()) } else { response };
        match response.and_then(|response| self.stage.on_response(&response)) {
            Ok(None) => {}
            Ok(Some(ends)) => {
                tracing::info!(broker = %context.label, topics = ends.ends.len(), position = ends.position,
                    "fetched the max offsets of queues whose messages are too old to be replicated");
                self.is_needed = false;
                self.next_query_at = context.time.steady.plus(RETRY_MILLIS);
                effects.push(QueueEndsEffect::Adopt(ends));
            }
            Err(reason) => {
                tracing::debug!(broker = %context.label, reason, "cannot fetch the max offsets of queues; retrying");
                self.stage = FetchStage::FirstPage;
                self.next_query_at = context.time.steady.plus(RETRY_MILLIS);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::messages::action::{Action, AfterCall};
    use crate::messages::event::Event;
    use crate::testing::{TestBroker, command};

    const LOG_START: PhysicalOffset = PhysicalOffset(500);
    /// The value of the `in_dledger` argument: the brokers of these tests are plain slaves.
    const NOT_IN_DLEDGER: bool = false;

    /// Returns the request that the broker now sends upstream, if any.
    fn take_request(broker: &mut TestBroker) -> Option<Command> {
        broker.advance_millis(0);
        let index = broker.recorded_actions.iter().position(|action| matches!(action, Action::CallUpstream { .. }))?;
        let Action::CallUpstream { command, .. } = broker.recorded_actions.remove(index) else { return None };
        Some(command)
    }

    /// Completes the pending query, and returns the queue ends that the broker passes to the store.
    fn complete_query(broker: &mut TestBroker, response: Result<Command, &str>) -> Option<QueueEnds> {
        let (response, mut actions) = (response.map_err(str::to_owned), Vec::new());
        broker.machine.core.handle(
            broker.now,
            Event::CallCompleted { then: AfterCall::QueueEnds, response },
            &mut actions,
        );
        actions.into_iter().find_map(|action| match action {
            Action::AdoptQueueEnds { ends } => Some(ends),
            _ => None,
        })
    }

    fn slave() -> TestBroker {
        TestBroker::with_config("brokerRole = \"SLAVE\"\nbrokerId = 1")
    }

    #[test]
    fn a_slave_fetches_queue_ends_before_a_nonzero_start_and_stops_waiting_after_a_timeout() {
        let mut broker = slave();
        assert_eq!(take_request(&mut broker), None, "no query until a log starts at a nonzero offset");
        let now = broker.now.steady;
        broker.machine.core.ha.queue_ends_fetcher.schedule_fetch_if_needed(
            &broker.machine.core.context,
            now,
            LOG_START,
            None,
            NOT_IN_DLEDGER,
        );
        assert_eq!(take_request(&mut broker).map(|command| command.code), Some(own::QUEUE_ENDS));
        assert_eq!(take_request(&mut broker), None, "only one query is in flight");
        complete_query(&mut broker, Err("refused"));
        assert_eq!(take_request(&mut broker), None);
        broker.advance_millis(RETRY_MILLIS);
        assert!(
            take_request(&mut broker).is_some()
                && !broker.machine.core.ha.queue_ends_fetcher.may_start_log_at(
                    &broker.machine.core.context,
                    LOG_START,
                    None,
                    NOT_IN_DLEDGER
                )
        );
        broker.advance_millis(WAIT_TIMEOUT_MILLIS);
        assert!(broker.machine.core.ha.queue_ends_fetcher.may_start_log_at(
            &broker.machine.core.context,
            LOG_START,
            None,
            NOT_IN_DLEDGER
        ));

        // After a restart, the slave has the log and keeps querying.
        let mut restarted = slave();
        restarted.machine.core.ha.queue_ends_fetcher.schedule_fetch_at_startup();
        assert_eq!(take_request(&mut restarted).map(|command| command.code), Some(own::QUEUE_ENDS));

        // Queue ends that were reported before the master's log reached `LOG_START` are too old.
        let ends_position = |offset: i64| Some(PhysicalOffset(offset));
        broker.machine.core.ha.queue_ends_fetcher.schedule_fetch_if_needed(
            &broker.machine.core.context,
            now,
            LOG_START,
            ends_position(500),
            NOT_IN_DLEDGER,
        );
        assert_eq!(
            [499, 500].map(|end| broker.machine.core.ha.queue_ends_fetcher.may_start_log_at(
                &broker.machine.core.context,
                LOG_START,
                ends_position(end),
                NOT_IN_DLEDGER
            )),
            [false, true]
        );
    }

    #[test]
    fn queue_ends_that_exceed_one_response_are_fetched_in_pages() {
        let mut master = TestBroker::new();
        let topics = ["t1", "t2", "t3", "t4", "t5"];
        for topic in topics {
            master.create_topic(topic);
            master.produce(topic, 1, "m", "");
        }
        let expected = master.machine.store.view().queue_ends();
        assert_eq!(expected.ends.len(), topics.len());
        for (page_bytes, expected_pages) in [(0, 5), (200, 3), (PAGE_BYTES_MAX, 1)] {
            let mut broker = slave();
            broker.machine.core.ha.queue_ends_fetcher.schedule_fetch_at_startup();
            let mut results = Vec::new();
            while let Some(mut request) = take_request(&mut broker) {
                assert!(request.ext.get(PAGE_BYTES_FIELD).is_some());
                request.ext.set_number(PAGE_BYTES_FIELD, page_bytes);
                let id = master.send(request);
                results.push(complete_query(&mut broker, Ok(master.take_response(id).unwrap())));
            }
            assert_eq!((results.len(), results.pop().flatten().as_ref()), (expected_pages, Some(&expected)));
        }
    }

    #[test]
    fn a_java_master_is_queried_for_each_queue() {
        let mut broker = slave();
        let now = broker.now.steady;
        broker.machine.core.ha.queue_ends_fetcher.schedule_fetch_if_needed(
            &broker.machine.core.context,
            now,
            LOG_START,
            None,
            NOT_IN_DLEDGER,
        );
        take_request(&mut broker);
        complete_query(&mut broker, Ok(Command { code: response::REQUEST_CODE_NOT_SUPPORTED, ..Command::default() }));
        let exchange = |broker: &mut TestBroker, code: i32, fields: &[(&str, &str)], body: &str| {
            assert_eq!(take_request(broker).map(|command| command.code), Some(code));
            complete_query(broker, Ok(command(response::SUCCESS, fields, body.to_owned())))
        };
        let info = r#"{"table":{"commitLogMaxOffset":"900","dispatchBehindBytes":"100"}}"#;
        exchange(&mut broker, request::GET_BROKER_RUNTIME_INFO, &[], info);
        let topics = r#"{"topicConfigTable":{"T":{"readQueueNums":2,"writeQueueNums":1},"U":{"readQueueNums":0,"writeQueueNums":1}}}"#;
        exchange(&mut broker, request::GET_ALL_TOPIC_CONFIG, &[], topics);
        // The responses are for U's queue, then for T's queues 1 and 0.
        let adopted =
            ["0", "40", "7"].map(|end| exchange(&mut broker, request::GET_MAX_OFFSET, &[("offset", end)], ""));
        let ends = BTreeMap::from([("T".to_owned(), BTreeMap::from([(0, 7), (1, 40)]))]);
        assert_eq!(adopted, [None, None, Some(QueueEnds { ends, position: 800 })]);
        assert_eq!(take_request(&mut broker), None);
    }
}
