//! Messages that may be lost, doubled, late and out of order; streams that are in order until they break.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer::protocol::ha::Epoch;

use crate::raft::log::Record;
use crate::support::rng::SeededRng;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId(pub u64);

/// What a link of the log carries.
#[derive(Clone, Debug)]
pub enum StreamMessage {
    Hello,
    Welcome {
        epochs: Vec<Epoch>,
        end: i64,
    },
    /// What the follower has, and what of it is safe.
    Report {
        written: i64,
        durable: i64,
    },
    Frame {
        from: i64,
        records: Vec<Record>,
    },
    End,
}

/// A connection from a follower to its leader, of one term.
#[derive(Clone, Copy, Debug)]
pub struct Stream {
    pub follower: usize,
    pub leader: usize,
    pub term: i32,
    /// Of the leader's process.
    pub leader_incarnation: u64,
    last_arrival: [i64; 2],
}

#[derive(Debug)]
pub struct Network {
    pub rng: SeededRng,
    pub lost_permille: i64,
    pub duplicated_permille: i64,
    pub late_permille: i64,
    pub stall_permille: i64,
    pub streams: BTreeMap<StreamId, Stream>,
    cut: BTreeSet<(usize, usize)>,
    next_stream_id: u64,
}

impl Network {
    pub fn new(mut rng: SeededRng) -> Network {
        let lost_permille = [0, 10, 100, 300][rng.below(4)];
        let duplicated_permille = [0, 20, 200][rng.below(3)];
        let late_permille = [0, 20, 150][rng.below(3)];
        let stall_permille = [0, 10, 60][rng.below(3)];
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

    pub fn cut(&mut self, from: usize, to: usize) {
        self.cut.insert((from, to));
    }

    pub fn is_cut(&self, from: usize, to: usize) -> bool {
        self.cut.contains(&(from, to))
    }

    /// All ways are free again.
    pub fn restore_links(&mut self) {
        self.cut.clear();
    }

    /// From now on nothing is lost.
    pub fn heal(&mut self) {
        self.restore_links();
        (self.lost_permille, self.duplicated_permille, self.late_permille, self.stall_permille) = (0, 0, 0, 0);
    }

    /// Microseconds until a message arrives; a very late one comes after an election or two.
    pub fn delay(&mut self) -> i64 {
        match self.is_late() {
            true => self.long_delay(),
            false => self.rng.between(200, 4_000),
        }
    }

    pub fn is_late(&mut self) -> bool {
        self.rng.permille(self.late_permille)
    }

    pub fn long_delay(&mut self) -> i64 {
        self.rng.between(10_000, 1_500_000)
    }

    /// When the copies of a message arrive: none, one or two.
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

    /// When the next word of a stream arrives; a cut way breaks the stream.
    pub fn schedule_arrival(&mut self, id: StreamId, to_leader: bool, now: i64) -> Option<i64> {
        // A stall holds up what comes after it, as a lost packet does on TCP.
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
