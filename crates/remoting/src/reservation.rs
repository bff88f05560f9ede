//! Backpressure for large requests. A connection learns a frame's length from its first bytes. Before it reads the rest
//! of a large frame, it waits until the port's service has reserved memory for the request. Until then the data stays
//! in the socket, where TCP slows the sender down.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;

use super::Connection;
use super::request::Service;

/// A request whose frame has at least this length waits for a reservation.
pub const LARGE_REQUEST_BYTES: usize = 64 * 1024;

/// Memory that is set aside for one large request until that request has been passed to its service.
#[derive(Debug)]
pub struct Reservation {
    connection: Connection,
    bytes: usize,
    service_total: Arc<AtomicUsize>,
}

/// Completes with a reservation, or with `None` if the request is to be read without one.
pub type PendingReservation = BoxFuture<'static, Option<Reservation>>;

impl Reservation {
    /// Reserves `bytes` for the next request of `connection`. `service_total` is the sum of the service's reservations,
    /// and includes `bytes` until this reservation is dropped.
    pub fn new(connection: &Connection, bytes: usize, service_total: &Arc<AtomicUsize>) -> Reservation {
        service_total.fetch_add(bytes, Ordering::SeqCst);
        connection.transport().reserved_request_bytes.fetch_add(bytes, Ordering::SeqCst);
        connection.set_has_reservation(true);
        Reservation { connection: connection.clone(), bytes, service_total: Arc::clone(service_total) }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.connection.set_has_reservation(false);
        self.connection.transport().reserved_request_bytes.fetch_sub(self.bytes, Ordering::SeqCst);
        self.service_total.fetch_sub(self.bytes, Ordering::SeqCst);
    }
}

/// The progress of the reservation for a connection's next frame.
#[derive(Default)]
pub(super) enum ReservationState {
    #[default]
    NotRequested,
    Waiting(PendingReservation),
    /// The frame may be read. The reservation is stored only to keep its memory reserved.
    ReadyToRead {
        _reservation: Option<Box<Reservation>>,
    },
}

impl ReservationState {
    /// Returns whether the connection's next frame, of `frame_bytes` bytes, may be received now. If not, the task is
    /// woken when it may.
    pub(super) fn may_receive(
        &mut self,
        context: &mut Context<'_>,
        service: &dyn Service,
        connection: &Connection,
        frame_bytes: usize,
    ) -> bool {
        if frame_bytes < LARGE_REQUEST_BYTES {
            return true;
        }
        if matches!(self, ReservationState::NotRequested) {
            *self = match service.reserve(connection, frame_bytes) {
                Some(pending) => ReservationState::Waiting(pending),
                None => ReservationState::ReadyToRead { _reservation: None },
            };
        }
        self.poll(context);
        matches!(self, ReservationState::ReadyToRead { .. })
    }

    /// Advances a waiting reservation. The connection's task must call this whenever it runs, even if it does not read,
    /// because other connections may be waiting for memory behind this one and would otherwise stall.
    pub(super) fn poll(&mut self, context: &mut Context<'_>) {
        if let ReservationState::Waiting(pending) = self
            && let Poll::Ready(reservation) = pending.as_mut().poll(context)
        {
            *self = ReservationState::ReadyToRead { _reservation: reservation.map(Box::new) };
        }
    }

    /// Releases the reservation, if any, after the frame has been passed to the service.
    pub(super) fn release(&mut self) {
        *self = ReservationState::NotRequested;
    }
}
