//! How a task with more work to do gives up its thread.

use std::pin::Pin;
use std::task::{Context, Poll};

/// Goes once to the end of the runtime's queue. Not `tokio::task::yield_now`, which polls the sockets in between.
pub async fn let_others_run() {
    LetOthersRun { done: false }.await;
}

struct LetOthersRun {
    done: bool,
}

impl Future for LetOthersRun {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.done {
            return Poll::Ready(());
        }
        self.done = true;
        context.waker().wake_by_ref();
        Poll::Pending
    }
}
