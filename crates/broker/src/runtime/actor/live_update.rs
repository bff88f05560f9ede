//! The change of a broker's live settings by `mqcontainer reload`.

use std::sync::Arc;

use mqcontainer_config::{Broker, BrokerLimits};

use super::Actor;
use crate::engine::machine::Input;
use crate::messages::event::Event;
use crate::runtime::startup::POOL_JOBS_PER_IO_WEIGHT;

impl Actor {
    /// Applies the live values of `file` to the current settings, in a turn of their own. Returns the new settings.
    pub(super) fn apply_live_values(&mut self, file: &Broker) -> Result<Arc<Broker>, String> {
        let old = Arc::clone(&self.machine.core.context.config);
        let new = Arc::new(old.with_live_values_of(file).map_err(|errors| errors.to_string())?);
        self.inputs.push(Input::Event(Event::Reconfigured(Arc::clone(&new))));
        self.run_turn();
        self.set_weights(&old.limits, &new.limits);
        Ok(new)
    }

    fn set_weights(&self, old: &BrokerLimits, new: &BrokerLimits) {
        let resources = &self.host.resources;
        let io_weight = new.io_weight as usize;
        resources.env.tasks.set_cpu_weight(new.cpu_weight as usize);
        resources.io_share.resize(io_weight, POOL_JOBS_PER_IO_WEIGHT * io_weight);
        resources.readers.change_io_weight(old.io_weight as usize, io_weight);
    }
}
