//! Rebalances the masters at the end of a maintenance, and automatically with `masters.rebalance_delay`.

use std::time::Duration;

use mqcontainer_admin::Error;
use mqcontainer_admin::placement::spread;
use mqcontainer_protocol::body::maintenance::MasterMove;

use super::Masters;

/// The interval at which the task reads its key, and so the shortest time between two surveys of the cluster.
const TICK: Duration = Duration::from_secs(1);

/// How long a rebalance waits for the container's replicas to catch up after their start.
const READY_TIMEOUT: Duration = Duration::from_secs(30);

const READY_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Masters {
    /// Handles REBALANCE_MASTERS.
    pub(super) async fn rebalance(&self, is_dry_run: bool) -> Result<Vec<MasterMove>, Error> {
        if !self.supervisor.brokers().iter().any(|broker| self.is_elected(&broker.identity)) {
            return Ok(Vec::new());
        }
        let deadline = self.supervisor.now() + READY_TIMEOUT;
        while !is_dry_run
            && self.has_unready_replica()
            && self.supervisor.now() < deadline
            && !self.supervisor.is_stopping()
        {
            tokio::time::sleep(READY_POLL_INTERVAL).await;
        }
        let is_incomplete = self.has_unready_replica();
        let admin = self.client_for_cluster();
        let mut groups = admin.survey(|_| true).await?;
        if is_dry_run {
            let container = Some(self.shared.process_status.incarnation());
            let replicas = groups.iter_mut().flat_map(|group| &mut group.replicas);
            for condition in replicas.filter(|it| it.container == container).filter_map(|it| it.condition.as_mut()) {
                condition.is_in_maintenance = false;
            }
            return Ok(spread::plan(&groups).iter().map(spread::Move::describe).collect());
        }
        if is_incomplete {
            return Err(Error::Unavailable("a replica of this container is not ready".to_owned()));
        }
        Ok(admin.move_masters(&spread::plan(&groups)).await)
    }

    fn has_unready_replica(&self) -> bool {
        let now = self.supervisor.now();
        self.supervisor.brokers().iter().any(|broker| self.is_elected(&broker.identity) && !broker.is_ready(now))
    }

    pub(super) async fn keep_rebalancing(&self) {
        let mut proposed = Vec::new();
        let mut surveyed_at = self.supervisor.now();
        loop {
            tokio::time::sleep(TICK).await;
            let delay = self.current_config.lock().config.container.rebalance_delay;
            self.shared.process_status.set_rebalances(delay.is_some());
            match delay.filter(|_| !self.supervisor.is_stopping()) {
                Some(delay) if self.supervisor.now() < surveyed_at + delay => {}
                Some(_) => {
                    proposed = self.move_own_masters(&proposed).await.unwrap_or_else(|error| {
                        tracing::warn!(%error, "cannot check the spread of the masters; trying again later");
                        Vec::new()
                    });
                    surveyed_at = self.supervisor.now();
                }
                None => proposed.clear(),
            }
        }
    }

    /// Carries out this container's part of the plan, as far as the previous survey has `proposed` the same. A replica
    /// that is only briefly in sync thus causes no handover. Returns the other moves, for the next survey.
    async fn move_own_masters(&self, proposed: &[MasterMove]) -> Result<Vec<MasterMove>, Error> {
        let admin = self.client_for_cluster();
        let groups = admin.survey(|_| true).await?;
        let mut moves = spread::plan(&groups);
        moves.retain(|planned| planned.from.container == Some(self.shared.process_status.incarnation()));
        moves.retain(|planned| !planned.group.has_failed_link);
        let (due, new): (Vec<_>, Vec<_>) = moves.into_iter().partition(|it| proposed.contains(&it.describe()));
        for result in admin.move_masters(&due).await {
            match &result.error {
                None => tracing::info!("moved {result} to spread the masters evenly"),
                Some(error) => tracing::warn!(error, "cannot move {result}; trying again later"),
            }
        }
        Ok(new.iter().map(spread::Move::describe).collect())
    }
}
