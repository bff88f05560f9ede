//! What does the archive cost senders, how fast is it replayed, and how long does a broker with a large one take to start?

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::Instant;

use mqcontainer_env::ChildPriority;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use serde_json::json;

use crate::Result;
use crate::harness::cluster::{Cluster, Plan};
use crate::harness::connection::{Connection, request_with_fields, request_with_json, send_command};
use crate::harness::generator::{self, UNTIL_DONE};
use crate::harness::minio::Minio;
use crate::harness::process::{free_port, loopback};
use crate::harness::{Contender, Load, Pulls, Server, files, http_get, wait_for};
use crate::options::OtherServer;
use crate::results::{CPU, P50, P99, START_TIME, THROUGHPUT};
use crate::suite::{Column, Suite};

const BACKLOG_MESSAGES: u32 = 1_000_000;
const WIDE_MESSAGES: u32 = 200_000;
const WIDE_QUEUES: u32 = 100;
const FILE_MIB: u32 = 512;
const SEND_RATE: u32 = 2_000;
/// Each of these topics has its own retention, and so its own object for each commit log file.
const START_TOPICS: u32 = 99;
const START_FILES: u32 = 100;

/// Where the messages are when they are read.
#[derive(Clone, Copy, PartialEq)]
enum Place {
    Log,
    Directory,
    Bucket,
}

impl Contender for Place {
    fn name(&self) -> &str {
        match self {
            Place::Log => "Commit log",
            Place::Directory => "Archive directory",
            Place::Bucket => "MinIO",
        }
    }
}

pub fn run(suite: &Suite) -> Result {
    let mut places = vec![Place::Log, Place::Directory, Place::Bucket];
    places.retain(|place| *place != Place::Bucket || !suite.options.without.contains(&OtherServer::Minio));
    suite.measure_in_rounds(&places, |place, column| {
        let setup = Setup::start(suite, *place, suite.scaled(FILE_MIB))?;
        measure_archiving(suite, &setup, column)?;
        measure_replay(suite, &setup, column)
    });
    places[1..].iter().try_for_each(|place| measure_start(suite, *place))
}

struct Setup {
    place: Place,
    file_mib: u32,
    cluster: Cluster,
    http: String,
    minio: Option<Minio>,
}

impl Setup {
    fn start(suite: &Suite, place: Place, file_mib: u32) -> Result<Setup> {
        let minio = (place == Place::Bucket).then(Minio::start).transpose()?;
        let http = loopback(free_port()?);
        let hours: Vec<_> = (0..24).map(|hour| format!("{hour:02}")).collect();
        let plan = Plan {
            broker_conf: format!(
                "mappedFileSizeCommitLog={}\nmaxMessageSize=524288\ncleanResourceInterval=100\ndeleteWhen={}\n",
                file_mib << 20,
                hours.join(";")
            ),
            container_toml: format!(
                "[http]\nlisten = \"{http}\"\n{}",
                minio.as_ref().map(Minio::toml).unwrap_or_default()
            ),
            ..suite.plan(place.name())
        };
        Ok(Setup { place, file_mib, cluster: plan.start()?, http, minio })
    }

    /// Gives topics a long retention, and lets all full commit log files expire.
    fn archive(&self, topics: &[ArchivedTopic]) -> Result {
        let config = |topic: &ArchivedTopic| {
            let attributes = json!({ "+retention.ms": (i64::from(topic.days) * 86_400_000).to_string() });
            json!({ "topicName": topic.name, "readQueueNums": topic.queues, "writeQueueNums": topic.queues, "attributes": attributes })
        };
        let list = json!({ "topicConfigList": topics.iter().map(config).collect::<Vec<_>>() });
        let mut broker = self.cluster.connect(0)?;
        broker.call(&request_with_json(request::UPDATE_AND_CREATE_TOPIC_LIST, &list))?;
        broker.update_broker_config("fileReservedTime=0")
    }

    /// Fills the rest of the current commit log file.
    fn close_file(&self, broker: &mut Connection) -> Result {
        let filler = Command { body: vec![b'x'; 500_000].into(), ..send_command("filler", "TAGS", "filler") };
        // The second half of a message id is its commit log offset.
        let mut send = || -> Result<u64> {
            let response = broker.call(&filler)?;
            let id = response.ext.get("msgId").ok_or("the response has no message id")?;
            Ok(u64::from_str_radix(&id[id.len() - 16..], 16)? / (u64::from(self.file_mib) << 20))
        };
        let file = send()?;
        while send()? == file {}
        Ok(())
    }

    fn await_expiry(&self, closed_files: &[PathBuf]) -> Result {
        wait_for("the archiving of the commit log", || Ok(closed_files.iter().all(|file| !file.exists())))
    }

    /// Leaves out the current file, and the empty one that is created in advance.
    fn closed_files(&self) -> Result<Vec<PathBuf>> {
        let mut log = files::files_below(&self.cluster.store(0).join("commitlog"))?;
        log.retain(|file| std::fs::metadata(file).is_ok_and(|file| file.blocks() > 0));
        log.pop();
        Ok(log)
    }

    fn metric(&self, name: &str) -> Result<f64> {
        let prefix = format!("mqcontainer_archive_{name}{{");
        let scrape = http_get(&self.http, "/metrics")?;
        let line = scrape.lines().find(|line| line.starts_with(&prefix)).ok_or("the broker has no archive")?;
        Ok(line.rsplit(' ').next().unwrap_or_default().parse()?)
    }
}

struct ArchivedTopic {
    name: String,
    queues: u32,
    days: u32,
}

/// Measures sends while a backlog is archived as fast as possible, which is the worst case.
fn measure_archiving(suite: &Suite, setup: &Setup, column: &Column) -> Result {
    let cluster = &setup.cluster;
    let mode = generator::mode(Load::Saturated);
    let wide = suite.scaled(WIDE_MESSAGES);
    cluster
        .run_generator(&format!("send --topic wide --queues {WIDE_QUEUES} {mode} --messages {wide} {UNTIL_DONE}"))?;
    cluster.fill(suite.scaled(BACKLOG_MESSAGES))?;
    setup.close_file(&mut cluster.connect(0)?)?;
    let closed_files = setup.closed_files()?;
    // The writeback of the backlog must not count as a cost of the archive.
    closed_files.iter().try_for_each(|file| std::fs::File::open(file)?.sync_all())?;
    let sends = generator::send_arguments(Load::FixedRate(SEND_RATE), suite.options.seconds);
    cluster.run_generator(&generator::send_arguments(Load::FixedRate(SEND_RATE), 0.1))?;

    let workload = "2,000 sends/s while a backlog is archived";
    if setup.place == Place::Log {
        column.record_load(workload, &[P50, P99], &cluster.run_generator(&sends)?);
        return Ok(());
    }
    let topic = |name: &str, queues| ArchivedTopic { name: name.to_owned(), queues, days: 30 };
    let load = cluster.start_generator(&sends, ChildPriority::Inherited)?;
    let started_at = Instant::now();
    setup.archive(&[topic(&cluster.backlog_topic(), 8), topic("wide", WIDE_QUEUES)])?;
    setup.await_expiry(&closed_files)?;
    let seconds = started_at.elapsed().as_secs_f64();
    column.record_load(workload, &[P50, P99], &load.finish()?);
    column.record(workload, "archiving, s", seconds);
    column.record(workload, "archiving, MiB/s", setup.metric("written_bytes_total")? / f64::from(1 << 20) / seconds);
    Ok(())
}

fn measure_replay(suite: &Suite, setup: &Setup, column: &Column) -> Result {
    let cluster = &setup.cluster;
    cluster.brokers.await_idle()?;
    cluster.evict()?;
    match &setup.minio {
        Some(minio) => files::evict(&minio.bucket_dir())?,
        None if setup.place == Place::Directory => files::evict(&cluster.store(0).join("archive"))?,
        None => {}
    }
    let drained = cluster.drain(Pulls::Default)?;
    if drained.messages < f64::from(suite.scaled(BACKLOG_MESSAGES)) {
        return Err(format!("only {} messages were replayed", drained.messages).into());
    }
    column.record_load("Replay from disk", &[CPU, THROUGHPUT], &drained);
    if setup.place != Place::Log {
        let before = setup.metric("read_bytes_total")?;
        let delivered = read_first_queue(&mut cluster.connect(0)?, "wide")?;
        let fetched = setup.metric("read_bytes_total")? - before;
        column.record("One queue among 100", "bytes fetched per byte delivered", fetched / delivered);
    }
    Ok(())
}

/// Returns the size of the records.
fn read_first_queue(broker: &mut Connection, topic: &str) -> Result<f64> {
    let end = broker.max_offset(topic)?;
    let mut offset = 0;
    let mut bytes = 0;
    while offset < end {
        let queue =
            [("consumerGroup", "replay"), ("topic", topic), ("queueId", "0"), ("queueOffset", &offset.to_string())];
        let options = [("maxMsgNums", "32"), ("sysFlag", "4"), ("subscription", "*"), ("subVersion", "0")];
        let unused = [("commitOffset", "0"), ("suspendTimeoutMillis", "0")];
        let response =
            broker.call(&request_with_fields(request::PULL_MESSAGE, &[&queue[..], &options, &unused].concat()))?;
        offset = response.ext.get("nextBeginOffset").ok_or("the response has no next offset")?.parse()?;
        bytes += response.body.len();
    }
    Ok(bytes as f64)
}

fn measure_start(suite: &Suite, place: Place) -> Result {
    let setup = Setup::start(suite, place, 1)?;
    let topics: Vec<_> =
        (1..=START_TOPICS).map(|days| ArchivedTopic { name: format!("days-{days}"), queues: 1, days }).collect();
    setup.archive(&topics)?;
    let mut broker = setup.cluster.connect(0)?;
    for _ in 0..suite.scaled(START_FILES) {
        topics.iter().try_for_each(|topic| broker.call(&send_command(&topic.name, "TAGS", "old")).map(drop))?;
        setup.close_file(&mut broker)?;
    }
    // Each file also has a locator.
    let objects = f64::from((START_TOPICS + 1) * suite.scaled(START_FILES));
    wait_for("the objects", || Ok(setup.metric("objects")? >= objects))?;
    for _ in 0..suite.options.rounds {
        setup.cluster.brokers.stop()?;
        files::evict(&setup.cluster.store(0).join("archive/manifests"))?;
        setup.cluster.start_brokers()?;
        suite.column(place.name()).record("10,000 objects", START_TIME, setup.cluster.start_seconds.get());
    }
    Ok(())
}
