//! A number of bytes that all connections share.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::task::Waker;

use super::ConnectionId;

/// Bytes in use against a limit. Connections that must wait leave their waker and are woken when bytes come back.
#[derive(Debug)]
pub(super) struct Budget {
    used: AtomicUsize,
    limit: usize,
    has_waiters: AtomicBool,
    /// Those who wait are woken when so many bytes have come back, or all.
    wake_after: usize,
    /// Bytes that have come back since.
    returned: AtomicUsize,
    /// At most one waker per connection, so bounded by the number of connections.
    waiters: Mutex<HashMap<ConnectionId, Waker>>,
}

impl Budget {
    pub(super) fn new(limit: usize) -> Budget {
        Budget {
            used: AtomicUsize::new(0),
            limit,
            has_waiters: AtomicBool::new(false),
            wake_after: 0,
            returned: AtomicUsize::new(0),
            waiters: Mutex::default(),
        }
    }

    /// For bytes that always come back soon, and to many who wait: they are not all woken for each piece. [`Budget::wake_waiters`] is to be called
    /// now and then, for who needs less than a step.
    pub(super) fn with_batched_wakeups(limit: usize) -> Budget {
        Budget { wake_after: limit / 256, ..Budget::new(limit) }
    }

    /// Takes `bytes` that are already there; may pass the limit.
    pub(super) fn acquire(&self, bytes: usize) {
        self.used.fetch_add(bytes, Ordering::SeqCst);
    }

    /// Takes `bytes` if they fit.
    pub(super) fn try_acquire(&self, bytes: usize) -> bool {
        let acquired = self.used.fetch_update(Ordering::SeqCst, Ordering::SeqCst, |used| {
            used.checked_add(bytes).filter(|sum| *sum <= self.limit)
        });
        acquired.is_ok()
    }

    pub(super) fn release(&self, bytes: usize) {
        let before = self.used.fetch_sub(bytes, Ordering::SeqCst);
        assert!(before >= bytes, "{bytes} bytes come back, {before} were taken");
        if self.has_waiters.load(Ordering::SeqCst) && before - bytes < self.limit {
            let returned = self.returned.fetch_add(bytes, Ordering::SeqCst) + bytes;
            if returned >= self.wake_after || before == bytes {
                self.wake_waiters();
            }
        }
    }

    pub(super) fn used(&self) -> usize {
        self.used.load(Ordering::SeqCst)
    }

    pub(super) fn available(&self) -> usize {
        self.limit.saturating_sub(self.used())
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.available() == 0
    }

    pub(super) fn is_over_half_used(&self) -> bool {
        self.used() > self.limit / 2
    }

    /// Wakes the connection when bytes come back. The caller tries again after this call, so that bytes which came back
    /// in between are not missed.
    pub(super) fn register_waiter(&self, connection: ConnectionId, waker: &Waker) {
        self.waiters.lock().unwrap_or_else(PoisonError::into_inner).insert(connection, waker.clone());
        self.has_waiters.store(true, Ordering::SeqCst);
    }

    /// A closed connection waits for nothing.
    pub(super) fn remove_waiter(&self, connection: ConnectionId) {
        if self.has_waiters.load(Ordering::SeqCst) {
            self.waiters.lock().unwrap_or_else(PoisonError::into_inner).remove(&connection);
        }
    }

    /// What is left for others when somebody takes `bytes` more; none when they do not fit.
    fn available_after(&self, bytes: usize) -> Option<usize> {
        self.available().checked_sub(bytes)
    }

    /// Everybody who waits looks again.
    pub(super) fn wake_waiters(&self) {
        if self.has_waiters.load(Ordering::SeqCst) {
            self.returned.store(0, Ordering::SeqCst);
            self.wake_all();
        }
    }

    fn wake_all(&self) {
        let waiters = {
            let mut waiters = self.waiters.lock().unwrap_or_else(PoisonError::into_inner);
            self.has_waiters.store(false, Ordering::SeqCst);
            std::mem::take(&mut *waiters)
        };
        for waker in waiters.into_values() {
            waker.wake();
        }
    }
}

/// How many times what it leaves to others a port may have.
const PORT_SHARE_RATIO: usize = 7;

/// What the connections of one port take from a budget, so that they leave something to those of others.
#[derive(Clone, Copy, Debug)]
pub(super) struct PortBudget<'b> {
    pub(super) budget: &'b Budget,
    pub(super) port_used: &'b AtomicUsize,
}

impl PortBudget<'_> {
    pub(super) fn acquire(self, bytes: usize) {
        self.port_used.fetch_add(bytes, Ordering::SeqCst);
        self.budget.acquire(bytes);
    }

    pub(super) fn try_acquire(self, bytes: usize) -> bool {
        let own = self.port_used.fetch_add(bytes, Ordering::SeqCst);
        let leaves_enough = |available: usize| own == 0 || own + bytes <= available.saturating_mul(PORT_SHARE_RATIO);
        let acquired = self.budget.available_after(bytes).is_some_and(leaves_enough) && self.budget.try_acquire(bytes);
        if !acquired {
            self.port_used.fetch_sub(bytes, Ordering::SeqCst);
        }
        acquired
    }

    pub(super) fn release(self, bytes: usize) {
        self.port_used.fetch_sub(bytes, Ordering::SeqCst);
        self.budget.release(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_port_cannot_exhaust_the_budget() {
        let (budget, ports) = (Budget::new(128), [AtomicUsize::new(0), AtomicUsize::new(0), AtomicUsize::new(0)]);
        let acquire = |port: &AtomicUsize, bytes| {
            let port_budget = PortBudget { budget: &budget, port_used: port };
            std::iter::repeat_with(|| port_budget.try_acquire(bytes)).take_while(|acquired| *acquired).count()
        };
        // All that fits, but for an eighth; then the same of that.
        assert_eq!(ports.each_ref().map(|port| acquire(port, 2)), [56, 7, 1]);
        assert_eq!(budget.used(), 128);
        let first = PortBudget { budget: &budget, port_used: &ports[0] };
        first.release(112);
        assert!(!first.try_acquire(113));
        assert!(first.try_acquire(112), "one that has nothing may have all there is");
    }
}
