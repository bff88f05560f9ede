//! A copy whose log begins late numbers the messages of quiet queues as the log does that it copies.

use mqcontainer::config::FlushDiskType;
use mqcontainer::env::Disk;
use mqcontainer::protocol::ids::{PhysicalOffset, QueueId};

use crate::disk::Crash;
use crate::store::cleaning::{expire, fill};
use crate::store::copies::{catch_up, check_copy, follower};
use crate::store::world::{World, path};

/// A master that has forty messages of a quiet queue behind it, and later ones of another queue.
fn master() -> World {
    let mut master = World::new(40, FlushDiskType::Async);
    (0..40).for_each(|_| drop(master.append_one("quiet", 1, 10).unwrap()));
    fill(&mut master, 4);
    master.settle();
    expire(&mut master);
    master.settle();
    master.append_one("t", 0, 900).unwrap();
    master.settle();
    let range = master.view().queue_range("quiet", QueueId(1));
    assert!(master.view().log_range().0 > PhysicalOffset(0) && range.min.0 == 40, "{range:?}");
    master
}

/// An empty copy that has been told where the queues of its master end.
fn told(master: &World, seed: u64) -> World {
    let mut copy = follower(seed, FlushDiskType::Sync);
    copy.now = master.now;
    let ends = master.view().queue_ends();
    copy.store().learn_ends(&ends);
    assert_eq!(copy.store().ends_known(), None, "not before it is on disk");
    copy.settle();
    assert_eq!(copy.store().ends_known(), Some(PhysicalOffset(ends.position)));
    copy
}

/// Opens a copy that has crashed, as the master of what it has.
fn promote(master: &World, copy: &mut World) {
    copy.open();
    let end = copy.store().written().0;
    copy.model = master.model.iter().filter(|message| message.end <= end).cloned().collect();
    copy.flushed = copy.store().flushed().0;
}

/// No queue counts back. One whose newest messages went with the power may go on further than its log.
fn check_ends(copy: &World) {
    for message in &copy.model {
        let end = copy.view().queue_range(&message.topic, QueueId(message.queue)).max.0;
        assert!(end > message.offset, "{} {} ends at {end}", message.topic, message.queue);
    }
}

#[test]
fn quiet_queues_go_on_where_they_were_whenever_the_copy_crashes() {
    let master = master();
    for crash in [Crash::Process, Crash::Power] {
        for jobs in 0..12 {
            let mut copy = told(&master, jobs);
            catch_up(&master, &mut copy, 1_000);
            for _ in 0..jobs {
                copy.follow();
                copy.collect_jobs();
                if !copy.outstanding.is_empty() {
                    copy.run_job(0);
                }
            }
            copy.crash(crash);
            promote(&master, &mut copy);
            if copy.store().written().0 == 0 {
                // Nothing of its log has survived: it is told again before that begins.
                assert!(crash == Crash::Power && copy.view().queue_ends().ends.is_empty());
                continue;
            }
            for number in 40..43 {
                check_ends(&copy);
                let given = copy.append_one("quiet", 1, 10).unwrap().queue_offset.0;
                assert_eq!(given, number, "{crash:?} after {jobs} jobs");
                copy.now += 30_000;
                copy.settle();
                copy.crash(crash);
                copy.open();
                copy.accept_end();
            }
        }
    }
}

#[test]
fn the_log_knows_better_than_whoever_was_asked_later() {
    let mut master = master();
    // The only one of its queue, so that nothing behind it confirms its number.
    master.append_one("quiet", 1, 10).unwrap();
    master.append_one("t", 0, 10).unwrap();
    master.settle();
    for crash in [Crash::Process, Crash::Power] {
        let mut copy = told(&master, 41);
        assert_eq!(copy.view().queue_ends().ends["quiet"][&1], 41);
        catch_up(&master, &mut copy, 1_000);
        // The log is synced, and no queue.
        while copy.store().flushed() < copy.store().written() {
            copy.collect_jobs();
            copy.run_job(0);
        }
        copy.crash(crash);
        copy.open();
        copy.store().follow_master();
        check_copy(&master, &mut copy);
        let range = copy.view().queue_range("quiet", QueueId(1));
        assert_eq!((range.min.0, range.max.0), (40, 41), "{crash:?}");
    }
}

#[test]
fn a_quiet_queue_goes_on_after_somebody_has_deleted_the_files_of_all_queues() {
    let mut master = master();
    master.crash(Crash::Process);
    let queues = master.options.store.consume_queue();
    master.disk.paths().iter().filter(|path| path.starts_with(&queues)).for_each(|path| master.disk.lose(path));
    master.open();
    assert_eq!(master.view().queue_range("quiet", QueueId(1)).max.0, 40);
    assert_eq!(master.append_one("quiet", 1, 10).unwrap().queue_offset.0, 40);
}

#[test]
fn what_was_told_goes_with_its_topic() {
    let master = master();
    let mut copy = told(&master, 42);
    catch_up(&master, &mut copy, 1_000);
    copy.settle();
    copy.store().delete_topic("quiet");
    copy.store().keep_deletions()(&copy.disk.clone()).unwrap();
    copy.crash(Crash::Process);
    copy.open();
    assert_eq!(copy.view().queue_range("quiet", QueueId(1)).max.0, 0);
    assert!(copy.view().queue_range("t", QueueId(0)).max.0 > 0);
}

#[test]
fn a_copy_that_turns_to_another_log_forgets_the_ends_of_the_first() {
    let mut copy = told(&master(), 1);
    assert_eq!(copy.view().queue_ends().ends["quiet"][&1], 40);
    copy.store().forget_ends();
    assert_eq!(copy.store().ends_known(), None);
    copy.settle();
    assert_eq!(copy.store().ends_known(), Some(PhysicalOffset(0)), "no log may begin late with these");
    assert!(!copy.view().queue_ends().ends.contains_key("quiet"));
}

/// What people do to have the queues made anew.
fn delete_queues(world: &World) {
    world.disk.remove_dir(&path("consumequeue")).unwrap();
}

#[test]
fn the_end_of_a_queue_is_saved_before_its_last_message_goes() {
    for (changes, is_full) in (0..12).flat_map(|changes| [(changes, false), (changes, true)]) {
        let mut world = World::new(changes, FlushDiskType::Sync);
        (0..40).for_each(|_| drop(world.append_one("quiet", 1, 10).unwrap()));
        fill(&mut world, 4);
        world.settle();
        expire(&mut world);
        let deleting = loop {
            world.collect_jobs();
            match world.outstanding.iter().position(|job| job.name() == "delete files") {
                Some(index) => break world.outstanding.remove(index),
                None => world.run_job(0),
            }
        };
        world.disk.limit_space(is_full.then_some(0));
        world.disk.end_within(changes, |disk| drop(deleting.run(disk)));
        world.crash(Crash::Process);
        world.disk.limit_space(None);
        delete_queues(&world);
        world.open();
        assert_eq!(world.view().queue_range("quiet", QueueId(1)).max.0, 40, "{changes} changes, full: {is_full}");
    }
}

#[test]
fn ends_that_an_earlier_owner_has_not_saved_are_saved_at_the_start() {
    let mut world = master();
    world.stop();
    world.disk.lose(&path("queueEnds"));
    world.open();
    world.settle();
    world.crash(Crash::Process);
    delete_queues(&world);
    world.open();
    assert_eq!(world.view().queue_range("quiet", QueueId(1)).max.0, 40);
    let disk = world.disk.clone();
    assert!(world.store().lacks_ends(&disk), "as a slave it would still ask for those that it has never seen");
}
