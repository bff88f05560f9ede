//! Simulated network between brokers. Like TCP, an open link delivers messages in order and without loss. Links can be
//! slow, and partitioned in one or both directions.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mqcontainer::protocol::ha::{Report, TransferHeader, Welcome};

/// Identifies one replication connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkId(pub u64);

/// A message on a replication link.
#[derive(Clone, Debug)]
pub enum LinkMessage {
    /// The follower's greeting. It carries no log state here; the leader checks the follower's log when the first
    /// report arrives.
    Hello,
    /// The leader's response to `Hello`, with its log end and epochs.
    Welcome(Welcome),
    /// Log data from the leader. An empty frame is a heartbeat.
    Frame(TransferHeader, Bytes),
    /// The follower's report of how far its log reaches.
    Report(Report),
    /// The peer has closed the connection.
    End,
}

/// A connection between two members.
#[derive(Clone, Debug)]
pub struct Link {
    pub follower: usize,
    pub leader: usize,
    /// The incarnation (run of the process) of the leader that this link connects to. Data sent by a leader may still
    /// arrive after it has crashed.
    pub incarnation: u64,
    /// Arrival time of the latest message in each direction: to the follower, then to the leader.
    last_arrival: [i64; 2],
    /// Messages in each direction that are held back until the partition heals.
    held: [Vec<LinkMessage>; 2],
    /// Whether each side has seen the connection close.
    closed: [bool; 2],
}

/// All connections, and the directed partitions between hosts.
#[derive(Debug, Default)]
pub struct Network {
    pub links: BTreeMap<LinkId, Link>,
    /// The blocked directions, as `(from, to)` host indexes.
    partitioned: BTreeSet<(usize, usize)>,
    next_link_id: u64,
}

/// The direction of a message on a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    ToFollower,
    ToLeader,
}

impl Network {
    pub fn connect(&mut self, follower: usize, (leader, incarnation): (usize, u64), now: i64) -> LinkId {
        let id = LinkId(self.next_link_id);
        self.next_link_id += 1;
        let (last_arrival, held, closed) = ([now; 2], Default::default(), [false; 2]);
        self.links.insert(id, Link { follower, leader, incarnation, last_arrival, held, closed });
        id
    }

    /// Records that the receiving side of `direction` has seen the link close. The link is removed once both sides
    /// have.
    pub fn mark_closed(&mut self, id: LinkId, direction: Direction) {
        let Some(link) = self.links.get_mut(&id) else { return };
        link.closed[direction as usize] = true;
        if link.closed == [true; 2] {
            self.links.remove(&id);
        }
    }

    /// Starts a one-way partition, which holds back all messages from host `from` to host `to`.
    pub fn start_partition(&mut self, from: usize, to: usize) {
        if from != to {
            self.partitioned.insert((from, to));
        }
    }

    pub fn is_partitioned(&self, from: usize, to: usize) -> bool {
        self.partitioned.contains(&(from, to))
    }

    pub fn has_partition(&self) -> bool {
        !self.partitioned.is_empty()
    }

    /// Returns whether a partition blocks this host's messages to at least one other host.
    pub fn has_outbound_partition(&self, from: usize) -> bool {
        self.partitioned.iter().any(|(source, _)| *source == from)
    }

    /// Sends a message from host `from` to host `to` with a latency of `delay` ms, and returns it with its arrival
    /// time. Returns `None` if a partition holds it back or the link is gone.
    pub fn send(
        &mut self,
        id: LinkId,
        direction: Direction,
        (message, delay): (LinkMessage, i64),
        (from, to, now): (usize, usize, i64),
    ) -> Option<(i64, LinkMessage)> {
        let is_partitioned = self.is_partitioned(from, to);
        let link = self.links.get_mut(&id)?;
        let index = direction as usize;
        if is_partitioned {
            link.held[index].push(message);
            return None;
        }
        link.last_arrival[index] = link.last_arrival[index].max(now + delay);
        Some((link.last_arrival[index], message))
    }

    /// Removes all partitions and returns the messages that were held back, in order.
    pub fn heal(&mut self) -> Vec<(LinkId, Direction, LinkMessage)> {
        self.partitioned.clear();
        let mut waiting = Vec::new();
        for (id, link) in &mut self.links {
            for (direction, held) in [Direction::ToFollower, Direction::ToLeader].into_iter().zip(&mut link.held) {
                waiting.extend(held.drain(..).map(|message| (*id, direction, message)));
            }
        }
        waiting
    }
}
