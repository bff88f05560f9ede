//! Brokers that `topics.prefixes` reserves: where a new topic goes, and what is not where it belongs.

use std::collections::BTreeMap;
use std::time::Duration;

use mqcontainer_protocol::headers::access::TablePart;
use mqcontainer_protocol::reservations::Reservations;
use mqcontainer_protocol::sys_flag::perm;
use mqcontainer_protocol::topic_name;

use super::client::concurrently;
use super::topic_kind::{is_built_in, is_internal};
use super::{AdminClient, Broker, Error, Partial, QueueRange, Scope};

/// How long a placement waits for a broker. The others know its prefixes too, and a broker refuses a misplaced topic.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

impl AdminClient {
    /// Returns what `masters` know about the place of `topic`. A broker that does not tell, such as Java's, adds nothing.
    #[doc(hidden)]
    pub async fn reservations_for(&self, topic: &str, masters: &[Broker]) -> Reservations {
        let ask = |broker| async move {
            tokio::time::timeout(QUERY_TIMEOUT, self.call(broker, Reservations::query(topic))).await
        };
        let answers = concurrently(masters.iter().map(ask).collect()).await;
        Reservations::from_answers(answers.into_iter().flatten().flatten())
    }

    /// Returns the masters in `scope` on which `topic` may be created. Brokers that `scope` names are all returned, because
    /// one that already has the topic keeps it, and any other refuses it itself.
    pub(super) async fn masters_for_topic(&self, topic: &str, scope: &Scope) -> Result<Partial<Vec<Broker>>, Error> {
        let mut masters = self.masters_for_creation(scope).await?;
        if !scope.brokers.is_empty() {
            return Ok(masters);
        }
        let reservations = self.reservations_for(topic, &masters.value).await;
        masters.value.retain(|master| reservations.admits(topic, &master.name));
        masters.errors.retain(|error| match error {
            Error::NoMaster { broker } | Error::BrokerMissing { broker } => reservations.admits(topic, broker),
            _ => true,
        });
        if masters.value.is_empty() && masters.errors.is_empty() {
            let placement = reservations.place(topic);
            return Err(Error::Invalid(format!("topic {topic} belongs on {placement}, and none is registered")));
        }
        Ok(masters)
    }

    /// Returns the topics of a broker that `reservations` would not let it create, and that still take messages there.
    ///
    /// # Errors
    /// The request fails.
    #[doc(hidden)]
    pub async fn misplaced_topics(&self, broker: &Broker, reservations: &Reservations) -> Result<Vec<String>, Error> {
        let topics = self.topic_configs(broker).await?.into_iter();
        let topics = topics.filter(|(_, config)| perm::is_writable(config.perm)).map(|(topic, _)| topic);
        Ok(topics.filter(|topic| !is_internal(topic, broker) && !reservations.admits(topic, &broker.name)).collect())
    }

    /// Returns the number of messages in each topic of a broker's clients. Retries and dead letters count if there are any.
    ///
    /// # Errors
    /// A request fails.
    #[doc(hidden)]
    pub async fn stored_messages(&self, broker: &Broker) -> Result<BTreeMap<String, i64>, Error> {
        let topics = self.topics_on_broker(broker, TablePart::Whole, /* include_internal */ true).await?.into_iter();
        let counts = topics.map(|(name, topic)| (name, topic.queues.iter().map(QueueRange::messages).sum::<i64>()));
        let is_of_group = |name: &str| topic_name::is_retry(name) || topic_name::is_dlq(name);
        Ok(counts
            .filter(|(name, count)| if is_of_group(name) { *count > 0 } else { !is_built_in(name, broker) })
            .collect())
    }
}
