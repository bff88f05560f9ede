//! Test of the replicated log with a minimal state machine instead of a broker: three members maintain a sum and
//! continue after losing their leader. The `controller` module tests the real Controller state machine.

#![allow(clippy::disallowed_methods, reason = "tests")]

mod controller;
mod member;

use mqcontainer_protocol::raft::{MemberId, Message};

use member::Member;

/// The simulated duration of one step.
const STEP_MILLIS: i64 = 10;

/// Three members and the messages in flight between them.
struct Group {
    members: Vec<Option<Member>>,
    in_flight: Vec<(usize, MemberId, Message)>,
    now: i64,
}

impl Group {
    fn start(root: &std::path::Path) -> Group {
        let members = (0..3).map(|id| Some(Member::open(&root.join(id.to_string()), id, 0))).collect();
        Group { members, in_flight: Vec::new(), now: 0 }
    }

    /// Delivers the messages in flight, runs a turn of each member and replicates from the leader to its followers.
    fn step(&mut self) {
        self.now += STEP_MILLIS;
        let in_flight = std::mem::take(&mut self.in_flight);
        for (from, to, message) in in_flight {
            if let Some(member) = self.members.get_mut(to.0 as usize).and_then(Option::as_mut) {
                member.receive(MemberId(u32::try_from(from).unwrap()), message);
            }
        }
        for (id, member) in self.members.iter_mut().enumerate() {
            if let Some(member) = member {
                let messages = member.turn(self.now);
                self.in_flight.extend(messages.into_iter().map(|(to, message)| (id, to, message)));
            }
        }
        for follower in 0..self.members.len() {
            let Some(leader) = self.members[follower].as_ref().and_then(Member::leader) else { continue };
            let Some(mut member) = self.members[follower].take() else { continue };
            if let Some(leader) = self.members[leader.0 as usize].as_mut() {
                member.replicate_from(leader);
            }
            self.members[follower] = Some(member);
        }
    }

    fn run_until(&mut self, description: &str, condition: impl Fn(&Group) -> bool) {
        for _ in 0..2_000 {
            if condition(self) {
                return;
            }
            self.step();
        }
        panic!("timed out after 20 s waiting until {description}");
    }

    fn leader(&self) -> Option<usize> {
        self.members.iter().position(|member| member.as_ref().is_some_and(Member::is_leader))
    }

    fn add(&mut self, number: i64) {
        let leader = self.leader().unwrap();
        self.members[leader].as_mut().unwrap().add(number);
    }

    fn sums(&self) -> Vec<i64> {
        self.members.iter().flatten().map(|member| member.sum).collect()
    }
}

#[test]
fn replicated_sum_survives_leader_loss() {
    let dir = tempfile::tempdir().unwrap();
    let mut group = Group::start(dir.path());
    group.run_until("a leader is elected", |group| group.leader().is_some());
    (1..=10).for_each(|number| group.add(number));
    group.run_until("all members have the sum", |group| group.sums() == [55; 3]);

    // An entry that only the leader has may be lost, but committed entries must survive.
    let first = group.leader().unwrap();
    group.add(1_000);
    group.members[first] = None;
    group.run_until("a new leader is elected", |group| group.leader().is_some());
    group.add(5);
    group.run_until("both survivors have the sum", |group| group.sums() == [60; 2]);

    // The old leader restarts with an uncommitted entry and must truncate it.
    group.members[first] = Some(Member::open(&dir.path().join(first.to_string()), first, group.now));
    group.run_until("all members have the sum again", |group| group.sums() == [60; 3]);
}
