//! Reports the state of the process to systemd and, through a status file, to `mqcontainer health`. Also prints a line
//! to stdout when a component has started, and when the start waits for other hosts.

use std::time::Duration;

use mqcontainer_config::Config;
use mqcontainer_env::{Env, StatusFile, notify_systemd, systemd_watchdog_timeout};
use mqcontainer_protocol::ids::BrokerIdentity;
use tokio::sync::watch;

use crate::cluster::registration::{NameServerStatus, Registrar};
use crate::container::Container;
use crate::container::controller::Controller;
use crate::container::supervisor::Supervisor;
use crate::container::supervisor::status::{BrokerStatus, State};

use super::awaited_hosts;
use super::notifications::{Notifier, Phase};
use super::watchdog::with_periodic_callback;

/// Interval between reports, unless systemd's watchdog needs a shorter one.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of brokers whose problems a summary describes.
const DESCRIBED_BROKERS_MAX: usize = 3;

/// A callback that runs at each report after startup. It receives the running brokers and returns any lines to print to
/// stdout.
pub(crate) type Announcer = Box<dyn FnMut(&[&BrokerIdentity]) -> String>;

/// Reports on one container.
pub(super) struct Reporter {
    env: Env,
    supervisor: Supervisor,
    registrar: Registrar,
    controller: Option<Controller>,
    status_file: Option<StatusFile>,
    announcer: Option<Announcer>,
    awaited_hosts: watch::Receiver<Option<String>>,
    /// The value of `awaited_hosts` at the last report.
    reported_wait: Option<String>,
    notifier: Notifier,
    interval: Duration,
    has_warned_about_systemd: bool,
}

impl Reporter {
    pub(super) fn new(
        container: &Container,
        config: &Config,
        env: &Env,
        status_file: Option<StatusFile>,
        announcer: Option<Announcer>,
    ) -> Reporter {
        let watchdog_timeout = systemd_watchdog_timeout();
        Reporter {
            env: env.clone(),
            supervisor: container.supervisor.clone(),
            registrar: container.registrar.clone(),
            controller: container.controller.as_ref().map(|(controller, _)| controller.clone()),
            status_file,
            announcer,
            awaited_hosts: awaited_hosts::watch(container, config),
            reported_wait: None,
            notifier: Notifier::new(watchdog_timeout.is_some()),
            interval: watchdog_timeout.map_or(REPORT_INTERVAL, |timeout| REPORT_INTERVAL.min(timeout / 3)),
            has_warned_about_systemd: false,
        }
    }

    /// Periodically reports `phase` and the container's state until `future` completes. No reports are made while the
    /// tokio runtime is stuck, so that health checks and systemd's watchdog notice the hang.
    pub(super) async fn report_during<T>(&mut self, phase: Phase, future: impl Future<Output = T>) -> T {
        with_periodic_callback(self.interval, || self.report(phase), future).await
    }

    /// Reports `phase` and the container's state once.
    fn report(&mut self, phase: Phase) {
        let wait = self.awaited_hosts.borrow().clone();
        if let Some(line) = wait.as_ref().filter(|_| wait != self.reported_wait) {
            super::print(&format!("{line}\n"));
        }
        self.reported_wait = wait;
        let brokers = self.supervisor.brokers();
        let (is_ready, summary) = self.readiness(phase, &brokers);
        if let Some(Err(error)) = self.status_file.as_ref().map(|file| file.publish(is_ready, &summary)) {
            tracing::debug!(%error, "the status was not published");
        }
        // `progress` changes whenever an I/O job completes or a store's recovery advances. During startup, each such
        // change extends systemd's start timeout.
        let progress = brokers.iter().map(recovery_progress).fold(self.env.pool.completed_jobs(), u64::wrapping_add);
        if let Err(error) = notify_systemd(&self.notifier.update(phase, &summary, progress))
            && !std::mem::replace(&mut self.has_warned_about_systemd, true)
        {
            tracing::warn!(%error, "systemd cannot be notified and may end this process; check NOTIFY_SOCKET");
        }
        if let (Phase::Running, Some(announcer)) = (phase, &mut self.announcer) {
            let running = brokers.iter().filter(|broker| matches!(broker.state, State::Serving(_)));
            let lines = announcer(&running.map(|broker| &broker.identity).collect::<Vec<_>>());
            if !lines.is_empty() {
                super::print(&lines);
            }
        }
    }

    /// Returns whether the process is ready, by the rules of `/readyz`, and a summary in one line.
    fn readiness(&self, phase: Phase, brokers: &[BrokerStatus]) -> (bool, String) {
        match phase {
            Phase::Stopping => return (false, "stopping".to_owned()),
            Phase::Restarting => return (false, "restarting".to_owned()),
            Phase::Starting | Phase::Running => {}
        }
        let now = self.env.clock.monotonic();
        let unready: Vec<&BrokerStatus> = brokers.iter().filter(|broker| !broker.is_ready(now)).collect();
        let mut is_ready = phase == Phase::Running && unready.is_empty();
        let mut parts = Vec::new();
        if !brokers.is_empty() {
            parts.push(format!("{} of {} brokers are ready", brokers.len() - unready.len(), brokers.len()));
        }
        parts.extend(self.reported_wait.clone());
        parts.extend(unready.iter().take(DESCRIBED_BROKERS_MAX).map(|broker| {
            let description = format!("{} {}: {}", broker.display_name(), broker.state.name(), broker.detail(now));
            description.trim_end_matches([':', ' ']).to_owned()
        }));
        let size_limit_error = |broker: &BrokerStatus| {
            self.registrar
                .size_limit_error(&broker.identity)
                .map(|failure| format!("{} {failure}", broker.display_name()))
        };
        for failure in brokers.iter().filter_map(size_limit_error).take(DESCRIBED_BROKERS_MAX) {
            is_ready = false;
            parts.push(failure);
        }
        if let Some((is_controller_ready, description)) = self.controller.as_ref().map(Controller::readiness) {
            is_ready &= is_controller_ready;
            parts.push(description);
        }
        if let Some(refusal) = NameServerStatus::refusal_by_all(&self.registrar.status()) {
            is_ready = false;
            parts.push(refusal);
        }
        if parts.is_empty() {
            parts.push(if is_ready { "serving" } else { "starting" }.to_owned());
        }
        (is_ready, parts.join("; "))
    }
}

/// Returns a number that changes while the broker's store is being recovered.
fn recovery_progress(broker: &BrokerStatus) -> u64 {
    match &broker.state {
        State::Starting { progress } => progress.scanned_and_total_bytes().0 + progress.phase() as u64,
        _ => 0,
    }
}
