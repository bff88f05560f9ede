//! Tests of the DLedger transport over real sockets, between containers and with raw clients.
//!
//! A stream is the connection between two containers, a roster lists the members that a container hosts, and a
//! parcel is an addressed Raft message. The tests use a message's term only as a label to recognize it. The variables
//! `zero` and `one` are the members with those ids.

#![allow(clippy::disallowed_methods, reason = "tests use plain sockets")]

use std::net::SocketAddr;
use std::time::Duration;

use mqcontainer_env::testing::HostDisk;
use mqcontainer_env::{ClusterId, IoPool, SystemClock, SystemEntropy, listen};
use mqcontainer_protocol::ids::Moment;
use mqcontainer_protocol::raft::{
    GREETING, GREETING_BYTES, Gossip, Greeting, Incarnation, KEEPALIVE, MembershipId, Message, Roster, Term,
};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;

/// Records the events that one member receives, in order: `n1 7` is a message with term 7 from member 1, and `n1 gone`
/// is the notification that member 1 has stopped.
#[derive(Default)]
struct RecordingSink(Mutex<Vec<String>>);

impl MemberSink for RecordingSink {
    fn deliver(&self, from: MemberId, content: Content) {
        self.0.lock().push(match content {
            Content::Message { message, .. } => format!("{from} {}", message.term()),
            Content::Refusal => format!("{from} refuses"),
        });
    }

    fn on_peer_stopped(&self, member: MemberId) {
        self.0.lock().push(format!("{member} gone"));
    }
}

/// A container's transport with the member ports it has opened.
struct Container {
    transport: DledgerTransport,
    env: Env,
    security: LinkSecurity,
}

/// A member of a test container.
struct TestMember {
    group_member: GroupMemberKey,
    sink: Arc<RecordingSink>,
    tasks: Tasks,
    /// Receives the connections to the member's port that are not Raft streams, and so are handed off to replication.
    handoff_receiver: Receiver<Stream>,
    transport: DledgerTransport,
}

/// Binds a free port for each of `count` members and returns the peers and listeners.
async fn bind_group(count: u32) -> (Vec<Peer>, Vec<ListeningSocket>) {
    let mut listeners = Vec::new();
    let mut peers = Vec::new();
    for member in 0..count {
        let listener = listen(([127, 0, 0, 1], 0).into(), 16).unwrap();
        peers.push(Peer { member, address: listener.local_addr().unwrap().to_string() });
        listeners.push(listener);
    }
    (peers, listeners)
}

impl Container {
    fn new() -> Container {
        Container::of_cluster(None)
    }

    fn of_cluster(id: Option<&str>) -> Container {
        let env = Env {
            clock: Arc::new(SystemClock::new()),
            disk: Arc::new(HostDisk),
            entropy: Arc::new(SystemEntropy),
            memory: Arc::default(),
            pool: IoPool::start(1, 1).unwrap(),
            tasks: Tasks::new(),
        };
        let security = LinkSecurity::unsecured(&env);
        if let Some(id) = id {
            security.set_cluster_id(&ClusterId::new(id, &env.clock));
        }
        Container { transport: DledgerTransport::start(&env, &security), env, security }
    }

    /// Starts `member` of `group` in this container, with `listener` as its port.
    async fn join(&self, group: &str, member: u32, peers: &[Peer], listener: ListeningSocket) -> TestMember {
        let group_member = GroupMemberKey { group: group.into(), member: MemberId(member) };
        let (sink, tasks) = (Arc::<RecordingSink>::default(), self.env.tasks.child());
        let (handoff_sender, handoff_receiver) = handoff_channel();
        let member_sink: Arc<dyn MemberSink> = Arc::clone(&sink) as Arc<dyn MemberSink>;
        self.transport.register(&group_member, peers.to_vec(), member_sink, &LocalLink::new().0).await;
        self.transport.listen(&"owner".into(), listener, &tasks, handoff_sender);
        TestMember { group_member, sink, tasks, handoff_receiver, transport: self.transport.clone() }
    }

    /// Simulates a crash of the process.
    async fn kill(self) {
        self.env.tasks.cancel();
        self.env.tasks.ended().await;
        self.transport.stop().await;
    }
}

impl TestMember {
    /// Sends member `to` a message that is labelled with `term`.
    fn send(&self, to: u32, term: i32) {
        self.send_message(to, Message::TakeOver { term: Term(term) });
    }

    fn send_message(&self, to: u32, message: Message) {
        let parcel = Parcel {
            group: Arc::clone(&self.group_member.group),
            from: self.group_member.member,
            to: MemberId(to),
            content: Content::Message { message, gossip: Some(Gossip::default()) },
        };
        let send = self.transport.parcel_sender();
        assert!(send(parcel), "the parcel queue is full");
    }

    fn received(&self) -> Vec<String> {
        self.sink.0.lock().clone()
    }

    /// Resends a message until `other` has received it.
    async fn send_until_received(&self, other: &TestMember, term: i32) {
        let expected = format!("{} {term}", self.group_member.member);
        wait_until(|| {
            self.send(other.group_member.member.0, term);
            other.received().contains(&expected)
        })
        .await;
    }

    async fn stop(self) {
        self.tasks.cancel();
        self.tasks.ended().await;
        self.transport.unregister(&self.group_member).await;
    }
}

async fn wait_until(mut condition: impl FnMut() -> bool) {
    let polling = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), polling).await.expect("the condition holds within 20 s");
}

fn stream_count(container: &Container) -> u64 {
    container.transport.counters().streams.load(Ordering::Relaxed)
}

#[tokio::test]
async fn members_of_one_process_need_no_stream() {
    let container = Container::new();
    let (peers, mut listeners) = bind_group(2).await;
    let one = container.join("g", 1, &peers, listeners.remove(1)).await;
    let zero = container.join("g", 0, &peers, listeners.remove(0)).await;
    one.send_until_received(&zero, 7).await;
    zero.send_until_received(&one, 8).await;
    let local_links = container.transport.links_to_local_members(&zero.group_member);
    assert_eq!(local_links.keys().copied().collect::<Vec<_>>(), [MemberId(1)]);
    one.send(0, 9);
    one.stop().await;
    wait_until(|| zero.received().last().is_some_and(|last| last == "n1 gone")).await;
    assert!(zero.received().contains(&"n1 9".to_owned()), "the last message arrives before the stop notification");
    assert_eq!(container.transport.links_to_local_members(&zero.group_member).len(), 0);
}

#[tokio::test]
async fn containers_get_a_stream_unless_both_have_different_cluster_ids() {
    for other_id in [Some("prod"), None, Some("staging")] {
        let (left, right) = (Container::of_cluster(Some("prod")), Container::of_cluster(other_id));
        let (peers, mut listeners) = bind_group(2).await;
        let one = right.join("g", 1, &peers, listeners.remove(1)).await;
        let zero = left.join("g", 0, &peers, listeners.remove(0)).await;
        if other_id != Some("staging") {
            zero.send_until_received(&one, 1).await;
            one.send_until_received(&zero, 2).await;
            continue;
        }
        wait_until(|| {
            zero.send(1, 1);
            one.send(0, 2);
            [&left, &right].iter().all(|container| container.security.cluster_id().unwrap().refusals() >= 3)
        })
        .await;
        assert_eq!((stream_count(&left), stream_count(&right)), (0, 0));
        assert!(zero.received().is_empty() && one.received().is_empty());
    }
}

#[tokio::test]
async fn one_stream_carries_all_groups_of_two_containers_in_both_directions() {
    let (left, right) = (Container::new(), Container::new());
    let mut pairs = Vec::new();
    for name in ["g", "h", "i"] {
        let (peers, mut listeners) = bind_group(2).await;
        let one = right.join(name, 1, &peers, listeners.remove(1)).await;
        let zero = left.join(name, 0, &peers, listeners.remove(0)).await;
        pairs.push((zero, one));
    }
    for (zero, one) in &pairs {
        zero.send_until_received(one, 1).await;
        one.send_until_received(zero, 2).await;
    }
    wait_until(|| (stream_count(&left), stream_count(&right)) == (1, 1)).await;
    let received: Vec<String> =
        pairs.iter().flat_map(|(zero, one)| [zero.received(), one.received()]).flatten().collect();
    assert!(received.iter().all(|line| line == "n0 1" || line == "n1 2"), "{received:?}");
    for (zero, one) in pairs {
        one.stop().await;
        wait_until(|| zero.received().last().is_some_and(|last| last == "n1 gone")).await;
    }
    wait_until(|| (stream_count(&left), stream_count(&right)) == (0, 0)).await;
}

#[tokio::test]
async fn killed_process_is_reported_as_stopped_and_found_after_restart() {
    let (left, right) = (Container::new(), Container::new());
    let (peers, mut listeners) = bind_group(2).await;
    let address: SocketAddr = peers[1].address.parse().unwrap();
    let one = right.join("g", 1, &peers, listeners.remove(1)).await;
    let zero = left.join("g", 0, &peers, listeners.remove(0)).await;
    one.send_until_received(&zero, 1).await;
    right.kill().await;
    wait_until(|| zero.received().last().is_some_and(|last| last == "n1 gone")).await;
    let restarted = Container::new();
    let socket = mqcontainer_remoting::bind(address, 16).unwrap().into_socket();
    let one = restarted.join("g", 1, &peers, socket).await;
    zero.send_until_received(&one, 3).await;
    one.send_until_received(&zero, 4).await;
    assert_eq!(zero.received().iter().filter(|line| *line == "n1 gone").count(), 1);
}

#[tokio::test]
async fn replacement_process_reports_its_predecessor_as_stopped() {
    let (left, right) = (Container::new(), Container::new());
    let (peers, mut listeners) = bind_group(2).await;
    let address: SocketAddr = peers[1].address.parse().unwrap();
    let one = right.join("g", 1, &peers, listeners.remove(1)).await;
    let zero = left.join("g", 0, &peers, listeners.remove(0)).await;
    one.send_until_received(&zero, 1).await;
    // The new process takes over the port so quickly that no connection to it is refused.
    one.tasks.cancel();
    one.tasks.ended().await;
    let restarted = Container::new();
    let socket = mqcontainer_remoting::bind(address, 16).unwrap().into_socket();
    let restarted_one = restarted.join("g", 1, &peers, socket).await;
    right.kill().await;
    restarted_one.send_until_received(&zero, 5).await;
    let received = zero.received();
    let stop_index = received.iter().position(|line| line == "n1 gone").expect("a stop notification");
    let message_index = received.iter().position(|line| line == "n1 5").expect("a message from the new incarnation");
    assert!(stop_index < message_index, "{received:?}");
}

#[tokio::test]
async fn member_port_also_accepts_replication_connections() {
    let container = Container::new();
    let (peers, mut listeners) = bind_group(2).await;
    let mut zero = container.join("g", 0, &peers, listeners.remove(0)).await;
    let assert_handed_off = async |zero: &mut TestMember, first_bytes: &[u8]| {
        let mut client = TcpStream::connect(&peers[0].address).await.unwrap();
        client.write_all(first_bytes).await.unwrap();
        let mut stream = tokio::time::timeout(Duration::from_secs(20), zero.handoff_receiver.recv())
            .await
            .unwrap()
            .expect("the connection is handed off to replication");
        let mut read = vec![0; first_bytes.len()];
        stream.read_exact(&mut read).await.unwrap();
        assert_eq!(read, first_bytes, "the listener consumed no bytes");
    };
    let replication_greeting = mqcontainer_protocol::ha::GREETING.to_be_bytes();
    assert_handed_off(&mut zero, &replication_greeting).await;
    assert_handed_off(&mut zero, &[0, 0, 0, 0, 0, 0, 0, 9]).await;
    // The connection is also handed off if its first bytes arrive one at a time.
    let mut client = TcpStream::connect(&peers[0].address).await.unwrap();
    for byte in replication_greeting {
        client.write_all(&[byte]).await.unwrap();
        tokio::task::yield_now().await;
    }
    assert!(tokio::time::timeout(Duration::from_secs(20), zero.handoff_receiver.recv()).await.unwrap().is_some());
}

/// Opens a raw connection that poses as a container and exchanges greetings.
async fn connect_raw(address: &str, container: u128) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(&Greeting { container }.encode()).await.unwrap();
    let mut response = [0; GREETING_BYTES];
    stream.read_exact(&mut response).await.unwrap();
    Greeting::decode(&response).expect("a greeting");
    stream
}

/// Returns whether the other side closes the stream within 20 s.
async fn is_closed(mut stream: TcpStream) -> bool {
    let mut bytes = Vec::new();
    let read = tokio::time::timeout(Duration::from_secs(20), stream.read_to_end(&mut bytes)).await;
    read.is_ok()
}

/// Encodes a roster frame from (group, member) pairs.
fn roster(members: &[(&str, u32)]) -> Vec<u8> {
    let entry = |(group, member): &(&str, u32)| (((*group).into(), MemberId(*member)), Incarnation(1));
    let mut bytes = Vec::new();
    Roster(members.iter().map(entry).collect()).encode(&mut bytes);
    bytes
}

/// Encodes a frame with one parcel from member `from` to member `to`.
fn parcel(group: &str, from: u32, to: u32, term: i32) -> Vec<u8> {
    let content = Content::Message { message: Message::TakeOver { term: Term(term) }, gossip: None };
    let mut bytes = Vec::new();
    Parcel::encode_frames(
        &[Parcel { group: group.into(), from: MemberId(from), to: MemberId(to), content }],
        &mut bytes,
    );
    bytes
}

#[tokio::test]
async fn invalid_input_closes_only_its_own_connection() {
    let (left, right) = (Container::new(), Container::new());
    let (mut peers, mut listeners) = bind_group(2).await;
    peers.push(Peer { member: 2, address: "127.0.0.1:1".into() });
    let one = right.join("g", 1, &peers, listeners.remove(1)).await;
    let zero = left.join("g", 0, &peers, listeners.remove(0)).await;
    one.send_until_received(&zero, 1).await;
    let valid_prefix = [roster(&[("g", 2)]), parcel("g", 2, 0, 5)].concat();
    let invalid_inputs: Vec<Vec<u8>> = vec![
        // The first frame is not a roster.
        parcel("g", 2, 0, 66),
        KEEPALIVE.to_vec(),
        // Invalid frame lengths.
        [&valid_prefix[..], &[0xFF; 8]].concat(),
        [&valid_prefix[..], &[0, 0, 0, 1]].concat(),
        [&valid_prefix[..], &0x0010_0001_u32.to_be_bytes()].concat(),
        // A length that does not match the content, and malformed parcels.
        [&valid_prefix[..], &[0, 0, 0, 4, 0, 9, 0, 0]].concat(),
        [&valid_prefix[..], &[0, 0, 0, 11, 0xFF, 0xFE, 0, 1, 0, 1, b'g', 0, 0, 0, 2]].concat(),
        // Rosters without any peer of a local member.
        roster(&[("other", 2)]),
        roster(&[("g", 77)]),
    ];
    for (number, bytes) in invalid_inputs.iter().enumerate() {
        let mut stream = connect_raw(&peers[0].address, 1_000 + number as u128).await;
        stream.write_all(bytes).await.unwrap();
        assert!(is_closed(stream).await, "invalid input {number} closes its connection");
    }
    let mut newer_version_greeting = Greeting { container: 7 }.encode();
    // Byte 5 belongs to the protocol version.
    newer_version_greeting[5] = 9;
    let mut newer_peer = TcpStream::connect(&peers[0].address).await.unwrap();
    newer_peer.write_all(&newer_version_greeting).await.unwrap();
    assert!(is_closed(newer_peer).await, "a peer with a later protocol version is disconnected");
    // A silent peer times out, even in the middle of a frame.
    let mut silent = connect_raw(&peers[0].address, 2_000).await;
    silent.write_all(&valid_prefix[..valid_prefix.len() - 1]).await.unwrap();
    assert!(is_closed(silent).await, "a silent peer is disconnected");
    one.send_until_received(&zero, 99).await;
    assert!(!zero.received().contains(&"n2 66".to_owned()), "a parcel sent before the roster is not delivered");
    assert_eq!(
        GREETING.to_be_bytes()[..2],
        mqcontainer_protocol::ha::GREETING.to_be_bytes()[..2],
        "the greetings of the Raft transport and of replication share their first two bytes"
    );
}

#[tokio::test]
async fn parcels_are_accepted_only_from_known_peers_on_their_own_stream() {
    let container = Container::new();
    let (mut peers, mut listeners) = bind_group(1).await;
    peers.push(Peer { member: 1, address: "127.0.0.1:1".into() });
    let zero = container.join("g", 0, &peers, listeners.remove(0)).await;
    let mut stream = connect_raw(&peers[0].address, 9).await;
    stream.write_all(&roster(&[("g", 1), ("g", 5), ("h", 1)])).await.unwrap();
    // Only the last parcel is valid. In the first three, the sender is the recipient itself, is not a configured
    // peer, or is not in the roster. The next two go to an unknown group and to an unknown member.
    for bytes in [
        parcel("g", 0, 0, 60),
        parcel("g", 5, 0, 61),
        parcel("g", 2, 0, 62),
        parcel("h", 1, 0, 63),
        parcel("g", 1, 7, 64),
        parcel("g", 1, 0, 1),
    ] {
        stream.write_all(&bytes).await.unwrap();
    }
    wait_until(|| !zero.received().is_empty()).await;
    assert_eq!(zero.received(), ["n1 1"]);
    assert_eq!(container.transport.counters().dropped.load(Ordering::Relaxed), 5);
    // A second container gets the member only when the first has disconnected.
    let mut other = connect_raw(&peers[0].address, 10).await;
    other.write_all(&[roster(&[("g", 1)]), parcel("g", 1, 0, 65)].concat()).await.unwrap();
    wait_until(|| container.transport.counters().dropped.load(Ordering::Relaxed) == 6).await;
    drop(stream);
    wait_until(|| zero.received().len() == 2).await;
    other.write_all(&parcel("g", 1, 0, 2)).await.unwrap();
    wait_until(|| zero.received().len() == 3).await;
    assert_eq!(zero.received(), ["n1 1", "n1 gone", "n1 2"]);
}

#[tokio::test]
async fn a_container_that_does_not_announce_parcels_is_refused() {
    let container = Container::new();
    let (peers, mut listeners) = bind_group(2).await;
    let _zero = container.join("g", 0, &peers, listeners.remove(0)).await;
    let mut greeting = Greeting { container: 9 }.encode();
    // Byte 7 holds the flags.
    greeting[7] = 0;
    let mut stream = TcpStream::connect(&peers[0].address).await.unwrap();
    stream.write_all(&greeting).await.unwrap();
    assert_eq!(stream.read(&mut [0; GREETING_BYTES]).await.unwrap(), 0);
}

#[tokio::test(start_paused = true)]
async fn only_periodic_messages_wait_for_a_batch() {
    let container = Container::new();
    let (mut peers, mut listeners) = bind_group(2).await;
    // Peers without addresses are not dialed, so only the paused clock orders the steps.
    peers.iter_mut().for_each(|peer| peer.address.clear());
    let one = container.join("g", 1, &peers, listeners.remove(1)).await;
    let zero = container.join("g", 0, &peers, listeners.remove(0)).await;
    let half_linger = || tokio::time::sleep(actor::HEARTBEAT_LINGER / 2);
    let membership = MembershipId::default();
    let response = |term| Message::HeartbeatAnswer { term: Term(term), sent: Moment(0), membership, has_room: true };
    half_linger().await;

    one.send_message(0, response(1));
    one.send(0, 2);
    half_linger().await;
    assert_eq!(zero.received(), ["n1 1", "n1 2"]);

    one.send_message(0, response(3));
    half_linger().await;
    assert_eq!(zero.received().len(), 2);
    one.send_message(0, response(4));
    tokio::time::sleep(actor::HEARTBEAT_LINGER).await;
    assert_eq!(zero.received()[2..], ["n1 3", "n1 4"]);

    one.send_message(0, response(5));
    half_linger().await;
    one.stop().await;
    half_linger().await;
    assert_eq!(zero.received()[4..], ["n1 5", "n1 gone"]);
}

#[tokio::test(start_paused = true)]
async fn a_lingering_transport_wakes_only_for_another_message_or_a_full_batch() {
    let container = Container::new();
    let (mut peers, mut listeners) = bind_group(2).await;
    peers.iter_mut().for_each(|peer| peer.address.clear());
    let one = container.join("g", 1, &peers, listeners.remove(1)).await;
    let zero = container.join("g", 0, &peers, listeners.remove(0)).await;
    // The paused clock advances once the transport is idle, and never during a yield.
    tokio::time::sleep(actor::HEARTBEAT_LINGER).await;
    let respond = async |count: usize| {
        for _ in 0..count {
            let membership = MembershipId::default();
            one.send_message(
                0,
                Message::HeartbeatAnswer { term: Term(1), sent: Moment(0), membership, has_room: true },
            );
            tokio::task::yield_now().await;
        }
    };

    let polls = Tasks::polls_on_this_thread();
    respond(20).await;
    assert_eq!((Tasks::polls_on_this_thread() - polls, zero.received().len()), (1, 0));
    one.send(0, 2);
    tokio::task::yield_now().await;
    assert_eq!(zero.received()[19..], ["n1 1", "n1 2"]);

    respond(BATCH_MAX + 2).await;
    assert!(zero.received().len() >= 21 + BATCH_MAX);
}

#[tokio::test(start_paused = true)]
async fn a_message_does_not_wait_behind_the_tasks_of_brokers() {
    let container = Container::new();
    let (mut peers, mut listeners) = bind_group(2).await;
    peers.iter_mut().for_each(|peer| peer.address.clear());
    let one = container.join("g", 1, &peers, listeners.remove(1)).await;
    let zero = container.join("g", 0, &peers, listeners.remove(0)).await;
    // The paused clock advances once the transport is idle.
    tokio::time::sleep(actor::HEARTBEAT_LINGER).await;

    let broker = container.env.tasks.with_cpu_share(1);
    let earlier_task = broker.spawn(TaskKind::Connection, &"broker".into(), async move { zero.received() });
    one.send(0, 1);
    assert_eq!(earlier_task.await.unwrap().unwrap(), ["n1 1"]);
}
