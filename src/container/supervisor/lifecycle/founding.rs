//! Keeps a broker from becoming the first master of its name while `container/founding.rs` finds an obstacle.
//!
//! A replica of an elected group starts, votes and follows meanwhile. A configured master does not even create its
//! store, so that its slaves keep their routes, and the next start finds it as new as this one.

use std::sync::Arc;
use std::time::Duration;

use mqcontainer_broker::{Handle, StartedBroker};
use mqcontainer_config::{Broker, Role};
use mqcontainer_env::{Disk, TaskKind};
use mqcontainer_quorum::founding::{FOUNDING_WAIT, Obstacle, Report, pause_after};
use mqcontainer_replication::resync::needs_resync;
use mqcontainer_store::{Progress, owner};
use tokio::sync::watch;

use super::{LifecycleTask, StopReason};
use crate::container::founding::{Surveyor, explain};
use crate::container::supervisor::implied_mode::check_implied_mode;
use crate::container::supervisor::status::State;
use crate::container::supervisor::store_dirs::{check_for_overlooked_store, holds_messages};

/// The pause between surveys once the other replicas have responded, or are no longer awaited.
const SETTLED_PAUSE: Duration = Duration::from_secs(1);

impl LifecycleTask {
    /// Runs before the store is opened, and returns when the broker may open it.
    pub(super) async fn prepare_founding(&mut self, progress: &Arc<Progress>) -> Result<(), StopReason> {
        if self.config.has_implied_mode {
            self.inspect_store(check_implied_mode).await?.map_err(|error| StopReason::Failed(error.to_string()))?;
        }
        if self.config.uses_elections() {
            self.is_restored |= self.inspect_store(|disk, config| owner::is_copy(disk, &config.store)).await?;
        } else if self.config.role != Role::Slave {
            tokio::select! {
                () = self.tasks.cancelled() => return Err(StopReason::Requested),
                result = self.wait_until_master_may_start() => result?,
            }
            self.state.send_replace(State::Starting { progress: Arc::clone(progress) });
            self.founding_obstacle.send_replace(None);
        }
        Ok(())
    }

    async fn wait_until_master_may_start(&self) -> Result<(), StopReason> {
        let (roots, now) = (Arc::clone(&self.store_roots), self.now());
        let has_store_nearby = move |disk: &dyn Disk, config: &Broker| {
            !disk.exists(&config.store.root) && check_for_overlooked_store(disk, config, &roots, now).is_err()
        };
        if self.inspect_store(has_store_nearby).await? {
            // The start fails with an error that names the right directory.
            return Ok(());
        }
        let mut surveyor = Surveyor::new(&self.shared, &self.config, self.is_restored);
        while self.inspect_store(would_begin_new_log).await? {
            let obstacle = match surveyor.find_obstacle(Report::default()).await {
                // The NameServers decide between two running masters.
                None | Some(Obstacle::RunningMaster(_)) => break,
                // With `enableSlaveActingMaster`, a returning master always takes over from its slaves.
                Some(Obstacle::BetterReplica(_))
                    if self.config.group.acting_master && self.inspect_store(request_resync).await? =>
                {
                    break;
                }
                Some(obstacle) => obstacle,
            };
            if !obstacle.is_transient() || surveyor.elapsed() > 2 * FOUNDING_WAIT {
                let reason = publish(&self.founding_obstacle, &self.config, &obstacle);
                self.state.send_replace(State::Failed { reason, restart_at: None });
            }
            tokio::time::sleep(pause_after(surveyor.elapsed())).await;
        }
        Ok(())
    }

    async fn inspect_store<T: Send + 'static>(
        &self,
        inspect: impl FnOnce(&dyn Disk, &Broker) -> T + Send + 'static,
    ) -> Result<T, StopReason> {
        let (disk, config) = (Arc::clone(&self.shared.env.disk), Arc::clone(&self.config));
        let result = self.shared.env.pool.create_share(1, 1).run(move || inspect(&*disk, &config)).await;
        result.map_err(|error| StopReason::Failed(error.to_string()))
    }

    /// Starts the survey of a replica with an elected role, and returns the changes of its obstacle.
    pub(super) fn spawn_survey(&self, started: &StartedBroker) -> watch::Receiver<Option<Arc<str>>> {
        let changes = self.founding_obstacle.subscribe();
        if self.config.uses_elections() {
            let generation = started.registrations.borrow().generation;
            let surveyor = Surveyor::new(&self.shared, &self.config, self.is_restored).with_generation(generation);
            let (broker, published) = (started.handle.clone(), self.founding_obstacle.clone());
            let tasks = started.replication_tasks.clone();
            drop(started.replication_tasks.spawn(TaskKind::Supervisor, &self.label, async move {
                tokio::select! {
                    () = tasks.cancelled() => {}
                    () = survey_until_joined(surveyor, &broker, &published) => {}
                }
                published.send_replace(None);
            }));
        }
        changes
    }
}

/// Continues after a permission too, because a replica with data may still appear before the election.
async fn survey_until_joined(mut surveyor: Surveyor, broker: &Handle, published: &watch::Sender<Option<Arc<str>>>) {
    while let Some(own) = broker.founding_fields().await.filter(|own| own.is_candidate) {
        let obstacle = surveyor.find_obstacle(own.into()).await;
        broker.set_may_found(obstacle.is_none()).await;
        let is_settled = !obstacle.as_ref().is_some_and(Obstacle::is_transient);
        match obstacle {
            Some(obstacle) => drop(publish(published, &surveyor.config, &obstacle)),
            None => drop(published.send_replace(None)),
        }
        tokio::time::sleep(if is_settled { SETTLED_PAUSE } else { pause_after(surveyor.elapsed()) }).await;
    }
}

/// Publishes and returns the explanation of an obstacle, and logs it if it is new.
fn publish(published: &watch::Sender<Option<Arc<str>>>, config: &Broker, obstacle: &Obstacle) -> Arc<str> {
    let reason: Arc<str> = explain(config, obstacle).into();
    if published.send_replace(Some(Arc::clone(&reason))).as_ref() != Some(&reason) {
        let is_lost = matches!(obstacle, Obstacle::VanishedReplica(_) | Obstacle::RememberedData(_));
        if is_lost || !config.uses_elections() {
            tracing::warn!(broker = %config.log_label(), "{reason}");
        } else if !obstacle.is_transient() {
            tracing::info!(broker = %config.log_label(), "{reason}");
        }
    }
    reason
}

/// Makes a master with a new store copy the log of a slave before it leads. Returns whether that was recorded.
fn request_resync(disk: &dyn Disk, config: &Broker) -> bool {
    let store = &config.store;
    // The real store may have been mounted during the survey.
    would_begin_new_log(disk, config)
        && disk.create_dir(&store.root).and_then(|()| disk.replace(&store.resync_marker(), &[], None)).is_ok()
}

/// Returns whether a master has a store that was never used, and was not told to copy the log of a slave.
fn would_begin_new_log(disk: &dyn Disk, config: &Broker) -> bool {
    let store = &config.store;
    !(disk.exists(&config.epoch_file())
        || disk.exists(&store.config_dir().join("topics.json"))
        || holds_messages(disk, &store.commit_log, &store.consume_queue())
        || owner::is_copy(disk, store)
        || needs_resync(disk, config))
}
