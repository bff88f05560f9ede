//! Brokers that share a small real file system, and the maximum size of a store in every HA mode.

use std::path::{Path, PathBuf};
use std::time::Duration;

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::QueueOffset;
use serde_json::Value;

use crate::disk;
use crate::site::{BROKER_NAMES, Site, writable_master};
use crate::support::archive::log_files;
use crate::support::namespaces::{run_isolated, run_script};
use crate::support::shell::Shell;
use crate::support::{TestClient, TestContainer, TestResult, broker_table, free_port, until};

const MIB: f64 = 1_048_576.0;
/// The index has few hash slots, because each key would otherwise take a page, which adds up on so small a disk.
const SETTINGS: &str = "maxMessageSize = \"128KiB\"\nmaxHashSlotNum = 1000\ncleanResourceInterval = 100\n\
    flushIntervalCommitLog = 50\n";

/// The sizes of a test. The disk holds 64 commit log files, and a file holds 10 messages.
struct Scale {
    disk: &'static str,
    log_file: &'static str,
    body_bytes: usize,
}

const LARGE: Scale = Scale { disk: "64m", log_file: "1MiB", body_bytes: 100_000 };
/// For archives, whose threads have a low priority and so get little time on a busy machine.
const SMALL: Scale = Scale { disk: "16m", log_file: "256KiB", body_bytes: 25_000 };

impl Scale {
    fn settings(&self) -> String {
        format!("mappedFileSizeCommitLog = \"{}\"\n{SETTINGS}", self.log_file)
    }
}

fn isolated(scenario: impl AsyncFnOnce() -> TestResult<()>) -> TestResult<()> {
    run_isolated(|| {
        run_script("ip link set lo up")?;
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?.block_on(scenario())
    })
}

/// A container whose brokers `b0`, `b1` and so on have forced cleaning enabled. `b0` is the busy one.
struct Host {
    running: TestContainer,
    brokers: Vec<String>,
    client: TestClient,
    body: String,
}

impl Host {
    /// Starts `count` brokers on one disk, after `prepare` has seen its directory.
    async fn start(count: usize, scale: Scale, prepare: impl FnOnce(&Path) -> TestResult<()>) -> TestResult<Host> {
        let dir = tempfile::tempdir()?;
        disk::mount(dir.path(), scale.disk)?;
        prepare(dir.path())?;
        let ports: Vec<u16> = (0..count).map(|_| free_port()).collect();
        let table = |(number, port): (usize, &u16)| {
            broker_table(&format!("b{number}"), *port) + &scale.settings() + "cleanFileForciblyEnable = true\n"
        };
        let tables = ports.iter().enumerate().map(table).collect::<String>();
        let running = TestContainer::start_in(dir, &tables, |env| env).await?;
        let brokers = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        Ok(Host { running, brokers, client: TestClient::new(), body: "x".repeat(scale.body_bytes) })
    }

    async fn send_large(&self, broker: usize, topic: &str) -> TestResult<QueueOffset> {
        self.client.send(&self.brokers[broker], topic, &self.body).await
    }

    async fn min_offset(&self, broker: usize, topic: &str) -> TestResult<i64> {
        Ok(self.client.offset(&self.brokers[broker], request::GET_MIN_OFFSET, topic).await?.0)
    }

    /// Returns a broker's value of the metric `mqcontainer_<name>`, or 0.
    async fn metric(&self, broker: usize, name: &str) -> f64 {
        let (_, scrape) = self.running.http_get("/metrics").await.unwrap();
        let is_wanted = |line: &&str| {
            line.starts_with(&format!("mqcontainer_{name}{{")) && line.contains(&format!("node_id=\"b{broker}\""))
        };
        scrape.lines().find(is_wanted).map_or(0.0, |line| line.rsplit(' ').next().unwrap().parse().unwrap())
    }

    fn shell(&self) -> Shell {
        Shell::new(&self.running.namesrv)
    }

    fn create_archived_topic(&self) {
        self.shell().ok(&format!("status --wait 60s --brokers {}", self.brokers.len()));
        self.shell().ok("topic create archived --queues 1 --retention 30d");
    }
}

/// Slows down a polling loop, which would otherwise starve the archive's threads.
async fn leave_time_to_the_archive() {
    tokio::time::sleep(Duration::from_millis(300)).await;
}

async fn update_config(client: &TestClient, broker: &str, properties: &'static str) -> TestResult<()> {
    let command = Command {
        code: request::UPDATE_BROKER_CONFIG,
        body: bytes::Bytes::from(properties).into(),
        ..Command::default()
    };
    client.call(broker, command).await.map(drop)
}

#[test]
fn slow_one_of_eight_brokers_fills_the_disk_and_the_others_pay_nothing() -> TestResult<()> {
    isolated(async || {
        let host = Host::start(8, LARGE, |_| Ok(())).await?;
        // Each quiet broker has more than two files, so it could delete some.
        let mut quiet_count = 25;
        for broker in (1..8).flat_map(|broker| [broker; 25]) {
            host.send_large(broker, "t").await?;
        }
        let mut send_to_quiet_brokers = async || {
            for broker in &host.brokers[1..] {
                host.client.send(broker, "t", "small").await.expect("a quiet broker must accept every send");
            }
            quiet_count += 1;
        };

        // The busy broker stores more than the disk holds, and deletes its own messages.
        for number in 0..750 {
            until("the busy broker accepts a send", || async { host.send_large(0, "t").await.is_ok() }).await;
            if number % 25 == 0 {
                send_to_quiet_brokers().await;
            }
        }
        assert!(host.min_offset(0, "t").await? > 0);

        // Without forced cleaning, it takes the disk above the level at which sends are refused.
        update_config(&host.client, &host.brokers[0], "cleanFileForciblyEnable=false").await?;
        until("every broker has seen the full disk", || async {
            while host.send_large(0, "t").await.is_ok() {}
            let mut all_have_seen = true;
            for broker in 0..8 {
                all_have_seen &= host.metric(broker, "disk_used_ratio").await > 0.9;
            }
            all_have_seen
        })
        .await;
        let refusal = host.send_large(0, "t").await.unwrap_err().to_string();
        assert!(refusal.contains("this broker uses more than its share"), "{refusal}");
        send_to_quiet_brokers().await;

        for broker in 1..8 {
            assert_eq!(host.min_offset(broker, "t").await?, 0);
            assert_eq!(host.client.pull_all(&host.brokers[broker], "t", quiet_count).await?.len(), quiet_count);
        }
        assert_use_and_share_are_shown(&host).await?;
        host.running.stop().await;
        Ok(())
    })
}

/// Checks the metrics, the page's API and `status` when `b0` has filled the disk.
async fn assert_use_and_share_are_shown(host: &Host) -> TestResult<()> {
    let is_share = |bytes: f64| (6.0 * MIB..=0.85 * 8.0 * MIB).contains(&bytes);
    let is_quiet_use = |bytes: f64| (2.3 * MIB..3.0 * MIB).contains(&bytes);
    assert!(host.metric(0, "store_used_bytes").await > 35.0 * MIB);
    assert!(is_quiet_use(host.metric(1, "store_used_bytes").await));
    assert!(is_share(host.metric(1, "store_share_bytes").await));
    let is_shown = |row: &Value| {
        row["store_used_bytes"].as_f64().is_some_and(is_quiet_use)
            && row["store_share_bytes"].as_f64().is_some_and(is_share)
    };

    until("the page shows the quiet broker", || async {
        let page: Value =
            serde_json::from_str(&host.running.http_get("/api/v1/brokers?q=b1").await.unwrap().1).unwrap();
        let row = &page["items"][0];
        is_shown(&row["metrics"])
            && row["health"] == "warning"
            && row["problem"].to_string().contains("within its share")
    })
    .await;

    let status: Value = serde_json::from_str(&host.shell().run("status --json").stdout)?;
    assert!(is_shown(&status["brokers"][1]), "{status}");
    let problems = status["problems"].as_array().unwrap();
    assert!(problems.len() == 1 && problems[0].to_string().contains("the disk of b0"), "{status}");
    let table = host.shell().run("status").stdout;
    assert!(table.contains("USED") && table.contains("SHARE"), "{table}");
    Ok(())
}

#[test]
fn an_archive_directory_counts_towards_the_share_of_its_broker() -> TestResult<()> {
    isolated(async || {
        let host = Host::start(2, SMALL, |_| Ok(())).await?;
        host.create_archived_topic();
        for _ in 0..100 {
            host.send_large(1, "t").await?;
        }
        // In the end, the busy broker's commit log is far smaller than its neighbor's.
        until("the archive has filled the disk", || async {
            while host.send_large(0, "archived").await.is_ok() {}
            leave_time_to_the_archive().await;
            host.metric(0, "archive_size_bytes").await > 10.5 * MIB && host.metric(1, "disk_used_ratio").await > 0.85
        })
        .await;
        assert!(host.metric(0, "store_used_bytes").await > 10.0 * MIB);
        assert_eq!([host.min_offset(0, "archived").await?, host.min_offset(1, "t").await?], [0, 0]);
        until("the quiet broker accepts a send", || async { host.send_large(1, "t").await.is_ok() }).await;
        host.running.stop().await;
        Ok(())
    })
}

#[test]
fn an_archive_leaves_the_rest_of_a_shared_archive_disk_to_its_neighbor() -> TestResult<()> {
    isolated(async || {
        let archives = tempfile::tempdir()?;
        disk::mount(archives.path(), "10m")?;
        let host = Host::start(2, SMALL, |stores| {
            for name in ["b0", "b1"] {
                std::fs::create_dir(archives.path().join(name))?;
                std::fs::create_dir(stores.join(name))?;
                std::os::unix::fs::symlink(archives.path().join(name), stores.join(name).join("archive"))?;
            }
            Ok(())
        })
        .await?;
        host.create_archived_topic();
        // A directory receives the messages of a file when that file expires.
        for broker in &host.brokers {
            update_config(&host.client, broker, "fileReservedTime=0\ndiskMaxUsedSpaceRatio=10").await?;
        }
        std::fs::write(host.running.file("above-ten-percent"), vec![1; 2 << 20])?;
        for _ in 0..420 {
            host.send_large(0, "archived").await?;
        }
        until("the busy broker's archive has stopped", || async {
            leave_time_to_the_archive().await;
            host.shell().run("status").stdout.contains("the archive's disk is nearly full")
        })
        .await;
        until("only the commit log's disk is shown", || async { host.metric(0, "store_used_bytes").await < 3.0 * MIB })
            .await;
        for _ in 0..12 {
            host.send_large(1, "archived").await?;
        }
        until("the quiet broker has archived a file", || async { host.metric(1, "archive_size_bytes").await > 0.0 })
            .await;
        host.running.stop().await;
        Ok(())
    })
}

/// Returns the stores of all replicas of a broker.
fn stores_of(site: &Site, name: &str) -> impl Iterator<Item = PathBuf> {
    let stores = (0..3).flat_map(|node| std::fs::read_dir(site.disk(node)).unwrap()).flatten();
    stores.filter(move |store| store.file_name().to_string_lossy().starts_with(name)).map(|store| store.path())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_replicas_keep_unread_messages_until_the_advised_command_skips_them() -> TestResult<()> {
    const ADVICE: &str = "group reset billing --topic t --to last";
    let mut site = Site::new()?;
    site.cluster.remove("defaults.cleanFileForciblyEnable");
    site.add_settings(&(LARGE.settings() + "limits.max_store_size = \"3MiB\"\n"), "");
    site.start();
    for line in ["topic create t --queues 1", "group create billing", "group reset billing --topic t --to first --yes"]
    {
        site.change(line);
    }
    let (client, body) = (site.client(), "x".repeat(LARGE.body_bytes));
    let send = async |name: &str| -> TestResult<QueueOffset> {
        let master = writable_master(&client, &site.namesrvs[0], name).await.ok_or("no master")?;
        client.send(&master, "t", &body).await
    };
    let has_first_file = |store: PathBuf| store.join("commitlog/00000000000000000000").exists();
    for name in BROKER_NAMES {
        until("the size stops sends", || async {
            loop {
                if let Err(error) = send(name).await {
                    return error.to_string().contains("limits.max_store_size");
                }
            }
        })
        .await;
    }
    let status = site.shell("status").stdout;
    assert_eq!(status.matches("the group billing has unread messages in t").count(), BROKER_NAMES.len(), "{status}");
    assert!(status.contains(ADVICE), "{status}");
    assert!(BROKER_NAMES.iter().flat_map(|name| stores_of(&site, name)).all(has_first_file));

    site.change(&format!("{ADVICE} --yes"));
    for name in BROKER_NAMES {
        until("all replicas have made space", || async { !stores_of(&site, name).any(has_first_file) }).await;
        until("sends resume", || async { send(name).await.is_ok() }).await;
    }
    site.await_health();
    Ok(())
}

/// The masters get a larger size than their replicas while they run, so the replicas must delete on their own.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_replicas_keep_to_their_size_and_stay_in_sync_in_every_ha_mode() -> TestResult<()> {
    let mut site = Site::new()?;
    site.add_settings(&(LARGE.settings() + "limits.max_store_size = \"3MiB\"\ncleanFileForciblyEnable = true\n"), "");
    site.start();
    site.change("topic create t --queues 1");
    let client = site.client();
    let body = "x".repeat(LARGE.body_bytes);
    for name in BROKER_NAMES {
        let change = async || -> Option<()> {
            let master = writable_master(&client, &site.namesrvs[0], name).await?;
            update_config(&client, &master, "limits.max_store_size=6MiB").await.ok()
        };
        until("the master has a larger size", || async { change().await.is_some() }).await;
        for _ in 0..90 {
            until("a send is accepted", || async {
                let Some(master) = writable_master(&client, &site.namesrvs[0], name).await else { return false };
                client.send(&master, "t", &body).await.is_ok()
            })
            .await;
        }
        until(&format!("the replicas of {name} have their sizes"), || async {
            let mut file_counts: Vec<usize> = stores_of(&site, name).map(|store| log_files(&store).len()).collect();
            file_counts.sort_unstable();
            let largest = file_counts.pop().unwrap();
            (5..=7).contains(&largest) && file_counts.iter().all(|count| (2..=4).contains(count))
        })
        .await;
    }
    site.await_health();
    Ok(())
}
