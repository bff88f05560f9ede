//! Metadata tables (topics and consumer offsets) that are too large to be serialized or parsed in a broker's actor, or
//! that exceed a size limit for registrations.

use std::collections::BTreeMap;
use std::sync::Arc;

use mqcontainer_env::{Env, INLINE_ITEMS_MAX};
use mqcontainer_namesrv::{self as namesrv, Options, Settings};
use mqcontainer_protocol::body::progress::ConsumeStats;
use mqcontainer_protocol::body::topic::{TopicConfig, TopicConfigList, TopicConfigTable};
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::json;
use mqcontainer_remoting::{self as remoting, Limits, Transport};

use crate::support::faulty_disk::{Faults, FaultyDisk};
use crate::support::requests::command;
use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, configuration, create_topic_command, free_port, until,
};

/// More topics than a broker may process on a thread of the async runtime.
const TOPICS: usize = 2 * INLINE_ITEMS_MAX;

/// Returns the request that creates the topics `t0`, `t1` and so on, with one queue each.
fn create_topics() -> Command {
    let topic = |index| TopicConfig {
        topic_name: format!("t{index}"),
        read_queue_nums: 1,
        write_queue_nums: 1,
        ..TopicConfig::default()
    };
    let body = json::to_java(&TopicConfigList { topic_config_list: (0..TOPICS).map(topic).collect() });
    Command { body: body.into(), ..command(request::UPDATE_AND_CREATE_TOPIC_LIST, &[]) }
}

async fn topics(client: &TestClient, broker: &str) -> BTreeMap<String, TopicConfig> {
    let response = client.call(broker, command(request::GET_ALL_TOPIC_CONFIG, &[])).await.unwrap();
    json::from_java::<TopicConfigTable>(&response.body.to_bytes()).unwrap().topic_config_table
}

/// Returns the number of queues in which group `g` has the consumer offset 1.
async fn offset_count(client: &TestClient, broker: &str) -> usize {
    let response = client.call(broker, command(request::GET_CONSUME_STATS, &[("consumerGroup", "g")])).await.unwrap();
    let stats: ConsumeStats = json::from_java(&response.body.to_bytes()).unwrap();
    stats.offset_table.values().filter(|offsets| offsets.consumer_offset == 1).count()
}

#[apply(simulated_test!)]
async fn large_tables_are_saved_registered_and_replicated() -> TestResult<()> {
    let (dir, ports, client) = (tempfile::tempdir()?, [free_port(), free_port()], TestClient::new());
    let [master, slave] = ports.map(|port| format!("127.0.0.1:{port}"));
    let [master_table, slave_table] = ports.map(|port| broker_table("a", port));
    let slave_lines =
        format!("brokerRole = \"SLAVE\"\nbrokerId = 1\nstorePathRootDir = {:?}\n", dir.path().join("slave"));
    let running = TestContainer::start_in(dir, &format!("{master_table}{slave_table}{slave_lines}"), |env| env).await?;

    client.call(&master, create_topics()).await?;
    let file: TopicConfigTable = json::from_java(&std::fs::read(running.file("a/config/topics.json"))?)?;
    assert_eq!(file.topic_config_table, topics(&client, &master).await, "acknowledged topics are on disk");
    for index in 0..TOPICS {
        let topic = format!("t{index}");
        client.send(&master, &topic, "m").await?;
        let fields = [("topic", &*topic), ("consumerGroup", "g"), ("queueId", "0"), ("commitOffset", "1")];
        client.call(&master, command(request::UPDATE_CONSUMER_OFFSET, &fields)).await?;
    }
    until("the slave has the offsets", || async { offset_count(&client, &slave).await == TOPICS }).await;

    client.call(&master, command(request::DELETE_TOPIC_IN_BROKER, &[("topic", "t0")])).await?;
    client.call(&master, create_topic_command("t1", "NORMAL", 2)).await?;
    client.call(&master, create_topic_command("new", "NORMAL", 1)).await?;
    let expected = topics(&client, &master).await;
    until("the slave has the changes", || async { topics(&client, &slave).await == expected }).await;
    until("the new topic has a route", || async { client.route_data(&running.namesrv, "new").await.is_ok() }).await;

    let running = TestContainer::start_in(running.stop().await, &master_table, |env| env).await?;
    client.disconnect(&master);
    assert_eq!((topics(&client, &master).await, offset_count(&client, &master).await), (expected, TOPICS - 1));
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_registration_beyond_a_size_limit_fails_readiness_and_keeps_the_routes() -> TestResult<()> {
    // The first container only provides the environment for a NameServer with a low limit.
    let host = TestContainer::start(&broker_table("unused", free_port())).await?;
    let limits = namesrv::Limits { queues: TOPICS, ..namesrv::Limits::default() };
    let options = Options { kv_config: host.file("limited.json"), settings: Settings::default(), limits };
    let transport = Transport::new(Limits::default());
    let name_server = namesrv::start(options, &host.env, &transport).await?;
    let listener = remoting::bind(([127, 0, 0, 1], 0).into(), remoting::BACKLOG)?;
    let address = listener.local_addr().to_string();
    listener.serve(&"namesrv".into(), Arc::new(name_server), &transport, &host.env.tasks);

    let (dir, ports, port) = (tempfile::tempdir()?, (free_port(), free_port()), free_port());
    let text = configuration(dir.path(), ports.0, ports.1, &broker_table("a", port))
        .replace("[container]\n", &format!("[container]\nnamesrvAddr = \"{address}\"\n"));
    let running = TestContainer::from_text(dir, &text, ports, |env| env).await?;
    let (client, broker) = (TestClient::new(), format!("127.0.0.1:{port}"));
    let readiness = || async { running.http_get("/readyz").await.unwrap() };
    until("the broker is ready", || async { readiness().await.0 == 200 }).await;

    client.call(&broker, create_topics()).await?;
    until("the broker is not ready", || async { readiness().await.0 == 503 }).await;
    let (_, body) = readiness().await;
    assert!(body.contains(&format!("more than {TOPICS} pairs of topic and broker")), "{body}");
    client.route_data(&address, "TBW102").await?;

    // The broker has fewer than 20 system topics, so deleting 20 topics brings its registration below the limit.
    for index in 0..20 {
        client.call(&broker, command(request::DELETE_TOPIC_IN_BROKER, &[("topic", &format!("t{index}"))])).await?;
    }
    until("the broker is ready again", || async { readiness().await.0 == 200 }).await;
    client.route_data(&address, "t20").await?;
    running.stop().await;
    host.stop().await;
    Ok(())
}

/// Four brokers with many queues each start a checkpoint that does not end, and the pool has four threads. A fifth
/// broker on the same disk must still get a thread to save a new topic.
#[tokio::test(flavor = "multi_thread")]
async fn checkpoints_of_many_queues_leave_an_io_thread_for_a_neighbor() -> TestResult<()> {
    let (dir, faults, client) = (tempfile::tempdir()?, Arc::new(Faults::default()), TestClient::new());
    let (large, quiet_port) = (["a", "b", "c", "d"].map(|name| (name, free_port())), free_port());
    let settings = "flushConsumeQueueThoroughInterval = \"100ms\"\n";
    let tables: String = large.iter().map(|(name, port)| broker_table(name, *port) + settings).collect();
    let disk = FaultyDisk { dir: dir.path().join("unused"), faults: Arc::clone(&faults) };
    let tables = tables + &broker_table("quiet", quiet_port);
    let running = TestContainer::start_in(dir, &tables, |env| Env { disk: Arc::new(disk), ..env }).await?;
    for (name, port) in large {
        let broker = format!("127.0.0.1:{port}");
        client.call(&broker, create_topics()).await?;
        for index in 1..TOPICS {
            client.send(&broker, &format!("t{index}"), "creates a queue").await?;
        }
        let last_queue = running.file(&format!("{name}/consumequeue/t{}/0", TOPICS - 1));
        until("the queues have directories", || async { last_queue.exists() }).await;
    }

    faults.stuck_directories.set("consumequeue/t0/").unwrap();
    faults.set_stuck(true);
    for (_, port) in large {
        client.send(&format!("127.0.0.1:{port}"), "t0", "blocks the next checkpoint").await?;
    }
    let pool = &running.env.pool;
    until("all four checkpoints are running or waiting", || async {
        faults.blocked_calls() >= 3 && faults.blocked_calls() + pool.waiting_jobs() >= 4
    })
    .await;
    client.call(&format!("127.0.0.1:{quiet_port}"), create_topic_command("new", "NORMAL", 1)).await?;
    assert_eq!(faults.blocked_calls(), 3);
    faults.set_stuck(false);
    running.stop().await;
    Ok(())
}
