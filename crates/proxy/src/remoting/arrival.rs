//! Serves a push consumer that has come from another Proxy, until its first heartbeat.
//!
//! That heartbeat may be 30 seconds away, and a pull names neither its client nor its filter. The Proxy therefore asks the
//! client itself (GET_CONSUMER_RUNNING_INFO), and adds the reported filter to its pulls. A Java 5 client also reports its
//! id, so the Proxy registers it, and it keeps its queues. Go's client reports nothing. Its pulls ask for all tags,
//! which clients filter again, and are marked, so that a broker can refuse them while the group's members disagree.
//! Clients do not evaluate SQL92, so such a pull stays unchanged.
//!
//! A filter that a broker remembers cannot replace the client's report, because it could be another client's.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_auth::SIGNATURE_FIELD;
use mqcontainer_env::Computation;
use mqcontainer_protocol::body::heartbeat::{
    ConsumeFromWhere, ConsumeType, ConsumerData, HeartbeatData, MessageModel, SubscriptionData,
};
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::{Command, FLAG_ONEWAY};
use mqcontainer_protocol::headers::client::{ConsumerGroupRequest, ConsumerRunningInfoRequest};
use mqcontainer_protocol::headers::pull::{FILTER_UNKNOWN_FIELD, PullRequest};
use mqcontainer_protocol::{filter, json, sys_flag, topic_name};
use serde::Deserialize;

use super::access;
use super::heartbeat::{BODY_BYTES_MAX, Heartbeat};
use super::relay::Relay;
use crate::access::Requester;
use crate::brokers::command;
use crate::budget::Charge;

/// How long pulls wait for the client's report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// The maximum number of groups about which one client is asked.
const GROUPS_MAX: usize = 256;

/// What one client has reported.
#[derive(Default)]
pub(super) struct Arrival {
    /// The groups about which the client was asked. `None` stands for a missing or unusable report.
    groups: BTreeMap<String, Option<ClientReport>>,
    /// The size of all reports, which is limited like that of a heartbeat.
    report_bytes: usize,
    /// A client that has left one question unanswered gets no more.
    is_silent: bool,
}

struct ClientReport {
    info: Arc<RunningInfo>,
    _charge: Charge,
}

/// The parts of Java's `ConsumerRunningInfo` that a heartbeat also has.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct RunningInfo {
    properties: Properties,
    subscription_set: Vec<SubscriptionData>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Properties {
    #[serde(rename = "clientIP")]
    client_ip: Option<String>,
    instance_name: Option<String>,
    unit_name: String,
    unit_mode: String,
    enable_stream_request_type: String,
    #[serde(rename = "PROP_CONSUME_TYPE")]
    consume_type: Option<ConsumeType>,
    message_model: Option<MessageModel>,
    consume_from_where: Option<ConsumeFromWhere>,
}

/// Returns whether `command` is a pull that leaves its filter to the client's heartbeat.
pub(super) fn relies_on_heartbeat(command: &Command) -> bool {
    let flags = || command.ext.get("sysFlag")?.parse::<i32>().ok();
    command.code == request::PULL_MESSAGE && flags().is_some_and(|flags| flags & sys_flag::pull::SUBSCRIPTION == 0)
}

impl Arrival {
    /// Prepares a pull that has passed the Proxy's access check. The first one of each group waits for the report.
    pub(super) async fn complete_pull(&mut self, relay: &Arc<Relay>, pull: &mut Command, requester: &Requester) {
        let Some(group) = pull.ext.get("consumerGroup").filter(|name| topic_name::check_group(name).is_ok()) else {
            return;
        };
        if !self.groups.contains_key(group) && !self.is_silent && self.groups.len() < GROUPS_MAX {
            let report = self.ask(relay, group).await;
            self.groups.insert(group.to_owned(), report);
            if let Some(heartbeat) = self.heartbeat(relay, group, pull, requester).await {
                relay.register_provisionally(heartbeat);
            }
            // A client that is not registered has lost its queues to the other members. It notices that when it
            // rebalances, and then sends a heartbeat.
            let header = ConsumerGroupRequest { consumer_group: group };
            let notice = command(request::NOTIFY_CONSUMER_IDS_CHANGED, |ext| header.encode(ext));
            let _push_result = relay.client_connection.push(Command { flag: FLAG_ONEWAY, ..notice });
        }
        // The Proxy can sign a changed request only if it has verified the sender.
        if requester.user().is_some() || pull.ext.get(SIGNATURE_FIELD).is_none() {
            let report = self.groups.get(group).and_then(Option::as_ref);
            add_filter(pull, report.map_or(&[], |report| report.info.subscription_set.as_slice()));
        }
    }

    async fn ask(&mut self, relay: &Relay, group: &str) -> Option<ClientReport> {
        let header = ConsumerRunningInfoRequest { consumer_group: group, client_id: "", jstack_enable: false };
        let query = command(request::GET_CONSUMER_RUNNING_INFO, |ext| header.encode(ext));
        let result = relay.client_connection.call(query, REPORT_TIMEOUT).await;
        self.is_silent = result.is_err();
        let body = result.ok().filter(|response| response.code == response::SUCCESS)?.body.to_bytes();
        self.report_bytes += body.len();
        if self.report_bytes > BODY_BYTES_MAX {
            return None;
        }
        let body_bytes = body.len();
        let decode = Computation::for_json(body_bytes, move || json::from_request::<RunningInfo>(&body).ok());
        let info = relay.shared.compute_queue.run(decode).await?;
        let mut charge = relay.shared.heartbeat_budget.new_account().new_charge();
        charge.grow(body_bytes + size_of_val(info.subscription_set.as_slice())).ok()?;
        Some(ClientReport { info: Arc::new(info), _charge: charge })
    }

    /// Builds the heartbeat for all reported groups, if the client's id is known and its user could send that heartbeat.
    async fn heartbeat(&self, relay: &Relay, group: &str, pull: &Command, requester: &Requester) -> Option<Heartbeat> {
        let client_id = self.groups.get(group)?.as_ref()?.info.properties.client_id()?;
        let reports = Vec::from_iter(
            self.groups.iter().filter_map(|(name, report)| Some((name.clone(), Arc::clone(&report.as_ref()?.info)))),
        );
        let encode = Computation::for_json(self.report_bytes, move || {
            let consumer_data_set = reports.into_iter().filter_map(|(name, info)| info.consumer_data(name)).collect();
            json::to_java(&HeartbeatData { client_id, consumer_data_set, ..HeartbeatData::default() })
        });
        let shared = &relay.shared;
        let command = Command {
            code: request::HEART_BEAT,
            language: pull.language,
            version: pull.version,
            body: shared.compute_queue.run(encode).await.into(),
            ..Command::default()
        };
        let requester = access::admit_heartbeat_for(shared, requester, &command).await?;
        let mut heartbeat = Heartbeat::decode(shared, &command, command.body.len(), &requester, None).await.ok()?;
        heartbeat.is_edited = true;
        Some(heartbeat)
    }
}

/// Adds a filter that skips none of the client's messages to the header of `pull`, if one is known.
fn add_filter(pull: &mut Command, reported: &[SubscriptionData]) {
    let Ok(header) = PullRequest::decode(&pull.ext) else { return };
    let is_current = |it: &&SubscriptionData| it.topic == header.topic && it.sub_version >= header.sub_version;
    let current = reported.iter().find(is_current);
    let (expression_type, expression) = match current {
        Some(it) if !it.class_filter_mode => (it.expression_type.as_str(), it.sub_string.as_str()),
        None if filter::is_tag_type(header.expression_type) => ("TAG", "*"),
        _ => return,
    };
    let flags = header.sys_flag | sys_flag::pull::SUBSCRIPTION;
    pull.ext.set_number("sysFlag", flags);
    pull.ext.set_text("subscription", expression);
    pull.ext.set_text("expressionType", expression_type);
    if current.is_none() {
        pull.ext.set_text(FILTER_UNKNOWN_FIELD, "true");
    }
}

impl RunningInfo {
    fn consumer_data(&self, group_name: String) -> Option<ConsumerData> {
        Some(ConsumerData {
            group_name,
            consume_from_where: self.properties.consume_from_where?,
            consume_type: self.properties.consume_type?,
            message_model: self.properties.message_model?,
            subscription_data_set: self.subscription_set.clone(),
            unit_mode: self.properties.unit_mode == "true",
        })
    }
}

impl Properties {
    /// Returns the id that a Java client derives from these settings (Java: `ClientConfig.buildMQClientId`).
    fn client_id(&self) -> Option<String> {
        let mut parts = vec![self.client_ip.as_deref()?, self.instance_name.as_deref()?];
        parts.extend(Some(self.unit_name.as_str()).filter(|name| !name.trim().is_empty()));
        parts.extend((self.enable_stream_request_type == "true").then_some("STREAM"));
        Some(parts.join("@"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_client_id_is_derived_only_from_complete_settings() {
        for (properties, expected) in [
            (r#"{"clientIP":"h","instanceName":"1#2","enableStreamRequestType":"false"}"#, Some("h@1#2")),
            (r#"{"clientIP":"h","instanceName":"i","unitName":" "}"#, Some("h@i")),
            (
                r#"{"clientIP":"h","instanceName":"i","unitName":"u","enableStreamRequestType":"true"}"#,
                Some("h@i@u@STREAM"),
            ),
            (r#"{"instanceName":"i"}"#, None),
        ] {
            let properties: Properties = json::from_request(properties.as_bytes()).unwrap();
            assert_eq!(properties.client_id().as_deref(), expected);
        }
    }
}
