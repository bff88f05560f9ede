//! Former names that a release offered. They keep compiling, and nothing in this crate uses them.

use std::sync::Arc;
use std::time::Duration;

use mqcontainer_env::{TlsMode, TlsServer};
use mqcontainer_protocol::command::Command;

use super::{Connection, Gate, LazyResponse, PortTls, ReplySlot, RequestOutcome, Ticket, Transport, UnsentResponse};

/// Former name of [`LazyResponse`].
pub use super::LazyResponse as Unbuilt;

/// Former name of [`RequestOutcome`].
#[deprecated(note = "renamed to `RequestOutcome`")]
pub type Left = RequestOutcome;

/// Former name of [`UnsentResponse`].
pub use super::UnsentResponse as Unsent;

impl Connection {
    /// Former name of [`Self::lane_byte_limit`].
    #[deprecated(note = "renamed to `lane_byte_limit`")]
    #[must_use]
    pub fn request_share(&self) -> usize {
        self.lane_byte_limit()
    }
}

impl ReplySlot {
    /// Former name of [`Self::respond`].
    #[deprecated(note = "renamed to `respond`")]
    pub fn answer(self, response: Command) {
        self.respond(response)
    }

    /// Former name of [`Self::respond_lazily`].
    #[deprecated(note = "renamed to `respond_lazily`")]
    pub fn answer_unbuilt(self, response: Box<dyn LazyResponse>) {
        self.respond_lazily(response)
    }

    /// Former name of [`Self::respond_deferred`].
    #[deprecated(note = "renamed to `respond_deferred`")]
    pub fn answer_later(self, response: Command) -> Option<UnsentResponse> {
        self.respond_deferred(response)
    }

    /// Former name of [`Self::acquire_read_permit`].
    #[deprecated(note = "renamed to `acquire_read_permit`")]
    pub async fn may_read(&mut self) -> bool {
        self.acquire_read_permit().await
    }

    /// Former name of [`Self::try_acquire_read_permit`].
    #[deprecated(note = "renamed to `try_acquire_read_permit`")]
    pub fn may_read_now(&mut self) -> bool {
        self.try_acquire_read_permit()
    }

    /// Former name of [`Self::admitted_at`].
    #[deprecated(note = "renamed to `admitted_at`")]
    #[must_use]
    pub fn entered(&self) -> Option<Duration> {
        self.admitted_at()
    }

    /// Former name of [`Self::attach_ticket`].
    #[deprecated(note = "renamed to `attach_ticket`")]
    pub fn pass(&mut self, gate: Arc<dyn Gate>, ticket: Ticket) {
        self.attach_ticket(gate, ticket);
    }
}

impl Transport {
    /// Former name of [`Self::set_lane_count`].
    #[deprecated(note = "renamed to `set_lane_count`")]
    pub fn share_out(&self, lane_count: usize) {
        self.set_lane_count(lane_count)
    }

    /// Former name of [`Self::set_connection_limit`].
    #[deprecated(note = "renamed to `set_connection_limit`")]
    pub fn allow(&self, connections: u64) {
        self.set_connection_limit(connections)
    }
}

#[expect(deprecated, reason = "callers of ae101f9 pass this type to `handshake`")]
impl PortTls for &mqcontainer_env::Tls {
    fn into_mode_and_server(self) -> (TlsMode, TlsServer) {
        self.mode_and_server()
    }
}
