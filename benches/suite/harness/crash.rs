//! Kills processes of a cluster with SIGKILL, and measures the time until sends are accepted again.

use std::time::Instant;

use super::cluster::Cluster;
use super::connection::send_command;
use super::wait_for;
use crate::Result;

/// What a crash has cost.
pub struct Outage {
    /// The number of brokers in the killed processes.
    pub stopped_brokers: usize,
    /// The time from the kill until the last send was accepted.
    pub seconds: f64,
}

/// Kills the first process and restarts it at once, as a supervisor would. Waits until all its brokers accept sends.
pub fn restart_first_process(cluster: &Cluster, topic: &str) -> Result<Outage> {
    let stopped: Vec<usize> = cluster.plan.brokers_in(0).collect();
    let mut command = cluster.command(0)?;
    let killed_at = Instant::now();
    cluster.brokers.kill_together(&cluster.brokers.pids()[..1])?;
    cluster.brokers.start("restarted", cluster.dir.path(), &mut command)?;
    stopped.iter().try_for_each(|broker| await_accepted_send(cluster, &[*broker], topic))?;
    Ok(Outage { stopped_brokers: stopped.len(), seconds: killed_at.elapsed().as_secs_f64() })
}

/// Kills the first host for good, and waits until every group accepts sends. That host has the first member of each
/// group, so the number of processes must be a multiple of the group size.
pub fn lose_first_host(cluster: &Cluster, topic: &str) -> Result<Outage> {
    let plan = &cluster.plan;
    let pids: Vec<u32> = cluster.brokers.pids().into_iter().step_by(plan.replication.group_size()).collect();
    // The groups that keep their leader are checked while the others elect one, so that they add nothing to the time.
    let mut groups: Vec<usize> = (0..plan.groups()).collect();
    groups.sort_by_key(|group| plan.preferred_leader(*group) == Some(0));
    let killed_at = Instant::now();
    cluster.brokers.kill_together(&pids)?;
    for group in groups {
        let survivors: Vec<usize> = plan.members(group).skip(1).collect();
        await_accepted_send(cluster, &survivors, topic)?;
    }
    Ok(Outage { stopped_brokers: plan.groups(), seconds: killed_at.elapsed().as_secs_f64() })
}

/// Sends to `brokers` in turn until one of them accepts the message.
fn await_accepted_send(cluster: &Cluster, brokers: &[usize], topic: &str) -> Result {
    let send = send_command(topic, "TAGS", "probe");
    let accepts = |broker: &usize| cluster.connect(*broker).and_then(|mut connection| connection.call(&send)).is_ok();
    wait_for("a successful send after a crash", || {
        let is_accepted = brokers.iter().any(accepts);
        if !is_accepted {
            cluster.brokers.ensure_running()?;
        }
        Ok(is_accepted)
    })
}
