//! Asks all hosts what they would do. It changes nothing.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use mqcontainer_admin::Error as AdminError;
use mqcontainer_protocol::body::restart::Activity;

use super::plan::{HostPlan, Plan, PlannedRestart, stop_risks};
use super::wait::{READY_TIMEOUT, RETURN_TIMEOUT, Wait};
use super::{Host, Hosts, different_file};
use crate::commands::reload::Arguments;
use crate::commands::{Error, Output};

const DENIAL_HINT: &str = "run the command on one of the hosts, or use credentials that they accept; a new secret must \
                           first be their alternate";

enum Answer {
    Planned(Box<HostPlan>),
    /// The host is starting, reloading or restarting.
    Busy,
    Silent(AdminError),
}

pub(super) async fn survey(hosts: &Hosts, arguments: &Arguments, out: &mut Output) -> Result<Plan, Error> {
    let mut busy_wait = Wait::new(READY_TIMEOUT);
    let mut return_wait = Wait::new(RETURN_TIMEOUT);
    let mut plan = loop {
        let mut plan = Plan::default();
        let mut busy = None;
        for (name, answer) in hosts.keys().zip(for_all(hosts.values(), ask).await?) {
            match answer {
                Answer::Planned(host) => plan.hosts.push(*host),
                // A standby may take hours for the first copy of a broker that a reload has added.
                Answer::Busy if hosts[name].is_standby => {
                    plan.absent_standbys.insert(name.clone(), "it is starting or reloading".to_owned());
                }
                Answer::Busy => busy = Some(name),
                Answer::Silent(error) if hosts[name].is_standby => {
                    plan.absent_standbys.insert(name.clone(), error.to_string());
                }
                Answer::Silent(error) => drop(plan.unreachable.insert(name.clone(), error.to_string())),
            }
        }
        if let Some(name) = busy {
            busy_wait.pause(format!("host {name} is starting or reloading"), out).await?;
            continue;
        }
        let Some((name, error)) = plan.unreachable.first_key_value() else { break plan };
        let reason = format!("host {name} does not respond");
        if arguments.restart && !arguments.dry_run && return_wait.pause(reason.clone(), out).await.is_ok() {
            continue;
        }
        if plan.hosts.is_empty() {
            return Err(unchanged(&format!(
                "no host responds ({error}); check the addresses and the TLS settings, and connect without TLS \
                 until the hosts have the stage \"prepare\""
            )));
        }
        // The same restart may be the reason why that host is down.
        if arguments.restart && plan.hosts.iter().any(HostPlan::needs_restart) {
            return Err(unchanged(&format!("{reason} ({error}); start it, or leave out --restart")));
        }
        break plan;
    };
    plan.sort();
    if arguments.restart {
        let due = Vec::from_iter(plan.hosts.iter_mut().filter(|host| host.needs_restart()));
        let restarts = for_all(due.iter().map(|host| &hosts[&host.name]), plan_restart).await?;
        due.into_iter().zip(restarts).for_each(|(host, restart)| host.restart = Some(restart));
    }
    Ok(plan)
}

/// Queries the hosts concurrently, and reports all that fail.
async fn for_all<'a, T>(
    hosts: impl Iterator<Item = &'a Host>,
    query: impl AsyncFn(&Host) -> Result<T, Error>,
) -> Result<Vec<T>, Error> {
    let hosts = Vec::from_iter(hosts);
    let results = join_all(hosts.iter().map(|host| query(host))).await;
    let (mut values, mut problems) = (Vec::new(), Vec::new());
    for (Host { name, .. }, result) in hosts.into_iter().zip(results) {
        match result {
            Ok(value) => values.push(value),
            Err(Error::Admin(error)) if error.is_denial() => {
                return Err(unchanged(&format!("host {name}: {error}; {DENIAL_HINT}")));
            }
            Err(Error::Admin(AdminError::Rejected { remark, .. })) => problems.push((name.as_str(), remark)),
            Err(error) => problems.push((name.as_str(), error.to_string())),
        }
    }
    if problems.is_empty() { Ok(values) } else { Err(unchanged(&describe_problems(&problems))) }
}

/// States each problem once, with the hosts that have it. Every host reports a mistake in the cluster file, for example.
fn describe_problems(problems: &[(&str, String)]) -> String {
    let mut hosts_by_problem: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (host, problem) in problems {
        hosts_by_problem.entry(problem).or_default().push(host);
    }
    let mut groups = Vec::from_iter(hosts_by_problem);
    groups.sort_by_key(|(_, hosts)| hosts.first().copied());
    let describe = |(problem, hosts): (&str, Vec<&str>)| {
        format!("{} {}: {problem}", if hosts.len() == 1 { "host" } else { "hosts" }, hosts.join(", "))
    };
    Vec::from_iter(groups.into_iter().map(describe)).join("; ")
}

async fn ask(host: &Host) -> Result<Answer, Error> {
    let state = match host.admin.host_state(&host.address).await {
        Err(error @ AdminError::Unreachable { .. }) => return Ok(Answer::Silent(error)),
        state => state?,
    };
    let activity = state.activity;
    if matches!(activity, Activity::Starting | Activity::Restarting) {
        return Ok(Answer::Busy);
    }
    host.admin.expect_host(&host.address, &host.name).await?;
    let reload = match host.plan().await {
        // A reload that is waiting accepts a plan only for a corrected file, which then replaces it.
        Err(Error::Admin(_)) if activity == Activity::Reloading => return Ok(Answer::Busy),
        plan => plan?,
    };
    if reload.file_digest.is_none() {
        return Err(different_file(&reload));
    }
    Ok(Answer::Planned(Box::new(HostPlan { name: host.name.clone(), state, reload, restart: None })))
}

async fn plan_restart(host: &Host) -> Result<PlannedRestart, Error> {
    let check = host.admin.check_restart(&host.address).await?;
    let assessment = host.admin.check_maintenance(&host.address).await?;
    Ok(PlannedRestart { check, risks: stop_risks(&assessment), obstacles: assessment.obstacles, is_done: false })
}

fn unchanged(reason: &str) -> Error {
    Error::Failed(format!("no host was changed: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_that_several_hosts_report_is_stated_once() {
        let problems = [("a", "unknown key"), ("b", "no store"), ("c", "unknown key")];
        let problems = problems.map(|(host, problem)| (host, problem.to_owned()));
        assert_eq!(describe_problems(&problems), "hosts a, c: unknown key; host b: no store");
    }
}
