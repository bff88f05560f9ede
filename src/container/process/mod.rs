//! The process around a container: threads, signals and exit codes (Java: `BrokerContainerStartup`).
//!
//! `host` provides access to the machine and the real `Env`. `fd_budget` divides file descriptors between stores and
//! connections. `banner` prints the table of brokers after startup, and `shutdown_deadline` decides how long a shutdown
//! may take. `reporter` periodically publishes the state of the process and sends `notifications` to systemd. `health`
//! reads that state for `mqcontainer health`. `watchdog` runs a callback periodically, so a missing call
//! shows that the runtime is stuck. `orphans` reaps child processes if this process is PID 1. `replacement` ends a
//! restart.
//!
//! Invariants:
//!
//! - The runtime and the I/O pool are sized once, from the configuration.
//! - Connections cannot use the file descriptors that are reserved for stores.
//! - A shutdown has a deadline, so that the process can report unsaved data before a service manager kills it.

mod awaited_hosts;
mod banner;
pub(super) mod fd_budget;
pub(super) mod health;
pub(super) mod host;
pub(super) mod listed_brokers;
mod notifications;
pub(super) mod orphans;
pub(super) mod preflight;
mod replacement;
mod reporter;
pub(super) mod security_state;
pub(super) mod shutdown_deadline;
pub(super) mod status;
mod watchdog;

use std::io;
use std::path::Path;
use std::time::Duration;

use mqcontainer_config::{Config, HostEnv};
use mqcontainer_env::{Env, Output, Program, StatusFile, ignores_hangup, with_write_access_hint};
use mqcontainer_observe::logs;
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::supervisor::store_dirs::check_host_name;
use super::{Container, StartError, State, secured_stores};
use notifications::Phase;
use replacement::Replacement;
pub(crate) use reporter::Announcer;
use reporter::Reporter;

/// Additional behavior of a process, which depends on the command that has started it.
#[derive(Default)]
pub(crate) struct ProcessOptions {
    /// The names by which `mqshutdown` finds the process.
    pub roles: Vec<&'static str>,
    /// Produces the lines that Java prints to stdout after a successful start.
    pub announcer: Option<Announcer>,
    /// What a restart runs. Without it, the container refuses to restart.
    pub program: Option<Program>,
}

/// The way a process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The shutdown was graceful, and all data is on disk.
    Clean,
    /// The container could not start.
    NotStarted,
    /// A second signal cut the shutdown short.
    Forced,
    /// The shutdown finished, but some data could not be saved. The log has the details.
    Unsaved,
}

/// Maximum time to wait for the startup banner to be written to stdout.
const BANNER_FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

/// The number of task polls after which a busy worker polls the sockets, if brokers share it. At tokio's default of 61, a
/// broker with many synchronous producers keeps its neighbors' requests unnoticed for up to a millisecond.
const SHARED_EVENT_INTERVAL: u32 = 13;

/// How long an extra thread may be idle. A slow append starts many of them, and the computations then take turns on these,
/// so with tokio's default of ten seconds a busy container would keep them all, and their memory.
const EXTRA_THREAD_IDLE_MAX: Duration = Duration::from_secs(1);

/// Runs a container until SIGTERM, SIGINT or, unless the process ignores it, SIGHUP. `host_env` gives access to the
/// host's files and environment variables.
///
/// Prints the table of brokers to stdout after the first start attempt of every broker has succeeded or failed.
pub(crate) fn run_with_options(config: Config, host_env: HostEnv, options: ProcessOptions) -> Outcome {
    fd_budget::raise_limit(config.brokers.len(), config.container.limits.connections);
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    if config.brokers.len() > 1 {
        builder.event_interval(SHARED_EVENT_INTERVAL);
    }
    let runtime = builder
        // The extra worker thread is a spare. Commit log appends run on worker threads, so a hung disk can block one.
        .worker_threads(config.container.worker_threads + 1)
        .thread_keep_alive(EXTRA_THREAD_IDLE_MAX)
        .thread_name("worker")
        .enable_all()
        .build();
    let (runtime, env) = match (runtime, host::environment(&config.container)) {
        (Ok(runtime), Ok(env)) => (runtime, env),
        (Err(error), _) | (_, Err(error)) => return report_start_failure(&StartError::Threads(error)),
    };
    drop(runtime.spawn(orphans::reap()));
    let outcome = runtime.block_on(serve(config, host_env, options, &env));
    // A store recovery that was still running at shutdown may still occupy a thread of the I/O pool, so do not wait for
    // it.
    runtime.shutdown_background();
    outcome
}

/// Starts the container, prints the banner, waits for a stop signal or a restart, and shuts the container down.
async fn serve(config: Config, host_env: HostEnv, options: ProcessOptions, env: &Env) -> Outcome {
    env.tasks.start_spare_worker();
    let (mut signals, replacement) = match (Signals::listen(), options.program.map(Replacement::new).transpose()) {
        (Ok(signals), Ok(replacement)) => (signals, replacement),
        // `StartError` has no variant for signal handlers, so this is reported like a failure to start the runtime.
        (Err(error), _) | (_, Err(error)) => return report_start_failure(&StartError::Threads(error)),
    };
    let status_file = StatusFile::create(&options.roles).inspect_err(|error| {
        tracing::warn!(%error, "cannot publish the status, so `mqcontainer health` and mqshutdown miss this process");
    });
    if let Err(reason) = tokio::try_join!(check_host_name(&config, env), secured_stores::check_process(&config, env)) {
        return report_start_failure(&reason);
    }
    let startup_config = config.clone();
    let started_at = env.clock.monotonic();
    let container = match Container::start(config, host_env, env).await {
        Ok(container) => container,
        Err(error) => {
            return report_start_failure(&with_write_access_hint(
                &error,
                failed_component_dir(&startup_config, &error).as_slice(),
            ));
        }
    };
    let restart = replacement.as_ref().map(|it| container.reloader.enable_restarts(it.program.clone()));
    let restart = restart.unwrap_or_default();
    let mut reporter = Reporter::new(&container, &startup_config, env, status_file.ok(), options.announcer);
    // `settled` completes when the first start attempt of every broker has succeeded or failed.
    let early_signal = async {
        tokio::select! {
            () = container.settled() => None,
            signal_name = signals.next_stop_signal() => Some(signal_name),
        }
    };
    let signal_name = match reporter.report_during(Phase::Starting, early_signal).await {
        Some(signal_name) => Some(signal_name),
        None => {
            let now = env.clock.monotonic();
            let mut brokers = container.supervisor().brokers();
            // The remedy for a master that waits for its data may need the NameServer of this process.
            let all_have_failed = !brokers.is_empty()
                && !container.supervisor().has_waiting_founder()
                && brokers.iter().all(|broker| matches!(broker.state, State::Failed { .. }));
            // If all brokers have failed, the process is about to exit, so the banner must not announce a restart.
            for broker in brokers.iter_mut().filter(|_| all_have_failed) {
                broker.state.cancel_restart();
            }
            print(&banner::format_banner(
                &startup_config,
                &brokers,
                container.http_address(),
                now,
                now.saturating_sub(started_at),
            ));
            if all_have_failed {
                container.stop().await;
                return report_start_failure(&StartError::NoBroker(brokers.len()));
            }
            reporter.report_during(Phase::Running, restart.run_until_cancelled(signals.next_stop_signal())).await
        }
    };
    if let (None, Some(replacement)) = (signal_name, replacement) {
        // The first signal only turns the restart into a stop.
        let forced = async {
            signals.next_stop_signal().await;
            signals.second_signal(env).await
        };
        let outcome = reporter.report_during(Phase::Restarting, shut_down(container, forced, env)).await;
        // Unsaved data means a failing disk, which needs the operator's attention and could block `exec`.
        return if outcome == Outcome::Clean { replacement.exec() } else { outcome };
    }
    tracing::info!(signal = signal_name, "stopping; a second signal ends the process at once");
    reporter.report_during(Phase::Stopping, shut_down(container, signals.second_signal(env), env)).await
}

/// Shuts the container down gracefully, unless a second signal arrives first.
async fn shut_down(container: Container, second_signal: impl Future<Output = &'static str>, env: &Env) -> Outcome {
    let started_at = env.clock.monotonic();
    tokio::select! {
        unsaved = container.shutdown() => {
            let took = env.clock.monotonic().saturating_sub(started_at);
            for what in &unsaved {
                tracing::error!("not saved: {what}");
            }
            match unsaved.is_empty() {
                true => {
                    tracing::info!(took_ms = took.as_millis(), "stopped");
                    Outcome::Clean
                }
                false => {
                    tracing::error!(took_ms = took.as_millis(), "stopped, but not everything was saved, see above");
                    Outcome::Unsaved
                }
            }
        }
        signal_name = second_signal => {
            tracing::warn!(signal = signal_name, "exiting without waiting; data that was not flushed is recovered at the next start");
            Outcome::Forced
        }
    }
}

/// Returns the data directory of the component that failed with `error`, so that the error message can say how to make
/// it writable.
fn failed_component_dir<'a>(config: &'a Config, error: &StartError) -> Option<&'a Path> {
    match error {
        StartError::Controller(_) => Some(&config.controller.as_ref()?.store),
        StartError::NameServer(_) => config.namesrv.as_ref()?.kv_config.parent(),
        StartError::Port(mqcontainer_ports::Error::AuditLog(_)) => config.security.audit.as_ref()?.path.parent(),
        _ => None,
    }
}

fn report_start_failure(error: &dyn std::fmt::Display) -> Outcome {
    logs::print_error(error);
    Outcome::NotStarted
}

/// Prints `text` from a separate thread, so that a closed or blocked stdout neither ends nor stalls the process.
fn print(text: &str) {
    match Output::start("stdout", io::stdout(), |_dropped_lines| String::new()) {
        Ok(stdout) => {
            stdout.write(text.as_bytes());
            stdout.flush(BANNER_FLUSH_TIMEOUT);
        }
        Err(error) => tracing::debug!(%error, "the startup output was not printed"),
    }
}

struct Signals {
    terminate: Signal,
    interrupt: Signal,
    /// SIGHUP, sent when the terminal closes. `None` if the process was started with SIGHUP ignored, as by `nohup`.
    hangup: Option<Signal>,
    /// SIGQUIT, which is only logged. Operators send it to a JVM for a thread dump, and do not expect the process to
    /// exit.
    quit: Signal,
}

/// Signals within this interval count as one stop request. A signal can arrive twice, because the `timeout` command,
/// a terminal and `cargo run` signal both the process and its process group.
const SIGNAL_DEBOUNCE: Duration = Duration::from_millis(500);

impl Signals {
    /// Waits for a second stop request, ignoring signals within `SIGNAL_DEBOUNCE`, and returns the signal's name.
    async fn second_signal(&mut self, env: &Env) -> &'static str {
        let first_signal_at = env.clock.monotonic();
        loop {
            let signal_name = self.next_stop_signal().await;
            if env.clock.monotonic().saturating_sub(first_signal_at) >= SIGNAL_DEBOUNCE {
                return signal_name;
            }
        }
    }

    fn listen() -> io::Result<Signals> {
        Ok(Signals {
            hangup: (!ignores_hangup()).then(|| signal(SignalKind::hangup())).transpose()?,
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            quit: signal(SignalKind::quit())?,
        })
    }

    async fn next_stop_signal(&mut self) -> &'static str {
        loop {
            let hangup = async {
                match &mut self.hangup {
                    Some(hangup) => hangup.recv().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                _ = self.terminate.recv() => return "SIGTERM",
                _ = self.interrupt.recv() => return "SIGINT",
                _ = hangup => return "SIGHUP",
                _ = self.quit.recv() => tracing::info!("SIGQUIT: there is no JVM thread dump to show; see /brokers and /metrics for the current state"),
            }
        }
    }
}
