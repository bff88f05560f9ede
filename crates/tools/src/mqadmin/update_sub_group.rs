//! `mqadmin updateSubGroup`.

use clap::Args;
use mqcontainer_admin::{AdminClient, Java5Feature};
use mqcontainer_protocol::body::group::{
    ExponentialRetryPolicy, GroupRetryPolicy, GroupRetryPolicyType, SubscriptionGroupConfig,
};
use mqcontainer_protocol::json;

use super::brokers::{self, BrokerSelection};
use super::java_format;
use super::values::{self, AttributeChanges};
use crate::commands::{Error, Output};

#[derive(Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    brokers: BrokerSelection,
    /// The consumer group
    #[arg(short, long = "groupName")]
    group: String,
    /// Whether the group may consume [default: true]
    #[arg(short = 's', long = "consumeEnable", value_name = "BOOL", value_parser = values::boolean)]
    may_consume: Option<bool>,
    /// Whether the group may start at the oldest message [default: false]
    #[arg(short = 'm', long = "consumeFromMinEnable", value_name = "BOOL", value_parser = values::boolean)]
    may_start_at_oldest: Option<bool>,
    /// Whether the group may consume in broadcasting mode [default: false]
    #[arg(short = 'd', long = "consumeBroadcastEnable", value_name = "BOOL", value_parser = values::boolean)]
    may_broadcast: Option<bool>,
    /// Whether gRPC consumers receive each message group in order [default: false]
    #[arg(short = 'o', long = "consumeMessageOrderly", value_name = "BOOL", value_parser = values::boolean)]
    is_ordered: Option<bool>,
    /// Queues of the retry topic
    #[arg(short = 'q', long = "retryQueueNums", value_name = "N", default_value_t = 1)]
    retry_queues: i32,
    /// Retries before a message becomes a dead letter
    #[arg(short = 'r', long = "retryMaxTimes", value_name = "N", default_value_t = 16)]
    max_retries: i32,
    /// Delays between retries, such as {"type":"CUSTOMIZED","customizedRetryPolicy":{"next":[1000,5000]}}
    #[arg(short = 'p', long = "groupRetryPolicy", value_name = "JSON", value_parser = parse_retry_policy)]
    retry_policy: Option<GroupRetryPolicy>,
    /// The id of the replica from which the group consumes
    #[arg(short = 'i', long = "brokerId", value_name = "ID", default_value_t = 0)]
    broker_id: i64,
    /// The id of the replica from which it consumes when it is far behind
    #[arg(short = 'w', long = "whichBrokerWhenConsumeSlowly", value_name = "ID", default_value_t = 1)]
    broker_id_when_behind: i64,
    /// Whether consumers are notified when one joins or leaves [default: true]
    #[arg(short = 'a', long = "notifyConsumerIdsChanged", value_name = "BOOL", value_parser = values::boolean)]
    notifies_consumers: Option<bool>,
    /// Attributes to set or remove, as +name=value,-name
    #[arg(long, value_name = "CHANGES", value_parser = AttributeChanges::parse)]
    attributes: Option<AttributeChanges>,
}

fn parse_retry_policy(text: &str) -> Result<GroupRetryPolicy, json::JsonError> {
    json::from_java(text.as_bytes())
}

pub(super) async fn run(arguments: Arguments, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let config = SubscriptionGroupConfig {
        group_name: arguments.group,
        consume_enable: arguments.may_consume.unwrap_or(true),
        consume_from_min_enable: arguments.may_start_at_oldest.unwrap_or(false),
        consume_broadcast_enable: arguments.may_broadcast.unwrap_or(false),
        consume_message_orderly: arguments.is_ordered.unwrap_or(false),
        retry_queue_nums: arguments.retry_queues,
        retry_max_times: arguments.max_retries,
        group_retry_policy: arguments.retry_policy.unwrap_or_default(),
        broker_id: arguments.broker_id,
        which_broker_when_consume_slowly: arguments.broker_id_when_behind,
        notify_consumer_ids_changed_enable: arguments.notifies_consumers.unwrap_or(true),
        attributes: arguments.attributes.unwrap_or_default().0,
        ..SubscriptionGroupConfig::default()
    };
    let masters = arguments.brokers.masters(admin, out).await?;
    brokers::warn_if_lacking(&masters, Java5Feature::of_group(&config), admin, out).await;
    let updated =
        brokers::request_each(&masters, out, async |broker| admin.put_group_config(broker, &config).await).await?;
    for (broker, ()) in updated {
        out.line(format!("create subscription group to {} success.", broker.address))?;
    }
    out.line(describe(&config))
}

/// Formats the group like Java's `SubscriptionGroupConfig.toString`.
fn describe(config: &SubscriptionGroupConfig) -> String {
    let fields = [
        format!("groupName={}", config.group_name),
        format!("consumeEnable={}", config.consume_enable),
        format!("consumeFromMinEnable={}", config.consume_from_min_enable),
        format!("consumeBroadcastEnable={}", config.consume_broadcast_enable),
        format!("consumeMessageOrderly={}", config.consume_message_orderly),
        format!("retryQueueNums={}", config.retry_queue_nums),
        format!("retryMaxTimes={}", config.retry_max_times),
        format!("groupRetryPolicy={}", describe_retry_policy(&config.group_retry_policy)),
        format!("brokerId={}", config.broker_id),
        format!("whichBrokerWhenConsumeSlowly={}", config.which_broker_when_consume_slowly),
        format!("notifyConsumerIdsChangedEnable={}", config.notify_consumer_ids_changed_enable),
        format!("groupSysFlag={}", config.group_sys_flag),
        format!("consumeTimeoutMinute={}", config.consume_timeout_minute),
        "subscriptionDataSet=null".to_owned(),
        format!("attributes={}", java_format::map(&config.attributes)),
    ];
    format!("SubscriptionGroupConfig{{{}}}", fields.join(", "))
}

fn describe_retry_policy(policy: &GroupRetryPolicy) -> String {
    let kind = match policy.kind {
        GroupRetryPolicyType::Customized => "CUSTOMIZED",
        GroupRetryPolicyType::Exponential => "EXPONENTIAL",
    };
    let exponential = match &policy.exponential_retry_policy {
        Some(ExponentialRetryPolicy { initial, max, multiplier }) => {
            format!("ExponentialRetryPolicy{{initial={initial}, max={max}, multiplier={multiplier}}}")
        }
        None => "null".to_owned(),
    };
    let customized = match &policy.customized_retry_policy {
        Some(customized) => format!("CustomizedRetryPolicy{{next={:?}}}", customized.next),
        None => "null".to_owned(),
    };
    format!("GroupRetryPolicy{{type={kind}, exponentialRetryPolicy={exponential}, customizedRetryPolicy={customized}}}")
}
