//! Finds the filter of a pull, in its header or in its consumer's heartbeat.

use std::sync::Arc;

use mqcontainer_protocol::body::group::SubscriptionGroupConfig;
use mqcontainer_protocol::body::heartbeat::{MessageModel, SubscriptionData};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::delivery_limit::INSPECTION_FIELD;
use mqcontainer_protocol::filter::{self, TagFilter};
use mqcontainer_protocol::headers::pull::PullRequest;
use mqcontainer_protocol::sql92::Filter;
use mqcontainer_protocol::sys_flag;
use mqcontainer_protocol::topic_name::RETRY_PREFIX;

use super::PullHandler;
use crate::basics::error::Error;
use crate::basics::request::Client;
use crate::features::pull::long_poll::Sharing;
use crate::tables::clients::subscriptions::PullSubscription;
use crate::tables::filter::groups::expression_of;
use crate::tables::filter::selector::Expression;

/// The grace period for a pull whose subscription version is newer than the one that the broker knows. For this long
/// after the client's last heartbeat, such a pull is rejected, because the heartbeat with the new subscription is
/// probably in transit. After the grace period, the pull is served without tag filtering, which is safe because clients
/// filter by tag again. A pull with an SQL92 filter is still rejected.
///
/// A Java broker rejects such pulls until the next heartbeat. However, Java clients skip the heartbeat after a
/// rebalance if another one is in progress, and then receive nothing for 30 s (apache/rocketmq#3434). These clients
/// start pulling 500 ms after a rebalance. The grace period is shorter than that, so their first pull is already
/// served.
const HEARTBEAT_GRACE_MILLIS: i64 = 200;

/// What a pull selects.
pub(super) struct Subscription {
    pub(super) tags: TagFilter,
    pub(super) sql: Option<Arc<Filter>>,
    pub(super) sharing: Sharing,
}

impl PullHandler<'_> {
    /// Adjusts the sharing of a subscription for the retry topic, and for readers that do not move their group.
    pub(super) fn final_sharing(&self, sharing: Sharing, header: &PullRequest<'_>, command: &Command) -> Sharing {
        let reads_retries = header.topic.strip_prefix(RETRY_PREFIX) == Some(header.consumer_group);
        match sharing {
            Sharing::None if !reads_retries => Sharing::None,
            _ if command.ext.get(INSPECTION_FIELD).is_some() || self.is_broadcasting(header.consumer_group) => {
                Sharing::None
            }
            Sharing::None | Sharing::UnknownFilter if reads_retries => Sharing::Retries,
            sharing => sharing,
        }
    }

    fn sharing_of(&self, header: &PullRequest<'_>, expression: Expression<'_>) -> Sharing {
        if expression == Expression::ALL {
            return Sharing::None;
        }
        Sharing::Filter(self.consumer_state.group_filters.selector(header.consumer_group, header.topic, expression))
    }

    /// Returns the tag filter or SQL92 filter of a pull, taken from its header or from its consumer's heartbeat.
    pub(super) fn resolve_subscription(
        &mut self,
        client: &Client,
        header: &PullRequest<'_>,
        group: &str,
        settings: &SubscriptionGroupConfig,
    ) -> Result<Subscription, Error> {
        if self.metadata.groups.is_reading_forbidden(&settings.group_name, header.topic) {
            return Err(Error::GroupForbiddenForTopic { group: group.to_owned(), topic: header.topic.to_owned() });
        }
        let is_sql_enabled = self.context.config.requests.property_filter;
        let expression_type = header.expression_type.unwrap_or_default();
        if header.sys_flag & sys_flag::pull::SUBSCRIPTION != 0 {
            let expression = header.subscription.unwrap_or_default();
            let sharing = self.sharing_of(header, Expression::new(header.expression_type, expression));
            if let Some(filter) =
                self.consumer_state.filters.get_or_parse_filter(is_sql_enabled, expression_type, expression)?
            {
                return Ok(Subscription { tags: TagFilter::All, sql: Some(filter), sharing });
            }
            let codes = filter::tag_codes(expression)
                .map_err(|error| Error::SubscriptionIllegal { reason: error.to_string() })?;
            return Ok(Subscription { tags: codes.map_or(TagFilter::All, TagFilter::codes), sql: None, sharing });
        }
        let consumer_group = self.clients.consumers.get(group);
        let consumer_group = consumer_group.ok_or_else(|| Error::NoConsumerRegistered { group: group.to_owned() })?;
        if !settings.consume_broadcast_enable && consumer_group.message_model == MessageModel::Broadcasting {
            return Err(Error::BroadcastForbidden { group: group.to_owned() });
        }
        let (topic, group) = (|| header.topic.to_owned(), || group.to_owned());
        let subscription = match consumer_group.subscription_of(client.connection, header.topic, header.sub_version) {
            PullSubscription::Known(subscription) => subscription,
            PullSubscription::Absent => return Err(Error::SubscriptionNotExist { group: group(), topic: topic() }),
            PullSubscription::Unknown { may_be_sql } => {
                let member = consumer_group.members.get(&client.connection);
                // A relay opens with an old heartbeat, which is no sign that a newer one is in transit.
                let within_grace_period =
                    member.filter(|_| !self.clients.consumers.is_relayed(client.connection)).is_some_and(|it| {
                        self.context.time.steady.since(it.last_heartbeat.steady) < HEARTBEAT_GRACE_MILLIS
                    });
                // Clients filter by tag again but do not evaluate SQL92, so an SQL92 pull is never served unfiltered.
                let is_sql = is_sql_enabled && !filter::is_tag_type(Some(expression_type));
                // The client would also drop the messages of other members.
                let is_disputed = self.consumer_state.group_filters.is_disputed(header.consumer_group);
                if within_grace_period || is_sql || may_be_sql || is_disputed {
                    return Err(Error::SubscriptionNotLatest { group: group(), topic: topic() });
                }
                // This call only rejects an expression type that is unknown or disabled.
                self.consumer_state.filters.get_or_parse_filter(is_sql_enabled, expression_type, "")?;
                return Ok(Subscription { tags: TagFilter::All, sql: None, sharing: Sharing::UnknownFilter });
            }
        };
        let filter = self.consumer_state.filters.get_or_parse_filter(
            is_sql_enabled,
            &subscription.expression_type,
            &subscription.sub_string,
        );
        let sql = filter.map_err(|error| match error {
            Error::SubscriptionIllegal { reason } => Error::RegisteredFilterIllegal { reason },
            error => error,
        })?;
        let tags = if sql.is_some() { TagFilter::All } else { tag_filter_of(subscription) };
        Ok(Subscription { tags, sql, sharing: self.sharing_of(header, expression_of(subscription)) })
    }
}

/// Returns the tag filter of a subscription that was registered by a heartbeat.
pub(crate) fn tag_filter_of(subscription: &SubscriptionData) -> TagFilter {
    if subscription.class_filter_mode || filter::is_all(&subscription.sub_string) {
        return TagFilter::All;
    }
    TagFilter::codes(subscription.code_set.iter().map(|code| i64::from(*code)))
}
