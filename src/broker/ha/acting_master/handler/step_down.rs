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
use crate::broker::ha::acting_master::SteppedBack;
use crate::protocol::command::Command;

/// A slave goes on when its master has neither asked again nor registered for this long.
const PATIENCE_MILLIS: i64 = 10_000;

/// What is under way for longer holds no master up, and may be done twice. Another master has 3 s to store a message.
const SETTLE_MILLIS: i64 = 5_000;

impl Core {
    /// `own::STEP_BACK`. A slave that does not act heeds it too: it might begin to before its master has registered.
    pub(in crate::broker) fn step_back(&mut self, actions: &mut Vec<Action>) -> Result<Command, Error> {
        if !self.turn.is_slave() || !self.turn.config.group.acting_master || self.turn.config.is_elected() {
            return Ok(ok());
        }
        let (now, stepped_back) = (self.turn.time.steady, &mut self.leadership.part.stepped_back);
        let since = stepped_back.map_or(now, |known| known.since);
        *stepped_back = Some(SteppedBack { since, until: now.plus(PATIENCE_MILLIS) });
        self.stand_back(actions);
        let is_settled = self.schedule.is_settled() && self.transactions.is_settled();
        if self.leadership.part.is_acting() && !is_settled && now.since(since) < SETTLE_MILLIS {
            return Err(Error::Busy { reason: "it is still handing messages to other masters".to_owned() });
        }
        Ok(Command { body: self.pops.hand_over(&self.turn).into(), ..ok() })
    }

    /// Keeps the parts from beginning anything, for as long as that holds.
    pub(in crate::broker) fn stand_back(&mut self, actions: &mut Vec<Action>) {
        let now = self.turn.time.steady;
        self.leadership.part.stepped_back.take_if(|stepped_back| stepped_back.until <= now);
        if self.leadership.part.stepped_back.is_some() && self.leadership.delivers(&self.turn) {
            self.schedule.timers.pause(now);
            self.transactions.end_round(&self.turn);
            self.pops.dismiss_polls(&self.turn, actions);
        }
    }
}

impl Leadership {
    /// Whether it [`delivers`](Leadership::delivers), and has not stepped back.
    pub(in crate::broker) fn begins_deliveries(&self, turn: &Turn) -> bool {
        self.delivers(turn) && self.part.stepped_back.is_none()
    }
}
