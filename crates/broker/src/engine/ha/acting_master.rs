//! Applies the NameServers' list of live members to the acting master role and to the waiting pulls.

use crate::basics::context::BrokerContext;
use crate::features::ha::HaState;
use crate::features::ha::member_group::Members;
use crate::features::pull::consumer_state::ConsumerState;
use crate::features::scheduled::ScheduledMessages;
use crate::handlers::ha::acting_master::update_acting_master;
use crate::handlers::pull::on_master_online;
use crate::messages::action::Action;

/// Handles the list of live members that the NameServers reported.
pub(crate) fn on_live_members_reported(
    consumer_state: &mut ConsumerState,
    schedule: &mut ScheduledMessages,
    ha: &mut HaState,
    context: &BrokerContext,
    members: Members,
    actions: &mut Vec<Action>,
) {
    if !context.config.group.acting_master {
        if let Some(pre_online) = &mut ha.group.pre_online {
            pre_online.on_slaves_found(members);
        }
        return;
    }
    let had_master = ha.group.has_master();
    ha.group.members = Some(members);
    update_acting_master(schedule, ha, context);
    if context.is_slave() && !had_master && ha.group.has_master() {
        ha.group.stepped_down = None;
        on_master_online(consumer_state, context, actions);
    }
}
