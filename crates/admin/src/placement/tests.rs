use mqcontainer_protocol::body::condition::{Condition, Participation};
use mqcontainer_protocol::body::maintenance::Assessment;

use super::absence::{allow_stop_of_needed_slaves, assess, assess_unready};
use super::spread::{plan, uneven_counts};
use super::{Group, Mode, Replica};
use crate::Broker;

/// Returns a DLedger group with a replica in each of `containers`, and its master in the first.
fn group(containers: &[i64]) -> Group {
    let replica = |(id, container): (i64, &i64)| Replica {
        broker: Broker { id, ..Broker::from_address(&container.to_string()) },
        id: Some(id),
        container: Some(*container),
        is_running: true,
        condition: Some(Condition::default()),
        replicas_needed: None,
        peers: Vec::new(),
        priority: i32::MAX,
        failed_link: None,
    };
    Group {
        name: "g".to_owned(),
        mode: Mode::Dledger,
        replicas: (0..).zip(containers).map(replica).collect(),
        size: containers.len(),
        replicas_needed: containers.len() / 2 + 1,
        has_conflicting_preferences: false,
        has_failed_link: false,
    }
}

/// Returns a group in the containers 0, 1 and 2 after `change`.
fn changed(change: impl FnOnce(&mut Group)) -> Group {
    let mut group = group(&[0, 1, 2]);
    change(&mut group);
    group
}

fn report(replica: &mut Replica) -> &mut Condition {
    replica.condition.as_mut().unwrap()
}

fn targets(groups: &[Group]) -> Vec<i64> {
    plan(groups).iter().filter_map(|planned| planned.to.container).collect()
}

#[test]
fn every_spread_becomes_even_with_the_fewest_moves() {
    for number in 0..3_i64.pow(6) {
        let masters = Vec::from_iter((0..6).map(|digit| number / 3_i64.pow(digit) % 3));
        let groups = Vec::from_iter(masters.iter().map(|at| group(&[*at, (at + 1) % 3, (at + 2) % 3])));
        let mut counts = [0, 1, 2].map(|container| masters.iter().filter(|at| **at == container).count());
        let surplus: usize = counts.iter().map(|count| count.saturating_sub(2)).sum();
        let moves = plan(&groups);
        assert_eq!((moves.len(), uneven_counts(&groups).is_some()), (surplus, surplus > 0), "{masters:?}");
        let index = |replica: &Replica| usize::try_from(replica.container.unwrap()).unwrap();
        for planned in moves {
            counts[index(planned.from)] -= 1;
            counts[index(planned.to)] += 1;
        }
        assert_eq!(counts, [2; 3]);
    }
}

#[test]
fn masters_move_along_a_chain_of_containers() {
    assert_eq!(targets(&[group(&[0, 1]), group(&[0, 1]), group(&[1, 2])]), [1, 2]);
}

#[test]
fn only_fit_and_equally_preferred_replicas_share_the_masters() {
    let targets_after = |change: fn(&mut Group)| targets(&vec![changed(change); 3]);
    assert_eq!(targets_after(|it| report(&mut it.replicas[1]).is_in_maintenance = true), [2]);
    assert_eq!(targets_after(|it| it.replicas[1].condition = None), [2]);
    assert_eq!(targets_after(|it| report(&mut it.replicas[1]).is_disk_unhealthy = true), [2]);
    assert_eq!(targets_after(|it| report(&mut it.replicas[1]).has_lost_tables = true), [2]);
    assert_eq!(targets_after(|it| it.replicas[1].id = None), [2]);
    assert_eq!(targets_after(|it| it.replicas[1].priority = 0), [1, 1, 1]);
    assert!(targets_after(|it| it.replicas[0].priority = 0).is_empty());
    assert!(targets_after(|it| it.has_conflicting_preferences = true).is_empty());
    assert!(targets_after(|it| it.mode = Mode::MasterSlave).is_empty());
}

#[test]
fn a_container_is_spared_only_if_sends_do_not_need_it() {
    // The numbers of movable masters, immovable masters and obstacles.
    let outcome = |group: Group, container| {
        let assessment = assess(&[group], container, [&"g".to_owned()]);
        [assessment.movable.len(), assessment.immovable.len(), assessment.obstacles.len()]
    };
    assert_eq!(outcome(group(&[0, 1, 2]), 0), [1, 0, 0]);
    assert_eq!(outcome(group(&[0, 1, 2]), 1), [0, 0, 0]);
    assert_eq!(outcome(group(&[0, 0, 0]), 0), [0, 1, 0]);
    assert_eq!(outcome(group(&[0, 1, 1]), 1), [0, 0, 1]);
    assert_eq!(outcome(group(&[0, 1, 2]), 3), [0, 0, 1], "a replica that is not registered");
    assert_eq!(outcome(changed(|it| it.replicas.truncate(1)), 0), [0, 0, 1]);
    assert_eq!(outcome(changed(|it| report(&mut it.replicas[2]).is_in_maintenance = true), 1), [0, 0, 1]);
    assert_eq!(outcome(changed(|it| it.replicas[2].condition = None), 0), [0, 0, 1]);
    assert_eq!(outcome(changed(|it| report(&mut it.replicas[2]).is_disk_unhealthy = true), 0), [0, 0, 1]);
    assert_eq!(outcome(changed(|it| report(&mut it.replicas[2]).is_disk_unhealthy = true), 1), [0, 0, 1]);
    assert_eq!(outcome(changed(|it| report(&mut it.replicas[2]).is_disk_unhealthy = true), 2), [0, 0, 0]);
    assert_eq!(outcome(changed(|it| it.replicas[2].condition = None), 2), [0, 0, 0]);
    let both_catch_up = changed(|it| {
        it.replicas[1..].iter_mut().for_each(|replica| report(replica).participation = Participation::CatchingUp)
    });
    assert_eq!(outcome(both_catch_up, 2), [0, 0, 1]);
    let only_complete = changed(|it| it.replicas[1..].iter_mut().for_each(|it| report(it).has_lost_tables = true));
    assert_eq!([0, 1].map(|container| outcome(only_complete.clone(), container)), [[0, 1, 0], [0, 0, 0]]);
    let pair = |replicas_needed| Group { mode: Mode::MasterSlave, replicas_needed, ..group(&[0, 1]) };
    assert_eq!(outcome(pair(2), 0), [0, 1, 0]);
    assert_eq!(outcome(pair(2), 1), [0, 1, 0]);
    assert_eq!(outcome(pair(1), 1), [0, 0, 0]);
    let other_slave_is_down = Group { mode: Mode::MasterSlave, ..changed(|it| it.replicas[2].condition = None) };
    assert_eq!(outcome(other_slave_is_down, 1), [0, 0, 1]);
}

#[test]
fn the_refusal_of_0_1_5_to_stop_the_only_slave_becomes_a_question() {
    const REFUSAL: &str = "g needs 2 of its replicas for sends, and has 1 elsewhere that are in sync";
    for (mode, containers, expected) in [
        (Mode::MasterSlave, &[0, 1][..], [1, 0]),
        (Mode::MasterSlave, &[0, 1, 2], [0, 1]),
        (Mode::Dledger, &[0, 1], [0, 1]),
    ] {
        let mut assessment = Assessment { obstacles: vec![REFUSAL.to_owned()], ..Assessment::default() };
        allow_stop_of_needed_slaves(&[Group { mode, ..group(containers) }], &mut assessment);
        assert_eq!([assessment.immovable.len(), assessment.obstacles.len()], expected, "{mode:?} {containers:?}");
    }
}

#[test]
fn an_unready_replica_is_spared_only_if_its_group_works_without_it() {
    let is_spared = |groups: &[Group]| {
        let mut assessment = Assessment::default();
        assess_unready(groups, 2, [&"g".to_owned()], &mut assessment);
        assessment.obstacles.is_empty()
    };
    assert!(is_spared(&[changed(|it| it.replicas.truncate(2))]));
    assert!(!is_spared(&[changed(|it| it.replicas.truncate(1))]));
    assert!(!is_spared(&[changed(|it| it.replicas[0].condition = None)]));
    assert!(!is_spared(&[]));
}
