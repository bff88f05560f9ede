//! Says for which replicas the readers of this one wait, and ends that wait at an operator's request. Readers wait at a
//! damaged record (`repair.rs`), and on a master that lacks old messages or tables (`condition.rs`).

use mqcontainer_config::advice::Advice;
use mqcontainer_replication::progress::FollowerIdentity;

use crate::basics::context::{BrokerContext, follower_id};
use crate::features::ha::HaState;

impl HaState {
    /// Returns a phrase for each awaited replica.
    pub(crate) fn awaited_replicas(&self, context: &BrokerContext) -> Vec<String> {
        let mut silent = self.repair.schedule.awaited().clone();
        if let Some(survey) = self.condition.survey.as_ref().filter(|_| self.holds_back_consumers(context)) {
            silent.addresses.extend(survey.awaited().addresses.iter().cloned());
            silent.has_unlisted |= survey.awaited().has_unlisted;
        }
        let listed = silent.addresses.iter().map(|address| format!("the replica at {address}"));
        listed.chain(silent.has_unlisted.then(|| self.describe_unlisted(context))).collect()
    }

    fn holds_back_consumers(&self, context: &BrokerContext) -> bool {
        context.view.awaits_old_messages() || self.awaits_tables(context)
    }

    /// Names the replicas whose addresses are unknown, as far as this one can tell which they are.
    fn describe_unlisted(&self, context: &BrokerContext) -> String {
        let is_connected = |id| self.log.progress.sessions().any(|(_, it)| it.replica == FollowerIdentity::Broker(id));
        let names: Vec<String> = match (&self.log.raft_member, self.controller_replica()) {
            (_, Some(replica)) if !replica.has_assignment() => vec!["the Controller".to_owned()],
            (None, None) if context.is_slave() => vec!["its master".to_owned()],
            (None, None) => {
                let absent = self.group.slaves.copy_holders().filter(|id| !is_connected(*id));
                absent.map(|id| format!("slave {id}")).collect()
            }
            (Some(member), _) if !context.is_slave() => {
                let others = member.raft().membership().members().filter(|other| *other != member.me());
                let absent = others.filter(|other| !context.config.standbys.contains(&other.0));
                absent
                    .filter(|other| !is_connected(follower_id(*other)))
                    .map(|it| format!("member n{}", it.0))
                    .collect()
            }
            _ => Vec::new(),
        };
        if names.is_empty() { "each replica that no NameServer lists".to_owned() } else { names.join(" and ") }
    }

    /// Logs the awaited replicas if they have changed.
    pub(crate) fn log_awaited_replicas(&mut self, context: &BrokerContext) {
        let awaited = self.awaited_replicas(context);
        if awaited != self.repair.logged_wait && !awaited.is_empty() {
            tracing::warn!(broker = %context.label,
                "consumers wait for {}, which may have data that this replica has lost. To give that data up, run {}",
                awaited.join(" and "),
                Advice::give_up_replicas(&context.identity.name, context.config.client_endpoint()));
        }
        self.repair.logged_wait = awaited;
    }

    /// Stops waiting for the awaited replicas, and returns them.
    pub(crate) fn give_up_replicas(&mut self, context: &BrokerContext) -> Vec<String> {
        let awaited = self.awaited_replicas(context);
        self.repair.schedule.give_up(context.time.steady);
        if self.holds_back_consumers(context)
            && let Some(survey) = &mut self.condition.survey
        {
            survey.give_up();
        }
        awaited
    }
}
