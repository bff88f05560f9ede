//! `mqcontainer standby verify`: proves that a promotion would lose no message. That holds once no replica accepts
//! sends, and the standby has then been seen with the whole log of each master.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use mqcontainer_admin::{AdminClient, Health};
use mqcontainer_config::HostEnv;
use mqcontainer_protocol::sys_flag::perm;

use crate::commands::rollout::wait::Wait;
use crate::commands::{Error, Outcome, run_connected};
use crate::connection::{ConnectionOptions, LocalCluster};
use crate::durations::parse_duration;

#[derive(Args)]
pub struct Arguments {
    /// How long to wait for the standby
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "1m")]
    wait: Duration,
    #[command(flatten)]
    connection: ConnectionOptions,
}

/// Verifies the standbys of the cluster `local`.
pub fn run(arguments: &Arguments, local: &LocalCluster, host_env: &HostEnv) -> Result<Outcome, Error> {
    let connection = arguments.connection.resolve(host_env)?.or_local(local)?;
    run_connected(&connection, /* is_json */ false, async |admin, out| {
        let health = admin.health().await?;
        check_read_only(&health, admin).await?;
        let names = BTreeSet::from_iter(health.brokers.iter().map(|state| state.broker.name.as_str()));
        // Consumers keep committing offsets, so the copies need not all be complete at the same moment.
        let mut incomplete = BTreeSet::new();
        for standby in &health.standbys {
            incomplete.extend(names.iter().map(|name| (standby.label().to_owned(), (*name).to_owned())));
        }
        let mut wait = Wait::new(arguments.wait);
        loop {
            for standby in admin.health().await?.standbys {
                for (name, _) in standby.brokers.iter().filter(|(_, lag)| lag.is_complete) {
                    incomplete.remove(&(standby.label().to_owned(), name.clone()));
                }
            }
            let Some((host, name)) = incomplete.first() else { break };
            wait.pause(format!("the standby {host} does not have all of {name}"), out).await?;
        }
        let hosts = Vec::from_iter(health.standbys.iter().map(|standby| standby.label())).join(", ");
        out.line(format!(
            "The copy on {hosts} is complete, and the main site accepts no messages. Stop it, and promote."
        ))
    })
}

/// A follower counts too, because it can be elected before the site has stopped.
async fn check_read_only(health: &Health, admin: &AdminClient) -> Result<(), Error> {
    if let Some(problem) = health.problems.first() {
        return Err(Error::Failed(format!("the main site cannot be checked completely: {problem}")));
    }
    if health.standbys.is_empty() {
        return Err(Error::Failed("no master reports a standby".to_owned()));
    }
    for state in &health.brokers {
        let settings = admin.broker_config(&state.broker).await?;
        if settings.get("brokerPermission").and_then(|value| value.parse().ok()).is_none_or(perm::is_writable) {
            return Err(Error::Failed(format!(
                "{} still accepts messages; set brokerPermission = 4 in [defaults], and reload all hosts",
                state.broker
            )));
        }
    }
    Ok(())
}
