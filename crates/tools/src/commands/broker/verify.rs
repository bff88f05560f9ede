//! `mqcontainer broker verify`. Each replica checks and repairs its own commit log. The command starts that work and
//! polls its progress.

use std::time::Duration;

use clap::Args;
use futures_util::future::join_all;
use mqcontainer_admin::internal::NamedReplica;
use mqcontainer_admin::{AdminClient, Broker};
use mqcontainer_config::units::parse_bytes;
use mqcontainer_protocol::body::verify::{VerifyAction, VerifyProgress, VerifyRequest, VerifyState};
use serde::Serialize;

use crate::commands::interruption::Interruption;
use crate::commands::output::Table;
use crate::commands::{Error, Output, format};
use crate::progress::Progress;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A replica is given up after this many consecutive polls have failed. A single timeout must not waste hours of work.
const FAILED_POLLS_MAX: u32 = 8;
/// How often conflicts are polled after all replicas have finished. A replica drops a conflict only some seconds after
/// the other one has repaired itself.
const CONFLICT_POLLS_MAX: u32 = 40;

#[derive(Args)]
pub(super) struct Verify {
    /// The broker name
    pub(super) name: String,
    /// How much of its commit log each replica checks per second
    #[arg(long, value_name = "SIZE", value_parser = parse_rate, default_value = "32MiB")]
    rate: u64,
}

fn parse_rate(text: &str) -> Result<u64, String> {
    let bytes = parse_bytes(text).filter(|bytes| *bytes > 0);
    bytes.map(i64::unsigned_abs).ok_or_else(|| "expected a size above 0, such as 32MiB".to_owned())
}

#[derive(Serialize)]
struct Verification<'a> {
    name: &'a str,
    /// Whether every replica was checked completely, and no damage remains.
    is_intact: bool,
    replicas: &'a [ReplicaCheck],
}

#[derive(Serialize)]
struct ReplicaCheck {
    #[serde(flatten)]
    replica: Broker,
    #[serde(rename = "replica")]
    replica_name: Option<String>,
    #[serde(flatten)]
    state: CheckState,
}

/// What a replica has last reported.
#[derive(Default, Serialize)]
struct CheckState {
    is_finished: bool,
    start_offset: i64,
    checked_bytes: u64,
    total_bytes: u64,
    repaired: u64,
    unrepaired: u64,
    conflicts: u64,
    /// The addresses of the replicas with which it could not compare its log.
    unreached: Vec<String>,
    /// Why the check has ended early.
    error: Option<String>,
    #[serde(skip)]
    failed_polls: u32,
}

impl CheckState {
    fn is_running(&self) -> bool {
        !self.is_finished && self.error.is_none()
    }

    fn record(&mut self, action: VerifyAction, response: Result<VerifyProgress, mqcontainer_admin::Error>) {
        match response {
            Ok(VerifyProgress { state: VerifyState::Idle, .. }) => {
                self.give_up("its verification was stopped, or the broker has restarted".to_owned());
            }
            Ok(progress) => {
                *self = CheckState {
                    is_finished: progress.state == VerifyState::Finished && progress.error.is_none(),
                    start_offset: progress.start_offset,
                    checked_bytes: progress.checked_bytes,
                    total_bytes: progress.total_bytes,
                    repaired: progress.repaired,
                    unrepaired: progress.unrepaired,
                    conflicts: progress.conflicts,
                    unreached: progress.unreached,
                    error: progress.error,
                    failed_polls: 0,
                };
            }
            Err(error) => {
                self.failed_polls += 1;
                // After a failed start, a poll could return the result of an earlier verification.
                if action == VerifyAction::Start || self.failed_polls >= FAILED_POLLS_MAX {
                    self.give_up(error.to_string());
                }
            }
        }
    }

    /// Returns by how many bytes this log starts later than the oldest of `all`, if it does.
    fn missing_head<'a>(&self, all: impl Iterator<Item = &'a CheckState>) -> Option<i64> {
        let oldest = all.filter(|state| state.is_finished).map(|state| state.start_offset).min()?;
        (self.start_offset > oldest).then(|| self.start_offset.saturating_sub(oldest))
    }

    /// Ends the check, unless it already has a result.
    fn give_up(&mut self, reason: String) {
        if !self.is_finished {
            self.error = Some(reason);
        }
    }
}

pub(super) async fn verify(Verify { name, rate }: Verify, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let replicas = out.warn_and_take_value(admin.replicas_of(&name).await?);
    let check =
        |it: NamedReplica| ReplicaCheck { replica: it.broker, replica_name: it.name, state: CheckState::default() };
    let mut checks = Vec::from_iter(admin.name_replicas(&replicas).await.into_iter().map(check));
    let request = |action| VerifyRequest { action, bytes_per_second: rate };
    let mut interruption = Interruption::catch()?;
    // A start that is abandoned could arrive after the stop.
    interruption.complete(send_to_all(&mut checks, &request(VerifyAction::Start), admin)).await?;
    out.set_progress(Progress::bytes("verifying", 0));
    let waited = interruption.cancel(wait(&mut checks, &request(VerifyAction::Status), admin, out.progress())).await;
    out.set_progress(Progress::hidden());
    if waited.is_err() {
        interruption.complete(stop(&checks, &request(VerifyAction::Stop), admin, out)).await?;
    }
    report(&name, &checks, out).and(waited)
}

/// Sends `request` to the replicas that have not failed, and records their responses.
async fn send_to_all(checks: &mut [ReplicaCheck], request: &VerifyRequest, admin: &AdminClient) {
    let calls = checks.iter_mut().filter(|check| check.state.error.is_none()).map(async |check| {
        check.state.record(request.action, admin.verify_store(&check.replica, request).await);
    });
    join_all(calls).await;
}

async fn wait(checks: &mut [ReplicaCheck], poll: &VerifyRequest, admin: &AdminClient, progress: &Progress) {
    let mut conflict_polls = 0;
    loop {
        let states = || checks.iter().map(|check| &check.state).filter(|state| state.error.is_none());
        progress.set_total(states().map(|state| state.total_bytes).fold(0, u64::saturating_add));
        progress.set(states().map(|state| state.checked_bytes).fold(0, u64::saturating_add));
        if !states().any(CheckState::is_running) {
            if states().all(|state| state.conflicts == 0) || conflict_polls == CONFLICT_POLLS_MAX {
                return;
            }
            conflict_polls += 1;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        send_to_all(checks, poll, admin).await;
    }
}

async fn stop(checks: &[ReplicaCheck], request: &VerifyRequest, admin: &AdminClient, out: &mut Output) {
    let running = checks.iter().filter(|check| check.state.is_running());
    let responses = join_all(running.map(|check| admin.verify_store(&check.replica, request))).await;
    for error in responses.into_iter().filter_map(Result::err) {
        out.warn_incomplete(format_args!("a replica may continue its verification: {error}"));
    }
}

/// Prints the results, and sets the exit code.
fn report(name: &str, checks: &[ReplicaCheck], out: &mut Output) -> Result<(), Error> {
    let mut table = Table::new(&["REPLICA", "ADDRESS", ">CHECKED", ">TOTAL", ">REPAIRED", ">UNREPAIRED", ">CONFLICTS"]);
    for ReplicaCheck { replica, replica_name, state } in checks {
        if !state.is_finished {
            let reason = state.error.as_deref().unwrap_or("the command was interrupted");
            out.warn_incomplete(format_args!("{replica} was not verified: {reason}"));
        } else if !state.unreached.is_empty() {
            out.warn_incomplete(format_args!(
                "{replica} could not compare its log with {}",
                state.unreached.join(", ")
            ));
        }
        let [checked, total] = [state.checked_bytes, state.total_bytes].map(|bytes| format::size(bytes.cast_signed()));
        let CheckState { repaired, unrepaired, conflicts, .. } = state;
        table.row(&[
            &format::value_or_dash(replica_name.as_ref()),
            &replica.address,
            &checked,
            &total,
            repaired,
            unrepaired,
            conflicts,
        ]);
    }
    let is_damaged = checks.iter().any(|check| check.state.unrepaired > 0 || check.state.conflicts > 0);
    let is_intact = !is_damaged && !out.is_incomplete();
    let verdict = if is_damaged {
        out.set_failure_exit_code();
        format!("{name} has damage that could not be repaired; see docs/operations/damaged-records.md.")
    } else if is_intact {
        format!("{name} is intact.")
    } else {
        format!("The verification of {name} is incomplete, so damage may have been missed.")
    };
    out.show(&Verification { name, is_intact, replicas: checks }, |out| {
        out.line(verdict)?;
        // This is no failure, because each replica deletes its expired files in its own time.
        for ReplicaCheck { replica, state, .. } in checks {
            if let Some(bytes) = state.missing_head(checks.iter().map(|check| &check.state)) {
                out.line(format!(
                    "{replica} lacks the oldest {} of another replica's log. If those messages are still needed, \
                     restore it from that replica before it becomes master.",
                    format::size(bytes)
                ))?;
            }
        }
        out.section(&table)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn progress(state: VerifyState) -> VerifyProgress {
        VerifyProgress { state, ..VerifyProgress::default() }
    }

    fn failure() -> mqcontainer_admin::Error {
        mqcontainer_admin::Error::Invalid("no response".to_owned())
    }

    #[test]
    fn a_replica_is_given_up_only_after_consecutive_failed_polls() {
        let mut state = CheckState::default();
        for _ in 0..2 {
            state.record(VerifyAction::Status, Ok(progress(VerifyState::Running)));
            (1..FAILED_POLLS_MAX).for_each(|_| state.record(VerifyAction::Status, Err(failure())));
            assert!(state.is_running());
        }
        state.record(VerifyAction::Status, Err(failure()));
        assert_eq!(state.error.as_deref(), Some("no response"));
    }

    #[test]
    fn a_failed_start_a_restart_and_a_read_error_end_the_check_unfinished() {
        let unreadable = VerifyProgress { error: Some("cannot read".to_owned()), ..progress(VerifyState::Finished) };
        for (action, response) in [
            (VerifyAction::Start, Err(failure())),
            (VerifyAction::Status, Ok(progress(VerifyState::Idle))),
            (VerifyAction::Status, Ok(unreadable)),
        ] {
            let mut state = CheckState::default();
            state.record(action, response);
            assert!(!state.is_running() && !state.is_finished);
        }
    }

    #[test]
    fn a_log_that_starts_later_than_a_verified_one_is_pointed_out() {
        let finished_from = |start_offset| {
            let mut state = CheckState::default();
            state.record(VerifyAction::Status, Ok(VerifyProgress { start_offset, ..progress(VerifyState::Finished) }));
            state
        };
        let states = [finished_from(100), finished_from(300), CheckState::default()];
        assert_eq!(states.each_ref().map(|state| state.missing_head(states.iter())), [None, Some(200), None]);
    }

    #[test]
    fn a_restart_after_the_end_keeps_the_result() {
        let mut state = CheckState::default();
        state.record(VerifyAction::Status, Ok(VerifyProgress { unrepaired: 1, ..progress(VerifyState::Finished) }));
        state.record(VerifyAction::Status, Ok(progress(VerifyState::Idle)));
        assert!(state.is_finished && state.error.is_none() && state.unrepaired == 1);
    }
}
