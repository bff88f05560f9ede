//! A slave stops acting before its master takes over what it has done, so that nothing is done by both.
//!
//! ```text
//! master: "step back" --> slave: begins nothing new; "busy" while something is under way --> its messages in flight (pop/handover.rs)
//!         then asks for delay levels, timers and offsets, which stand still, and registers --> the slave acts no more
//! ```

use crate::broker::engine::action::Action;
use crate::broker::engine::context::Turn;
use crate::broker::engine::core::Core;
use crate::broker::engine::request::ok;
use crate::broker::error::Error;
use crate::broker::ha::Leadership;
use crate::broker::ha::acting_master::SteppedDown;
use crate::protocol::command::Command;

/// A slave goes on when its master has neither asked again nor registered for this long.
const STEP_DOWN_TIMEOUT_MILLIS: i64 = 10_000;

/// What is under way for longer holds no master up, and may be done twice. Another master has 3 s to store a message.
const DRAIN_TIMEOUT_MILLIS: i64 = 5_000;

impl Core {
    /// `own::STEP_DOWN`. A slave that does not act heeds it too: it might begin to before its master has registered.
    pub(in crate::broker) fn handle_step_down_request(&mut self, actions: &mut Vec<Action>) -> Result<Command, Error> {
        if !self.turn.is_slave() || !self.turn.config.group.acting_master || self.turn.config.is_elected() {
            return Ok(ok());
        }
        let (now, stepped_down) = (self.turn.time.steady, &mut self.ha.group.stepped_down);
        let since = stepped_down.map_or(now, |known| known.since);
        *stepped_down = Some(SteppedDown { since, until: now.plus(STEP_DOWN_TIMEOUT_MILLIS) });
        self.pause_while_stepped_down(actions);
        let is_settled = self.schedule.is_settled() && self.transactions.is_settled();
        if self.ha.group.is_acting() && !is_settled && now.since(since) < DRAIN_TIMEOUT_MILLIS {
            return Err(Error::Busy { reason: "it is still handing messages to other masters".to_owned() });
        }
        Ok(Command { body: self.pop.hand_over(&self.turn).into(), ..ok() })
    }

    /// Keeps the parts from beginning anything, for as long as that holds.
    pub(in crate::broker) fn pause_while_stepped_down(&mut self, actions: &mut Vec<Action>) {
        let now = self.turn.time.steady;
        self.ha.group.stepped_down.take_if(|stepped_down| stepped_down.until <= now);
        if self.ha.group.stepped_down.is_some() && self.ha.is_delivering(&self.turn) {
            self.schedule.timers.pause(now);
            self.transactions.end_round(&self.turn);
            self.pop.cancel_polls(&self.turn, actions);
        }
    }
}

impl Leadership {
    /// Whether it [`delivers`](Leadership::delivers), and has not stepped back.
    pub(in crate::broker) fn may_start_deliveries(&self, turn: &Turn) -> bool {
        self.is_delivering(turn) && self.group.stepped_down.is_none()
    }
}
