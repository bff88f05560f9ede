//! Scripted runs for what a floor hides in the archive, and for when the deletion of hidden objects stops.

use mqcontainer::protocol::ids::Millis;
use mqcontainer::store::{ArchiveRole, KeyQuery};

use super::healing::CLEANING_INTERVAL_MILLIS;
use super::rules::{BUCKET, group, group_with_history};
use super::stories::LEADER;
use super::world::World;

fn demote_after_first_deletion(world: &mut World) {
    if world.network.state().deletions.is_empty() {
        world.scripted_action = Some(demote_after_first_deletion);
    } else {
        world.members[LEADER].store().set_archive_role(ArchiveRole::Undecided);
    }
}

#[test]
fn a_master_that_loses_its_role_within_an_upload_deletes_no_further_object() {
    let simulation = group_with_history(BUCKET);
    let objects = simulation.names("data");
    let manifests = simulation.names("manifests");
    simulation.purge_all();
    simulation.world().flush_leader();
    simulation.world().scripted_action = Some(demote_after_first_deletion);
    simulation.repeat(3, CLEANING_INTERVAL_MILLIS);
    assert_eq!(simulation.names("data").len(), objects.len() - 1);
    assert_eq!(simulation.names("manifests"), manifests);
}

#[test]
fn a_key_finds_no_hidden_message_in_an_upload_that_is_still_needed() {
    let simulation = group(BUCKET);
    // The floor will hide all of queue 0 and the first message of queue 1.
    [0, 1, 1].into_iter().for_each(|queue| simulation.world().send("a", queue, 100));
    simulation.close_file();
    simulation.expire_files();
    let found_counts = || {
        let world = simulation.world();
        let view = world.members[LEADER].view();
        let counts = world.history.messages.iter().map(|message| {
            let key = &message.key;
            let query = KeyQuery { topic: "a", key, is_tag: false, max: 64, begin: Millis(0), end: Millis(i64::MAX) };
            view.query_key_with_archive(&query).unwrap().records.len()
        });
        counts.collect::<Vec<_>>()
    };
    assert_eq!(found_counts(), [1, 1, 1]);
    let floor = simulation.world().history.messages[2].position;
    simulation.world().append_floor("a", floor);
    simulation.world().flush_leader();
    assert_eq!(found_counts(), [0, 0, 1]);
}

#[test]
fn a_large_purge_takes_several_steps_without_a_pause_and_spares_the_newer_uploads() {
    // An upload has two data objects, a locator and a manifest, and a step deletes 256 objects.
    const UPLOADS_PER_STEP: usize = 64;
    let simulation = group(BUCKET);
    let fill_file = || ["a", "b"].into_iter().for_each(|topic| simulation.world().send(topic, 0, 3_000));
    (0..UPLOADS_PER_STEP + 3).for_each(|_| fill_file());
    simulation.close_file();
    simulation.expire_files();
    assert_eq!(simulation.names("manifests").len(), UPLOADS_PER_STEP + 3);
    let floor = simulation.world().history.messages[2 * (UPLOADS_PER_STEP + 2)].position;
    let mut world = simulation.world();
    ["a", "b"].into_iter().for_each(|topic| world.append_floor(topic, floor));
    world.now += CLEANING_INTERVAL_MILLIS;
    world.flush_leader();
    let step = world.advance_step(LEADER).unwrap();
    drop(world);
    simulation.run_step(step);
    assert_eq!(simulation.names("manifests").len(), 3);
    simulation.finish_work(LEADER);
    assert_eq!(simulation.names("manifests").len(), 1);
    assert_eq!([simulation.readable(LEADER, "a"), simulation.readable(LEADER, "b")], [Some(1); 2]);
}
