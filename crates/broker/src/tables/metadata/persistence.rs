//! Write scheduling for the broker's JSON metadata files. Does no I/O.
//!
//! Topics and groups are written as soon as they change, offsets at their flush intervals. Each file has at most one
//! write in progress. A request that changed a file gets its response once the change is on disk, so no acknowledged
//! topic is lost. The exception is `respond_when_saved`, which does not wait while a failed write awaits its retry.

use std::collections::BTreeMap;

use mqcontainer_config::{Broker, StoreOptions};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::{Moment, millis};

use super::MetadataEffect;
use crate::basics::effects::Effects;
use crate::basics::error::Error;
use crate::basics::request::RequestId;

/// Delay before a failed write is retried.
const RETRY_MILLIS: i64 = 1_000;

/// The write state of all metadata files.
#[derive(Debug, Default)]
pub(crate) struct MetadataWrites {
    files: BTreeMap<MetadataFile, WriteState>,
    /// When the last write of the consumer offsets started. `make_offsets_due` backdates it to force a write.
    pub(crate) offsets_write_started_at: Moment,
    /// When the last write of the delay level offsets started.
    pub(crate) delays_write_started_at: Moment,
    /// After a failed write, the earliest time for the next write.
    pub(crate) retry_at: Option<Moment>,
}

#[derive(Debug, Default)]
struct WriteState {
    in_progress: bool,
    /// The last write failed, so the file must be written again.
    needs_retry: bool,
    /// Whether `request_write` has asked for a write that has not started.
    is_requested: bool,
    /// Whether the current write is one that `request_write` asked for.
    is_writing_on_request: bool,
    /// Responses that wait for the current write.
    waiting_for_current_write: Vec<(RequestId, Command)>,
    /// Responses that wait for the next write.
    waiting_for_next_write: Vec<(RequestId, Command)>,
}

impl MetadataWrites {
    /// Creates the state with no write in progress.
    #[must_use]
    pub(crate) fn new(now: Moment) -> MetadataWrites {
        MetadataWrites { offsets_write_started_at: now, delays_write_started_at: now, ..MetadataWrites::default() }
    }

    /// Makes changed consumer offsets due for writing now, without waiting for their flush interval.
    pub(crate) fn make_offsets_due(&mut self, now: Moment, config: &Broker) {
        self.offsets_write_started_at = now.plus(-millis(config.consumer_offset_flush_interval));
    }

    /// Makes the file's next write start as soon as possible.
    pub(crate) fn request_write(&mut self, file: MetadataFile) {
        self.files.entry(file).or_default().is_requested = true;
    }

    /// Returns whether a write that `request_write` asked for has yet to finish.
    #[must_use]
    pub(crate) fn has_requested_write(&self, file: MetadataFile) -> bool {
        self.files
            .get(&file)
            .is_some_and(|state| state.is_requested || state.in_progress && state.is_writing_on_request)
    }

    /// Holds a response until the file's next write is on disk.
    pub(crate) fn respond_after_next_write(&mut self, file: MetadataFile, request_id: RequestId, response: Command) {
        self.files.entry(file).or_default().waiting_for_next_write.push((request_id, response));
    }

    /// Holds a response until all changes made to the file so far are on disk, or returns it if they already are.
    /// `dirty` says whether there are changes that no write includes yet.
    ///
    /// This triggers no extra write, so requests that change nothing cost no I/O. If the file's last write failed, the
    /// response is returned immediately, so that a file that cannot be saved does not block messaging. The failure has
    /// already been logged.
    pub(crate) fn respond_when_saved(
        &mut self,
        file: MetadataFile,
        dirty: bool,
        request_id: RequestId,
        response: Command,
    ) -> Option<Command> {
        let state = self.files.entry(file).or_default();
        if state.needs_retry {
            return Some(response);
        }
        if dirty {
            state.waiting_for_next_write.push((request_id, response));
        } else if state.in_progress {
            state.waiting_for_current_write.push((request_id, response));
        } else {
            return Some(response);
        }
        None
    }

    /// Returns whether the file has an unfinished write: one that is in progress, that a request waits for, or that
    /// failed and will be retried.
    #[must_use]
    pub(crate) fn has_unfinished_write(&self, file: MetadataFile) -> bool {
        self.files
            .get(&file)
            .is_some_and(|state| state.in_progress || state.needs_retry || !state.waiting_for_next_write.is_empty())
    }

    /// Responds to the requests that waited for the finished write, and schedules a retry if it failed.
    pub(crate) fn on_persisted(
        &mut self,
        now: Moment,
        file: MetadataFile,
        result: Result<(), String>,
        effects: &mut dyn Effects<MetadataEffect>,
    ) {
        let state = self.files.entry(file).or_default();
        state.in_progress = false;
        let waiting = std::mem::take(&mut state.waiting_for_current_write);
        if let Err(reason) = result {
            tracing::error!(file = file.file_name(), reason, "configuration file not written, will be tried again");
            state.needs_retry = true;
            state.is_requested |= state.is_writing_on_request;
            self.retry_at = Some(now.plus(RETRY_MILLIS));
            let error = Error::Failed { reason: format!("{} not written: {reason}", file.file_name()) };
            effects
                .extend(waiting.into_iter().map(|(to, _)| MetadataEffect::Reply { to, response: error.to_response() }));
        } else {
            effects.extend(waiting.into_iter().map(|(to, response)| MetadataEffect::Reply { to, response }));
        }
    }

    /// Returns the next time at which a write is due: an offsets flush, a write that a request waits for, or a retry.
    /// `offsets_dirty` and `delays_dirty` say whether the consumer offsets and the delay level offsets have changed.
    #[must_use]
    pub(crate) fn next_deadline(&self, offsets_dirty: bool, delays_dirty: bool, config: &Broker) -> Option<Moment> {
        // A write that cannot start must have no deadline, or the actor would busy-loop once that deadline has passed.
        // No write can start before `retry_at`, or while the same file is being written. In the second case, the end of
        // the running write wakes the actor.
        if self.retry_at.is_some() {
            return self.retry_at;
        }
        let is_idle = |file: MetadataFile| self.files.get(&file).is_none_or(|state| !state.in_progress);
        let offsets_deadline = (offsets_dirty && is_idle(MetadataFile::offsets(&config.store)))
            .then(|| self.offsets_write_started_at.plus(millis(config.consumer_offset_flush_interval)));
        let delays_deadline = (delays_dirty && is_idle(MetadataFile::DelayOffsets))
            .then(|| self.delays_write_started_at.plus(millis(config.delay_offset_flush_interval)));
        let has_waiting_response =
            self.files.values().any(|state| !state.in_progress && !state.waiting_for_next_write.is_empty());
        // `Moment(0)` has always passed, so a write that a response waits for is due at once.
        let response_deadline = has_waiting_response.then_some(Moment(0));
        [offsets_deadline, delays_deadline, response_deadline].into_iter().flatten().min()
    }

    /// Marks a write of the file as started if one is needed and none is in progress, and returns whether it did.
    /// `dirty` says whether the file's content has changes that no write includes yet.
    pub(crate) fn try_start_write(&mut self, file: MetadataFile, dirty: bool) -> bool {
        if !dirty && self.files.is_empty() {
            return false;
        }
        let state = self.files.entry(file).or_default();
        let is_needed = dirty || state.needs_retry || state.is_requested || !state.waiting_for_next_write.is_empty();
        if state.in_progress {
            return false;
        }
        if !is_needed {
            // Every turn asks about every file, which is cheapest while the map is empty.
            self.files.remove(&file);
            return false;
        }
        state.in_progress = true;
        state.needs_retry = false;
        state.is_writing_on_request = std::mem::take(&mut state.is_requested);
        state.waiting_for_current_write = std::mem::take(&mut state.waiting_for_next_write);
        true
    }
}

/// The JSON files in a broker's `config` directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MetadataFile {
    /// `topics.json`.
    Topics,
    /// `subscriptionGroup.json`.
    Groups,
    /// `consumerOffset.json`.
    ConsumerOffsets,
    /// `delayOffset.json`.
    DelayOffsets,
    /// `lmqConsumerOffset.json`, which replaces `consumerOffset.json` when `enableLmq` is set.
    LmqConsumerOffsets,
    /// `messageRequestMode.json`, which exists only after an operator has set a group's request mode (pull or POP).
    RequestModes,
    /// `consumerOrderInfo.json`, which exists only after a consumer has used POP.
    OrderInfo,
}

impl MetadataFile {
    /// The name under `storePathRootDir/config` (Java: `BrokerPathConfigHelper`).
    #[must_use]
    pub fn file_name(self) -> &'static str {
        match self {
            MetadataFile::Topics => "topics.json",
            MetadataFile::Groups => "subscriptionGroup.json",
            MetadataFile::ConsumerOffsets => "consumerOffset.json",
            MetadataFile::DelayOffsets => "delayOffset.json",
            MetadataFile::LmqConsumerOffsets => "lmqConsumerOffset.json",
            MetadataFile::RequestModes => "messageRequestMode.json",
            MetadataFile::OrderInfo => "consumerOrderInfo.json",
        }
    }

    /// Returns the file that holds the consumer offsets with these options (Java: `BrokerController.initialize`).
    #[must_use]
    pub fn offsets(store: &StoreOptions) -> MetadataFile {
        if store.lmq { MetadataFile::LmqConsumerOffsets } else { MetadataFile::ConsumerOffsets }
    }

    /// Returns whether the file holds consumer offsets.
    #[must_use]
    pub(crate) fn holds_offsets(self) -> bool {
        matches!(self, MetadataFile::ConsumerOffsets | MetadataFile::LmqConsumerOffsets)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::action::Action;
    use crate::testing::TestBroker;

    #[test]
    fn a_write_that_cannot_start_has_no_deadline() {
        let broker = TestBroker::new();
        let config = &broker.machine.core.context.config;
        for (file, interval) in [
            (MetadataFile::offsets(&config.store), config.consumer_offset_flush_interval),
            (MetadataFile::DelayOffsets, config.delay_offset_flush_interval),
        ] {
            let deadline =
                |writes: &MetadataWrites| writes.next_deadline(file.holds_offsets(), !file.holds_offsets(), config);
            let (due, finished_at) = (Moment(millis(interval)), Moment(2 * millis(interval)));
            let mut writes = MetadataWrites::new(Moment(0));
            for (result, expected) in [(Ok(()), due), (Err("disk full".to_owned()), finished_at.plus(RETRY_MILLIS))] {
                assert!(writes.try_start_write(file, true));
                assert_eq!(deadline(&writes), None);
                writes.on_persisted(finished_at, file, result, &mut Vec::<Action>::new());
                assert_eq!(deadline(&writes), Some(expected));
            }
        }
    }
}
