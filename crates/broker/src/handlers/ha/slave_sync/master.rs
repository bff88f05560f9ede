//! The master side of metadata sync with mqcontainer slaves. It tracks which revisions each slave has. The response to
//! a metadata change, such as a new topic, may be held until the slaves have that change
//! (`broker/features/responses/`).
//!
//! A revision is a table's change count since the broker started. A watch is a slave's long poll for a newer revision.
//! The parameter `current` holds this broker's revisions.

use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::slave::{OFFSET_RESETS_FIELD, WatchTablesRequest, WatchTablesResponse};
use mqcontainer_protocol::ids::Moment;
use mqcontainer_protocol::requests::Requirement;

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::basics::request::{RequestId, ok};
use crate::features::ha::HaState;
use crate::features::ha::slave_sync::watch::{ATTACHED_RESETS_FIELD, SLAVE_READS_FIELD, WITH_OFFSETS_FIELD};
use crate::features::pull::consumer_state::ConsumerState;
use crate::features::responses::PendingResponses;
use crate::features::responses::slave_sync_waiters::{Revisions, TableWatcher};
use crate::messages::action::Action;
use crate::tables::offsets::ConsumerOffsets;

/// The longest time for which a watch request is held.
const WATCH_MILLIS_MAX: i64 = 30_000;
/// A watch ends on the last of these ticks within its time, so that many watches share a wake-up.
const TICKS_PER_WATCH: i64 = 10;

/// Handles a slave's WATCH_TABLES request (an mqcontainer extension), a long poll that completes when a metadata
/// table changes.
pub(crate) fn watch_tables(
    responses: &mut PendingResponses,
    ha: &mut HaState,
    context: &BrokerContext,
    current: Revisions,
    request_id: RequestId,
    command: &Command,
    actions: &mut Vec<Action>,
) -> Result<(), Error> {
    let header = WatchTablesRequest::decode(&command.ext)?;
    // Fetching offsets delays this master's next start, which is needless as long as it has no consumers.
    let serves_reads = command.ext.get(SLAVE_READS_FIELD).is_some() || context.config.requests.slave_read;
    if serves_reads && current.consumer_offsets > 0 && !context.is_slave() && !context.config.uses_elections() {
        ha.group.slaves.on_readable_slave();
    }
    // `life` is the master's start time as the slave knows it. If it differs from the actual start time, this
    // broker has restarted and counts its revisions afresh, so the slave's revisions are ignored.
    let slave_revisions = if header.life == context.started.wall {
        // A slave that does not confirm offset resets is not waited for.
        let offset_resets = command.ext.get(OFFSET_RESETS_FIELD).and_then(|count| count.parse().ok());
        revisions_from_header(&header, offset_resets.unwrap_or(current.offset_resets))
    } else {
        Revisions::default()
    };
    let deadline = watch_deadline(context.time.steady, header.wait_millis);
    let wants_offsets_after = command.ext.get(WITH_OFFSETS_FIELD).map(|_| slave_revisions.consumer_offsets);
    let watcher = TableWatcher { request_id, wants_offsets_after };
    if !responses.slave_sync.add_watch(context.time.steady, watcher, header.broker_id, slave_revisions, deadline) {
        // There are too many watches to hold another, so respond at once.
        actions.push(Action::Reply { to: request_id, response: revisions_response(ha, context, current) });
    }
    Ok(())
}

fn watch_deadline(now: Moment, wait_millis: i64) -> Moment {
    let wait_millis = wait_millis.clamp(0, WATCH_MILLIS_MAX);
    let tick_millis = (wait_millis / TICKS_PER_WATCH).max(1);
    now.plus(wait_millis - tick_millis).next_tick(tick_millis)
}

/// Responds to the watches whose tables have changed or whose deadline has passed.
pub(crate) fn notify_table_watchers(
    responses: &mut PendingResponses,
    consumer_state: &ConsumerState,
    ha: &HaState,
    context: &BrokerContext,
    current: Revisions,
    actions: &mut Vec<Action>,
) {
    for watcher in responses.slave_sync.take_due_watches(context.time.steady, current) {
        let mut response = revisions_response(ha, context, current);
        if watcher.wants_offsets_after.is_some_and(|revision| revision != current.consumer_offsets) {
            attach_offsets(consumer_state, ha, context, &mut response);
        }
        actions.push(Action::Reply { to: watcher.request_id, response });
    }
}

/// Adds a small table of consumer offsets to the response to a watch, which saves the slave a request.
fn attach_offsets(consumer_state: &ConsumerState, ha: &HaState, context: &BrokerContext, response: &mut Command) {
    // The broker's state may have changed since the watch arrived.
    let is_source =
        !context.is_slave() && !ha.has_lost_offsets() && ha.check_no_slave_is_ahead(Requirement::Source).is_ok();
    let body = consumer_state.offsets.compute_on_snapshot(ConsumerOffsets::to_response_body);
    if is_source && body.is_short() {
        response.body = body.run().into();
        response.ext.set_number(ATTACHED_RESETS_FIELD, consumer_state.recent_changes.count());
    }
}

fn revisions_response(ha: &HaState, context: &BrokerContext, current: Revisions) -> Command {
    let Revisions { topics, groups, consumer_offsets, delay_offsets, offset_resets } = current;
    let mut response = ok();
    WatchTablesResponse {
        life: context.started.wall,
        topics: topics.cast_signed(),
        groups: groups.cast_signed(),
        consumer_offsets: consumer_offsets.cast_signed(),
        delay_offsets: delay_offsets.cast_signed(),
        // A master that hands over its role or stops tells the slave that this is its last chance to fetch the tables.
        is_last: ha.is_handing_over() || ha.links.has_announced_stop,
    }
    .encode(&mut response.ext);
    response.ext.set_number(OFFSET_RESETS_FIELD, offset_resets);
    response
}

fn revisions_from_header(header: &WatchTablesRequest, offset_resets: u64) -> Revisions {
    Revisions {
        topics: header.topics.cast_unsigned(),
        groups: header.groups.cast_unsigned(),
        consumer_offsets: header.consumer_offsets.cast_unsigned(),
        delay_offsets: header.delay_offsets.cast_unsigned(),
        offset_resets,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watches_end_together_and_never_late() {
        assert_eq!([0, 1, 999].map(|now| watch_deadline(Moment(now), 10_000)), [Moment(10_000); 3]);
        assert_eq!([-1, 0, 5, i64::MAX].map(|wait| watch_deadline(Moment(7), wait).0), [7, 7, 12, 30_000]);
    }
}
