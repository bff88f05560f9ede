//! Producer workers: each owns one connection to a broker and a fixed number of slots. Each request in flight occupies
//! one slot.
//!
//! With `--rate`, the load is an open loop: each request is due at a fixed time, and its latency is measured from then.
//! A request is overdue if it is due but all slots are still waiting for responses.

use std::sync::Arc;
use std::time::Duration;

use mqcontainer_env::{Env, Tasks};
use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::Millis;
use mqcontainer_remoting::CallError;

use super::Error;
use super::arguments::{Mode, SendArguments};
use super::cluster::{self, ClientRole, Cluster, QueueAccess, TargetQueue};
use super::completion::Completion;
use super::interval::{IntervalStats, Recorders};
use super::message::{RequestBuilder, SendTimes};
use super::pipeline::Pipeline;
use super::run::{RunningLoad, failure_reason};
use super::schedule::{DueRequest, Overdue, Schedule, Slots};
use super::stored_count::StoredMessageCounter;

/// The timeout of a send (Java: a producer's `sendMsgTimeout`).
const SEND_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause after a request could not be sent, which prevents a busy loop against a dead server.
const ERROR_PAUSE: Duration = Duration::from_millis(10);

/// A task that sends the requests of one connection.
struct Worker {
    context: Arc<SendContext>,
    /// The connection to the broker, with the requests that await a response.
    pipeline: Pipeline<SentRequest>,
    builder: RequestBuilder,
    slots: Slots,
    /// The broker index and the connection index, which select this worker's statistics in `recorders`.
    recorder_key: (usize, usize),
}

/// A request in flight.
struct SentRequest {
    /// The time from which the latency is measured, relative to the start of the load.
    latency_start: Duration,
    /// The total size of the message bodies.
    bytes: u64,
}

/// One reading of the clocks, shared by all requests that are queued together.
#[derive(Clone, Copy)]
struct Now {
    monotonic: Duration,
    /// The time since the start of the load.
    elapsed: Duration,
    /// Microseconds since the Unix epoch.
    unix_us: i64,
}

/// State shared by all workers.
struct SendContext {
    env: Env,
    /// The task group of all workers, which is cancelled when the run ends.
    worker_tasks: Tasks,
    brokers: Vec<BrokerSchedule>,
    recorders: Arc<Recorders>,
    oneway: bool,
    /// The start of the load on the monotonic clock.
    started_at: Duration,
    /// The number of requests to send if `--messages` is given.
    requests_max: Option<u64>,
    /// Counts down each time a worker finishes because `requests_max` is reached.
    completion: Arc<Completion>,
}

/// The target queues and the request schedule of one broker.
struct BrokerSchedule {
    targets: Vec<TargetQueue>,
    schedule: Schedule,
}

/// Starts all workers. They run until their tasks are cancelled or the `--messages` limit is reached.
pub(super) async fn start(arguments: &SendArguments, env: &Env) -> Result<RunningLoad, Error> {
    let common = &arguments.common;
    arguments.check_size()?;
    let in_flight_per_connection = arguments.in_flight_per_connection()?;
    let rate = arguments.request_rate()?;
    let cluster = Cluster::new(common, env);
    let targets = cluster.find_or_create_targets(common, &arguments.topics(), QueueAccess::Write).await?;
    let brokers = cluster::group_by_broker(&targets);
    arguments.check_total_in_flight(brokers.len())?;
    let run_id = env.entropy.next_u64();
    let role = ClientRole::Producer { run_id, group: "bench-producer".into() };
    let masters = cluster.watch_masters(brokers.iter().map(|targets| &targets[0]));
    let mut pipelines = Vec::new();
    for connection in 0..common.connections as usize {
        for (broker, master) in masters.iter().enumerate() {
            let pipeline = cluster.open_pipeline(master, &role, connection, SEND_TIMEOUT).await?;
            pipelines.push(((broker, connection), pipeline));
        }
    }
    let completion = Arc::new(Completion::new(pipelines.len()));
    let recorders = Arc::new(Recorders::new(brokers.len(), common.connections as usize));
    let (oneway, broker_count) = (arguments.mode == Mode::Oneway, brokers.len());
    let stored_message_counter =
        if oneway { Some(StoredMessageCounter::take_baseline(&cluster, &brokers).await?) } else { None };
    let builder = RequestBuilder::new("bench-producer", arguments.request_shape(), run_id);
    let new_schedule =
        |(index, targets)| BrokerSchedule { targets, schedule: Schedule::new(rate, index, broker_count) };
    let context = Arc::new(SendContext {
        env: env.clone(),
        worker_tasks: cluster.worker_tasks.clone(),
        brokers: brokers.into_iter().enumerate().map(new_schedule).collect(),
        recorders: Arc::clone(&recorders),
        oneway,
        started_at: env.clock.monotonic(),
        requests_max: arguments.requests_max(),
        completion: Arc::clone(&completion),
    });
    for (recorder_key, pipeline) in pipelines {
        let slots = Slots::new(in_flight_per_connection, context.requests_max);
        let worker = Worker { context: Arc::clone(&context), pipeline, builder: builder.clone(), slots, recorder_key };
        cluster.spawn_worker(worker.run());
    }
    let overdue = move || context.overdue();
    let send_state = SendState { is_open_loop: rate.is_some(), overdue: Box::new(overdue), stored_message_counter };
    Ok(RunningLoad { cluster, targets, recorders, completion, send_state: Some(send_state) })
}

/// State of a send load that is needed, besides the recorded statistics, to compute the final results.
pub(super) struct SendState {
    pub(super) is_open_loop: bool,
    /// Returns, for each broker, the requests that are due but not yet sent.
    pub(super) overdue: Box<dyn Fn() -> Vec<Option<Overdue>> + Send + Sync>,
    /// Counts the stored messages in one-way mode, where brokers send no responses.
    pub(super) stored_message_counter: Option<StoredMessageCounter>,
}

impl SendContext {
    fn elapsed(&self) -> Duration {
        self.env.clock.monotonic().saturating_sub(self.started_at)
    }

    fn now(&self) -> Now {
        let monotonic = self.env.clock.monotonic();
        Now { monotonic, elapsed: monotonic.saturating_sub(self.started_at), unix_us: self.env.clock.now_micros() }
    }

    /// Builds a request to `broker`, whose queues are used round-robin. Also returns the size of its message bodies.
    fn build_request<'b>(
        &self,
        builder: &'b mut RequestBuilder,
        broker: usize,
        request: DueRequest,
        now: Now,
    ) -> (&'b mut Command, u64) {
        let targets = &self.brokers[broker].targets;
        let queue_index = request.number / self.brokers.len() as u64 % targets.len() as u64;
        let delay_us = i64::try_from(now.elapsed.saturating_sub(request.latency_start).as_micros()).unwrap_or(0);
        let times = SendTimes { born: Millis(now.unix_us / 1_000), latency_start_us: now.unix_us - delay_us };
        builder.request(request.number, &targets[usize::try_from(queue_index).unwrap_or(0)], times)
    }

    fn overdue(&self) -> Vec<Option<Overdue>> {
        let now = self.elapsed();
        // Overdue requests are not reported for one-way loads. They are not reported for loads limited by message count
        // either, because the schedule ignores the limit and would include requests beyond it.
        let reports_overdue = !self.oneway && self.requests_max.is_none();
        let overdue_of = |broker: &BrokerSchedule| broker.schedule.overdue(now).filter(|_| reports_overdue);
        self.brokers.iter().map(overdue_of).collect()
    }
}

impl Worker {
    /// Sends until the request limit is reached or the run ends, and returns the connection.
    async fn run(mut self) -> Pipeline<SentRequest> {
        let context = Arc::clone(&self.context);
        let send_all = async { if context.oneway { self.send_oneway().await } else { self.send().await } };
        tokio::select! {
            () = context.worker_tasks.cancelled() => self.record_in_flight(),
            () = send_all => context.completion.count_down(),
        }
        self.pipeline
    }

    /// Called when the run ends. Records the age of each request that is still waiting to be sent or for its response.
    fn record_in_flight(&mut self) {
        if self.context.oneway {
            return;
        }
        let now = self.context.elapsed();
        let sent = self.pipeline.pending().map(|request| request.latency_start);
        let unwritten = std::iter::from_fn(|| self.slots.take_due()).map(|request| request.latency_start);
        self.context.recorders.record(self.recorder_key, |interval| {
            sent.chain(unwritten)
                .for_each(|latency_start| interval.record_in_flight(now.saturating_sub(latency_start)));
        });
    }

    fn broker_index(&self) -> usize {
        self.recorder_key.0
    }

    fn record(&self, update: impl FnOnce(&mut IntervalStats)) {
        self.context.recorders.record(self.recorder_key, update);
    }

    /// Fills the free slots from the schedule, and records the requests that are late because this process was short of
    /// CPU.
    fn advance_slots(&mut self, now: Now) {
        let broker = self.broker_index();
        let late_count = self.slots.advance(&self.context.brokers[broker].schedule, now.elapsed);
        if late_count > 0 {
            self.record(|interval| interval.sent_late += late_count);
        }
    }

    /// Sends requests and records their outcomes. Never returns if the load is limited only by time.
    async fn send(&mut self) {
        let broker = self.broker_index();
        loop {
            let now = self.context.now();
            self.advance_slots(now);
            if self.slots.is_complete() {
                return;
            }
            while self.pipeline.has_capacity()
                && let Some(request) = self.slots.take_due()
            {
                let (command, bytes) = self.context.build_request(&mut self.builder, broker, request, now);
                let sent = SentRequest { latency_start: request.latency_start, bytes };
                self.pipeline.enqueue(command, sent, now.monotonic);
            }
            self.pipeline.flush_and_wait(self.slots.time_until_due(now.elapsed)).await;
            if self.record_outcomes() {
                tokio::time::sleep(ERROR_PAUSE).await;
            }
        }
    }

    /// Records the requests that have ended and frees their slots. Returns whether the connection has failed.
    fn record_outcomes(&mut self) -> bool {
        let (now, mut has_connection_failed) = (self.context.elapsed(), false);
        self.context.recorders.record(self.recorder_key, |interval| {
            while let Some((request, outcome)) = self.pipeline.next_outcome() {
                self.slots.release();
                let latency = now.saturating_sub(request.latency_start);
                match &outcome {
                    Ok(response) if response.code == response::SUCCESS => {
                        interval.record_success(self.builder.messages_per_request(), request.bytes);
                        interval.record_latency(latency);
                        continue;
                    }
                    Ok(_) => {}
                    // Record a timeout as a latency too, since the real latency is at least this long.
                    Err(CallError::Timeout { .. }) => interval.record_latency(latency),
                    Err(_) => has_connection_failed = true,
                }
                interval.record_error(&failure_reason(&outcome));
            }
        });
        has_connection_failed
    }

    /// Sends one-way requests, each of which frees its slot as soon as it is queued. Never returns if the load is
    /// limited only by time.
    async fn send_oneway(&mut self) {
        let broker = self.broker_index();
        loop {
            let mut now = self.context.now();
            self.advance_slots(now);
            while self.pipeline.has_capacity()
                && let Some(request) = self.slots.take_due()
            {
                match self.pipeline.connect().await {
                    Ok(()) => {
                        let (command, bytes) = self.context.build_request(&mut self.builder, broker, request, now);
                        self.pipeline.enqueue_oneway(command);
                        self.record(|interval| interval.record_success(self.builder.messages_per_request(), bytes));
                    }
                    Err(error) => {
                        self.record(|interval| interval.record_error(&failure_reason(&Err(error))));
                        tokio::time::sleep(ERROR_PAUSE).await;
                        now = self.context.now();
                    }
                }
                self.slots.release();
                self.advance_slots(now);
            }
            if self.slots.is_complete() {
                return;
            }
            self.pipeline.flush_and_wait(self.slots.time_until_due(now.elapsed)).await;
            // One-way requests get no responses. Discard anything that the broker has sent nevertheless.
            while self.pipeline.next_outcome().is_some() {}
            // Yield, because a socket that always accepts more would starve the other workers on this thread.
            tokio::task::yield_now().await;
        }
    }
}
