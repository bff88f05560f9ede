//! QUERY_ASSIGNMENT, by which a consumer asks the broker which queues to consume. The assignment covers the topic's
//! queues on all brokers, so the broker fetches the topic's route from the NameServers.

use std::time::Duration;

use mqcontainer_env::TaskKind;
use mqcontainer_protocol::body::route::TopicRouteData;
use mqcontainer_protocol::headers::namesrv::route_query;
use mqcontainer_remoting::lookup::Lookup;

use super::ActorHost;
use crate::basics::request::RequestId;
use crate::features::pop::assignment::AssignmentPlan;

/// The timeout for each NameServer. It is short because the consumer waits only 3 s for its assignment.
const ROUTE_QUERY_TIMEOUT: Duration = Duration::from_secs(1);

impl ActorHost {
    /// Fetches the topic's current route and responds with the queues assigned to the consumer.
    pub(super) fn query_assignment(&mut self, request_id: RequestId, assignment: AssignmentPlan) {
        let Some(reply_slot) = self.reply_slots.remove(&request_id) else { return };
        let (client, servers) =
            (self.resources.peers.namesrv_and_controller_client.clone(), (self.resources.peers.name_servers)());
        let task = async move {
            let lookup = Lookup::new(&client, &servers, ROUTE_QUERY_TIMEOUT);
            let route: Option<TopicRouteData> = lookup.quick(&route_query(&assignment.topic)).await.value;
            reply_slot.respond(assignment.to_response(route.as_ref()));
        };
        drop(self.resources.env.tasks.spawn(TaskKind::RemoteCall, &self.resources.broker_label, task));
    }
}
