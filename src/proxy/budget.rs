//! Bytes that connections make the Proxy hold. Each may have as much as it leaves to the others, so one that is stuck starves nobody.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;

use super::Error;

/// What a connection may hold whatever the others do.
const GUARANTEED: usize = 64 * 1024;

/// Small responses of a connection's streams that wait on no account: a transaction's check gets past large messages.
const SMALL_MAX: usize = 32;

/// The bytes of all connections.
pub(super) struct Budget {
    key: &'static str,
    limit: usize,
    held: AtomicUsize,
}

/// Those of one connection.
pub(super) struct Account {
    budget: Arc<Budget>,
    held: AtomicUsize,
    small: AtomicUsize,
}

/// Those of one request or response, until it is dropped.
pub(super) struct Charge {
    account: Arc<Account>,
    bytes: usize,
}

impl Budget {
    pub(super) fn new(key: &'static str, limit: usize) -> Arc<Budget> {
        Arc::new(Budget { key, limit, held: AtomicUsize::new(0) })
    }

    pub(super) fn account(self: &Arc<Self>) -> Arc<Account> {
        Arc::new(Account { budget: Arc::clone(self), held: AtomicUsize::new(0), small: AtomicUsize::new(0) })
    }

    pub(super) fn held(&self) -> usize {
        self.held.load(Relaxed)
    }
}

impl Account {
    pub(super) fn charge(self: &Arc<Self>) -> Charge {
        Charge { account: Arc::clone(self), bytes: 0 }
    }

    /// Counts `content` until the last piece of it is dropped.
    pub(super) fn hold(self: &Arc<Self>, content: Vec<u8>) -> Result<Bytes, Error> {
        let mut charge = self.charge();
        charge.grow(content.len())?;
        Ok(charge.attach(content))
    }

    /// The same, but for the first [`SMALL_MAX`].
    pub(super) fn hold_small(self: &Arc<Self>, content: Vec<u8>) -> Result<Bytes, Error> {
        match self.small.fetch_update(Relaxed, Relaxed, |small| (small < SMALL_MAX).then_some(small + 1)) {
            Ok(_) => Ok(Bytes::from_owner(Small { content, account: Arc::clone(self) })),
            Err(_) => self.hold(content),
        }
    }

    pub(super) fn held(&self) -> usize {
        self.held.load(Relaxed)
    }
}

impl Charge {
    pub(super) fn grow(&mut self, bytes: usize) -> Result<(), Error> {
        let Account { budget, held, .. } = &*self.account;
        let (own, all) = (held.load(Relaxed) + bytes, budget.held());
        // A message above the limit passes when it is alone, or it would block its queue for ever.
        if all > 0 && own > GUARANTEED.max(budget.limit.saturating_sub(all)) {
            return Err(Error::Busy(budget.key));
        }
        held.fetch_add(bytes, Relaxed);
        budget.held.fetch_add(bytes, Relaxed);
        self.bytes += bytes;
        Ok(())
    }

    pub(super) fn clear(&mut self) {
        let bytes = std::mem::take(&mut self.bytes);
        self.account.held.fetch_sub(bytes, Relaxed);
        self.account.budget.held.fetch_sub(bytes, Relaxed);
    }

    /// Lets the charge end with `content`, wherever that is handed.
    pub(super) fn attach(self, content: Vec<u8>) -> Bytes {
        Bytes::from_owner(Charged { content, _charge: self })
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.clear();
    }
}

struct Charged {
    content: Vec<u8>,
    _charge: Charge,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.content
    }
}

struct Small {
    content: Vec<u8>,
    account: Arc<Account>,
}

impl AsRef<[u8]> for Small {
    fn as_ref(&self) -> &[u8] {
        &self.content
    }
}

impl Drop for Small {
    fn drop(&mut self) {
        self.account.small.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_leaves_as_much_as_it_takes() {
        let budget = Budget::new("the limit", 16 * GUARANTEED);
        let take_all = |_| {
            let account = budget.account();
            std::iter::from_fn(|| account.hold(vec![0; GUARANTEED]).ok()).collect()
        };
        let taken: [Vec<Bytes>; 6] = std::array::from_fn(take_all);
        assert_eq!(taken.each_ref().map(Vec::len), [8, 4, 2, 1, 1, 1]);
        drop(taken);
        assert_eq!(budget.held(), 0);
    }

    #[test]
    fn some_small_responses_pass_a_full_account() {
        let account = Budget::new("key", GUARANTEED).account();
        let _large = account.hold(vec![0; GUARANTEED]).unwrap();
        let mut small: Vec<_> = std::iter::from_fn(|| account.hold_small(vec![0]).ok()).take(2 * SMALL_MAX).collect();
        assert_eq!(small.len(), SMALL_MAX);
        small.pop();
        assert!(account.hold_small(vec![0]).is_ok());
    }
}
