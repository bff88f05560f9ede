//! Tests of which appends and truncations a broker accepts from a replication link. Each letter is one message.

use std::os::unix::fs::FileExt;

use bytes::Bytes;
use mqcontainer_protocol::body::log_sample::{History, SAMPLE_RECORDS_MAX};
use mqcontainer_protocol::body::resync::ResyncRequest;
use mqcontainer_protocol::codes::own;
use mqcontainer_protocol::ids::{Millis, Moment, PhysicalOffset};
use mqcontainer_protocol::raft::{MemberId, Membership, Message, Term};
use mqcontainer_replication::LinkEvent;
use mqcontainer_store::{QuarantineKind, ReadMode};

use crate::engine::ha::replication::slave::{ReplicationDecision, ReplicationRequest};
use crate::handlers::ha::replication::slave::{LocalLog, POWER_FAILURE_LOSS_MILLIS_MAX};
use crate::messages::event::Event;
use crate::testing::TestBroker;
use crate::testing::messages::{bodies, broker_with_topic, send};

const TERM: Term = Term(1);

/// A master with its commit log offsets: `offsets[n]` is the end of the first `n` messages.
pub(crate) struct Master {
    broker: TestBroker,
    offsets: Vec<PhysicalOffset>,
}

impl Master {
    fn with_messages(letters: &str) -> Master {
        let mut broker = broker_with_topic("");
        let mut offsets = vec![PhysicalOffset(0)];
        for letter in letters.chars() {
            send(&mut broker, "t", &letter.to_string(), &[]);
            offsets.push(broker.machine.store.written());
        }
        Master { broker, offsets }
    }

    /// Returns the event that replicates these messages on a link of `term`.
    fn transfer(&self, messages: std::ops::Range<usize>, term: Option<Term>) -> LinkEvent {
        let view = self.broker.machine.store.view();
        let record = |position: &PhysicalOffset| view.record_at(*position, ReadMode::Blocking).unwrap().unwrap();
        let records: Vec<Bytes> = self.offsets[messages.clone()].iter().map(record).collect();
        let at = self.offsets[messages.start];
        LinkEvent::Received { epoch: 0, at, bytes: records.concat().into(), starts_log: messages.start == 0, term }
    }
}

fn new_slave() -> TestBroker {
    TestBroker::new().restart_with_config("brokerRole = \"SLAVE\"\nbrokerId = 1")
}

const DLEDGER: &str = "enableDLegerCommitLog = true\ndLegerSelfId = \"n0\"\n\
                       dLegerPeers = \"n0-127.0.0.1:40911;n1-127.0.0.1:40921;n2-127.0.0.1:40931\"";

fn follow_leader(follower: &mut TestBroker) {
    // A member without saved state ignores heartbeats for a while after it starts.
    follower.advance_millis(60_000);
    let membership = Membership::initial((0..3).map(MemberId));
    let message = Message::Heartbeat { term: TERM, sent: Moment(0), committed: PhysicalOffset(0), membership };
    follower.handle_event(Event::Raft(mqcontainer_raft::Event::Message { from: MemberId(1), message }));
    follower.complete_raft_state_writes();
}

/// Returns a DLedger member that follows a leader in `TERM`, and has that leader's three messages.
fn dledger_follower(leader: &Master) -> TestBroker {
    let mut follower = TestBroker::new().restart_with_config(DLEDGER);
    follow_leader(&mut follower);
    follower.handle_link_event(leader.transfer(0..3, Some(TERM)));
    assert_eq!(follower.machine.store.written(), leader.offsets[3]);
    follower
}

#[test]
fn a_slave_skips_the_data_that_its_master_sends_again() {
    let master = Master::with_messages("abc");
    let mut slave = new_slave();
    slave.handle_link_event(master.transfer(0..2, None));
    slave.handle_link_event(master.transfer(1..3, None));
    assert_eq!(bodies(&slave, "t"), "abc");
    assert_eq!(slave.machine.core.ha.divergence_reason(), None);
}

#[test]
fn a_slave_keeps_its_log_if_the_data_that_is_sent_again_differs() {
    let mut slave = new_slave();
    slave.handle_link_event(Master::with_messages("ab").transfer(0..2, None));
    slave.handle_link_event(Master::with_messages("axc").transfer(1..3, None));
    assert_eq!(bodies(&slave, "t"), "ab");
    assert!(slave.machine.core.ha.divergence_reason().is_some());
}

#[test]
fn the_first_record_of_a_log_may_span_frames() {
    let master = Master::with_messages("a");
    let record = master.broker.machine.store.view().record_at(PhysicalOffset(0), ReadMode::Blocking).unwrap().unwrap();
    let mut member = TestBroker::new().restart_with_config(DLEDGER);
    follow_leader(&mut member);
    for (mut replica, term) in [(new_slave(), None), (member, Some(TERM))] {
        for (at, bytes) in [(PhysicalOffset(0), record.slice(..20)), (PhysicalOffset(20), record.slice(20..))] {
            replica.handle_link_event(LinkEvent::Received { epoch: 0, at, bytes, starts_log: at.0 == 0, term });
        }
        assert_eq!(replica.machine.log_state().rejected_writes, 0, "{term:?}");
        assert_eq!(replica.machine.store.written(), master.offsets[1], "{term:?}");
    }
}

#[test]
fn an_empty_log_does_not_start_with_a_frame_that_follows_a_refused_one() {
    const FILE_BYTES: i64 = 1 << 20;
    let mut master = broker_with_topic("");
    while master.machine.store.written().0 <= 2 * FILE_BYTES {
        send(&mut master, "t", &"x".repeat(1_800), &[]);
    }
    let start_of_file = |file: i64, starts_log: bool| {
        let at = PhysicalOffset(file * FILE_BYTES);
        let bytes = master.machine.store.view().record_at(at, ReadMode::Blocking).unwrap().unwrap();
        LinkEvent::Received { epoch: 0, at, bytes, starts_log, term: None }
    };
    let mut slave = new_slave();
    // The slave refuses data until it stops waiting for the max offsets of the master's queues.
    slave.handle_link_event(start_of_file(1, true));
    slave.advance_millis(60_000);
    slave.handle_link_event(start_of_file(2, false));
    assert_eq!(slave.machine.store.written(), PhysicalOffset(0));

    slave.handle_link_event(start_of_file(1, true));
    assert_eq!(slave.machine.store.view().log_range().0, PhysicalOffset(FILE_BYTES));
}

#[test]
fn a_master_refuses_a_truncation_and_keeps_running() {
    let Master { mut broker, offsets } = Master::with_messages("ab");
    broker.handle_link_event(LinkEvent::Truncate { to: offsets[1], term: None });
    send(&mut broker, "t", "c", &[]);
    assert_eq!(bodies(&broker, "t"), "abc");
    assert_eq!((broker.machine.log_state().rejected_writes, broker.machine.take_failure()), (1, None));
}

#[test]
fn a_dledger_member_ignores_a_link_of_another_term() {
    let leader = Master::with_messages("abcd");
    let mut follower = dledger_follower(&leader);
    for term in [None, Some(Term(0))] {
        follower.handle_link_event(leader.transfer(3..4, term));
        follower.handle_link_event(LinkEvent::Truncate { to: leader.offsets[1], term });
        follower.handle_link_event(LinkEvent::LogGap { term: Term(0), leader_start: leader.offsets[1] });
        assert_eq!(follower.machine.store.written(), leader.offsets[3], "{term:?}");
    }
}

#[test]
fn a_dledger_member_quarantines_what_follows_the_start_of_the_leaders_log() {
    let leader = Master::with_messages("abc");
    let mut follower = dledger_follower(&leader);
    follower.handle_link_event(LinkEvent::LogGap { term: TERM, leader_start: leader.offsets[1] });
    assert_eq!(follower.machine.store.written(), leader.offsets[1]);
    assert!(has_quarantine(&follower));
}

fn has_quarantine(broker: &TestBroker) -> bool {
    let quarantine = broker.machine.core.context.config.store.root.join("set-aside");
    std::fs::read_dir(quarantine).is_ok_and(|mut entries| entries.next().is_some())
}

#[test]
fn a_dledger_member_refuses_to_truncate_committed_messages_even_after_a_crash() {
    let leader = Master::with_messages("abc");
    let to = leader.offsets[1];
    let events: [&dyn Fn() -> LinkEvent; 2] =
        [&|| LinkEvent::Truncate { to, term: Some(TERM) }, &|| LinkEvent::LogGap { term: TERM, leader_start: to }];
    for event in events {
        let mut follower = dledger_follower(&leader);
        follower.machine.store.commit(leader.offsets[2]);
        for run in 0..2 {
            follower.handle_link_event(event());
            assert_eq!(follower.machine.store.written(), leader.offsets[3], "run {run}");
            assert!(follower.machine.core.ha.divergence_reason().is_some_and(|it| it.contains("broker resync")));
            assert_eq!(follower.machine.take_failure(), None);
            follower = follower.restart_with_config(DLEDGER);
            follow_leader(&mut follower);
        }
    }
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the test corrupts a file")]
fn a_sample_spans_files_and_leaves_out_damaged_records() {
    const FILE_BYTES: i64 = 1 << 20;
    let mut broker = broker_with_topic("");
    let mut ends = Vec::new();
    while broker.machine.store.written().0 <= FILE_BYTES {
        send(&mut broker, "t", &"x".repeat(1_800), &[]);
        ends.push(broker.machine.store.written());
    }
    let [.., end_in_first_file, end] = ends[..] else { unreachable!() };
    let view = broker.machine.store.view();
    let sample = |before| view.sample_before(before, ReadMode::Blocking).unwrap();
    let intact = sample(end);
    assert_eq!((intact.0.len(), intact.end()), (SAMPLE_RECORDS_MAX, Some(end)));
    assert_eq!(sample(PhysicalOffset(FILE_BYTES + 1)), intact);
    assert_eq!(sample(PhysicalOffset(FILE_BYTES)).end(), Some(end_in_first_file));
    assert_eq!([i64::MIN, 0, 1].map(|before| sample(PhysicalOffset(before)).0.len()), [0, 0, 1]);

    let path = broker.machine.core.context.config.store.commit_log.join(format!("{FILE_BYTES:020}"));
    std::fs::File::options().write(true).open(path).unwrap().write_all_at(b"damage", 500).unwrap();
    assert_eq!(sample(end).end(), Some(end_in_first_file));
    assert_eq!(sample(end).compare(&intact), History::Common);
}

#[test]
fn a_replica_refuses_a_resync_that_was_planned_for_another_state() {
    let Master { mut broker, .. } = Master::with_messages("a");
    let config = std::sync::Arc::clone(&broker.machine.core.context.config);
    let name = config.identity.name.as_str();
    for (name, replaces_group_log, only_if_unused, is_accepted) in [
        ("other", true, false, false),
        (name, false, false, false),
        (name, true, true, false),
        (name, true, false, true),
    ] {
        let request = ResyncRequest { broker_name: name.to_owned(), replaces_group_log, only_if_unused };
        let response = broker.call(own::RESYNC, &[], &serde_json::to_string(&request).unwrap());
        let effects =
            [response.code == 0, config.store.resync_marker().exists(), broker.machine.take_failure().is_some()];
        assert_eq!(effects, [is_accepted; 3], "{request:?}");
    }
}

#[test]
fn in_controller_mode_only_a_whole_log_with_a_long_history_is_kept() {
    let replica =
        TestBroker::new().restart_with_config("enableControllerMode = true\ncontrollerAddr = \"127.0.0.1:9878\"");
    let decide = |to, span_millis| {
        let local = LocalLog {
            first: PhysicalOffset(100),
            end: PhysicalOffset(900),
            confirmed: PhysicalOffset(900),
            truncated_time_range: Some((Millis(0), Millis(span_millis))),
            leader_end_at_queue_report: None,
        };
        replica.machine.core.decide_replication(ReplicationRequest::Truncate { to: PhysicalOffset(to) }, &local)
    };
    let quarantine = ReplicationDecision::Quarantine(QuarantineKind::Confirmed);
    assert_eq!(decide(100, POWER_FAILURE_LOSS_MILLIS_MAX + 1), ReplicationDecision::Diverge);
    assert_eq!(decide(100, POWER_FAILURE_LOSS_MILLIS_MAX), quarantine);
    assert_eq!(decide(101, POWER_FAILURE_LOSS_MILLIS_MAX + 1), quarantine);
}

#[test]
fn a_consumer_that_connects_leaves_a_replica_unused() {
    let has_held_data = |broker: &TestBroker| broker.machine.core.metadata.has_held_data(&broker.machine.store.view());
    let mut broker = TestBroker::new();
    broker.heartbeat(1, "g", &["t"]);
    assert!(broker.machine.core.metadata.groups.get("g").is_some());
    assert!(!has_held_data(&broker));
    broker.create_topic("t");
    assert!(has_held_data(&broker));
}
