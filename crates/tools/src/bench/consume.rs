//! Consumer workers: each owns one connection to a broker, and keeps one long poll open for each of its queues. A
//! worker records its results in `Recorders`, the shared statistics of the current one-second interval.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_env::{Env, Tasks};
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::offset::{
    MaxOffsetRequest, OffsetResponse, QueryConsumerOffsetRequest, UpdateConsumerOffsetRequest,
};
use mqcontainer_protocol::headers::pull::{PullRequest, PullResponse};
use mqcontainer_protocol::ids::{QueueId, QueueOffset};
use mqcontainer_protocol::record::{self, BodyCrc};
use mqcontainer_protocol::sys_flag::pull;
use mqcontainer_remoting::CallError;

use super::Error;
use super::arguments::{ConsumeArguments, StartPosition};
use super::cluster::{self, ClientRole, Cluster, QueueAccess, TargetQueue};
use super::completion::Completion;
use super::interval::Recorders;
use super::message::SENT_TIME_PROPERTY;
use super::pipeline::Pipeline;
use super::run::{RunningLoad, failure_reason};

/// How long the broker may hold a pull that finds no message (Java: `brokerSuspendMaxTimeMillis`).
const SUSPEND_TIME: Duration = Duration::from_secs(15);
/// The timeout of a pull (Java: `consumerTimeoutMillisWhenSuspend`).
const PULL_TIMEOUT: Duration = Duration::from_secs(30);
/// The delay before a queue is pulled again after a failed pull. A response with no new messages is not a failure.
const ERROR_PAUSE: Duration = Duration::from_millis(100);
/// The header field by which a Proxy selects the broker.
const BROKER_NAME_FIELD: &str = "bname";

/// A task that reads some queues of a broker over one connection.
struct Worker {
    env: Env,
    /// The task group of all workers, which is cancelled when the run ends.
    worker_tasks: Tasks,
    /// The connection. Each pull on it is tagged with the index of its queue in `queues`.
    pipeline: Pipeline<usize>,
    /// The broker index and the connection index, which select this worker's statistics in `recorders`.
    recorder_key: (usize, usize),
    queues: Vec<QueueProgress>,
    broker_name: Arc<str>,
    topic: String,
    group: String,
    messages_per_pull: i32,
    recorders: Arc<Recorders>,
    /// With `--drain`, counts the drained queues and ends the run after the last one.
    completion: Arc<Completion>,
}

/// How far a queue has been read.
struct QueueProgress {
    id: QueueId,
    next_offset: QueueOffset,
    /// The queue's max offset when the run started. Set only with `--drain`, which stops the run once the existing
    /// messages are read, and cleared when the worker reaches this offset.
    drain_until: Option<QueueOffset>,
}

/// Starts the workers, and divides each broker's queues among its connections. The workers run until their tasks are
/// cancelled.
pub(super) async fn start(arguments: &ConsumeArguments, env: &Env) -> Result<RunningLoad, Error> {
    let (common, connections) = (&arguments.common, arguments.common.connections as usize);
    let cluster = Cluster::new(common, env);
    let targets = cluster.find_or_create_targets(common, &[common.topic.as_str().into()], QueueAccess::Read).await?;
    let role = ClientRole::Consumer {
        run_id: env.entropy.next_u64(),
        group: arguments.group.clone(),
        topic: common.topic.clone(),
    };
    let brokers = cluster::group_by_broker(&targets);
    let recorders = Arc::new(Recorders::new(brokers.len(), connections));
    let completion = Arc::new(Completion::new(targets.len()));
    let mut workers = Vec::new();
    let masters = cluster.watch_masters(brokers.iter().map(|targets| &targets[0]));
    for (broker, (targets, master)) in brokers.iter().zip(masters).enumerate() {
        for connection in 0..connections {
            let pipeline = cluster.open_pipeline(&master, &role, connection, PULL_TIMEOUT).await?;
            let mut queues = Vec::new();
            for target in targets.iter().skip(connection).step_by(connections) {
                queues.push(fetch_progress(&cluster, arguments, target).await?);
            }
            workers.push(Worker {
                env: env.clone(),
                worker_tasks: cluster.worker_tasks.clone(),
                pipeline,
                recorder_key: (broker, connection),
                queues,
                broker_name: Arc::clone(&targets[0].broker),
                topic: common.topic.clone(),
                group: arguments.group.clone(),
                messages_per_pull: arguments.batch,
                recorders: Arc::clone(&recorders),
                completion: Arc::clone(&completion),
            });
        }
    }
    workers.into_iter().for_each(|worker| cluster.spawn_worker(worker.run()));
    Ok(RunningLoad { cluster, targets, recorders, completion, send_state: None })
}

/// Fetches the offset at which to start reading a queue and, with `--drain`, the offset at which it counts as drained.
async fn fetch_progress(
    cluster: &Cluster,
    arguments: &ConsumeArguments,
    target: &TargetQueue,
) -> Result<QueueProgress, Error> {
    let next_offset = fetch_start_offset(cluster, arguments, target).await?;
    let drain_until = if arguments.drain {
        Some(fetch_min_or_max_offset(cluster, arguments, target, StartPosition::Last).await?)
    } else {
        None
    };
    Ok(QueueProgress { id: target.queue, next_offset, drain_until })
}

/// Returns the group's consumer offset for a queue, or the `--from` position if it has none.
async fn fetch_start_offset(
    cluster: &Cluster,
    arguments: &ConsumeArguments,
    target: &TargetQueue,
) -> Result<QueueOffset, Error> {
    let topic = &arguments.common.topic;
    let mut command = Command { code: request::QUERY_CONSUMER_OFFSET, ..Command::default() };
    let header = QueryConsumerOffsetRequest {
        consumer_group: &arguments.group,
        topic,
        queue_id: target.queue,
        set_zero_if_not_found: Some(false),
    };
    header.encode(&mut command.ext);
    let operation = "consumer offset of the group";
    match cluster.request_broker(operation, &target.address, command).await {
        Ok(response) => return decode_offset(operation, target, &response),
        Err(Error::Refused { code: response::QUERY_NOT_FOUND, .. }) => {}
        Err(error) => return Err(error),
    }
    fetch_min_or_max_offset(cluster, arguments, target, arguments.from).await
}

/// Fetches the min offset of a queue for `StartPosition::First`, or its max offset for `StartPosition::Last`.
async fn fetch_min_or_max_offset(
    cluster: &Cluster,
    arguments: &ConsumeArguments,
    target: &TargetQueue,
    position: StartPosition,
) -> Result<QueueOffset, Error> {
    let topic = &arguments.common.topic;
    let (operation, code) = match position {
        StartPosition::First => ("min offset", request::GET_MIN_OFFSET),
        StartPosition::Last => ("max offset", request::GET_MAX_OFFSET),
    };
    let mut command = Command { code, ..Command::default() };
    MaxOffsetRequest { topic, queue_id: target.queue, ..MaxOffsetRequest::default() }.encode(&mut command.ext);
    decode_offset(operation, target, &cluster.request_broker(operation, &target.address, command).await?)
}

fn decode_offset(operation: &'static str, target: &TargetQueue, response: &Command) -> Result<QueueOffset, Error> {
    let malformed = |reason| Error::Malformed { what: operation, address: target.address.to_string(), reason };
    OffsetResponse::decode(&response.ext).map(|header| header.offset).map_err(|error| malformed(error.to_string()))
}

impl Worker {
    /// Pulls until the run ends, then commits the consumer offsets and returns the connection.
    async fn run(mut self) -> Pipeline<usize> {
        let worker_tasks = self.worker_tasks.clone();
        tokio::select! {
            () = worker_tasks.cancelled() => {}
            () = self.pull_loop() => {}
        }
        for queue in &self.queues {
            self.pipeline.enqueue_oneway(&mut self.commit_request(queue));
        }
        self.pipeline
    }

    async fn pull_loop(&mut self) {
        // Both lists hold indexes of queues without an open pull. A `ready` queue can be pulled now. A `paused` queue
        // has had a failure, and waits until the time stored with it.
        let mut ready: VecDeque<usize> = (0..self.queues.len()).collect();
        let mut paused: VecDeque<(usize, Duration)> = VecDeque::new();
        // All pulls reuse the buffers of one command.
        let mut command = Command { code: request::PULL_MESSAGE, ..Command::default() };
        loop {
            let now = self.env.clock.monotonic();
            while let Some((index, _)) = paused.pop_front_if(|(_, until)| *until <= now) {
                ready.push_back(index);
            }
            while self.pipeline.has_capacity()
                && let Some(index) = ready.pop_front()
            {
                let queue = &mut self.queues[index];
                if queue.drain_until.take_if(|drain_until| queue.next_offset >= *drain_until).is_some() {
                    // This queue is drained. The run ends once all queues are.
                    self.completion.count_down();
                }
                command.ext.clear();
                self.pull_header(&self.queues[index]).encode(&mut command.ext);
                command.ext.set_text(BROKER_NAME_FIELD, &self.broker_name);
                self.pipeline.enqueue(&mut command, index, now);
            }
            // Send the queued pulls, and wait for responses or for the first pause to end.
            self.pipeline.flush_and_wait(paused.front().map(|(_, until)| until.saturating_sub(now))).await;
            while let Some((index, response)) = self.pipeline.next_outcome() {
                if self.handle_response(index, &response) {
                    ready.push_back(index);
                } else {
                    paused.push_back((index, self.env.clock.monotonic() + ERROR_PAUSE));
                }
            }
        }
    }

    /// Records a pull result and advances the offset of the queue at `index`. Returns false if the pull failed.
    fn handle_response(&mut self, index: usize, response: &Result<Command, CallError>) -> bool {
        let Ok(command) = response else { return self.record_error(failure_reason(response)) };
        let next_offset = match PullResponse::decode(&command.ext) {
            Ok(header) => header.next_begin_offset,
            Err(error) if command.code == response::SUCCESS => return self.record_error(error.to_string()),
            Err(_) => self.queues[index].next_offset,
        };
        match command.code {
            response::SUCCESS => {
                self.queues[index].next_offset = next_offset;
                self.record_messages(&command.body.to_bytes())
            }
            response::PULL_NOT_FOUND => true,
            response::PULL_RETRY_IMMEDIATELY | response::PULL_OFFSET_MOVED => {
                self.queues[index].next_offset = next_offset;
                true
            }
            _ => self.record_error(failure_reason(response)),
        }
    }

    /// Records the count, size and latency of the pulled messages. Returns false if one of them is malformed.
    fn record_messages(&self, body: &[u8]) -> bool {
        let now_us = self.env.clock.now_micros();
        let mut parse_error = None;
        self.recorders.record(self.recorder_key, |interval| {
            let (mut messages, mut bytes) = (0, 0);
            for record in record::records(body, BodyCrc::Check) {
                match record {
                    Ok(record) => {
                        messages += 1;
                        bytes += record.body.len() as u64;
                        let sent_us = record.property(SENT_TIME_PROPERTY).and_then(|sent_us| sent_us.parse().ok());
                        let born_us = sent_us.unwrap_or(record.born_timestamp.0.saturating_mul(1_000));
                        let age_us = now_us.saturating_sub(born_us);
                        interval.record_latency(Duration::from_micros(u64::try_from(age_us).unwrap_or(0)));
                    }
                    Err(error) => parse_error = Some(error.to_string()),
                }
            }
            interval.record_success(messages, bytes);
        });
        parse_error.is_none_or(|reason| self.record_error(reason))
    }

    /// Records a failed pull. Always returns false, which the callers return as their own result.
    fn record_error(&self, reason: String) -> bool {
        self.recorders.record(self.recorder_key, |interval| interval.record_error(&reason));
        false
    }

    fn pull_header(&self, queue: &QueueProgress) -> PullRequest<'_> {
        PullRequest {
            consumer_group: &self.group,
            topic: &self.topic,
            queue_id: queue.id,
            queue_offset: queue.next_offset,
            max_msg_nums: self.messages_per_pull,
            sys_flag: pull::COMMIT_OFFSET | pull::SUSPEND | pull::SUBSCRIPTION,
            commit_offset: queue.next_offset,
            suspend_timeout_millis: i64::try_from(SUSPEND_TIME.as_millis()).unwrap_or(i64::MAX),
            subscription: Some("*"),
            expression_type: Some("TAG"),
            ..PullRequest::default()
        }
    }

    fn commit_request(&self, queue: &QueueProgress) -> Command {
        let mut command = Command { code: request::UPDATE_CONSUMER_OFFSET, ..Command::default() };
        let header = UpdateConsumerOffsetRequest {
            consumer_group: &self.group,
            topic: &self.topic,
            queue_id: queue.id,
            commit_offset: queue.next_offset,
        };
        header.encode(&mut command.ext);
        command.ext.set_text(BROKER_NAME_FIELD, &self.broker_name);
        command
    }
}
