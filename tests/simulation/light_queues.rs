//! Light message queues in the simulations: the property that some messages carry, and the invariant that each light
//! queue holds exactly the records that list it.

use std::collections::BTreeMap;

use mqcontainer_protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::record::{BodyCrc, RecordError, RecordView};
use mqcontainer_store::{ReadMode, View};

/// The broker settings that enable light queues.
pub const CONFIG_LINES: &str = "enableLmq = true\nenableMultiDispatch = true";

const NAMES: [&str; 3] = ["%LMQ%a%", "%LMQ%a%+%", "%LMQ%rare"];

/// Returns whether, in the broker simulation with this seed, messages list light queues.
pub fn are_used(seed: u64) -> bool {
    matches!(seed % 100, 19..=27 | 39..=47)
}

/// Returns the properties that list the light queues of message `number`. About half of the messages list none.
pub fn properties(number: u64) -> String {
    let listed = match number % 4 {
        _ if number % 50 == 7 => NAMES[1..].join(","),
        0 => NAMES[..2].join(","),
        1 => [NAMES[0]; 2].join(","),
        _ => return String::new(),
    };
    format!("INNER_MULTI_DISPATCH\u{1}{listed}\u{2}")
}

/// Whether the offsets of a light queue may restart at 0 in the log, because a store that never saw the queue's earlier
/// messages became the leader.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Restarts {
    Allowed,
    Forbidden,
}

/// Checks that each light queue holds the dispatched records that list it, in log order and at consecutive offsets.
pub fn check(view: &View, restarts: Restarts) -> Result<(), String> {
    let mut listed = listed_records(view, restarts)?;
    for name in NAMES {
        let range = view.queue_range(name, QueueId(0));
        let unit = |offset| view.queue_entry(name, QueueId(0), QueueOffset(offset), ReadMode::Blocking).unwrap();
        let entries = (range.min.0..range.max.0).filter_map(|offset| Some((offset, unit(offset)?.physical_offset)));
        // The min offset advances shortly after retention has moved the start of the log.
        let entries: Vec<_> = entries.filter(|(_, physical)| *physical >= view.log_range().0).collect();
        let expected = listed.remove(name).unwrap_or_default();
        if entries != expected {
            return Err(format!("the light queue {name} holds {entries:?}, but the log lists {expected:?}"));
        }
    }
    Ok(())
}

/// Checks the light queues of replicas that have dispatched the same log. They must also agree on the max offsets, or
/// a failover would reuse some.
pub fn check_replicas(views: impl IntoIterator<Item = View>) -> Result<(), String> {
    let mut first_ends = None;
    for view in views {
        check(&view, Restarts::Forbidden)?;
        let mut ends = view.queue_ends().ends;
        ends.retain(|name, _| NAMES.contains(&name.as_str()));
        let first_ends = first_ends.get_or_insert_with(|| ends.clone());
        if *first_ends != ends {
            return Err(format!("the light queues end at {first_ends:?} on one replica, and at {ends:?} on another"));
        }
    }
    Ok(())
}

/// The offset and the log position of each message of a light queue.
type Entries = Vec<(i64, PhysicalOffset)>;

/// Reads the dispatched part of the log, and returns the records that list each light queue.
fn listed_records(view: &View, restarts: Restarts) -> Result<BTreeMap<String, Entries>, String> {
    let (mut listed, mut position) = (BTreeMap::<String, Entries>::new(), view.log_range().0);
    let mut rest = bytes::Bytes::new();
    while position < view.dispatched() {
        if rest.is_empty() {
            rest = view.read_log_bytes(position, 1 << 24, ReadMode::Blocking).unwrap().unwrap();
        }
        let record = match RecordView::parse(&rest, BodyCrc::Trust) {
            Err(RecordError::Blank { .. }) => {
                position = PhysicalOffset((position.0 / view.segment_bytes() + 1) * view.segment_bytes());
                rest.clear();
                continue;
            }
            parsed => parsed.map_err(|error| format!("no record at {position}: {error}"))?,
        };
        for (name, offset) in names_and_offsets(&record)? {
            let entries = listed.entry(name.to_owned()).or_default();
            match entries.last() {
                // A record may list the same queue twice, but gets only one entry in it.
                Some(last) if *last == (offset, position) => continue,
                Some(_) if offset == 0 && restarts == Restarts::Allowed => entries.clear(),
                Some((last, _)) if last + 1 != offset => return Err(format!("{name} jumps from {last} to {offset}")),
                _ => {}
            }
            entries.push((offset, position));
        }
        let size = record.bytes.len();
        (position, rest) = (position + i64::try_from(size).unwrap(), rest.slice(size..));
    }
    Ok(listed)
}

/// Returns a record's light queues with its offsets in them. A delayed message or a retry that lists light queues must
/// have no offsets, and any other record that lists them must have offsets.
fn names_and_offsets<'r>(record: &RecordView<'r>) -> Result<Vec<(&'r str, i64)>, String> {
    let is_exempt =
        ["SCHEDULE_TOPIC_XXXX", "rmq_sys_wheel_timer"].contains(&record.topic) || record.topic.starts_with("%RETRY%");
    // A name with `$` belongs to a lite topic, which other simulations check.
    let list = record.property("INNER_MULTI_DISPATCH").filter(|list| list.starts_with("%LMQ%") && !list.contains('$'));
    match (list, record.property("INNER_MULTI_QUEUE_OFFSET")) {
        (Some(list), Some(offsets)) if !is_exempt => {
            Ok(list.split(',').zip(offsets.split(',').map(|offset| offset.parse().unwrap())).collect())
        }
        (Some(_), None) if is_exempt => Ok(Vec::new()),
        (Some(_), offsets) => Err(format!("the record at {} has the offsets {offsets:?}", record.physical_offset)),
        (None, _) => Ok(Vec::new()),
    }
}
