//! Acts for a diverged replica of an elected group: makes it known to the other replicas, and resolves the conflict if
//! one of the two logs has never held data.

use std::sync::Arc;

use mqcontainer_admin::resync::Resync;
use mqcontainer_admin::{AdminClient, Error};
use mqcontainer_config::Broker;
use mqcontainer_env::TaskKind;
use mqcontainer_protocol::body::resync::SURVEY_INTERVAL;
use tokio::sync::watch;

use crate::container::shared::Shared;

/// Starts the task. It outlives the broker by one round, because a resync of this broker ends with a request to the
/// Controllers.
pub(super) fn spawn(shared: &Arc<Shared>, config: &Arc<Broker>, label: &Arc<str>, is_diverged: watch::Receiver<bool>) {
    if !config.uses_elections() {
        return;
    }
    let tasks = shared.env.tasks.clone();
    let surveys = survey_while_diverged(Arc::clone(shared), Arc::clone(config), is_diverged);
    drop(shared.env.tasks.spawn(TaskKind::Supervisor, label, async move {
        tokio::select! {
            () = tasks.cancelled() => {}
            () = surveys => {}
        }
    }));
}

/// Returns once the broker has stopped, which closes `is_diverged`.
async fn survey_while_diverged(shared: Arc<Shared>, config: Arc<Broker>, mut is_diverged: watch::Receiver<bool>) {
    let mut has_failed = false;
    while is_diverged.has_changed().is_ok() && is_diverged.wait_for(|is_diverged| *is_diverged).await.is_ok() {
        let result = Box::pin(resolve_if_unused(&shared, &config)).await;
        if let (Err(error), false) = (&result, has_failed) {
            tracing::warn!(broker = %config.log_label(), %error, "this diverged replica cannot consult its group, and keeps trying");
        }
        has_failed = result.is_err();
        tokio::time::sleep(SURVEY_INTERVAL).await;
    }
}

async fn resolve_if_unused(shared: &Shared, config: &Broker) -> Result<(), Error> {
    let brokers = AdminClient::over(shared.broker_client(config), Vec::new(), Arc::clone(&shared.env.clock));
    let resync = Resync { name: &config.identity.name, brokers: &brokers, coordinators: &shared.admin_client(config) };
    let survey = resync.survey(&config.client_endpoint(), /* is_caller */ true).await?;
    let Some(plan) = survey.automatic_plan() else { return Ok(()) };
    let unused = Vec::from_iter(plan.resynced.iter().map(|replica| replica.address.as_str())).join(",");
    tracing::warn!(broker = %config.log_label(), kept = plan.kept.address, unused,
        "replicas that have never held data quarantine their conflicting commit log, and copy the other one");
    resync.apply(&plan).await
}
