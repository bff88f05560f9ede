//! Purging a topic, and finding out what a purge or a lower retention would remove.

use mqcontainer_protocol::codes::{own, request, response};
use mqcontainer_protocol::headers::offset::{EarliestStoreTimeResponse, QueueRequest};
use mqcontainer_protocol::headers::topic_admin::{PurgeRequest, PurgeResponse};
use mqcontainer_protocol::ids::{Millis, QueueId};
use mqcontainer_protocol::retention::TopicRetention;
use serde::Serialize;

use super::client::{command, concurrently, malformed_response_error};
use super::clusters::Named;
use super::error::successes_or_error;
use super::{AdminClient, Broker, Error, Partial, Scope, Topic};

/// How often a request is repeated while a broker measures a topic. It measures four million messages per request.
const MEASURING_REQUESTS_MAX: usize = 10_000;

/// The messages that a purge removes from one broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Purged {
    /// The broker name.
    pub broker: String,
    /// The number of messages.
    pub messages: i64,
}

impl AdminClient {
    /// Removes a topic's messages that were stored before a time, or all of them, from the masters in `scope`. The
    /// topic, its queue offsets and its consumer offsets stay.
    ///
    /// # Errors
    /// The topic does not exist, no NameServer responds, or the request fails on every master.
    pub async fn purge_topic(
        &self,
        topic: &str,
        before: Option<Millis>,
        scope: &Scope,
    ) -> Result<Partial<Vec<Purged>>, Error> {
        self.purge_or_preview(own::PURGE_TOPIC, topic, before, scope).await
    }

    /// Counts the messages that [`AdminClient::purge_topic`] would remove now.
    ///
    /// # Errors
    /// As [`AdminClient::purge_topic`].
    pub async fn preview_purge(
        &self,
        topic: &str,
        before: Option<Millis>,
        scope: &Scope,
    ) -> Result<Partial<Vec<Purged>>, Error> {
        self.purge_or_preview(own::PREVIEW_PURGE, topic, before, scope).await
    }

    /// Counts the messages that would expire on a broker at once if the topic had this retention.
    pub(super) async fn messages_beyond(
        &self,
        broker: &Broker,
        topic: &str,
        retention: TopicRetention,
    ) -> Result<i64, Error> {
        let stored_before = retention.millis.map(|age| self.now().0.saturating_sub(age));
        let header = PurgeRequest { topic, stored_before, bytes_to_keep: retention.bytes };
        Ok(self.send_purge(broker, own::PREVIEW_PURGE, &header).await?.messages)
    }

    /// Returns when the oldest message of a topic was stored, among the brokers that respond.
    #[doc(hidden)]
    pub async fn oldest_store_time(&self, topic: &Topic) -> Option<Millis> {
        let reported = topic.brokers.iter().filter_map(|part| part.oldest_stored_at).map(Millis);
        reported.chain(self.unreported_oldest_store_time(topic).await).min()
    }

    /// Asks the Java brokers, whose statistics lack a topic's oldest message, about each of its queues.
    async fn unreported_oldest_store_time(&self, topic: &Topic) -> Option<Millis> {
        let parts: Vec<_> = topic.brokers.iter().filter(|part| part.retention.is_none()).collect();
        if parts.is_empty() {
            return None;
        }
        let brokers = self.brokers_to_query_for(&topic.name, &Scope::default()).await.ok()?.value;
        let mut queries = Vec::new();
        for broker in &brokers {
            let queues = parts.iter().filter(|part| part.broker == broker.name).flat_map(|part| &part.queues);
            for queue in queues.filter(|queue| queue.messages() > 0) {
                let header = QueueRequest { topic: &topic.name, queue_id: QueueId(queue.queue) };
                queries.push(self.call(broker, command(request::GET_EARLIEST_MSG_STORETIME, |ext| header.encode(ext))));
            }
        }
        let responses = concurrently(queries).await.into_iter().flatten();
        let times = responses.flat_map(|response| EarliestStoreTimeResponse::decode(&response.ext));
        times.map(|earliest| earliest.timestamp).filter(|time| time.0 > 0).min()
    }

    async fn purge_or_preview(
        &self,
        code: i32,
        topic: &str,
        before: Option<Millis>,
        scope: &Scope,
    ) -> Result<Partial<Vec<Purged>>, Error> {
        let admin = self.in_cluster_of(Named::Topic(topic), scope).await?;
        let Partial { value: brokers, mut errors } = admin.brokers_to_query_for(topic, scope).await?;
        let header = PurgeRequest {
            topic,
            stored_before: before.map(|time| time.0),
            bytes_to_keep: before.is_none().then_some(0),
        };
        let masters = brokers.iter().filter(|broker| broker.is_master());
        let results = concurrently(masters.map(|master| self.send_purge(master, code, &header)).collect()).await;
        Ok(Partial { value: successes_or_error(results, &mut errors)?, errors })
    }

    async fn send_purge(&self, broker: &Broker, code: i32, header: &PurgeRequest<'_>) -> Result<Purged, Error> {
        for _ in 0..MEASURING_REQUESTS_MAX {
            let response = match self.call(broker, command(code, |ext| header.encode(ext))).await {
                Err(error) if error.response_code() == Some(response::REQUEST_CODE_NOT_SUPPORTED) => {
                    return Err(Error::Invalid(format!(
                        "{broker} cannot purge a topic or limit its retention; that needs mqcontainer"
                    )));
                }
                response => response?,
            };
            let fields =
                PurgeResponse::decode(&response.ext).map_err(|error| malformed_response_error(broker, error))?;
            if let Some(messages) = fields.messages {
                return Ok(Purged { broker: broker.name.clone(), messages });
            }
        }
        Err(Error::Unavailable(format!("{broker} has not finished measuring topic {}; try again", header.topic)))
    }
}
