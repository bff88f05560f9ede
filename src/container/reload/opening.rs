//! The confirmation with which secured stores may start with less access control (see `secured_stores`).

use std::collections::BTreeSet;

use mqcontainer_config::Config;

use super::Reloader;
use super::plan::{Condition, RunningBroker, Step};
use crate::container::secured_stores::{ProcessAccess, StoreAccess, on_pool_in_time};

impl Reloader {
    /// Returns the step that lets the stores start with `file`, if they need one. If a record cannot be read, there is
    /// no step for it, and its store stays closed.
    pub(super) async fn plan_opening(&self, running: &[RunningBroker], file: &Config) -> Option<Step> {
        let access = ProcessAccess::of(file);
        // The settings of a running broker tell enough, so an ordinary reload does not depend on its disk.
        let may_open = |new: &StoreAccess| {
            let mut started =
                running.iter().filter(|it| matches!(it.condition, Condition::Serving(_) | Condition::Busy));
            let old = started.find(|old| old.config.store.root == new.root);
            old.is_none_or(|old| !new.opens(&self.shared.process_access.for_store(&old.config).secured).is_empty())
        };
        let candidates = Vec::from_iter(file.brokers.iter().map(|new| access.for_store(new)).filter(may_open));
        let (mut stores, mut risks) = (Vec::new(), BTreeSet::new());
        for store in candidates {
            let reader = store.clone();
            let recorded = on_pool_in_time(&self.shared.env, move |disk| reader.recorded(disk)).await;
            let opened = store.opens(&recorded.unwrap_or_default());
            if !opened.is_empty() {
                risks.insert(format!("the file turns off access control ({opened})"));
                stores.push(store);
            }
        }
        (!stores.is_empty()).then(|| Step::opening(stores, Vec::from_iter(risks)))
    }

    pub(super) async fn permit_opening(&self, stores: Vec<StoreAccess>) -> Result<(), String> {
        stores.iter().for_each(|store| self.shared.process_access.permit(store));
        on_pool_in_time(&self.shared.env, move |disk| stores.iter().try_for_each(|store| store.permit(disk))).await
    }

    /// Records the access control that is in force and that `file` keeps. This withdraws the confirmation of an edit
    /// that was taken back, and protects a container that has just been converted to a cluster file.
    pub(super) async fn record_access_control(&self, file: &Config) {
        let access = ProcessAccess::of(file);
        file.brokers.iter().for_each(|new| self.shared.process_access.withdraw(&access.for_store(new)));
        let now = self.supervisor.now();
        for status in self.supervisor.brokers().into_iter().filter(|status| status.is_ready(now)) {
            let new = file.brokers.iter().find(|new| new.store.root == status.store);
            let Some((old, new)) = self.supervisor.last_config(&status.identity).zip(new) else { continue };
            let (secured, store) = (self.shared.process_access.for_store(&old).secured, access.for_store(new));
            if !secured.is_empty()
                && let Err(reason) = on_pool_in_time(&self.shared.env, move |disk| store.protect(disk, &secured)).await
            {
                tracing::warn!(broker = %status.identity, "{reason}; the next start or reload tries again");
            }
        }
    }
}
