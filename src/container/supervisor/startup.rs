//! Opening one broker: its folder is looked at, its store recovered, its parts started.

use std::path::PathBuf;
use std::sync::Arc;

use crate::broker::{self, Links, Started};
use crate::config;
use crate::env::{Env, TaskKind};
use crate::store::Progress;

use super::store_dirs::check_new;

/// Starts the broker in a task of its own, so that a panic on the way is one of its failures and not its supervisor's.
pub(super) async fn start_broker(
    env: &Env,
    owner: &Arc<str>,
    (config, others): (&Arc<config::Broker>, &Arc<[PathBuf]>),
    progress: &Arc<Progress>,
    links: Links,
) -> Result<Started, String> {
    let (config, others, progress, inner) = (Arc::clone(config), Arc::clone(others), Arc::clone(progress), env.clone());
    let task = async move {
        let (looked, disk) = (Arc::clone(&config), Arc::clone(&inner.disk));
        let share = inner.pool.share(1, 1);
        let checked = share.run(move || check_new(&*disk, &looked, &others)).await;
        checked.map_err(|full| full.to_string())?.map_err(|error| error.to_string())?;
        broker::start(config, &inner, progress, links).await.map_err(|error| error.to_string())
    };
    match env.tasks.spawn(TaskKind::BrokerStart, owner, task).await {
        Ok(Ok(started)) => started,
        Ok(Err(panicked)) => Err(panicked.to_string()),
        Err(error) => Err(error.to_string()),
    }
}
