//! The archive with stock Java clients and MinIO, and a store with an archive in brokers that do not know it.

use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::ids::QueueOffset;
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::grpc::client::{Client, ClientProcess, Fields, LONG_INVISIBLE_SECS};
use crate::grpc::deployment::eventually;
use crate::grpc::language::Language;
use crate::run::ClientProgram;
use crate::server::{Broker, Implementation, Server, free_ports, skip_with_java_peer};
use crate::support::archive::{EXPIRING_LOG, fill_file, newest_log_file, until_log_starts_at};
use crate::support::minio::Minio;
use crate::support::shell::Shell;
use crate::support::{TestClient, pull_command};
use crate::toolchain;

const CURRENT_PROGRAM: &str = env!("CARGO_BIN_EXE_mqcontainer");

/// The number of messages that `Archived.java` sends at a time.
const BATCH: i64 = 40;

/// One broker, whose store and ports outlast its processes, and a NameServer. The body of each message is its offset.
struct Site {
    namesrv: Server,
    broker: Broker,
    client: TestClient,
    runtime: Runtime,
    dir: TempDir,
}

impl Site {
    fn new() -> Site {
        let dir = tempfile::tempdir().unwrap();
        // Java must use the same file size as `EXPIRING_LOG`.
        let config = "mappedFileSizeCommitLog=1048576\nmaxMessageSize=524288";
        let runtime = Runtime::new().unwrap();
        Site {
            namesrv: Server::native(dir.path(), Vec::new(), None),
            broker: Broker::replica("broker-a", 0, config, dir.path()),
            client: runtime.block_on(async { TestClient::new() }),
            runtime,
            dir,
        }
    }

    /// Returns a new directory for the configuration and the logs of one process.
    fn process_dir(&self) -> PathBuf {
        tempfile::tempdir_in(self.dir.path()).unwrap().keep()
    }

    /// Starts the broker in `program`, with `EXPIRING_LOG` and the further configuration `tables`.
    fn start(&self, program: impl AsRef<Path>, tables: &str) -> Server {
        let dir = self.process_dir();
        let namesrv = &self.namesrv.namesrv;
        let http = free_ports(&[0]);
        let container = free_ports(&[-2, 0]);
        fs::write(dir.join("broker.conf"), self.broker.properties(namesrv)).unwrap();
        let toml = format!(
            "[container]\nlistenPort = {container}\nnamesrvAddr = \"{namesrv}\"\nbindAddress = \"127.0.0.1\"\n\
             [http]\nlisten = \"127.0.0.1:{http}\"\n[[broker]]\ninclude = \"broker.conf\"\n{EXPIRING_LOG}{tables}"
        );
        Server::container(program.as_ref(), &dir, &toml, http, (namesrv, vec![self.broker.clone()]))
    }

    /// Waits until all that was sent so far has left the commit log.
    fn expire_log(&self) {
        self.runtime.block_on(async {
            fill_file(&self.client, &self.broker.address()).await;
            until_log_starts_at(&self.broker.store, newest_log_file(&self.broker.store)).await;
        });
    }

    /// Sends messages, which must get these offsets, and waits until they can be read.
    #[track_caller]
    fn send(&self, topic: &str, offsets: Range<i64>) {
        let address = self.broker.address();
        for offset in offsets.clone() {
            let stored_at = self.runtime.block_on(self.client.send(&address, topic, &offset.to_string()));
            assert_eq!(stored_at.unwrap().0, offset, "{topic}");
        }
        eventually("the dispatch", || (self.offset(request::GET_MAX_OFFSET, topic) == offsets.end).then_some(()));
    }

    fn offset(&self, code: i32, topic: &str) -> i64 {
        self.runtime.block_on(self.client.offset(&self.broker.address(), code, topic)).unwrap().0
    }

    /// Asserts that the topic has exactly these messages.
    #[track_caller]
    fn assert_serves(&self, topic: &str, offsets: Range<i64>) {
        assert_eq!(self.offset(request::GET_MIN_OFFSET, topic)..self.offset(request::GET_MAX_OFFSET, topic), offsets);
        let address = self.broker.address();
        for offset in offsets {
            let bodies = self.runtime.block_on(self.client.pull(&address, topic, QueueOffset(offset))).unwrap();
            assert_eq!(bodies.first(), Some(&offset.to_string()), "{topic}");
        }
    }
}

/// `Archived.java` drives this test and checks the remoting client and mqadmin.
#[test]
fn slow_stock_clients_read_the_archive_and_wait_for_a_bucket_that_hangs() {
    if skip_with_java_peer() {
        return;
    }
    let Some(java) = toolchain::java() else { return };
    let Some(grpc_command) = Language::Java.command() else { return };
    let Some(minio) = Minio::start().unwrap() else { return };
    let site = Site::new();
    let grpc_port = free_ports(&[0]);
    let proxy = format!("[proxy]\ngrpcServerPort = {grpc_port}\nremotingListenPort = 0\n");
    let tables = proxy + &minio.toml() + "read_timeout = \"3s\"\n";
    let mut server = site.start(CURRENT_PROGRAM, &tables);
    let mut program = ClientProgram::java(java, &server, "Archived", &[]);
    let grpc = ClientProcess::start_in(site.dir.path(), Language::Java, grpc_command, format!("127.0.0.1:{grpc_port}"));

    program.await_step("expiry", &[&server]);
    site.expire_log();
    program.confirm_step();

    // mqadmin has reset this group to the time between the first two batches.
    program.await_step("gRPC consumer", &[&server]);
    let consumer = grpc.client("simple", "history", &[("group", "grpc"), ("tls", "false")]);
    receive_and_retry(&consumer, BATCH..2 * BATCH);
    program.confirm_step();

    program.await_step("outage", &[&server]);
    site.expire_log();
    minio.pause().unwrap();
    program.confirm_step();

    program.await_step("kill", &[&server]);
    assert_receives_nothing(&consumer);
    server.kill();
    let server = site.start(CURRENT_PROGRAM, &tables);
    program.confirm_step();

    program.await_step("end of outage", &[&server]);
    assert_receives_nothing(&consumer);
    minio.resume().unwrap();
    program.confirm_step();
    program.expect_pass(&[&server]);

    // The kill may have lost acknowledgements, so earlier messages can come again.
    let mut missing: BTreeSet<String> = (2 * BATCH..5 * BATCH).map(|offset| offset.to_string()).collect();
    eventually("the gRPC consumer has all messages", || {
        for message in try_receive(&consumer) {
            missing.remove(&message["body"]);
        }
        missing.is_empty().then_some(())
    });
}

/// Receives exactly the messages at `offsets`, and fails the first, which must then come again.
fn receive_and_retry(consumer: &Client<'_>, offsets: Range<i64>) {
    let expected: Vec<String> = offsets.map(|offset| offset.to_string()).collect();
    let received = consumer.receive(expected.len(), LONG_INVISIBLE_SECS);
    for field in ["body", "offset"] {
        assert_eq!(received.iter().map(|message| &message[field]).collect::<Vec<_>>(), expected, "{field}");
    }
    received[1..].iter().for_each(|message| consumer.ack(message));
    consumer.run("change", &[("id", &received[0]["id"]), ("invisible", "1")]);
    let retried = consumer.consume(1);
    assert_eq!([&retried[0]["body"], &retried[0]["attempt"]], [expected[0].as_str(), "2"]);
}

/// Makes one request. An error counts as an empty response, because an application would repeat the request.
fn try_receive(consumer: &Client<'_>) -> Vec<Fields> {
    let result = consumer.try_run("receive", &[("invisible", LONG_INVISIBLE_SECS)]);
    result.inspect_err(|error| println!("receive: {error}")).map_or(Vec::new(), |ok| ok.messages.try_iter().collect())
}

#[track_caller]
fn assert_receives_nothing(consumer: &Client<'_>) {
    let received = try_receive(consumer);
    assert!(received.is_empty(), "the consumer has skipped the unreadable messages: {received:?}");
}

/// With `RELEASE_0_1_0=/path/to/mqcontainer`, that release takes Java's place.
#[test]
fn slow_the_archive_and_purges_survive_a_broker_that_does_not_know_them() {
    if skip_with_java_peer() {
        return;
    }
    let Some(java) = toolchain::java() else { return };
    let site = Site::new();
    let shell = Shell::new(&site.namesrv.namesrv);
    let server = site.start(CURRENT_PROGRAM, "");
    eventually("the broker is registered", || (shell.run("topic list").code == 0).then_some(()));
    for topic in ["active", "idle", "purged"] {
        shell.ok(&format!("topic create {topic} --queues 1 --retention 30d"));
        site.send(topic, 0..10);
    }
    site.expire_log();
    site.send("active", 10..20);
    site.send("purged", 10..15);
    shell.ok("topic purge purged --yes");
    site.send("purged", 15..20);
    server.stop();
    assert!(site.broker.store.join("archive/data").is_dir());

    let older = match std::env::var_os("RELEASE_0_1_0") {
        Some(program) => site.start(program, ""),
        None => Server::single_broker(java, Implementation::Java, &site.process_dir(), &site.broker, &site.namesrv),
    };
    site.send("active", 20..21);
    site.send("idle", 10..11);
    site.assert_serves("active", 10..21);
    site.assert_serves("idle", 10..11);
    site.assert_serves("purged", 10..20);
    let address = site.broker.address();
    let archived = site.runtime.block_on(site.client.call_any_code(&address, pull_command("active", QueueOffset(0))));
    assert_eq!(archived.unwrap().code, response::PULL_OFFSET_MOVED);
    older.stop();

    let _server = site.start(CURRENT_PROGRAM, "");
    let assert_serves_history = || {
        site.assert_serves("active", 0..21);
        site.assert_serves("idle", 0..11);
        site.assert_serves("purged", 15..20);
    };
    assert_serves_history();
    // The older broker has kept the topics' retention, so its messages are archived too.
    site.expire_log();
    assert_serves_history();
}
