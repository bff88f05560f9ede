//! The write permission of a broker name, which decides whether producers send to it.

use std::collections::BTreeSet;

use mqcontainer_protocol::body::route::TopicRouteData;
use mqcontainer_protocol::codes::{language, request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::namesrv::{
    AddWritePermResponse, BrokerNameRequest, WipeWritePermResponse, route_query,
};
use mqcontainer_protocol::sys_flag::perm;
use mqcontainer_protocol::topic_name;

use super::client::{command, concurrently, decode_body, malformed_response_error, namesrv_error};
use super::error::{none_if_rejected_with, split_off_errors};
use super::{AdminClient, Broker, Error, Partial, ReplicaGroup};

const PERMISSION_KEY: &str = "brokerPermission";

/// The write permissions of the broker names, on which the NameServers may disagree.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WritePermissions {
    /// The names that are writable on at least one NameServer.
    open: BTreeSet<String>,
    /// The names that are read-only on at least one NameServer.
    closed: BTreeSet<String>,
}

impl WritePermissions {
    /// Returns whether at least one NameServer directs producers to the broker name.
    #[must_use]
    pub fn is_writable(&self, name: &str) -> bool {
        !self.closed.contains(name) || self.open.contains(name)
    }

    /// Returns whether the broker name is writable on some NameServers and read-only on others.
    #[must_use]
    pub fn is_disputed(&self, name: &str) -> bool {
        self.open.contains(name) && self.closed.contains(name)
    }
}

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
    ///
    /// # Errors
    /// No NameServer has accepted the change. If only some servers fail, the result lists their errors.
    pub async fn set_write_permission(&self, group: &ReplicaGroup, is_writable: bool) -> Result<Partial<()>, Error> {
        let name = &group.primary.name;
        let calls = self.namesrvs().iter().map(|address| async move {
            let response = self.call_namesrv(address, write_permission_request(name, is_writable)).await?;
            // A NameServer reports success for a broker that it does not know, but does not remember the change.
            if !is_writable
                && WipeWritePermResponse::decode(&response.ext).is_ok_and(|header| header.wipe_topic_count == 0)
            {
                return Err(Error::Unavailable(format!("{name} is not registered with the NameServer {address}")));
            }
            Ok(response)
        });
        let mut errors = Vec::new();
        let responses = split_off_errors(concurrently(calls.collect()).await, &mut errors);
        if responses.is_empty() {
            return Err(namesrv_error(errors));
        }
        if is_writable || responses.iter().any(|response| response.language != language::RUST) {
            let updates = group.members().map(|broker| self.set_broker_permission(broker, is_writable));
            split_off_errors(concurrently(updates.collect()).await, &mut errors);
        }
        Ok(Partial { value: (), errors })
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

    /// Returns which broker names the routes of each NameServer close to producers.
    pub async fn write_permissions(&self) -> Partial<WritePermissions> {
        // Every broker has this topic, with all permissions.
        let query = &route_query(topic_name::SELF_TEST);
        let routes = self.namesrvs().iter().map(|address| async move {
            let response = self.call_namesrv(address, query.clone()).await;
            let response = none_if_rejected_with(response::TOPIC_NOT_EXIST, response)?;
            response.map_or_else(|| Ok(TopicRouteData::default()), |response| decode_body(address, &response))
        });
        let mut permissions = Partial::<WritePermissions>::default();
        let routes = split_off_errors(concurrently(routes.collect()).await, &mut permissions.errors);
        for queues in routes.into_iter().flat_map(|route| route.queue_datas) {
            let WritePermissions { open, closed } = &mut permissions.value;
            let names = if perm::is_writable(queues.perm) { open } else { closed };
            names.insert(queues.broker_name);
        }
        permissions
    }
}

fn write_permission_request(broker_name: &str, is_writable: bool) -> Command {
    let code = if is_writable { request::ADD_WRITE_PERM_OF_BROKER } else { request::WIPE_WRITE_PERM_OF_BROKER };
    command(code, |ext| BrokerNameRequest { broker_name }.encode(ext))
}
