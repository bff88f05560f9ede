//! Tests that nothing remains of a deleted topic: no open file, no result of a lookup, and no route.

use std::fs;
use std::path::Path;

use mqcontainer::admin::AdminClient;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::record::{BodyCrc, records};
use mqcontainer_protocol::{message_id, topic_name};

use crate::support::consumer::Consumer;
use crate::support::shell::Shell;
use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, free_port, member_tables, send_command, until,
};

/// Returns whether this process holds a file under `dir` open, deleted or not.
fn has_open_file_under(dir: &Path) -> bool {
    let descriptors = fs::read_dir("/proc/self/fd").unwrap().flatten();
    descriptors.filter_map(|descriptor| fs::read_link(descriptor.path()).ok()).any(|file| file.starts_with(dir))
}

#[apply(simulated_test!)]
async fn the_queue_files_of_a_deleted_topic_are_closed() -> TestResult<()> {
    let port = free_port();
    let (tables, broker) = (broker_table("a", port), format!("127.0.0.1:{port}"));
    let running = TestContainer::start(&tables).await?;
    TestClient::new().send(&broker, "t", "text").await?;
    // Restart the broker, so that the pull has to open the consume queue's file.
    let (running, peer) = (TestContainer::start_in(running.stop().await, &tables, |env| env).await?, TestClient::new());
    peer.pull_all(&broker, "t", 1).await?;
    let queues = running.file("a/consumequeue/t").canonicalize()?;
    assert!(has_open_file_under(&queues));
    let mut delete = Command { code: request::DELETE_TOPIC_IN_BROKER, ..Command::default() };
    delete.ext.set("topic", "t");
    peer.call(&broker, delete).await?;
    until("the files are closed", || async { !has_open_file_under(&queues) }).await;
    running.stop().await;
    Ok(())
}

/// Sends a message whose key is `k`, whose tag is `g`, and whose id and body are `name`. Returns its commit log offset.
async fn send_keyed(client: &TestClient, broker: &str, name: &str, more_properties: &str) -> TestResult<String> {
    let properties = format!("KEYS\u{1}k\u{2}TAGS\u{1}g\u{2}UNIQ_KEY\u{1}{name}\u{2}{more_properties}");
    let response = client.call(broker, send_command("t", Some(&properties), name.to_owned().into())).await?;
    let (_, offset) = response.ext.get("msgId").and_then(message_id::decode).ok_or("the response has no msgId")?;
    Ok(offset.0.to_string())
}

/// Returns the bodies that each kind of lookup finds: by key, by tag, by the id `old`, by key among the delayed
/// messages, and at each of `offsets`.
async fn look_up(client: &TestClient, broker: &str, offsets: &[String]) -> Vec<String> {
    let query = |topic, key, index_type| {
        let range = [("maxNum", "32"), ("beginTimestamp", "0"), ("endTimestamp", "9000000000000")];
        (request::QUERY_MESSAGE, [[("topic", topic), ("key", key), ("indexType", index_type)], range].concat())
    };
    let queries =
        [query("t", "k", "K"), query("t", "g", "T"), query("t", "old", "U"), query(topic_name::SCHEDULE, "k", "K")];
    let views = offsets.iter().map(|offset| (request::VIEW_MESSAGE_BY_ID, vec![("offset", offset.as_str())]));
    let mut found = Vec::new();
    for (code, fields) in queries.into_iter().chain(views) {
        let mut command = Command { code, ..Command::default() };
        fields.iter().for_each(|(name, value)| command.ext.set(name, value));
        let body = client.call_any_code(broker, command).await.unwrap().body.to_bytes();
        found
            .push(records(&body, BodyCrc::Check).map(|record| String::from_utf8_lossy(record.unwrap().body)).collect());
    }
    found
}

/// Deletes and recreates a topic, and checks the lookups on every replica, before and after a restart.
async fn check_lookups(dir: tempfile::TempDir, tables: &str, ports: &[u16]) -> TestResult<()> {
    let tables = format!("slaveReadEnable = true\n{tables}");
    let running = TestContainer::start_in(dir, &tables, |env| env).await?;
    let shell = Shell::new(&running.namesrv);
    let status = shell.json(&format!("status --wait 60s --brokers {}", ports.len()));
    let master = status["brokers"][0]["address"].as_str().unwrap();
    let client = TestClient::new();
    shell.ok("topic create t --queues 1");
    let offsets = [
        send_keyed(&client, master, "old", "").await?,
        send_keyed(&client, master, "delayed", "DELAY\u{1}18\u{2}").await?,
        send_keyed(&client, master, "timer", "TIMER_DELAY_SEC\u{1}3600\u{2}").await?,
    ];
    let until_found = async |client: &TestClient, expected: [&str; 7]| {
        for broker in ports.iter().map(|port| format!("127.0.0.1:{port}")) {
            let what = format!("{broker} finds {expected:?}");
            until(&what, || async { look_up(client, &broker, &offsets).await == expected }).await;
        }
    };
    until_found(&client, ["old", "old", "old", "delayed", "old", "delayed", "timer"]).await;
    shell.ok("topic delete t --yes");
    until_found(&client, [""; 7]).await;
    shell.ok("topic create t --queues 1");
    send_keyed(&client, master, "new", "").await?;
    let only_new = ["new", "new", "", "", "", "", ""];
    until_found(&client, only_new).await;
    assert_eq!(shell.ok("read t --key k"), "new\n");

    let running = TestContainer::start_in(running.stop().await, &tables, |env| env).await?;
    until_found(&TestClient::new(), only_new).await;
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn no_lookup_on_a_master_or_its_slave_finds_a_message_of_a_deleted_topic() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let ports = [free_port(), free_port()];
    let slave = format!("brokerId = 1\nbrokerRole = \"SLAVE\"\nstorePathRootDir = {:?}\n", dir.path().join("slave"));
    check_lookups(dir, &[broker_table("a", ports[0]), broker_table("a", ports[1]), slave].concat(), &ports).await
}

#[apply(simulated_test!)]
async fn no_lookup_in_a_dledger_group_finds_a_message_of_a_deleted_topic() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let ports = [free_port(), free_port(), free_port()];
    let tables = member_tables("d", &ports, dir.path()).concat();
    check_lookups(dir, &tables, &ports).await
}

#[apply(simulated_test!)]
async fn the_retry_topics_that_a_broker_deletes_by_itself_lose_their_routes() -> TestResult<()> {
    let dir = tempfile::tempdir()?;
    let tables = broker_table("a", free_port()) + &member_tables("d", &[free_port()], dir.path()).concat();
    let running = TestContainer::start_in(dir, &tables, |env| env).await?;
    let shell = Shell::new(&running.namesrv);
    let status = shell.json("status --wait 60s --brokers 2");
    let admin = AdminClient::new(&running.namesrv);
    let until_retry_routes = async |expected: &[&str]| {
        until(&format!("the retry routes are {expected:?}"), || async {
            let names = admin.topic_names().await.unwrap();
            names.iter().filter_map(|name| name.strip_prefix("%RETRY%")).eq(expected.iter().copied())
        })
        .await;
    };
    for (group, topic) in [("g", "t"), ("g", "u"), ("h", "u")] {
        shell.ok(&format!("topic create {topic} --queues 1"));
        shell.ok(&format!("group create {group}"));
        for broker in status["brokers"].as_array().unwrap() {
            let address = broker["address"].as_str().unwrap();
            TestClient::new().send(address, topic, "x").await?;
            let consumer = Consumer::new(address, group);
            until("a message is retried", || async {
                consumer.pop(topic, 1, 100).await.iter().any(|message| message.retries > 0)
            })
            .await;
        }
    }
    until_retry_routes(&["g_t", "g_u", "h_u"]).await;
    shell.ok("topic delete t --yes");
    until_retry_routes(&["g_u", "h_u"]).await;
    shell.ok("group delete h --yes");
    until_retry_routes(&["g_u"]).await;
    running.stop().await;
    Ok(())
}
