//! Network faults between a master and its slave under load, combined with kill -9 of either broker during the fault.
//!
//! ```text
//! NameServer, producers         master, SYNC_MASTER, inSyncReplicas=2            slave
//!       Host::TEST ------------------ MASTER ========== faulty link =========== SLAVE
//!
//! load -> fault -> (kill -9, start) -> heal -> SEND_OK resumes unaided -> next fault ... -> logs compared
//! ```
//!
//! The journal records every acknowledged message. A send is unconfirmed if it got FLUSH_SLAVE_TIMEOUT.
//!
//! A fault lasts until the producers have received a random number of responses. A blocked link also stays blocked
//! until both brokers have noticed it. Blocking closes no connection, so they notice it only through
//! `haHousekeepingInterval`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use mqcontainer_protocol::record::{BodyCrc, RecordError, RecordView};

use crate::cluster::pair::{Pair, PairHosts};
use crate::journal::Journal;
use crate::load::Load;
use crate::support::namespaces;
use crate::support::network::{Host, LinkCondition, Network};
use crate::support::rng::SeededRng;
use crate::support::{TestClient, TestResult, until};

/// Settings that make the brokers detect a silent replication connection quickly.
const SHORT_HA_TIMEOUTS: &str = "haSendHeartbeatInterval = 500\nhaHousekeepingInterval = 2000\n";

const MASTER: Host = Host(1);
const SLAVE: Host = Host(2);

#[derive(Clone, Copy, Debug)]
enum Fault {
    Partitioned,
    /// All packets from the master to the slave are dropped.
    MasterToSlaveBlocked,
    /// All packets from the slave to the master are dropped.
    SlaveToMasterBlocked,
    PacketLoss,
    PacketDelay,
}

/// The broker that is killed during a network fault.
#[derive(Clone, Copy, Debug)]
enum Victim {
    Neither,
    Master,
    Slave,
}

#[test]
fn sync_flush_keeps_what_both_acknowledged() -> TestResult<()> {
    namespaces::run_isolated(|| faults_under_load("SYNC_FLUSH"))
}

#[test]
fn slow_async_flush_keeps_what_both_acknowledged() -> TestResult<()> {
    namespaces::run_isolated(|| faults_under_load("ASYNC_FLUSH"))
}

fn faults_under_load(flush: &str) -> TestResult<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    runtime.block_on(async {
        let mut rng = SeededRng::from_environment();
        let network = Network::create(rng.next(), 2)?;
        let hosts = PairHosts {
            name_server: network.network_host(Host::TEST),
            master: network.network_host(MASTER),
            slave: network.network_host(SLAVE),
        };
        let pair = Pair::start(flush, hosts, SHORT_HA_TIMEOUTS).await?;
        let journal = Arc::new(Journal::default());
        let load = Some(Load::start(&pair.master.address, &journal, rng.next()));
        let mut scenario = Scenario { network, pair, journal, load, rng };
        for (fault, victim) in scenario.plan() {
            scenario.run_fault(fault, victim).await?;
        }
        scenario.finish().await
    })
}

struct Scenario {
    network: Network,
    pair: Pair,
    journal: Arc<Journal>,
    load: Option<Load>,
    rng: SeededRng,
}

impl Scenario {
    /// Returns each fault once, in random order, paired with a randomly assigned broker to kill, if any.
    fn plan(&mut self) -> Vec<(Fault, Victim)> {
        let mut faults = [
            Fault::Partitioned,
            Fault::MasterToSlaveBlocked,
            Fault::SlaveToMasterBlocked,
            Fault::PacketLoss,
            Fault::PacketDelay,
        ];
        let mut victims = [Victim::Neither, Victim::Master, Victim::Master, Victim::Slave, Victim::Slave];
        for last in (1..faults.len()).rev() {
            faults.swap(last, self.rng.within(0..=last));
            victims.swap(last, self.rng.within(0..=last));
        }
        faults.into_iter().zip(victims).collect()
    }

    async fn run_fault(&mut self, fault: Fault, victim: Victim) -> TestResult<()> {
        let target_count = self.journal.count() + self.rng.within(1..=200);
        self.journal.wait_for(target_count).await;
        let (to_slave, to_master) = self.link_conditions(fault);
        println!(
            "{fault:?}, killing {victim:?}: {} acknowledged, {} unconfirmed",
            self.journal.count(),
            self.journal.unconfirmed()
        );
        self.network.set_link(MASTER, SLAVE, to_slave);
        self.network.set_link(SLAVE, MASTER, to_master);
        let responses = self.rng.within(6..=30);
        self.wait_for_responses(responses).await;
        until("a packet is dropped or delayed", || async { self.network.has_affected_packets() }).await;
        if to_slave == LinkCondition::BLOCKED || to_master == LinkCondition::BLOCKED {
            let unconfirmed = self.journal.unconfirmed() + self.rng.within(1..=6);
            self.journal.wait_for_unconfirmed(unconfirmed).await;
            until("both brokers notice the blocked link", || async {
                self.ha_connection_state().await == Some((false, false))
            })
            .await;
        }
        self.kill_and_restart(victim).await?;
        let responses = self.rng.within(1..=20);
        self.wait_for_responses(responses).await;
        println!("  healing: {} acknowledged, {} unconfirmed", self.journal.count(), self.journal.unconfirmed());
        let affected_packets = self.network.heal();
        assert!(affected_packets > 0, "{fault:?} did not drop or delay any packet");
        let healed_at = Instant::now();
        until("the slave replicates again", || async { self.ha_connection_state().await == Some((true, true)) }).await;
        self.journal.wait_for(self.journal.count() + 1).await;
        println!(
            "  {affected_packets} packets dropped or delayed, SEND_OK {} ms after healing",
            healed_at.elapsed().as_millis()
        );
        Ok(())
    }

    /// Returns the conditions of the master-to-slave link and the slave-to-master link.
    fn link_conditions(&mut self, fault: Fault) -> (LinkCondition, LinkCondition) {
        let healthy = LinkCondition::default();
        match fault {
            Fault::Partitioned => (LinkCondition::BLOCKED, LinkCondition::BLOCKED),
            Fault::MasterToSlaveBlocked => (LinkCondition::BLOCKED, healthy),
            Fault::SlaveToMasterBlocked => (healthy, LinkCondition::BLOCKED),
            Fault::PacketLoss => {
                let condition = LinkCondition { loss_percent: self.rng.within(20..=40), ..healthy };
                (condition, condition)
            }
            Fault::PacketDelay => {
                let condition = LinkCondition { delay_millis: (20, self.rng.within(40..=80)), ..healthy };
                (condition, condition)
            }
        }
    }

    /// Returns whether the master and the slave each report a replication connection, or `None` if a query fails.
    async fn ha_connection_state(&self) -> Option<(bool, bool)> {
        let client = TestClient::new();
        let master = client.ha_status(&self.pair.master.address[0]).await.ok()?;
        let slave = client.ha_status(&self.pair.slave.address[0]).await.ok()?;
        Some((!master.ha_connection_info.is_empty(), slave.ha_client_runtime_info.activated))
    }

    /// Waits for `more` additional send responses, whether acknowledged or unconfirmed.
    async fn wait_for_responses(&self, more: usize) {
        let responses = || self.journal.count() + self.journal.unconfirmed();
        let wanted = responses() + more;
        until("the producers receive responses", || async { responses() >= wanted }).await;
    }

    /// Kills the victim with SIGKILL and restarts it while the network fault is still active.
    async fn kill_and_restart(&mut self, victim: Victim) -> TestResult<()> {
        match victim {
            Victim::Neither => {}
            Victim::Slave => {
                self.pair.slave.kill()?;
                let unconfirmed = self.journal.unconfirmed() + self.rng.within(1..=6);
                self.journal.wait_for_unconfirmed(unconfirmed).await;
                self.pair.slave.start()?;
            }
            Victim::Master => {
                self.kill_master().await?;
                self.pair.start_master().await?;
                self.load = Some(Load::start(&self.pair.master.address, &self.journal, self.rng.next()));
            }
        }
        Ok(())
    }

    /// Kills the master and verifies that every acknowledged message can immediately be read from the slave.
    async fn kill_master(&mut self) -> TestResult<()> {
        self.pair.master.kill()?;
        if let Some(load) = self.load.take() {
            load.join().await;
        }
        self.journal.check(&self.pair.slave.address).await?;
        Ok(())
    }

    async fn finish(mut self) -> TestResult<()> {
        self.kill_master().await?;
        self.pair.start_master().await?;
        let acknowledged = self.journal.check(&self.pair.master.address).await?;
        assert!(acknowledged >= 5, "at least one message must be acknowledged before each fault");
        self.pair.wait_for_equal_logs().await;
        self.journal.check(&self.pair.slave.address).await?;
        for member in [&self.pair.master, &self.pair.slave] {
            check_log(&member.log_files()?, &self.journal);
        }
        self.pair.stop()
    }
}

/// Asserts that the commit log holds every acknowledged message and no duplicates. It scans the files, because pulls
/// would miss a duplicate that no consume queue points to.
fn check_log(files: &[Vec<u8>], journal: &Journal) {
    let mut copies: BTreeMap<&[u8], usize> = BTreeMap::new();
    for file in files {
        let mut rest = &file[..];
        loop {
            match RecordView::parse(rest, BodyCrc::Check) {
                Ok(record) => {
                    *copies.entry(record.body).or_default() += 1;
                    rest = &rest[record.bytes.len()..];
                }
                // This is the padding at the end of a full file, or unwritten space.
                Err(RecordError::Blank { .. } | RecordError::BadMagic { magic: 0 } | RecordError::NeedMore { .. }) => {
                    break;
                }
                Err(error) => panic!("the commit log contains an invalid record: {error}"),
            }
        }
    }
    assert!(copies.values().all(|copies| *copies == 1), "the commit log contains duplicate messages");
    for body in journal.bodies() {
        assert_eq!(
            copies.get(&body[..]),
            Some(&1),
            "{}: acknowledged, but not in the commit log",
            String::from_utf8_lossy(&body)
        );
    }
}
