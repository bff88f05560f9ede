//! `mqadmin updateTopic`.

use std::collections::BTreeMap;

use clap::{ArgAction, Args};
use mqcontainer_admin::{AdminClient, Broker, Java5Feature};
use mqcontainer_protocol::body::route::{QueueData, TopicRouteData};
use mqcontainer_protocol::body::topic::TopicConfig;
use mqcontainer_protocol::headers::namesrv::ORDER_TOPICS;
use mqcontainer_protocol::sys_flag::{perm, topic};

use super::brokers::{self, BrokerSelection};
use super::java_format;
use super::values::{self, AttributeChanges};
use crate::commands::{Error, Output};

#[derive(Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    brokers: BrokerSelection,
    /// The topic
    #[arg(short, long)]
    topic: String,
    /// Queues per broker that consumers read
    #[arg(short, long = "readQueueNums", value_name = "N", default_value_t = 8)]
    read_queues: i32,
    /// Queues per broker that producers write
    #[arg(short, long = "writeQueueNums", value_name = "N", default_value_t = 8)]
    write_queues: i32,
    /// Permission: 2 to write, 4 to read, 6 for both
    #[arg(short, long, default_value_t = 6, value_parser = clap::value_parser!(i32).range(0..8))]
    perm: i32,
    /// Attributes to set or remove, such as +message.type=FIFO,-name
    #[arg(short, long, value_name = "CHANGES", value_parser = AttributeChanges::parse)]
    attributes: Option<AttributeChanges>,
    /// Also store a fixed order of the queues in the NameServers
    #[arg(short, long, value_name = "BOOL", value_parser = values::boolean, action = ArgAction::Set, default_value_t)]
    order: bool,
    /// Mark the topic as belonging to one site of a multi-site deployment
    #[arg(short, long, value_name = "BOOL", value_parser = values::boolean, action = ArgAction::Set, default_value_t)]
    unit: bool,
    /// Mark the topic as having a subscriber in one site of a multi-site deployment
    #[arg(short = 's', long = "hasUnitSub", value_name = "BOOL", value_parser = values::boolean)]
    #[arg(action = ArgAction::Set, default_value_t)]
    has_unit_subscriber: bool,
}

pub(super) async fn run(arguments: Arguments, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let attributes = arguments.attributes.unwrap_or_default();
    let flag = |is_set, bit| if is_set { bit } else { 0 };
    let config = TopicConfig {
        topic_name: arguments.topic,
        read_queue_nums: arguments.read_queues,
        write_queue_nums: arguments.write_queues,
        perm: arguments.perm,
        order: arguments.order,
        topic_sys_flag: flag(arguments.unit, topic::UNIT) | flag(arguments.has_unit_subscriber, topic::UNIT_SUB),
        ..TopicConfig::default()
    };
    let (masters, changes) = (arguments.brokers.masters(admin, out).await?, attributes.to_text());
    brokers::warn_if_lacking(&masters, Java5Feature::of_topic(&attributes.0), admin, out).await;
    let updated_brokers =
        brokers::request_each(&masters, out, async |broker| admin.put_topic_config(broker, &config, &changes).await)
            .await?;
    let updated_brokers: Vec<&Broker> = updated_brokers.into_iter().map(|(broker, ())| broker).collect();
    // Nothing is printed until all changes are made, because printing to a closed pipe would end the command halfway.
    let mut lines: Vec<_> =
        updated_brokers.iter().map(|broker| format!("create topic to {} success.", broker.address)).collect();
    match &arguments.brokers.address {
        Some(address) if config.order => {
            lines.insert(0, put_queue_order_for_broker(address, &config, admin, out).await?)
        }
        None if config.order => lines.push(put_queue_order_for_cluster(&arguments.brokers, &config, admin, out).await?),
        _ => {}
    }
    wait_for_route(&updated_brokers, &config, admin, out).await;
    lines.push(format_topic_config(&config, &attributes));
    lines.iter().try_for_each(|line| out.line(line))
}

/// Waits until the topic's route shows the update, because a broker responds first and only then registers the change
/// with the NameServers. Scripts expect their next command to find the topic. Java's tool needs no such wait, because
/// about a second passes while its JVM exits and the next one starts.
async fn wait_for_route(updated_brokers: &[&Broker], config: &TopicConfig, admin: &AdminClient, out: &mut Output) {
    let shows_update = |broker: &Broker, queues: &QueueData| {
        // The name of a broker that was selected by its address is unknown. The route may show fewer permissions than
        // the topic has, because a broker limits them to its own `brokerPermission`.
        (broker.name.is_empty() || broker.name == queues.broker_name)
            && (queues.read_queue_nums, queues.write_queue_nums) == (config.read_queue_nums, config.write_queue_nums)
            && queues.perm & !config.perm == 0
    };
    let is_visible = |route: &TopicRouteData| {
        updated_brokers.iter().all(|broker| route.queue_datas.iter().any(|queues| shows_update(broker, queues)))
    };
    match admin.wait_for_route(&config.topic_name, is_visible).await {
        // An unreachable NameServer is not reported, because a broker that is given by its address (`-b`) can be
        // updated without one.
        Ok(()) | Err(mqcontainer_admin::Error::NoNameServer { .. }) => {}
        Err(error) => out.note(format_args!("note: {error}")),
    }
}

/// Replaces one broker's entry in the topic's queue order (Java: `orderTopicConf`), and returns the confirmation line
/// to print.
async fn put_queue_order_for_broker(
    address: &str,
    config: &TopicConfig,
    admin: &AdminClient,
    out: &mut Output,
) -> Result<String, Error> {
    let groups = admin.replica_groups().await?;
    let Some(group) = groups.iter().find(|group| group.members().any(|broker| broker.address == address)) else {
        let reason = format!("the topic is created, but not its queue order: no broker is registered as {address}");
        return Err(Error::Failed(reason));
    };
    let entry = format!("{}:{}", group.primary.name, config.write_queue_nums);
    let stored_order = admin.kv_config(ORDER_TOPICS, &config.topic_name).await?.unwrap_or_default();
    out.warn_and_take_value(
        admin.put_kv_config(ORDER_TOPICS, &config.topic_name, &with_entry(&stored_order, &entry)).await?,
    );
    Ok(format!("set broker orderConf. isOrder=true, orderConf=[{entry}]"))
}

/// Returns the queue order `order` (`broker:queues;broker:queues`) with `entry` in place of the same broker's entry, or
/// appended if that broker has none. The other brokers keep their positions, because producers select a queue by its
/// position.
fn with_entry(order: &str, entry: &str) -> String {
    let mut entries: Vec<&str> = order.split_terminator(';').collect();
    match entries.iter_mut().find(|old| old.split(':').next() == entry.split(':').next()) {
        Some(old) => *old = entry,
        None => entries.push(entry),
    }
    entries.join(";")
}

/// Stores a queue order with all brokers of the cluster, and returns the confirmation line to print.
async fn put_queue_order_for_cluster(
    cluster: &BrokerSelection,
    config: &TopicConfig,
    admin: &AdminClient,
    out: &mut Output,
) -> Result<String, Error> {
    let entry = |broker: Broker| (broker.name.clone(), format!("{}:{}", broker.name, config.write_queue_nums));
    let entries: BTreeMap<String, String> =
        cluster.masters_and_slaves(admin, out).await?.into_iter().map(entry).collect();
    // Brokers that are already in the stored order keep their relative positions. An order stored by Java's tool may be
    // unsorted, and sorting it would move message groups to other queues.
    let stored_order = admin.kv_config(ORDER_TOPICS, &config.topic_name).await?.unwrap_or_default();
    let is_in_cluster = |entry: &&str| entry.split(':').next().is_some_and(|name| entries.contains_key(name));
    let retained_order = stored_order.split(';').filter(is_in_cluster).collect::<Vec<_>>().join(";");
    let order = entries.values().fold(retained_order, |order, entry| with_entry(&order, entry));
    out.warn_and_take_value(admin.put_kv_config(ORDER_TOPICS, &config.topic_name, &order).await?);
    Ok(format!("set cluster orderConf. isOrder=true, orderConf=[{order}]"))
}

fn format_topic_config(config: &TopicConfig, attributes: &AttributeChanges) -> String {
    let TopicConfig { topic_name, read_queue_nums, write_queue_nums, topic_sys_flag, order, .. } = config;
    let letters = [(perm::READ, 'R'), (perm::WRITE, 'W'), (perm::INHERIT, 'X')];
    let perm: String = letters.map(|(bit, letter)| if config.perm & bit == 0 { '-' } else { letter }).iter().collect();
    format!(
        "TopicConfig [topicName={topic_name}, readQueueNums={read_queue_nums}, writeQueueNums={write_queue_nums}, \
         perm={perm}, topicFilterType={}, topicSysFlag={topic_sys_flag}, order={order}, attributes={}]",
        config.topic_filter_type.name(),
        java_format::map(&attributes.0)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_order_keeps_the_positions_of_its_brokers() {
        assert_eq!(with_entry("", "a:4"), "a:4");
        assert_eq!(with_entry("b:8;a:8", "b:4"), "b:4;a:8");
        assert_eq!(with_entry("b:8;ab:8", "a:4"), "b:8;ab:8;a:4");
    }
}
