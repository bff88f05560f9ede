//! Adds the broker names of the cluster file to a NameServer's list of brokers. The tools then miss a broker even if the
//! NameServer has forgotten it or has never seen it.

use std::collections::BTreeSet;
use std::sync::Arc;

use mqcontainer_protocol::body::hosts::LISTED_BROKERS_FIELD;
use mqcontainer_protocol::codes::{language, request};
use mqcontainer_remoting::{Connection, Request, Service};

use super::status::ProcessStatusSource;

pub(crate) struct WithListedBrokers {
    pub name_server: Arc<dyn Service>,
    pub process_status: Arc<ProcessStatusSource>,
}

impl WithListedBrokers {
    /// Leaves out the standbys, which never register.
    fn names(&self) -> BTreeSet<String> {
        let hosts = self.process_status.listed_hosts().into_iter().filter(|host| !host.is_standby);
        hosts.flat_map(|host| host.replicas.into_keys()).collect()
    }
}

impl Service for WithListedBrokers {
    fn request(&self, mut request: Request) {
        if request.command.code == request::GET_BROKER_CLUSTER_INFO && request.command.language == language::RUST {
            let names = self.names();
            if !names.is_empty() {
                request.reply.filter_response(move |mut response| {
                    response.ext.set(LISTED_BROKERS_FIELD, serde_json::json!(names));
                    response
                });
            }
        }
        self.name_server.request(request);
    }

    fn closed(&self, connection: &Connection) {
        self.name_server.closed(connection);
    }
}
