//! The embedded Controller: its port, its status on the HTTP endpoint and its metrics.
//!
//! Controllers form a Raft group, and `config.me` is this Controller's member number. A `GroupStatus` describes a
//! different kind of group: the replicas of one broker name.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use metrics::SharedString;
use mqcontainer_controller::{AppendStats, COMMIT_LATENCY_BUCKETS_MILLIS, GroupStatus, Status};
use mqcontainer_env::Env;
use mqcontainer_observe::catalogue::{self as series, Family};
use mqcontainer_observe::exposition::{Buckets, Exposition, MetricsSource, to_sample};
use mqcontainer_observe::recorder::ProcessMetrics;
use mqcontainer_ports::{Admission, AdmissionLimits, OpenPort, PortTable, RpcLabels};
use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::requests::Port;
use mqcontainer_quorum::ALL_VOTERS_REMEDY;
use mqcontainer_raft::Role;
use serde_json::{Value, json};

use super::StartError;
use super::supervisor::status::raft_role_name;

/// The name that identifies the Controller as the owner of its port in logs and metrics.
pub(super) const OWNER: &str = "controller";

/// The Controller of this process.
#[derive(Clone)]
pub(super) struct Controller {
    pub(super) handle: mqcontainer_controller::Handle,
    config: Arc<mqcontainer_config::Controller>,
}

impl Controller {
    pub(super) async fn start(
        config: &mqcontainer_config::Controller,
        security: &mqcontainer_config::Security,
        env: &Env,
        port_table: &PortTable,
        metrics: &ProcessMetrics,
    ) -> Result<(Controller, OpenPort), StartError> {
        let address = SocketAddr::new(config.bind, config.port());
        // Check first that the port is free. This Controller may take over the log of a Java Controller, but only after
        // the Java Controller has stopped. A Java Controller holds no file lock, so its open port is the only sign that
        // it is running.
        let bind_error = |source| mqcontainer_ports::Error::Bind { owner: OWNER.into(), address, source };
        drop(mqcontainer_remoting::bind(address, mqcontainer_remoting::BACKLOG).map_err(bind_error)?);
        // Busy brokers in this process must not cost the Controllers their leader, or the masters their leases.
        let env = &Env { tasks: env.tasks.urgent(), ..env.clone() };
        let port_table = port_table.with_tasks(&env.tasks);
        let handle = mqcontainer_controller::start(config, security, env, port_table.transport()).await?;
        let admission = Admission::with_observer(
            Port::Controller,
            AdmissionLimits::default(),
            Arc::clone(&env.clock),
            Some(Box::new(request_recorder(config, metrics.clone()))),
        );
        let port = port_table.open(&OWNER.into(), address, Some(&admission), Arc::new(handle.clone()))?;
        Ok((Controller { handle, config: Arc::new(config.clone()) }, port))
    }

    /// Returns whether the Controller can serve brokers, and its line for `/readyz`.
    pub(super) fn readiness(&self) -> (bool, String) {
        let (config, Status { raft, is_catching_up, disk_error, .. }) = (&self.config, self.handle.status());
        let obstacle = self.handle.founding_obstacle().map(|reason| format!("; it {reason}")).unwrap_or_default();
        let readiness = match (raft.leader, disk_error) {
            _ if !self.handle.is_running() => Err("is not running, see the log".to_owned()),
            (_, Some(reason)) => Err(format!("cannot write {reason}")),
            (None, _) if raft.needs_all_voters => Err(format!(
                "has no leader: a running member may lack changes, because its directory is new, copied or restored, \
                 so {ALL_VOTERS_REMEDY}"
            )),
            (None, _) if is_catching_up => Err(format!(
                "has no leader: its directory is new, copied or restored and may lack changes, so {ALL_VOTERS_REMEDY}"
            )),
            (None, _) => {
                Err("has no leader: a majority of the members must be running and reach each other".to_owned())
            }
            (Some(_), _) if is_catching_up => Err("is catching up with its leader".to_owned()),
            (Some(leader), _) if leader.0 == config.me => Ok(format!("leads in term {}", raft.term)),
            (Some(leader), _) => Ok(format!(
                "follows {} at {} in term {}",
                config.id_of(leader.0),
                config.address_of(leader.0),
                raft.term
            )),
        };
        let (Ok(description) | Err(description)) = &readiness;
        (readiness.is_ok(), format!("Controller {} {description}{obstacle}", config.display_name()))
    }

    /// Returns the `controller` object of `/brokers`.
    pub(super) fn json(&self) -> Value {
        let (config, Status { raft, groups, .. }) = (&self.config, self.handle.status());
        let group_json = |group: &GroupStatus| {
            json!({
                "cluster": group.cluster,
                "name": group.name,
                "master": group.master,
                "master_address": group.master_address,
                "master_epoch": group.master_epoch,
                "sync_state_set": group.in_sync,
                "alive": group.alive,
            })
        };
        json!({
            "group": config.group,
            "member": config.id_of(config.me),
            "address": config.address_of(config.me),
            "role": raft_role_name(raft.role),
            "term": raft.term.0,
            "leader": raft.leader.map(|leader| config.id_of(leader.0)),
            "leader_address": raft.leader.map(|leader| config.address_of(leader.0)),
            "brokers": groups.iter().map(group_json).collect::<Vec<_>>(),
        })
    }

    /// Returns a callback that adds a snapshot of the Controller's metrics to the `/metrics` response. Request metrics
    /// are recorded separately, by `request_recorder`.
    pub(super) fn metrics_source(&self) -> MetricsSource {
        let (config, status) = (Arc::clone(&self.config), self.handle.status());
        let id = config.id_of(config.me);
        Box::new(move |out| {
            let mut out = ControllerSamples { out, base_labels: [config.address_of(config.me), &config.group, &id] };
            // These are the values of Java's role metric.
            let role = match status.raft.role {
                Role::PreCandidate | Role::Candidate => 1,
                Role::Follower => 2,
                Role::Leader => 3,
            };
            out.add(&series::CONTROLLER_ROLE, &[], role);
            out.add(&series::CONTROLLER_DISK_USAGE, &[], status.file_bytes as u64);
            status.groups.iter().for_each(|group| out.add_group(group));
            out.add_appends(&status.appends);
        })
    }
}

/// Returns a callback that records each completed request in the process-wide recorder.
fn request_recorder(
    config: &mqcontainer_config::Controller,
    metrics: ProcessMetrics,
) -> impl Fn(RpcLabels, Duration) + use<> {
    let to_label = |value: &str| SharedString::from_shared(value.into());
    let base_labels = [config.address_of(config.me), &config.group, &config.id_of(config.me)].map(to_label);
    move |rpc, latency| {
        // Skip request codes that the Controller does not serve.
        if Port::Controller.policy(rpc.request).is_none() {
            return;
        }
        let name = to_label(&format!("CONTROLLER_{}", rpc.request_name().trim_start_matches("CONTROLLER_")));
        let labels = [&base_labels[..], &[name]].concat();
        metrics.histogram(&series::CONTROLLER_REQUEST_LATENCY, &labels).record(latency.as_micros() as f64);
        // As in Java, a rejection with a Controller-specific response code counts as a success.
        let has_failed = matches!(rpc.response, response::SYSTEM_ERROR | response::SYSTEM_BUSY);
        // Increment the counter of the status that does not apply by 0, so that both series exist from the first
        // request on. Prometheus' `increase` would miss the first failure if that failure created the `failed` series.
        for (status, is_match) in [("success", !has_failed), ("failed", has_failed)] {
            let labels = [&labels[..], &[status.into()]].concat();
            metrics.counter(&series::CONTROLLER_REQUESTS, &labels).increment(is_match.into());
        }
    }
}

/// Writes samples that start with the Java Controller's base labels: address, group and member id.
struct ControllerSamples<'a> {
    out: &'a mut Exposition,
    base_labels: [&'a str; 3],
}

impl ControllerSamples<'_> {
    fn add(&mut self, family: &'static Family, labels: &[&str], value: u64) {
        // The response is built one family (all series with one metric name) at a time. Skip the other families.
        if self.out.wants(&[family]) {
            self.out.add(family, None, &[&self.base_labels, labels].concat(), to_sample(value));
        }
    }

    fn add_histogram(&mut self, family: &'static Family, labels: &[&str], buckets: Buckets<'_, u64>) {
        self.out.add_histogram(family, None, &[&self.base_labels, labels].concat(), buckets);
    }

    fn add_group(&mut self, group: &GroupStatus) {
        let (cluster, name, elections) = (group.cluster.as_str(), group.name.as_str(), group.elections);
        self.add(&series::CONTROLLER_ACTIVE_BROKERS, &[cluster, name], group.alive.len() as u64);
        self.add(&series::CONTROLLER_ELECTED_MASTER_ID, &[cluster, name], group.master.map_or(0, i64::unsigned_abs));
        self.add(&series::CONTROLLER_ELECTIONS, &[cluster, name, "new_master_elected"], elections.new_master);
        self.add(&series::CONTROLLER_ELECTIONS, &[cluster, name, "keep_current_master"], elections.same_master);
        self.add(&series::CONTROLLER_ELECTIONS, &[cluster, name, "no_master_elected"], elections.without_master);
    }

    fn add_appends(&mut self, appends: &AppendStats) {
        self.add(&series::CONTROLLER_APPENDS, &["append", "success"], appends.commits.count());
        self.add(&series::CONTROLLER_APPENDS, &["append", "failed"], appends.abandoned);
        let bounds_micros = COMMIT_LATENCY_BUCKETS_MILLIS.map(|millis| millis * 1_000);
        let buckets = Buckets {
            bounds: &bounds_micros,
            counts: &appends.commits.buckets,
            sum: to_sample(appends.commits.sum * 1_000),
        };
        self.add_histogram(&series::CONTROLLER_APPEND_LATENCY, &["append", "success"], buckets);
    }
}
