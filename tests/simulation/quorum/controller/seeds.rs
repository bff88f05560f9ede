//! Faults by chance. The world checks at every step that no two replicas hold a lease, and that an epoch has one master.

use super::elections::OURS;
use super::world::{World, command};

/// `CONTROLLER_SEEDS=2000 cargo test --test simulation quorum::controller::seeds` runs more.
const SEEDS: u64 = 16;

#[test]
fn nothing_that_was_answered_is_lost() {
    let seeds = std::env::var("CONTROLLER_SEEDS").map_or(SEEDS, |seeds| seeds.parse().unwrap());
    let (mut answered, mut epochs) = (0, 0);
    for seed in 0..seeds {
        println!("seed {seed}");
        let mut world = World::with_group([3, 5, 3, 1][seed as usize % 4], seed, &[OURS; 3]);
        (world.loss_permille, world.delay_max) = (world.chance.between(0, 100), world.chance.between(0, 120));
        let mut calls = Vec::new();
        for round in 0..40 {
            let name = format!("g{round}");
            let fields = format!("brokerName={name} appliedBrokerId=1 registerCheckCode=x");
            calls.push((name, world.put(world.leader().unwrap_or(0), command(1013, &fields, ""))));
            let (before, after) = (world.chance.between(0, 200), world.chance.between(0, 2_000));
            world.pass(before);
            disturb(&mut world);
            world.pass(after);
        }
        heal(&mut world);
        world.replicas.values_mut().for_each(|replica| replica.unheard_by.clear());
        world.until("all agree on a master", |world| world.is_settled() && world.master().is_some());
        let groups = world.groups();
        for (name, _) in
            calls.iter().filter(|(_, call)| world.answers[*call].as_ref().is_some_and(|answer| answer.code == 0))
        {
            assert!(groups.iter().any(|group| group.name == *name), "{name} is lost");
            answered += 1;
        }
        epochs += world.masters.len() as u64;
    }
    assert!(answered > 10 * seeds && epochs > 2 * seeds, "too little happened: {answered} answers, {epochs} epochs");
}

fn disturb(world: &mut World) {
    let size = world.nodes.len();
    let (any, other) = (world.chance.below(size), world.chance.below(size));
    let node = world.leader().filter(|_| world.chance.permille(600)).unwrap_or(any);
    match world.chance.below(12) {
        0 | 1 => world.kill(node),
        2 => world.isolate(node),
        3 => world.cuts.push((node, other)),
        4 => world.nodes[node].disk_fails = true,
        5 if size > 1 && world.is_settled() => {
            world.kill(node);
            world.nodes[node].file = None;
        }
        5..=7 => {
            world.replicas.values_mut().for_each(|replica| replica.unheard_by.clear());
            let master = world.master().unwrap_or(1);
            world.replica(master).unheard_by = (0..size).filter(|_| world.chance.permille(700)).collect();
        }
        _ => heal(world),
    }
}

fn heal(world: &mut World) {
    world.cuts.clear();
    for node in 0..world.nodes.len() {
        world.nodes[node].disk_fails = false;
        if world.nodes[node].machine.is_none() {
            world.start(node);
        }
    }
}
