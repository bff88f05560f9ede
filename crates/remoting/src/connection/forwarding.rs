//! Calls that forward the request of another connection. They need no task or timer of their own: the task that receives
//! the response passes it on, and the periodic sweep (`open_set.rs`) detects timeouts.

use std::time::Duration;

use mqcontainer_env::mailbox::oneshot;
use mqcontainer_protocol::command::Command;

use super::Connection;
use super::calls::Wake;
use crate::open_set::sweep_count;
use crate::request::ResponseBatch;
use crate::{CallError, UnsentResponse};

type CallResult = Result<Command, CallError>;

/// The recipient of a call's result.
pub(super) enum Caller {
    /// A future, which has its own timer.
    Waiting(oneshot::Sender<CallResult>),
    Forwarding(ForwardedCall),
}

pub(super) struct ForwardedCall {
    respond: Box<dyn FnOnce(CallResult) -> Option<UnsentResponse> + Send>,
    timeout: Duration,
    /// The number of sweeps since the call began.
    sweeps: u32,
}

impl Caller {
    /// Passes on the result. Returns `false` if the caller has stopped waiting.
    pub(super) fn complete(self, result: CallResult, forwarded: &mut ResponseBatch) -> bool {
        match self {
            Caller::Waiting(sender) => sender.send(result).is_ok(),
            Caller::Forwarding(call) => {
                if let Some(response) = (call.respond)(result) {
                    forwarded.add(response);
                }
                true
            }
        }
    }
}

impl Connection {
    /// Sends a request, and calls `respond` exactly once with its result. The responses that `respond` returns share a
    /// write if their results have arrived together. A timeout is detected up to one sweep interval late.
    ///
    /// `respond` may run on any task, even that of a server in this process, so it must be brief and must not block.
    pub fn forward(
        &self,
        mut command: Command,
        timeout: Duration,
        respond: impl FnOnce(Result<Command, CallError>) -> Option<UnsentResponse> + Send + 'static,
    ) {
        let call = ForwardedCall { respond: Box::new(respond), timeout, sweeps: 0 };
        match self.prepare_call(&mut command) {
            Ok(outbox) => self.enqueue_call(outbox, command, Caller::Forwarding(call), Wake::Now),
            Err(error) => drop((call.respond)(Err(error))),
        }
    }

    /// Counts one sweep, and fails the forwarded calls that have timed out.
    pub(crate) fn sweep_forwarded_calls(&self) {
        let interval = self.transport().limits().sweep_interval();
        let mut outbox = self.shared.outbox.lock();
        let expired = Vec::from_iter(outbox.calls.extract_if(|_, caller| {
            let Caller::Forwarding(call) = caller else { return false };
            call.sweeps += 1;
            call.sweeps >= sweep_count(call.timeout, interval)
        }));
        drop(outbox);
        for (_, caller) in expired {
            if let Caller::Forwarding(ForwardedCall { respond, timeout, .. }) = caller {
                self.expect_response();
                drop(respond(Err(CallError::Timeout { remote: self.remote(), timeout })));
            }
        }
    }
}
