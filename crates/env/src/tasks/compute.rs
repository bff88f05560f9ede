//! Threads for long computations, such as serializing or parsing a large table.
//!
//! Such work must not run on the runtime, which does not preempt tasks, or on the I/O pool, where it would delay
//! fsyncs. The operating system preempts these threads when other threads have work.
//!
//! Small tables are handled in place, so they never wait behind a neighbor's large one.

use std::fmt;
use std::sync::Arc;

use tokio::sync::{Mutex, Semaphore, oneshot};

use super::ThreadWait;

/// The maximum number of items that a computation may visit on a thread of the runtime. At up to 4 microseconds per
/// item, it blocks that thread for about a millisecond at most.
pub const INLINE_ITEMS_MAX: usize = 256;

/// The amount of JSON that counts as one item, so that at most 64 KiB are parsed on a thread of the runtime.
const JSON_BYTES_PER_ITEM: usize = 256;

/// The number of computations that the process runs at a time. Further ones wait in order of arrival.
const DEFAULT_THREAD_COUNT: usize = 2;

/// Work that owns its input, does no blocking I/O, and takes time in proportion to a number of items, such as the
/// entries of a table.
pub struct Computation<T> {
    items: usize,
    work: Box<dyn FnOnce() -> T + Send>,
}

impl<T: 'static> Computation<T> {
    /// Creates a computation that visits about `items` items.
    pub fn new(items: usize, work: impl FnOnce() -> T + Send + 'static) -> Computation<T> {
        Computation { items, work: Box::new(work) }
    }

    /// Creates a computation that parses `bytes` bytes of JSON.
    pub fn for_json(bytes: usize, work: impl FnOnce() -> T + Send + 'static) -> Computation<T> {
        Computation::new(bytes.div_ceil(JSON_BYTES_PER_ITEM), work)
    }

    /// Creates a computation whose result is already known.
    pub fn ready(result: T) -> Computation<T>
    where
        T: Send,
    {
        Computation::new(0, move || result)
    }

    /// Returns a computation that also converts the result.
    pub fn map<U: 'static>(self, convert: impl FnOnce(T) -> U + Send + 'static) -> Computation<U> {
        Computation::new(self.items, move || convert(self.run()))
    }

    /// Returns whether the computation is short enough for a thread of the runtime.
    #[must_use]
    pub fn is_short(&self) -> bool {
        self.items <= INLINE_ITEMS_MAX
    }

    /// Runs the computation on the calling thread.
    pub fn run(self) -> T {
        (self.work)()
    }
}

impl<T> fmt::Debug for Computation<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Computation").field("items", &self.items).finish_non_exhaustive()
    }
}

/// Runs a limited number of computations at a time. Clones share the limit. Threads are started on demand.
#[derive(Clone, Debug)]
pub struct ComputePool {
    thread_permits: Arc<Semaphore>,
}

impl Default for ComputePool {
    fn default() -> Self {
        ComputePool::new(DEFAULT_THREAD_COUNT)
    }
}

impl ComputePool {
    /// Creates a pool that runs at most `threads` computations at a time.
    #[must_use]
    pub fn new(threads: usize) -> ComputePool {
        ComputePool { thread_permits: Arc::new(Semaphore::new(threads)) }
    }

    /// Returns the result of a computation. A short one runs at once in the caller's task, so it never waits behind a
    /// long one. A panic in the computation is propagated to the caller.
    pub async fn run<T: Send + 'static>(&self, computation: Computation<T>) -> T {
        if computation.is_short() {
            return computation.run();
        }
        let _wait = ThreadWait::begin();
        let permit = Arc::clone(&self.thread_permits).acquire_owned().await;
        #[expect(clippy::disallowed_methods, reason = "the permit bounds the number of threads")]
        let thread = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            computation.run()
        });
        match thread.await.map_err(tokio::task::JoinError::try_into_panic) {
            Ok(result) => result,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The runtime is shutting down, and is about to drop the calling task.
            Err(Err(_cancelled)) => std::future::pending().await,
        }
    }

    /// Runs a future that computes for long between its waits, such as one that requests and parses large tables. It
    /// occupies a thread of the pool until it ends or the caller stops waiting.
    pub async fn run_future<F>(&self, create: impl FnOnce() -> F + Send + 'static) -> F::Output
    where
        F: Future<Output: Send + 'static>,
    {
        let runtime = tokio::runtime::Handle::current();
        let (_caller, caller_is_gone) = oneshot::channel::<()>();
        let work = move || {
            runtime.block_on(async {
                tokio::select! {
                    biased;
                    _ = caller_is_gone => None,
                    output = Box::pin(create()) => Some(output),
                }
            })
        };
        let output = self.run(Computation::new(usize::MAX, work)).await;
        output.unwrap_or_else(|| unreachable!("the caller is still waiting"))
    }
}

/// Submits long computations to a pool one at a time, so that a flood of client requests cannot fill the pool's queue.
/// Clones share the queue.
#[derive(Clone, Debug)]
pub struct ComputeQueue {
    pool: ComputePool,
    /// Locked while one of this queue's long computations is in the pool.
    running: Arc<Mutex<()>>,
}

impl ComputeQueue {
    /// Creates a queue in front of `pool`.
    #[must_use]
    pub fn new(pool: &ComputePool) -> ComputeQueue {
        ComputeQueue { pool: pool.clone(), running: Arc::default() }
    }

    /// Like [`ComputePool::run`], but a long computation first waits for the earlier ones of this queue.
    pub async fn run<T: Send + 'static>(&self, computation: Computation<T>) -> T {
        let _running_guard = if computation.is_short() { None } else { Some(self.running.lock().await) };
        self.pool.run(computation).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_busy_queue_delays_only_large_json() {
        let queue = ComputeQueue::new(&ComputePool::new(1));
        let busy = queue.running.lock().await;
        let mut large = std::pin::pin!(queue.run(Computation::for_json((64 << 10) + 1, || ())));
        assert!(large.as_mut().poll(&mut std::task::Context::from_waker(std::task::Waker::noop())).is_pending());
        assert_eq!(queue.pool.thread_permits.available_permits(), 1);
        queue.run(Computation::for_json(64 << 10, || ())).await;
        drop(busy);
        large.await;
    }

    #[tokio::test]
    async fn only_a_long_computation_leaves_the_calling_thread() {
        let (pool, caller) = (ComputePool::new(1), std::thread::current().id());
        let thread_of = |items| pool.run(Computation::new(items, || std::thread::current().id()));
        assert_eq!(thread_of(INLINE_ITEMS_MAX).await, caller);
        assert_ne!(thread_of(INLINE_ITEMS_MAX + 1).await, caller);
    }
}
