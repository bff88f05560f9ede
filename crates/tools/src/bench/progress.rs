//! Monitoring of a run: collects the workers' statistics every second, during the warm-up and then during the
//! measurement.
//!
//! The servers are the processes given with `--server-pid`, and the generator is this process. A load is one set of
//! workers that send or consume, and a run may have several. An open-loop load sends at a fixed rate without waiting
//! for responses. Its overdue requests are those that were due but not yet sent.

use std::time::Duration;

use mqcontainer_env::{Env, ProcessUsage};
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::Error;
use super::arguments::Warmup;
use super::interval::{InFlightAtEnd, IntervalStats, sum};
use super::report::{IntervalSample, progress_line};
use super::run::RunningLoad;
use super::servers::{ResourceUsage, Servers};
use super::steady_state::SteadyStateDetector;

const SECOND: Duration = Duration::from_secs(1);
/// Time limit for `--warmup steady`, which waits for at least a million messages and a stable CPU time per message.
/// After this limit the measurement starts anyway. The limit is this long because a Java DLedger group on two cores
/// needs a quarter of an hour for a million messages.
const STEADY_WARMUP_MAX: Duration = Duration::from_secs(1_800);

/// The data collected during the measurement.
pub(super) struct Measurement {
    /// For each broker, its statistics and the requests that were still in flight at the end.
    pub(super) brokers: Vec<(IntervalStats, InFlightAtEnd)>,
    /// The statistics summed over all brokers.
    pub(super) total: IntervalStats,
    /// The duration of the measurement, without the warm-up.
    pub(super) elapsed: Duration,
    /// The duration of the warm-up.
    pub(super) warmup: Duration,
    /// One sample for each second of the measurement.
    pub(super) per_second_samples: Vec<IntervalSample>,
    /// Resource usage of the servers at the start and end of the measurement; `None` without `--server-pid`.
    pub(super) server: Option<(ProcessUsage, ResourceUsage)>,
    /// Resource usage of this process at the start and end of the measurement; `None` without `/proc`.
    pub(super) generator: Option<(ProcessUsage, ProcessUsage)>,
}

/// The Ctrl-C signal, shared by all loads of a run. Once it has arrived, every later warm-up and measurement ends
/// immediately.
pub(super) struct Interrupt {
    signal: Signal,
    was_received: bool,
}

impl Interrupt {
    /// Installs the signal handler, after which Ctrl-C no longer terminates the process.
    pub(super) fn install() -> Result<Interrupt, Error> {
        Ok(Interrupt { signal: signal(SignalKind::interrupt()).map_err(Error::Start)?, was_received: false })
    }
}

/// Watches one load.
pub(super) struct Monitor<'r> {
    env: &'r Env,
    load: &'r RunningLoad,
    /// Whether a load that is limited by a message count has finished.
    is_load_complete: bool,
    servers: Servers,
    interrupt: &'r mut Interrupt,
    /// Whether to print a progress line to stderr every second.
    show_progress: bool,
}

impl<'r> Monitor<'r> {
    pub(super) fn new(
        env: &'r Env,
        load: &'r RunningLoad,
        server_pids: &[u32],
        interrupt: &'r mut Interrupt,
        show_progress: bool,
    ) -> Result<Monitor<'r>, Error> {
        let servers = Servers::find(server_pids)?;
        Ok(Monitor { env, load, is_load_complete: false, servers, interrupt, show_progress })
    }

    /// Waits for the warm-up to finish and returns its duration.
    pub(super) async fn warm_up(&mut self, warmup: Warmup) -> Result<Duration, Error> {
        let started_at = self.env.clock.monotonic();
        let show_progress = self.show_progress;
        let show = |sample: &IntervalSample| {
            if show_progress {
                eprintln!("warm-up {}", progress_line(sample));
            }
        };
        match warmup {
            Warmup::Time(time) => {
                let show_and_continue = |sample: &IntervalSample, _: &IntervalStats, _: &ProcessUsage| {
                    show(sample);
                    true
                };
                self.run_phase(time, show_and_continue).await;
            }
            Warmup::Steady if self.servers.is_empty() => {
                return Err(Error::Arguments(
                    "--warmup steady needs the server processes to watch: give --server-pid".into(),
                ));
            }
            Warmup::Steady => {
                let (mut detector, mut messages) = (SteadyStateDetector::default(), 0);
                let should_continue = |sample: &IntervalSample, interval: &IntervalStats, server: &ProcessUsage| {
                    show(sample);
                    messages += interval.messages;
                    detector.record(messages, server.cpu);
                    !detector.is_steady()
                };
                self.run_phase(STEADY_WARMUP_MAX, should_continue).await;
            }
        }
        Ok(self.env.clock.monotonic().saturating_sub(started_at))
    }

    /// Runs the warm-up and the measurement, then stops the load. Returns early, with the data so far, on Ctrl-C or
    /// when a load limited by message count completes.
    pub(super) async fn measure(mut self, warmup: Warmup, duration: Duration) -> Result<Measurement, Error> {
        let has_warmup = warmup != Warmup::Time(Duration::ZERO);
        let warmup = self.warm_up(warmup).await?;
        let server_before = self.servers.sample_precisely();
        if has_warmup {
            // Sampling many processes takes CPU from the load, so the requests of that time belong to the warm-up.
            self.load.recorders.take();
        }
        let generator_before = ProcessUsage::of_this_process().ok();
        let mut per_second_samples = Vec::new();
        let started_at = self.env.clock.monotonic();
        let show_progress = self.show_progress;
        let record_second = |sample: &IntervalSample, _: &IntervalStats, _: &ProcessUsage| {
            if show_progress {
                eprintln!("{}", progress_line(sample));
            }
            per_second_samples.push(sample.clone());
            true
        };
        let mut brokers = self.run_phase(duration, record_second).await;
        self.load.cluster.worker_tasks.cancel();
        let elapsed = self.env.clock.monotonic().saturating_sub(started_at);
        let overdue = self.load.send_state.as_ref().map(|send_state| (send_state.overdue)());
        let server_after = self.servers.sample_with_pss();
        let generator = generator_before.zip(ProcessUsage::of_this_process().ok());
        self.load.cluster.worker_tasks.ended().await;
        add_intervals(&mut brokers, self.load.recorders.take());
        let mut in_flight = vec![InFlightAtEnd::default(); brokers.len()];
        if let Some(send_state) = &self.load.send_state {
            let mut overdue = overdue.unwrap_or_default();
            overdue.resize(brokers.len(), None);
            for ((broker, in_flight), overdue) in brokers.iter_mut().zip(&mut in_flight).zip(overdue) {
                *in_flight = broker.finalize(send_state.is_open_loop, overdue.filter(|_| !self.is_load_complete));
            }
            // One-way messages get no response, so the brokers' queue offsets must show how many were stored.
            if let Some(stored_message_counter) = &send_state.stored_message_counter {
                stored_message_counter.count_unstored_as_failed(&self.load.cluster, &mut brokers).await;
            }
        }
        let server = (!self.servers.is_empty()).then_some((server_before, server_after));
        let total = sum(&brokers);
        let brokers = brokers.into_iter().zip(in_flight).collect();
        Ok(Measurement { brokers, total, elapsed, warmup, per_second_samples, server, generator })
    }

    /// Samples once a second for `duration`, or until `should_continue` returns false. Returns the totals for each
    /// broker. `should_continue` receives the last interval's sample, that interval's statistics summed over all
    /// brokers, and the servers' resource usage so far.
    async fn run_phase(
        &mut self,
        duration: Duration,
        mut should_continue: impl FnMut(&IntervalSample, &IntervalStats, &ProcessUsage) -> bool,
    ) -> Vec<IntervalStats> {
        let started_at = self.env.clock.monotonic();
        let (mut broker_stats, mut last_sample_at, mut is_running) = (Vec::new(), Duration::ZERO, true);
        while last_sample_at < duration && is_running && !self.interrupt.was_received && !self.is_load_complete {
            let next_sample_at = duration.min(last_sample_at + SECOND);
            let elapsed = self.env.clock.monotonic().saturating_sub(started_at);
            tokio::select! {
                () = tokio::time::sleep(next_sample_at.saturating_sub(elapsed)) => {}
                _ = self.interrupt.signal.recv() => self.interrupt.was_received = true,
                () = self.load.completion.wait() => self.is_load_complete = true,
            }
            let intervals = self.load.recorders.take();
            let total = sum(&intervals);
            let elapsed = self.env.clock.monotonic().saturating_sub(started_at);
            is_running = should_continue(
                &IntervalSample::new(elapsed, elapsed.saturating_sub(last_sample_at), &total),
                &total,
                &self.servers.sample(),
            );
            last_sample_at = elapsed;
            add_intervals(&mut broker_stats, intervals);
        }
        broker_stats
    }
}

/// Adds each broker's interval to that broker's sum.
fn add_intervals(sums: &mut Vec<IntervalStats>, intervals: Vec<IntervalStats>) {
    if sums.is_empty() {
        *sums = intervals;
    } else {
        sums.iter_mut().zip(&intervals).for_each(|(sum, interval)| sum.merge(interval));
    }
}
