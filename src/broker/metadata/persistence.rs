//! When the JSON files of a broker are written, pure.
//!
//! Topics and groups are written as soon as they change, offsets at their intervals. One write per file is under way at
//! a time; requests that changed a file are answered when the change is on disk, so that no acknowledged topic is lost.

use std::collections::BTreeMap;

use crate::config::{Broker, StoreOptions};
use crate::protocol::command::Command;
use crate::protocol::ids::{Moment, millis};

use super::MetadataEffect;
use crate::broker::engine::effects::Effects;
use crate::broker::engine::request::RequestId;
use crate::broker::error::Error;

/// A write that failed is tried again after this long.
const RETRY_MILLIS: i64 = 1_000;

/// The files' writes.
#[derive(Debug, Default)]
pub struct Persistence {
    files: BTreeMap<ConfigFile, WriteState>,
    /// When the offsets of consumers were written last.
    pub offsets_saved_at: Moment,
    /// When those of delay levels were.
    pub delays_saved_at: Moment,
    /// A write has failed: none before then.
    pub retry_at: Option<Moment>,
}

#[derive(Debug, Default)]
struct WriteState {
    in_progress: bool,
    /// The content under way failed or is outdated: write once more.
    needs_retry: bool,
    /// Answered when the write under way has ended.
    waiting: Vec<(RequestId, Command)>,
    /// Answered when the write after it has ended.
    waiting_for_next_write: Vec<(RequestId, Command)>,
}

impl Persistence {
    /// Nothing is being written.
    #[must_use]
    pub fn new(now: Moment) -> Persistence {
        Persistence { offsets_saved_at: now, delays_saved_at: now, ..Persistence::default() }
    }

    /// Changed consumer offsets are written now instead of after their interval.
    pub fn save_offsets_now(&mut self, now: Moment, config: &Broker) {
        self.offsets_saved_at = now.plus(-millis(config.consumer_offset_flush_interval));
    }

    /// Answers a request when the file's next write is on disk.
    pub fn respond_after_next_write(&mut self, file: ConfigFile, to: RequestId, response: Command) {
        self.files.entry(file).or_default().waiting_for_next_write.push((to, response));
    }

    /// Answers a request when every change of the file so far is on disk; gives the answer back when it is already. `dirty` says
    /// whether there are changes that no write has taken up yet. No write is made for this, so requests that change nothing
    /// cost none. While writes fail nothing waits for them: the failure is in the log, and messages are not its hostages.
    pub fn respond_when_saved(
        &mut self,
        file: ConfigFile,
        dirty: bool,
        to: RequestId,
        response: Command,
    ) -> Option<Command> {
        let state = self.files.entry(file).or_default();
        if state.needs_retry {
            return Some(response);
        }
        if dirty {
            state.waiting_for_next_write.push((to, response));
        } else if state.in_progress {
            state.waiting.push((to, response));
        } else {
            return Some(response);
        }
        None
    }

    /// Whether a write of the file is under way, or is to be tried again.
    #[must_use]
    pub fn is_writing(&self, file: ConfigFile) -> bool {
        self.files
            .get(&file)
            .is_some_and(|state| state.in_progress || state.needs_retry || !state.waiting_for_next_write.is_empty())
    }

    /// A write has ended.
    pub fn on_persisted(
        &mut self,
        now: Moment,
        file: ConfigFile,
        result: Result<(), String>,
        effects: &mut dyn Effects<MetadataEffect>,
    ) {
        let state = self.files.entry(file).or_default();
        state.in_progress = false;
        let waiting = std::mem::take(&mut state.waiting);
        if let Err(reason) = result {
            tracing::error!(file = file.file_name(), reason, "configuration file not written, will be tried again");
            state.needs_retry = true;
            self.retry_at = Some(now.plus(RETRY_MILLIS));
            let error = Error::Failed { reason: format!("{} not written: {reason}", file.file_name()) };
            effects
                .extend(waiting.into_iter().map(|(to, _)| MetadataEffect::Reply { to, response: error.to_response() }));
        } else {
            effects.extend(waiting.into_iter().map(|(to, response)| MetadataEffect::Reply { to, response }));
        }
    }

    /// When an offset file is due or a failed write is tried again.
    #[must_use]
    pub fn next_deadline(&self, offsets_dirty: bool, delays_dirty: bool, config: &Broker) -> Option<Moment> {
        let offsets = offsets_dirty.then(|| self.offsets_saved_at.plus(millis(config.consumer_offset_flush_interval)));
        let delays = delays_dirty.then(|| self.delays_saved_at.plus(millis(config.delay_offset_flush_interval)));
        let is_awaited =
            self.files.values().any(|state| !state.in_progress && !state.waiting_for_next_write.is_empty());
        let awaited = (is_awaited && self.retry_at.is_none()).then_some(Moment(0));
        [offsets, delays, awaited, self.retry_at].into_iter().flatten().min()
    }

    /// Whether a write of the file may start, given that its table changed or not.
    pub fn try_start_write(&mut self, file: ConfigFile, dirty: bool) -> bool {
        let state = self.files.entry(file).or_default();
        if state.in_progress || !(dirty || state.needs_retry || !state.waiting_for_next_write.is_empty()) {
            return false;
        }
        state.in_progress = true;
        state.needs_retry = false;
        state.waiting = std::mem::take(&mut state.waiting_for_next_write);
        true
    }
}

/// The JSON files of a broker's `config` folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ConfigFile {
    /// `topics.json`.
    Topics,
    /// `subscriptionGroup.json`.
    Groups,
    /// `consumerOffset.json`.
    ConsumerOffsets,
    /// `delayOffset.json`.
    DelayOffsets,
    /// `lmqConsumerOffset.json`, with `enableLmq` in the place of `consumerOffset.json`.
    LmqConsumerOffsets,
    /// `messageRequestMode.json`, once an operator has set a mode.
    RequestModes,
    /// `consumerOrderInfo.json`, once somebody has popped.
    OrderInfo,
}

impl ConfigFile {
    /// Those of every broker, in the order they are loaded.
    pub const ALL: [ConfigFile; 4] =
        [ConfigFile::Topics, ConfigFile::Groups, ConfigFile::ConsumerOffsets, ConfigFile::DelayOffsets];

    /// The name under `storePathRootDir/config` (Java: `BrokerPathConfigHelper`).
    #[must_use]
    pub fn file_name(self) -> &'static str {
        match self {
            ConfigFile::Topics => "topics.json",
            ConfigFile::Groups => "subscriptionGroup.json",
            ConfigFile::ConsumerOffsets => "consumerOffset.json",
            ConfigFile::DelayOffsets => "delayOffset.json",
            ConfigFile::LmqConsumerOffsets => "lmqConsumerOffset.json",
            ConfigFile::RequestModes => "messageRequestMode.json",
            ConfigFile::OrderInfo => "consumerOrderInfo.json",
        }
    }

    /// Where a broker keeps the offsets of its consumers (Java: `BrokerController.initialize`).
    #[must_use]
    pub fn offsets(store: &StoreOptions) -> ConfigFile {
        if store.lmq { ConfigFile::LmqConsumerOffsets } else { ConfigFile::ConsumerOffsets }
    }

    /// Whether it holds the offsets of consumers.
    #[must_use]
    pub fn holds_offsets(self) -> bool {
        matches!(self, ConfigFile::ConsumerOffsets | ConfigFile::LmqConsumerOffsets)
    }
}
