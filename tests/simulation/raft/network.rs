//! Simulated network. Raft messages may be lost, duplicated, delayed and reordered. Replication streams deliver in
//! order until they break.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer_protocol::ha::Epoch;

use crate::raft::log::Record;
use crate::support::rng::SeededRng;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId(pub u64);

/// A message on a replication link.
#[derive(Clone, Debug)]
pub enum StreamMessage {
    /// The follower opens the link.
    Hello,
    /// The leader accepts the link, and reports its epochs and the end of its log.
    Welcome { epochs: Vec<Epoch>, end: i64 },
    /// The offsets up to which the follower has written and fsynced its log.
    Report { written: i64, durable: i64 },
    /// Records from the leader, the first of which starts at the offset `from`.
    Frame { from: i64, records: Vec<Record> },
    /// The peer has closed the link.
    End,
}

/// A connection from a follower to its leader, valid for one term.
#[derive(Clone, Copy, Debug)]
pub struct Stream {
    pub follower: usize,
    pub leader: usize,
    pub term: i32,
    /// The incarnation (run) of the leader's process to which the follower connected.
    pub leader_incarnation: u64,
    /// The arrival time of the latest message in each direction: to the follower, then to the leader.
    last_arrival: [i64; 2],
}

#[derive(Debug)]
pub struct Network {
    pub rng: SeededRng,
    /// The share of Raft messages that are lost, per thousand. The next two fields are the shares that are duplicated
    /// and that arrive very late.
    pub lost_permille: i64,
    pub duplicated_permille: i64,
    pub late_permille: i64,
    /// The share of stream messages that stall their stream for a while, per thousand.
    pub stall_permille: i64,
    pub streams: BTreeMap<StreamId, Stream>,
    /// The partitioned directions, as `(from, to)` member indexes.
    cut: BTreeSet<(usize, usize)>,
    next_stream_id: u64,
}

impl Network {
    pub fn new(mut rng: SeededRng) -> Network {
        let lost_permille = [0, 10, 100, 300][rng.index(4)];
        let duplicated_permille = [0, 20, 200][rng.index(3)];
        let late_permille = [0, 20, 150][rng.index(3)];
        let stall_permille = [0, 10, 60][rng.index(3)];
        let (streams, cut) = Default::default();
        Network {
            rng,
            lost_permille,
            duplicated_permille,
            late_permille,
            stall_permille,
            streams,
            cut,
            next_stream_id: 0,
        }
    }

    /// Starts a one-way partition, which drops all messages from `from` to `to`.
    pub fn cut(&mut self, from: usize, to: usize) {
        self.cut.insert((from, to));
    }

    pub fn is_cut(&self, from: usize, to: usize) -> bool {
        self.cut.contains(&(from, to))
    }

    /// Removes all network partitions.
    pub fn remove_partitions(&mut self) {
        self.cut.clear();
    }

    /// Removes all partitions and stops losing, duplicating and delaying messages.
    pub fn heal(&mut self) {
        self.remove_partitions();
        (self.lost_permille, self.duplicated_permille, self.late_permille, self.stall_permille) = (0, 0, 0, 0);
    }

    /// Returns a random message delay in microseconds.
    pub fn delay(&mut self) -> i64 {
        match self.is_late() {
            true => self.long_delay(),
            false => self.rng.between(200, 4_000),
        }
    }

    /// Decides at random whether the next message arrives very late.
    pub fn is_late(&mut self) -> bool {
        self.rng.permille(self.late_permille)
    }

    /// Returns the delay of a very late message: up to 1.5 s, which is several election timeouts.
    pub fn long_delay(&mut self) -> i64 {
        self.rng.between(10_000, 1_500_000)
    }

    /// Returns one delay for each delivery of a message: none if it is lost, two if it is duplicated.
    pub fn delivery_delays(&mut self, from: usize, to: usize) -> Vec<i64> {
        if self.is_cut(from, to) || self.rng.permille(self.lost_permille) {
            return Vec::new();
        }
        let count = if self.rng.permille(self.duplicated_permille) { 2 } else { 1 };
        (0..count).map(|_| self.delay()).collect()
    }

    pub fn open(
        &mut self,
        follower: usize,
        (leader, leader_incarnation): (usize, u64),
        term: i32,
        now: i64,
    ) -> StreamId {
        let id = StreamId(self.next_stream_id);
        self.next_stream_id += 1;
        self.streams.insert(id, Stream { follower, leader, term, leader_incarnation, last_arrival: [now; 2] });
        id
    }

    /// Returns the arrival time of the next message on a stream. If the network path is cut, closes the stream and
    /// returns `None`.
    pub fn schedule_arrival(&mut self, id: StreamId, to_leader: bool, now: i64) -> Option<i64> {
        // A stall also delays all later messages, as a lost packet does in TCP.
        let stalls = self.rng.permille(self.stall_permille);
        let delay = if stalls { self.rng.between(10_000, 700_000) } else { self.rng.between(200, 4_000) };
        let stream = self.streams.get_mut(&id)?;
        let (from, to) = if to_leader { (stream.follower, stream.leader) } else { (stream.leader, stream.follower) };
        if self.cut.contains(&(from, to)) {
            self.streams.remove(&id);
            return None;
        }
        let last_arrival = &mut stream.last_arrival[usize::from(to_leader)];
        *last_arrival = (*last_arrival).max(now + delay);
        Some(*last_arrival)
    }
}
