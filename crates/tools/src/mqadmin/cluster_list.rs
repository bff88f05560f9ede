//! `mqadmin clusterList`.

use std::time::Duration;

use clap::Args;
use futures_util::future::join_all;
use mqcontainer_admin::{AdminClient, Broker, RuntimeInfo};
use mqcontainer_protocol::ids::Millis;

use crate::commands::{Error, Output};

const MILLIS_PER_HOUR: f64 = 3_600_000.0;

#[derive(Args)]
pub(super) struct Arguments {
    /// Only this cluster
    #[arg(short, long = "clusterName")]
    cluster: Option<String>,
    /// Show the message counts of yesterday and today instead
    #[arg(short = 'm', long = "moreStats")]
    shows_counts: bool,
    /// Repeat at this interval until interrupted
    #[arg(short, long, value_name = "SECONDS")]
    interval: Option<u64>,
}

pub(super) async fn run(arguments: Arguments, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    loop {
        print_table(&arguments, admin, out).await?;
        let Some(seconds) = arguments.interval else { return Ok(()) };
        out.flush()?;
        tokio::time::sleep(Duration::from_secs(seconds)).await;
    }
}

/// Prints one row per broker. Unless a cluster is named, an empty table is not an error, because deployments use this
/// command as a NameServer's health check, and start the brokers only after it has passed.
async fn print_table(arguments: &Arguments, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let groups = admin.replica_groups().await?;
    let mut brokers: Vec<&Broker> = groups.iter().flat_map(|group| group.members()).collect();
    brokers.sort();
    if let Some(cluster) = arguments.cluster.as_ref().filter(|cluster| !cluster.is_empty()) {
        brokers.retain(|broker| broker.cluster == *cluster);
        if brokers.is_empty() {
            return Err(mqcontainer_admin::Error::NotFound { kind: "cluster", name: cluster.clone() }.into());
        }
    }
    let results = join_all(brokers.iter().map(|broker| admin.runtime_info(broker))).await;
    out.line(if arguments.shows_counts { counts_header() } else { traffic_header() })?;
    for (broker, result) in brokers.into_iter().zip(results) {
        let info = result.map_err(|error| out.warn_incomplete(error)).unwrap_or_default();
        out.line(if arguments.shows_counts {
            counts_row(broker, &info)
        } else {
            traffic_row(broker, &info, admin.now())
        })?;
    }
    Ok(())
}

fn traffic_header() -> String {
    format!(
        "{:22}  {:22}  {:4}  {:22} {:16}  {:>16}  {:>30}  {:22}  {:11}  {:12}  {:8}  {:10}",
        "#Cluster Name",
        "#Broker Name",
        "#BID",
        "#Addr",
        "#Version",
        "#InTPS(LOAD)",
        "#OutTPS(LOAD)",
        "#Timer(Progress)",
        "#PCWait(ms)",
        "#Hour",
        "#SPACE",
        "#ACTIVATED"
    )
}

fn traffic_row(broker: &Broker, info: &RuntimeInfo, now: Millis) -> String {
    let text = |key: &str| info.0.get(key).map_or("", String::as_str);
    let number = |key: &str| info.get::<f64>(key).unwrap_or(0.0);
    // Formats the length of a thread pool's queue and the wait time of its oldest request. `placeholder` replaces a
    // value that the broker does not report.
    let backlog = |pool: &str, placeholder: &str| {
        let value = |suffix| info.0.get(&format!("{pool}ThreadPoolQueue{suffix}")).map_or(placeholder, String::as_str);
        format!("{},{}ms", value("Size"), value("HeadWaitTimeMills"))
    };
    let inbound = format!("{:9.2}({})", number("putTps"), backlog("send", ""));
    let delivery_rate = info.get_rate().unwrap_or(0.0);
    let outbound = format!("{delivery_rate:9.2}({}|{})", backlog("pull", ""), backlog("ack", "N"));
    // As in Java's output, the suffix "w" (Chinese "wan") stands for ten thousand.
    let timer = format!(
        "{}-{}({:.1}w, {:.1}, {:.1})",
        number("timerReadBehind"),
        number("timerOffsetBehind"),
        number("timerCongestNum") / 10_000.0,
        number("timerEnqueueTps"),
        number("timerDequeueTps")
    );
    let oldest_age = info.get("earliestMessageTimeStamp").map_or(0, |stored_at| now.since(Millis(stored_at)));
    format!(
        "{:22}  {:22}  {:<4}  {:22} {:16}  {inbound:>16}  {outbound:>30}  {timer:22}  {:>11}  {:<12.2}  {:<8.4}  {:>10}",
        broker.cluster,
        broker.name,
        broker.id,
        broker.address,
        text("brokerVersionDesc"),
        text("pageCacheLockTimeMills"),
        oldest_age as f64 / MILLIS_PER_HOUR,
        number("commitLogDiskRatio"),
        info.get("brokerActive").unwrap_or(false),
    )
}

fn counts_header() -> String {
    format!(
        "{:16}  {:32} {:>14} {:>14} {:>14} {:>14}",
        "#Cluster Name", "#Broker Name", "#InTotalYest", "#OutTotalYest", "#InTotalToday", "#OutTotalToday"
    )
}

fn counts_row(broker: &Broker, info: &RuntimeInfo) -> String {
    // Subtracts two running totals, such as `msgPutTotalTodayMorning` from `msgPutTotalTodayNow`.
    let count = |direction: &str, from: &str, to: &str| {
        let total = |time: &str| info.get::<i64>(&format!("msg{direction}Total{time}")).unwrap_or(0);
        total(to).saturating_sub(total(from))
    };
    format!(
        "{:16}  {:32} {:14} {:14} {:14} {:14}",
        broker.cluster,
        broker.name,
        count("Put", "YesterdayMorning", "TodayMorning"),
        count("Get", "YesterdayMorning", "TodayMorning"),
        count("Put", "TodayMorning", "TodayNow"),
        count("Get", "TodayMorning", "TodayNow"),
    )
}
