//! Consumer workers: one per queue, using long polls. Each worker records its results in `Recorders`, the shared
//! statistics of the current one-second interval.

use std::sync::Arc;
use std::time::Duration;

use super::Error;
use super::arguments::{ConsumeArguments, StartPosition};
use super::cluster::{self, Access, Cluster, Role, TargetQueue};
use super::completion::Completion;
use super::interval::Recorders;
use super::message::SENT_TIME_PROPERTY;
use super::run::{RunningLoad, failure_reason};
use crate::env::{Env, TaskKind, Tasks};
use crate::protocol::codes::{request, response};
use crate::protocol::command::Command;
use crate::protocol::headers::offset::{
    MaxOffsetRequest, OffsetResponse, QueryConsumerOffsetRequest, UpdateConsumerOffsetRequest,
};
use crate::protocol::headers::pull::{PullRequest, PullResponse};
use crate::protocol::ids::QueueOffset;
use crate::protocol::record::{self, BodyCrc};
use crate::protocol::sys_flag::pull;
use crate::remoting::{CallError, Client};

/// How long the broker may hold a pull that finds no message (Java: `brokerSuspendMaxTimeMillis`).
const SUSPEND_TIME: Duration = Duration::from_secs(15);
/// The timeout of a pull (Java: `consumerTimeoutMillisWhenSuspend`).
const PULL_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause after a failed pull. A response with no new messages is not a failure.
const ERROR_PAUSE: Duration = Duration::from_millis(100);

/// Reads one queue.
struct Worker {
    env: Env,
    /// The task group of all workers, which is cancelled when the run ends.
    workers: Tasks,
    client: Client,
    /// The broker index and the connection index, which select this worker's statistics in `recorders`.
    recorder_key: (usize, usize),
    target: TargetQueue,
    topic: String,
    group: String,
    messages_per_pull: i32,
    next_offset: QueueOffset,
    recorders: Arc<Recorders>,
    /// The queue's max offset at the start of the run, or `None` once the worker has reached it. It is set only with
    /// `--drain`, which stops the run when the existing messages have been read.
    drain_until: Option<QueueOffset>,
    completion: Arc<Completion>,
}

/// Starts one worker per queue. The workers run until their tasks are cancelled.
pub(super) async fn start(arguments: &ConsumeArguments, env: &Env) -> Result<RunningLoad, Error> {
    let common = &arguments.shared;
    let calls_per_connection = 1024;
    let cluster = Cluster::new(common, calls_per_connection, env);
    let targets = cluster.find_or_create_targets(common, &[common.topic.as_str().into()], Access::Read).await?;
    let role =
        Role::Consumer { run_id: env.entropy.next_u64(), group: arguments.group.clone(), topic: common.topic.clone() };
    cluster.start_heartbeats(&targets, &role).await?;
    let brokers = cluster::by_broker(&targets);
    let recorders = Arc::new(Recorders::new(brokers.len(), cluster.clients.len()));
    let completion = Arc::new(Completion::new(targets.len()));
    let indexed_targets = brokers
        .iter()
        .enumerate()
        .flat_map(|(broker, targets)| targets.iter().enumerate().map(move |(index, target)| ((broker, index), target)));
    for ((broker, index), target) in indexed_targets {
        let connection = index % cluster.clients.len();
        let worker = Worker {
            env: env.clone(),
            workers: cluster.worker_tasks.clone(),
            client: cluster.clients[connection].clone(),
            recorder_key: (broker, connection),
            target: target.clone(),
            topic: common.topic.clone(),
            group: arguments.group.clone(),
            messages_per_pull: arguments.batch,
            next_offset: fetch_start_offset(&cluster, arguments, target).await?,
            recorders: Arc::clone(&recorders),
            drain_until: if arguments.drain {
                Some(fetch_min_or_max_offset(&cluster, arguments, target, StartPosition::Last).await?)
            } else {
                None
            },
            completion: Arc::clone(&completion),
        };
        drop(cluster.worker_tasks.spawn(TaskKind::Load, &cluster.owner, worker.run()));
    }
    Ok(RunningLoad { cluster, targets, role, recorders, completion, send_state: None })
}

/// Returns the group's consumer offset for a queue, or the `--from` position if it has none.
async fn fetch_start_offset(
    cluster: &Cluster,
    arguments: &ConsumeArguments,
    target: &TargetQueue,
) -> Result<QueueOffset, Error> {
    let topic = &arguments.shared.topic;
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

/// Fetches the min or max offset of a queue.
async fn fetch_min_or_max_offset(
    cluster: &Cluster,
    arguments: &ConsumeArguments,
    target: &TargetQueue,
    position: StartPosition,
) -> Result<QueueOffset, Error> {
    let topic = &arguments.shared.topic;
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
    async fn run(mut self) {
        let workers = self.workers.clone();
        tokio::select! {
            () = workers.cancelled() => {}
            () = self.pull_loop() => {}
        }
        let committed = self.client.oneway(&self.target.address, self.commit_request()).await;
        if let Err(error) = committed {
            tracing::debug!(%error, "cannot commit the consumer offset");
        }
    }

    async fn pull_loop(&mut self) {
        loop {
            if self.drain_until.is_some_and(|drain_until| self.next_offset >= drain_until) {
                self.drain_until = None;
                self.completion.worker_done();
            }
            let response = self.client.call(&self.target.address, self.pull_request(), PULL_TIMEOUT).await;
            if !self.handle_response(&response) {
                tokio::time::sleep(ERROR_PAUSE).await;
            }
        }
    }

    /// Records a pull result and advances the offset. Returns false if the pull failed.
    fn handle_response(&mut self, response: &Result<Command, CallError>) -> bool {
        let Ok(command) = response else { return self.record_error(failure_reason(response)) };
        let next = match PullResponse::decode(&command.ext) {
            Ok(header) => header.next_begin_offset,
            Err(error) if command.code == response::SUCCESS => return self.record_error(error.to_string()),
            Err(_) => self.next_offset,
        };
        match command.code {
            response::SUCCESS => {
                self.next_offset = next;
                self.record_messages(&command.body.to_bytes())
            }
            response::PULL_NOT_FOUND => true,
            response::PULL_RETRY_IMMEDIATELY | response::PULL_OFFSET_MOVED => {
                self.next_offset = next;
                true
            }
            _ => self.record_error(failure_reason(response)),
        }
    }

    /// Records the count, size and latency of the pulled messages. Returns false if one of them is malformed.
    fn record_messages(&self, body: &[u8]) -> bool {
        let now_us = self.env.clock.now_micros();
        let mut malformed = None;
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
                        interval.latency(Duration::from_micros(u64::try_from(age_us).unwrap_or(0)));
                    }
                    Err(error) => malformed = Some(error.to_string()),
                }
            }
            interval.record_success(messages, bytes);
        });
        malformed.is_none_or(|reason| self.record_error(reason))
    }

    /// Records a failed pull. Always returns false, which the callers return as their own result.
    fn record_error(&self, reason: String) -> bool {
        self.recorders.record(self.recorder_key, |interval| interval.record_error(&reason));
        false
    }

    fn pull_request(&self) -> Command {
        let mut command = Command { code: request::PULL_MESSAGE, ..Command::default() };
        let header = PullRequest {
            consumer_group: &self.group,
            topic: &self.topic,
            queue_id: self.target.queue,
            queue_offset: self.next_offset,
            max_msg_nums: self.messages_per_pull,
            sys_flag: pull::COMMIT_OFFSET | pull::SUSPEND | pull::SUBSCRIPTION,
            commit_offset: self.next_offset,
            suspend_timeout_millis: i64::try_from(SUSPEND_TIME.as_millis()).unwrap_or(i64::MAX),
            subscription: Some("*"),
            expression_type: Some("TAG"),
            ..PullRequest::default()
        };
        header.encode(&mut command.ext);
        command
    }

    fn commit_request(&self) -> Command {
        let mut command = Command { code: request::UPDATE_CONSUMER_OFFSET, ..Command::default() };
        let header = UpdateConsumerOffsetRequest {
            consumer_group: &self.group,
            topic: &self.topic,
            queue_id: self.target.queue,
            commit_offset: self.next_offset,
        };
        header.encode(&mut command.ext);
        command
    }
}
