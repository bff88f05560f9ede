//! Links between brokers: in order and without loss while they stand, as TCP is; cut, one-way cut and slow as networks are.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mqcontainer::protocol::ha::{Report, TransferHeader, Welcome};

/// One connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkId(pub u64);

/// What it carries.
#[derive(Clone, Debug)]
pub enum LinkMessage {
    /// What it says of its log is looked at when it reports.
    Hello,
    Welcome(Welcome),
    Frame(TransferHeader, Bytes),
    Report(Report),
    /// The other side is gone.
    End,
}

/// A connection between two members.
#[derive(Clone, Debug)]
pub struct Link {
    pub follower: usize,
    pub leader: usize,
    /// The leader's life that this link leads to; what a dead leader sent may still arrive.
    pub incarnation: u64,
    /// When the last message of each direction arrives: to the follower, to the leader.
    last_arrival: [i64; 2],
    /// What waits for the way to be free again.
    held: [Vec<LinkMessage>; 2],
    /// Which side knows that it is over.
    closed: [bool; 2],
}

/// All connections, and which ways between machines are cut.
#[derive(Debug, Default)]
pub struct Network {
    pub links: BTreeMap<LinkId, Link>,
    partitioned: BTreeSet<(usize, usize)>,
    next_link_id: u64,
}

/// Which way a message goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    ToFollower,
    ToLeader,
}

impl Network {
    pub fn connect(&mut self, follower: usize, (leader, incarnation): (usize, u64), now: i64) -> LinkId {
        let id = LinkId(self.next_link_id);
        self.next_link_id += 1;
        let (last_arrival, held, ended) = ([now; 2], Default::default(), [false; 2]);
        self.links.insert(id, Link { follower, leader, incarnation, last_arrival, held, closed: ended });
        id
    }

    /// One side hears that the link is over; when both know, nothing is left of it.
    pub fn mark_closed(&mut self, id: LinkId, direction: Direction) {
        let Some(link) = self.links.get_mut(&id) else { return };
        link.closed[direction as usize] = true;
        if link.closed == [true; 2] {
            self.links.remove(&id);
        }
    }

    pub fn partitioned(&mut self, from: usize, to: usize) {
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

    /// Whether some way from this machine is cut.
    pub fn has_outbound_partition(&self, from: usize) -> bool {
        self.partitioned.iter().any(|(cut, _)| *cut == from)
    }

    /// Sends a message: when it arrives, or `None` while the way is cut.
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

    /// Every way is free again: what has waited, in its order.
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
