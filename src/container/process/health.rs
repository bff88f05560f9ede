//! `mqcontainer health`: a health check of the mqcontainer server processes that run as the current operating system
//! user. It reads the status that each of them publishes.

use std::fmt::Write;
use std::io;
use std::time::Duration;

use mqcontainer_env::{PublishedStatus, ServerProcess};

/// A server publishes its status every second. One that has not done so for this long is stuck.
const STATUS_AGE_MAX: Duration = Duration::from_secs(10);

/// Returns `(is_healthy, report)`. Healthy means that at least one server runs and all are ready. The report has one
/// line per server.
pub(crate) fn check_health() -> io::Result<(bool, String)> {
    let servers = ServerProcess::find_all()?;
    Ok(evaluate(&servers.iter().map(|server| (server.pid, server.status())).collect::<Vec<_>>()))
}

/// Computes the result of `check_health` from the process id and the status of each server.
fn evaluate(servers: &[(i32, io::Result<PublishedStatus>)]) -> (bool, String) {
    if servers.is_empty() {
        return (false, "no mqcontainer server of this user is running\n".to_owned());
    }
    let (mut are_all_ready, mut report) = (true, String::new());
    for (pid, status) in servers {
        let (is_ready, description) = match status {
            Ok(status) if status.age > STATUS_AGE_MAX => {
                (false, format!("has not responded for {} s", status.age.as_secs()))
            }
            Ok(status) => (status.is_ready, status.summary.clone()),
            Err(error) => (false, format!("its status cannot be read: {error}")),
        };
        are_all_ready &= is_ready;
        let write_result =
            writeln!(report, "process {pid} is {}: {description}", if is_ready { "ready" } else { "not ready" });
        debug_assert!(write_result.is_ok(), "writing into a String does not fail");
    }
    (are_all_ready, report)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(is_ready: bool, age_seconds: u64) -> io::Result<PublishedStatus> {
        Ok(PublishedStatus { is_ready, summary: "summary".to_owned(), age: Duration::from_secs(age_seconds) })
    }

    #[test]
    fn healthy_only_if_every_server_has_a_recent_ready_status() {
        assert_eq!(evaluate(&[(7, status(true, 10))]), (true, "process 7 is ready: summary\n".to_owned()));
        assert!(!evaluate(&[]).0);
        assert!(!evaluate(&[(7, status(false, 0)), (8, status(true, 0))]).0);
        assert!(!evaluate(&[(7, status(true, 0)), (8, Err(io::ErrorKind::NotFound.into()))]).0);
        let stuck = evaluate(&[(7, status(true, 11))]);
        assert_eq!(stuck, (false, "process 7 is not ready: has not responded for 11 s\n".to_owned()));
    }
}
