//! A group whose configuration has no key beyond its topology, so that it runs on the product's defaults. Only its files
//! are smaller. Each HA mode runs it under power failures, full disks and the damage of `damage/`.
//!
//! The check excuses nothing: a slow group receives every message that got SEND_OK, and no replica deletes one before the
//! group has committed it. `damage/` relies on a replica that keeps all its files, so the seeds alternate: with damage,
//! the group commits no progress, and without, a full disk deletes what it has consumed.

mod consumer;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::send::{SendRequest, SendResponse};
use mqcontainer_protocol::ids::{QueueId, QueueOffset};
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_store::{ReadMode, ReadRequest, View};

use crate::brokers::cluster::{Cluster, Coverage, Member, Mode, config_with_small_files};
use crate::brokers::damage::{self, DamagedGroup, Reference, Roles};
use crate::brokers::load::TOPIC;
use crate::disk::Crash;
use crate::runner;
use crate::support::rng::SeededRng;
use consumer::Group;

const SEEDS: u64 = 40;
/// The length of the fault phase. It spans several checks of the disk usage.
const FAULTS_MILLIS: i64 = 90_000;
/// The longest time for which a host stays down. It exceeds the timeouts after which a replica might be given up.
const OUTAGE_MILLIS_MAX: u64 = 60_000;
pub(super) const QUEUES: i32 = 2;

const SITUATIONS: [&str; 8] = [
    "power failures",
    "power failures of all hosts",
    "long outages",
    "disks nearly full",
    "disks without space",
    "damaged logs",
    "consumed messages deleted early",
    "backlogs at the end of the faults",
];

/// A message that got SEND_OK.
pub(super) struct Acknowledged {
    at: i64,
    queue: QueueId,
    offset: QueueOffset,
    pub(super) body: Bytes,
}

pub(super) type Ledger = Rc<RefCell<Vec<Acknowledged>>>;

/// Runs the selected seeds. `new_cluster` returns a cluster that has not started, and `topology` the keys of a member.
pub fn run_seeds<M: Mode>(new_cluster: impl Fn(u64) -> Cluster<M>, topology: impl Fn(&Cluster<M>, usize) -> String)
where
    Cluster<M>: DamagedGroup,
{
    let mut coverage = Coverage::default();
    let count = runner::run_seeds(SEEDS, |seed| {
        let mut cluster = with_defaults(new_cluster(seed), &topology);
        run(&mut cluster, SeededRng::new(seed ^ 0xDEFA_0175), seed % 2 == 0)?;
        coverage.add(&cluster.coverage);
        Ok(())
    });
    println!("{coverage:#?}");
    let missing = Vec::from_iter(SITUATIONS.iter().filter(|name| coverage.count(name) == 0));
    assert!(count < SEEDS || missing.is_empty(), "situations that never occurred: {missing:?}");
}

/// Replaces the configuration of each member with the keys that `topology` returns.
pub fn with_defaults<M: Mode>(mut cluster: Cluster<M>, topology: impl Fn(&Cluster<M>, usize) -> String) -> Cluster<M> {
    for member in 0..cluster.members.len() {
        let config = config_with_small_files(member, &topology(&cluster, member));
        cluster.members[member].config = Arc::new(config);
    }
    cluster
}

fn run<M: Mode>(cluster: &mut Cluster<M>, mut rng: SeededRng, injects_damage: bool) -> Result<(), String>
where
    Cluster<M>: DamagedGroup,
{
    let drawn_roles = Roles::choose(cluster.members.len(), &mut rng);
    let roles = cluster.reference.get_or_insert_with(|| Reference::new(drawn_roles)).roles;
    let ledger = Ledger::default();
    produce(cluster, Rc::clone(&ledger));
    let group = Group::start(cluster, !injects_damage);
    let has_caught_up = || ledger.borrow().iter().rev().all(|it| it.offset < group.borrow().next(it.queue));
    cluster.schedule(5_000, inject_faults);
    if injects_damage {
        damage::inject(cluster, roles, rng, FAULTS_MILLIS)?;
    } else {
        cluster.run_until(cluster.now + FAULTS_MILLIS);
    }
    cluster.coverage.record_times("backlogs at the end of the faults", (!has_caught_up()).into());
    let has_damage = cluster.reference.as_ref().is_some_and(Reference::has_damage);
    cluster.coverage.record_times("damaged logs", has_damage.into());

    cluster.members.iter().for_each(|member| member.disk.set_used_ratio(None));
    cluster.processes.iter_mut().for_each(|process| process.down_until = 0);
    cluster.end_faults();
    wait_with_operator(cluster, "a send succeeds", |_| has_send_after_faults(&ledger));
    if injects_damage {
        damage::repair(cluster, check_converged)?;
    }
    cluster.wait_until("the group has caught up", |_| has_caught_up());
    wait_with_operator(cluster, "the logs converge", |cluster| check_converged(cluster).is_ok());

    let (ledger, group) = (ledger.borrow(), group.borrow());
    cluster.coverage.record_times("messages checked", ledger.len() as u64);
    ledger.iter().try_for_each(|message| group.check_received(message))?;
    (0..cluster.members.len()).try_for_each(|member| {
        let view = cluster.store(member).view();
        let is_deleted =
            |it: &&Acknowledged| it.offset < view.queue_range(TOPIC, it.queue).min.min(group.committed(it.queue));
        let (deleted, kept): (Vec<_>, Vec<_>) = ledger.iter().partition(is_deleted);
        cluster.coverage.record_times("consumed messages deleted early", deleted.len() as u64);
        let outcome = kept.into_iter().try_for_each(|message| check_served(&view, message));
        outcome.map_err(|violation| format!("n{member} {violation}"))
    })
}

/// Returns the replicas that may take themselves for the master.
fn masters<M: Mode>(cluster: &Cluster<M>) -> Vec<usize> {
    let leads = |member: &usize| cluster.members[*member].running.as_ref().is_some_and(|it| it.log.accepts_followers);
    (0..cluster.members.len()).filter(leads).collect()
}

/// Waits until `condition` holds. A slave that was down while its master deleted consumed messages stops replicating, so
/// an operator does what its log advises.
fn wait_with_operator<M: Mode>(cluster: &mut Cluster<M>, description: &str, condition: impl Fn(&Cluster<M>) -> bool) {
    for _ in 0..cluster.members.len() {
        cluster.wait_until(description, |it| condition(it) || slave_behind_retention(it).is_some());
        let Some(slave) = slave_behind_retention(cluster) else { return };
        cluster.coverage.record("resyncs of a slave behind retention");
        cluster.resync(slave);
    }
    panic!("a resync does not help: {}", M::describe(cluster));
}

/// Returns a replica that reports a divergence, and whose log ends before that of a master starts. A static slave learns
/// this from a poll that is not simulated.
fn slave_behind_retention<M: Mode>(cluster: &Cluster<M>) -> Option<usize> {
    let log_range = |member: usize| cluster.store(member).view().log_range();
    let master_start = masters(cluster).into_iter().map(|master| log_range(master).0).max()?;
    let has_diverged = |member: usize| {
        let Member { config, running, .. } = &cluster.members[member];
        running.as_ref().is_some_and(|it| it.has_diverged() || !config.uses_elections() && log_range(member).1.0 > 0)
    };
    (0..cluster.members.len()).find(|member| has_diverged(*member) && log_range(*member).1 < master_start)
}

fn has_send_after_faults(ledger: &Ledger) -> bool {
    ledger.borrow().last().is_some_and(|last| last.at > FAULTS_MILLIS)
}

/// Sends to every master, until a send has succeeded after the faults.
fn produce<M: Mode>(cluster: &mut Cluster<M>, ledger: Ledger) {
    if has_send_after_faults(&ledger) {
        return;
    }
    for member in masters(cluster) {
        (0..=cluster.load_rng.below(3)).for_each(|_| send(cluster, member, Rc::clone(&ledger)));
    }
    let pause = cluster.load_rng.between(1, 300);
    cluster.schedule(pause, move |cluster| produce(cluster, ledger));
}

pub(super) fn send<M: Mode>(cluster: &mut Cluster<M>, master: usize, ledger: Ledger) {
    let (command, on_response) = new_send(cluster, ledger);
    cluster.request(master, command, move |cluster, reply| on_response(cluster.now, &reply));
}

/// Returns a send, and the function that enters it in the ledger, given the time and its response.
pub(super) fn new_send<M: Mode>(
    cluster: &mut Cluster<M>,
    ledger: Ledger,
) -> (Command, impl FnOnce(i64, &Command) + use<M>) {
    let max_padding = if cluster.load_rng.percent(10) { 2_000 } else { 200 };
    let body = Bytes::from(format!("{}:{}", cluster.next_id(), "x".repeat(cluster.load_rng.index(max_padding))));
    let mut command = Command { code: request::SEND_MESSAGE_V2, body: body.clone().into(), ..Command::default() };
    SendRequest {
        producer_group: "p",
        topic: TOPIC,
        default_topic: "TBW102",
        default_topic_queue_nums: QUEUES,
        queue_id: QueueId(cluster.load_rng.between(0, QUEUES.into()).try_into().unwrap()),
        properties: cluster.load_rng.percent(20).then_some("WAIT\u{1}false\u{2}"),
        ..SendRequest::default()
    }
    .encode_v2(&mut command.ext);
    (command, move |at: i64, reply: &Command| {
        if reply.code == response::SUCCESS {
            let SendResponse { queue_id: queue, queue_offset: offset, .. } = SendResponse::decode(&reply.ext).unwrap();
            ledger.borrow_mut().push(Acknowledged { at, queue, offset, body });
        }
    })
}

fn inject_faults<M: Mode>(cluster: &mut Cluster<M>) {
    if !cluster.is_fault_phase {
        return;
    }
    let member = cluster.fault_rng.index(cluster.members.len());
    match cluster.fault_rng.below(5) {
        0 | 1 => cut_power(cluster, Some(cluster.processes[member].host)),
        2 => {
            cluster.coverage.record("power failures of all hosts");
            cut_power(cluster, None);
        }
        _ => fill_disk(cluster, member),
    }
    let pause = cluster.fault_rng.between(100, 12_000);
    cluster.schedule(pause, inject_faults);
}

/// Cuts the power of one host, or of all.
fn cut_power<M: Mode>(cluster: &mut Cluster<M>, host: Option<usize>) {
    for process in 0..cluster.processes.len() {
        if host.is_some_and(|host| host != cluster.processes[process].host) {
            continue;
        }
        let is_long = cluster.fault_rng.percent(10);
        cluster.coverage.record_times("long outages", is_long.into());
        let outage = cluster.fault_rng.signed_below(if is_long { OUTAGE_MILLIS_MAX } else { 3_000 });
        cluster.processes[process].down_until = cluster.now + outage;
        cluster.crash(process, Crash::Power);
        cluster.start_after(process, outage);
    }
}

/// Lets another program fill the disk for a while: beyond the thresholds of retention, or to the last byte.
fn fill_disk<M: Mode>(cluster: &mut Cluster<M>, member: usize) {
    let disk = cluster.members[member].disk.clone();
    let ratio = [0.87, 0.95, 1.0][cluster.fault_rng.index(3)];
    disk.set_used_ratio(Some(ratio));
    if ratio == 1.0 && cluster.processes[member].is_up {
        cluster.coverage.record("disks without space");
        disk.limit_space(Some(cluster.fault_rng.index(4_000)));
    } else {
        cluster.coverage.record("disks nearly full");
    }
    let duration = cluster.fault_rng.between(1_000, 25_000);
    cluster.schedule(duration, move |_| {
        disk.set_used_ratio(None);
        disk.limit_space(None);
    });
}

pub(super) fn check_converged<M: Mode>(cluster: &Cluster<M>) -> Result<(), String> {
    let ends = |member| cluster.view(member).map(|view| (view.log_range().1, view.dispatched()));
    let end = ends(0).map(|(end, _)| (end, end));
    match end.is_some() && (0..cluster.members.len()).all(|member| ends(member) == end) {
        true => Ok(()),
        false => Err(format!("the logs do not converge: {}", M::describe(cluster))),
    }
}

pub(super) fn check_served(view: &View, message: &Acknowledged) -> Result<(), String> {
    let Acknowledged { at, queue, offset, body } = message;
    let request =
        ReadRequest { topic: TOPIC, queue: *queue, from: *offset, max_messages: 1, max_bytes: 1 << 20, filter: None };
    let read = view.read(&request, ReadMode::Blocking).map_err(|error| format!("cannot read: {error:?}"))?;
    let record = read.messages.first().and_then(|bytes| RecordView::parse(bytes, BodyCrc::Check).ok());
    match record.is_some_and(|record| record.queue_offset == *offset && record.body == *body) {
        true => Ok(()),
        false => Err(format!("has lost message {offset} of queue {queue}, acknowledged at {at}: {:?}", read.status)),
    }
}
