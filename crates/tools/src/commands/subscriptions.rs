//! Asks the consumers of a group for their subscriptions, because a broker reports only those of the latest heartbeat.

use std::collections::BTreeMap;

use futures_util::stream::{self, StreamExt};
use mqcontainer_admin::{AdminClient, Broker, Group};
use mqcontainer_protocol::topic_name;

/// Maximum number of consumers that are queried at a time.
const CONCURRENT_QUERIES_MAX: usize = 32;

/// One consumer's subscriptions: the normalized filter expression for each topic.
pub(super) type Subscriptions = BTreeMap<String, String>;

/// Returns the subscriptions by client id, or `None` for a client that does not respond through any of `brokers`.
pub(super) async fn fetch_subscriptions(
    admin: &AdminClient,
    group: &Group,
    brokers: &[Broker],
) -> BTreeMap<String, Option<Subscriptions>> {
    let query_consumer = async |client_id: &str| {
        for broker in brokers {
            match admin.subscriptions_of_consumer(broker, &group.name, client_id).await {
                Ok(reported) => {
                    let without_retry_topics = reported.into_iter().filter(|data| !topic_name::is_retry(&data.topic));
                    return Some(
                        without_retry_topics
                            .map(|data| (data.topic, normalize_expression(&data.expression_type, &data.sub_string)))
                            .collect(),
                    );
                }
                // An error response suggests that the consumer is connected to another broker, so try the next one.
                Err(error) if error.response_code().is_some() => {}
                Err(_) => break,
            }
        }
        None
    };
    let queries = stream::iter(&group.consumers)
        .map(|consumer| async { (consumer.client_id.clone(), query_consumer(&consumer.client_id).await) });
    queries.buffered(CONCURRENT_QUERIES_MAX).collect().await
}

/// Returns a canonical form of a filter expression, so that equivalent tag expressions such as `a||b` and `b || a`
/// compare equal.
fn normalize_expression(expression_type: &str, expression: &str) -> String {
    if expression_type == "SQL92" {
        return expression.trim().to_owned();
    }
    let mut tags: Vec<&str> = expression.split("||").map(str::trim).filter(|tag| !tag.is_empty()).collect();
    tags.sort_unstable();
    tags.dedup();
    if tags.is_empty() { "*".to_owned() } else { tags.join("||") }
}
