//! The tables that are not in the log, on their way to slaves of ours: who has which, and who waits for that.

use crate::broker::engine::action::Action;
use crate::broker::engine::core::Core;
use crate::broker::error::Error;
use crate::broker::responses::slave_sync_waiters::Revisions;
use crate::protocol::command::Command;
use crate::protocol::headers::slave::{WatchTablesRequest, WatchTablesResponse};

use crate::broker::engine::request::{RequestId, ok};

/// The longest a watch may wait.
const WATCH_MILLIS_MAX: i64 = 30_000;

impl Core {
    /// A slave watches.
    pub(crate) fn watch_tables(
        &mut self,
        to: RequestId,
        command: &Command,
        actions: &mut Vec<Action>,
    ) -> Result<(), Error> {
        let header = WatchTablesRequest::decode(&command.ext)?;
        // Numbers of another life of this broker mean nothing now.
        let slave_revisions =
            if header.life == self.turn.started.wall { revisions(&header) } else { Revisions::default() };
        let until = self.turn.time.steady.plus(header.wait_millis.clamp(0, WATCH_MILLIS_MAX));
        if !self.responses.slave_sync.watch(self.turn.time.steady, to, header.broker_id, slave_revisions, until) {
            actions.push(Action::Reply { to, response: self.revisions_response() });
        }
        Ok(())
    }

    /// What has changed is told, and those who waited for slaves are answered.
    pub(in crate::broker) fn notify_table_watchers(&mut self, actions: &mut Vec<Action>) {
        let current = self.revisions();
        for to in self.responses.slave_sync.take_due_watches(self.turn.time.steady, current) {
            actions.push(Action::Reply { to, response: self.revisions_response() });
        }
        self.release_synced_responses(actions);
    }

    fn revisions_response(&self) -> Command {
        let Revisions { topics, groups, consumer_offsets, delay_offsets } = self.revisions();
        let mut response = ok();
        WatchTablesResponse {
            life: self.turn.started.wall,
            topics: topics.cast_signed(),
            groups: groups.cast_signed(),
            consumer_offsets: consumer_offsets.cast_signed(),
            delay_offsets: delay_offsets.cast_signed(),
            is_last: self.ha.is_handing_over(),
        }
        .encode(&mut response.ext);
        response
    }
}

fn revisions(header: &WatchTablesRequest) -> Revisions {
    Revisions {
        topics: header.topics.cast_unsigned(),
        groups: header.groups.cast_unsigned(),
        consumer_offsets: header.consumer_offsets.cast_unsigned(),
        delay_offsets: header.delay_offsets.cast_unsigned(),
    }
}
