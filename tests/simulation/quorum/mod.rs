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
    said: Vec<(usize, MemberId, Message)>,
    now: i64,
}

impl Group {
    fn begin(root: &std::path::Path) -> Group {
        let members = (0..3).map(|id| Some(Member::open(&root.join(id.to_string()), id, 0))).collect();
        Group { members, said: Vec::new(), now: 0 }
    }

    /// Everybody hears what was said to it, does what follows, and copies from its leader.
    fn step(&mut self) {
        self.now += STEP_MILLIS;
        let said = std::mem::take(&mut self.said);
        for (from, to, message) in said {
            if let Some(member) = self.members.get_mut(to.0 as usize).and_then(Option::as_mut) {
                member.hear(MemberId(u32::try_from(from).unwrap()), message);
            }
        }
        for (id, member) in self.members.iter_mut().enumerate() {
            if let Some(member) = member {
                let messages = member.turn(self.now);
                self.said.extend(messages.into_iter().map(|(to, message)| (id, to, message)));
            }
        }
        for follower in 0..self.members.len() {
            let Some(leader) = self.members[follower].as_ref().and_then(Member::leader) else { continue };
            let Some(mut member) = self.members[follower].take() else { continue };
            if let Some(leader) = self.members[leader.0 as usize].as_mut() {
                member.copy(leader);
            }
            self.members[follower] = Some(member);
        }
    }

    fn until(&mut self, what: &str, is_so: impl Fn(&Group) -> bool) {
        for _ in 0..2_000 {
            if is_so(self) {
                return;
            }
            self.step();
        }
        panic!("not within 20 s: {what}");
    }

    fn leader(&self) -> Option<usize> {
        self.members.iter().position(|member| member.as_ref().is_some_and(Member::leads))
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
fn a_sum_survives_its_leader() {
    let folder = tempfile::tempdir().unwrap();
    let mut group = Group::begin(folder.path());
    group.until("somebody leads", |group| group.leader().is_some());
    (1..=10).for_each(|number| group.add(number));
    group.until("all have the sum", |group| group.sums() == [55; 3]);

    // What nobody else has may be lost, and what was committed is not.
    let first = group.leader().unwrap();
    group.add(1_000);
    group.members[first] = None;
    group.until("another one leads", |group| group.leader().is_some());
    group.add(5);
    group.until("both have the sum", |group| group.sums() == [60; 2]);

    // It comes back with an entry too many, and gives it up.
    group.members[first] = Some(Member::open(&folder.path().join(first.to_string()), first, group.now));
    group.until("all have the sum again", |group| group.sums() == [60; 3]);
}
