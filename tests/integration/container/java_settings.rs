//! Settings of a Java deployment that a container must honor or tolerate: an address server, a zone, and the keys that
//! select RocksDB.

use std::fs::OpenOptions;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueOffset;

use crate::support::shell::{Exited, Shell};
use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, free_port, pull_command, send_command, until,
};

/// An address server on loopback. It responds with an error while it has no list.
struct AddressServer {
    domain: String,
    list: Arc<Mutex<Option<String>>>,
    requests: Arc<AtomicUsize>,
}

impl AddressServer {
    fn start() -> TestResult<AddressServer> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let domain = listener.local_addr()?.to_string();
        let server = AddressServer { domain, list: Arc::default(), requests: Arc::default() };
        let list = Arc::clone(&server.list);
        let requests = Arc::clone(&server.requests);
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                let is_known_path = head.first().is_some_and(|line| line.starts_with("GET /rocketmq/nsaddr "));
                let response = match list.lock().unwrap().as_ref().filter(|_| is_known_path) {
                    Some(list) => format!("HTTP/1.0 200 OK\r\n\r\n{list}\n"),
                    None => "HTTP/1.0 503 Service Unavailable\r\n\r\n127.0.0.1:1".to_owned(),
                };
                requests.fetch_add(1, Ordering::Relaxed);
                let _write_result = stream.write_all(response.as_bytes());
            }
        });
        Ok(server)
    }

    /// Changes the list, and waits until the container has applied the response and asked again.
    async fn set_list(&self, list: Option<&str>) {
        *self.list.lock().unwrap() = list.map(str::to_owned);
        let before = self.requests.load(Ordering::Relaxed);
        until("the container asks again", || async { self.requests.load(Ordering::Relaxed) > before + 2 }).await;
    }
}

async fn until_registered(namesrv: &str) {
    let client = TestClient::new();
    let has_route = async || client.route(namesrv, "TBW102").await.is_ok_and(|masters| masters.len() == 1);
    until("the broker is registered", has_route).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn brokers_and_commands_follow_an_address_server() -> TestResult<()> {
    let first = TestContainer::start("").await?;
    let second = TestContainer::start("").await?;
    let server = AddressServer::start()?;
    let dir = tempfile::tempdir()?;
    let admin = free_port();
    let text = format!(
        "[container]\nlistenPort = {admin}\nbindAddress = '127.0.0.1'\nfetchNamesrvAddrByAddressServer = true\n\
         rmqAddressServerDomain = '{}'\nfetchNamesrvAddrInterval = 20\n[http]\nlisten = '127.0.0.1:0'\n\
         {}brokerIP1 = '127.0.0.1'\nmappedFileSizeCommitLog = '16MiB'\nstorePathRootDir = {:?}\n",
        server.domain,
        broker_table("a", free_port()),
        dir.path().join("a")
    );
    std::fs::write(dir.path().join("container.toml"), &text)?;
    let running = TestContainer::from_text(dir, &text, (admin, 0), |env| env).await?;
    let list_brokers = || Exited::run(Shell::new("").command("broker list").current_dir(running.dir.path()), b"");
    list_brokers().expect(2, "it responded with 503");

    server.set_list(Some(&first.namesrv)).await;
    until_registered(&first.namesrv).await;
    server.set_list(Some(&format!("{};{}", first.namesrv, second.namesrv))).await;
    until_registered(&second.namesrv).await;
    assert!(list_brokers().ok().contains("DefaultCluster"));
    let mut mqadmin = Shell::new("").command("mqadmin clusterList");
    mqadmin.env("JAVA_OPT", format!("-Drocketmq.namesrv.domain={}", server.domain));
    assert!(String::from_utf8(mqadmin.output()?.stdout)?.contains("DefaultCluster"));

    for unusable in [None, Some(""), Some("<html>")] {
        server.set_list(unusable).await;
        let (_, brokers) = running.http_get("/brokers").await?;
        assert!(brokers.contains(&first.namesrv) && brokers.contains(&second.namesrv), "{unusable:?}: {brokers}");
    }
    for container in [running, first, second] {
        container.stop().await;
    }
    Ok(())
}

#[apply(simulated_test!)]
async fn a_client_in_zone_mode_gets_the_brokers_of_its_zone() -> TestResult<()> {
    let table = |name: &str, zone: &str| format!("{}networks.zone = '{zone}'\n", broker_table(name, free_port()));
    let running = TestContainer::start(&(table("in-east", "east") + &table("in-west", "west"))).await?;
    let client = TestClient::new();
    let has_both = async || client.route(&running.namesrv, "TBW102").await.is_ok_and(|masters| masters.len() == 2);
    until("both brokers are registered", has_both).await;
    let mut query = Command { code: request::GET_ROUTEINFO_BY_TOPIC, ..Command::default() };
    for (name, value) in [("topic", "TBW102"), ("__ZONE_MODE", "true"), ("__ZONE_NAME", "east")] {
        query.ext.set_text(name, value);
    }
    let route = String::from_utf8(client.call(&running.namesrv, query).await?.body.to_bytes().to_vec())?;
    assert!(route.contains("in-east") && !route.contains("in-west"), "{route}");
    running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_store_that_began_with_the_keys_for_rocksdb_starts_again_with_them() -> TestResult<()> {
    let port = free_port();
    let broker = format!("127.0.0.1:{port}");
    let tables = broker_table("a", port)
        + "storeType = 'defaultRocksDB'\nconfigManagerVersion = 'v2'\nenableConsumeQueueExt = true\n";
    let running = TestContainer::start(&tables).await?;
    TestClient::new().send(&broker, "T", "kept").await?;
    let running = TestContainer::start_in(running.stop().await, &tables, |env| env).await?;
    assert_eq!(TestClient::new().pull(&broker, "T", QueueOffset(0)).await?, ["kept"]);
    running.stop().await;
    Ok(())
}

/// With `enableConsumeQueueExt`, Java replaces the last field of every entry with a position in an extension file.
#[apply(simulated_test!)]
async fn entries_that_point_into_extension_files_keep_their_tags_and_delays() -> TestResult<()> {
    let port = free_port();
    let broker = format!("127.0.0.1:{port}");
    let tables = broker_table("a", port) + "messageDelayLevel = '1s 2h'\n";
    let send = async |properties: &str, body: &'static str| {
        TestClient::new().call(&broker, send_command("T", Some(properties), body.into())).await
    };
    let running = TestContainer::start(&tables).await?;
    send("TAGS\x01wanted\x02", "tagged").await?;
    send("DELAY\x012\x02", "in two hours").await?;
    let dir = running.stop().await;
    for queue in ["T/0", "SCHEDULE_TOPIC_XXXX/1"] {
        let path = dir.path().join(format!("a/consumequeue/{queue}/{:020}", 0));
        OpenOptions::new().write(true).open(path)?.write_all_at(&i64::MIN.to_be_bytes(), 12)?;
    }

    let running = TestContainer::start_in(dir, &tables, |env| env).await?;
    let client = TestClient::new();
    let mut pull = pull_command("T", QueueOffset(0));
    pull.ext.set_text("subscription", "wanted");
    assert!(client.call(&broker, pull).await?.body.to_bytes().windows(6).any(|bytes| bytes == b"tagged"));
    send("DELAY\x011\x02", "in a second").await?;
    assert_eq!(client.pull_all(&broker, "T", 2).await?, ["tagged", "in a second"]);
    running.stop().await;
    Ok(())
}
