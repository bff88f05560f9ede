//! A small state machine on a replicated log, without a broker: three members keep one sum, and go on with it when their leader is gone.
//! `controller` has the real one.

#![allow(clippy::disallowed_methods, reason = "tests")]

mod controller;
mod member;

use mqcontainer::protocol::raft::{MemberId, Message};

use member::Member;

/// Simulated milliseconds of one step.
const STEP_MILLIS: i64 = 10;

/// Three members, and what they say to each other.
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

    /// Everybody hears what was said to it, does what follows, and copies from its leader.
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
        panic!("not within 20 s: {description}");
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
    group.run_until("somebody leads", |group| group.leader().is_some());
    (1..=10).for_each(|number| group.add(number));
    group.run_until("all have the sum", |group| group.sums() == [55; 3]);

    // What nobody else has may be lost, and what was committed is not.
    let first = group.leader().unwrap();
    group.add(1_000);
    group.members[first] = None;
    group.run_until("another one leads", |group| group.leader().is_some());
    group.add(5);
    group.run_until("both have the sum", |group| group.sums() == [60; 2]);

    // It comes back with an entry too many, and gives it up.
    group.members[first] = Some(Member::open(&dir.path().join(first.to_string()), first, group.now));
    group.run_until("all have the sum again", |group| group.sums() == [60; 3]);
}
