//! Reading everything that a Java broker can keep in RocksDB and that a store cannot rebuild from its commit log.
//!
//! Request modes and the progress of delayed messages are left out. Java always keeps those in JSON files, which are
//! newer than any response once the broker has stopped.

use std::collections::BTreeMap;

use mqcontainer_auth::AccessTable;
use mqcontainer_protocol::body::access::{PolicyInfo, UserInfo};
use mqcontainer_protocol::body::group::SubscriptionGroupTable;
use mqcontainer_protocol::body::oversized;
use mqcontainer_protocol::body::progress::ConsumerOffsetTable;
use mqcontainer_protocol::body::topic::TopicConfigTable;
use mqcontainer_protocol::codes::request;

use super::fetch::table_query;
use super::model::Definition;
use crate::client::{decode_body, malformed_response_error, try_concurrently};
use crate::{AdminClient, Broker, Error};

/// The tables of one broker, including its system, retry and dead letter topics.
pub struct StoreTables {
    pub topics: TopicConfigTable,
    pub groups: SubscriptionGroupTable,
    /// The JSON of the consumer offsets as the broker sent it, because it can have more tables than
    /// [`ConsumerOffsetTable`].
    pub consumer_offsets: Vec<u8>,
    /// The max offset of each queue that ever had a message, by topic and queue id.
    pub queue_ends: BTreeMap<String, BTreeMap<i32, i64>>,
    pub users: AccessTable,
}

impl AdminClient {
    /// Reads the tables of a master or slave. `on_progress` receives the numbers of finished and of all topics.
    ///
    /// # Errors
    /// A request fails, or the broker does not reveal the passwords of its users.
    #[doc(hidden)]
    pub async fn store_tables(
        &self,
        broker: &Broker,
        on_progress: &dyn Fn(usize, usize),
    ) -> Result<StoreTables, Error> {
        // The offsets are read before the queue ends, so that none of them lies beyond the end of its queue.
        let response = self.call(broker, table_query(request::GET_ALL_CONSUMER_OFFSET)).await?;
        decode_body::<ConsumerOffsetTable>(broker, &response)?;
        let offsets =
            oversized::decompressed_body(&response).map_err(|error| malformed_response_error(broker, error))?;
        let topics: TopicConfigTable = self.call_json(broker, table_query(request::GET_ALL_TOPIC_CONFIG)).await?;
        let groups = self.call_json(broker, table_query(request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG)).await?;
        let users = to_access_table(broker, &self.access_definitions(broker).await?.unwrap_or_default())?;
        let topic_count = topics.topic_config_table.len();
        let queries = topics.topic_config_table.keys().enumerate().map(|(index, topic)| async move {
            let queues = self.queue_ranges(broker, topic).await?;
            on_progress(index + 1, topic_count);
            let used = queues.iter().filter(|range| range.max_offset > 0);
            Ok((topic.clone(), used.map(|range| (range.queue, range.max_offset)).collect()))
        });
        let queue_ends = try_concurrently(queries.collect()).await?.into_iter().collect();
        Ok(StoreTables { topics, groups, consumer_offsets: offsets.to_vec(), queue_ends, users })
    }
}

fn to_access_table(broker: &Broker, definitions: &[Definition]) -> Result<AccessTable, Error> {
    let mut policies: BTreeMap<&str, Vec<PolicyInfo>> = BTreeMap::new();
    for definition in definitions {
        if let Definition::Policy(policy) = definition {
            policies.entry(&policy.user).or_default().push(policy.to_info());
        }
    }
    let mut table = AccessTable::default();
    for definition in definitions {
        let Definition::User(user) = definition else { continue };
        let Some(password) = &user.password else {
            return Err(Error::Invalid(format!("{broker} does not reveal passwords; connect as a super user")));
        };
        let info = UserInfo {
            password: Some(password.expose().to_owned()),
            user_status: (!user.enabled).then(|| "disable".to_owned()),
            user_type: user.is_super.then(|| "Super".to_owned()),
            username: user.name.clone(),
        };
        let imported = table.import(&info, policies.get(user.name.as_str()).map_or(&[], Vec::as_slice));
        imported.map_err(|error| Error::Invalid(format!("user {} of {broker} is invalid: {error}", user.name)))?;
    }
    Ok(table)
}
