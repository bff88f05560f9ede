//! Asks the cluster's other masters what they know about the start of some consumers (`broker/engine/group_starts/`). Java
//! brokers and older releases answer too, but report only what connected consumers ask for.

use std::time::Duration;

use futures_util::future::join_all;
use mqcontainer_env::TaskKind;
use mqcontainer_protocol::body::connection::{ConsumerConnection, GROUP_AGE_FIELD, GROUP_IN_USE_FIELD};
use mqcontainer_protocol::body::heartbeat::MessageModel;
use mqcontainer_protocol::body::route::ExtendedClusterInfo;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::client::ConsumerGroupRequest;
use mqcontainer_protocol::headers::namesrv::MissingBrokersRequest;
use mqcontainer_protocol::ids::{BrokerId, BrokerIdentity};
use mqcontainer_protocol::json;
use mqcontainer_remoting::Client;
use mqcontainer_remoting::lookup::{Answers, Lookup};

use super::{ActorHost, TaskResult};
use crate::messages::event::Event;
use crate::tables::clients::start_surveys::{
    RequestedStart, START_CLIENT_FIELD, START_TOPIC_FIELD, SUBSCRIPTION_AGE_FIELD, StartElsewhere, Starter,
};

/// The time for the NameServers, and again for the brokers. A client waits three seconds for its offset.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);

/// The other masters of the cluster.
#[derive(Debug, Default, PartialEq, Eq)]
struct Masters {
    addresses: Vec<String>,
    /// Whether the cluster may have a further broker, whose master cannot be asked.
    is_incomplete: bool,
}

impl ActorHost {
    /// Always ends in an `Event::StartsSurveyed` with one result for each starter.
    pub(super) fn survey_starts(&self, own: BrokerIdentity, starters: Vec<Starter>) {
        let peers = &self.resources.peers;
        let (namesrv_client, broker_client) = (peers.namesrv_and_controller_client.clone(), peers.client.clone());
        let name_servers = (peers.name_servers)().to_vec();
        let task_result_sender = self.resources.task_result_sender.clone();
        let task = async move {
            let masters = find_masters(&namesrv_client, &name_servers, &own).await;
            let mut surveys = Vec::new();
            for starter in starters {
                surveys.push(ask_masters(&broker_client, &masters, starter));
            }
            let event = Event::StartsSurveyed(join_all(surveys).await);
            // The send fails only if the actor has ended and no longer needs the result.
            let _send_result = task_result_sender.send(TaskResult::Event(event)).await;
        };
        drop(self.resources.env.tasks.spawn(TaskKind::RemoteCall, &self.resources.broker_label, task));
    }
}

async fn find_masters(client: &Client, name_servers: &[String], own: &BrokerIdentity) -> Masters {
    if name_servers.is_empty() {
        return Masters::default();
    }
    let mut query = Command { code: request::GET_BROKER_CLUSTER_INFO, ..Command::default() };
    MissingBrokersRequest { includes_missing: Some(true), topic: None }.encode(&mut query.ext);
    let answers: Answers<ExtendedClusterInfo> = Lookup::new(client, name_servers, CALL_TIMEOUT).quick(&query).await;
    // A NameServer that is cut off lists only the brokers of its own host.
    let lacks_majority = answers.answered * 2 <= name_servers.len();
    let mut masters = other_masters(&answers.value.unwrap_or_default(), own);
    masters.is_incomplete |= lacks_majority;
    masters
}

fn other_masters(info: &ExtendedClusterInfo, own: &BrokerIdentity) -> Masters {
    let is_other =
        |cluster: &str, name: &str| cluster == own.cluster && (name != own.name || own.id != BrokerId::MASTER);
    let mut masters = Masters::default();
    for (name, broker) in &info.broker_addr_table {
        if is_other(&broker.cluster, name) {
            let address = broker.broker_addrs.get(&BrokerId::MASTER.0);
            masters.is_incomplete |= address.is_none();
            masters.addresses.extend(address.cloned());
        }
    }
    masters.is_incomplete |= info.missing_brokers.iter().any(|missing| {
        is_other(&missing.cluster, &missing.broker_name) && !info.broker_addr_table.contains_key(&missing.broker_name)
    });
    masters
}

async fn ask_masters(client: &Client, masters: &Masters, starter: Starter) -> (Starter, StartElsewhere) {
    let mut query = Command { code: request::GET_CONSUMER_CONNECTION_LIST, ..Command::default() };
    ConsumerGroupRequest { consumer_group: starter.group() }.encode(&mut query.ext);
    if let Starter::Subscriber { topic, client_id, .. } = &starter {
        query.ext.set(START_TOPIC_FIELD, &**topic);
        query.ext.set_some(START_CLIENT_FIELD, client_id.as_deref());
    }
    let mut calls = Vec::new();
    for address in &masters.addresses {
        calls.push(client.call(address, query.clone(), CALL_TIMEOUT));
    }
    let mut found = StartElsewhere { is_incomplete: masters.is_incomplete, ..StartElsewhere::default() };
    for answer in join_all(calls).await {
        match answer {
            Ok(answer) => add_answer(&mut found, &starter, &answer),
            Err(_) => found.is_incomplete = true,
        }
    }
    (starter, found)
}

fn add_answer(found: &mut StartElsewhere, starter: &Starter, answer: &Command) {
    let is_offline = answer.code == response::CONSUMER_NOT_ONLINE;
    let (age_field, needs_no_age) = match starter {
        Starter::Group(_) => (GROUP_AGE_FIELD, is_offline && answer.ext.get(GROUP_IN_USE_FIELD).is_none()),
        // Otherwise every consumer of a healthy cluster with a Java broker would get older messages.
        Starter::Subscriber { .. } => (SUBSCRIPTION_AGE_FIELD, is_offline || answer.code == response::SUCCESS),
    };
    match answer.ext.get(age_field).and_then(|text| text.parse::<i64>().ok()) {
        Some(age_millis) => found.age_millis = found.age_millis.max(age_millis),
        None => found.is_incomplete |= !needs_no_age,
    }
    if answer.code == response::SUCCESS
        && let Ok(members) = json::from_java::<ConsumerConnection>(&answer.body.to_bytes())
    {
        let from = RequestedStart::of(members.consume_type, members.consume_from_where);
        found.from = Some(found.from.map_or(from, |other| other.or(from)));
        found.is_broadcasting |= members.message_model == MessageModel::Broadcasting;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_broker_without_a_registered_master_makes_the_list_incomplete() {
        let own = BrokerIdentity { cluster: "c".to_owned(), name: "own".to_owned(), id: BrokerId::MASTER };
        let broker = |cluster: &str, id: &str| json!({"cluster": cluster, "brokerAddrs": {id: "host:1"}});
        let missing = |cluster: &str, name: &str| json!([{"cluster": cluster, "brokerName": name}]);
        for (other, missing, address_count, is_incomplete) in [
            (broker("c", "0"), missing("c", "other"), 1, false),
            (broker("c", "1"), json!([]), 0, true),
            (broker("c", "0"), missing("c", "third"), 1, true),
            (broker("d", "0"), missing("d", "third"), 0, false),
        ] {
            let info = json!({"brokerAddrTable": {"own": broker("c", "0"), "other": other}, "missingBrokers": missing});
            let masters = other_masters(&serde_json::from_str(&info.to_string()).unwrap(), &own);
            assert_eq!((masters.addresses.len(), masters.is_incomplete), (address_count, is_incomplete), "{info}");
        }
    }

    #[test]
    fn what_the_members_ask_for_does_not_depend_on_the_order_of_the_answers() {
        let [first, time] =
            ["FIRST_OFFSET", "TIMESTAMP"].map(|it| json!({"consumeFromWhere": format!("CONSUME_FROM_{it}")}));
        let (end, pull) = (json!({}), json!({"consumeType": "CONSUME_ACTIVELY"}));
        for (one, other, expected) in [
            (&end, &end, RequestedStart::End),
            (&time, &time, RequestedStart::Time),
            (&end, &first, RequestedStart::First),
            (&end, &time, RequestedStart::Unknown),
            (&end, &pull, RequestedStart::Unknown),
        ] {
            for answers in [[one, other], [other, one]] {
                let mut found = StartElsewhere::default();
                for members in answers {
                    let answer = crate::testing::command(response::SUCCESS, &[], members.to_string());
                    add_answer(&mut found, &Starter::Group("g".into()), &answer);
                }
                assert_eq!(found.from, Some(expected), "{answers:?}");
            }
        }
    }

    #[test]
    fn a_broker_that_uses_a_group_without_telling_its_age_leaves_the_start_in_doubt() {
        let answer = |code, fields: &[(&str, &str)]| crate::testing::command(code, fields, "{}");
        for (answer, age_millis, is_incomplete) in [
            (answer(response::CONSUMER_NOT_ONLINE, &[]), 0, false),
            (answer(response::CONSUMER_NOT_ONLINE, &[(GROUP_IN_USE_FIELD, "true")]), 0, true),
            (answer(response::SUCCESS, &[]), 0, true),
            (answer(response::SUCCESS, &[(GROUP_AGE_FIELD, "7")]), 7, false),
            (answer(response::NO_PERMISSION, &[]), 0, true),
        ] {
            let mut found = StartElsewhere::default();
            add_answer(&mut found, &Starter::Group("g".into()), &answer);
            assert_eq!((found.age_millis, found.is_incomplete), (age_millis, is_incomplete), "{answer:?}");
        }
    }

    #[test]
    fn a_broker_that_does_not_know_the_question_about_a_subscriber_causes_no_doubt() {
        let starter = Starter::Subscriber { group: "g".into(), topic: "t".into(), client_id: None };
        let answer = |code, fields: &[(&str, &str)]| crate::testing::command(code, fields, "{}");
        for (answer, age_millis, is_incomplete) in [
            (answer(response::CONSUMER_NOT_ONLINE, &[]), 0, false),
            (answer(response::SUCCESS, &[]), 0, false),
            (answer(response::SUCCESS, &[(GROUP_AGE_FIELD, "9"), (SUBSCRIPTION_AGE_FIELD, "7")]), 7, false),
            (answer(response::NO_PERMISSION, &[]), 0, true),
        ] {
            let mut found = StartElsewhere::default();
            add_answer(&mut found, &starter, &answer);
            assert_eq!((found.age_millis, found.is_incomplete), (age_millis, is_incomplete), "{answer:?}");
        }
    }
}
