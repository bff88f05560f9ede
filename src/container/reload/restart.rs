//! Checks and accepts a restart of the whole process, which `process` then carries out.
//!
//! No request supplies a path or an argument: the process restarts exactly as it was started.

use std::ffi::OsString;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use mqcontainer_auth::audit::{AuditRecord, AuditVerdict};
use mqcontainer_config::{Config, Role};
use mqcontainer_env::{Program, TrialResult};
use mqcontainer_protocol::body::restart::RestartCheck;
use mqcontainer_protocol::codes::{response, response_name};
use mqcontainer_protocol::headers::container::StartReloadRequest;
use tokio::sync::OwnedRwLockWriteGuard;
use tokio_util::sync::CancellationToken;

use super::plan::{Plan, Work};
use super::{Caller, Prepared, Refusal, Reloader};
use crate::container::process::orphans;

/// How long the program may take for `--version` or `check`.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(45);

/// How the output of `--version` begins in every release.
const VERSION_PREFIX: &str = "mqcontainer ";

/// Connects the request for a restart with the process.
#[derive(Default)]
pub(super) struct Restart {
    /// Unset if the process cannot restart itself.
    program: OnceLock<Program>,
    /// Keeps reloads and further restarts from starting.
    turn: OnceLock<OwnedRwLockWriteGuard<()>>,
    accepted: CancellationToken,
}

impl Restart {
    pub(super) fn is_accepted(&self) -> bool {
        self.accepted.is_cancelled()
    }
}

impl Reloader {
    /// Begins to accept restarts as `program`. The token is cancelled when the caller has to carry one out.
    pub(in crate::container) fn enable_restarts(&self, program: Program) -> CancellationToken {
        self.restart.program.get_or_init(|| program);
        self.restart.accepted.clone()
    }

    pub(super) async fn has_new_program(&self) -> Result<bool, Refusal> {
        let Some(program) = self.restart.program.get().cloned() else { return Ok(false) };
        self.read_pool.run(move || program.has_changed()).await.map_err(|error| Refusal::Invalid(error.to_string()))
    }

    /// Handles CHECK_RESTART.
    pub(in crate::container) async fn check_restart(&self, caller: &Caller) -> Result<RestartCheck, Refusal> {
        let check = async { self.check_restart_with(&self.prepare().await?).await };
        check.await.inspect_err(|refusal| self.audit_refusal(caller, refusal))
    }

    /// Handles RESTART_CONTAINER. The id of a plan is valid in only one process, so a request cannot restart it twice.
    pub(in crate::container) async fn restart(
        &self,
        request: &StartReloadRequest<'_>,
        caller: &Caller,
    ) -> Result<RestartCheck, Refusal> {
        self.try_restart(request, caller).await.inspect_err(|refusal| self.audit_refusal(caller, refusal))
    }

    async fn try_restart(&self, request: &StartReloadRequest<'_>, caller: &Caller) -> Result<RestartCheck, Refusal> {
        let turn = Arc::clone(&self.turn).try_write_owned().map_err(|_| Refusal::Running)?;
        let prepared = self.prepare_requested(request).await?;
        if !request.is_confirmed || awaits_opening(&prepared.plan) {
            return Err(Refusal::Unconfirmed);
        }
        let check = self.check_restart_with(&prepared).await?;
        tracing::warn!(program = check.program, version = check.version, source = %caller.source, "restarting");
        self.shared.access.audit().record(AuditRecord {
            resources: vec![format!("File:{}", prepared.description.file), format!("Restart:{}", check.program)],
            response: response_name(response::SUCCESS),
            ..caller.audit_record(AuditVerdict::Allowed)
        });
        self.restart.turn.get_or_init(|| turn);
        self.restart.accepted.cancel();
        Ok(check)
    }

    async fn check_restart_with(&self, prepared: &Prepared) -> Result<RestartCheck, Refusal> {
        let Prepared { file, running, plan, .. } = prepared;
        let program = self.restart.program.get().ok_or(Refusal::NoProgram)?;
        self.check_stores(&plan.held, file, running).await?;
        let path = program.path().display().to_string();
        let output = self.run_trial(program, vec!["--version".into()]).await?;
        let Some(version) = output.lines().find(|line| line.starts_with(VERSION_PREFIX)) else {
            return Err(Refusal::Unstartable(format!("{path} is not mqcontainer")));
        };
        let process = self.process_config();
        check_cluster_id(&process, file)?;
        if !awaits_opening(plan) {
            self.run_trial(program, check_arguments(&process, file)).await?;
        }
        self.check_peers(&process, file).await?;
        let rejoin_wait = if is_restart_visible(file) { file.container.route_wait } else { Duration::ZERO };
        let rejoin_wait_millis = rejoin_wait.as_millis().try_into().unwrap_or(u64::MAX);
        Ok(RestartCheck { program: path, version: version.to_owned(), rejoin_wait_millis })
    }

    /// Runs the program file, and returns its output if it succeeds.
    async fn run_trial(&self, program: &Program, arguments: Vec<OsString>) -> Result<String, Refusal> {
        let command = format!("{} {}", program.path().display(), arguments.join(" ".as_ref()).display());
        let failed = |reason: &dyn std::fmt::Display| Refusal::Unstartable(format!("\"{command}\" fails: {reason}"));
        let _reaper_pause = orphans::pause().await;
        let program = program.clone();
        let started = self.read_pool.run(move || program.start_trial(&arguments)).await;
        let trial = started.map_err(|error| failed(&error))?.map_err(|error| failed(&error))?;
        let TrialResult { status, output } = trial.finish(TRIAL_TIMEOUT).await.map_err(|error| failed(&error))?;
        if status.success() {
            return Ok(output);
        }
        let errors = Vec::from_iter(output.lines().filter_map(|line| line.strip_prefix("error: ")));
        Err(match output.lines().next_back() {
            _ if !errors.is_empty() => failed(&errors.join("; ")),
            Some(line) => failed(&format!("{line} ({status})")),
            None => failed(&status),
        })
    }

    pub(super) fn process_config(&self) -> Arc<Config> {
        Arc::clone(&self.current_config.lock().config)
    }
}

/// Returns whether the file turns off access control, and no reload has confirmed that yet. `check` fails until then.
fn awaits_opening(plan: &Plan) -> bool {
    plan.steps.iter().any(|step| matches!(step.work, Work::PermitOpening(_)))
}

/// A container that restarted with another id would be refused by all that have not restarted yet.
fn check_cluster_id(process: &Config, file: &Config) -> Result<(), Refusal> {
    match (&process.container.cluster_id, &file.container.cluster_id) {
        (Some(old), Some(new)) if old != new => Err(Refusal::Unstartable(format!(
            "the servers with cluster.id {old} would refuse it as {new}; first remove the id and restart all containers, \
             then add the new one"
        ))),
        _ => Ok(()),
    }
}

fn check_arguments(process: &Config, file: &Config) -> Vec<OsString> {
    let mut arguments = vec!["check".into(), "--config".into(), file.main_file().into()];
    arguments.extend(file.cluster_host.as_ref().map(|host| OsString::from(format!("--host={}", host.name))));
    // An outage of the bucket does not prevent a start, so only new settings are tested.
    arguments.extend((process.archive.bucket == file.archive.bucket).then(|| OsString::from("--skip-bucket")));
    arguments
}

/// Returns whether clients turn to other hosts during a restart, and need time to return before the next one stops.
/// Hosts with elected masters provide that time when they wait for the clients' routes.
fn is_restart_visible(file: &Config) -> bool {
    let has_fixed_master = file.brokers.iter().any(|broker| !broker.uses_elections() && broker.role != Role::Slave);
    has_fixed_master || file.proxy.is_some() && !file.brokers.iter().any(|broker| broker.uses_elections())
}
