//! Which family an administrator's request belongs to (Java: `AdminBrokerProcessor.processRequest`).

use crate::broker::action::{Action, Cleaning, RequestId};
use crate::broker::core::{Client, Core};
use crate::broker::error::Error;
use crate::broker::pop::admin_answers;
use crate::broker::requests::cleaning::{clean, clean_unused_topics};
use crate::broker::requests::forward::{consume_directly, consumer_status, forward_running_info};
use crate::broker::requests::ha::exchange_ha_info;
use crate::protocol::codes::request;
use crate::protocol::command::Command;
use crate::protocol::ids::Millis;

use super::{
    Outcome, assignment, broker_admin, consume_queue_admin, group_admin, runtime_info, stats_admin, timer, topic_admin,
};

/// These requests also apply to messages in flight and to retries, so their responses wait for the log.
const CHANGES_PENDING_WORK: [i32; 4] = [
    request::DELETE_TOPIC_IN_BROKER,
    request::DELETE_SUBSCRIPTIONGROUP,
    request::INVOKE_BROKER_TO_RESET_OFFSET,
    request::CLONE_GROUP_OFFSET,
];

impl Core {
    /// Every code that is not on the path of messages; an unknown one is refused.
    pub(super) fn dispatch_admin(
        &mut self,
        now: Millis,
        to: RequestId,
        client: &Client,
        command: &Command,
        actions: &mut Vec<Action>,
    ) -> Result<Outcome, Error> {
        if CHANGES_PENDING_WORK.contains(&command.code) {
            admin_answers::expect(self, to)?;
        }
        match command.code {
            request::DELETE_TOPIC_IN_BROKER => self.delete_topic(now, to, command, actions),
            request::DELETE_SUBSCRIPTIONGROUP => Ok(group_admin::delete_group(self, command, actions)?.into()),
            request::CLONE_GROUP_OFFSET => Ok(group_admin::clone_group_offset(self, command, actions)?.into()),
            request::UPDATE_BROKER_CONFIG => self.update_config(now, to, client, command, actions),
            request::INVOKE_BROKER_TO_RESET_OFFSET => self.reset_offset(now, to, client, command, actions),
            request::GET_CONSUMER_RUNNING_INFO => forward_running_info(&self.clients, to, command, actions),
            request::INVOKE_BROKER_TO_GET_CONSUMER_STATUS => consumer_status(&self.clients, to, command, actions),
            request::CONSUME_MESSAGE_DIRECTLY => {
                consume_directly(&self.catalogue, &self.clients, &self.turn, to, command, actions)
            }
            request::QUERY_ASSIGNMENT => {
                let share = assignment::share(&self.clients, &self.consumption, &self.turn, command)?;
                actions.push(Action::Assign { to, share });
                Ok(Outcome::Later)
            }
            request::GET_BROKER_HA_STATUS => Ok(self.leadership.ha_status(&self.turn).into()),
            request::EXCHANGE_BROKER_HA_INFO => {
                Ok(exchange_ha_info(&mut self.leadership, &mut self.answers, &self.turn, command, actions)?.into())
            }
            request::RESET_MASTER_FLUSH_OFFSET => {
                Ok(self.leadership.reset_master_flush_offset(&self.turn, command)?.into())
            }
            request::NOTIFY_BROKER_ROLE_CHANGED => Ok(self.leadership.role_changed().into()),
            request::GET_BROKER_EPOCH_CACHE => Ok(self.leadership.epoch_cache(&self.turn).into()),
            request::GET_BROKER_CONFIG => Ok(self.show_config().into()),
            request::CLEAN_EXPIRED_CONSUMEQUEUE => Ok(clean(&self.turn, Cleaning::Queues, actions)),
            request::DELETE_EXPIRED_COMMITLOG => Ok(clean(&self.turn, Cleaning::Log, actions)),
            request::CLEAN_UNUSED_TOPIC => {
                Ok(clean_unused_topics(&self.catalogue, &mut self.stats, &self.turn, actions))
            }
            _ => self.change_or_tell(command),
        }
    }

    /// What changes tables and nothing else, or only tells.
    fn change_or_tell(&mut self, command: &Command) -> Result<Outcome, Error> {
        let Core { turn, catalogue, clients, consumption, schedule, stats, .. } = self;
        Ok(match command.code {
            request::UPDATE_AND_CREATE_TOPIC => topic_admin::update_topic(catalogue, turn, command)?.into(),
            request::UPDATE_AND_CREATE_TOPIC_LIST => topic_admin::update_topics(catalogue, turn, command)?.into(),
            request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP => group_admin::update_group(catalogue, turn, command)?.into(),
            request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST => {
                group_admin::update_groups(catalogue, turn, command)?.into()
            }
            request::UPDATE_AND_GET_GROUP_FORBIDDEN => group_admin::group_forbidden(catalogue, turn, command)?.into(),
            request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG => group_admin::all_groups(catalogue, command)?.into(),
            request::GET_SUBSCRIPTIONGROUP_CONFIG => group_admin::group_config(catalogue, command)?.into(),
            request::QUERY_CORRECTION_OFFSET => group_admin::correction_offsets(consumption, turn, command)?.into(),
            request::GET_ALL_TOPIC_CONFIG => topic_admin::all_topics(catalogue, command)?.into(),
            request::GET_TOPIC_CONFIG => topic_admin::topic_config(catalogue, command)?.into(),
            request::GET_SYSTEM_TOPIC_LIST_FROM_BROKER => topic_admin::system_topic_list(catalogue).into(),
            request::QUERY_TOPIC_CONSUME_BY_WHO => topic_admin::groups_of_topic(clients, consumption, command)?.into(),
            request::QUERY_TOPICS_BY_CONSUMER => topic_admin::topics_of_group(consumption, turn, command)?.into(),
            request::QUERY_SUBSCRIPTION_BY_CONSUMER => topic_admin::subscription_of_group(clients, command)?.into(),
            request::GET_TOPIC_STATS_INFO => stats_admin::topic_stats(catalogue, stats, turn, command)?.into(),
            request::GET_CONSUME_STATS => {
                stats_admin::consume_stats(catalogue, clients, consumption, stats, turn, command)?.into()
            }
            request::GET_BROKER_CONSUME_STATS => {
                stats_admin::consume_stats_of_all(catalogue, clients, consumption, stats, turn, command)?.into()
            }
            request::QUERY_CONSUME_TIME_SPAN => {
                stats_admin::consume_time_span(catalogue, consumption, turn, command)?.into()
            }
            request::GET_CONSUMER_CONNECTION_LIST => stats_admin::consumer_connection(clients, command)?.into(),
            request::GET_PRODUCER_CONNECTION_LIST => stats_admin::producer_connection(clients, command)?.into(),
            request::GET_ALL_PRODUCER_INFO => stats_admin::producer_table(clients).into(),
            request::VIEW_BROKER_STATS_DATA => stats_admin::broker_stats(stats, command)?.into(),
            request::QUERY_CONSUME_QUEUE => {
                consume_queue_admin::consume_queue(catalogue, clients, turn, command)?.into()
            }
            request::GET_BROKER_RUNTIME_INFO => runtime_info::runtime_info(schedule, stats, turn).into(),
            request::GET_ALL_CONSUMER_OFFSET => broker_admin::all_consumer_offsets(consumption).into(),
            request::GET_ALL_DELAY_OFFSET => broker_admin::all_delay_offsets(schedule).into(),
            request::GET_ALL_MESSAGE_REQUEST_MODE => super::ok_json(consumption.modes.table()).into(),
            request::SET_MESSAGE_REQUEST_MODE => assignment::set_mode(catalogue, consumption, turn, command)?.into(),
            request::GET_TIMER_CHECK_POINT => timer::checkpoint(turn).into(),
            request::GET_TIMER_METRICS => timer::metrics(catalogue, turn).into(),
            code => return Err(crate::broker::left_out::refusal(code)),
        })
    }
}
