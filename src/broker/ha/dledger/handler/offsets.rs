//! Consumer offsets of a DLedger group go through its log, twice a second: what has changed, and all of them when a leader begins.
//!
//! ```text
//! leader:  commit -> own table --every 500 ms--> record --committed, dispatched--> table of each other member
//!                        '--ten times a second, whole (broker/metadata)-----------------^
//! start:   table of the file + the records behind its position
//! ```
//!
//! The copies are newer, so that a new leader gives hardly anything out twice; they are in memory, and whoever is elected may have none yet. The
//! position of a table says how much of the log it holds: a record before it is older and changes nothing, the end of a topic neither. The table of a
//! leader is newer than any record, so a copy is taken whole: what is not in it was deleted.
//!
//! A record is a message of [`topic_name::DLEDGER_OFFSETS`] with `{"topic@group":{"queue":offset}}`; -1 is said of a queue in which the group has none any more.
//! Releases that do not know the topic store it and pass it over.

use std::collections::BTreeMap;

use bytes::Bytes;
use smallvec::smallvec;

use crate::broker::engine::action::{Action, AfterAppend};
use crate::broker::engine::consumption::Consumption;
use crate::broker::engine::context::Turn;
use crate::broker::engine::internal_messages::system_message;
use crate::broker::ha::Leadership;
use crate::broker::ha::dledger::Member;
use crate::broker::offsets::{OffsetTable, table_from_file, table_to_file};
use crate::protocol::ids::{Millis, Moment, PhysicalOffset};
use crate::protocol::json;
use crate::protocol::record::{BodyCrc, RecordView};
use crate::protocol::topic_name;
use crate::store::Append;

/// Milliseconds from one record to the next.
const RECORD_INTERVAL_MILLIS: i64 = 500;

/// Bytes of one record, about; more follows at once in another one.
const RECORD_BYTES_TARGET: usize = 32 << 10;

/// What has changed goes into the log.
pub(super) fn append_changed_offsets(
    consumption: &mut Consumption,
    leadership: &mut Leadership,
    turn: &Turn,
    now: Millis,
    actions: &mut Vec<Action>,
) {
    if leadership.log.member.is_none() {
        return;
    }
    advance_offsets_position(consumption, turn);
    let host = turn.store_host();
    let Some(member) = &leadership.log.member else { return };
    if !member.has_leader_lease()
        || turn.time.steady < leadership.next_offsets_record_at
        || !consumption.offsets.has_unlogged()
    {
        return;
    }
    let table = consumption.offsets.take_unlogged(RECORD_BYTES_TARGET);
    // Who leaves has no next turn.
    let has_more = consumption.offsets.has_unlogged() || leadership.leaving.is_some();
    let pause = if has_more { 0 } else { RECORD_INTERVAL_MILLIS };
    leadership.next_offsets_record_at = turn.time.steady.plus(pause);
    let body = json::to_java(&table_to_file(&table));
    let message = system_message(topic_name::DLEDGER_OFFSETS, now, host, String::new(), body.into());
    let messages = Append { messages: smallvec![message] };
    actions.push(Action::Append { messages, then: AfterAppend::Offsets { table } });
}

/// What is dispatched was applied before anything else happens.
pub(super) fn advance_offsets_position(consumption: &mut Consumption, turn: &Turn) {
    consumption.offsets.set_log_position(consumption.offsets.log_position().max(Some(turn.view.dispatched())));
}

/// Their record was not written.
pub(in crate::broker) fn retry_offsets_append(
    consumption: &mut Consumption,
    leadership: &mut Leadership,
    turn: &Turn,
    table: &OffsetTable,
) {
    consumption.offsets.requeue_unlogged(table);
    leadership.next_offsets_record_at = turn.time.steady.plus(RECORD_INTERVAL_MILLIS);
}

/// When the next record is due.
pub(super) fn offsets_deadline(consumption: &Consumption, leadership: &Leadership) -> Moment {
    let due =
        leadership.log.member.as_ref().filter(|member| member.has_leader_lease() && consumption.offsets.has_unlogged());
    due.map_or(Moment(i64::MAX), |_| leadership.next_offsets_record_at)
}

/// A record that is committed, or was found in the own log; `false` when it is none of these.
pub(super) fn apply_offsets(
    consumption: &mut Consumption,
    leadership: &Leadership,
    turn: &Turn,
    start: PhysicalOffset,
    bytes: &Bytes,
) -> bool {
    let Ok(record) = RecordView::parse(bytes, BodyCrc::Trust) else { return false };
    if record.topic != topic_name::DLEDGER_OFFSETS {
        return false;
    }
    if consumption.offsets.has_applied(start) || leadership.log.member.as_ref().is_some_and(Member::is_leader) {
        return true;
    }
    match json::from_java::<BTreeMap<String, BTreeMap<String, i64>>>(record.body) {
        Ok(table) => consumption.offsets.apply(table_from_file(table)),
        Err(error) => {
            tracing::error!(broker = %turn.identity, %start, %error, "consumer offsets in the log cannot be read");
        }
    }
    true
}

/// How much of the log, which ends at `end`, the file's table holds. Java and older releases write the file without saying so: what the log says
/// is older then. Without a file all of it counts.
pub(super) fn init_offsets_position(consumption: &mut Consumption, end: PhysicalOffset) -> PhysicalOffset {
    let is_empty = consumption.offsets.iter().next().is_none();
    let position =
        consumption.offsets.log_position().unwrap_or(if is_empty { PhysicalOffset(0) } else { end }).min(end);
    consumption.offsets.set_log_position(Some(position));
    position
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::engine::core::Core;
    use crate::broker::testing::Bench;
    use crate::protocol::ids::Now;
    use crate::quorum::testing::single_voter_leader;

    #[test]
    fn stopping_leader_appends_offsets_without_delay() {
        let mut bench = Bench::new();
        (bench.machine.core.ha.log, _) = single_voter_leader(bench.now.steady);
        bench.machine.core.consumption.offsets.set_change_logging(true);
        let mut offset = 0;
        let mut is_logged = |core: &mut Core, now: Now| {
            offset += 1;
            core.set_time(now);
            core.consumption.offsets.commit(
                now.wall,
                "t",
                "g",
                crate::protocol::ids::QueueId(0),
                crate::protocol::ids::QueueOffset(offset),
            );
            let mut actions = Vec::new();
            append_changed_offsets(&mut core.consumption, &mut core.ha, &core.turn, now.wall, &mut actions);
            matches!(actions[..], [Action::Append { then: AfterAppend::Offsets { .. }, .. }])
        };
        let (core, now) = (&mut bench.machine.core, bench.now);
        assert_eq!([0, 10, RECORD_INTERVAL_MILLIS].map(|after| is_logged(core, now.plus(after))), [true, false, true]);
        let now = now.plus(RECORD_INTERVAL_MILLIS + 10);
        core.begin_ha_shutdown(now);
        // The second one was still waiting to be heard when the broker was told to stop.
        assert_eq!([0, 10].map(|after| is_logged(core, now.plus(after))), [true, true]);
    }
}
