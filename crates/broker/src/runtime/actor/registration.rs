//! Publishes what the container registers with the NameServers.
//!
//! A replica that has just been elected refuses sends until enough replicas follow it. It postpones its registration as
//! master until then, so that clients stay with its predecessor, which holds their requests.

use mqcontainer_protocol::ids::Moment;

use super::ActorHost;
use crate::engine::core::Core;
use crate::handlers::ha::requirements::Mastership;

/// The longest postponement. Consumers need a master even if it cannot accept sends.
const POSTPONEMENT_MILLIS_MAX: i64 = 1_000;

/// How often a broker without data checks whether it has some. A new topic is registered at once anyway.
const DATA_CHECK_INTERVAL_MILLIS: i64 = 1_000;

#[derive(Default)]
pub(super) struct Postponement {
    /// Whether this replica has followed a master since it last registered as one.
    has_predecessor: bool,
    /// Set while a registration is postponed.
    until: Option<Moment>,
    next_data_check_at: Moment,
}

impl ActorHost {
    pub(super) fn publish_registration(&mut self, core: &Core) {
        let now = core.context.time.steady;
        let postponement = &mut self.postponement;
        let is_premature = postponement.has_predecessor
            && core.context.config.uses_elections()
            && core.ha.mastership(&core.context) == Mastership::Waiting;
        let latest = postponement.until.unwrap_or(now.plus(POSTPONEMENT_MILLIS_MAX));
        postponement.until = (is_premature && now < latest).then_some(latest);
        if postponement.until.is_none() {
            postponement.has_predecessor &= core.context.is_slave();
            drop(self.resources.status.registration.send_replace(core.registration_info()));
        }
    }

    /// Runs after every turn.
    pub(super) fn update_postponement(&mut self, core: &Core) {
        self.postponement.has_predecessor |= core.context.is_slave() && core.ha.is_following();
        if self.postponement.until.is_some() || self.has_unregistered_data(core) {
            self.publish_registration(core);
        }
    }

    fn has_unregistered_data(&mut self, core: &Core) -> bool {
        let now = core.context.time.steady;
        if now < self.postponement.next_data_check_at {
            return false;
        }
        self.postponement.next_data_check_at = now.plus(DATA_CHECK_INTERVAL_MILLIS);
        !self.resources.status.registration.borrow().has_held_data && core.metadata.has_held_data(&core.context.view)
    }
}
