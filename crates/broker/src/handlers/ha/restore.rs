//! Logs a restore that another replica has undone. Only `status` can tell whether it was meant for the whole group,
//! because that takes the records of all replicas.

use mqcontainer_config::advice::Advice;
use mqcontainer_store::ReadMode;

use crate::basics::context::BrokerContext;
use crate::features::ha::HaState;

impl HaState {
    /// Decides the outcome of a restore as soon as the restored log has grown.
    pub(crate) fn watch_restore(&self, context: &BrokerContext, read_mode: ReadMode) {
        if context.view.decide_restore(context.time.wall, read_mode).is_some_and(|restore| restore.is_undone) {
            tracing::warn!(broker = %context.label, source = self.links.leader_address.as_deref(),
                "this restored replica has received newer data from another replica, which is intended if only this \
                 one was restored; to take the whole group back, stop all replicas and repeat the restore on every \
                 one; {} names those that a restore of the group has left out", Advice::status());
        }
    }
}
