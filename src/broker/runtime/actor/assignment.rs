//! A client's share of a topic needs the queues of all brokers, which NameServers know.

use std::time::Duration;

use super::Shell;
use crate::broker::engine::request::RequestId;
use crate::broker::pop::handler::assignment::Share;
use crate::env::TaskKind;
use crate::protocol::body::route::TopicRouteData;
use crate::protocol::codes::{request, response};
use crate::protocol::command::Command;
use crate::protocol::headers::namesrv::RouteRequest;
use crate::protocol::json;
use crate::remoting::Client;

/// How long one NameServer may take; the client waits for 3 s.
const PATIENCE: Duration = Duration::from_secs(1);

impl Shell {
    /// Answers with the share of the queues that the topic has now.
    pub(super) fn assign(&mut self, to: RequestId, share: Share) {
        let Some(slot) = self.slots.remove(&to) else { return };
        let (client, servers) = (self.parts.client.clone(), (self.parts.name_servers)());
        let task = async move { slot.answer(share.answer(route(&client, &servers, &share.topic).await.as_ref())) };
        drop(self.parts.env.tasks.spawn(TaskKind::Read, &self.parts.owner, task));
    }
}

/// What the first NameServer says that knows the topic.
async fn route(client: &Client, servers: &[String], topic: &str) -> Option<TopicRouteData> {
    for server in servers {
        let mut command = Command { code: request::GET_ROUTEINFO_BY_TOPIC, ..Command::default() };
        RouteRequest { topic, accept_standard_json_only: Some(true) }.encode(&mut command.ext);
        if let Ok(answer @ Command { code: response::SUCCESS, .. }) = client.call(server, command, PATIENCE).await {
            return json::from_java(&answer.body.to_bytes()).ok();
        }
    }
    None
}
