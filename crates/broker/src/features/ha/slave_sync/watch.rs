//! The slave's watch on an mqcontainer master: a long poll that reports which tables have changed since they were
//! fetched. This module does no I/O.
//!
//! The tables are the master's topics, consumer groups, consumer offsets and delay offsets. A revision is a table's
//! change count. The master's incarnation is identified by its start time.

use std::time::Duration;

use mqcontainer_protocol::codes::{own as mqcontainer_request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::slave::{
    OFFSET_RESETS_FIELD, OffsetsOrigin, WatchTablesRequest, WatchTablesResponse,
};
use mqcontainer_protocol::ids::{BrokerId, Millis};

use super::plan::Table;

/// The field of a watch request with which a slave reports `slaveReadEnable`.
pub(crate) const SLAVE_READS_FIELD: &str = "slaveReadEnable";
/// The field of a watch request that asks for changed consumer offsets as the body of the response.
pub(crate) const WITH_OFFSETS_FIELD: &str = "withOffsets";
/// The field of such a response that holds `OffsetsOrigin::offset_resets`. The watch's own count differs from that in a
/// DLedger group and on a stopping master.
pub(crate) const ATTACHED_RESETS_FIELD: &str = "attachedResets";
/// How long the master may hold a watch request.
pub(crate) const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay before retrying a master that does not support watches. Retrying is worthwhile because a broker that
/// supports them may take over that address.
const UNSUPPORTED_RETRY_DELAY: Duration = Duration::from_secs(60);
/// The delay after a failed watch request.
const FAILURE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Returns whether the master that sent this response to a watch includes the message request modes in its groups. The
/// same release began to report offset resets.
pub(crate) fn sends_modes_with_groups(response: &Command) -> bool {
    response.ext.get(OFFSET_RESETS_FIELD).is_some()
}

/// Converts a response to a watch that carries the consumer offsets into a response to GET_ALL_CONSUMER_OFFSET.
pub(super) fn attached_offsets(response: &Command) -> Option<Command> {
    let offset_resets = response.ext.get(ATTACHED_RESETS_FIELD)?.parse().ok()?;
    let life = WatchTablesResponse::decode(&response.ext).ok()?.life;
    let mut offsets = Command { body: response.body.clone(), ..Command::default() };
    OffsetsOrigin { life, offset_resets }.encode(&mut offsets.ext);
    Some(offsets)
}

/// The revision of each table. Revisions are comparable only within one incarnation of the master.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct TableRevisions {
    topics: i64,
    groups: i64,
    consumer_offsets: i64,
    delay_offsets: i64,
    /// The number of resets, clones and deletions of consumer offsets.
    offset_resets: i64,
}

/// The revisions that the master last reported, and those that the slave has fetched.
#[derive(Debug)]
pub(super) struct TableWatch {
    own_id: BrokerId,
    incarnation: Millis,
    reported: TableRevisions,
    /// The revisions of the fetched topics, groups and offset resets, or -1 if the table must be fetched again. Each
    /// watch request sends them to the master, which may delay its response to an admin change until its slaves
    /// have fetched that change.
    fetched: TableRevisions,
    /// Whether the last watch request succeeded.
    is_active: bool,
    /// When the next watch request is due, on the monotonic clock.
    due: Duration,
}

impl TableWatch {
    pub(super) fn new(own_id: BrokerId, now: Duration) -> TableWatch {
        TableWatch {
            own_id,
            incarnation: Millis(0),
            reported: TableRevisions::default(),
            fetched: TableRevisions::default(),
            is_active: false,
            due: now,
        }
    }

    /// Returns whether the watch is working, in which case the slave need not poll the tables frequently.
    pub(super) fn is_active(&self) -> bool {
        self.is_active
    }

    /// Returns when the next watch request is due. Returns `None` until the reported topic and group revisions have
    /// been fetched, because until then the master would only report the same change again at once.
    pub(super) fn due(&self) -> Option<Duration> {
        let is_fetched = (self.reported.topics, self.reported.groups) == (self.fetched.topics, self.fetched.groups);
        (is_fetched && !self.has_unfetched_resets()).then_some(self.due)
    }

    /// Returns whether the master has reported a reset of consumer offsets that the slave has yet to fetch.
    pub(super) fn has_unfetched_resets(&self) -> bool {
        self.reported.offset_resets != self.fetched.offset_resets
    }

    pub(super) fn request(&self) -> Command {
        let mut command = Command { code: mqcontainer_request::WATCH_TABLES, ..Command::default() };
        // The slave polls all tables until a watch has succeeded, so the master must not hold the first one.
        let wait = if self.is_active { LONG_POLL_TIMEOUT } else { Duration::ZERO };
        WatchTablesRequest {
            broker_id: self.own_id,
            life: self.incarnation,
            topics: self.fetched.topics,
            groups: self.fetched.groups,
            consumer_offsets: self.reported.consumer_offsets,
            delay_offsets: self.reported.delay_offsets,
            wait_millis: i64::try_from(wait.as_millis()).unwrap_or(i64::MAX),
        }
        .encode(&mut command.ext);
        command.ext.set_number(OFFSET_RESETS_FIELD, self.fetched.offset_resets);
        command
    }

    /// Handles the response to a watch request, or `None` if it failed. Returns the tables to fetch.
    pub(crate) fn on_response(&mut self, now: Duration, response: Option<Command>) -> Vec<Table> {
        let reported = response.as_ref().filter(|response| response.code == response::SUCCESS);
        let offset_resets = reported.and_then(|response| response.ext.get(OFFSET_RESETS_FIELD)?.parse().ok());
        let Some(reported) = reported.and_then(|response| WatchTablesResponse::decode(&response.ext).ok()) else {
            self.is_active = false;
            let is_unsupported = response.is_some_and(|response| response.code == response::REQUEST_CODE_NOT_SUPPORTED);
            self.due = now + if is_unsupported { UNSUPPORTED_RETRY_DELAY } else { FAILURE_RETRY_DELAY };
            return Vec::new();
        };
        let previous_revisions =
            if reported.life == self.incarnation && self.is_active { Some(self.reported) } else { None };
        (self.is_active, self.incarnation, self.due) = (true, reported.life, now);
        self.reported = TableRevisions {
            topics: reported.topics,
            groups: reported.groups,
            consumer_offsets: reported.consumer_offsets,
            delay_offsets: reported.delay_offsets,
            offset_resets: offset_resets.unwrap_or(0),
        };
        let by_table = |revisions: TableRevisions| {
            [
                (Table::Topics, revisions.topics),
                (Table::Groups, revisions.groups),
                (Table::ConsumerOffsets, revisions.consumer_offsets),
                (Table::DelayOffsets, revisions.delay_offsets),
            ]
        };
        let Some(previous_revisions) = previous_revisions else {
            self.fetched = TableRevisions { topics: -1, groups: -1, ..TableRevisions::default() };
            return Table::ALL.into();
        };
        let changed =
            by_table(self.reported).into_iter().zip(by_table(previous_revisions)).filter(|(new, old)| new != old);
        changed.map(|((table, _), _)| table).collect()
    }

    /// Records that a table was fetched, at the reported revision or a later one.
    pub(super) fn record_fetched(&mut self, table: Table) {
        match table {
            Table::Topics => self.fetched.topics = self.reported.topics,
            Table::Groups => self.fetched.groups = self.reported.groups,
            Table::ConsumerOffsets => self.fetched.offset_resets = self.reported.offset_resets,
            Table::DelayOffsets => {}
        }
    }
}
