//! Where a consumer group stands: where it starts in a queue, and the lag that the tools and the metrics report.

mod all_views;
mod lag;
mod random_changes;
mod start;

use mqcontainer::admin::AdminClient;
use mqcontainer_protocol::body::heartbeat::{
    ConsumeFromWhere, ConsumeType, ConsumerData, HeartbeatData, SubscriptionData,
};
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::json;
use mqcontainer_protocol::record::{BodyCrc, records};

use crate::support::archive::{EXPIRING_LOG, fill_file, newest_log_file, until_log_starts_at};
use crate::support::shell::Shell;
use crate::support::{
    DEADLINE, TestClient, TestContainer, TestResult, broker_table, create_topic_command, free_port, pull_command,
    send_command, until,
};

const NAMES: [&str; 3] = ["a", "b", "c"];
const ARCHIVED: &str = "+retention.ms=2592000000";

/// Masters whose commit log files expire as soon as they are full. They are addressed by their index in `NAMES`.
struct Cluster {
    running: TestContainer,
    addresses: Vec<String>,
    client: TestClient,
    admin: AdminClient,
    shell: Shell,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Mode {
    Pull,
    Pop,
}

/// A group that consumes one topic with the requests of Java's push consumer.
#[derive(Clone, Debug)]
struct Group {
    name: String,
    topic: String,
    mode: Mode,
    starts_at_first: bool,
}

impl Group {
    /// Returns a group that asks for the end, which is the default of the clients.
    fn new(name: &str, topic: &str, mode: Mode) -> Group {
        Group { name: name.to_owned(), topic: topic.to_owned(), mode, starts_at_first: false }
    }
}

impl Cluster {
    async fn start(broker_count: usize) -> TestResult<Cluster> {
        Cluster::start_with(broker_count, EXPIRING_LOG).await
    }

    async fn start_with(broker_count: usize, settings: &str) -> TestResult<Cluster> {
        let ports: Vec<u16> = (0..broker_count).map(|_| free_port()).collect();
        let tables: String =
            NAMES.iter().zip(&ports).map(|(name, port)| broker_table(name, *port) + settings).collect();
        let running = TestContainer::start(&tables).await?;
        Ok(Cluster::of(running, ports.iter().map(|port| format!("127.0.0.1:{port}")).collect()))
    }

    /// Waits until the brokers at these addresses are healthy.
    fn of(running: TestContainer, addresses: Vec<String>) -> Cluster {
        let shell = Shell::new(&running.namesrv);
        shell.ok(&format!("status --wait 60s --brokers {}", addresses.len()));
        Cluster {
            addresses,
            client: TestClient::new(),
            admin: AdminClient::new(&running.namesrv).with_timeout(DEADLINE),
            running,
            shell,
        }
    }

    async fn call(&self, broker: usize, mut command: Command, fields: &[(&str, &str)]) -> Command {
        fields.iter().for_each(|(name, value)| command.ext.set(name, value));
        self.client.call_any_code(&self.addresses[broker], command).await.unwrap()
    }

    async fn request(&self, broker: usize, code: i32, fields: &[(&str, &str)]) -> Command {
        self.call(broker, Command { code, ..Command::default() }, fields).await
    }

    /// Creates or changes a topic on one broker, as `mqadmin updateTopic` does, and waits until the route shows it.
    async fn set_topic(&self, broker: usize, topic: &str, queues: i32, attributes: &str) {
        let response = self.call(broker, create_topic_command(topic, "", queues), &[("attributes", attributes)]).await;
        assert_eq!(response.code, response::SUCCESS, "{response:?}");
        until("the route has the queues", || async {
            let route = self.client.route_data(&self.running.namesrv, topic).await.unwrap_or_default();
            route.queue_datas.iter().any(|it| it.broker_name == NAMES[broker] && it.read_queue_nums == queues)
        })
        .await;
    }

    /// Sends messages with these properties, and waits until they are readable.
    async fn send_with(&self, broker: usize, topic: &str, queue: i32, count: usize, properties: Option<&str>) {
        let queue_id = queue.to_string();
        let mut end = 0;
        for _ in 0..count {
            let sent = self.call(broker, send_command(topic, properties, "x".into()), &[("e", &queue_id)]).await;
            assert_eq!(sent.code, response::SUCCESS, "{sent:?}");
            end = number(&sent, "queueOffset") + 1;
        }
        until("they are readable", || async {
            self.border(broker, request::GET_MAX_OFFSET, topic, queue).await >= end
        })
        .await;
    }

    async fn send(&self, broker: usize, topic: &str, queue: i32, count: usize) {
        self.send_with(broker, topic, queue, count, None).await;
    }

    /// Returns a queue's min or max offset, depending on `code`.
    async fn border(&self, broker: usize, code: i32, topic: &str, queue: i32) -> i64 {
        number(&self.request(broker, code, &[("topic", topic), ("queueId", &queue.to_string())]).await, "offset")
    }

    /// Returns a group's committed offset, or with `accepts_offer` the one that a client would get.
    async fn offset(&self, broker: usize, group: &Group, queue: i32, accepts_offer: bool) -> Option<i64> {
        let fields = [
            ("consumerGroup", &*group.name),
            ("topic", &group.topic),
            ("queueId", &queue.to_string()),
            ("setZeroIfNotFound", &accepts_offer.to_string()),
        ];
        let response = self.request(broker, request::QUERY_CONSUMER_OFFSET, &fields).await;
        (response.code != response::QUERY_NOT_FOUND).then(|| number(&response, "offset"))
    }

    async fn until_started(&self, broker: usize, group: &Group, queue: i32) {
        until("the group has an offset", || async { self.offset(broker, group, queue, false).await.is_some() }).await;
    }

    /// Waits until all that was sent to a broker has left its commit log, and the first `queues` of `topic` show that.
    async fn expire_log(&self, broker: usize, topic: &str, queues: i32) {
        let store = self.running.file(NAMES[broker]);
        fill_file(&self.client, &self.addresses[broker]).await;
        until_log_starts_at(&store, newest_log_file(&store)).await;
        let stranger = Group::new("stranger", topic, Mode::Pull);
        for queue in 0..queues {
            until("the queue has left the log", || async {
                self.border(broker, request::GET_MAX_OFFSET, topic, queue).await == 0
                    || self.offset(broker, &stranger, queue, true).await.is_none()
            })
            .await;
        }
    }

    async fn heartbeat_with(&self, broker: usize, group: &Group, subscription: SubscriptionData) {
        let data = ConsumerData {
            group_name: group.name.clone(),
            consume_type: if group.mode == Mode::Pop { ConsumeType::ConsumePop } else { ConsumeType::ConsumePassively },
            consume_from_where: if group.starts_at_first {
                ConsumeFromWhere::ConsumeFromFirstOffset
            } else {
                ConsumeFromWhere::ConsumeFromLastOffset
            },
            subscription_data_set: vec![SubscriptionData { topic: group.topic.clone(), ..subscription }],
            ..ConsumerData::default()
        };
        let heartbeat = HeartbeatData { client_id: "c".into(), consumer_data_set: vec![data], ..Default::default() };
        let command =
            Command { code: request::HEART_BEAT, body: json::to_java(&heartbeat).into(), ..Command::default() };
        assert_eq!(self.call(broker, command, &[]).await.code, response::SUCCESS);
    }

    async fn heartbeat(&self, broker: usize, group: &Group) {
        self.heartbeat_with(broker, group, SubscriptionData { sub_string: "*".into(), ..Default::default() }).await;
    }

    /// Consumes all that a broker delivers from a topic's `queues`, and returns the number of messages.
    async fn consume(&self, broker: usize, group: &Group, queues: i32) -> i64 {
        let mut count = 0;
        for queue in 0..queues {
            count += match group.mode {
                Mode::Pull => self.pull_to_end(broker, group, queue).await,
                Mode::Pop => self.pop_to_end(broker, group, queue).await,
            };
        }
        count
    }

    async fn pull_to_end(&self, broker: usize, group: &Group, queue: i32) -> i64 {
        let target = [("consumerGroup", &*group.name), ("topic", &group.topic), ("queueId", &queue.to_string())];
        let mut next = match self.offset(broker, group, queue, true).await {
            Some(offset) => offset,
            None if group.starts_at_first => 0,
            None => self.border(broker, request::GET_MAX_OFFSET, &group.topic, queue).await,
        };
        let mut count = 0;
        loop {
            let response = self.call(broker, pull_command(&group.topic, QueueOffset(next)), &target).await;
            count += records(&response.body.to_bytes(), BodyCrc::Check).count() as i64;
            next = number(&response, "nextBeginOffset");
            if response.code == response::PULL_NOT_FOUND {
                break;
            }
        }
        let next = next.to_string();
        let commit = [&target[..], &[("commitOffset", &*next)]].concat();
        assert_eq!(self.request(broker, request::UPDATE_CONSUMER_OFFSET, &commit).await.code, response::SUCCESS);
        count
    }

    async fn pop(&self, broker: usize, group: &Group, queue: i32, fields: &[(&str, &str)]) -> Command {
        let target = [("consumerGroup", &*group.name), ("topic", &group.topic), ("queueId", &queue.to_string())];
        let limits = [("maxMsgNums", "32"), ("invisibleTime", "3600000"), ("pollTime", "0"), ("bornTime", "0")];
        let start = [("initMode", if group.starts_at_first { "0" } else { "1" })];
        self.request(broker, request::POP_MESSAGE, &[&target[..], &limits, &start, fields].concat()).await
    }

    /// Repeats an empty pop while the queue has messages, because a pop does not always wait for the archive.
    async fn pop_to_end(&self, broker: usize, group: &Group, queue: i32) -> i64 {
        let end = self.border(broker, request::GET_MAX_OFFSET, &group.topic, queue).await;
        let started = std::time::Instant::now();
        let mut count = 0;
        loop {
            let response = self.pop(broker, group, queue, &[]).await;
            let body = response.body.to_bytes();
            let offsets: Vec<i64> = records(&body, BodyCrc::Check).map(|it| it.unwrap().queue_offset.0).collect();
            for offset in &offsets {
                let field = |name| response.ext.get(name).unwrap();
                let (first, time, revive_queue) = (offsets[0], field("popTime"), field("reviveQid"));
                let handle = format!("{first} {time} 3600000 {revive_queue} 0 {} {queue} {offset}", NAMES[broker]);
                let fields = [
                    ("consumerGroup", &*group.name),
                    ("topic", &group.topic),
                    ("queueId", &queue.to_string()),
                    ("offset", &offset.to_string()),
                    ("extraInfo", &handle),
                ];
                assert_eq!(self.request(broker, request::ACK_MESSAGE, &fields).await.code, response::SUCCESS);
                count += 1;
            }
            if offsets.is_empty() && self.offset(broker, group, queue, false).await == Some(end) {
                return count;
            }
            assert!(started.elapsed() < DEADLINE, "{group:?} does not reach offset {end}: {response:?}");
        }
    }

    /// Returns the lag that `group show` and `group list` report, which must be the same.
    async fn lag(&self, group: &str) -> i64 {
        let shown = self.admin.group(group).await.unwrap().into_complete().unwrap();
        let listed = self.admin.groups(false).await.unwrap().into_complete().unwrap();
        assert_eq!(listed.iter().find(|it| it.name == group).unwrap().lag, shown.lag);
        shown.lag
    }

    /// Waits until the series of a group add up to `expected`. A scrape can return the previous snapshot.
    async fn until_metric(&self, name: &str, group: &str, expected: i64) {
        let label = format!("consumer_group=\"{group}\"");
        until(&format!("{name} of {group} is {expected}"), || async {
            let scrape = self.running.http_get("/metrics").await.unwrap().1;
            let series = scrape.lines().filter(|line| line.starts_with(name) && line.contains(&label));
            let values = series.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap() as i64);
            values.reduce(|sum, value| sum + value) == Some(expected)
        })
        .await;
    }

    /// Checks the lag of the commands and of the metrics.
    async fn assert_lag(&self, group: &str, expected: i64) {
        assert_eq!(self.lag(group).await, expected, "the lag of {group}");
        self.until_metric("rocketmq_consumer_lag_messages", group, expected).await;
    }
}

/// Returns the seeds of a property test, and prints how to repeat each.
fn seeds() -> impl Iterator<Item = u64> {
    let setting = |name, default: u64| std::env::var(name).map_or(default, |value| value.parse().unwrap());
    let first = setting("LAG_FROM", 0);
    (first..first + setting("LAG_SEEDS", 2)).inspect(|seed| println!("LAG_FROM={seed} LAG_SEEDS=1"))
}

#[track_caller]
fn number(response: &Command, field: &str) -> i64 {
    response.ext.get(field).unwrap_or_else(|| panic!("no {field} in {response:?}")).parse().unwrap()
}
