//! Requests that this side of a connection sends to its peer. A call waits for a response, and a push is one-way. Both
//! are queued in the outbox, the connection's queue of commands to write. The opaque is RocketMQ's request id, which
//! the response repeats.

use std::borrow::Borrow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use mqcontainer_env::let_others_run;
use mqcontainer_env::mailbox::oneshot;
use mqcontainer_protocol::codes::{language, version};
use mqcontainer_protocol::command::{Command, FLAG_ONEWAY};
use mqcontainer_protocol::frame;
use parking_lot::MutexGuard;

use super::forwarding::Caller;
use super::{Connection, Outbox, wake_to_write};
use crate::command_size::frame_length_upper_bound;
use crate::{CallError, CloseReason, PushError};

/// Decides which requests the peer of a connection may receive.
pub trait PushFilter: Send + Sync {
    /// Returns whether `command` may be sent. It is called on the sender's task and must not block.
    fn allows(&self, connection: &Connection, command: &Command) -> bool;
}

/// When the connection's task is woken to write a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wake {
    Now,
    /// The caller wakes it.
    Later,
}

impl Connection {
    /// Installs `filter`, which checks every later push and call. A rejected push is dropped, and a rejected call fails
    /// as if the connection were closed. Only the first filter is kept.
    pub fn set_push_filter(&self, filter: Arc<dyn PushFilter>) {
        let _set_result = self.shared.push_filter.set(filter);
    }

    /// Returns whether the push filter, if there is one, lets the peer receive `command`.
    pub fn peer_may_receive(&self, command: &Command) -> bool {
        self.shared.push_filter.get().is_none_or(|filter| filter.allows(self, command))
    }

    /// Sends a oneway request (Java: `invokeOneway`). Never blocks; the opaque and the oneway flag are set here.
    ///
    /// # Errors
    /// The connection is closed, its outbox is full, or the command does not fit in a frame. The command is then
    /// dropped.
    pub fn push(&self, mut command: Command) -> Result<(), PushError> {
        if !self.peer_may_receive(&command) {
            return Ok(());
        }
        command.flag = FLAG_ONEWAY;
        self.set_version_and_language(&mut command);
        let mut outbox = self.shared.outbox.lock();
        self.check_can_enqueue(&outbox, &command)?;
        command.opaque = outbox.next_opaque();
        self.enqueue_request(&mut outbox, command);
        wake_to_write(outbox);
        Ok(())
    }

    /// Sends a request and waits for its response (Java: `invokeSync`). The opaque is set here; dropping the future
    /// discards the response.
    ///
    /// # Errors
    /// See [`CallError`]; every call completes within `timeout`.
    pub async fn call(&self, command: Command, timeout: Duration) -> Result<Command, CallError> {
        let response = self.begin_call(command, timeout)?;
        response.await
    }

    /// Like `call`, but queues the request immediately. The returned future does not store the request, which saves
    /// memory when thousands of calls are waiting.
    pub fn begin_call(
        &self,
        command: Command,
        timeout: Duration,
    ) -> Result<impl Future<Output = Result<Command, CallError>>, CallError> {
        begin_call_on(self, command, timeout, Wake::Now)
    }

    /// Like `call`, but first lets the runtime's other ready tasks queue their requests, so that one write carries all.
    pub(crate) async fn call_batched(&self, command: Command, timeout: Duration) -> Result<Command, CallError> {
        let response = begin_call_on(self, command, timeout, Wake::Later)?;
        let_others_run().await;
        self.wake_if_commands_wait();
        response.await
    }

    fn wake_if_commands_wait(&self) {
        let outbox = self.shared.outbox.lock();
        if !outbox.commands.is_empty() {
            wake_to_write(outbox);
        }
    }

    /// Like `begin_call`, but the future owns the handle, so that it can move to another task.
    pub fn into_call(
        self,
        command: Command,
        timeout: Duration,
    ) -> Result<impl Future<Output = Result<Command, CallError>>, CallError> {
        begin_call_on(self, command, timeout, Wake::Now)
    }

    /// Notes that a response is due. An outgoing connection is closed if its server then stays silent.
    pub(crate) fn expect_response(&self) {
        self.shared.activity.silent_sweeps.fetch_max(1, Ordering::Relaxed);
    }

    /// Notes whether the peer, which sent a request with this `version`, is too old to know the language code RUST
    /// (before RocketMQ 4.9.4). Requests to such a peer name JAVA as their language instead.
    pub(crate) fn observe_peer_version(&self, version: i32) {
        if language::reported_to(version) != language::RUST {
            self.shared.peer_lacks_rust_language_code.store(true, Ordering::Relaxed);
        }
    }

    /// Sets the version and language of a request that has no version yet. A forwarded request already has both and
    /// keeps them. In either case, JAVA replaces RUST if the peer does not know that language code.
    fn set_version_and_language(&self, command: &mut Command) {
        if command.version == 0 {
            command.version = version::CURRENT;
            command.language = language::RUST;
        }
        if command.language == language::RUST && self.shared.peer_lacks_rust_language_code.load(Ordering::Relaxed) {
            command.language = language::JAVA;
        }
    }

    /// Checks that a call may begin, and completes the header of its request. Returns the locked outbox for
    /// `enqueue_call`.
    pub(super) fn prepare_call(&self, command: &mut Command) -> Result<MutexGuard<'_, Outbox>, CallError> {
        if !self.peer_may_receive(command) {
            // `Asked` means that this process closed the connection deliberately.
            return Err(CallError::Closed(CloseReason::Asked));
        }
        command.flag = self.call_flag();
        self.set_version_and_language(command);
        let mut outbox = self.shared.outbox.lock();
        self.check_can_enqueue(&outbox, command)?;
        let limit = self.shared.transport.limits().calls_per_connection;
        if outbox.calls.len() >= limit && !self.has_unlimited_calls() {
            return Err(CallError::TooManyCalls { remote: self.remote(), limit });
        }
        let mut opaque = outbox.next_opaque();
        while outbox.calls.contains_key(&opaque) {
            opaque = outbox.next_opaque();
        }
        command.opaque = opaque;
        Ok(outbox)
    }

    /// Queues a prepared request. Its result will be passed to `caller`.
    pub(super) fn enqueue_call(
        &self,
        mut outbox: MutexGuard<'_, Outbox>,
        command: Command,
        caller: Caller,
        wake: Wake,
    ) {
        outbox.calls.insert(command.opaque, caller);
        self.enqueue_request(&mut outbox, command);
        if wake == Wake::Now {
            wake_to_write(outbox);
        }
    }

    /// Checks that the connection is open, that `command` fits in a frame and that the outbox has room.
    fn check_can_enqueue(&self, outbox: &Outbox, command: &Command) -> Result<(), PushError> {
        let limits = self.shared.transport.limits();
        if outbox.closed {
            return Err(PushError::Closed(outbox.closing.unwrap_or(CloseReason::Peer)));
        }
        if let Some(reason) = outbox.closing {
            return Err(PushError::Closed(reason));
        }
        let length = frame_length_upper_bound(command);
        if length > frame::MAX_FRAME {
            return Err(PushError::TooLong { length });
        }
        let has_too_many_frames = outbox.commands.len() >= limits.outbox_frames && !self.has_unlimited_calls();
        // `unthrottled_bytes` excludes responses that carry messages from the store. Those responses are throttled:
        // they cannot pile up, because the store is read only as fast as the peer receives them.
        if has_too_many_frames || outbox.unthrottled_bytes >= limits.outbox_bytes {
            return Err(PushError::Full { remote: self.remote(), frames: outbox.commands.len(), bytes: outbox.bytes });
        }
        Ok(())
    }
}

fn begin_call_on<C: Borrow<Connection>>(
    handle: C,
    mut command: Command,
    timeout: Duration,
    wake: Wake,
) -> Result<impl Future<Output = Result<Command, CallError>>, CallError> {
    let connection: &Connection = handle.borrow();
    let (sender, receiver) = oneshot::channel();
    let outbox = connection.prepare_call(&mut command)?;
    let opaque = command.opaque;
    connection.enqueue_call(outbox, command, Caller::Waiting(sender), wake);
    let guard = CallGuard { handle, opaque };
    Ok(async move {
        match tokio::time::timeout(timeout, receiver).await {
            Ok(Ok(response)) => response,
            Ok(Err(_sender_dropped)) => Err(CallError::Closed(CloseReason::Panicked)),
            Err(_elapsed) => {
                guard.connection().expect_response();
                Err(CallError::Timeout { remote: guard.connection().remote(), timeout })
            }
        }
    })
}

/// Removes a call from the connection's table of pending calls when the call's future ends or is dropped.
struct CallGuard<C: Borrow<Connection>> {
    handle: C,
    opaque: i32,
}

impl<C: Borrow<Connection>> CallGuard<C> {
    fn connection(&self) -> &Connection {
        self.handle.borrow()
    }
}

impl<C: Borrow<Connection>> Drop for CallGuard<C> {
    fn drop(&mut self) {
        self.connection().shared.outbox.lock().calls.remove(&self.opaque);
    }
}
