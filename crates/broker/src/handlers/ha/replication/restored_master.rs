//! Makes a restored master compare its log with those of its slaves, and refuse clients while one of them is ahead.
//!
//! The refusal applies however few messages are missing, and even if the master has accepted messages or restarted since.

use mqcontainer_protocol::body::epochs::EpochEntryCache;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::{BrokerId, PhysicalOffset};
use mqcontainer_protocol::json;
use mqcontainer_protocol::requests::Requirement;

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::features::ha::HaState;
use crate::features::ha::replication::slaves_ahead::{LogSummary, is_ahead};
use crate::messages::action::{Action, AfterCall};

/// The timeout of the query for a slave's epochs.
const QUERY_TIMEOUT_MILLIS: u64 = 3_000;

impl HaState {
    /// Asks a slave that has sent its handshake for its epochs, if this master was ever restored. A slave that does not
    /// replicate repeats its handshake every second, so a failed query needs no retry.
    pub(crate) fn query_slave_log(
        &mut self,
        context: &BrokerContext,
        slave: BrokerId,
        address: Option<&str>,
        actions: &mut Vec<Action>,
    ) {
        let is_leading_after_restore = self.group.slaves.restored_end().is_some() && self.accepts_followers(context);
        if is_leading_after_restore
            && let Some(address) = address.map(str::to_owned)
            && self.slaves_ahead.begin_query(slave)
        {
            let command = Command { code: request::GET_BROKER_EPOCH_CACHE, ..Command::default() };
            let then = AfterCall::SlaveLog { slave };
            actions.push(Action::CallPeer { address, command, timeout_millis: QUERY_TIMEOUT_MILLIS, then });
        }
    }

    /// Handles the result of `query_slave_log`.
    pub(crate) fn on_slave_log_response(
        &mut self,
        context: &BrokerContext,
        slave: BrokerId,
        result: Result<Command, String>,
    ) {
        let body = result.ok().filter(|reply| reply.code == response::SUCCESS).map(|reply| reply.body.to_bytes());
        let cache = body.and_then(|body| json::from_java::<EpochEntryCache>(&body).ok());
        // Behind address translation, the address from the handshake may lead to another broker.
        let cache = cache.filter(|cache| cache.broker_name == context.identity.name && cache.broker_id == slave.0);
        if self.slaves_ahead.end_query(slave)
            && let Some(cache) = cache
        {
            self.judge_slave_log(context, slave, &LogSummary::from(&cache), context.view.log_range().1);
        }
    }

    /// Judges the logs that slaves reported before this master began to lead with a log that ends at `end`.
    pub(crate) fn judge_early_reports(&mut self, context: &BrokerContext, end: PhysicalOffset) {
        for (slave, log) in std::mem::take(&mut self.slaves_ahead.early_reports) {
            self.judge_slave_log(context, slave, &log, end);
        }
    }

    fn judge_slave_log(&mut self, context: &BrokerContext, slave: BrokerId, log: &LogSummary, end: PhysicalOffset) {
        let Some(restored_end) = self.group.slaves.restored_end() else { return };
        let own_log = LogSummary { epochs: (**self.log.epoch_log.epochs()).clone(), end };
        if is_ahead(log, &own_log, restored_end) {
            self.slaves_ahead.insert(slave);
            self.group.on_slave_ahead(slave);
        } else {
            self.slaves_ahead.remove(slave);
        }
        self.update_divergence(context);
    }

    /// Rejects every request that reads or changes messages, offsets or tables while a slave is ahead of this master.
    pub(crate) fn check_no_slave_is_ahead(&self, requirement: Requirement) -> Result<(), Error> {
        match self.slaves_ahead.refusal() {
            Some(reason) if !matches!(requirement, Requirement::Nothing | Requirement::Ends) => {
                Err(Error::BehindSlave { reason: reason.to_owned() })
            }
            _ => Ok(()),
        }
    }
}
