//! Worlds in which the clients of `lite/clients.rs` ask whoever leads, or believes so.

use super::clients::Asked;
use super::draws::Fault;
use super::{Happening, World, run_world, world};
use crate::brokers::lite::clients::{Clients, Mistake};
use crate::brokers::lite::{JUMP_MILLIS, catch, expire_at_replica, run_seeds};

const SEEDS: u64 = 4;

impl World {
    pub(super) fn use_lite_topics(&mut self) {
        let pause = self.below(20);
        self.happens(pause, Happening::Lite);
        if self.faulty && self.below(250) == 0 {
            let now = self.now;
            self.nodes.iter_mut().for_each(|node| node.clocks.push((now, node.clock() + JUMP_MILLIS)));
        }
        let (is_calm, strikes, anybody) = (!self.faulty, self.faulty && self.chance.percent(10), self.anybody());
        let Some(member) = self.leader() else { return };
        let (now, life) = (self.both(member).wall, self.nodes[member].lives);
        let Some(clients) = &mut self.lite else { return };
        if strikes
            && clients.mistake == Some(Mistake::ReplicaExpires)
            && let Some(replica) = self.nodes[anybody].life.as_mut().filter(|living| !living.leads())
        {
            expire_at_replica(&mut replica.machine.store);
        }
        if is_calm && let Some(leader) = &self.nodes[member].life {
            clients.read_journal(&leader.machine.store.view());
            if clients.is_done() {
                return;
            }
        }
        let (command, purpose) = clients.next(now, is_calm);
        self.tell(|| format!("n{member} is asked {} for {purpose:?}", command.code));
        self.ask(member, command, Asked::Lite((member, life), purpose));
    }

    /// Members with the same log have the same lite topics.
    fn check_lite_topics(&self) -> Result<(), String> {
        let views = self.nodes.iter().flat_map(|node| &node.life).map(|living| living.machine.store.view());
        let mut known = std::collections::BTreeMap::new();
        for view in views {
            let queues = view.lite_queues(None).into_iter();
            let ends = queues.map(|queue| (view.queue_range(&queue, mqcontainer::store::LITE_QUEUE).max.0, queue));
            let ends: Vec<_> = ends.filter(|(end, _)| *end > 0).collect();
            let other = known.entry(view.dispatched()).or_insert_with(|| ends.clone());
            if *other != ends {
                return Err(format!("one member has the lite topics {other:?}, another {ends:?}"));
            }
        }
        Ok(())
    }
}

fn run(seed: u64, mistake: Option<Mistake>) -> Result<Clients, String> {
    let mut world = world(seed, None);
    // These take messages that no leader has let expire, or make the age of one uncertain.
    world.draws.faults.retain(|fault| ![Fault::SetClock, Fault::TurnBit, Fault::Clean].contains(fault));
    let mut clients = Clients::new(seed, mistake);
    clients.deletes = seed % 3 == 2;
    world.lite = Some(clients);
    world.happens(500, Happening::Lite);
    let outcome = run_world(&mut world).and_then(|_| world.check_lite_topics());
    let clients = world.lite.unwrap();
    match outcome {
        // The run was cut short, so messages are still owed.
        Err(violation) if violation.starts_with("at ") => Err(violation),
        outcome => clients.check().and(outcome).map(|()| clients),
    }
}

#[test]
fn lite_seeds_of_a_group() {
    run_seeds(SEEDS, run);
}

/// A former leader has an offset that never reached the log. The next leader lets the lite topic expire, a send creates
/// it again, and the former leader is elected again.
#[test]
fn an_unlogged_offset_does_not_outlive_its_lite_topic() {
    assert_eq!(run(100_019, None).err(), None);
}

#[test]
fn lite_mistakes_of_a_group_are_caught() {
    catch(Mistake::ReplicaExpires, run);
}
