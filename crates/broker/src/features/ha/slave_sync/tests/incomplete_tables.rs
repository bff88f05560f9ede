//! Tests of what a slave keeps although its master's tables lack it.

use super::*;

const TOPICS: [&str; 3] = ["t", "SCHEDULE_TOPIC_XXXX", "c"];
const GROUPS: [&str; 2] = ["g", "TOOLS_CONSUMER"];

/// Gives a synced slave only those entries of its master that `is_listed` selects, without change records, as a Java
/// master would. Returns which of `TOPICS` and `GROUPS` the slave still has.
fn remaining_after_sync(is_listed: fn(&str) -> bool) -> Vec<&'static str> {
    let mut master = Master::new();
    let mut slave = new_slave();
    master.0.create_topic("t");
    master.0.create_group("g");
    sync_tables(&mut master, &mut slave);
    let mut plan = SyncPlan::new(BrokerId(1), Duration::ZERO);
    for mut fetched in fetch_due(&mut plan, 0, |request| Ok(master.respond(request))) {
        if let FetchedTable::Topics(table) = &mut fetched {
            table.topic_config_table.retain(|name, _| is_listed(name));
            table.change_records = None;
        } else if let FetchedTable::Groups(table) = &mut fetched {
            table.subscription_group_table.retain(|name, _| is_listed(name));
            table.change_records = None;
        }
        slave.handle_event(Event::MetadataFetched(fetched));
    }
    let metadata = &slave.machine.core.metadata;
    let topics = TOPICS.into_iter().filter(|name| metadata.topics.get(name).is_some());
    topics.chain(GROUPS.into_iter().filter(|name| metadata.groups.get(name).is_some())).collect()
}

#[test]
fn an_empty_table_deletes_nothing() {
    assert_eq!(remaining_after_sync(|_| false), [&TOPICS[..], &GROUPS[..]].concat());
}

#[test]
fn built_in_topics_and_groups_are_never_deleted() {
    let remaining = remaining_after_sync(|name| !TOPICS.contains(&name) && !GROUPS.contains(&name));
    // The topic `c` has the name of the cluster.
    assert_eq!(remaining, ["SCHEDULE_TOPIC_XXXX", "c", "TOOLS_CONSUMER"]);
}
