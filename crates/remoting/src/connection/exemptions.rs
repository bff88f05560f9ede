//! The exemptions of a connection from the ordinary limits.
//!
//! A connection is *on probation* if it was accepted above the connection limit. It is closed unless its peer shows
//! that it is a server, such as a Proxy, rather than a client. A *call* is a request that this process sends.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use mqcontainer_protocol::command::FLAG_FROM_PROXY;

use super::Connection;
use crate::CloseReason;

#[derive(Debug, Default)]
pub(super) struct Exemptions {
    /// The number of requests in flight that may be held as long polls.
    long_polls: AtomicU32,
    /// Whether memory has been reserved for the frame that is being received.
    has_reservation: AtomicBool,
    /// Whether the peer has ever sent a pull or pop, which makes it a consumer.
    has_polled: AtomicBool,
    /// Whether the port is closing, so that requests get an error instead of reaching the service.
    refuses_requests: AtomicBool,
    /// Whether the peer had a poll in flight when the port began to close, and has sent no request since.
    will_poll_again: AtomicBool,
    is_on_probation: AtomicBool,
    has_unlimited_calls: AtomicBool,
    is_from_proxy: AtomicBool,
}

impl Connection {
    /// Returns the number of requests in flight that may be held as long polls. They do not count against
    /// `Limits::inflight_per_connection`.
    pub fn long_polls_in_flight(&self) -> usize {
        self.shared.exemptions.long_polls.load(Ordering::SeqCst) as usize
    }

    /// Counts a request in flight as a long poll, and charges `overhead_bytes` to the process's budget for requests.
    pub(crate) fn begin_long_poll(&self, overhead_bytes: usize) {
        self.shared.exemptions.long_polls.fetch_add(1, Ordering::SeqCst);
        self.shared.exemptions.has_polled.store(true, Ordering::Relaxed);
        self.shared.transport.request_budget.acquire(overhead_bytes);
    }

    pub(crate) fn has_polled(&self) -> bool {
        self.shared.exemptions.has_polled.load(Ordering::Relaxed)
    }

    pub(crate) fn refuse_requests(&self) {
        self.shared.exemptions.will_poll_again.store(self.long_polls_in_flight() > 0, Ordering::SeqCst);
        self.shared.exemptions.refuses_requests.store(true, Ordering::SeqCst);
    }

    pub(crate) fn refuses_requests(&self) -> bool {
        self.shared.exemptions.refuses_requests.load(Ordering::SeqCst)
    }

    pub(crate) fn on_request_refused(&self) {
        self.shared.exemptions.will_poll_again.store(false, Ordering::SeqCst);
    }

    /// Returns whether the peer of a closing port waits for a response, or is about to send its next poll.
    pub(crate) fn is_busy_consumer(&self) -> bool {
        let will_poll_again = self.shared.exemptions.will_poll_again.load(Ordering::SeqCst);
        (will_poll_again || self.has_requests_in_flight()) && !self.is_closed()
    }

    /// Reverses `begin_long_poll`. Call it only once the request no longer counts as in flight. Otherwise the request
    /// would briefly count against `Limits::inflight_per_connection`.
    pub(crate) fn end_long_poll(&self, overhead_bytes: usize) {
        self.shared.exemptions.long_polls.fetch_sub(1, Ordering::SeqCst);
        self.shared.transport.request_budget.release(overhead_bytes);
    }

    /// Returns whether memory was reserved (`Reservation`) for the request that is being passed to the service.
    pub fn has_reservation(&self) -> bool {
        self.shared.exemptions.has_reservation.load(Ordering::Relaxed)
    }

    pub(crate) fn set_has_reservation(&self, has_reservation: bool) {
        self.shared.exemptions.has_reservation.store(has_reservation, Ordering::Relaxed);
    }

    /// Returns whether the connection was accepted above the connection limit, in a slot that is reserved for other
    /// servers, and the peer has not yet shown that it is a server.
    pub fn is_on_probation(&self) -> bool {
        self.shared.exemptions.is_on_probation.load(Ordering::Relaxed)
    }

    /// Sets whether the peer must still show that it is a server. See [`Self::is_on_probation`].
    pub fn set_on_probation(&self, is_on_probation: bool) {
        self.shared.exemptions.is_on_probation.store(is_on_probation, Ordering::Relaxed);
    }

    /// Closes the connection if it is still on probation.
    pub(crate) fn close_if_on_probation(&self) {
        if self.is_on_probation() {
            self.close_with_reason(CloseReason::Idle);
        }
    }

    /// Flags all later calls as coming from a Proxy. A peer that has accepted this connection on probation then keeps
    /// it open.
    pub(crate) fn identify_as_proxy(&self) {
        self.shared.exemptions.is_from_proxy.store(true, Ordering::Relaxed);
    }

    /// Returns the value of the `flag` header field for a call on this connection.
    pub(super) fn call_flag(&self) -> i32 {
        if self.shared.exemptions.is_from_proxy.load(Ordering::Relaxed) { FLAG_FROM_PROXY } else { 0 }
    }

    /// Exempts outgoing requests from `Limits::calls_per_connection` and `Limits::outbox_frames`. This is for a
    /// connection that forwards the requests of one client, because the limits of the client's own connection already
    /// apply to them. Without the exemption, the client's long polls could use up the limits and block its heartbeats.
    pub(crate) fn allow_unlimited_calls(&self) {
        self.shared.exemptions.has_unlimited_calls.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_unlimited_calls(&self) -> bool {
        self.shared.exemptions.has_unlimited_calls.load(Ordering::Relaxed)
    }
}
