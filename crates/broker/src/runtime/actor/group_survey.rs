//! Asks every other registered replica of the cluster's brokers whether it uses some idle groups
//! (`broker/engine/expiring_groups/`). Java brokers answer too, but report only connected consumers.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use mqcontainer_env::TaskKind;
use mqcontainer_protocol::body::connection::GROUP_IN_USE_FIELD;
use mqcontainer_protocol::body::route::ExtendedClusterInfo;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::client::ConsumerGroupRequest;
use mqcontainer_protocol::ids::{BrokerId, BrokerIdentity};
use mqcontainer_remoting::Client;
use mqcontainer_remoting::lookup::{Answers, Lookup};

use super::{ActorHost, TaskResult};
use crate::messages::event::Event;
use crate::tables::clients::idle_groups::GroupSurvey;

const CALL_TIMEOUT: Duration = Duration::from_secs(3);

impl ActorHost {
    /// Always ends in an `Event::GroupsSurveyed`.
    pub(super) fn survey_groups(&self, own: BrokerIdentity, groups: Vec<Arc<str>>) {
        let peers = &self.resources.peers;
        let (namesrv_client, broker_client) = (peers.namesrv_and_controller_client.clone(), peers.client.clone());
        let name_servers = (peers.name_servers)().to_vec();
        let task_result_sender = self.resources.task_result_sender.clone();
        let task = async move {
            let unused = match other_replicas(&namesrv_client, &name_servers, &own).await {
                Ok(replicas) => unused_groups(&broker_client, &replicas, groups).await,
                Err(reason) => Err(reason),
            };
            // The send fails only if the actor has ended and no longer needs the result.
            let _send_result =
                task_result_sender.send(TaskResult::Event(Event::GroupsSurveyed(GroupSurvey { unused }))).await;
        };
        drop(self.resources.env.tasks.spawn(TaskKind::RemoteCall, &self.resources.broker_label, task));
    }
}

/// Returns the addresses to ask. Most NameServers must answer, because a host that is cut off from the others still
/// reaches its own, which then lists no other broker.
async fn other_replicas(client: &Client, name_servers: &[String], own: &BrokerIdentity) -> Result<Vec<String>, String> {
    let query = Command { code: request::GET_BROKER_CLUSTER_INFO, ..Command::default() };
    let answers: Answers<ExtendedClusterInfo> = Lookup::new(client, name_servers, CALL_TIMEOUT).complete(&query).await;
    if answers.answered * 2 <= name_servers.len() {
        return Err(answers.failures.first().map_or_else(|| "no NameServer is set".to_owned(), ToString::to_string));
    }
    let brokers = answers.value.unwrap_or_default().broker_addr_table;
    let master_id = BrokerId::MASTER.0;
    if !brokers.get(&own.name).is_some_and(|broker| broker.broker_addrs.contains_key(&master_id)) {
        return Err("the NameServers do not list this master".to_owned());
    }
    let mut addresses = Vec::new();
    for (name, mut broker) in brokers {
        if name == own.name {
            broker.broker_addrs.remove(&master_id);
        }
        if name == own.name || broker.cluster == own.cluster {
            addresses.extend(broker.broker_addrs.into_values());
        }
    }
    Ok(addresses)
}

async fn unused_groups(client: &Client, replicas: &[String], groups: Vec<Arc<str>>) -> Result<Vec<Arc<str>>, String> {
    let mut unused = Vec::new();
    for group in groups {
        let mut calls = Vec::new();
        for address in replicas {
            calls.push(uses_group(client, address, &group));
        }
        let answers = join_all(calls).await.into_iter().collect::<Result<Vec<bool>, String>>()?;
        if !answers.contains(&true) {
            unused.push(group);
        }
    }
    Ok(unused)
}

async fn uses_group(client: &Client, address: &str, group: &str) -> Result<bool, String> {
    let mut query = Command { code: request::GET_CONSUMER_CONNECTION_LIST, ..Command::default() };
    ConsumerGroupRequest { consumer_group: group }.encode(&mut query.ext);
    let answer =
        client.call(address, query, CALL_TIMEOUT).await.map_err(|error| format!("broker {address}: {error}"))?;
    match answer.code {
        response::SUCCESS => Ok(true),
        response::CONSUMER_NOT_ONLINE => Ok(answer.ext.get(GROUP_IN_USE_FIELD).is_some()),
        code => Err(format!("broker {address}: code {code}: {}", answer.remark.as_deref().unwrap_or("no remark"))),
    }
}
