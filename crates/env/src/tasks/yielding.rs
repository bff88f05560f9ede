//! Yield points for tasks that have more work to do.

use std::pin::Pin;
use std::task::{Context, Poll};

/// Moves the calling task to the end of the runtime's run queue. Unlike `tokio::task::yield_now`, it does not make the
/// runtime poll the sockets first.
pub async fn let_others_run() {
    LetOthersRun { has_yielded: false }.await;
}

struct LetOthersRun {
    has_yielded: bool,
}

impl Future for LetOthersRun {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.has_yielded {
            return Poll::Ready(());
        }
        self.has_yielded = true;
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

/// Tokio's cooperative budget: the number of operations that a task may perform in one poll.
const TOKIO_COOP_BUDGET: usize = 128;

/// Waits until the runtime has polled its sockets. Tasks that keep waking each other would otherwise delay that for up
/// to 61 task polls, tokio's event interval.
///
/// Tokio keeps a task that has yielded where no other thread can steal it, so the task is stuck if this thread then
/// blocks on a disk. `wake_out_of_budget_tasks` (`fair_task.rs`) prevents that by waking the task before the thread
/// blocks, but only if the task yielded because its cooperative budget ran out. This function therefore exhausts the
/// budget instead of calling `yield_now`.
pub async fn let_sockets_be_polled() {
    for _ in 0..=TOKIO_COOP_BUDGET {
        tokio::task::coop::consume_budget().await;
    }
}
