//! How many connections there may be at once.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

use super::AcceptError;
use super::backoff::ErrorStreak;
use crate::env::{Clock, SystemClock};

/// What becomes of a connection when all places are taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WhenFull {
    /// It is not accepted before somebody leaves; the kernel keeps it.
    Wait,
    /// It is closed at once, and a line says why to the operator.
    Close(&'static str),
}

/// Places for connections: those of one port, or of all that share them.
#[derive(Debug)]
pub struct ConnectionLimit {
    when_full: WhenFull,
    clock: SystemClock,
    state: Mutex<State>,
    released: Notify,
}

#[derive(Debug)]
struct State {
    limit: u64,
    in_use: u64,
    refused: ErrorStreak,
}

impl ConnectionLimit {
    /// So many, all free.
    #[must_use]
    pub fn new(limit: u64, when_full: WhenFull) -> Arc<ConnectionLimit> {
        let state = Mutex::new(State { limit, in_use: 0, refused: ErrorStreak::default() });
        Arc::new(ConnectionLimit { when_full, clock: SystemClock::new(), state, released: Notify::new() })
    }

    /// From now on there are so many. Who has a place keeps it.
    pub fn set_limit(&self, limit: u64) {
        self.state().limit = limit;
    }

    /// How many are taken.
    #[must_use]
    pub fn in_use(&self) -> u64 {
        self.state().in_use
    }

    /// A place, if one is free.
    #[must_use]
    pub fn try_acquire(self: &Arc<Self>) -> Option<Permit> {
        let mut state = self.state();
        if state.in_use >= state.limit {
            return None;
        }
        state.in_use += 1;
        // Not for a single place that is free for a moment.
        let has_capacity = state.in_use <= state.limit - state.limit / 8;
        let ended_streak = if has_capacity { state.refused.take_if_ended(self.clock.monotonic()) } else { None };
        let limit = state.limit;
        drop(state);
        if let Some(refused) = ended_streak {
            tracing::info!(refused, limit, "there is room for connections again");
        }
        Some(Permit(Arc::clone(self)))
    }

    /// A place for who has come to `owner`, over the network or from within the process.
    ///
    /// # Errors
    /// [`AcceptError::Refused`] when none is free; a line says so for the first of many.
    pub fn admit(self: &Arc<Self>, owner: &str, remote: Option<SocketAddr>) -> Result<Permit, AcceptError> {
        if let Some(permit) = self.try_acquire() {
            return Ok(permit);
        }
        let mut state = self.state();
        let (limit, is_first) = (state.limit, state.refused.record(self.clock.monotonic()));
        drop(state);
        if let WhenFull::Close(why) = self.when_full
            && is_first
        {
            tracing::warn!(%owner, remote = remote.map(tracing::field::display), limit, "connections are refused, {why}");
        }
        Err(AcceptError::Refused)
    }

    /// The place of a connection that is accepted only when there is one; none where it is looked for afterwards.
    pub(super) async fn acquire_before_accept(self: &Arc<Self>) -> Option<Permit> {
        if self.when_full != WhenFull::Wait {
            return None;
        }
        loop {
            if let Some(permit) = self.try_acquire() {
                return Some(permit);
            }
            self.released.notified().await;
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A place that is taken until this is dropped.
#[derive(Debug)]
pub struct Permit(Arc<ConnectionLimit>);

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.state().in_use -= 1;
        // Kept for who looks for a place just now.
        self.0.released.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowering_the_limit_keeps_existing_connections() {
        let limit = ConnectionLimit::new(3, WhenFull::Close("enough"));
        let mut taken: Vec<Permit> = (0..3).map(|_| limit.try_acquire().unwrap()).collect();
        limit.set_limit(1);
        assert_eq!((limit.in_use(), limit.try_acquire().is_none()), (3, true));
        taken.truncate(1);
        assert_eq!(limit.admit("test", None).err(), Some(AcceptError::Refused));
        taken.clear();
        assert!(limit.try_acquire().is_some());
        assert_eq!(limit.in_use(), 0);
    }
}
