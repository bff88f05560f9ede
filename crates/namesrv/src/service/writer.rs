//! Writes the NameServer's files, one at a time. An operator's change is written before its response is sent. The brokers
//! are saved in the background, so a registration never waits for the disk.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use mqcontainer_env::{Clock, PoolShare, with_write_access_hint};
use mqcontainer_remoting::ReplySlot;

use super::{clocks, error_response, success_response};
use crate::Error;
use crate::core::{Core, Response};
use crate::files::{File, Files};

/// The minimum delay before the brokers are saved again after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// How long a stopping NameServer waits for a write on which no response depends.
const BACKGROUND_WRITE_TIMEOUT: Duration = Duration::from_secs(2);

/// A response that is held until its change is on disk.
pub(super) struct PendingResponse {
    pub file: File,
    pub reply: ReplySlot,
    pub response: Response,
    /// Whether the request fails if the file cannot be written.
    pub fails_if_not_written: bool,
}

struct Write {
    file: File,
    outcome: BoxFuture<'static, Result<(), String>>,
    responses: Vec<PendingResponse>,
}

pub(super) struct Writer {
    files: Arc<Files>,
    pool_share: PoolShare,
    port: u16,
    clock: Arc<dyn Clock>,
    /// Responses whose write has not started yet.
    waiting: Vec<PendingResponse>,
    current: Option<Write>,
    /// The revision of the brokers when their last write began.
    brokers_revision: u64,
    /// When to save the brokers again, if their last write has failed.
    retry_at: Option<Duration>,
}

impl Writer {
    pub(super) fn new(files: Arc<Files>, pool_share: PoolShare, port: u16, clock: Arc<dyn Clock>) -> Writer {
        Writer {
            files,
            pool_share,
            port,
            clock,
            waiting: Vec::new(),
            current: None,
            brokers_revision: 0,
            retry_at: None,
        }
    }

    pub(super) fn respond_when_written(&mut self, response: PendingResponse) {
        self.waiting.push(response);
    }

    /// Unless a write is in progress, starts writing the file that the oldest response waits for, or else the changed
    /// brokers. The write has the file's latest content, so it serves all responses that wait for that file.
    pub(super) fn begin_write(&mut self, core: &Core) {
        if self.current.is_some() {
            return;
        }
        let revision = core.table().brokers_revision();
        let are_brokers_due =
            self.retry_at.map_or(revision != self.brokers_revision, |due| due <= self.clock.monotonic());
        let awaited_file = self.waiting.first().map(|response| response.file);
        let Some(file) = awaited_file.or(are_brokers_due.then_some(File::Brokers)) else { return };
        if file == File::Brokers {
            self.brokers_revision = revision;
        }
        let responses = self.waiting.extract_if(.., |response| response.file == file).collect();
        let content = core.file_content(file, self.port, clocks(&*self.clock));
        let (files, share) = (Arc::clone(&self.files), self.pool_share.clone());
        let replace = move || {
            let written = files.replace(file, &content);
            written.map_err(|error| with_write_access_hint(error, files.path(file).parent().as_slice()))
        };
        let outcome = async move { share.run(replace).await.map_err(|pool_error| pool_error.to_string())? };
        self.current = Some(Write { file, outcome: Box::pin(outcome), responses });
    }

    /// Waits for the write in progress, and sends its responses. Never completes if there is none. It is cancel safe.
    pub(super) async fn complete_write(&mut self) {
        let Some(write) = &mut self.current else { return std::future::pending().await };
        let failure = (&mut write.outcome).await.err();
        let Some(Write { file, responses, .. }) = self.current.take() else { return };
        let path = self.files.path(file).display().to_string();
        if file == File::Brokers {
            if let Some(error) = failure.as_ref().filter(|_| self.retry_at.is_none()) {
                tracing::warn!(
                    path,
                    error,
                    "cannot save the brokers; routes may be incomplete just after this NameServer restarts"
                );
            }
            self.retry_at = failure.is_some().then(|| self.clock.monotonic() + RETRY_DELAY);
        }
        let error = failure.map(|reason| Error::NotWritten { path, reason });
        for PendingResponse { reply, response, fails_if_not_written, .. } in responses {
            if let Some(error) = &error {
                tracing::error!(%error, "the change will be lost when this NameServer stops");
            }
            reply.respond(match &error {
                Some(error) if fails_if_not_written => error_response(error),
                _ => success_response(response),
            });
        }
    }

    /// Writes what is still unsaved.
    pub(super) async fn finish(&mut self, core: &Core) {
        while let Some(write) = &self.current {
            if !write.responses.is_empty() || !self.waiting.is_empty() {
                self.complete_write().await;
            } else if tokio::time::timeout(BACKGROUND_WRITE_TIMEOUT, self.complete_write()).await.is_err() {
                tracing::warn!(
                    "the disk of kvConfigPath is slow; the NameServer stops without saving its latest brokers"
                );
                return;
            }
            self.begin_write(core);
        }
    }
}
