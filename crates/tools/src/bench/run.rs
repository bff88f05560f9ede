//! Execution of one benchmark run, from its options to its report. The targets are the queues under load, and a worker
//! is a task that sends the requests of one connection. The generator is this process, which produces the load.

use std::io::{self, Write};
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_config::HostEnv;
use mqcontainer_env::{Clock, Disk, Env, IoPool, SystemClock, SystemDisk, SystemEntropy, Tasks};
use mqcontainer_protocol::codes::response_name;
use mqcontainer_protocol::command::Command as Response;
use mqcontainer_remoting::{CallError, PushError};

use super::arguments::{Arguments, Command, CommonArguments, Mode, Warmup, Workload};
use super::cluster::{self, Cluster, TargetQueue};
use super::completion::Completion;
use super::interval::{InFlightAtEnd, IntervalStats, Recorders};
use super::machine::{self, Machine};
use super::progress::{Interrupt, Measurement, Monitor};
use super::report::{self, BrokerTotals, GeneratorUsage, RunReport, ServerUsage, Settings, Totals};
use super::send::{self, SendState};
use super::servers::{self, Servers};
use super::{Error, colocated, consume};
use crate::commands::escape;

/// Maximum number of queues listed in the report.
const TARGETS_LISTED_MAX: usize = 64;

/// A load whose workers have been started.
pub(super) struct RunningLoad {
    pub(super) cluster: Cluster,
    pub(super) targets: Vec<TargetQueue>,
    /// The statistics into which the workers record their results.
    pub(super) recorders: Arc<Recorders>,
    /// Ends the run early when a load limited by message count is complete.
    pub(super) completion: Arc<Completion>,
    /// Present only for a send load.
    pub(super) send_state: Option<SendState>,
}

impl Workload {
    pub(super) fn common(&self) -> &CommonArguments {
        match self {
            Workload::Send(send) => &send.common,
            Workload::Consume(consume) => &consume.common,
        }
    }

    pub(super) fn common_mut(&mut self) -> &mut CommonArguments {
        match self {
            Workload::Send(send) => &mut send.common,
            Workload::Consume(consume) => &mut consume.common,
        }
    }

    fn settings(&self) -> Result<Settings, Error> {
        match self {
            Workload::Send(send) => send_settings(send),
            Workload::Consume(consume) => Ok(consume_settings(consume)),
        }
    }
}

/// Runs the load and prints the result.
///
/// # Errors
/// Fails if nothing could be measured, a server process exited, or the JSON report could not be written.
pub fn run(arguments: &Arguments) -> Result<(), Error> {
    let mut arguments = arguments.clone();
    for warning in arguments.resolve_connection(&host_env())? {
        let _write_result = writeln!(io::stderr(), "warning: {}", escape(&warning));
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().map_err(Error::Start)?;
    let env = Env {
        clock: Arc::new(SystemClock::new()),
        disk: Arc::new(SystemDisk),
        entropy: Arc::new(SystemEntropy),
        memory: Arc::default(),
        pool: IoPool::start(1, 1).map_err(Error::Start)?,
        tasks: Tasks::new(),
    };
    let workload = match &arguments.command {
        Command::Load(workload) => workload.as_ref(),
        Command::Colocated(arguments) => return runtime.block_on(colocated::run(arguments, &env)),
    };
    let common = workload.common();
    let show_progress = true;
    let report = runtime.block_on(measure(workload, &env, show_progress))?;
    print(&report::table(&report));
    if let Some(path) = &common.json {
        write_json(&env, path, &report)?;
    }
    // A consume run without errors may simply have found no messages, which is not a failure.
    if report.result.requests == 0 && (report.load == "send" || !report.result.errors.is_empty()) {
        return Err(Error::NothingDone { reasons: report::error_summary(&report.result.errors) });
    }
    // The run fails if one of the watched server processes exited during it.
    match report.server.as_ref().and_then(|server| server.exited_pids.first()) {
        Some(pid) => Err(servers::exited_error(*pid)),
        None => Ok(()),
    }
}

/// Returns the access to files and environment variables through which connection settings are read.
fn host_env() -> HostEnv {
    HostEnv {
        read: Box::new(|path| SystemDisk.read(path)),
        var: Box::new(|name| std::env::var(name).ok()),
        local_address: Ipv4Addr::LOCALHOST.into(),
        current_dir: std::env::current_dir().unwrap_or_default(),
        cores: 1,
    }
}

/// Performs one run and returns its report.
pub(super) async fn measure(workload: &Workload, env: &Env, show_progress: bool) -> Result<RunReport, Error> {
    let (common, settings) = (workload.common(), workload.settings()?);
    let pids = common.server_pids();
    // Check the process IDs before the load starts, so that a wrong ID does not waste a whole run.
    Servers::find(&pids)?;
    let mut load = start(workload, env).await?;
    let mut interrupt = Interrupt::install()?;
    let (mut warmup, mut separate_warmup_time) = (common.warmup, Duration::ZERO);
    if matches!(workload, Workload::Send(send) if send.mode == Mode::Oneway) && warmup != Warmup::Time(Duration::ZERO) {
        // One-way sends get no response, so the stored messages are counted by comparing queue offsets before and after
        // the measurement. To keep warm-up messages out of that count, the warm-up runs as a separate load, and the
        // measurement starts only once they are stored.
        let warmup_result = Monitor::new(env, &load, &pids, &mut interrupt, show_progress)?.warm_up(warmup).await;
        load.cluster.worker_tasks.cancel();
        load.cluster.worker_tasks.ended().await;
        if let Some(stored_message_counter) =
            load.send_state.as_ref().and_then(|send_state| send_state.stored_message_counter.as_ref())
        {
            stored_message_counter.wait_for_pending_messages(&load.cluster).await;
        }
        load.stop().await;
        (warmup, separate_warmup_time) = (Warmup::Time(Duration::ZERO), warmup_result?);
        load = start(workload, env).await?;
    }
    let measurement = match Monitor::new(env, &load, &pids, &mut interrupt, show_progress) {
        Ok(monitor) => monitor.measure(warmup, common.duration).await,
        Err(error) => Err(error),
    };
    let targets = load.stop().await;
    let mut measurement = measurement?;
    measurement.warmup += separate_warmup_time;
    Ok(build_report(workload, env, settings, &targets, measurement))
}

/// Starts the workers of a load.
async fn start(workload: &Workload, env: &Env) -> Result<RunningLoad, Error> {
    // Use a child task group, so that stopping this run does not cancel the tasks of other runs.
    let env = Env { tasks: env.tasks.child(), ..env.clone() };
    match workload {
        Workload::Send(arguments) => send::start(arguments, &env).await,
        Workload::Consume(arguments) => consume::start(arguments, &env).await,
    }
}

fn build_report(
    workload: &Workload,
    env: &Env,
    settings: Settings,
    targets: &[TargetQueue],
    measurement: Measurement,
) -> RunReport {
    let in_flight =
        measurement.brokers.iter().fold(InFlightAtEnd::default(), |sum, (_, in_flight)| sum.plus(*in_flight));
    let broker_names = cluster::group_by_broker(targets).into_iter().map(|targets| targets[0].broker.to_string());
    let broker_totals = |(name, (interval, in_flight)): (String, &(IntervalStats, InFlightAtEnd))| BrokerTotals {
        name,
        result: Totals::new(interval, *in_flight, measurement.elapsed),
    };
    RunReport {
        load: if matches!(workload, Workload::Send(_)) { "send" } else { "consume" },
        date: now_rfc3339(env.clock.as_ref()),
        revision: machine::revision(),
        machine: Machine::read(env.disk.as_ref()),
        settings: Settings {
            targets: self::target_names(targets),
            warmup_s: measurement.warmup.as_secs_f64(),
            ..settings
        },
        result: Totals::new(&measurement.total, in_flight, measurement.elapsed),
        brokers: broker_names.zip(&measurement.brokers).map(broker_totals).collect(),
        server: measurement
            .server
            .as_ref()
            .map(|(before, after)| ServerUsage::new(before, after, measurement.total.messages)),
        generator: measurement
            .generator
            .as_ref()
            .map(|(before, after)| GeneratorUsage::new(before, after, &measurement)),
        seconds: measurement.per_second_samples,
    }
}

impl RunningLoad {
    /// Stops the workers, unregisters from the brokers and closes all connections. Returns the target queues.
    async fn stop(self) -> Vec<TargetQueue> {
        self.cluster.close().await;
        self.targets
    }
}

/// Returns the reason for a failed request. The text omits details, so that failures of one kind are counted together.
pub(super) fn failure_reason(response: &Result<Response, CallError>) -> String {
    let reason = match response {
        Ok(response) => return format!("code {} {}", response.code, response_name(response.code).unwrap_or("unknown")),
        Err(CallError::Push(PushError::Closed(_)) | CallError::Closed(_)) => "connection closed",
        Err(CallError::Push(PushError::Full { .. })) => "socket takes no more",
        Err(CallError::Push(PushError::TooLong { .. })) => "longer than a frame",
        Err(CallError::Timeout { .. }) => "no answer in time",
        Err(CallError::TooManyCalls { .. }) => "too many calls",
        Err(CallError::Connect { .. }) => "cannot connect",
    };
    reason.to_owned()
}

fn send_settings(arguments: &super::arguments::SendArguments) -> Result<Settings, Error> {
    let mode = match arguments.mode {
        Mode::Sync => "sync",
        Mode::Async => "async",
        Mode::Oneway => "oneway",
    };
    Ok(Settings {
        mode,
        requests_in_flight: arguments.in_flight_per_connection()?,
        messages_per_request: arguments.batch,
        size_min: Some(arguments.size.min),
        size_max: Some(arguments.size.max),
        rate: arguments.rate,
        ..common_settings(&arguments.common)
    })
}

fn consume_settings(arguments: &super::arguments::ConsumeArguments) -> Settings {
    Settings {
        mode: "pull",
        messages_per_request: arguments.batch.unsigned_abs(),
        group: Some(arguments.group.clone()),
        ..common_settings(&arguments.common)
    }
}

fn common_settings(common: &CommonArguments) -> Settings {
    Settings {
        namesrv: common.namesrv().to_owned(),
        proxies: common.proxy.clone(),
        topic: common.topic.clone(),
        connections: common.connections,
        duration_s: common.duration.as_secs_f64(),
        ..Settings::default()
    }
}

/// Returns the queues' names for the report. Lists only the first `TARGETS_LISTED_MAX`, because ten thousand topics can
/// have forty thousand queues.
fn target_names(targets: &[TargetQueue]) -> Vec<String> {
    let name =
        |target: &TargetQueue| format!("{} {} {} queue {}", target.broker, target.address, target.topic, target.queue);
    targets.iter().take(TARGETS_LISTED_MAX).map(name).collect()
}

/// Returns the current time in RFC 3339 format.
pub(super) fn now_rfc3339(clock: &dyn Clock) -> String {
    chrono::DateTime::from_timestamp_millis(clock.now_millis()).unwrap_or_default().to_rfc3339()
}

/// Writes to stdout. A failure, such as a reader that closes the pipe early, is only logged.
pub(super) fn print(text: &str) {
    if let Err(error) = io::stdout().write_all(text.as_bytes()) {
        tracing::debug!(%error, "cannot write to stdout");
    }
}

fn write_json(env: &Env, path: &Path, report: &RunReport) -> Result<(), Error> {
    let write_error = |source| Error::Write { path: path.display().to_string(), source };
    let json = serde_json::to_vec_pretty(report).map_err(|error| write_error(error.into()))?;
    let path = if path.is_absolute() { path.to_owned() } else { Path::new(".").join(path) };
    env.disk.replace(&path, &json, None).map_err(write_error)
}
