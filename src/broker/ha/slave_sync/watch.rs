//! What a master of ours says of its tables: which of them have changed since they were asked for. Pure.

use std::time::Duration;

use super::plan::Table;
use crate::protocol::codes::{own, response};
use crate::protocol::command::Command;
use crate::protocol::headers::slave::{WatchTablesRequest, WatchTablesResponse};
use crate::protocol::ids::{BrokerId, Millis};

/// How long a master may hold a question.
pub(super) const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(10);
/// A master that does not know the question is asked again after this long: another one may have its address by then.
const UNSUPPORTED_RETRY_DELAY: Duration = Duration::from_secs(60);
/// The pause after a question that was not answered.
const FAILURE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Numbers of one life of the master.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct TableRevisions {
    topics: i64,
    groups: i64,
    consumer_offsets: i64,
    delay_offsets: i64,
}

/// What the master has said last, and what of it is here.
#[derive(Debug)]
pub(super) struct TableWatch {
    own_id: BrokerId,
    incarnation: Millis,
    reported: TableRevisions,
    /// Topics and groups as they were fetched: what the master counts as confirmed.
    fetched: TableRevisions,
    /// The last question was answered.
    is_active: bool,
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

    /// Whether changes are told, so that nothing has to be asked for again and again.
    pub(super) fn is_active(&self) -> bool {
        self.is_active
    }

    /// When the next question is due. Not before what was told of topics and groups is here: it would be answered at once.
    pub(super) fn due(&self) -> Option<Duration> {
        let is_here = (self.reported.topics, self.reported.groups) == (self.fetched.topics, self.fetched.groups);
        is_here.then_some(self.due)
    }

    pub(super) fn request(&self) -> Command {
        let mut command = Command { code: own::WATCH_TABLES, ..Command::default() };
        WatchTablesRequest {
            broker_id: self.own_id,
            life: self.incarnation,
            topics: self.fetched.topics,
            groups: self.fetched.groups,
            consumer_offsets: self.reported.consumer_offsets,
            delay_offsets: self.reported.delay_offsets,
            wait_millis: i64::try_from(LONG_POLL_TIMEOUT.as_millis()).unwrap_or(i64::MAX),
        }
        .encode(&mut command.ext);
        command
    }

    /// The answer, or none; the tables to fetch.
    pub(super) fn on_response(&mut self, now: Duration, response: Option<Command>) -> Vec<Table> {
        let reported = response.as_ref().filter(|response| response.code == response::SUCCESS);
        let Some(reported) = reported.and_then(|response| WatchTablesResponse::decode(&response.ext).ok()) else {
            self.is_active = false;
            let is_unsupported = response.is_some_and(|response| response.code == response::REQUEST_CODE_NOT_SUPPORTED);
            self.due = now + if is_unsupported { UNSUPPORTED_RETRY_DELAY } else { FAILURE_RETRY_DELAY };
            return Vec::new();
        };
        let before = if reported.life == self.incarnation && self.is_active { Some(self.reported) } else { None };
        (self.is_active, self.incarnation, self.due) = (true, reported.life, now);
        self.reported = TableRevisions {
            topics: reported.topics,
            groups: reported.groups,
            consumer_offsets: reported.consumer_offsets,
            delay_offsets: reported.delay_offsets,
        };
        let revisions = |revisions: TableRevisions| {
            [
                (Table::Topics, revisions.topics),
                (Table::Groups, revisions.groups),
                (Table::ConsumerOffsets, revisions.consumer_offsets),
                (Table::DelayOffsets, revisions.delay_offsets),
            ]
        };
        let Some(before) = before else {
            self.fetched = TableRevisions { topics: -1, groups: -1, ..TableRevisions::default() };
            return Table::ALL.into();
        };
        let changed = revisions(self.reported).into_iter().zip(revisions(before)).filter(|(new, old)| new != old);
        changed.map(|((table, _), _)| table).collect()
    }

    /// A table is here as it was told, or as it was after that.
    pub(super) fn fetched(&mut self, table: Table) {
        match table {
            Table::Topics => self.fetched.topics = self.reported.topics,
            Table::Groups => self.fetched.groups = self.reported.groups,
            Table::ConsumerOffsets | Table::DelayOffsets => {}
        }
    }
}
