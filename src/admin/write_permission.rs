//! The write permission of a broker name, which decides whether producers send to it.

use std::collections::BTreeSet;

use super::client::{command, concurrently, malformed_response_error};
use super::error::split_off_errors;
use super::{AdminClient, Broker, Error, Partial, ReplicaGroup};
use crate::protocol::codes::{language, request};
use crate::protocol::command::Command;
use crate::protocol::headers::namesrv::{AddWritePermResponse, BrokerNameRequest, WipeWritePermResponse};
use crate::protocol::sys_flag::perm;
use crate::protocol::topic_name;

const PERMISSION_KEY: &str = "brokerPermission";

impl AdminClient {
    /// Adds or removes the write permission of a broker name in the routes of one NameServer, and returns the number of
    /// its topics.
    ///
    /// # Errors
    /// The request fails.
    pub async fn set_write_permission_at(&self, namesrv: &str, name: &str, is_writable: bool) -> Result<i32, Error> {
        let response = self.call_namesrv(namesrv, write_permission_request(name, is_writable)).await?;
        let count = match is_writable {
            true => AddWritePermResponse::decode(&response.ext).map(|header| header.add_topic_count),
            false => WipeWritePermResponse::decode(&response.ext).map(|header| header.wipe_topic_count),
        };
        count.map_err(|error| malformed_response_error(&namesrv, error))
    }

    /// Makes producers stop or resume sending to a broker name. They notice when they next fetch their routes.
    ///
    /// The permission is set on all NameServers. A Java NameServer forgets that at the broker's next change, so with
    /// one of those, the `brokerPermission` of each replica is changed too. It is not changed otherwise, because it
    /// also makes a broker refuse the retries that consumers send back.
    pub async fn set_write_permission(&self, group: &ReplicaGroup, is_writable: bool) -> Partial<()> {
        let request = write_permission_request(&group.primary.name, is_writable);
        let calls = self.namesrvs().iter().map(|address| self.call_namesrv(address, request.clone()));
        let mut errors = Vec::new();
        let responses = split_off_errors(concurrently(calls.collect()).await, &mut errors);
        if is_writable || responses.iter().any(|response| response.language != language::RUST) {
            let updates = group.members().map(|broker| self.set_broker_permission(broker, is_writable));
            split_off_errors(concurrently(updates.collect()).await, &mut errors);
        }
        Partial { value: (), errors }
    }

    async fn set_broker_permission(&self, broker: &Broker, is_writable: bool) -> Result<(), Error> {
        let config = self.broker_config(broker).await?;
        let current = config.get(PERMISSION_KEY).and_then(|value| value.parse().ok());
        let current: i32 = current.ok_or_else(|| malformed_response_error(broker, "brokerPermission is missing"))?;
        let wanted = if is_writable { current | perm::WRITE } else { current & !perm::WRITE };
        if wanted != current {
            self.update_broker_config(broker, PERMISSION_KEY, &wanted.to_string()).await?;
        }
        Ok(())
    }

    /// Returns the broker names whose routes are not writable.
    ///
    /// # Errors
    /// No NameServer responds.
    pub async fn read_only_brokers(&self) -> Result<BTreeSet<String>, Error> {
        // Every broker has this topic, with all permissions.
        let route = self.route(topic_name::SELF_TEST).await?.unwrap_or_default();
        let read_only = route.queue_datas.into_iter().filter(|queues| !perm::is_writable(queues.perm));
        Ok(read_only.map(|queues| queues.broker_name).collect())
    }
}

fn write_permission_request(broker_name: &str, is_writable: bool) -> Command {
    let code = if is_writable { request::ADD_WRITE_PERM_OF_BROKER } else { request::WIPE_WRITE_PERM_OF_BROKER };
    command(code, |ext| BrokerNameRequest { broker_name }.encode(ext))
}
