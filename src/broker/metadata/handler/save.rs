//! The tables of all parts go to their files when that is due: topics and groups at once, offsets at their intervals.

use crate::broker::engine::action::Action;
use crate::broker::engine::core::Core;
use crate::broker::metadata::persistence::ConfigFile;
use crate::broker::metadata::table::Table as _;
use crate::protocol::ids::{Moment, millis};

impl Core {
    /// Starts the writes that are due.
    pub(crate) fn save(&mut self, actions: &mut Vec<Action>) {
        let now = self.turn.time.steady;
        if self.answers.files.retry_at.is_some_and(|at| now < at) {
            return;
        }
        self.answers.files.retry_at = None;
        self.save_tables(actions);
        let every = millis(self.turn.config.consumer_offset_flush_interval);
        let due = self.consumption.offsets.is_dirty() && is_due(now, self.answers.files.offsets_saved, every);
        let file = ConfigFile::offsets(&self.turn.config.store);
        if self.answers.files.start(file, due) {
            self.answers.files.offsets_saved = now;
            let content = self.consumption.offsets.persisting();
            actions.push(Action::Persist { file, content });
        }
        // After a crash only the newest copies of delayed messages are recognised (`scheduled/delay/copies.rs`).
        let is_copying = self.turn.view.expiring().is_some();
        let every = if is_copying { 0 } else { millis(self.turn.config.delay_offset_flush_interval) };
        let due = self.schedule.delays.is_dirty() && is_due(now, self.answers.files.delays_saved, every);
        if self.answers.files.start(ConfigFile::DelayOffsets, due) {
            self.answers.files.delays_saved = now;
            let content = self.schedule.delays.persisting(self.turn.time.wall);
            actions.push(Action::Persist { file: ConfigFile::DelayOffsets, content });
        }
    }

    fn save_tables(&mut self, actions: &mut Vec<Action>) {
        if self.answers.files.start(ConfigFile::Topics, self.catalogue.topics.is_dirty()) {
            let content = self.catalogue.topics.persisting();
            self.catalogue.tables.saving(ConfigFile::Topics);
            actions.push(Action::Persist { file: ConfigFile::Topics, content });
        }
        if self.answers.files.start(ConfigFile::Groups, self.catalogue.groups.is_dirty()) {
            let content = self.catalogue.groups.persisting();
            self.catalogue.tables.saving(ConfigFile::Groups);
            actions.push(Action::Persist { file: ConfigFile::Groups, content });
        }
        if self.answers.files.start(ConfigFile::RequestModes, self.consumption.modes.is_dirty()) {
            actions
                .push(Action::Persist { file: ConfigFile::RequestModes, content: self.consumption.modes.persisting() });
        }
    }

    /// Whether topics or groups are on their way to the disk. Nobody waits for writes that fail.
    pub(crate) fn is_saving_tables(&self) -> bool {
        let files = &self.answers.files;
        let is_dirty = self.catalogue.topics.is_dirty() || self.catalogue.groups.is_dirty();
        files.retry_at.is_none()
            && (is_dirty || files.is_writing(ConfigFile::Topics) || files.is_writing(ConfigFile::Groups))
    }

    /// The last state of every file, written when the broker stops; whatever was under way has ended by then.
    pub(crate) fn final_files(&mut self) -> Vec<(ConfigFile, Vec<u8>)> {
        let mut files = vec![
            (ConfigFile::Topics, self.catalogue.topics.persisting()),
            (ConfigFile::Groups, self.catalogue.groups.persisting()),
            (ConfigFile::offsets(&self.turn.config.store), self.consumption.offsets.persisting()),
            (ConfigFile::DelayOffsets, self.schedule.delays.persisting(self.turn.time.wall)),
        ];
        files.extend(self.pops.order_file(self.turn.time.wall).map(|content| (ConfigFile::OrderInfo, content)));
        files
    }
}

/// Whether `every` milliseconds have passed.
fn is_due(now: Moment, last: Moment, every: i64) -> bool {
    now.since(last) >= every
}
