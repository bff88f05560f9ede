//! A seeded mix of rapid handovers, kills, NameServer restarts and DNS outages.
//!
//! Only a kill may fail a request. Acknowledged sends keep their order, and a message is stored twice only if it was
//! sent twice. `CRASH_SEED` repeats the choices of a run, and `FAULT_ROUNDS` sets how often each fault occurs.

use std::time::Duration;

use super::application::{Application, Settings};
use super::{BROKER, CONSUMER_GROUP, Group, REPLICAS, assert_no_failures, builder};
use crate::support::cluster::{Host, Mode};
use crate::support::name_service::{DnsCondition, NameService};
use crate::support::namespaces::run_isolated;
use crate::support::rng::SeededRng;
use crate::support::{TestResult, free_port};

const APPLICATIONS: usize = 4;
/// The host of the applications' NameServer. It has no replica.
const NAMESRV_HOST: &str = "d";
const OUTAGES: [DnsCondition; 3] =
    [DnsCondition::Failing, DnsCondition::Silent, DnsCondition::Slow(Duration::from_millis(1_200))];

#[derive(Clone, Copy, Debug)]
enum Fault {
    Handovers,
    /// The master moves while the NameServer is down.
    NameServerRestart,
    MasterKill,
    /// A former master dies while it relays.
    RelayKill,
}

struct Run {
    group: Group,
    dns: NameService,
    applications: Vec<Application>,
    rng: SeededRng,
}

impl Run {
    async fn start(mode: Mode) -> TestResult<Run> {
        let rng = SeededRng::from_environment();
        let dns = NameService::start()?;
        let mut cluster =
            builder(mode).hosts(REPLICAS + 1).host_names(&dns).settings("defaults.hosts = ['a', 'b', 'c']");
        if mode == Mode::Controller {
            cluster = cluster.settings("controller.hosts = ['a', 'b', 'c']");
        }
        let cluster = cluster.build();
        // A host without a broker rejects an HA mode in `[defaults]`.
        let ha_key = if mode == Mode::Controller { "enableControllerMode" } else { "enableDLegerCommitLog" };
        cluster.remove(&format!("defaults.{ha_key}"));
        cluster.edit(&format!("[[broker]]\nbrokerName = '{BROKER}'\nlistenPort = {}\n{ha_key} = true", free_port()));
        let group = Group::start(cluster, mode);
        group.cluster.shell().ok(&format!("group create {CONSUMER_GROUP}"));
        let master = group.address(group.master().await);
        let applications = Vec::from_iter((0..APPLICATIONS).map(|index| {
            let topic = format!("topic-{index}");
            group.cluster.shell().ok(&format!("topic create {topic} --queues 1"));
            let namesrv = group.cluster.host(NAMESRV_HOST).namesrv();
            let settings = Settings { topic, namesrv, dns: dns.clone(), reroutes_on_error: index % 2 == 0 };
            Application::start(settings, master.clone())
        }));
        Ok(Run { group, dns, applications, rng })
    }

    async fn inject(&mut self, fault: Fault) {
        let dns = if self.rng.percent(67) { OUTAGES[self.rng.index(OUTAGES.len())] } else { DnsCondition::Working };
        println!("{fault:?}, DNS: {dns:?}");
        self.dns.set_condition(dns);
        match fault {
            Fault::Handovers => {
                for _ in 0..self.rng.within(5..=8) {
                    self.hand_over().await;
                    tokio::time::sleep(Duration::from_millis(self.rng.below(60))).await;
                }
            }
            Fault::NameServerRestart => {
                self.group.cluster.host_mut(NAMESRV_HOST).kill();
                self.hand_over().await;
                self.restart_hosts();
            }
            Fault::MasterKill => self.kill(self.group.master().await).await,
            Fault::RelayKill => {
                let former_master = self.group.master().await;
                self.hand_over().await;
                self.require_no_errors().await;
                self.kill(former_master).await;
            }
        }
        self.require_no_errors().await;
    }

    async fn hand_over(&mut self) {
        let successor = (self.group.master().await + self.rng.within(1..=REPLICAS - 1)) % REPLICAS;
        self.group.hand_over_to(successor).await;
    }

    /// The survivors must serve while DNS is still down. The applications that keep their routes wait for the restart.
    async fn kill(&mut self, replica: usize) {
        self.group.cluster.hosts[..REPLICAS].iter().for_each(Host::await_ready);
        self.group.cluster.hosts[replica].kill();
        for application in self.applications.iter().filter(|it| it.settings.reroutes_on_error) {
            application.await_progress().await;
        }
        self.restart_hosts();
        for application in &self.applications {
            application.await_progress().await;
            application.take_failures();
        }
    }

    /// Ends a DNS outage too, because a new process knows no address.
    fn restart_hosts(&mut self) {
        self.dns.set_condition(DnsCondition::Working);
        self.group.cluster.start();
        self.group.cluster.await_ready(REPLICAS);
    }

    async fn require_no_errors(&self) {
        let mut failures = Vec::new();
        for application in &self.applications {
            application.await_progress().await;
            failures.extend(application.take_failures());
        }
        assert_no_failures(self.group.mode, &failures);
    }
}

fn check_mixed_faults(mode: Mode) -> TestResult<()> {
    let rounds = std::env::var("FAULT_ROUNDS").map_or(Ok(1), |rounds| rounds.parse())?;
    let mut faults = [Fault::Handovers, Fault::NameServerRestart, Fault::MasterKill, Fault::RelayKill].repeat(rounds);
    tokio::runtime::Runtime::new()?.block_on(async {
        let mut run = Run::start(mode).await?;
        run.require_no_errors().await;
        while !faults.is_empty() {
            let fault = faults.swap_remove(run.rng.index(faults.len()));
            run.inject(fault).await;
        }
        for application in run.applications {
            application.stop_and_check(&run.group).await?;
        }
        Ok(())
    })
}

#[test]
fn slow_in_controller_mode() -> TestResult<()> {
    run_isolated(|| check_mixed_faults(Mode::Controller))
}

#[test]
fn slow_in_dledger_mode() -> TestResult<()> {
    run_isolated(|| check_mixed_faults(Mode::Dledger))
}
