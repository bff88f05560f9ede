//! What mqadmin asks about lite topics, 200074 to 200079 (Java: `LiteManagerProcessor`, whose names the bodies have).

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};

use super::LiteEffect;
use super::attributes;
use super::attributes::Group;
use super::subscriptions::Consumer;
use super::{Lite, Parts, What};
use crate::broker::engine::event::Event;
use crate::broker::engine::request::{RequestId, ok, ok_json};
use crate::broker::engine::scan::Scan;
use crate::broker::error::Error;
use crate::protocol::codes::request;
use crate::protocol::command::Command;
use crate::protocol::headers::lite::LiteInfoRequest;
use crate::protocol::ids::QueueOffset;
use crate::protocol::lite;
use crate::store::{LITE_QUEUE, Patience, ReadError, View};

/// Names in one list of an answer.
const LISTED_MAX: usize = 10_000;

/// An answer that still lacks what must be read.
#[derive(Debug)]
struct Report {
    to: RequestId,
    body: Value,
    lacks: Lacks,
}

#[derive(Debug)]
enum Lacks {
    /// The ends of a queue.
    Ends(Arc<str>),
    /// How far a group is behind in one queue, from its offset.
    Lag(Arc<str>, QueueOffset),
    /// The same in all, and so many of the worst.
    Lags(Vec<(Arc<str>, QueueOffset)>, usize),
}

impl Lite {
    /// Returns `None` if the response follows a read.
    pub(super) fn inform(
        &mut self,
        parts: &mut Parts<'_>,
        to: RequestId,
        command: &Command,
    ) -> Result<Option<Command>, Error> {
        let asked = LiteInfoRequest::decode(&command.ext)?;
        let (body, lacks) = match command.code {
            request::GET_BROKER_LITE_INFO => return Ok(Some(ok_json(&self.of_broker(parts)))),
            request::GET_PARENT_TOPIC_INFO => return Ok(Some(ok_json(&of_parent(parts, asked.topic)?))),
            request::GET_LITE_CLIENT_INFO => return Ok(Some(ok_json(&self.of_client(parts, &asked)?))),
            request::GET_LITE_TOPIC_INFO => self.of_lite_topic(parts, &asked)?,
            request::GET_LITE_GROUP_INFO => of_group(parts, &asked)?,
            _ => {
                parent_of(parts, asked.group)?;
                self.subscriptions.hint_group(asked.group);
                return Ok(Some(ok()));
            }
        };
        parts.effects.push(LiteEffect::Scan(Arc::new(Report { to, body, lacks })));
        Ok(None)
    }

    fn of_broker(&self, parts: &Parts<'_>) -> Value {
        let parents = || parts.catalogue.topics.iter().filter(|(_, config)| attributes::is_parent(config));
        let lives: BTreeMap<&str, i64> =
            parents().map(|(name, config)| (&**name, attributes::expiration_minutes(config))).collect();
        let groups: BTreeMap<&str, Vec<&str>> = parents().map(|(name, _)| (&**name, groups_of(parts, name))).collect();
        json!({
            "storeType": "default",
            "maxLmqNum": parts.turn.config.lite.topics_max,
            "currentLmqNum": parts.turn.view.lite_queues(None).len(),
            "liteSubscriptionCount": self.subscriptions.len(),
            "orderInfoCount": self.leases.pairs().count(),
            "cqTableSize": parts.turn.view.topics().len(),
            "offsetTableSize": parts.offsets.pairs(),
            "eventMapSize": self.subscriptions.subscribers.len(),
            "topicMeta": lives,
            "groupMeta": groups,
        })
    }

    fn of_client(&self, parts: &Parts<'_>, asked: &LiteInfoRequest<'_>) -> Result<Value, Error> {
        let group = Arc::clone(Group::bound_to(parts.catalogue, asked.group, asked.topic)?.name);
        let mut body = json!({ "parentTopic": asked.topic, "group": asked.group, "clientId": asked.client_id, "liteTopicCount": -1 });
        if let Some(subscriber) =
            self.subscriptions.subscribers.get(&Consumer { group, client: asked.client_id.into() })
        {
            body["liteTopicCount"] = subscriber.queues.len().into();
            body["liteTopicSet"] = subscriber.queues.iter().take(listed(asked)).map(|queue| &**queue).collect();
            body["lastAccessTime"] = subscriber.heard.wall.0.into();
        }
        Ok(body)
    }

    fn of_lite_topic(&self, parts: &Parts<'_>, asked: &LiteInfoRequest<'_>) -> Result<(Value, Lacks), Error> {
        let queue = attributes::queue(attributes::parent(parts.catalogue, asked.topic)?.0, asked.lite_topic)?;
        let consumers = self.subscriptions.consumers_of(&queue, None);
        let subscribers: Value = consumers
            .iter()
            .take(LISTED_MAX)
            .map(|who| json!({ "clientId": &*who.client, "group": &*who.group }))
            .collect();
        Ok((
            json!({ "parentTopic": asked.topic, "liteTopic": asked.lite_topic, "subscriber": subscribers }),
            Lacks::Ends(queue),
        ))
    }
}

fn of_parent(parts: &Parts<'_>, topic: &str) -> Result<Value, Error> {
    let ttl = attributes::expiration_minutes(attributes::parent(parts.catalogue, topic)?.1);
    let [all, own] = [None, Some(topic)].map(|parent| parts.turn.view.lite_queues(parent).len());
    Ok(json!({ "topic": topic, "ttl": ttl, "groups": groups_of(parts, topic), "lmqNum": all, "liteTopicCount": own }))
}

fn of_group(parts: &Parts<'_>, asked: &LiteInfoRequest<'_>) -> Result<(Value, Lacks), Error> {
    let parent = parent_of(parts, asked.group)?;
    let position = |queue: &str| parts.offsets.get(queue, asked.group, LITE_QUEUE);
    let lacks = if asked.lite_topic.is_empty() {
        let queues = parts.turn.view.lite_queues(Some(parent)).into_iter();
        Lacks::Lags(queues.filter_map(|queue| position(&queue).map(|offset| (queue, offset))).collect(), listed(asked))
    } else {
        let queue = attributes::queue(parent, asked.lite_topic)?;
        let offset = position(&queue).unwrap_or_default();
        Lacks::Lag(queue, offset)
    };
    Ok((json!({ "group": asked.group, "parentTopic": parent, "liteTopic": asked.lite_topic }), lacks))
}

fn parent_of<'p>(parts: &Parts<'p>, group: &str) -> Result<&'p str, Error> {
    let reason = || format!("group {group} consumes no lite topics: it has no attribute lite.bind.topic");
    attributes::bound_topic(parts.catalogue.group(group)?.1).ok_or_else(|| Error::InvalidParameter { reason: reason() })
}

fn groups_of<'p>(parts: &Parts<'p>, topic: &str) -> Vec<&'p str> {
    parts
        .catalogue
        .groups
        .iter()
        .filter(|(_, group)| attributes::bound_topic(group) == Some(topic))
        .map(|(name, _)| &**name)
        .collect()
}

fn listed(asked: &LiteInfoRequest<'_>) -> usize {
    usize::try_from(asked.max_count).unwrap_or(0).min(LISTED_MAX)
}

impl Scan for Report {
    fn read(&self, view: &View, patience: Patience) -> Result<Event, ReadError> {
        if patience == Patience::CachedOnly {
            return Err(ReadError::WouldBlock);
        }
        let end = |queue: &str| view.queue_range(queue, LITE_QUEUE).max;
        let time = |queue: &str, offset| {
            view.store_time(queue, LITE_QUEUE, offset, patience).map(|time| time.map_or(-1, |time| time.0))
        };
        let mut body = self.body.clone();
        match &self.lacks {
            Lacks::Ends(queue) => {
                let range = view.queue_range(queue, LITE_QUEUE);
                let last = time(queue, range.max + -1)?.max(0);
                body["topicOffset"] =
                    json!({ "minOffset": range.min.0, "maxOffset": range.max.0, "lastUpdateTimestamp": last });
                // Java asks the route; here it says that the messages have come to this broker.
                body["shardingToBroker"] = (range.max.0 > 0).into();
            }
            Lacks::Lag(queue, offset) => {
                let last = time(queue, QueueOffset(offset.0.saturating_sub(1)))?.max(0);
                body["totalLagCount"] = end(queue).0.saturating_sub(offset.0).into();
                body["earliestUnconsumedTimestamp"] = time(queue, *offset)?.into();
                body["liteTopicOffsetWrapper"] =
                    json!({ "brokerOffset": end(queue).0, "consumerOffset": offset.0, "lastTimestamp": last });
            }
            Lacks::Lags(positions, worst) => {
                let mut lags = Vec::new();
                for (queue, offset) in positions {
                    let range = view.queue_range(queue, LITE_QUEUE);
                    let from = range.min.max(*offset);
                    if let Some((_, name)) = lite::split(queue).filter(|_| from < range.max) {
                        lags.push((time(queue, from)?, range.max - from, name));
                    }
                }
                add_lags(&mut body, lags, *worst);
            }
        }
        Ok(What::Answer(self.to, Box::new(ok_json(&body))).into())
    }

    fn failed(&self, reason: String) -> Event {
        What::Answer(self.to, Box::new(Error::Read { reason }.to_response())).into()
    }
}

/// Each lag is since when, how many messages, and in which lite topic.
fn add_lags(body: &mut Value, mut lags: Vec<(i64, i64, &str)>, worst: usize) {
    let entry = |(since, count, name): &(i64, i64, &str)| json!({ "liteTopic": name, "lagCount": count, "earliestUnconsumedTimestamp": since });
    body["totalLagCount"] = lags.iter().map(|(_, count, _)| count).sum::<i64>().into();
    lags.sort();
    body["earliestUnconsumedTimestamp"] = lags.first().map_or(-1, |(since, ..)| *since).into();
    body["lagTimestampTopK"] = lags.iter().take(worst).map(entry).collect();
    lags.sort_by_key(|(_, count, _)| -count);
    body["lagCountTopK"] = lags.iter().take(worst).map(entry).collect();
}
