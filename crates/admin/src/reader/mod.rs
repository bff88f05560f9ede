//! Reading a topic without joining a group or moving an offset.
//!
//! ```text
//! backlog: one cursor per queue, merged by store time, up to the end that each queue had at the start
//!    |  with `follow`
//!    v
//! live:    one long poll per queue, in order of arrival; the route is refreshed to find new masters and queues
//! ```
//!
//! A reader holds at most one pull response per queue, so its memory does not depend on the number of messages. The
//! exception is a search by key or id without `follow`: if the brokers' indexes can serve it, all matches are fetched
//! at the start. A reader of the last N messages also holds those.

pub(super) mod cursor;
pub(super) mod range;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{FuturesUnordered, StreamExt};
use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::ids::Millis;
use mqcontainer_protocol::topic_name;

use self::cursor::{Cursor, PullOutcome, ReadContext};
use self::range::ReadRange;
use super::client::{concurrently, try_concurrently};
use super::error::split_off_errors;
use super::{AdminClient, Broker, Error, Message, MessageFilter, Partial};

/// How long a broker may hold a pull. A broker that hangs is noticed after this time plus the request timeout.
const LONG_POLL_TIME: Duration = Duration::from_secs(5);

/// The minimum time between the starts of two pulls of a queue, if the first one made no progress.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// The interval at which a reader with `follow` refreshes the route.
const ROUTE_REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// The key in `Reader::reported_failures` for a failure to fetch the route or open the queues.
const NO_BROKER: &str = "";

/// A position in each queue of a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Position {
    /// The oldest stored message.
    #[default]
    First,
    /// The end of the queue, after the newest message.
    Last,
    /// The first message that was stored at or after this time.
    Time(Millis),
}

/// What a [`Reader`] reads. The default is every message that the topic holds.
#[derive(Clone, Debug, Default)]
pub struct ReadOptions {
    /// Where to start.
    pub from: Position,
    /// Whether to wait for new messages, and for the topic if it does not exist yet.
    pub follow: bool,
    /// Selects messages. With a key or an id, the brokers' indexes are used where possible.
    pub filter: MessageFilter,
    /// The group named in pull requests instead of `TOOLS_CONSUMER`, for a user who may not use that group. It should
    /// be a group without consumers. Brokers deliver a group's offset reset to whoever pulls first, so the reader could
    /// intercept a reset that is meant for a consumer.
    pub group: Option<String>,
}

/// An item that a [`Reader`] yields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadEvent {
    /// A message. The messages of one queue are yielded in order.
    Message(Message),
    /// Some messages cannot be read and will be missing.
    Gap(Error),
    /// A reader with `follow` cannot read from a broker at the moment. It keeps trying and resumes where it stopped.
    Interrupted(Error),
}

/// The sort key for merging the backlog: store time, message id and cursor index. Each producer generates ascending
/// ids, so its messages of the same millisecond are yielded in the order in which it sent them.
type MergeKey = Reverse<(i64, String, usize)>;

/// A [`Reader`]'s progress through the messages that the topic held when the reader was created.
#[derive(Clone, Debug)]
pub struct ReadProgress {
    scanned: Arc<AtomicU64>,
    total: u64,
}

impl ReadProgress {
    /// Returns the number of messages to scan, before filtering.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.total
    }

    /// Returns the number of messages that have been scanned.
    #[must_use]
    pub fn scanned(&self) -> u64 {
        self.scanned.load(Ordering::Relaxed).min(self.total)
    }
}

/// The stage of a reader. `Opened`: nothing has been pulled yet. `Backlog`: it reads the messages that existed at the
/// start. `Live`: it waits for new messages.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Opened,
    Backlog,
    Live,
}

enum LiveEvent {
    Pulled(Cursor, Result<PullOutcome, Error>),
    /// The current primary of each broker name (the master, or else a slave), and cursors for new queues.
    RouteRefreshed(Partial<(Vec<Broker>, Vec<Cursor>)>),
}

/// A stream of the messages of a topic, created by [`AdminClient::read`].
pub struct Reader {
    context: Arc<ReadContext>,
    follow: bool,
    range: ReadRange,
    /// With `range.last`, the newest messages so far. They are yielded at the end of the backlog.
    last_messages: VecDeque<Message>,
    /// Where to start in a queue that appears later.
    new_queue_start: Position,
    /// The events that `next` returns before it reads any further.
    ready_events: VecDeque<ReadEvent>,
    backlog: Vec<Cursor>,
    /// The next message of each backlog cursor, oldest first.
    next_messages: BinaryHeap<MergeKey>,
    /// The index of the backlog cursor whose message was yielded last. It must be refilled before the merge continues.
    cursor_to_refill: Option<usize>,
    /// The number of messages in the backlog at the start.
    total: u64,
    phase: Phase,
    /// The running long polls and the next route refresh.
    live_requests: FuturesUnordered<BoxFuture<'static, LiveEvent>>,
    /// The broker names and queue ids that have a cursor.
    queues: BTreeSet<(String, i32)>,
    /// The broker to read from for each broker name: the master, or else a slave.
    primaries: BTreeMap<String, Broker>,
    /// The brokers whose current failure has been reported, by name or `NO_BROKER`. The value is whether access was
    /// denied.
    reported_failures: BTreeMap<String, bool>,
}

impl AdminClient {
    /// Starts to read a topic.
    ///
    /// # Errors
    /// No NameServer responds, or the topic does not exist and `options.follow` is false.
    pub async fn read(&self, topic: &str, options: ReadOptions) -> Result<Reader, Error> {
        self.read_range(topic, options, &ReadRange::default()).await
    }

    /// Like [`AdminClient::read`], for a part of the topic.
    #[doc(hidden)]
    pub async fn read_range(&self, topic: &str, options: ReadOptions, range: &ReadRange) -> Result<Reader, Error> {
        let ReadOptions { from, follow, filter, group } = options;
        let context = ReadContext::new(self, topic, group.as_deref(), filter);
        let new_queue_start = if from == Position::Last { Position::Time(self.now()) } else { from };
        let mut reader = Reader::new(Arc::clone(&context), follow, range.clone(), new_queue_start);
        let Partial { value: brokers, mut errors } = match range.brokers(self, topic).await {
            // A light message queue never gets a route, so there is nothing to wait for.
            Err(error @ (Error::NotFound { .. } | Error::BrokerMissing { .. }))
                if follow && !topic_name::is_lmq(topic) =>
            {
                Partial { value: Vec::new(), errors: vec![error] }
            }
            result => result?,
        };
        let found = if follow { None } else { self.look_up_in_indexes(&brokers, topic, &context.filter).await };
        if let Some(found) = found {
            let mut messages = found.collect_errors_into(&mut errors);
            messages.retain(|message| !matches!(new_queue_start, Position::Time(time) if message.stored_at < time.0));
            for message in messages.into_iter().filter(|message| range.contains(message)) {
                reader.on_backlog_message(message);
            }
        } else {
            let mut cursors =
                open_cursors(&context, &brokers, from, range, &BTreeSet::new()).await.collect_errors_into(&mut errors);
            if let Some(queue) = range.queue.filter(|_| cursors.is_empty() && errors.is_empty()) {
                return Err(Error::not_found("queue", &format!("{queue} of topic {topic}")));
            }
            // With a filter, the last matches can be anywhere in a queue.
            if let Some(last) = range.last.filter(|_| context.filter.accepts_all()) {
                for cursor in &mut cursors {
                    cursor.next = cursor.next.max(cursor.end - i64::try_from(last).unwrap_or(i64::MAX));
                }
            }
            reader.queues = cursors.iter().map(|cursor| (cursor.broker.name.clone(), cursor.queue)).collect();
            reader.total = cursors.iter().map(Cursor::remaining).sum();
            reader.backlog = cursors;
        }
        for error in errors {
            reader.report_failure(NO_BROKER, error);
        }
        Ok(reader)
    }
}

/// Opens a cursor for each readable queue of `brokers` that is in `range` and not in `known_queues`.
pub(super) async fn open_cursors(
    context: &Arc<ReadContext>,
    brokers: &[Broker],
    from: Position,
    range: &ReadRange,
    known_queues: &BTreeSet<(String, i32)>,
) -> Partial<Vec<Cursor>> {
    let route = match context.admin.route(&context.topic).await {
        Ok(route) => route.unwrap_or_default(),
        Err(error) => return Partial { value: Vec::new(), errors: vec![error] },
    };
    let mut open_futures = Vec::new();
    for broker in brokers {
        let data = route.queue_datas.iter().find(|data| data.broker_name == broker.name);
        let queues = (0..data.map_or(0, |data| data.read_queue_nums))
            .filter(|queue| range.has_queue(*queue) && !known_queues.contains(&(broker.name.clone(), *queue)))
            .map(|queue| range.open(context, broker, queue, from));
        open_futures.push(try_concurrently(queues.collect()));
    }
    let mut errors = Vec::new();
    let cursors = split_off_errors(concurrently(open_futures).await, &mut errors);
    Partial { value: cursors.into_iter().flatten().collect(), errors }
}

impl Reader {
    fn new(context: Arc<ReadContext>, follow: bool, range: ReadRange, new_queue_start: Position) -> Reader {
        Reader {
            context,
            follow,
            range,
            last_messages: VecDeque::new(),
            new_queue_start,
            ready_events: VecDeque::new(),
            backlog: Vec::new(),
            next_messages: BinaryHeap::new(),
            cursor_to_refill: None,
            total: 0,
            phase: Phase::Opened,
            live_requests: FuturesUnordered::new(),
            queues: BTreeSet::new(),
            primaries: BTreeMap::new(),
            reported_failures: BTreeMap::new(),
        }
    }

    /// Returns the next event, or `None` at the end. A reader with `follow` never ends.
    pub async fn next(&mut self) -> Option<ReadEvent> {
        loop {
            if let Some(event) = self.ready_events.pop_front() {
                return Some(event);
            }
            if self.phase == Phase::Opened {
                self.start_backlog().await;
            } else if let Some(index) = self.cursor_to_refill {
                let fill_result = self.backlog[index].fill().await;
                self.cursor_to_refill = None;
                self.on_filled(index, fill_result);
            } else if let Some(Reverse((_, _, index))) = self.next_messages.pop() {
                self.cursor_to_refill = Some(index);
                if let Some(message) = self.backlog[index].buffer.pop_front() {
                    self.on_backlog_message(message);
                }
            } else if let Some(message) = self.last_messages.pop_front() {
                return Some(ReadEvent::Message(message));
            } else if self.follow && self.phase == Phase::Backlog {
                self.start_live();
            } else {
                let event = self.live_requests.next().await?;
                self.on_live_event(event);
            }
        }
    }

    /// Returns a handle that shows the progress, also while [`Reader::next`] is searching for a match.
    #[must_use]
    pub fn progress(&self) -> ReadProgress {
        ReadProgress { scanned: Arc::clone(&self.context.scanned), total: self.total }
    }

    fn on_backlog_message(&mut self, message: Message) {
        if let Some(last) = self.range.last {
            self.last_messages.push_back(message);
            if self.last_messages.len() > last {
                self.last_messages.pop_front();
            }
        } else {
            self.ready_events.push_back(ReadEvent::Message(message));
        }
    }

    async fn start_backlog(&mut self) {
        let results = concurrently(self.backlog.iter_mut().map(Cursor::fill).collect()).await;
        self.phase = Phase::Backlog;
        for (index, fill_result) in results.into_iter().enumerate() {
            self.on_filled(index, fill_result);
        }
    }

    /// Handles the result of `Cursor::fill`, which pulls until the cursor has a message, and adds that message to
    /// `next_messages`. A cursor that has failed is not read again until the live phase.
    fn on_filled(&mut self, index: usize, fill_result: Result<Vec<Error>, Error>) {
        match fill_result {
            Ok(gaps) => self.ready_events.extend(gaps.into_iter().map(ReadEvent::Gap)),
            Err(error) => self.report_failure(&self.backlog[index].broker.name.clone(), error),
        }
        if let Some(message) = self.backlog[index].buffer.front() {
            self.next_messages.push(Reverse((message.stored_at, message.id.clone(), index)));
        }
    }

    /// Queues an event for a failure of `broker`, unless an earlier event has reported that this broker is failing.
    /// While the reader is being opened, every failure is reported.
    fn report_failure(&mut self, broker: &str, error: Error) {
        // Retrying does not fix denied access, so it is reported even if the broker was already failing.
        let is_denied = error.response_code() == Some(response::NO_PERMISSION);
        let is_new = self.reported_failures.get(broker).is_none_or(|was_denied| is_denied && !was_denied);
        *self.reported_failures.entry(broker.to_owned()).or_default() |= is_denied;
        if is_new || self.phase == Phase::Opened {
            self.ready_events.push_back(if self.follow {
                ReadEvent::Interrupted(error)
            } else {
                ReadEvent::Gap(error)
            });
        }
    }

    fn start_live(&mut self) {
        self.phase = Phase::Live;
        for cursor in std::mem::take(&mut self.backlog) {
            self.start_long_poll(cursor);
        }
        self.schedule_route_refresh();
    }

    fn start_long_poll(&mut self, mut cursor: Cursor) {
        if let Some(primary) = self.primaries.get(&cursor.broker.name) {
            cursor.broker.clone_from(primary);
        }
        let long_poll = async move {
            // The timer starts here, so the duration of the pull counts towards the pause.
            let pause = tokio::time::sleep(RETRY_INTERVAL);
            let outcome = cursor.pull(LONG_POLL_TIME).await;
            if !matches!(outcome, Ok(PullOutcome::Advanced)) {
                pause.await;
            }
            LiveEvent::Pulled(cursor, outcome)
        };
        self.live_requests.push(long_poll.boxed());
    }

    fn schedule_route_refresh(&mut self) {
        let (context, from, known_queues) = (Arc::clone(&self.context), self.new_queue_start, self.queues.clone());
        let range = self.range.clone();
        let refresh = async move {
            tokio::time::sleep(ROUTE_REFRESH_INTERVAL).await;
            let primaries = range.brokers(&context.admin, &context.topic).await;
            let Partial { value: brokers, mut errors } =
                primaries.unwrap_or_else(|error| Partial { value: Vec::new(), errors: vec![error] });
            let cursors =
                open_cursors(&context, &brokers, from, &range, &known_queues).await.collect_errors_into(&mut errors);
            LiveEvent::RouteRefreshed(Partial { value: (brokers, cursors), errors })
        };
        self.live_requests.push(refresh.boxed());
    }

    fn on_live_event(&mut self, event: LiveEvent) {
        match event {
            LiveEvent::Pulled(mut cursor, outcome) => {
                match outcome {
                    Ok(PullOutcome::OffsetOutOfRange(gap)) => self.ready_events.push_back(ReadEvent::Gap(gap)),
                    Ok(PullOutcome::Advanced | PullOutcome::Idle) => {
                        _ = self.reported_failures.remove(&cursor.broker.name)
                    }
                    Err(error) => self.report_failure(&cursor.broker.name, error),
                }
                self.ready_events.extend(cursor.buffer.drain(..).map(ReadEvent::Message));
                self.start_long_poll(cursor);
            }
            LiveEvent::RouteRefreshed(Partial { value: (brokers, cursors), errors }) => {
                self.primaries.extend(brokers.into_iter().map(|broker| (broker.name.clone(), broker)));
                match errors.into_iter().next() {
                    Some(error) => self.report_failure(NO_BROKER, error),
                    None => _ = self.reported_failures.remove(NO_BROKER),
                }
                for cursor in cursors {
                    self.queues.insert((cursor.broker.name.clone(), cursor.queue));
                    self.start_long_poll(cursor);
                }
                self.schedule_route_refresh();
            }
        }
    }
}
