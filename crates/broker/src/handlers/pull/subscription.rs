//! Finds the filter of a pull, in its header or in its consumer's heartbeat.

use std::sync::Arc;

use mqcontainer_protocol::body::group::SubscriptionGroupConfig;
use mqcontainer_protocol::body::heartbeat::{MessageModel, SubscriptionData};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::delivery_limit::INSPECTION_FIELD;
use mqcontainer_protocol::filter::{self, TagFilter};
use mqcontainer_protocol::headers::pull::{FILTER_UNKNOWN_FIELD, PullRequest};
use mqcontainer_protocol::sql92::Filter;
use mqcontainer_protocol::sys_flag;
use mqcontainer_protocol::topic_name::{self, RETRY_PREFIX};

use super::PullHandler;
use crate::basics::error::Error;
use crate::basics::request::Client;
use crate::features::pull::long_poll::Sharing;
use crate::tables::clients::Clients;
use crate::tables::clients::subscriptions::{NO_VERSION, PullSubscription};
use crate::tables::filter::groups::expression_of;
use crate::tables::filter::selector::Expression;
use crate::tables::metadata::groups;
use crate::tables::offsets::TopicGroup;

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

/// Where the filter of a pull comes from.
#[derive(Clone, Copy)]
enum Source<'a> {
    Header(Expression<'a>),
    Heartbeat(Expression<'a>),
    /// The pull gets all tags, and the client filters them.
    Unknown,
}

type Filters<'a> = (TagFilter, Option<Arc<Filter>>, Source<'a>);

impl<'a> PullHandler<'a> {
    /// Returns the tag filter or SQL92 filter of a pull, and records it as that of its consumer.
    pub(super) fn resolve_subscription(
        &mut self,
        client: &Client,
        header: &PullRequest<'_>,
        command: &Command,
        pair: &TopicGroup,
        settings: &SubscriptionGroupConfig,
    ) -> Result<Subscription, Error> {
        if self.metadata.groups.is_reading_forbidden(&settings.group_name, header.topic) {
            return Err(Error::GroupForbiddenForTopic { group: pair.group.to_string(), topic: pair.topic.to_string() });
        }
        let (tags, sql, source) = if header.sys_flag & sys_flag::pull::SUBSCRIPTION == 0 {
            self.filters_of_heartbeat(client, header, pair, settings)?
        } else if command.ext.get(FILTER_UNKNOWN_FIELD).is_some() {
            let may_be_sql = header.sub_version == NO_VERSION && self.consumer_state.group_filters.uses_sql(pair);
            self.leave_to_client(client, header, pair, may_be_sql)?
        } else {
            self.filters_of_header(header)?
        };
        // Tools read in the name of a system group or say so, and broadcasting consumers share no offsets.
        let moves_group = command.ext.get(INSPECTION_FIELD).is_none()
            && !groups::is_system(&pair.group)
            && !self.is_broadcasting(&pair.group);
        let sharing = if moves_group { self.sharing_of(client, header, pair, source) } else { Sharing::None };
        Ok(Subscription { tags, sql, sharing })
    }

    fn sharing_of(
        &mut self,
        client: &Client,
        header: &PullRequest<'_>,
        pair: &TopicGroup,
        source: Source<'_>,
    ) -> Sharing {
        let (filters, now) = (&mut self.consumer_state.group_filters, self.context.time.steady);
        let reads_retries = header.topic.strip_prefix(RETRY_PREFIX) == Some(header.consumer_group);
        let is_retry_topic = topic_name::is_retry(header.topic);
        let selector = match source {
            Source::Unknown if reads_retries => return Sharing::Retries,
            Source::Unknown => return Sharing::UnknownFilter,
            Source::Header(it) | Source::Heartbeat(it) if reads_retries && it == Expression::ALL => {
                return Sharing::Retries;
            }
            Source::Header(it) | Source::Heartbeat(it) if is_retry_topic => {
                filters.selector(&pair.group, &pair.topic, it)
            }
            Source::Header(it) => filters.on_request(now, pair, client.connection, Some(header.queue_id), it),
            Source::Heartbeat(it) => filters.on_pull_by_heartbeat(now, pair, client.connection, it),
        };
        if selector.expression() == Expression::ALL { Sharing::None } else { Sharing::Filter(selector) }
    }

    fn filters_of_header<'h>(&mut self, header: &PullRequest<'h>) -> Result<Filters<'h>, Error> {
        let is_sql_enabled = self.context.config.requests.property_filter;
        let (kind, text) = (header.expression_type, header.subscription.unwrap_or_default());
        let source = Source::Header(Expression::new(kind, text));
        let sql = self.consumer_state.filters.get_or_parse_filter(is_sql_enabled, kind.unwrap_or_default(), text)?;
        if sql.is_some() {
            return Ok((TagFilter::All, sql, source));
        }
        let codes =
            filter::tag_codes(text).map_err(|error| Error::SubscriptionIllegal { reason: error.to_string() })?;
        Ok((codes.map_or(TagFilter::All, TagFilter::codes), None, source))
    }

    fn filters_of_heartbeat(
        &mut self,
        client: &Client,
        header: &PullRequest<'_>,
        pair: &TopicGroup,
        settings: &SubscriptionGroupConfig,
    ) -> Result<Filters<'a>, Error> {
        let (topic, group) = (|| pair.topic.to_string(), || pair.group.to_string());
        let clients: &'a Clients = self.clients;
        let consumers = &clients.consumers;
        let consumer_group =
            consumers.get(&pair.group).ok_or_else(|| Error::NoConsumerRegistered { group: group() })?;
        if !settings.consume_broadcast_enable && consumer_group.message_model == MessageModel::Broadcasting {
            return Err(Error::BroadcastForbidden { group: group() });
        }
        let subscription = match consumer_group.subscription_of(client.connection, header.topic, header.sub_version) {
            PullSubscription::Known(subscription) => subscription,
            PullSubscription::Absent => return Err(Error::SubscriptionNotExist { group: group(), topic: topic() }),
            PullSubscription::Unknown { may_be_sql } => {
                // A relay opens with an old heartbeat, which is no sign that a newer one is in transit.
                let member = consumer_group.members.get(&client.connection);
                let member = member.filter(|_| !consumers.is_relayed(client.connection));
                let now = self.context.time.steady;
                if member.is_some_and(|it| now.since(it.last_heartbeat.steady) < HEARTBEAT_GRACE_MILLIS) {
                    return Err(Error::SubscriptionNotLatest { group: group(), topic: topic() });
                }
                return self.leave_to_client(client, header, pair, may_be_sql);
            }
        };
        let filter = self.consumer_state.filters.get_or_parse_filter(
            self.context.config.requests.property_filter,
            &subscription.expression_type,
            &subscription.sub_string,
        );
        let sql = filter.map_err(|error| match error {
            Error::SubscriptionIllegal { reason } => Error::RegisteredFilterIllegal { reason },
            error => error,
        })?;
        let tags = if sql.is_some() { TagFilter::All } else { tag_filter_of(subscription) };
        Ok((tags, sql, Source::Heartbeat(expression_of(subscription))))
    }

    /// Serves a pull whose filter is unknown without one, or refuses it until its consumer's heartbeat. Clients filter
    /// by tag again, but they do not evaluate SQL92, and they would drop the messages of other members.
    fn leave_to_client(
        &mut self,
        client: &Client,
        header: &PullRequest<'_>,
        pair: &TopicGroup,
        may_be_sql: bool,
    ) -> Result<Filters<'static>, Error> {
        let is_sql_enabled = self.context.config.requests.property_filter;
        let kind = header.expression_type.unwrap_or_default();
        let is_sql = is_sql_enabled && !filter::is_tag_type(Some(kind));
        if is_sql || may_be_sql || self.consumer_state.group_filters.may_disagree(pair, client.connection) {
            return Err(Error::SubscriptionNotLatest { group: pair.group.to_string(), topic: pair.topic.to_string() });
        }
        // This call only rejects an expression type that is unknown or disabled.
        self.consumer_state.filters.get_or_parse_filter(is_sql_enabled, kind, "")?;
        Ok((TagFilter::All, None, Source::Unknown))
    }
}

/// Returns the tag filter of a subscription that was registered by a heartbeat.
pub(crate) fn tag_filter_of(subscription: &SubscriptionData) -> TagFilter {
    if subscription.class_filter_mode || filter::is_all(&subscription.sub_string) {
        return TagFilter::All;
    }
    TagFilter::codes(subscription.code_set.iter().map(|code| i64::from(*code)))
}
