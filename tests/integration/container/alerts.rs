//! The rules of examples/prometheus/alerts.yml: each trouble makes its rule hold, and the rule holds until it is over.

use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use mqcontainer::env::Env;
use mqcontainer::protocol::codes::request;
use mqcontainer::protocol::command::Command;

use crate::container::faulty::{Faults, FaultyDisk};
use crate::container::rules::History;
use crate::container::slaves::slave_table;
use crate::support::{DEADLINE, Outcome, Peer, Running, broker_table, free_port, java_conf};

/// What a Prometheus knows of one container.
struct Watch<'a> {
    running: &'a Running,
    history: History,
}

impl<'a> Watch<'a> {
    fn new(running: &'a Running) -> Watch<'a> {
        Watch { running, history: History::default() }
    }

    /// Scrapes until the rule holds, or no longer does, for a series with this in its labels.
    async fn until(&mut self, alert: &str, holds: bool, label: &str) -> Outcome<()> {
        let waiting = async {
            loop {
                self.history.scraped(self.running.page("/metrics").await.ok().map(|(_, page)| page));
                if self.history.alerts(alert).iter().any(|labels| labels.contains(label)) == holds {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let late = || format!("{alert} of {label} does not become {holds}");
        tokio::time::timeout(DEADLINE, waiting).await.map_err(|_| late().into())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn brokers_that_are_down_gone_or_not_copied() -> Outcome<()> {
    let (a, b, slave) = (free_port(), free_port(), free_port());
    let taken = TcpListener::bind(("127.0.0.1", b))?;
    let folder = tempfile::tempdir()?;
    let tables = broker_table("a", a)
        + "totalReplicas = 2\n"
        + &slave_table("a", 1, slave, folder.path())
        + &broker_table("b", b);
    let running = Running::start_in(folder, &tables, |env| env).await?;
    let (peer, mut watch) = (Peer::new(), Watch::new(&running));
    watch.until("BrokerDown", true, "node_id=\"b\"").await?;
    watch.until("BrokerDown", false, "node_id=\"a\"").await?;
    let (_, page) = running.page("/metrics").await?;
    let mut writable = page.lines().filter(|line| line.starts_with("mqcontainer_broker_writable{"));
    assert!(writable.any(|line| line.contains("node_id=\"b\"") && line.ends_with(" 0")), "{page}");
    drop(taken);
    watch.until("BrokerDown", false, "node_id=\"b\"").await?;

    watch.until("ReplicaBehind", false, "node_id=\"a\"").await?;
    assert_eq!(peer.remove_broker_id(&running.admin, "a", 1).await?.code, 0);
    watch.until("ReplicaBehind", true, "node_id=\"a\"").await?;
    watch.until("BrokerGone", true, "broker_id=\"1\"").await?;
    let conf = running.file("slave.conf");
    let text = java_conf("a", slave, &running.file("a-1")).replace("brokerId=0", "brokerId=1");
    std::fs::write(&conf, text.replace("ASYNC_MASTER", "SLAVE"))?;
    let added = peer.add_broker(&running.admin, &conf).await?;
    assert_eq!(added.code, 0, "{:?}", added.remark);
    watch.until("BrokerGone", false, "broker_id=\"1\"").await?;
    watch.until("ReplicaBehind", false, "node_id=\"a\"").await?;

    let mut history = watch.history;
    assert!(history.alerts("ContainerGone").is_empty());
    let http = running.container.http_address().ok_or("there is no [http]")?;
    running.stop().await;
    history.scraped(crate::support::get(http, "/metrics").await.ok().map(|(_, page)| page));
    assert_eq!(history.alerts("ContainerGone").len(), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_refused_sends_and_consumers_that_do_not_come() -> Outcome<()> {
    let (port, folder, faults) = (free_port(), tempfile::tempdir()?, Arc::new(Faults::default()));
    let disk = FaultyDisk { folder: folder.path().join("a"), faults: Arc::clone(&faults) };
    let running =
        Running::start_in(folder, &broker_table("a", port), |env| Env { disk: Arc::new(disk), ..env }).await?;
    let (peer, broker, mut watch) = (Peer::new(), format!("127.0.0.1:{port}"), Watch::new(&running));
    for number in 0..=1_000 {
        peer.send(&broker, "T", &number.to_string()).await?;
    }
    let commit = |offset: &'static str| {
        let mut command = Command { code: request::UPDATE_CONSUMER_OFFSET, ..Command::default() };
        for (key, value) in [("consumerGroup", "g"), ("topic", "T"), ("queueId", "0"), ("commitOffset", offset)] {
            command.ext.set(key, value);
        }
        peer.call(&broker, command)
    };
    commit("0").await?;
    watch.until("LagGrowing", true, "consumer_group=\"g\"").await?;
    commit("1000").await?;
    watch.until("LagGrowing", false, "consumer_group=\"g\"").await?;

    watch.until("DiskNearlyFull", false, "node_id=\"a\"").await?;
    watch.until("SendsFailing", false, "node_id=\"a\"").await?;
    faults.is_full.store(true, Ordering::SeqCst);
    watch.until("DiskNearlyFull", true, "node_id=\"a\"").await?;
    watch.until("BrokerDown", true, "node_id=\"a\"").await?;
    assert!(peer.send(&broker, "T", "no room").await.is_err());
    watch.until("SendsFailing", true, "reason=\"not_available\"").await?;
    faults.is_full.store(false, Ordering::SeqCst);
    watch.until("DiskNearlyFull", false, "node_id=\"a\"").await?;
    watch.until("BrokerDown", false, "node_id=\"a\"").await?;
    peer.send(&broker, "T", "room again").await?;
    watch.history.pass_minutes(10);
    watch.until("SendsFailing", false, "node_id=\"a\"").await?;
    running.stop().await;
    Ok(())
}
