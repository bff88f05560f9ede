//! Limit on the number of concurrent connections.

use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::AcceptError;
use super::backoff::ErrorStreak;
use crate::{Clock, SystemClock};

/// The policy for a new connection when the limit is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WhenFull {
    /// The connection stays in the listen backlog until another one closes.
    Wait,
    /// The connection is closed immediately, and this reason is logged.
    Close(&'static str),
}

/// A connection limit for one port, or shared by several ports.
#[derive(Debug)]
pub struct ConnectionLimit {
    when_full: WhenFull,
    clock: SystemClock,
    state: Mutex<State>,
    permit_released: Notify,
}

#[derive(Debug)]
struct State {
    limit: u64,
    in_use: u64,
    /// Counts the current streak of refusals, so that only its start and its end are logged.
    refusal_streak: ErrorStreak,
}

impl ConnectionLimit {
    /// Creates a limit of `limit` connections with none in use.
    #[must_use]
    pub fn new(limit: u64, when_full: WhenFull) -> Arc<ConnectionLimit> {
        let state = Mutex::new(State { limit, in_use: 0, refusal_streak: ErrorStreak::default() });
        Arc::new(ConnectionLimit { when_full, clock: SystemClock::new(), state, permit_released: Notify::new() })
    }

    /// Changes the limit. Existing connections keep their permits.
    pub fn set_limit(&self, limit: u64) {
        self.state.lock().limit = limit;
    }

    /// Returns the number of permits in use.
    #[must_use]
    pub fn in_use(&self) -> u64 {
        self.state.lock().in_use
    }

    /// Returns the current limit.
    #[must_use]
    pub fn limit(&self) -> u64 {
        self.state.lock().limit
    }

    /// Takes a permit if one is free.
    #[must_use]
    pub fn try_acquire(self: &Arc<Self>) -> Option<Permit> {
        self.try_acquire_with_excess(0)
    }

    /// Like `try_acquire`, but allows up to `excess` permits beyond the limit.
    #[must_use]
    pub fn try_acquire_with_excess(self: &Arc<Self>, excess: u64) -> Option<Permit> {
        let mut state = self.state.lock();
        if state.in_use >= state.limit.saturating_add(excess) {
            return None;
        }
        state.in_use += 1;
        // Log the end of a streak of refusals only once an eighth of the permits are free. Otherwise a server that
        // hovers at the limit would log the end of a streak whenever a single permit is free.
        let has_capacity = state.in_use <= state.limit - state.limit / 8;
        let ended_streak = if has_capacity { state.refusal_streak.take_if_ended(self.clock.monotonic()) } else { None };
        let limit = state.limit;
        drop(state);
        if let Some(refused) = ended_streak {
            tracing::info!(refused, limit, "below the connection limit again, accepting new connections");
        }
        Some(Permit(Arc::clone(self)))
    }

    /// Takes a permit for a new connection, which may come from the network or from within the process. `owner` (the
    /// server's name) and `remote` (the peer's address) are used only to log a refusal.
    ///
    /// # Errors
    /// [`AcceptError::Refused`] if no permit is free. With `WhenFull::Close`, the first refusal of a streak is logged.
    pub fn admit(self: &Arc<Self>, owner: &str, remote: Option<SocketAddr>) -> Result<Permit, AcceptError> {
        if let Some(permit) = self.try_acquire() {
            return Ok(permit);
        }
        let mut state = self.state.lock();
        let (limit, is_first_refusal) = (state.limit, state.refusal_streak.record(self.clock.monotonic()));
        drop(state);
        if let WhenFull::Close(why) = self.when_full
            && is_first_refusal
        {
            tracing::warn!(%owner, remote = remote.map(tracing::field::display), limit, "connections are refused, {why}");
        }
        Err(AcceptError::Refused)
    }

    /// With `WhenFull::Wait`, waits for a permit, so that the caller accepts a connection only when a permit is free.
    /// Otherwise returns `None` at once, and the caller must take a permit after `accept`.
    pub(super) async fn acquire_before_accept(self: &Arc<Self>) -> Option<Permit> {
        if self.when_full != WhenFull::Wait {
            return None;
        }
        loop {
            if let Some(permit) = self.try_acquire() {
                return Some(permit);
            }
            self.permit_released.notified().await;
        }
    }
}

/// One connection's slot in a `ConnectionLimit`, released on drop.
#[derive(Debug)]
pub struct Permit(Arc<ConnectionLimit>);

impl Permit {
    /// Returns whether this permit was taken from `limit`.
    #[must_use]
    pub fn is_from(&self, limit: &Arc<ConnectionLimit>) -> bool {
        Arc::ptr_eq(&self.0, limit)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.state.lock().in_use -= 1;
        // `notify_one` stores the notification, so a task that is just about to wait does not miss it.
        self.0.permit_released.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowering_the_limit_keeps_existing_connections() {
        let limit = ConnectionLimit::new(3, WhenFull::Close("enough"));
        let mut permits: Vec<Permit> = (0..3).map(|_| limit.try_acquire().unwrap()).collect();
        limit.set_limit(1);
        assert_eq!((limit.in_use(), limit.try_acquire().is_none()), (3, true));
        permits.truncate(1);
        assert_eq!(limit.admit("test", None).err(), Some(AcceptError::Refused));
        permits.clear();
        assert!(limit.try_acquire().is_some());
        assert_eq!(limit.in_use(), 0);
    }
}
