//! Scripted runs for what a floor hides in the archive, how long it is kept, and when the deletion of hidden objects stops.

use mqcontainer_protocol::ids::Millis;
use mqcontainer_store::{ArchiveRole, KeyQuery};
use serde_json::Value;

use super::healing::{CLEANING_INTERVAL_MILLIS, WEEK_MILLIS};
use super::rules::{BUCKET, DIRECTORY, group, group_with_history};
use super::stories::{FOLLOWER, LEADER};
use super::world::{Scenario, Simulation, World};
use crate::store::world::path;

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

/// Returns the topics that have a floor in a member's file `archive/replica`.
fn saved_floors(simulation: &Simulation, member: usize) -> Vec<String> {
    let content = simulation.world().members[member].disk.content(&path("archive/replica")).unwrap();
    let (_checksum, json) = str::from_utf8(&content).unwrap().split_once('\n').unwrap();
    let state: Value = serde_json::from_str(json).unwrap();
    state["floors"].as_object().unwrap().keys().cloned().collect()
}

#[test]
fn the_floors_of_deleted_topics_last_until_the_next_audit_unless_they_hide_archived_messages() {
    for backend in [DIRECTORY, BUCKET] {
        let simulation = group_with_history(Scenario { members: 2, delete_after_millis: WEEK_MILLIS, ..backend });
        simulation.world().delete_topic("a");
        for topics in [["t1", "t2"], ["t3", "t4"], ["t5", "t6"]] {
            topics.into_iter().for_each(|topic| simulation.world().delete_topic(topic));
            simulation.close_file();
            simulation.world().replicate(FOLLOWER);
            simulation.expire_files();
            for member in [LEADER, FOLLOWER] {
                assert_eq!(saved_floors(&simulation, member), ["a", topics[0], topics[1]]);
            }
            simulation.audit();
            for member in [LEADER, FOLLOWER] {
                assert_eq!(saved_floors(&simulation, member), ["a"]);
                assert_eq!(["a", "b"].map(|topic| simulation.readable(member, topic)), [Some(0), Some(8)]);
            }
        }
    }
}
