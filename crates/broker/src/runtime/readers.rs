//! Reader tasks, each of which reads the store for one request outside the broker's actor. The actor may do small
//! reads itself.
//!
//! A read is first tried from the page cache. If it would block, it is a cold read and moves to the I/O pool. At most
//! `COLD_READS_PER_IO_WEIGHT` times `io_weight` reads of one broker wait for the disk at a time. Further reads wait for
//! a semaphore in their reader tasks, not in the pool's queue. A read that needs the archive moves on to a thread for
//! that purpose, under limits of its own.
//!
//! A reader either responds to the client or reports its result to the Core. A *scan* is a read that a feature, such as
//! POP, defines for its own use. A *slot* is the handle through which the response to one request is sent. A *read
//! permit* reserves part of a connection's *outbound capacity*, the memory for responses that it has not sent yet.

use std::sync::Arc;
use std::time::Duration;

use mqcontainer_auth::Selection;
use mqcontainer_env::mailbox::Sender;
use mqcontainer_env::{
    Computation, ComputeQueue, INLINE_ITEMS_MAX, PoolShare, TaskKind, Tasks, WaitingThreads, let_sockets_be_polled,
};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::filter::TagFilter;
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_remoting::{Connection, ReadPermit, ReplySlot};
use mqcontainer_store::{GetStatus, ReadBatch, ReadError, ReadMode, ReadRequest, View};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::actor::TaskResult;
use crate::basics::error::Error;
use crate::basics::scan::Scan;
use crate::features::admin::query_message::Query;
use crate::features::pull::long_poll::{Pull, Sharing};
use crate::handlers::pull;
use crate::messages::event::{Event, PullCompleted};
use crate::tables::filter::retry::{filter_batch, is_diverted};

/// The maximum number of concurrent disk reads of one broker, per unit of the setting `io_weight`, which is the
/// broker's share of the I/O pool.
pub(crate) const COLD_READS_PER_IO_WEIGHT: usize = 16;

/// The maximum number of one broker's concurrent reads from its archive.
const ARCHIVE_READS_MAX: usize = 16;

/// How long a read waits for a thread that reads the archive. Each request to a bucket has a time limit of its own.
const ARCHIVE_WAIT_MAX: Duration = Duration::from_secs(10);

/// The maximum size of a pull's messages, in addition to the store's limits. Java's `MAX_PULL_MSG_SIZE` is 128 MiB, but
/// a response must fit in a remoting frame of 16 MiB.
const PULL_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The maximum number of completed pulls buffered for the actor's next turn. Each further pull is sent to the actor
/// directly, which wakes it.
const COMPLETED_PULLS_MAX: usize = 1024;

/// How long a lookup by commit log offset waits for a message that is written but not dispatched yet.
const DISPATCH_WAIT_MAX: Duration = Duration::from_secs(2);

/// The interval at which such a lookup checks the progress of dispatch.
const DISPATCH_CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// The result of trying to read a pull inline.
pub(crate) enum InlineRead {
    /// Messages were found. `completion` holds the statistics for the Core.
    Found { slot: ReplySlot, response: Command, completion: PullCompleted },
    /// No messages were found. Holds the report for the Core.
    Empty(TaskResult),
    /// A reader task will read and respond.
    Deferred,
}

/// Where a broker's reads may block.
pub(crate) struct ReaderThreads {
    pub(crate) io_share: PoolShare,
    pub(crate) io_weight: usize,
    pub(crate) archive: WaitingThreads,
}

/// Spawns reader tasks for one broker.
#[derive(Clone)]
pub(crate) struct Readers {
    view: View,
    tasks: Tasks,
    io_share: PoolShare,
    cold_read_permits: Arc<Semaphore>,
    archive_threads: WaitingThreads,
    archive_read_permits: Arc<Semaphore>,
    /// Held while a large response is computed. A broker computes one at a time, so that a flood of requests for its
    /// metadata tables cannot fill the queue of the compute pool, which all brokers need for saving their files.
    large_response_lock: Arc<tokio::sync::Mutex<()>>,
    /// Runs the decoding of large heartbeats. It does not use `large_response_lock`, because a heartbeat must not wait
    /// behind a series of large responses.
    compute_queue: ComputeQueue,
    task_result_sender: Sender<TaskResult>,
    /// Completed pulls not yet reported to the actor. They only update statistics, so they do not wake it.
    completed_pulls: Arc<Mutex<Vec<PullCompleted>>>,
    /// The broker's name in logs and task accounting.
    broker_label: Arc<str>,
}

impl Readers {
    pub(crate) fn new(
        view: View,
        tasks: Tasks,
        ReaderThreads { io_share, io_weight, archive }: ReaderThreads,
        task_result_sender: Sender<TaskResult>,
        broker_label: Arc<str>,
    ) -> Readers {
        let (cold_read_permits, completed_pulls) =
            (Arc::new(Semaphore::new(COLD_READS_PER_IO_WEIGHT * io_weight)), Arc::default());
        let large_response_lock = Arc::default();
        let compute_queue = ComputeQueue::new(tasks.compute_pool());
        Readers {
            view,
            tasks,
            io_share,
            cold_read_permits,
            archive_threads: archive,
            archive_read_permits: Arc::new(Semaphore::new(ARCHIVE_READS_MAX)),
            large_response_lock,
            compute_queue,
            task_result_sender,
            completed_pulls,
            broker_label,
        }
    }

    /// Adjusts the number of concurrent disk reads to a new `io_weight`.
    pub(super) fn change_io_weight(&self, old: usize, new: usize) {
        let permits = Arc::clone(&self.cold_read_permits);
        let difference = COLD_READS_PER_IO_WEIGHT * old.abs_diff(new);
        if new >= old {
            return permits.add_permits(difference);
        }
        // Running reads may hold the permits that have to go.
        self.spawn(async move {
            if let Ok(excess) = permits.acquire_many(u32::try_from(difference).unwrap_or(u32::MAX)).await {
                excess.forget();
            }
        });
    }

    /// Moves the pulls completed since the last call into `completed`, which must be empty.
    pub(super) fn take_completed_pulls(&self, completed: &mut Vec<PullCompleted>) {
        std::mem::swap(&mut *self.completed_pulls.lock(), completed);
    }

    /// Buffers a completed pull until the actor next runs, which happens with the consumer's next request or within a
    /// second.
    async fn record_completed_pull(&self, completed: PullCompleted) {
        let excess = {
            let mut buffered = self.completed_pulls.lock();
            if buffered.len() < COMPLETED_PULLS_MAX {
                buffered.push(completed);
                return;
            }
            completed
        };
        self.report(TaskResult::Event(Event::PullCompleted(excess))).await;
    }

    /// Reads a pull on the caller's thread if at most `backlog_max` messages are left in its queue, it finds its
    /// messages cached, and its connection has outbound capacity. Otherwise spawns a reader.
    pub(super) fn try_pull_inline(&self, pull: Box<Pull>, mut slot: ReplySlot, backlog_max: usize) -> InlineRead {
        let backlog = usize::try_from(self.view.queue_range(&pull.topic, pull.queue).max - pull.from).unwrap_or(0);
        // SQL92 pulls are never read inline. One new message may wake any number of them, and each may evaluate its
        // expression on many records.
        if pull.sql_search.is_none()
            && backlog <= backlog_max
            && slot.try_acquire_read_permit()
            && slot.connection().is_none_or(|recipient| has_memory_for(&self.view, &pull, recipient))
            && let Ok(batch) = read_batch(&self.view, &pull, ReadMode::CacheOnly)
            && slot.admit_response(batch.records.len())
        {
            if batch.result.status != GetStatus::Found {
                return InlineRead::Empty(TaskResult::PullEmpty { pull, read: batch.result, slot });
            }
            let (completion, response) = build_pull_response(&pull, batch);
            return InlineRead::Found { slot, response, completion };
        }
        self.pull(pull, slot);
        InlineRead::Deferred
    }

    /// Spawns a reader for a pull. If it finds messages, it responds directly. The reader first waits until the
    /// connection has outbound capacity, and gives up if the connection closes.
    pub(crate) fn pull(&self, pull: Box<Pull>, mut slot: ReplySlot) {
        let readers = self.clone();
        self.spawn(async move {
            let batch = loop {
                if !slot.acquire_read_permit().await {
                    return readers.refund_credit(&pull).await;
                }
                match readers.read_pull_batch(&pull, slot.connection()).await.transpose() {
                    Some(Ok(batch)) if !slot.admit_response(batch.records.len()) => {}
                    Some(batch) => break batch,
                    None => slot.release_read_permit(),
                }
            };
            match batch {
                Ok(batch) if batch.result.status == GetStatus::Found => {
                    let (completed, response) = build_pull_response(&pull, batch);
                    readers.record_completed_pull(completed).await;
                    slot.respond(response);
                }
                Ok(batch) => {
                    if pull.sql_search.is_some() {
                        // A pull whose filter matched nothing may read again at once. Yield first, so that a series of
                        // such reads does not starve the runtime's network I/O.
                        let_sockets_be_polled().await;
                    }
                    readers.report(TaskResult::PullEmpty { pull, read: batch.result, slot }).await;
                }
                Err(error) => {
                    slot.respond(error.to_response());
                    readers.refund_credit(&pull).await;
                }
            }
        });
    }

    /// Returns the credit of a pull that delivers nothing, so that the group's other queues can use it.
    async fn refund_credit(&self, pull: &Pull) {
        let messages = pull.credit.messages();
        if messages > 0 {
            self.report(TaskResult::Event(Event::PullCreditUnused { group: Arc::clone(&pull.group), messages })).await;
        }
    }

    /// Spawns a reader that runs a query and responds.
    pub(crate) fn query(&self, query: Box<Query>, mut slot: ReplySlot) {
        let readers = self.clone();
        self.spawn(async move {
            if let Query::Message { physical_offset, .. } = &*query {
                readers.wait_for_dispatch(*physical_offset).await;
            }
            let query: Arc<Query> = query.into();
            while slot.acquire_read_permit().await {
                let queue_count = query.queue_count();
                let query = Arc::clone(&query);
                let run = move |view: &View, read_mode| query.run(view, read_mode);
                let response = if queue_count > INLINE_ITEMS_MAX {
                    readers.read_many_queues(queue_count, run).await
                } else {
                    readers.read(run).await
                };
                let response = response.unwrap_or_else(|error| error.to_response());
                if slot.admit_response(response.body.len()) {
                    return slot.respond(response);
                }
            }
        });
    }

    /// Tries a read of many queues from the page cache on the compute pool, and repeats it on the I/O pool if it would
    /// block.
    async fn read_many_queues<F>(&self, queue_count: usize, read: F) -> Result<Command, Error>
    where
        F: Fn(&View, ReadMode) -> Result<Command, ReadError> + Send + 'static,
    {
        let view = self.view.clone();
        let attempt = Computation::new(queue_count, move || (read(&view, ReadMode::CacheOnly), read));
        // The lock is not held while reading from the disk, because a slow disk would then delay the slaves' requests
        // for metadata tables, which take the same lock.
        let (result, read) = {
            let _guard = self.large_response_lock.lock().await;
            self.tasks.compute_pool().run(attempt).await
        };
        match result {
            Err(ReadError::WouldBlock) => self.read_cold(move |view| read(view, ReadMode::Blocking)).await,
            result => self.finish_read(result).await,
        }
    }

    /// Spawns a task that computes a large response on the compute pool and sends it.
    pub(super) fn compute_response(&self, response: Computation<Command>, mut slot: ReplySlot) {
        let readers = self.clone();
        self.spawn(async move {
            if slot.acquire_read_permit().await {
                let _guard = readers.large_response_lock.lock().await;
                slot.respond(readers.tasks.compute_pool().run(response).await);
            }
        });
    }

    /// Waits for the dispatch of the message at `at`. A send can be acknowledged before its message has the consume
    /// queue entry that a lookup by offset needs.
    async fn wait_for_dispatch(&self, at: PhysicalOffset) {
        let mut waited = Duration::ZERO;
        while waited < DISPATCH_WAIT_MAX && (self.view.dispatched()..self.view.log_range().1).contains(&at) {
            tokio::time::sleep(DISPATCH_CHECK_INTERVAL).await;
            waited += DISPATCH_CHECK_INTERVAL;
        }
    }

    /// Runs a computation on the compute pool and reports its event.
    pub(super) fn compute_event(&self, computation: Computation<Event>) {
        let readers = self.clone();
        self.spawn(async move {
            let event = readers.compute_queue.run(computation).await;
            readers.report(TaskResult::Event(event)).await;
        });
    }

    /// Runs a feature's scan and reports its event.
    pub(crate) fn scan(&self, scan: Arc<dyn Scan<Event>>) {
        let readers = self.clone();
        self.spawn(async move {
            let event = readers.run_scan(scan).await;
            readers.report(TaskResult::Event(event)).await;
        });
    }

    /// Runs a scan on the caller's thread. Returns `None` unless its data is cached and all `recipients` have outbound
    /// capacity for it.
    pub(super) fn try_scan_inline<'a>(
        &self,
        scan: &dyn Scan<Event>,
        recipients: impl Iterator<Item = &'a Connection>,
    ) -> Option<TaskResult> {
        let permits: Vec<ReadPermit> = recipients.map(Connection::try_acquire_read_permit).collect::<Option<_>>()?;
        let event = scan.read(&self.view, ReadMode::CacheOnly).ok()?;
        let charge = |permit: ReadPermit| {
            let bytes = event.scanned_bytes_for(permit.connection().id());
            permit.connection().admit_response(bytes).then(|| permit.into_charge(bytes))
        };
        let charges = permits.into_iter().map(charge).collect::<Option<_>>()?;
        Some(TaskResult::ScanFinished { event, charges })
    }

    /// Runs a scan if all connections that will receive its data have outbound capacity. `recipients` lists those
    /// connections, each with its read permit if it already has one. If a connection is congested, the reader reports
    /// the scan as postponed, or waits for capacity if the scan has no `postponed_event`.
    pub(super) fn scan_for_recipients(
        &self,
        scan: Arc<dyn Scan<Event>>,
        recipients: Vec<(Connection, Option<ReadPermit>)>,
    ) {
        let readers = self.clone();
        self.spawn(async move {
            let (mut permits, mut congested) = (Vec::with_capacity(recipients.len()), Vec::new());
            for (connection, permit) in recipients {
                let permit = permit.filter(|_| !connection.is_outbound_overcommitted());
                match permit.or_else(|| connection.try_acquire_read_permit()) {
                    Some(permit) => permits.push(permit),
                    None => congested.push(connection),
                }
            }
            let event = loop {
                if !congested.is_empty()
                    && let Some(event) = scan.postponed_event(congested.iter().map(Connection::id).collect())
                {
                    drop(permits);
                    return readers.report(TaskResult::ScanPostponed { event, congested }).await;
                }
                for connection in congested {
                    permits.extend(connection.acquire_read_permit().await);
                }
                let event = readers.run_scan(Arc::clone(&scan)).await;
                let is_refused = |permit: &mut ReadPermit| {
                    !permit.connection().admit_response(event.scanned_bytes_for(permit.connection().id()))
                };
                congested = permits.extract_if(.., is_refused).map(|permit| permit.connection().clone()).collect();
                if congested.is_empty() {
                    break event;
                }
            };
            // Exchange each permit, which reserved an estimated size, for a charge, which counts the bytes actually
            // read against the connection's outbound capacity.
            let charge = |permit: ReadPermit| {
                let bytes = event.scanned_bytes_for(permit.connection().id());
                permit.into_charge(bytes)
            };
            let charges = permits.into_iter().map(charge).collect();
            readers.report(TaskResult::ScanFinished { event, charges }).await;
        });
    }

    async fn run_scan(&self, scan: Arc<dyn Scan<Event>>) -> Event {
        if let Some(at) = scan.message_to_await() {
            self.wait_for_dispatch(at).await;
        }
        let owned_scan = Arc::clone(&scan);
        let event = self.read(move |view, read_mode| owned_scan.read(view, read_mode)).await;
        if scan.is_filtering() {
            let_sockets_be_polled().await;
        }
        event.unwrap_or_else(|error| scan.failure_event(error.to_string()))
    }

    /// Notifies the actor when a connection has outbound capacity again.
    pub(super) fn notify_when_congestion_clears(&self, connection: Connection) {
        let task_result_sender = self.task_result_sender.clone();
        self.spawn(async move {
            let permit = connection.acquire_read_permit().await;
            let _send_result =
                task_result_sender.send(TaskResult::CongestionCleared { connection: connection.id(), permit }).await;
        });
    }

    /// Reads the messages of a pull. Returns `None` without reading if other reads have used up the memory for
    /// responses since `recipient`, the consumer's connection, granted the read permit.
    async fn read_pull_batch(&self, pull: &Pull, recipient: Option<&Connection>) -> Result<Option<ReadBatch>, Error> {
        let read = |view: &View, pull: &Pull, recipient: Option<&Connection>, read_mode| {
            let has_memory = recipient.is_none_or(|recipient| has_memory_for(view, pull, recipient));
            has_memory.then(|| read_batch(view, pull, read_mode)).transpose()
        };
        match read(&self.view, pull, recipient, ReadMode::CacheOnly) {
            Err(ReadError::WouldBlock) => {
                let (pull, recipient) = (pull.clone(), recipient.cloned());
                self.read_cold(move |view| read(view, &pull, recipient.as_ref(), ReadMode::Blocking)).await
            }
            result => self.finish_read(result).await,
        }
    }

    /// Tries a read from the page cache, and repeats it on the I/O pool if it would block.
    async fn read<T, F>(&self, read: F) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Fn(&View, ReadMode) -> Result<T, ReadError> + Send + 'static,
    {
        match read(&self.view, ReadMode::CacheOnly) {
            Err(ReadError::WouldBlock) => self.read_cold(move |view| read(view, ReadMode::Blocking)).await,
            result => self.finish_read(result).await,
        }
    }

    pub(crate) fn view(&self) -> &View {
        &self.view
    }

    /// Runs a blocking read on the I/O pool, and repeats it on another thread if it needs the archive.
    pub(crate) async fn read_cold<T, F>(&self, read: F) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Fn(&View) -> Result<T, ReadError> + Send + 'static,
    {
        let stopping_error = || Error::Busy { reason: "the broker is stopping, try another one".to_owned() };
        let permit = self.cold_read_permits.acquire().await.map_err(|_| stopping_error())?;
        let view = self.view.clone();
        let result = self.io_share.run(move || (read(&view), read)).await;
        drop(permit);
        match result.map_err(|pool_full| Error::Busy { reason: pool_full.to_string() })? {
            (Err(ReadError::WouldBlock), read) if self.view.uses_archive() => self.read_archive(read).await,
            (result, _) => self.finish_read(result).await,
        }
    }

    async fn read_archive<T, F>(&self, read: F) -> Result<T, Error>
    where
        T: Send + 'static,
        F: FnOnce(&View) -> Result<T, ReadError> + Send + 'static,
    {
        let reserve = async { (self.archive_read_permits.acquire().await, self.archive_threads.reserve().await) };
        let (_permit, thread) = tokio::time::timeout(ARCHIVE_WAIT_MAX, reserve)
            .await
            .map_err(|_| Error::Busy { reason: "too many reads are waiting for the archive; try again".to_owned() })?;
        let view = self.view.with_archive_reads();
        // A thread inherits the CPU priority of its creator. Unlike a reader, this task never runs with a lowered one.
        let task = self.tasks.spawn(TaskKind::Archive, &self.broker_label, thread.run(move || read(&view)));
        let result = match task.await {
            Ok(Ok(result)) => result,
            _ => Err(std::io::Error::other("the read has panicked, or the process is stopping")),
        };
        self.finish_read(result.map_err(|error| Error::Read { reason: error.to_string() })?).await
    }

    /// Converts the error of a read. If the read has met damage, it wakes the actor, whose turn starts the repair.
    async fn finish_read<T>(&self, result: Result<T, ReadError>) -> Result<T, Error> {
        if result.as_ref().is_err_and(ReadError::is_awaiting_repair) {
            self.report(TaskResult::DamageFound).await;
        }
        result.map_err(to_broker_error)
    }

    /// Sends a result to the actor, or drops it if the actor has ended.
    async fn report(&self, task_result: TaskResult) {
        let _send_result = self.task_result_sender.send(task_result).await;
    }

    fn spawn(&self, read: impl Future<Output = ()> + Send + 'static) {
        // The task is detached, because it delivers its own result.
        drop(self.tasks.spawn(TaskKind::Read, &self.broker_label, read));
    }
}

/// Returns whether a pull that has a read permit should be read now. While memory is short, this looks up the size of
/// the first message, so that a large one is not read only to be discarded.
fn has_memory_for(view: &View, pull: &Pull, recipient: &Connection) -> bool {
    if recipient.is_outbound_overcommitted() {
        return false;
    }
    if !recipient.is_outbound_exhausted() || pull.sql_search.is_some() {
        return true;
    }
    let first = view.queue_entry(&pull.topic, pull.queue, pull.from, ReadMode::CacheOnly).ok().flatten();
    first
        .filter(|entry| pull.tags.matches(entry.tags_code))
        .is_none_or(|entry| recipient.admit_response(usize::try_from(entry.size).unwrap_or(0)))
}

fn to_broker_error(error: ReadError) -> Error {
    match error {
        ReadError::Failed(mqcontainer_store::Error::Archive { .. }) => Error::Busy { reason: error.to_string() },
        _ if error.is_awaiting_repair() => Error::Busy { reason: error.to_string() },
        _ => Error::Read { reason: error.to_string() },
    }
}

/// Builds the report for the Core and the response for a pull that found messages.
fn build_pull_response(pull: &Pull, batch: ReadBatch) -> (PullCompleted, Command) {
    let completed = PullCompleted::of(pull, &batch.result, batch.lengths.len());
    (completed, pull::pull_response(pull, &batch.result, batch.records))
}

/// Reads the messages that pass the pull's subscription, its filter for retry topics and its access scope.
pub(crate) fn read_batch(view: &View, pull: &Pull, read_mode: ReadMode) -> Result<ReadBatch, ReadError> {
    let batch = read_matching_subscription(view, pull, read_mode)?;
    if pull.retry_filter.is_none() && pull.scope.is_unrestricted() {
        return Ok(batch);
    }
    Ok(filter_batch(batch, |record| match pull.select(record) {
        Selection::Deliver if pull.sharing == Sharing::Retries && is_diverted(record) => Selection::Withhold,
        selection => selection,
    }))
}

fn read_matching_subscription(view: &View, pull: &Pull, read_mode: ReadMode) -> Result<ReadBatch, ReadError> {
    if let Some(search) = &pull.sql_search {
        return search.read(view, &pull.topic, pull.queue, pull.from, pull.read_limit(), read_mode);
    }
    let matches_tag = |code: i64| pull.tags.matches(code);
    let filter: Option<&(dyn Fn(i64) -> bool + Sync)> =
        if pull.tags == TagFilter::All { None } else { Some(&matches_tag) };
    let request = ReadRequest {
        topic: &pull.topic,
        queue: pull.queue,
        from: pull.from,
        max_messages: pull.read_limit(),
        max_bytes: PULL_BYTES_MAX,
        filter,
    };
    view.read_batch(&request, read_mode)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestBroker;
    use crate::testing::messages::broker_with_topic;
    use mqcontainer_auth::RecordScope;
    use mqcontainer_env::{IoPool, mailbox};

    #[tokio::test(start_paused = true)]
    async fn a_lookup_waits_for_the_dispatch_of_a_stored_message() {
        let mut broker = broker_with_topic("flushDiskType = \"SYNC_FLUSH\"");
        // Without the fsync, the message is not confirmed and so is not dispatched.
        broker.store_jobs_enabled = false;
        let fields = crate::testing::send_fields("t", "0", "");
        broker.send(crate::testing::command(mqcontainer_protocol::codes::request::SEND_MESSAGE_V2, &fields, "a"));
        let view = broker.machine.store.view();
        assert_eq!(view.dispatched(), PhysicalOffset(0));

        let io_pool = IoPool::start(1, 16).unwrap();
        let (task_result_sender, _task_results) = mailbox::bounded(1);
        let archive = WaitingThreads::new("test", 1);
        let threads = ReaderThreads { io_share: io_pool.create_share(1, 1), io_weight: 1, archive };
        let readers = Readers::new(view, Tasks::new(), threads, task_result_sender, "test".into());
        let (slot, response) = ReplySlot::local(&Command::default());
        let query = Query::Message { physical_offset: PhysicalOffset(0), scope: RecordScope::default() };
        readers.query(Box::new(query), slot);
        // The paused clock advances only once the reader has run as far as it can.
        tokio::time::sleep(DISPATCH_WAIT_MAX / 2).await;
        broker.store_jobs_enabled = true;
        broker.advance_millis(1_000);
        assert_eq!(response.await.unwrap().code, 0);
    }

    #[tokio::test]
    async fn a_large_query_that_reads_from_disk_does_not_block_table_responses() {
        let (broker, io_pool) = (TestBroker::new(), IoPool::start(1, 16).unwrap());
        let (task_result_sender, _task_results) = mailbox::bounded(1);
        let view = broker.machine.store.view();
        let archive = WaitingThreads::new("test", 1);
        let threads = ReaderThreads { io_share: io_pool.create_share(1, 1), io_weight: 1, archive };
        let readers = Readers::new(view, Tasks::new(), threads, task_result_sender, "test".into());
        let (lock, was_locked) = (Arc::clone(&readers.large_response_lock), Arc::new(Mutex::new(Vec::new())));
        let recorded = Arc::clone(&was_locked);
        let read = readers.read_many_queues(INLINE_ITEMS_MAX + 1, move |_, read_mode| {
            recorded.lock().push(lock.try_lock().is_err());
            if matches!(read_mode, ReadMode::CacheOnly) { Err(ReadError::WouldBlock) } else { Ok(Command::default()) }
        });
        read.await.unwrap();
        assert_eq!(*was_locked.lock(), [true, false], "only the attempt on the compute pool holds the lock");
    }
}
