//! Coalescing of wake-ups within a connection's task. An HTTP/2 connection and its gRPC calls share one task and wake
//! each other constantly. When a task wakes itself, the runtime wakes a second thread, which costs more than serving a
//! call. This module handles such wake-ups without involving the runtime.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering::SeqCst};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::task::AtomicWaker;

/// The maximum number of consecutive polls before the task yields to other tasks.
const POLLS_MAX: usize = 8;

// The states of the wrapped future: idle, being polled, or woken since its latest poll began.
const IDLE: u8 = 0;
const POLLING: u8 = 1;
const WOKEN: u8 = 2;

#[derive(Default)]
struct CoalescingWaker {
    state: AtomicU8,
    task_waker: AtomicWaker,
}

impl Wake for CoalescingWaker {
    fn wake(self: Arc<Self>) {
        if self.state.swap(WOKEN, SeqCst) == IDLE {
            self.task_waker.wake();
        }
    }
}

/// Wraps `future` so that it is polled again immediately if it was woken during a poll.
pub(super) fn coalesce_wakes<F: Future>(mut future: Pin<&mut F>) -> impl Future<Output = F::Output> {
    let coalescer = Arc::new(CoalescingWaker::default());
    let waker = Waker::from(Arc::clone(&coalescer));
    poll_fn(move |context| {
        coalescer.task_waker.register(context.waker());
        for _ in 0..POLLS_MAX {
            coalescer.state.swap(POLLING, SeqCst);
            let polled = future.as_mut().poll(&mut Context::from_waker(&waker));
            if polled.is_ready() || coalescer.state.compare_exchange(POLLING, IDLE, SeqCst, SeqCst).is_ok() {
                return polled;
            }
        }
        coalescer.task_waker.wake();
        Poll::Pending
    })
}
