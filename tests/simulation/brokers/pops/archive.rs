//! POP and the retention sweep on one master whose messages have left the commit log.

use std::collections::BTreeMap;

use mqcontainer_protocol::ids::QueueId;

use super::consumers::{Consumers, TOPICS};
use super::{MESSAGES, consume_through_crashes, run_seeds};
use crate::brokers::timers::broker::Broker;
use crate::disk::Crash;

const CONFIG_LINES: &str =
    "flushDiskType = \"SYNC_FLUSH\"\nflushConsumerOffsetInterval = 100\n[archive]\nretention = \"100h\"";
const HOUR_MILLIS: i64 = 3_600_000;

/// Closes the commit log file that has the newest message, and lets all closed files expire.
fn move_messages_to_archive(broker: &mut Broker) {
    let end = broker.view().log_range().1;
    (0..2).for_each(|_| broker.fill_commit_log_file());
    broker.disk.paths().iter().for_each(|path| broker.disk.set_modified(path, 0));
    broker.machine.store.request_expired_deletion();
    broker.advance(60_000);
    assert!(broker.view().log_range().0 >= end, "the files must be archived and deleted");
}

/// Lets `hours` pass in two downtimes, because one of more than a day would not count at once.
fn restart_after(broker: &mut Broker, hours: i64) {
    for _ in 0..2 {
        broker.crash(Crash::Power, hours * HOUR_MILLIS / 2);
        broker.advance(0);
    }
}

fn run(seed: u64) -> Result<Consumers, String> {
    let mut broker = Broker::new(seed, CONFIG_LINES);
    let mut consumers = Consumers::new(seed, None);
    consumers.is_first_message_recent = false;
    let sends = (0..MESSAGES).map(|_| consumers.send());
    let mut pending: BTreeMap<_, _> = sends.map(|(command, purpose)| (broker.push_command(command), purpose)).collect();
    broker.advance(1_000);
    for (id, response) in broker.replies.drain(..) {
        consumers.on_response(pending.remove(&id).unwrap(), &response, broker.now.wall)?;
    }
    move_messages_to_archive(&mut broker);
    broker.replies.clear();
    consume_through_crashes(&mut broker, consumers, pending, Crash::Power, seed)
}

#[test]
fn pop_seeds_of_an_archive() {
    run_seeds(4, run);
}

#[test]
fn the_sweep_expires_archived_messages_by_their_age() {
    let mut broker = Broker::new(1, &format!("{CONFIG_LINES}\ndelete_after = 0"));
    for body in ["old", "new"] {
        broker.push_message(TOPICS[0], body, &[]);
        broker.advance(1_000);
        move_messages_to_archive(&mut broker);
        restart_after(&mut broker, 40);
    }
    let mut objects_before = u64::MAX;
    // The first message is 80, 110 and 150 hours old, and the second is 40 hours younger.
    for (hours_later, min) in [(0, 0), (30, 1), (40, 2)] {
        restart_after(&mut broker, hours_later);
        broker.advance(30_000);
        assert_eq!(broker.view().queue_range(TOPICS[0], QueueId(0)).min.0, min);
        let objects = broker.view().archive_status().unwrap().objects;
        assert!(objects < std::mem::replace(&mut objects_before, objects), "expired objects must be deleted");
    }
}
