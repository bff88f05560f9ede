//! The archive of a real broker, in the store's directory and in MinIO.

mod bucket;
mod bucket_services;
mod earlier_releases;
mod failed_reads;
mod limits;
mod outages;
mod pop;
mod process;
mod reads;
mod replicas;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use mqcontainer_env::{Env, ObjectDirectory, ObjectStore, SystemDisk};
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::record::{BodyCrc, records};

use crate::support::archive::{EXPIRING_LOG, fill_file, metric, newest_log_file, until_log_starts_at};
use crate::support::faulty_disk::{Faults, FaultyDisk};
use crate::support::minio::Minio;
use crate::support::shell::Shell;
use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, free_port, pull_command, send_command, until,
};

/// A lone broker whose commit log files expire as soon as they are full.
struct Broker {
    running: TestContainer,
    address: String,
    client: TestClient,
    shell: Shell,
    faults: Arc<Faults>,
    port: u16,
}

/// A message as a consumer has received it.
#[derive(Clone, Debug, PartialEq)]
struct Message {
    offset: i64,
    position: i64,
    store_time: i64,
    body: String,
}

fn messages(response: &Command) -> Vec<Message> {
    let body = response.body.to_bytes();
    let parsed = records(&body, BodyCrc::Check).map(Result::unwrap).map(|record| Message {
        offset: record.queue_offset.0,
        position: record.physical_offset.0,
        store_time: record.store_timestamp.0,
        body: String::from_utf8_lossy(record.body).into_owned(),
    });
    parsed.collect()
}

impl Broker {
    /// `archive` is the `[archive]` table, or empty.
    async fn start(archive: &str) -> TestResult<Broker> {
        Broker::start_in(tempfile::tempdir()?, free_port(), archive).await
    }

    async fn start_in(dir: tempfile::TempDir, port: u16, archive: &str) -> TestResult<Broker> {
        let faults = Arc::new(Faults::default());
        let disk = Arc::new(FaultyDisk { dir: dir.path().join("a"), faults: Arc::clone(&faults) });
        let tables = format!("{}{EXPIRING_LOG}cleanFileForciblyEnable = true\n{archive}", broker_table("a", port));
        let running = TestContainer::start_in(dir, &tables, |env| Env { disk, ..env }).await?;
        let shell = Shell::new(&running.namesrv);
        until("the broker is registered", || async { shell.run("topic list").code == 0 }).await;
        Ok(Broker { running, address: format!("127.0.0.1:{port}"), client: TestClient::new(), shell, faults, port })
    }

    async fn restart(self, archive: &str) -> TestResult<Broker> {
        Broker::start_in(self.running.stop().await, self.port, archive).await
    }

    fn store(&self) -> PathBuf {
        self.running.file("a")
    }

    fn objects(&self, minio: Option<&Minio>) -> Arc<dyn ObjectStore> {
        match minio {
            Some(minio) => minio.objects("DefaultCluster/a").unwrap(),
            None => Arc::new(ObjectDirectory::new(Arc::new(SystemDisk), self.store().join("archive"))),
        }
    }

    async fn call(&self, code: i32, fields: &[(&str, &str)]) -> Command {
        let mut command = Command { code, ..Command::default() };
        fields.iter().for_each(|(name, value)| command.ext.set(name, value));
        self.client.call_any_code(&self.address, command).await.unwrap()
    }

    /// Sends messages of 1 KiB, whose bodies start with their numbers. Even numbers have the tag `even`.
    async fn send(&self, topic: &str, numbers: std::ops::Range<i64>) {
        for number in numbers {
            let tag = if number % 2 == 0 { "even" } else { "odd" };
            let properties = format!("TAGS\u{1}{tag}\u{2}KEYS\u{1}key{number}\u{2}number\u{1}{number}\u{2}");
            let command = send_command(topic, Some(&properties), format!("{number:<1024}").into());
            self.client.call(&self.address, command).await.unwrap();
        }
    }

    /// Closes the current commit log file, and returns the offset at which the next one starts.
    async fn close_file(&self) -> i64 {
        fill_file(&self.client, &self.address).await;
        newest_log_file(&self.store())
    }

    /// Waits until all that was sent so far has left the commit log.
    async fn expire_log(&self) {
        until_log_starts_at(&self.store(), self.close_file().await).await;
    }

    async fn pull(&self, topic: &str, from: i64, fields: &[(&str, &str)]) -> Command {
        let mut command = pull_command(topic, QueueOffset(from));
        fields.iter().for_each(|(name, value)| command.ext.set(name, value));
        self.client.call_any_code(&self.address, command).await.unwrap()
    }

    /// Pulls from the min offset to the end, with these changes to the request.
    async fn read_with(&self, topic: &str, fields: &[(&str, &str)]) -> Vec<Message> {
        let mut from = self.min_offset(topic).await;
        let mut found = Vec::new();
        loop {
            let response = self.pull(topic, from, fields).await;
            assert!([0, 19, 20].contains(&response.code), "{response:?}");
            found.extend(messages(&response));
            let next = response.ext.get("nextBeginOffset").unwrap().parse().unwrap();
            if std::mem::replace(&mut from, next) == next {
                return found;
            }
        }
    }

    async fn numbers(&self, topic: &str) -> Vec<i64> {
        numbers(&self.read_with(topic, &[]).await)
    }

    async fn min_offset(&self, topic: &str) -> i64 {
        self.client.offset(&self.address, request::GET_MIN_OFFSET, topic).await.unwrap().0
    }

    async fn until_min_offset(&self, topic: &str, offset: i64) {
        until(&format!("{topic} starts at {offset}"), || async { self.min_offset(topic).await == offset }).await;
    }

    async fn metric(&self, name: &str) -> Option<f64> {
        metric(&self.running.http_get("/metrics").await.unwrap().1, name)
    }

    async fn until_metric(&self, name: &str, is_wanted: impl Fn(f64) -> bool) {
        until(name, || async { self.metric(name).await.is_some_and(&is_wanted) }).await;
    }
}

fn numbers(messages: &[Message]) -> Vec<i64> {
    messages.iter().map(|message| message.body.trim().parse().unwrap()).collect()
}

fn range(numbers: std::ops::Range<i64>) -> Vec<i64> {
    numbers.collect()
}

/// Returns the sizes of the data objects and locators, by name.
fn data(objects: &dyn ObjectStore) -> BTreeMap<String, u64> {
    objects.list("data").unwrap().into_iter().map(|entry| (entry.name, entry.len)).collect()
}

/// Defines a test for each backend from a function that takes the bucket, if there is one.
macro_rules! with_both_backends {
    ($name:ident) => {
        mod $name {
            use crate::support::TestResult;
            use crate::support::minio::Minio;

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn directory() -> TestResult<()> {
                super::$name(None).await
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn bucket() -> TestResult<()> {
                let Some(minio) = Minio::start()? else { return Ok(()) };
                super::$name(Some(&minio)).await
            }
        }
    };
}
use with_both_backends;

/// Returns the `[archive]` table for a backend. Further keys may follow it.
fn table(minio: Option<&Minio>) -> String {
    minio.map_or("[archive]\n".to_owned(), |minio| minio.toml() + "read_timeout = \"60s\"\n")
}
