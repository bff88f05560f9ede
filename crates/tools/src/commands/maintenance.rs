//! `mqcontainer maintenance`: takes a container out of service, and back.

use std::time::Duration;

use clap::{Args, ValueEnum};
use mqcontainer_admin::AdminClient;
use mqcontainer_config::HostEnv;
use mqcontainer_config::advice::Advice;
use mqcontainer_env::{Clock, SystemClock};
use mqcontainer_protocol::body::maintenance::{Assessment, Duties};
use mqcontainer_protocol::headers::placement::MaintenanceFields;

use super::broker::masters::{report_moves, report_plan};
use super::container_target::{ContainerOptions, LocalContainer, Target};
use super::{Error, Outcome, Output};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long the command waits in all for moves and for other replicas. The wait for routes does not count.
const MOVES_TIMEOUT: Duration = Duration::from_secs(30);

/// The wait for routes is reported in steps of this many seconds.
const COUNTDOWN_STEP_SECONDS: u64 = 5;

/// Take a container out of service, so that clients do not notice its stop, or put it back
#[derive(Args)]
pub struct Arguments {
    /// "on" moves the masters away and returns when the container can be stopped; "off" rebalances them
    state: State,
    /// With "on": end the maintenance when the process ends
    #[arg(long)]
    until_restart: bool,
    /// Show what would move without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Do not ask if a master cannot move, or if the Controllers cannot do without this one
    #[arg(short, long)]
    yes: bool,
    /// The container whose maintenance begins or ends, and how to connect to it.
    #[command(flatten)]
    pub target: ContainerOptions,
}

#[derive(Clone, Copy, ValueEnum)]
enum State {
    On,
    Off,
}

/// Begins or ends a container's maintenance. `local` supplies the connection settings that the user has not given.
pub fn run(arguments: &Arguments, local: Option<LocalContainer>, host_env: &HostEnv) -> Result<Outcome, Error> {
    arguments.target.run(local, host_env, async |target, admin, out| match arguments.state {
        State::On => begin(arguments, target, admin, out).await,
        State::Off if arguments.until_restart => {
            Err(Error::Failed("--until-restart applies only to \"on\"".to_owned()))
        }
        State::Off if arguments.dry_run => {
            report_plan(&admin.rebalance_through(&target.address, arguments.dry_run).await?, out)
        }
        State::Off => end(target, admin, out).await,
    })
}

async fn begin(arguments: &Arguments, target: &Target, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let container = &target.address;
    let plan = admin.check_maintenance(container).await?;
    for host in &plan.skipped_standbys {
        out.note(format_args!("note: skipped the standby {host}, which a maintenance does not need"));
    }
    let mut risks = Vec::new();
    for (name, reason) in &plan.immovable {
        out.note(format_args!("warning: the stop interrupts sends to {name}, because {reason}"));
        risks.push(format!("sends to {name}"));
    }
    risks.extend(plan.stops_elections.then(|| "the Controllers' elections".to_owned()));
    if !plan.obstacles.is_empty() {
        return Err(Error::Failed(format!("nothing was changed, because {}", plan.obstacles.join("; "))));
    }
    let verdict = match risks.is_empty() {
        true => "can be stopped".to_owned(),
        false => format!("stopping it interrupts {}", risks.join(", ")),
    };
    if arguments.dry_run {
        return out.show(&plan, |out| {
            plan.movable.iter().try_for_each(|name| out.line(format!("Would move the master of {name}.")))?;
            out.line(format!("After that, {target} is in maintenance, and {verdict}. Nothing was changed."))
        });
    }
    if !risks.is_empty() {
        out.confirm(arguments.yes, format_args!("put {target} in maintenance, although {verdict}"))?;
    }
    admin
        .set_maintenance(container, &MaintenanceFields { is_on: true, ends_at_restart: arguments.until_restart })
        .await?;
    let end = match &target.host {
        _ if arguments.target.names_container() => Advice::end_maintenance_at(container),
        Some(host) => Advice::end_maintenance_of(host),
        None => Advice::end_maintenance(),
    };
    wait_until_spared(&plan, container, &end, admin, out).await?;
    out.show(&plan, |out| out.line(format!("{} is in maintenance, and {verdict}.", target.capitalized())))
}

/// Waits until the container is needed only for what the operator has accepted with `plan`. `end` is the
/// command that ends the maintenance.
pub(super) async fn wait_until_spared(
    plan: &Assessment,
    container: &str,
    end: &Advice,
    admin: &AdminClient,
    out: &mut Output,
) -> Result<(), Error> {
    let clock = SystemClock::new();
    let mut waited = Duration::ZERO;
    let mut last_note = String::new();
    loop {
        let started_at = clock.monotonic();
        let duties = admin.duties_of(container).await?;
        if !duties.is_in_maintenance {
            return Err(Error::Failed("another command or a restart has ended the maintenance".to_owned()));
        }
        let mut obstacles = remaining_roles(&duties, plan);
        if obstacles.is_empty() && duties.route_wait_millis == 0 {
            // Another container may have failed or entered maintenance since the first check.
            obstacles = admin.check_maintenance(container).await?.obstacles;
            if obstacles.is_empty() {
                return Ok(());
            }
        }
        let note = if obstacles.is_empty() {
            let seconds = duties.route_wait_millis.div_ceil(1_000).next_multiple_of(COUNTDOWN_STEP_SECONDS);
            format!("clients may need up to {seconds} s to fetch their routes")
        } else {
            waited += clock.monotonic().saturating_sub(started_at) + POLL_INTERVAL;
            obstacles.join("; ")
        };
        if waited >= MOVES_TIMEOUT {
            return Err(Error::Failed(format!(
                "the container is in maintenance, but should not be stopped: {note}; see {}, and then repeat this \
                 command or run {end}",
                Advice::status()
            )));
        }
        if note != last_note {
            out.note(format_args!("waiting: {note}"));
            last_note = note;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn remaining_roles(duties: &Duties, plan: &Assessment) -> Vec<String> {
    let mut roles = Vec::new();
    let masters = Vec::from_iter(duties.masters.iter().filter(|name| !plan.immovable.contains_key(*name)).cloned());
    if !masters.is_empty() {
        roles.push(format!("the container still has the master of {}", masters.join(", ")));
    }
    if duties.leads_controllers && !plan.stops_elections {
        roles.push("the container's Controller is still the leader".to_owned());
    }
    roles
}

async fn end(target: &Target, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let container = &target.address;
    admin.set_maintenance(container, &MaintenanceFields::default()).await?;
    out.note(format_args!(
        "{} is in service. The masters are rebalanced once its replicas are ready.",
        target.capitalized()
    ));
    let is_dry_run = false;
    match admin.rebalance_through(container, is_dry_run).await {
        Ok(moves) => report_moves(&moves, out),
        Err(error) => {
            out.warn_incomplete(format_args!("{error}; run {} later", Advice::rebalance()));
            Ok(())
        }
    }
}
