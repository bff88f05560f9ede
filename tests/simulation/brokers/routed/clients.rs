//! Clients that know only the NameServers, and send everything over the network: a producer on one host, and on another a
//! group that pulls and commits, and a group that pops and acknowledges.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use mqcontainer_protocol::body::route::TopicRouteData;
use mqcontainer_protocol::codes::{language, request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::namesrv::route_query;
use mqcontainer_protocol::headers::offset::OffsetResponse;
use mqcontainer_protocol::headers::pop::{PopResponse, init_mode};
use mqcontainer_protocol::headers::pull::PullRequest;
use mqcontainer_protocol::ids::{BrokerId, QueueId, QueueOffset};
use mqcontainer_protocol::pop::{Handle, Receipts};
use mqcontainer_protocol::record::{BodyCrc, records};
use mqcontainer_protocol::{json, sys_flag};

use crate::brokers::cluster::{Cluster, Mode, Role};
use crate::brokers::defaults::{Ledger, QUEUES, new_send};
use crate::brokers::load::TOPIC;
use crate::brokers::pops::consumers::{command, command_with_handle};

const TIMEOUT_MILLIS: i64 = 3_000;
/// `pollNameServerInterval`, a tenth of Java's default.
const ROUTE_MILLIS: i64 = 3_000;
/// The pause between two sends, pulls or pops.
const PAUSE_MILLIS: i64 = 500;
/// It exceeds the pause, so that an ack is pending whenever a cut begins.
const PROCESSING_MILLIS: i64 = 1_500;
const COMMIT_MILLIS: i64 = 2_000;
const INVISIBLE_MILLIS: i64 = 5_000;
/// The percentage of pulls after which the consumer restarts, and so continues where the broker says.
const RESTART_PERCENT: u64 = 10;
const PULL_GROUP: &str = "pullers";
/// The topic whose route a producer uses for one that does not exist yet.
const DEFAULT_TOPIC: &str = "TBW102";

#[derive(Default)]
struct State {
    /// The master in the route of each client process.
    masters: BTreeMap<usize, Option<String>>,
    /// The offset of the next pull in each queue, unless the consumer has just restarted.
    positions: BTreeMap<i32, i64>,
    /// The offset below which the group has pulled every message of each queue.
    pulled_ends: BTreeMap<i32, i64>,
    pulled: BTreeSet<Vec<u8>>,
    popped: BTreeSet<Vec<u8>>,
}

#[derive(Clone)]
pub struct Clients {
    producer: usize,
    pub consumer: usize,
    pub ledger: Ledger,
    state: Rc<RefCell<State>>,
}

/// Returns the addresses by broker id in the response to a route query, or `None` if it is an error.
pub fn brokers_in(reply: &Command) -> Option<BTreeMap<i64, String>> {
    (reply.code == response::SUCCESS).then(|| {
        let route: TopicRouteData = json::from_java(&reply.body.to_bytes()).unwrap();
        route.broker_datas.into_iter().flat_map(|broker| broker.broker_addrs).collect()
    })
}

impl Clients {
    pub fn start<M: Mode>(cluster: &mut Cluster<M>) -> Clients {
        let (producer, consumer) = (cluster.add_process(Role::Client), cluster.add_process(Role::Client));
        let clients = Clients { producer, consumer, ledger: Ledger::default(), state: Rc::default() };
        for client in [producer, consumer] {
            clients.clone().fetch_route(cluster, client, 0, TOPIC);
        }
        for queue in 0..QUEUES {
            clients.clone().pull(cluster, queue);
        }
        clients.clone().produce(cluster);
        clients.clone().commit(cluster);
        clients.clone().pop(cluster);
        clients
    }

    pub fn check_no_queue_empty(&self) -> Result<(), String> {
        let empty = (0..QUEUES).find(|queue| !self.state.borrow().pulled_ends.contains_key(queue));
        empty.map_or(Ok(()), |queue| Err(format!("no message of queue {queue} has been pulled")))
    }

    /// Checks that both groups have received the first `count` acknowledged messages.
    pub fn check_received(&self, count: usize) -> Result<(), String> {
        let (state, ledger) = (self.state.borrow(), self.ledger.borrow());
        for (verb, received) in [("pulled", &state.pulled), ("popped", &state.popped)] {
            if let Some(number) = ledger[..count].iter().position(|message| !received.contains(&message.body[..])) {
                return Err(format!("acknowledged message {number} of {count} has not been {verb}"));
            }
        }
        Ok(())
    }

    /// Like Java's client, it keeps its route after an error, and its NameServer for as long as that responds.
    fn fetch_route<M: Mode>(self, cluster: &mut Cluster<M>, client: usize, failures: usize, topic: &'static str) {
        let name_servers = cluster.processes_with(Role::NameServer);
        let address = cluster.processes[name_servers[failures % name_servers.len()]].address.clone();
        let query = Command { language: language::JAVA, ..route_query(topic) };
        cluster.call(client, (&address, query, TIMEOUT_MILLIS), move |cluster, reply| {
            let Some(reply) = reply else { return self.fetch_route(cluster, client, failures + 1, TOPIC) };
            if let Some(mut brokers) = brokers_in(&reply) {
                self.state.borrow_mut().masters.insert(client, brokers.remove(&BrokerId::MASTER.0));
            } else if topic == TOPIC {
                return self.fetch_route(cluster, client, failures, DEFAULT_TOPIC);
            }
            cluster.schedule(ROUTE_MILLIS, move |cluster| self.fetch_route(cluster, client, failures, TOPIC));
        });
    }

    /// Sends a request to the master in the client's route. `then` receives the response if that is a success.
    fn call<M: Mode>(
        &self,
        cluster: &mut Cluster<M>,
        client: usize,
        request: Command,
        then: impl FnOnce(Clients, &mut Cluster<M>, Option<Command>) + 'static,
    ) {
        let master = self.state.borrow().masters.get(&client).cloned().flatten().unwrap_or_default();
        let (clients, code) = (self.clone(), request.code);
        cluster.call(client, (&master, request, TIMEOUT_MILLIS), move |cluster, reply| {
            let outcome = reply.as_ref().map(|reply| (reply.code, &reply.remark));
            cluster.trace(|| format!("request {code} of n{client} ends with {outcome:?}"));
            then(clients, cluster, reply.filter(|reply| reply.code == response::SUCCESS));
        });
    }

    fn produce<M: Mode>(self, cluster: &mut Cluster<M>) {
        let (send, on_response) = new_send(cluster, Rc::clone(&self.ledger));
        self.call(cluster, self.producer, send, move |_, cluster, reply| {
            if let Some(reply) = reply {
                on_response(cluster.now, &reply);
            }
        });
        cluster.schedule(PAUSE_MILLIS, move |cluster| self.produce(cluster));
    }

    fn pull<M: Mode>(self, cluster: &mut Cluster<M>, queue: i32) {
        let position = self.state.borrow().positions.get(&queue).copied();
        let Some(position) = position else { return self.fetch_offset(cluster, queue) };
        let mut pull = Command { code: request::PULL_MESSAGE, ..Command::default() };
        PullRequest {
            consumer_group: PULL_GROUP,
            topic: TOPIC,
            queue_id: QueueId(queue),
            queue_offset: QueueOffset(position),
            max_msg_nums: 32,
            sys_flag: sys_flag::pull::SUBSCRIPTION,
            subscription: Some("*"),
            ..PullRequest::default()
        }
        .encode(&mut pull.ext);
        self.call(cluster, self.consumer, pull, move |clients, cluster, reply| {
            if let Some(reply) = reply {
                cluster.verify(clients.on_pulled(queue, position, &reply));
                if cluster.load_rng.percent(RESTART_PERCENT) {
                    clients.state.borrow_mut().positions.remove(&queue);
                    return clients.pull(cluster, queue);
                }
            }
            cluster.schedule(PAUSE_MILLIS, move |cluster| clients.pull(cluster, queue));
        });
    }

    fn on_pulled(&self, queue: i32, mut position: i64, reply: &Command) -> Result<(), String> {
        let (mut state, bytes) = (self.state.borrow_mut(), reply.body.to_bytes());
        for record in records(&bytes, BodyCrc::Check).map(Result::unwrap) {
            if record.queue_offset.0 != position {
                return Err(format!("the group is moved from {position} to {} in queue {queue}", record.queue_offset));
            }
            state.pulled.insert(record.body.to_vec());
            position += 1;
        }
        state.positions.insert(queue, position);
        let end = state.pulled_ends.entry(queue).or_default();
        *end = position.max(*end);
        Ok(())
    }

    /// No queue has lost its first message, so the broker offers an offset even to a group that has committed none.
    fn fetch_offset<M: Mode>(self, cluster: &mut Cluster<M>, queue: i32) {
        let query = offset_request(request::QUERY_CONSUMER_OFFSET, queue);
        self.call(cluster, self.consumer, query, move |clients, cluster, reply| {
            if let Some(reply) = reply {
                let offset = OffsetResponse::decode(&reply.ext).unwrap().offset.0;
                let mut state = clients.state.borrow_mut();
                let end = state.pulled_ends.get(&queue).copied().unwrap_or(0);
                assert!(offset <= end, "at {}: the group skips from {end} to {offset} in queue {queue}", cluster.now);
                state.positions.insert(queue, offset);
            }
            cluster.schedule(PAUSE_MILLIS, move |cluster| clients.pull(cluster, queue));
        });
    }

    fn commit<M: Mode>(self, cluster: &mut Cluster<M>) {
        let positions = self.state.borrow().positions.clone();
        for (queue, position) in positions {
            let mut commit = offset_request(request::UPDATE_CONSUMER_OFFSET, queue);
            commit.ext.set("commitOffset", position);
            self.call(cluster, self.consumer, commit, |_, _, _| {});
        }
        cluster.schedule(COMMIT_MILLIS, move |cluster| self.commit(cluster));
    }

    fn pop<M: Mode>(self, cluster: &mut Cluster<M>) {
        let mut pop =
            command(request::POP_MESSAGE, &[("consumerGroup", &"poppers"), ("topic", &TOPIC), ("queueId", &-1)]);
        pop.ext.set("initMode", init_mode::MIN);
        pop.ext.set("maxMsgNums", 32);
        pop.ext.set("invisibleTime", INVISIBLE_MILLIS);
        self.call(cluster, self.consumer, pop, |clients, cluster, reply| {
            for ack in reply.map_or(Vec::new(), |reply| clients.on_popped(&reply)) {
                let clients = clients.clone();
                cluster.schedule(PROCESSING_MILLIS, move |cluster| {
                    clients.call(cluster, clients.consumer, ack, |_, _, _| {})
                });
            }
            cluster.schedule(PAUSE_MILLIS, move |cluster| clients.pop(cluster));
        });
    }

    /// Returns the acks of the messages.
    fn on_popped(&self, reply: &Command) -> Vec<Command> {
        let (header, bytes) = (PopResponse::decode(&reply.ext).unwrap(), reply.body.to_bytes());
        let (receipts, mut acks) = (Receipts::read(&header, "b").unwrap(), Vec::new());
        for record in records(&bytes, BodyCrc::Check).map(Result::unwrap) {
            let stored_handle = record.property("POP_CK").map(|text| Handle::parse(text).unwrap());
            let handle = stored_handle.or(receipts.handle(TOPIC, record.queue_id, record.queue_offset)).unwrap();
            self.state.borrow_mut().popped.insert(record.body.to_vec());
            acks.push(command_with_handle(request::ACK_MESSAGE, TOPIC, &handle.to_string()));
        }
        acks
    }
}

fn offset_request(code: i32, queue: i32) -> Command {
    command(code, &[("consumerGroup", &PULL_GROUP), ("topic", &TOPIC), ("queueId", &queue)])
}
