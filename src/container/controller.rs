//! The Controller inside: its port, and what pages and metrics show of it.

use std::net::SocketAddr;
use std::sync::Arc;

use serde_json::{Value, json};

use super::StartError;
use super::status::role_word;
use crate::config;
use crate::controller::{self, Appends, COMMIT_BOUNDS_MILLIS, GroupStatus, Status};
use crate::dispatch::{self, Admission, AdmissionLimits, Dispatch, LATENCY_BOUNDS_MICROS, Opened};
use crate::env::Env;
use crate::observe::catalogue::{self as series, Family};
use crate::observe::exposition::{Buckets, Exposition, Source, count};
use crate::protocol::codes::response;
use crate::protocol::requests::Port;
use crate::raft::Role;
use crate::remoting;

/// Owner of its port.
pub(super) const OWNER: &str = "controller";

/// The Controller of this process.
#[derive(Clone)]
pub(super) struct Controller {
    pub(super) handle: controller::Handle,
    config: Arc<config::Controller>,
    admission: Arc<Admission>,
}

impl Controller {
    pub(super) async fn start(
        config: &config::Controller,
        env: &Env,
        dispatch: &Dispatch,
    ) -> Result<(Controller, Opened), StartError> {
        let address = SocketAddr::new(config.bind, config.port());
        // A Java Controller that still runs holds nothing but its port, and its log must not be taken over yet.
        let taken = |source| dispatch::Error::Bind { owner: OWNER.into(), address, source };
        drop(remoting::bind(address, remoting::BACKLOG).map_err(taken)?);
        let handle = controller::start(config, env, dispatch.transport()).await?;
        let admission = Admission::new(Port::Controller, AdmissionLimits::default(), Arc::clone(&env.clock));
        let port = dispatch.open(&OWNER.into(), address, Some(&admission), Arc::new(handle.clone()))?;
        Ok((Controller { handle, config: Arc::new(config.clone()), admission }, port))
    }

    /// Whether it is of use to brokers, and its line of /readyz.
    pub(super) fn readiness(&self) -> (bool, String) {
        let (config, Status { raft, catches_up, disk_trouble, .. }) = (&self.config, self.handle.status());
        let state = match (raft.leader, disk_trouble) {
            _ if !self.handle.is_running() => Err("does not run, see the log".to_owned()),
            (_, Some(reason)) => Err(format!("cannot write {reason}")),
            (None, _) if raft.needs_everybody => {
                Err("has no leader: one has lost its file, so all of them must run".to_owned())
            }
            (None, _) if catches_up => {
                Err("has no leader: it began without a file, and needs the others for up to ten seconds".to_owned())
            }
            (None, _) => Err("has no leader: a majority of them must run and reach each other".to_owned()),
            (Some(_), _) if catches_up => Err("copies what its leader has".to_owned()),
            (Some(leader), _) if leader.0 == config.me => Ok(format!("leads in term {}", raft.term)),
            (Some(leader), _) => Ok(format!(
                "follows {} at {} in term {}",
                config.id_of(leader.0),
                config.address_of(leader.0),
                raft.term
            )),
        };
        let (Ok(words) | Err(words)) = &state;
        (state.is_ok(), format!("Controller {} {words}", config.title()))
    }

    /// Its part of /brokers.
    pub(super) fn json(&self) -> Value {
        let (config, Status { raft, groups, .. }) = (&self.config, self.handle.status());
        let show = |group: &GroupStatus| {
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
            "role": role_word(raft.role),
            "term": raft.term.0,
            "leader": raft.leader.map(|leader| config.id_of(leader.0)),
            "leader_address": raft.leader.map(|leader| config.address_of(leader.0)),
            "brokers": groups.iter().map(show).collect::<Vec<_>>(),
        })
    }

    /// Its series, as of now.
    pub(super) fn source(&self) -> Source {
        let (Controller { config, admission, .. }, status) = (self.clone(), self.handle.status());
        let id = config.id_of(config.me);
        Box::new(move |page| {
            let mut page = Labelled { page, base: [config.address_of(config.me), &config.group, &id] };
            let role = match status.raft.role {
                Role::PreCandidate | Role::Candidate => 1,
                Role::Follower => 2,
                Role::Leader => 3,
            };
            page.add(&series::CONTROLLER_ROLE, &[], role);
            page.add(&series::CONTROLLER_DISK_USAGE, &[], status.file_bytes as u64);
            status.groups.iter().for_each(|group| page.add_group(group));
            page.add_appends(&status.appends);
            page.add_requests(&admission);
        })
    }
}

/// A page whose samples begin with the labels that Java gives a Controller.
struct Labelled<'a> {
    page: &'a mut Exposition,
    base: [&'a str; 3],
}

impl Labelled<'_> {
    fn add(&mut self, family: &'static Family, labels: &[&str], value: u64) {
        if self.page.wants(&[family]) {
            self.page.add(family, None, &[&self.base, labels].concat(), count(value));
        }
    }

    fn histogram(&mut self, family: &'static Family, labels: &[&str], buckets: Buckets<'_, u64>) {
        self.page.histogram(family, None, &[&self.base, labels].concat(), buckets);
    }

    fn add_group(&mut self, group: &GroupStatus) {
        let (cluster, name, elections) = (group.cluster.as_str(), group.name.as_str(), group.elections);
        self.add(&series::CONTROLLER_ACTIVE_BROKERS, &[cluster, name], group.alive.len() as u64);
        self.add(&series::CONTROLLER_GROUP_MASTER, &[cluster, name], group.master.map_or(0, i64::unsigned_abs));
        self.add(&series::CONTROLLER_ELECTIONS, &[cluster, name, "new_master_elected"], elections.new_master);
        self.add(&series::CONTROLLER_ELECTIONS, &[cluster, name, "keep_current_master"], elections.same_master);
        self.add(&series::CONTROLLER_ELECTIONS, &[cluster, name, "no_master_elected"], elections.without_master);
    }

    fn add_appends(&mut self, appends: &Appends) {
        self.add(&series::CONTROLLER_APPENDS, &["append", "success"], appends.committed.iter().sum());
        self.add(&series::CONTROLLER_APPENDS, &["append", "failed"], appends.abandoned);
        let bounds = COMMIT_BOUNDS_MILLIS.map(|millis| millis * 1_000);
        let buckets = Buckets { bounds: &bounds, counts: &appends.committed, sum: count(appends.millis * 1_000) };
        self.histogram(&series::CONTROLLER_APPEND_LATENCY, &["append", "success"], buckets);
    }

    fn add_requests(&mut self, admission: &Admission) {
        if !self.page.wants(&[&series::CONTROLLER_REQUESTS, &series::CONTROLLER_REQUEST_LATENCY]) {
            return;
        }
        let mut all = admission.latencies().all();
        all.retain(|(rpc, _)| Port::Controller.terms(rpc.request).is_some());
        for of_code in all.chunk_by(|(one, _), (other, _)| one.request == other.request) {
            let name = format!("CONTROLLER_{}", of_code[0].0.request_name().trim_start_matches("CONTROLLER_"));
            let (mut counts, mut micros, mut failed) = ([0; LATENCY_BOUNDS_MICROS.len() + 1], 0, 0);
            for (rpc, latency) in of_code {
                let more = latency.counts();
                counts.iter_mut().zip(more).for_each(|(sum, more)| *sum += more);
                micros += latency.sum_micros();
                // As in Java, a refusal with a code of the Controller's is a request that was handled.
                if matches!(rpc.response, response::SYSTEM_ERROR | response::SYSTEM_BUSY) {
                    failed += more.iter().sum::<u64>();
                }
            }
            self.add(&series::CONTROLLER_REQUESTS, &[&name, "success"], counts.iter().sum::<u64>() - failed);
            self.add(&series::CONTROLLER_REQUESTS, &[&name, "failed"], failed);
            let buckets = Buckets { bounds: &LATENCY_BOUNDS_MICROS, counts: &counts, sum: count(micros) };
            self.histogram(&series::CONTROLLER_REQUEST_LATENCY, &[&name], buckets);
        }
    }
}
