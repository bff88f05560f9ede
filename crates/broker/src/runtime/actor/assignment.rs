//! QUERY_ASSIGNMENT, by which a consumer asks the broker which queues to consume. The assignment covers the topic's
//! queues on all brokers, so the broker fetches the topic's route from a NameServer.

use std::time::Duration;

use mqcontainer_env::TaskKind;
use mqcontainer_protocol::body::route::TopicRouteData;
use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::namesrv::route_query;
use mqcontainer_protocol::json;
use mqcontainer_remoting::{Client, HedgedCalls};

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
            reply_slot.respond(assignment.to_response(fetch_route(&client, &servers, &assignment.topic).await.as_ref()))
        };
        drop(self.resources.env.tasks.spawn(TaskKind::RemoteCall, &self.resources.broker_label, task));
    }
}

/// Returns the route from the first NameServer that knows the topic.
async fn fetch_route(client: &Client, servers: &[String], topic: &str) -> Option<TopicRouteData> {
    let mut calls =
        HedgedCalls::new(servers.iter().map(|server| client.query(server, route_query(topic), ROUTE_QUERY_TIMEOUT)));
    while let Some(result) = calls.next_result().await {
        if let Ok(response @ Command { code: response::SUCCESS, .. }) = result {
            return json::from_java(&response.body.to_bytes()).ok();
        }
    }
    None
}
