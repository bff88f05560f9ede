//! Tasks that read the store for one request each, beside the actor. What takes only a moment the actor may read itself.
//!
//! A read is tried with what the page cache holds; only if that does not suffice it waits for a thread of the I/O pool.
//! At most [`COLD_READS_MAX`] times its `io_weight` reads of one broker wait for the disk at a time; more queue up here, not in the pool.

use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::Semaphore;

use crate::env::mailbox::Sender;
use crate::env::{Share, TaskKind, Tasks, let_sockets_be_polled};
use crate::protocol::command::Command;
use crate::protocol::filter::TagFilter;
use crate::protocol::ids::{Millis, QueueOffset};
use crate::protocol::topic_name;
use crate::remoting::{Connection, ReadPermit, ReplySlot};
use crate::store::{Batch, GetStatus, Patience, ReadError, ReadRequest, View};

use super::actor::Inbound;
use crate::broker::admin::handler::query_message::Query;
use crate::broker::engine::action::AfterRecord;
use crate::broker::engine::event::{DelayedUnit, Event, Pulled};
use crate::broker::engine::scan::Scan;
use crate::broker::error::Error;
use crate::broker::offsets::reset_plan::OffsetSearch;
use crate::broker::pull::handler;
use crate::broker::pull::long_poll::Pull;
use crate::broker::scheduled::delay::copies::copied_from;
use crate::broker::scheduled::delay::levels::queue_of;
use crate::protocol::headers::offset::Boundary;
use crate::protocol::ids::PhysicalOffset;

/// Reads of one broker that may wait for the disk at a time.
pub const COLD_READS_MAX: usize = 16;

/// Bytes of one pull at most, beside the store's own limits (Java: `MAX_PULL_MSG_SIZE` is 128 MiB; a frame is 16 MiB).
const PULL_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Answered pulls that wait for the actor's next turn at most; it is woken for more.
const PULLED_MAX: usize = 1024;

/// Units of a delay level that are read at a time.
const DELAYED_UNITS_MAX: i64 = 64;

/// A queue with no more messages for a pull is read without a task of its own.
const AT_ONCE_MAX: i64 = 4;

/// What became of a pull that was to be read at once.
pub(crate) enum ReadAtOnce {
    /// Messages: the answer with them, and what the core hears.
    Found { slot: ReplySlot, answer: Command, pulled: Pulled },
    /// Nothing, for the core to hear.
    Nothing(Inbound),
    /// A task reads and answers.
    Later,
}

/// Starts reads.
#[derive(Clone)]
pub(crate) struct Readers {
    view: View,
    tasks: Tasks,
    share: Share,
    cold: Arc<Semaphore>,
    results: Sender<Inbound>,
    /// Answered pulls that the actor has not heard of: it is not woken for figures.
    pulled: Arc<Mutex<Vec<Pulled>>>,
    owner: Arc<str>,
}

impl Readers {
    pub(crate) fn new(
        view: View,
        tasks: Tasks,
        (share, weight): (Share, usize),
        results: Sender<Inbound>,
        owner: Arc<str>,
    ) -> Readers {
        let (cold, pulled) = (Arc::new(Semaphore::new(COLD_READS_MAX * weight)), Arc::default());
        Readers { view, tasks, share, cold, results, pulled, owner }
    }

    /// The pulls that were answered since the last call; `pulled` must be empty.
    pub(super) fn take_pulled(&self, pulled: &mut Vec<Pulled>) {
        std::mem::swap(&mut *self.pulled.lock().unwrap_or_else(PoisonError::into_inner), pulled);
    }

    /// Leaves word of a pull that is answered for the actor's next turn, which comes with the consumer's next request or within a second.
    async fn leave(&self, pulled: Pulled) {
        let excess = {
            let mut waiting = self.pulled.lock().unwrap_or_else(PoisonError::into_inner);
            if waiting.len() < PULLED_MAX {
                waiting.push(pulled);
                return;
            }
            pulled
        };
        self.report(Inbound::Event(Event::Pulled(excess))).await;
    }

    /// Reads for a pull on the caller's thread when that takes a moment: few messages that are in memory, for a peer that has room.
    pub(super) fn pull_at_once(&self, pull: Box<Pull>, mut slot: ReplySlot) -> ReadAtOnce {
        let end = self.view.queue_range(&pull.topic, pull.queue).max;
        // One message may wake any number of filtering pulls, and each has a budget of its own.
        if pull.search.is_none()
            && pull.from >= end + -AT_ONCE_MAX
            && slot.may_read_now()
            && let Ok(batch) = read_batch(&self.view, &pull, Patience::CachedOnly)
        {
            if batch.read.status != GetStatus::Found {
                return ReadAtOnce::Nothing(Inbound::NothingPulled { pull, read: batch.read, slot });
            }
            let (pulled, answer) = found(&pull, batch);
            return ReadAtOnce::Found { slot, answer, pulled };
        }
        self.pull(pull, slot);
        ReadAtOnce::Later
    }

    /// Reads for a pull; messages are answered from here.
    pub(crate) fn pull(&self, pull: Box<Pull>, mut slot: ReplySlot) {
        let readers = self.clone();
        self.spawn(async move {
            if !slot.may_read().await {
                return;
            }
            match readers.batch(&pull).await {
                Ok(batch) if batch.read.status == GetStatus::Found => {
                    let (pulled, answer) = found(&pull, batch);
                    readers.leave(pulled).await;
                    slot.answer(answer);
                }
                Ok(batch) => {
                    if pull.search.is_some() {
                        let_sockets_be_polled().await;
                    }
                    readers.report(Inbound::NothingPulled { pull, read: batch.read, slot }).await;
                }
                Err(error) => slot.answer(error.to_response()),
            }
        });
    }

    /// Runs a lookup and answers.
    pub(crate) fn query(&self, query: Box<Query>, mut slot: ReplySlot) {
        let readers = self.clone();
        self.spawn(async move {
            if !slot.may_read().await {
                return;
            }
            let answer = readers.read(move |view, patience| query.run(view, patience)).await;
            slot.answer(answer.unwrap_or_else(|error| error.to_response()));
        });
    }

    /// Reads one record for the core.
    pub(crate) fn record(&self, at: PhysicalOffset, then: AfterRecord) {
        let readers = self.clone();
        self.spawn(async move {
            let record = readers.read(move |view, patience| view.record_at(at, patience)).await;
            let record = record.map_err(|error| error.to_string());
            readers.report(Inbound::Event(Event::RecordRead { then, record })).await;
        });
    }

    /// Reads the next units of a delay level.
    pub(crate) fn delayed(&self, level: usize, from: QueueOffset) {
        let readers = self.clone();
        self.spawn(async move {
            let units = readers.read(move |view, patience| delayed_units(view, level, from, patience)).await;
            let units = units.map_err(|error| error.to_string());
            readers.report(Inbound::Event(Event::DelayedRead { level, from, units })).await;
        });
    }

    /// Reads for a part of the broker.
    pub(crate) fn scan(&self, scan: Arc<dyn Scan>) {
        let readers = self.clone();
        self.spawn(async move {
            let event = readers.run_scan(scan).await;
            readers.report(Inbound::Event(event)).await;
        });
    }

    /// Reads messages for responses when their connections have room. A connection may bring its permit along.
    pub(super) fn scan_for(&self, scan: Arc<dyn Scan>, recipients: Vec<(Connection, Option<ReadPermit>)>) {
        let readers = self.clone();
        self.spawn(async move {
            let (mut permits, mut congested) = (Vec::with_capacity(recipients.len()), Vec::new());
            for (connection, permit) in recipients {
                match permit.filter(ReadPermit::is_still_covered).or_else(|| connection.try_permit()) {
                    Some(permit) => permits.push(permit),
                    None => congested.push(connection),
                }
            }
            if !congested.is_empty()
                && let Some(event) = scan.postponed(congested.iter().map(Connection::id).collect())
            {
                drop(permits);
                return readers.report(Inbound::Postponed { event, congested }).await;
            }
            for connection in congested {
                permits.extend(connection.permit().await);
            }
            let event = readers.run_scan(scan).await;
            let charge = |permit: ReadPermit| {
                let bytes = event.bytes_for(permit.connection());
                permit.into_charge(bytes)
            };
            let charges = permits.into_iter().map(charge).collect();
            readers.report(Inbound::Charged { event, charges }).await;
        });
    }

    async fn run_scan(&self, scan: Arc<dyn Scan>) -> Event {
        let wanted = Arc::clone(&scan);
        let event = self.read(move |view, patience| wanted.read(view, patience)).await;
        if scan.is_filtering() {
            let_sockets_be_polled().await;
        }
        event.unwrap_or_else(|error| scan.failed(error.to_string()))
    }

    /// Says when more may be read for a peer.
    pub(super) fn await_relief(&self, connection: Connection) {
        let results = self.results.clone();
        self.spawn(async move {
            let permit = connection.permit().await;
            let _ended = results.send(Inbound::Relieved { connection: connection.id(), permit }).await;
        });
    }

    /// Finds the offsets of a time.
    pub(super) fn find_offsets(&self, search: Box<OffsetSearch>) {
        let readers = self.clone();
        self.spawn(async move {
            let wanted = search.clone();
            let offsets = readers.read(move |view, patience| offsets_of_time(view, &wanted, patience)).await;
            let offsets = offsets.map_err(|error| error.to_string());
            readers.report(Inbound::Event(Event::OffsetsFound { search, offsets })).await;
        });
    }

    /// Reads messages of a queue.
    async fn batch(&self, pull: &Pull) -> Result<Batch, Error> {
        match read_batch(&self.view, pull, Patience::CachedOnly) {
            Err(ReadError::WouldBlock) => {
                let pull = pull.clone();
                self.read_cold(move |view| read_batch(view, &pull, Patience::MayBlock)).await
            }
            result => result.map_err(|error| Error::Read { reason: error.to_string() }),
        }
    }

    /// Reads from the page cache, or where waiting is allowed.
    async fn read<T, F>(&self, read: F) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Fn(&View, Patience) -> Result<T, ReadError> + Send + 'static,
    {
        match read(&self.view, Patience::CachedOnly) {
            Err(ReadError::WouldBlock) => self.read_cold(move |view| read(view, Patience::MayBlock)).await,
            result => result.map_err(|error| Error::Read { reason: error.to_string() }),
        }
    }

    /// The store.
    pub(crate) fn view(&self) -> &View {
        &self.view
    }

    /// Reads where waiting is allowed.
    pub(crate) async fn read_cold<T, F>(&self, read: F) -> Result<T, Error>
    where
        T: Send + 'static,
        F: FnOnce(&View) -> Result<T, ReadError> + Send + 'static,
    {
        let stopped = || Error::Busy { reason: "the broker is stopping, try another one".to_owned() };
        let _turn = self.cold.acquire().await.map_err(|_| stopped())?;
        let view = self.view.clone();
        let result = self.share.run(move || read(&view)).await;
        let result = result.map_err(|full| Error::Busy { reason: full.to_string() })?;
        result.map_err(|error| Error::Read { reason: error.to_string() })
    }

    /// Tells the actor; when it has ended nobody wants to know.
    async fn report(&self, inbound: Inbound) {
        let _ended = self.results.send(inbound).await;
    }

    fn spawn(&self, read: impl Future<Output = ()> + Send + 'static) {
        // The reader reports to the actor; nobody joins it.
        drop(self.tasks.spawn(TaskKind::Read, &self.owner, read));
    }
}

/// What the core hears of messages that were found, and the answer with them.
fn found(pull: &Pull, batch: Batch) -> (Pulled, Command) {
    let (topic, group) = (Arc::clone(&pull.topic), Arc::clone(&pull.group));
    let (next, messages, bytes) = (batch.read.next, batch.lengths.len(), batch.read.bytes);
    let pulled = Pulled { topic, group, queue: pull.queue, next, messages, bytes };
    (pulled, handler::answer(pull, &batch.read, batch.records))
}

pub(crate) fn read_batch(view: &View, pull: &Pull, patience: Patience) -> Result<Batch, ReadError> {
    let batch = read_subscribed(view, pull, patience)?;
    Ok(match &pull.retry_filter {
        Some(filter) => filter.apply(batch),
        None => batch,
    })
}

fn read_subscribed(view: &View, pull: &Pull, patience: Patience) -> Result<Batch, ReadError> {
    if let Some(search) = &pull.search {
        return search.read(view, &pull.topic, pull.queue, pull.from, pull.messages_max, patience);
    }
    let wanted = |code: i64| pull.tags.matches(code);
    let filter: Option<&(dyn Fn(i64) -> bool + Sync)> = if pull.tags == TagFilter::All { None } else { Some(&wanted) };
    let request = ReadRequest {
        topic: &pull.topic,
        queue: pull.queue,
        from: pull.from,
        max_messages: pull.messages_max,
        max_bytes: PULL_BYTES_MAX,
        filter,
    };
    view.read_batch(&request, patience)
}

/// The next messages of a delay level, with those that are gone: a place that damage has emptied must not stop the level.
///
/// # Errors
/// [`ReadError`].
pub fn delayed_units(
    view: &View,
    level: usize,
    from: QueueOffset,
    patience: Patience,
) -> Result<Vec<DelayedUnit>, ReadError> {
    let queue = queue_of(level);
    let range = view.queue_range(topic_name::SCHEDULE, queue);
    let first = from.max(range.min);
    let (mut units, mut copied, expiring) = (Vec::new(), None, view.expiring());
    for number in 0..DELAYED_UNITS_MAX.min(range.max - first) {
        let offset = first + number;
        let unit = view.queue_unit(topic_name::SCHEDULE, queue, offset, patience)?;
        let record = unit.map(|unit| view.record_at(unit.physical, patience)).transpose()?.flatten();
        let has_expired = || match unit {
            Some(unit) => unit.physical < view.log_range().0,
            None => offset < view.queue_range(topic_name::SCHEDULE, queue).min,
        };
        let is_damaged = record.is_none() && !has_expired();
        let due = Millis(unit.map_or(0, |unit| unit.tags_code));
        let position = unit.map(|unit| unit.physical).filter(|position| expiring.is_some_and(|end| *position < end));
        if let (Some(position), None) = (position, &copied) {
            copied = Some(copied_from(view, level, position, patience)?);
        }
        let is_copied = position.zip(copied.as_ref()).map(|(position, copied)| copied.contains(&position));
        units.push(DelayedUnit { offset, due, record, is_damaged, is_copied });
    }
    Ok(units)
}

/// The offsets that a reset moves a group to.
///
/// # Errors
/// [`ReadError`].
pub fn offsets_of_time(
    view: &View,
    search: &OffsetSearch,
    patience: Patience,
) -> Result<Vec<(crate::protocol::ids::QueueId, QueueOffset)>, ReadError> {
    let offset = |queue| match search.time {
        Some(time) => view.offset_by_time(&search.topic, queue, time, Boundary::Lower, patience),
        None => Ok(view.queue_range(&search.topic, queue).max),
    };
    search.queues.iter().map(|queue| Ok((*queue, offset(*queue)?))).collect()
}
