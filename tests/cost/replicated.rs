//! The messages and wake-ups of replicated groups, while they are idle and for each send. Three containers each have a
//! NameServer, a replica of every group and a third of the masters. In Controller mode, each also has a Controller.

use std::time::{Duration, Instant};

use futures_util::FutureExt;
use mqcontainer::BrokerStatus;
use mqcontainer_env::Tasks;
use mqcontainer_protocol::command::Serialization;
use mqcontainer_protocol::ids::BrokerId;

use super::segments::SentSegments;
use crate::support::simulation::Simulation;
use crate::support::{self, DEADLINE, TestContainer, TestResult, broker_table, free_port};
use crate::{RawClient, send_frame};

const HOSTS: usize = 3;
const GROUPS: usize = 9;
const OPEN_FILES: u64 = 4_096;
/// The time for the work that follows an election or a new topic, such as flushes and registrations.
const SETTLE_TIME: Duration = Duration::from_secs(16);
const IDLE_SECONDS: u32 = 10;
const SENDS_PER_GROUP: usize = 25;
const DURABLE_SENDS: usize = 200;
/// With this pause after each send, a group gets about 22 messages per second.
const LOW_RATE_PAUSE: Duration = Duration::from_millis(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Dledger,
    Controller,
}

/// The work of all three containers together.
#[derive(Clone, Copy, Debug)]
struct Work {
    /// TCP segments with data, including the client's requests and their responses.
    messages: f64,
    /// Polls of tasks.
    wake_ups: f64,
    /// Jobs of the I/O pool, each of which wakes a thread.
    io_jobs: f64,
}

struct Budgets {
    /// For one group and one second.
    idle: Work,
    /// For a send that immediately follows the previous one.
    send: Work,
    /// For a send that is followed by a pause, with the deferred and periodic work of that pause.
    low_rate_send: Work,
    /// Like `send`, with `SYNC_FLUSH`.
    durable_send: Work,
}

fn budgets(mode: Mode) -> Budgets {
    match mode {
        Mode::Dledger => Budgets {
            idle: Work { messages: 14.6, wake_ups: 50.0, io_jobs: 0.6 },
            send: Work { messages: 6.5, wake_ups: 14.0, io_jobs: 0.2 },
            low_rate_send: Work { messages: 7.0, wake_ups: 16.8, io_jobs: 0.4 },
            durable_send: Work { messages: 6.5, wake_ups: 21.0, io_jobs: 3.2 },
        },
        Mode::Controller => Budgets {
            idle: Work { messages: 10.6, wake_ups: 66.0, io_jobs: 0.45 },
            send: Work { messages: 6.5, wake_ups: 14.0, io_jobs: 0.2 },
            low_rate_send: Work { messages: 7.1, wake_ups: 18.2, io_jobs: 0.4 },
            durable_send: Work { messages: 6.5, wake_ups: 21.0, io_jobs: 3.2 },
        },
    }
}

/// The ports of all servers, by host.
struct Layout {
    mode: Mode,
    flush_disk_type: &'static str,
    namesrvs: [u16; HOSTS],
    controllers: [u16; HOSTS],
    groups: [[u16; HOSTS]; GROUPS],
}

impl Layout {
    fn new(mode: Mode) -> Layout {
        let ports = || [(); HOSTS].map(|()| free_port());
        Layout {
            mode,
            flush_disk_type: "ASYNC_FLUSH",
            namesrvs: ports(),
            controllers: ports(),
            groups: std::array::from_fn(|_| ports()),
        }
    }

    fn master_ports(&self) -> [u16; GROUPS] {
        std::array::from_fn(|group| self.groups[group][group % HOSTS])
    }

    fn replica_table(&self, group: usize, host: usize) -> String {
        let ports = self.groups[group];
        let master = group % HOSTS;
        let settings = match self.mode {
            Mode::Dledger => format!(
                "enableDLegerCommitLog = true\ndLegerPeers = '{}'\ndLegerSelfId = 'n{host}'\n\
                 preferredLeaderId = 'n{master}'\n",
                peers(ports.map(|port| port + 1))
            ),
            Mode::Controller => format!(
                "enableControllerMode = true\ncontrollerAddr = '{}'\nallAckInSyncStateSet = true\n\
                 totalReplicas = {HOSTS}\nbrokerElectionPriority = {}\n",
                addresses(self.controllers),
                u8::from(host != master)
            ),
        };
        broker_table(&format!("group-{group}"), ports[host])
            + &settings
            + &format!("flushDiskType = '{}'\n", self.flush_disk_type)
    }

    async fn start_host(&self, host: usize, simulation: &Simulation) -> TestResult<TestContainer> {
        let dir = tempfile::tempdir()?;
        let mut tables: String = (0..GROUPS).map(|group| self.replica_table(group, host)).collect();
        if self.mode == Mode::Controller {
            tables += &format!(
                "[controller]\ncontrollerDLegerPeers = '{}'\ncontrollerDLegerSelfId = 'n{host}'\n\
                 controllerStorePath = '{}'\nelection.rebalance_delay = '1s'\n",
                peers(self.controllers),
                dir.path().join("controller").display()
            );
        }
        let admin = free_port();
        let text = support::configuration(dir.path(), admin, self.namesrvs[host], &tables)
            .replace("[container]\n", &format!("[container]\nnamesrvAddr = '{}'\n", addresses(self.namesrvs)));
        TestContainer::from_text(dir, &text, (admin, self.namesrvs[host]), |env| simulation.adopt(env)).await
    }

    /// Returns whether a replica is in sync and has its planned role.
    fn is_in_place(&self, replica: &BrokerStatus, now: Duration) -> bool {
        let is_master = replica.id_for_clients() == BrokerId::MASTER;
        replica.is_ready(now)
            && is_master == self.master_ports().contains(&replica.address.port())
            && replica.controller_mode_status().is_none_or(|status| status.is_in_sync())
    }
}

fn addresses(ports: [u16; HOSTS]) -> String {
    ports.map(|port| format!("127.0.0.1:{port}")).join(";")
}

fn peers(ports: [u16; HOSTS]) -> String {
    Vec::from_iter(ports.iter().enumerate().map(|(host, port)| format!("n{host}-127.0.0.1:{port}"))).join(";")
}

/// Starts the containers, and waits until all replicas are in place.
fn start(layout: &Layout, simulation: &Simulation) -> TestResult<Vec<TestContainer>> {
    // Real brokers do not start at the same instant. If these did, their timers would coincide and share writes.
    simulation.has_slow_disk.set(true);
    let hosts = (0..HOSTS).map(|host| simulation.run(layout.start_host(host, simulation)));
    let hosts = hosts.collect::<TestResult<Vec<_>>>()?;
    loop {
        simulation.run_for(Duration::from_millis(500));
        let now = simulation.now();
        let mut replicas = hosts.iter().flat_map(|host| host.container.brokers());
        let Some(replica) = replicas.find(|replica| !layout.is_in_place(replica, now)) else { break };
        assert!(now < DEADLINE, "{} is not in place: {}", replica.display_name(), replica.detail(now));
    }
    simulation.has_slow_disk.set(false);
    Ok(hosts)
}

/// Returns the work during `scenario`, divided by `units`.
fn measure(simulation: &Simulation, units: usize, scenario: impl FnOnce()) -> TestResult<Work> {
    let segments = SentSegments::read()?;
    let polls = Tasks::polls_on_this_thread();
    let jobs = simulation.completed_jobs();
    scenario();
    let per_unit = |total: u64| total as f64 / units as f64;
    Ok(Work {
        messages: per_unit(SentSegments::read()?.since(&segments)),
        wake_ups: per_unit(Tasks::polls_on_this_thread() - polls),
        io_jobs: per_unit(simulation.completed_jobs() - jobs),
    })
}

/// Prints the work of a scenario, and describes it if it exceeds its budget.
fn check(mode: Mode, scenario: &str, work: Work, budget: Work) -> Option<String> {
    let line = format!("{mode:?}, {scenario}: {work:.2?}");
    println!("{line}");
    let is_over = work.messages > budget.messages || work.wake_ups > budget.wake_ups || work.io_jobs > budget.io_jobs;
    is_over.then(|| format!("{line}, budget {budget:?}"))
}

fn mode_over_budget(mode: Mode) -> TestResult<Vec<String>> {
    let simulation = Simulation::new()?;
    let layout = Layout::new(mode);
    let hosts = start(&layout, &simulation)?;
    let mut producers = layout.master_ports().map(|port| simulation.run(RawClient::connect(port)));
    let request = send_frame(Serialization::Json);
    let mut send_to_each_group = |messages: usize, pause: Duration| {
        for number in 0..messages * GROUPS {
            let producer = &mut producers[number % GROUPS];
            simulation.run(producer.round_trip(&request, 1));
            assert_eq!(producer.last_code(), 0, "{mode:?}: a send failed");
            simulation.run_for(pause);
        }
    };
    // The first message creates the topic.
    send_to_each_group(1, LOW_RATE_PAUSE);
    simulation.run_for(SETTLE_TIME);

    let idle_time = Duration::from_secs(IDLE_SECONDS.into());
    let idle = measure(&simulation, GROUPS * IDLE_SECONDS as usize, || simulation.run_for(idle_time))?;
    let sends = GROUPS * SENDS_PER_GROUP;
    let send = measure(&simulation, sends, || send_to_each_group(SENDS_PER_GROUP, Duration::ZERO))?;
    let low_rate_send = measure(&simulation, sends, || send_to_each_group(SENDS_PER_GROUP, LOW_RATE_PAUSE))?;
    // A graceful stop would only spend time on handovers.
    simulation.run(async { drop(hosts) });
    // A send needs an exchange with the client and one with each of the other replicas.
    for work in [&send, &low_rate_send] {
        assert!(work.messages >= 6.0, "{mode:?}: a replica is missing, or messages are not counted: {work:?}");
        assert!(work.wake_ups > 0.0, "{mode:?}: wake-ups are not counted");
    }
    assert!(low_rate_send.io_jobs > 0.0, "{mode:?}: I/O jobs are not counted");

    let budgets = budgets(mode);
    let results = [
        check(mode, "an idle group per second", idle, budgets.idle),
        check(mode, "a send", send, budgets.send),
        check(mode, "a send at a low rate", low_rate_send, budgets.low_rate_send),
    ];
    Ok(results.into_iter().flatten().collect())
}

/// Checks that a durable send takes one fsync on each replica, and that none of them waits for another.
fn durable_send_over_budget(mode: Mode) -> TestResult<Vec<String>> {
    let simulation = Simulation::new()?;
    let layout = Layout { flush_disk_type: "SYNC_FLUSH", ..Layout::new(mode) };
    let hosts = start(&layout, &simulation)?;
    let mut producer = simulation.run(RawClient::connect(layout.master_ports()[0]));
    let request = send_frame(Serialization::Json);
    let mut send = || {
        simulation.run(producer.round_trip(&request, 1));
        assert_eq!(producer.last_code(), 0, "{mode:?}: a send failed");
    };
    send();
    simulation.run_for(Duration::from_secs(1));
    let work = measure(&simulation, DURABLE_SENDS, || (0..DURABLE_SENDS).for_each(|_| send()))?;

    // The slow disk runs a job only when time advances.
    simulation.run_for(Duration::ZERO);
    simulation.has_slow_disk.set(true);
    simulation.run(async { assert!(producer.round_trip(&request, 1).now_or_never().is_none()) });
    let started_at = Instant::now();
    while simulation.waiting_jobs() < HOSTS {
        assert!(started_at.elapsed() < DEADLINE, "{mode:?}: the fsyncs do not overlap");
        simulation.run_for(Duration::ZERO);
    }
    simulation.run(async { drop(hosts) });
    Ok(Vec::from_iter(check(mode, "a durable send", work, budgets(mode).durable_send)))
}

/// Describes every scenario that exceeds its budget.
pub fn costs_over_budget() -> TestResult<Vec<String>> {
    if !SentSegments::are_available() {
        support::skip("the costs of replicated groups need `ss` from iproute2");
        return Ok(Vec::new());
    }
    if !support::has_open_files(OPEN_FILES) {
        return Ok(Vec::new());
    }
    Ok([
        mode_over_budget(Mode::Dledger)?,
        mode_over_budget(Mode::Controller)?,
        durable_send_over_budget(Mode::Dledger)?,
        durable_send_over_budget(Mode::Controller)?,
    ]
    .concat())
}
