//! Step-down of an acting master. A slave that acts as master delivers delayed and timer messages, checks transactions
//! and serves POP. It must stop this work before the returning master copies the slave's progress, so that no work is
//! done by both brokers. A component is "settled" when none of its work is still running.
//!
//! 1. The master sends STEP_DOWN, a request that only mqcontainer has.
//! 2. The slave starts no new work, and responds "busy" until its running work has ended. It then responds with its
//!    in-flight POP messages.
//! 3. The master fetches the delay offsets, timer checkpoint and consumer offsets, which no longer change.
//! 4. The master registers with the NameServers, and the slave stops being the acting master.

use mqcontainer_protocol::command::Command;

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::basics::request::ok;
use crate::features::ha::HaState;
use crate::features::ha::acting_master::SteppedDown;
use crate::features::pop::PopState;
use crate::features::scheduled::ScheduledMessages;
use crate::features::transactions::Transactions;
use crate::messages::action::Action;

/// A slave resumes its work if its master neither repeats the step-down request nor registers within this time.
const STEP_DOWN_TIMEOUT_MILLIS: i64 = 10_000;

/// How long after the first step-down request a slave with running work keeps responding "busy". Work that takes longer
/// may be done twice. The value exceeds the 3 s timeout for forwarding a message to another master.
const DRAIN_TIMEOUT_MILLIS: i64 = 5_000;

/// The features whose work an acting master stops when it steps down.
pub(crate) struct StepDown<'a> {
    pub ha: &'a mut HaState,
    pub schedule: &'a mut ScheduledMessages,
    pub transactions: &'a mut Transactions,
    pub pop: &'a mut PopState,
    pub context: &'a BrokerContext,
}

impl StepDown<'_> {
    /// Handles the STEP_DOWN request. A slave that is not the acting master steps down too, because it could otherwise
    /// start acting before its master has registered. The request has no effect in DLedger or Controller mode, where
    /// roles come from elections.
    pub(crate) fn handle_request(&mut self, actions: &mut Vec<Action>) -> Result<Command, Error> {
        let is_acting_master_enabled = self.context.config.group.acting_master;
        if !self.context.is_slave() || !is_acting_master_enabled || self.context.config.uses_elections() {
            return Ok(ok());
        }
        let (now, stepped_down) = (self.context.time.steady, &mut self.ha.group.stepped_down);
        let first_request_at = stepped_down.map_or(now, |earlier| earlier.since);
        *stepped_down = Some(SteppedDown { since: first_request_at, until: now.plus(STEP_DOWN_TIMEOUT_MILLIS) });
        self.pause_while_stepped_down(actions);
        let is_settled = self.schedule.is_idle() && self.transactions.is_checker_idle();
        if self.ha.group.is_acting_master() && !is_settled && now.since(first_request_at) < DRAIN_TIMEOUT_MILLIS {
            return Err(Error::Busy { reason: "this slave is still forwarding messages to other masters".to_owned() });
        }
        Ok(Command { body: self.pop.hand_over(self.context).into(), ..ok() })
    }

    /// Keeps timers, transaction checks and POP long polls from starting new work until the step-down expires. Clears a
    /// step-down that has expired.
    pub(crate) fn pause_while_stepped_down(&mut self, actions: &mut Vec<Action>) {
        let now = self.context.time.steady;
        self.ha.group.stepped_down.take_if(|stepped_down| stepped_down.until <= now);
        if self.ha.group.stepped_down.is_some() && self.ha.performs_master_duties(self.context) {
            self.schedule.timers.pause(now);
            self.transactions.cancel_check_round(self.context);
            self.pop.cancel_polls(self.context, actions);
        }
    }
}

impl HaState {
    /// Returns whether this broker may start to deliver further due messages: it is the master or acting master that is
    /// responsible for them, and it has not stepped down.
    pub(crate) fn may_start_deliveries(&self, context: &BrokerContext) -> bool {
        self.performs_master_duties(context) && self.group.stepped_down.is_none() && !self.term_state.is_frozen()
    }

    /// Like `may_start_deliveries`, for delay levels. Their progress must have arrived from the previous master, and must
    /// not change once the slaves fetch it for the last time.
    pub(crate) fn may_deliver_delayed(&self, context: &BrokerContext) -> bool {
        self.may_start_deliveries(context) && !self.term_state.is_loading() && !self.links.has_announced_stop
    }
}
