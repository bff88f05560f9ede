//! Hedged requests: a query that any of several servers can answer does not wait for one that hangs.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

/// How long a server has to respond before the next one is asked too.
const HEDGE_DELAY: Duration = Duration::from_millis(200);

/// Alternative calls, in order of preference. Several may run at once, so they must not change anything.
pub struct HedgedCalls<F> {
    unstarted: std::vec::IntoIter<F>,
    running: FuturesUnordered<F>,
}

impl<F: Future> HedgedCalls<F> {
    /// Collects the calls without polling any. [`Self::next_result`] starts them in order.
    pub fn new(calls: impl IntoIterator<Item = F>) -> Self {
        HedgedCalls { unstarted: Vec::from_iter(calls).into_iter(), running: FuturesUnordered::new() }
    }

    /// Starts further calls until one completes, and returns its result. Returns `None` once all have completed.
    pub async fn next_result(&mut self) -> Option<F::Output> {
        for call in &mut self.unstarted {
            self.running.push(call);
            if let Ok(result) = tokio::time::timeout(HEDGE_DELAY, self.running.next()).await {
                return result;
            }
        }
        self.running.next().await
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_call_is_overtaken_and_later_ones_start_only_when_needed() {
        let started = &Cell::new(0);
        let mut calls = HedgedCalls::new([60_000, 20, 10].map(|millis| async move {
            started.set(started.get() + 1);
            tokio::time::sleep(Duration::from_millis(millis)).await;
            millis
        }));
        assert_eq!(calls.next_result().await, Some(20));
        assert_eq!(started.get(), 2);
        for expected in [Some(10), Some(60_000), None] {
            assert_eq!(calls.next_result().await, expected);
        }
    }
}
