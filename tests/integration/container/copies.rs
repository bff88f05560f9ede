//! A master that comes back with another disk than it had: its slave has the only copy, and keeps it.

use std::fs;
use std::path::Path;

use mqcontainer::protocol::codes::request;
use mqcontainer::protocol::ids::QueueOffset;

use crate::container::fleet::{commit, offset_of};
use crate::container::slaves::{slave_table, until_equal};
use crate::support::{Outcome, Peer, Running, broker_table, configuration, free_port, java_conf, until};

/// A master, which can be taken away, and its slave in the same container.
struct Pair {
    running: Running,
    peer: Peer,
    master: String,
    slave: String,
    /// The master's store.
    store: std::path::PathBuf,
}

impl Pair {
    async fn start() -> Outcome<Pair> {
        let (master, slave) = (free_port(), free_port());
        let folder = tempfile::tempdir()?;
        let tables = slave_table("a", 1, slave, folder.path()) + "slaveReadEnable = true\n";
        let running = Running::start_in(folder, &tables, |env| env).await?;
        let store = running.file("master");
        fs::write(running.file("a.conf"), java_conf("a", master, &store))?;
        let [master, slave] = [master, slave].map(|port| format!("127.0.0.1:{port}"));
        let pair = Pair { running, peer: Peer::new(), master, slave, store };
        pair.bring().await?;
        Ok(pair)
    }

    async fn bring(&self) -> Outcome<()> {
        let added = self.peer.add_broker(&self.running.admin, &self.running.file("a.conf")).await?;
        assert_eq!(added.code, 0, "{:?}", added.remark);
        Ok(())
    }

    async fn take(&self) -> Outcome<()> {
        let removed = self.peer.remove_broker(&self.running.admin, "a").await?;
        assert_eq!(removed.code, 0, "{:?}", removed.remark);
        self.peer.hang_up(&self.master);
        Ok(())
    }

    /// Messages with these numbers are stored by both.
    async fn fill(&self, numbers: std::ops::Range<usize>) -> Outcome<()> {
        let end = numbers.end;
        for number in numbers {
            self.peer.send(&self.master, "T", &number.to_string()).await?;
        }
        self.until_has(&self.slave, end).await;
        Ok(())
    }

    async fn until_has(&self, broker: &str, messages: usize) {
        let all: Vec<String> = (0..messages).map(|number| number.to_string()).collect();
        until("it has all messages", || async {
            self.peer.pull_all(broker, "T", messages).await.is_ok_and(|found| found == all)
        })
        .await;
    }

    /// Until /readyz has this status and says this.
    async fn until_ready(&self, status: u16, said: &str) {
        until("/readyz", || async {
            self.running.page("/readyz").await.is_ok_and(|(got, page)| got == status && page.contains(said))
        })
        .await;
    }
}

/// A master and its slave in containers of their own, each with a NameServer.
struct Apart {
    peer: Peer,
    /// The container of the master, which can be taken away.
    home: Option<Running>,
    away: Running,
    ports: (u16, u16),
    /// The master and the slave.
    brokers: [String; 2],
    text: String,
}

impl Apart {
    /// With these keys for both.
    async fn start(keys: &str) -> Outcome<Apart> {
        let (master, slave, ports, others) =
            (free_port(), free_port(), (free_port(), free_port()), (free_port(), free_port()));
        let names = format!("[container]\nnamesrvAddr = \"127.0.0.1:{};127.0.0.1:{}\"", ports.1, others.1);
        let text = |folder: &Path, (admin, namesrv), table: &str| {
            configuration(folder, admin, namesrv, &format!("{table}slaveReadEnable = true\n{keys}"))
                .replacen("[container]", &names, 1)
                .replacen("[namesrv]", "[namesrv]\nsupportActingMaster = true", 1)
        };
        let folder = tempfile::tempdir()?;
        let there = text(folder.path(), others, &slave_table("a", 1, slave, folder.path()));
        let away = Running::from_text(folder, &there, others, |env| env).await?;
        let folder = tempfile::tempdir()?;
        let text = text(folder.path(), ports, &broker_table("a", master));
        let home = Running::from_text(folder, &text, ports, |env| env).await?;
        let brokers = [master, slave].map(|port| format!("127.0.0.1:{port}"));
        let apart = Apart { peer: Peer::new(), home: Some(home), away, ports, brokers, text };
        until("both are ready", || async {
            let pages = (apart.home().page("/readyz").await, apart.away.page("/readyz").await);
            matches!(pages, (Ok((200, _)), Ok((200, _))))
        })
        .await;
        Ok(apart)
    }

    fn home(&self) -> &Running {
        self.home.as_ref().unwrap()
    }

    /// The master's container stops in order and comes back when its folder was changed.
    async fn restart(&mut self, change: impl AsyncFnOnce(&Apart, &Path) -> Outcome<()>) -> Outcome<()> {
        let folder = self.home.take().ok_or("it is not there")?.stop().await;
        self.peer.hang_up(&self.brokers[0]);
        change(self, folder.path()).await?;
        let home = Running::from_text(folder, &self.text, self.ports, |env| env).await?;
        home.container.settled().await;
        self.home = Some(home);
        Ok(())
    }

    async fn stop(mut self) {
        if let Some(home) = self.home.take() {
            home.stop().await;
        }
        self.away.stop().await;
    }
}

fn copy(from: &Path, to: &Path) -> Outcome<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        match entry.file_type()?.is_dir() {
            true => copy(&entry.path(), &to.join(entry.file_name()))?,
            false => drop(fs::copy(entry.path(), to.join(entry.file_name()))?),
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slave_keeps_everything_when_its_master_is_empty_until_somebody_says_which_copy_counts() -> Outcome<()> {
    let pair = Pair::start().await?;
    pair.fill(0..20).await?;
    commit(&pair.peer, &pair.master, "T", "g", 7).await?;
    let offset = || offset_of(&pair.peer, &pair.slave, request::QUERY_CONSUMER_OFFSET, "T", "g");
    until("the slave has the offset", || async { offset().await.is_ok_and(|offset| offset == Some(7)) }).await;
    pair.take().await?;
    fs::remove_dir_all(&pair.store)?;
    pair.bring().await?;
    pair.until_ready(503, "a_1 serving: stands apart").await;
    pair.until_ready(503, "broker 1 copies nothing of this master").await;
    let (_, page) = pair.running.page("/readyz").await?;
    assert_eq!(page.lines().filter(|line| line.contains("give-way")).count(), 2, "both name the way out: {page}");
    pair.peer.send(&pair.master, "other", "the new master goes on").await?;
    pair.until_has(&pair.slave, 20).await;
    assert_eq!(offset().await?, Some(7));

    // The slave's copy counts.
    pair.take().await?;
    fs::write(pair.store.join("give-way"), "")?;
    pair.bring().await?;
    pair.until_has(&pair.master, 20).await;
    pair.until_ready(200, "a_1 serving").await;
    assert!(!pair.store.join("give-way").exists());
    let aside: Vec<_> = fs::read_dir(pair.store.join("set-aside"))?.collect::<Result<_, _>>()?;
    assert!(aside.len() == 1 && aside[0].path().join("commitlog").is_dir(), "{aside:?}");
    pair.fill(20..25).await?;
    pair.running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_copies_that_were_both_told_to_give_way_say_how_to_get_one_back() -> Outcome<()> {
    let pair = Pair::start().await?;
    pair.fill(0..10).await?;
    let slave = pair.running.file("a-1");
    let conf = pair.running.file("a-1.conf");
    let port = pair.slave.trim_start_matches("127.0.0.1:").parse()?;
    let text = java_conf("a", port, &slave).replace("brokerId=0", "brokerId=1").replace("ASYNC_MASTER", "SLAVE");
    fs::write(&conf, text + "slaveReadEnable=true\n")?;
    pair.take().await?;
    pair.peer.remove_broker_id(&pair.running.admin, "a", 1).await?;
    for store in [&pair.store, &slave] {
        fs::write(store.join("give-way"), "")?;
    }
    assert_eq!(pair.peer.add_broker(&pair.running.admin, &conf).await?.code, 0);
    pair.bring().await?;
    pair.until_ready(503, "it has nothing to copy. If both were told to give way").await;

    // As it says.
    pair.peer.remove_broker_id(&pair.running.admin, "a", 1).await?;
    pair.peer.hang_up(&pair.slave);
    let aside = fs::read_dir(slave.join("set-aside"))?.next().ok_or("nothing was set aside")??.path();
    let (kept, root) = (pair.running.file("kept"), slave);
    fs::rename(aside, &kept)?;
    fs::remove_dir_all(&root)?;
    fs::rename(kept, root)?;
    assert_eq!(pair.peer.add_broker(&pair.running.admin, &conf).await?.code, 0);
    pair.until_has(&pair.master, 10).await;
    pair.until_ready(200, "a_1 serving").await;
    pair.fill(10..12).await?;
    pair.running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_that_lost_power_fetches_what_its_slave_has_more() -> Outcome<()> {
    let pair = Pair::start().await?;
    pair.fill(0..10).await?;
    pair.take().await?;
    let on_disk = pair.running.file("on-disk");
    copy(&pair.store, &on_disk)?;
    pair.bring().await?;
    pair.fill(10..20).await?;
    pair.take().await?;
    fs::remove_dir_all(&pair.store)?;
    fs::rename(&on_disk, &pair.store)?;
    fs::write(pair.store.join("abort"), "")?;
    pair.bring().await?;
    pair.until_has(&pair.master, 20).await;
    pair.fill(20..22).await?;
    let slave = pair.running.file("a-1");
    assert!(slave.is_dir() && !slave.join("set-aside").exists(), "nothing had to be given up");
    pair.running.stop().await;
    Ok(())
}

/// The slave's disk is the next to be replaced, as soon as the master says that it is ready.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_whose_disk_was_replaced_is_not_ready_while_its_slave_has_the_only_copy() -> Outcome<()> {
    let mut pair = Apart::start("").await?;
    for number in 0..5 {
        pair.peer.send(&pair.brokers[0], "T", &number.to_string()).await?;
    }
    until("the slave has the messages", || async {
        pair.peer.pull(&pair.brokers[1], "T", QueueOffset(0)).await.is_ok_and(|got| got.len() == 5)
    })
    .await;
    let elsewhere = tempfile::tempdir()?;
    let right = elsewhere.path().join("a");
    pair.restart(async |_, folder| Ok(fs::rename(folder.join("a"), &right)?)).await?;
    until("it says that its slave has another log", || async {
        let (status, page) = pair.home().page("/readyz").await.unwrap();
        assert_eq!(status, 503, "{page}");
        page.contains("broker 1 copies nothing of this master")
    })
    .await;
    pair.restart(async |_, folder| {
        fs::remove_dir_all(folder.join("a"))?;
        Ok(fs::rename(&right, folder.join("a"))?)
    })
    .await?;
    until("the slave follows again", || async {
        let pages = (pair.home().page("/readyz").await, pair.away.page("/readyz").await);
        matches!(pages, (Ok((200, _)), Ok((200, _))))
    })
    .await;
    pair.stop().await;
    Ok(())
}

/// The slave has acted for its master, whose own NameServer starts with it and knows nobody.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_that_stopped_in_order_takes_over_what_its_slave_has_done() -> Outcome<()> {
    let keys = "totalReplicas = 2\nenableSlaveActingMaster = true\ncompatibleWithOldNameSrv = false\n\
        brokerHeartbeatInterval = 200\nbrokerNotActiveTimeoutMillis = 5000\nsyncBrokerMemberGroupPeriod = 100\n";
    let mut pair = Apart::start(keys).await?;
    let [master, slave] = pair.brokers.clone();
    for number in 0..5 {
        pair.peer.send(&master, "T", &number.to_string()).await?;
    }
    commit(&pair.peer, &master, "T", "g", 1).await?;
    let slave_has = async |peer: &Peer, offset| {
        offset_of(peer, &slave, request::QUERY_CONSUMER_OFFSET, "T", "g").await.is_ok_and(|got| got == Some(offset))
    };
    until("the slave has the master's offset", || slave_has(&pair.peer, 1)).await;
    // The tables travel one by one, and an ASYNC_MASTER stops without waiting for them.
    until_equal(&pair.peer, &master, &slave).await;
    let own = format!("127.0.0.1:{}", pair.ports.1);
    let (both, rest) = pair.text.split_once("namesrvAddr = \"").ok_or("no NameServers")?;
    let (_, rest) = rest.split_once('"').ok_or("no NameServers")?;
    pair.text = format!("{both}namesrvAddr = \"{own}\"{rest}");
    pair.restart(async |pair, _| {
        // The master's last table may still be on its way.
        until("the slave has its own offset", || async {
            commit(&pair.peer, &slave, "T", "g", 4).await.unwrap();
            slave_has(&pair.peer, 4).await
        })
        .await;
        Ok(())
    })
    .await?;
    until("the master serves", || async { pair.home().page("/readyz").await.is_ok_and(|(status, _)| status == 200) })
        .await;
    let offset = offset_of(&pair.peer, &master, request::QUERY_CONSUMER_OFFSET, "T", "g").await?;
    assert_eq!(offset, Some(4));
    pair.stop().await;
    Ok(())
}
