//! Who answers, and what becomes of the file. `tests/interop` compares the answers with those of Java's Controller.

use mqcontainer::controller::{Machine, OpenError};
use mqcontainer::protocol::codes::own;
use mqcontainer::protocol::ids::Moment;

use super::world::{World, command, number};

#[test]
fn followers_send_callers_to_the_leader() {
    let mut world = World::with_group(5, 1, &["", ""]);
    let leader = world.leader().unwrap();
    let address = format!("controller{leader}:9878");
    let mut ask = |code| {
        let call = world.put((leader + 1) % 5, command(code, "", ""));
        world.answer(call)
    };
    for code in [1001, 1002, 1003, 1004, 1006, 1011, 1012, 1013] {
        let answer = ask(code);
        assert!(answer.code == 2007 && answer.remark.unwrap().ends_with(&address), "{code}");
    }
    assert_eq!(ask(1005).ext.get("controllerLeaderAddress"), Some(address.as_str()));
}

#[test]
fn a_change_is_not_answered_before_a_majority_has_it_on_disk() {
    let mut world = World::new(3, 1);
    let leader = world.leader().unwrap();
    (0..3).for_each(|node| world.nodes[node].disk_fails = node != leader);
    let call = world.put(leader, command(1013, "appliedBrokerId=1 registerCheckCode=x", ""));
    world.pass(5_000);
    assert!(world.answers[call].is_none());
    world.nodes[(leader + 1) % 3].disk_fails = false;
    assert_eq!(world.answer(call).code, 0);
}

#[test]
fn neither_heartbeats_nor_elections_make_the_log_grow() {
    let mut world = World::with_group(1, 1, &["", ""]);
    let before = world.nodes[0].file.clone().unwrap();
    world.pass(60_000);
    assert_eq!(world.nodes[0].file.as_ref(), Some(&before));
    world.ask(1009, "", "enableElectUncleanMaster=true");
    for round in 0..2_000 {
        assert_eq!(world.ask(1002, &format!("brokerId={} designateElect=true", 2 - round % 2), "").code, 0);
    }
    assert!(world.nodes[0].file.as_ref().unwrap().len() < before.len() + 20);
    world.start(0);
    world.pass(100);
    assert_eq!(number(&world.ask(1004, "", ""), "masterEpoch"), Some(2_001));
}

#[test]
fn a_damaged_file_is_refused_and_a_deleted_one_is_copied_again() {
    let mut world = World::with_group(3, 1, &["", ""]);
    let (config, file) = (world.nodes[0].config.clone(), world.nodes[0].file.clone().unwrap());
    for at in 0..file.len() {
        let mut turned = file.clone();
        turned[at] ^= 1 << world.chance.below(8);
        for damaged in [&turned, &file[..at]] {
            let opened = Machine::<()>::open(config.clone(), Some(damaged), Moment(0), 1);
            assert!(matches!(opened, Err(OpenError::Damaged { .. })), "{at}");
        }
    }
    let alone = World::new(1, 1).nodes.remove(0).config;
    assert!(matches!(Machine::<()>::open(alone, Some(&file), Moment(0), 1), Err(OpenError::OtherMembers { .. })));
    world.kill(0);
    world.nodes[0].file = None;
    world.start(0);
    world.until("it has what the others have", World::is_settled);
    assert_eq!(world.groups()[0].in_sync, [1, 2]);
}

#[test]
fn nonsense_is_answered_and_leaves_a_file_that_opens() {
    const FIELDS: &str = "brokerId appliedBrokerId registerCheckCode brokerAddr brokerAddress masterBrokerId masterEpoch designateElect epoch \
                          heartbeatTimeoutMills life knownEpoch spentEpoch fences brokerControllerIdsToClean isCleanLivingBroker brokerName";
    const VALUES: [&str; 8] = ["", "0", "-1", "2", "true", "2147483647", "9223372036854775807", "\"{é\\\u{1}"];
    const BODIES: [&str; 4] = ["", "[\"1\"]", "{\"syncStateSet\":[1,1,2],\"syncStateSetEpoch\":1}", "{"];
    const CODES: [i32; 11] = [904, 1001, 1002, 1003, 1004, 1006, 1009, 1011, 1012, 1013, own::CONTROLLER_PEER];
    let mut world = World::new(1, 1);
    for _ in 0..3_000 {
        let chance = &mut world.chance;
        let field = |name| format!("{name}={} ", VALUES.get(chance.below(20)).unwrap_or(&"1"));
        let fields: String = FIELDS.split_whitespace().map(field).collect();
        let (code, body) = (CODES[chance.below(CODES.len())], BODIES[chance.below(BODIES.len())]);
        let answer = world.ask(code, &fields, body);
        assert_eq!(answer.code == 0, answer.remark.is_none(), "{code} {fields}");
    }
    let names = |world: &World| world.groups().into_iter().map(|group| group.name).collect::<Vec<_>>();
    let before = names(&world);
    world.kill(0);
    world.start(0);
    world.pass(100);
    assert!(!before.is_empty() && names(&world) == before);
}
