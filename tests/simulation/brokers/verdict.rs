//! Checks that the verdict of `status` agrees with a real send and a real read, once a fault has settled.
//!
//! The product's rules judge what the members that respond report. The seeds here have faults of brokers, and `routed/`
//! has those of the caller's links and of the NameServers' links.

use std::collections::BTreeSet;
use std::rc::Rc;

use mqcontainer_admin::internal::impact_of_replicas;
use mqcontainer_admin::{Broker, RuntimeInfo};
use mqcontainer_broker::handlers::pull::pull_response;
use mqcontainer_protocol::body::route::BrokerMemberGroupBody;
use mqcontainer_protocol::body::stats::KvTable;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::namesrv::BrokerMemberGroupRequest;
use mqcontainer_protocol::headers::pull::PullRequest;
use mqcontainer_protocol::headers::send::SendRequest;
use mqcontainer_protocol::ids::BrokerId;
use mqcontainer_protocol::{json, sys_flag};
use mqcontainer_remoting::lookup::merge_replicas;
use mqcontainer_store::{GetStatus, ReadMode, ReadRequest, View};

use super::cluster::{Cluster, Conditions, Mode, ResponseSlot, Role, address};
use super::load::TOPIC;
use super::turn_effects::TurnEffects;
use crate::disk::Crash;
use crate::runner;

/// When the verdict is checked after a fault: once sends have timed out, and once silent links have been closed too.
const CHECK_MILLIS: [i64; 2] = [12_000, 45_000];
const FAULT_MILLIS: i64 = 600_000;
const SEND_INTERVAL_MILLIS: i64 = 500;
/// It exceeds every time limit that a broker sets for a send.
const RESPONSE_MILLIS: i64 = 6_000;

pub const AVAILABLE: &str = "Clients can send and receive";

/// Where `status`, the send and the read come from.
#[derive(Clone, Copy)]
pub enum Caller {
    /// It reaches every member, whatever lies between them, and takes the master with the highest term.
    Everywhere,
    /// This process, which asks the NameServers, and uses the network.
    Client(usize),
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    Killed,
    PoweredOff,
    Frozen,
    Isolated,
    Deaf,
    Mute,
    HungDisk,
    FullDisk,
}

/// The first seeds, which run by default, get the faults that close no connection.
const FAULTS: [Fault; 8] = [
    Fault::Frozen,
    Fault::HungDisk,
    Fault::Isolated,
    Fault::Mute,
    Fault::Killed,
    Fault::PoweredOff,
    Fault::Deaf,
    Fault::FullDisk,
];
const VICTIMS: [Victims; 3] = [Victims::AllSlaves, Victims::Master, Victims::OneSlave];
/// The two lengths have no common divisor, so 24 seeds cover every combination.
const SEEDS: u64 = 24;

#[derive(Clone, Copy, Debug)]
enum Victims {
    Master,
    OneSlave,
    AllSlaves,
}

/// Runs one fault for each seed. `new_cluster` returns one group that has not started.
pub fn run_seeds<M: Mode>(new_cluster: impl Fn(u64) -> Cluster<M>) {
    let mut summaries = BTreeSet::new();
    let count = runner::run_seeds(SEEDS, |seed| {
        let index = usize::try_from(seed).unwrap();
        let (fault, victims) = (FAULTS[index % FAULTS.len()], VICTIMS[index % VICTIMS.len()]);
        let checked = run(new_cluster(seed), fault, victims);
        summaries.extend(checked.map_err(|violation| format!("{fault:?} {victims:?}: {violation}"))?);
        Ok(())
    });
    assert!(count < SEEDS || summaries.len() > 1, "no fault has affected the clients");
}

/// Returns the verdicts that were checked.
fn run<M: Mode>(mut cluster: Cluster<M>, fault: Fault, victims: Victims) -> Result<Vec<String>, String> {
    (cluster.conditions, cluster.answers_reads) = (Conditions::CALM, true);
    produce(&mut cluster);
    cluster.advance(30_000);
    let before = check(&mut cluster, Caller::Everywhere)?;
    if before.as_deref() != Some(AVAILABLE) {
        return Err(format!("the verdict before the fault is {before:?}"));
    }
    let master = registered_master(&cluster).ok_or("there is no master")?;
    let slaves = (0..cluster.members.len()).filter(|member| *member != master);
    let members = match victims {
        Victims::Master => vec![master],
        Victims::OneSlave => slaves.take(1).collect(),
        Victims::AllSlaves => slaves.collect(),
    };
    members.into_iter().for_each(|member| inject(&mut cluster, fault, member));
    let (began_at, mut checked) = (cluster.now, Vec::from_iter(before));
    for millis in CHECK_MILLIS {
        cluster.run_until(began_at + millis);
        let outcome = check(&mut cluster, Caller::Everywhere);
        checked.extend(outcome.map_err(|violation| format!("after {millis} ms, {violation}"))?);
    }
    if checked.len() > 1 { Ok(checked) } else { Err("the fault does not settle".to_owned()) }
}

fn inject<M: Mode>(cluster: &mut Cluster<M>, fault: Fault, member: usize) {
    let processes = 0..cluster.processes.len();
    match fault {
        Fault::Killed => cluster.stop([member]),
        Fault::PoweredOff => {
            cluster.processes[member].is_held = true;
            cluster.crash(member, Crash::Power);
        }
        Fault::Frozen => cluster.suspend(member, FAULT_MILLIS),
        Fault::Isolated => cluster.isolate(member),
        Fault::Deaf => processes.for_each(|other| cluster.block(other, member)),
        Fault::Mute => processes.for_each(|other| cluster.block(member, other)),
        Fault::HungDisk => cluster.members[member].hangs_until = cluster.now + FAULT_MILLIS,
        Fault::FullDisk => cluster.members[member].disk.set_used_ratio(Some(0.95)),
    }
}

/// The brokers that a caller knows of.
#[derive(PartialEq)]
struct Listing {
    master: Option<usize>,
    replicas: Vec<usize>,
}

/// Compares the verdict with a send and a read, and returns it. Returns `None` if it has changed meanwhile.
pub fn check<M: Mode>(cluster: &mut Cluster<M>, caller: Caller) -> Result<Option<String>, String> {
    let listing = list(cluster, caller);
    let (summary, responders) = verdict(cluster, caller, &listing);
    let readers = listing.master.filter(|master| responders.contains(master)).map_or(responders, |master| vec![master]);
    let has_read = readers.into_iter().any(|member| succeeds(cluster, caller, member, pull_command()));
    let has_sent = listing.master.is_some_and(|master| succeeds(cluster, caller, master, send_command()));
    if list(cluster, caller) != listing || verdict(cluster, caller, &listing).0 != summary {
        return Ok(None);
    }
    let expected = match (has_sent, has_read) {
        (true, true) => AVAILABLE,
        (true, false) => "Clients cannot receive from the broker g",
        (false, true) => "Clients cannot send",
        (false, false) => "Clients cannot send or receive",
    };
    match summary == expected {
        true => Ok(Some(summary)),
        false => Err(format!("the verdict is {summary:?} instead of {expected:?}: {}", M::describe(cluster))),
    }
}

fn responding<M: Mode>(cluster: &Cluster<M>) -> Vec<usize> {
    let responds =
        |member: &usize| cluster.members[*member].running.is_some() && !cluster.processes[*member].is_suspended();
    (0..cluster.members.len()).filter(responds).collect()
}

pub fn registered_master<M: Mode>(cluster: &Cluster<M>) -> Option<usize> {
    let running = |member: &usize| cluster.members[*member].running.as_ref().unwrap();
    let is_master = |member: &usize| running(member).machine.core.registration_info().identity.id == BrokerId::MASTER;
    responding(cluster).into_iter().filter(is_master).max_by_key(|member| running(member).log.term)
}

/// Merges what the NameServers tell the caller, as `status` does.
fn list<M: Mode>(cluster: &mut Cluster<M>, caller: Caller) -> Listing {
    if matches!(caller, Caller::Everywhere) {
        return Listing { master: registered_master(cluster), replicas: responding(cluster) };
    }
    let identity = &cluster.members[0].config.identity;
    let mut query = Command { code: request::GET_BROKER_MEMBER_GROUP, ..Command::default() };
    BrokerMemberGroupRequest { cluster_name: &identity.cluster, broker_name: &identity.name }.encode(&mut query.ext);
    let mut views = Vec::new();
    for name_server in cluster.processes_with(Role::NameServer) {
        let Some(reply) = call(cluster, caller, name_server, query.clone()) else { continue };
        let body: BrokerMemberGroupBody = json::from_java(&reply.body.to_bytes()).unwrap();
        views.push(body.broker_member_group.broker_addrs);
    }
    let addresses = merge_replicas(&Vec::from_iter(&views), BrokerId::MASTER.0).unwrap_or_default();
    let process = |address: &String| cluster.process_at(address).unwrap();
    Listing {
        master: addresses.get(&BrokerId::MASTER.0).map(process),
        replicas: addresses.values().map(process).collect(),
    }
}

/// Returns the verdict, and the replicas that have responded.
fn verdict<M: Mode>(cluster: &mut Cluster<M>, caller: Caller, listing: &Listing) -> (String, Vec<usize>) {
    let (mut replicas, mut responders) = (Vec::new(), Vec::new());
    for (slave_id, &member) in (1..).zip(&listing.replicas) {
        let query = Command { code: request::GET_BROKER_RUNTIME_INFO, ..Command::default() };
        let Some(reply) = call(cluster, caller, member, query) else { continue };
        let statistics: KvTable = json::from_java(&reply.body.to_bytes()).unwrap();
        let id = if listing.master == Some(member) { 0 } else { slave_id };
        let broker = Broker::new("c".to_owned(), "g".to_owned(), id, address(member));
        replicas.push((broker, RuntimeInfo(statistics.table), cluster.members[member].config.effective()));
        responders.push(member);
    }
    (impact_of_replicas(replicas).summary, responders)
}

fn call<M: Mode>(cluster: &mut Cluster<M>, caller: Caller, to: usize, command: Command) -> Option<Command> {
    let slot = match caller {
        Caller::Everywhere => cluster.submit(to, command),
        Caller::Client(client) => {
            let (slot, address) = (ResponseSlot::default(), cluster.processes[to].address.clone());
            let result = Rc::clone(&slot);
            cluster.call(client, (&address, command, RESPONSE_MILLIS), move |_, reply| drop(result.replace(reply)));
            slot
        }
    };
    let deadline = cluster.now + RESPONSE_MILLIS;
    while slot.borrow().is_none() && cluster.step(deadline) {}
    slot.take()
}

fn succeeds<M: Mode>(cluster: &mut Cluster<M>, caller: Caller, member: usize, command: Command) -> bool {
    call(cluster, caller, member, command).is_some_and(|reply| reply.code == response::SUCCESS)
}

/// Keeps sending to the master, as the clients of a cluster in use do.
fn produce<M: Mode>(cluster: &mut Cluster<M>) {
    if let Some(master) = registered_master(cluster) {
        cluster.submit(master, send_command());
    }
    cluster.schedule(SEND_INTERVAL_MILLIS, produce);
}

fn send_command() -> Command {
    let mut command = Command { code: request::SEND_MESSAGE_V2, body: b"x".to_vec().into(), ..Command::default() };
    SendRequest {
        producer_group: "p",
        topic: TOPIC,
        default_topic: "TBW102",
        default_topic_queue_nums: 1,
        ..SendRequest::default()
    }
    .encode_v2(&mut command.ext);
    command
}

/// Asks for the first message.
fn pull_command() -> Command {
    let mut command = Command { code: request::PULL_MESSAGE, ..Command::default() };
    PullRequest {
        consumer_group: "TOOLS_CONSUMER",
        topic: TOPIC,
        max_msg_nums: 1,
        sys_flag: sys_flag::pull::SUBSCRIPTION,
        subscription: Some("*"),
        ..PullRequest::default()
    }
    .encode(&mut command.ext);
    command
}

/// Turns the queries and pulls of a turn into replies, as the actor's readers do.
pub fn answer_reads(view: &View, effects: &mut TurnEffects) {
    effects.replies.extend(effects.queries.drain(..).map(|(to, query)| (to, query(view))));
    for pull in effects.pulls.drain(..) {
        let request = ReadRequest {
            topic: &pull.topic,
            queue: pull.queue,
            from: pull.from,
            max_messages: pull.messages_max,
            max_bytes: 1 << 20,
            filter: None,
        };
        let reply = match view.read_batch(&request, ReadMode::Blocking) {
            Ok(batch) if batch.result.status == GetStatus::Found => pull_response(&pull, &batch.result, batch.records),
            _ => Command { code: response::PULL_NOT_FOUND, ..Command::default() },
        };
        effects.replies.push((pull.request_id, reply));
    }
}
