//! Runs the steps of a reload, one at a time, and records their state for GET_RELOAD, the log and the audit log.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_auth::audit::{AuditRecord, AuditVerdict};
use mqcontainer_broker::Duty;
use mqcontainer_config::keys::Section;
use mqcontainer_config::{Broker, Config};
use mqcontainer_env::TaskKind;
use mqcontainer_protocol::body::condition::StopVerdict;
use mqcontainer_protocol::body::reload::{self as wire, Reload};
use mqcontainer_protocol::codes::{self, response};
use mqcontainer_protocol::ids::{BrokerIdentity, Millis};
use tokio::sync::OwnedRwLockWriteGuard;
use tokio_util::sync::CancellationToken;

use super::plan::{Condition, Step, Work, are_replicas, is_replaced, is_retired};
use super::{BROKER_TIMEOUT, Caller, Prepared, Reloader, departure, live_state};
use crate::container::{BrokerStatus, CONTAINER_OWNER, Error, State};

/// The interval at which a step checks the broker that it waits for.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The interval at which a step checks whether a broker can stop. Each check may query the NameServers.
const REPLICAS_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long a step waits until the other replicas can accept sends without the broker that it is about to stop.
const REPLICAS_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a reload waits for its masters to move. Those that remain hand over when they stop.
const MOVE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a broker may take to stop before its disk is considered hung.
const STOP_TIMEOUT: Duration = Duration::from_secs(120);

/// How long a restarted broker may take to rejoin its group and catch up, once its store is open.
const READY_TIMEOUT: Duration = Duration::from_secs(300);

/// How long the reload waits for a broker that was not ready before its restart either. It then goes on, because that
/// broker may be waiting for others, which may need their restart first.
const UNREADY_TIMEOUT: Duration = Duration::from_secs(10);

/// How a successful step has ended.
enum StepOutcome {
    Complete,
    /// The step has left something to the operator, which the text describes.
    NeedsFollowUp(String),
}

/// A running reload, which is the last one in the history. Dropping it finishes the reload, even after a panic.
pub(super) struct Run {
    reloader: Arc<Reloader>,
    caller: Caller,
    /// The index of the current step.
    index: usize,
    /// Whether the reload has moved its masters and waited for the routes of clients, which it does only once.
    has_vacated: bool,
    replaced: CancellationToken,
    turn: Option<OwnedRwLockWriteGuard<()>>,
}

impl Run {
    pub(super) fn new(
        reloader: Arc<Reloader>,
        turn: OwnedRwLockWriteGuard<()>,
        replaced: CancellationToken,
        caller: Caller,
    ) -> Run {
        Run { reloader, caller, index: 0, has_vacated: false, replaced, turn: Some(turn) }
    }

    pub(super) async fn apply(mut self, Prepared { file, plan, description, .. }: Prepared) {
        tracing::info!(file = description.file, steps = plan.steps.len(), source = %self.caller.source, "reloading");
        // A plan with risks runs only after a confirmation.
        let risks = if description.steps.iter().all(|step| step.risks.is_empty()) { "none" } else { "confirmed" };
        self.audit(vec![format!("File:{}", description.file), format!("Risks:{risks}")], response::SUCCESS);
        for change in &description.pending {
            tracing::warn!(change, "this change needs a new process; restart the container to apply it");
        }
        self.reloader.record_access_control(&file).await;
        let peers = self.reloader.components.get().map(|components| Arc::clone(&components.peers));
        if let Some(peers) = &peers {
            peers.begin_reload(&file).await;
        }
        for (step, shown) in plan.steps.iter().zip(&description.steps) {
            self.record(wire::State::Running, None);
            let result = self.run_step(step, &plan.steps[self.index..], &file).await;
            let keys = shown.changes.iter().map(|change| format!("Key:{}", change.key));
            let resources = [format!("Step:{}", shown.title())].into_iter().chain(keys).collect();
            self.audit(resources, if result.is_ok() { response::SUCCESS } else { response::SYSTEM_ERROR });
            match result {
                Ok(outcome) => {
                    let note = match outcome {
                        StepOutcome::Complete => None,
                        StepOutcome::NeedsFollowUp(note) => Some(note),
                    };
                    tracing::info!(step = shown.to_string(), note, "reload step done");
                    self.record(wire::State::Done, note);
                }
                Err(reason) => {
                    tracing::error!(step = shown.to_string(), reason, "reload stopped; fix the cause and reload again");
                    return self.record(wire::State::Failed, Some(reason));
                }
            }
            self.index += 1;
        }
        if let Some(peers) = &peers {
            peers.end_reload(&file).await;
        }
        self.reloader.shared.process_status.set_file(&file);
    }

    /// Returns the outcome of the step, or the reason why it has failed. `remaining` begins with `step`.
    async fn run_step(&mut self, step: &Step, remaining: &[Step], file: &Config) -> Result<StepOutcome, String> {
        let supervisor = &self.reloader.supervisor;
        self.check_may_continue()?;
        if let Some(new) = step.work.new_settings().filter(|_| step.requires_replicas) {
            for other in self.replicas_of(&new.identity) {
                self.wait_for_replica(&other).await?;
            }
        }
        match &step.work {
            Work::PermitOpening(stores) => self.reloader.permit_opening(stores.clone()).await?,
            Work::UpdateProcess(section) => self.update_process(*section, file).await,
            Work::UpdateDefaults => Arc::make_mut(&mut self.reloader.current_config.lock().config).adopt_defaults(file),
            Work::Update(new) => self.update(new).await?,
            Work::Add(new) => drop(supervisor.add(Broker::clone(new)).await.map_err(|error| error.to_string())?),
            Work::Restart(new) => self.restart(new, step, remaining).await?,
            Work::Remove(old) => return self.remove(old, step, remaining, file).await,
        }
        Ok(StepOutcome::Complete)
    }

    async fn update_process(&self, section: Section, file: &Config) {
        let Reloader { shared, components, .. } = &*self.reloader;
        let components = components.get();
        if section == Section::Controller
            && let Some(controller) = components.and_then(|it| it.controller.as_ref())
            && let Some(settings) = &file.controller
        {
            return controller.handle.apply_live_values(settings);
        }
        let process = {
            let mut current = self.reloader.current_config.lock();
            Arc::make_mut(&mut current.config).adopt_live_values(file, section);
            current.next_version(Millis(shared.env.clock.now_millis()));
            Arc::clone(&current.config)
        };
        if section == Section::Container {
            shared.registrar.set_name_servers(process.container.namesrv_addrs.clone()).await;
        } else if let Some(components) = components.filter(|_| section == Section::Security) {
            components.peers.set_trusted_networks(process.trusted_networks.clone().unwrap_or_default()).await;
        } else if let Some((quotas, proxy)) =
            components.and_then(|it| it.proxy_quotas.as_ref()).zip(process.proxy.as_ref())
        {
            quotas.set_limits(&proxy.access.quotas);
        }
    }

    async fn update(&self, new: &Arc<Broker>) -> Result<(), String> {
        let State::Serving(serving) = self.status(&new.identity)?.state else {
            return Err("the broker has stopped".to_owned());
        };
        let reloader = Arc::clone(&self.reloader);
        let new = Arc::clone(new);
        let update = async move {
            let config = serving.handle.apply_live_values(new).await?;
            reloader.supervisor.on_settings_changed(config);
            Ok::<(), String>(())
        };
        // A stalled broker applies the values later. The task then applies the quotas too, which the next plan assumes.
        let tasks = &self.reloader.shared.env.tasks;
        let update = tasks.spawn(TaskKind::ContainerRequest, &CONTAINER_OWNER.into(), update);
        match tokio::time::timeout(BROKER_TIMEOUT, update).await {
            Ok(Ok(Ok(result))) => result,
            _ => Err("the broker does not respond; its disk may be hung".to_owned()),
        }
    }

    async fn remove(
        &mut self,
        old: &Broker,
        step: &Step,
        remaining: &[Step],
        file: &Config,
    ) -> Result<StepOutcome, String> {
        let mut voter_note = None;
        let is_retired = is_retired(old, file);
        if !is_retired && self.has_remaining_replicas(old, step, file).await {
            if old.uses_elections() {
                let advice = "; to remove all replicas of a broker, remove the master last";
                self.wait_for_successor(&old.identity).await.map_err(|reason| reason + advice)?;
                self.vacate_once(&old.identity, remaining).await?;
                // The successor may have failed while clients fetched their routes.
                self.wait_for_successor(&old.identity).await?;
                voter_note = departure::check_membership(&self.reloader.shared, old).await.err();
            }
            if !step.announces_interruption() && !is_replaced(old, &file.brokers) {
                self.wait_for_quorum(&old.identity).await?;
            }
        }
        let Reloader { shared, supervisor, .. } = &*self.reloader;
        let status = self.status(&old.identity)?;
        self.stop(&old.identity).await?;
        supervisor.remove(&old.identity).await.map_err(|error| error.to_string())?;
        self.reloader.history.lock().unproven.remove(&old.identity);
        if is_retired {
            // The Controller keeps the SyncStateSet. If the old file returned, it could otherwise elect the replica that
            // stopped first, which lacks the last messages.
            return Ok(StepOutcome::Complete);
        }
        let replica_id = status.controller_mode_status().and_then(|replica| replica.id);
        let note = departure::announce(shared, old, replica_id).await.err().or(voter_note);
        Ok(note.map_or(StepOutcome::Complete, StepOutcome::NeedsFollowUp))
    }

    async fn has_remaining_replicas(&self, old: &Broker, step: &Step, file: &Config) -> bool {
        let is_in_file = |other: &BrokerIdentity| file.brokers.iter().any(|new| new.identity == *other);
        if self.replicas_of(&old.identity).iter().any(is_in_file) {
            return true;
        }
        match self.reloader.replicas_elsewhere(old).await {
            Some(replicas) => !replicas.is_empty(),
            // Unknown replicas count, unless the operator has accepted that risk.
            None => !step.is_unchecked(),
        }
    }

    async fn restart(&mut self, new: &Broker, step: &Step, remaining: &[Step]) -> Result<(), String> {
        let identity = &new.identity;
        let supervisor = self.reloader.supervisor.clone();
        if self.status(identity)?.is_ready(supervisor.now()) {
            self.wait_for_unproven_replicas(identity).await?;
        }
        if !step.announces_interruption() {
            self.vacate_once(identity, remaining).await?;
            self.wait_for_quorum(identity).await?;
            self.wait_for_successor(identity).await?;
        }
        let is_ready = self.status(identity)?.is_ready(supervisor.now());
        let was_ready = is_ready || self.reloader.history.lock().unproven.get(identity) == Some(&true);
        self.reloader.history.lock().unproven.insert(identity.clone(), was_ready);
        // A failed save ends the reload, but the broker should still serve.
        let stopped = self.stop(identity).await;
        let started = supervisor.start_again(new.clone()).await;
        stopped.and(started.map_err(|error| error.to_string()))?;
        match self.wait_until_ready(identity, if was_ready { READY_TIMEOUT } else { UNREADY_TIMEOUT }).await {
            Ok(()) => {
                self.reloader.history.lock().unproven.remove(identity);
                Ok(())
            }
            Err(_) if !was_ready && matches!(self.status(identity)?.state, State::Serving(_)) => Ok(()),
            Err(reason) => Err(reason),
        }
    }

    /// Returns whether clients may be using the broker as their master, and could use another replica instead.
    async fn is_in_routes(&self, identity: &BrokerIdentity) -> Result<bool, String> {
        let status = self.status(identity)?;
        let Some(state) = live_state(&status).await else { return Ok(false) };
        let can_move = state.duty == Duty::MasterWithSuccessor && state.can_hand_over;
        let is_routed_to = can_move || !self.reloader.masters.route_wait_of(&state).is_zero();
        // A producer can send long before its first heartbeat registers it.
        Ok(is_routed_to && (state.has_clients || self.may_have_served_sends(&status).await))
    }

    async fn may_have_served_sends(&self, status: &BrokerStatus) -> bool {
        let State::Serving(serving) = &status.state else { return false };
        let metrics = serving.handle.metrics(&self.reloader.shared.env).await;
        metrics.is_none_or(|metrics| metrics.put_latency.count() > 0)
    }

    async fn vacate_once(&mut self, identity: &BrokerIdentity, remaining: &[Step]) -> Result<(), String> {
        if !self.has_vacated && self.is_in_routes(identity).await? {
            self.has_vacated = true;
            self.vacate(remaining).await?;
        }
        Ok(())
    }

    /// Moves the masters that `steps` stop, and waits until their clients have had time to fetch the new routes.
    async fn vacate(&self, steps: &[Step]) -> Result<(), String> {
        let Reloader { masters, supervisor, .. } = &*self.reloader;
        let mut brokers = BTreeSet::new();
        for step in steps {
            if let Work::Remove(old) = &step.work {
                brokers.insert(old.identity.clone());
            } else if let Work::Restart(new) = &step.work
                && !step.announces_interruption()
                // A slave must not become a master meanwhile, unless a master in this container may need it.
                && (self.replicas_of(&new.identity).is_empty() || self.is_in_routes(&new.identity).await?)
            {
                brokers.insert(new.identity.clone());
            }
        }
        masters.vacate(brokers.clone());
        let moves_deadline = supervisor.now() + MOVE_TIMEOUT;
        let deadline = moves_deadline + masters.route_wait();
        while supervisor.now() < deadline {
            self.check_may_continue()?;
            let duties = masters.duties(|identity| brokers.contains(identity)).await;
            let awaited = if !duties.masters.is_empty() && supervisor.now() < moves_deadline {
                "the masters to move"
            } else if duties.route_wait_millis > 0 {
                "clients to fetch their routes"
            } else {
                break;
            };
            self.record(wire::State::Running, Some(format!("waiting for {awaited}")));
            tokio::time::sleep(REPLICAS_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Waits until the replicas that were restarted have been ready, which shows that their settings work.
    async fn wait_for_unproven_replicas(&self, identity: &BrokerIdentity) -> Result<(), String> {
        for other in self.replicas_of(identity) {
            let is_unproven = self.reloader.history.lock().unproven.contains_key(&other);
            if is_unproven {
                self.wait_for_replica(&other).await?;
                self.reloader.history.lock().unproven.remove(&other);
            }
        }
        Ok(())
    }

    async fn stop(&self, identity: &BrokerIdentity) -> Result<(), String> {
        // The step no longer waits, so it cannot be replaced.
        self.record(wire::State::Running, None);
        let stopped = tokio::time::timeout(STOP_TIMEOUT, self.reloader.supervisor.stop(identity)).await;
        let saved = stopped
            .map_err(|_| format!("the broker has not stopped within {} s; check its disk", STOP_TIMEOUT.as_secs()))?;
        saved.map_err(|error| error.to_string())
    }

    /// Waits until the broker is no master or can hand over. Its role and its replicas may have changed since the plan.
    async fn wait_for_successor(&self, identity: &BrokerIdentity) -> Result<(), String> {
        let deadline = self.reloader.supervisor.now() + REPLICAS_TIMEOUT;
        loop {
            let condition = self.reloader.inspect(&self.status(identity)?).await.map(|broker| broker.condition);
            if condition != Some(Condition::Serving(Duty::MasterWithoutSuccessor)) {
                return Ok(());
            }
            self.pause(deadline, "a replica that can take over").await?;
        }
    }

    /// Waits until the broker is no slave or follower that sends depend on.
    async fn wait_for_quorum(&self, identity: &BrokerIdentity) -> Result<(), String> {
        let deadline = self.reloader.supervisor.now() + REPLICAS_TIMEOUT;
        loop {
            let replica = self.reloader.inspect(&self.status(identity)?).await;
            let Some(mut replica) = replica.filter(|it| it.condition == Condition::Serving(Duty::Replica)) else {
                return Ok(());
            };
            let others = self.reloader.replicas_here(identity).await;
            let others = Vec::from_iter(&others);
            if replica.sends_without(&others, None) != StopVerdict::Continues {
                replica.replicas_elsewhere = self.reloader.replicas_elsewhere(&replica.config).await;
            }
            if replica.sends_without(&others, None) == StopVerdict::Continues {
                return Ok(());
            }
            self.pause(deadline, "enough other replicas that are in sync").await?;
        }
    }

    /// Sleeps between two checks for what is `awaited` before a broker can stop, or fails after the `deadline`.
    async fn pause(&self, deadline: Duration, awaited: &str) -> Result<(), String> {
        if self.reloader.supervisor.now() >= deadline {
            return Err(format!("timed out waiting for {awaited}, so the broker keeps running unchanged"));
        }
        self.record(wire::State::Running, Some(format!("waiting for {awaited}")));
        tokio::time::sleep(REPLICAS_POLL_INTERVAL).await;
        Ok(())
    }

    async fn wait_for_replica(&self, other: &BrokerIdentity) -> Result<(), String> {
        let waited = self.wait_until_ready(other, READY_TIMEOUT).await;
        waited.map_err(|reason| format!("the broker keeps its old settings, because {reason}"))
    }

    async fn wait_until_ready(&self, identity: &BrokerIdentity, timeout: Duration) -> Result<(), String> {
        let supervisor = &self.reloader.supervisor;
        let deadline = supervisor.now() + timeout;
        loop {
            let status = self.status(identity)?;
            let now = supervisor.now();
            if status.is_ready(now) {
                return Ok(());
            }
            if now >= deadline || matches!(status.state, State::Failed { .. }) {
                return Err(format!("{identity} is not ready: {}", status.detail(now)));
            }
            self.record(wire::State::Running, Some(format!("waiting until {identity} is ready")));
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the other brokers of this container that have the same name.
    fn replicas_of(&self, identity: &BrokerIdentity) -> Vec<BrokerIdentity> {
        let brokers = self.reloader.supervisor.brokers().into_iter().map(|broker| broker.identity);
        brokers.filter(|other| are_replicas(other, identity)).collect()
    }

    fn check_may_continue(&self) -> Result<(), String> {
        if self.reloader.supervisor.is_stopping() {
            Err(Error::Stopping.to_string())
        } else if self.replaced.is_cancelled() {
            Err("a reload of a changed file has replaced this one".to_owned())
        } else {
            Ok(())
        }
    }

    /// Fails if the broker has been removed or the reload must end, which ends every wait.
    fn status(&self, identity: &BrokerIdentity) -> Result<BrokerStatus, String> {
        let supervisor = &self.reloader.supervisor;
        self.check_may_continue()?;
        let status = supervisor.brokers().into_iter().find(|broker| broker.identity == *identity);
        status.ok_or_else(|| "another request has removed the broker".to_owned())
    }

    fn record(&self, state: wire::State, note: Option<String>) {
        let mut history = self.reloader.history.lock();
        if let Some(step) = history.reloads.back_mut().and_then(|reload| reload.steps.get_mut(self.index)) {
            step.state = state;
            step.note = note;
        }
    }

    /// Writes an audit record. An open admin port has no guard that would, and a guard cannot know the steps.
    fn audit(&self, resources: Vec<String>, code: i32) {
        let record = self.caller.audit_record(AuditVerdict::Allowed);
        self.reloader.shared.access.audit().record(AuditRecord {
            resources,
            response: codes::response_name(code),
            ..record
        });
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        self.reloader.masters.vacate(BTreeSet::new());
        let mut history = self.reloader.history.lock();
        // Whoever sees that this reload has finished must be able to start the next one.
        history.active = None;
        drop(self.turn.take());
        if let Some(reload) = history.reloads.back_mut() {
            self.reloader.shared.process_status.set_pending_changes(describe_pending(reload));
            reload.is_finished = true;
        }
    }
}

/// Says for `mqcontainer status` in what the container still differs from its file after `reload`.
fn describe_pending(reload: &Reload) -> Option<String> {
    let undone = reload.steps.iter().filter(|step| step.state != wire::State::Done);
    let undone: Vec<String> = undone.map(wire::Step::title).collect();
    let lists = [("restart the container to apply", &reload.pending), ("reload again to", &undone)];
    let lists = lists.into_iter().filter(|(_, list)| !list.is_empty());
    let parts: Vec<String> = lists.map(|(advice, list)| format!("{advice}: {}", list.join(", "))).collect();
    (!parts.is_empty()).then(|| parts.join("; "))
}
