//! Stock clients estimate bandwidth with a ping after each response, as soon as their last one is answered. At an even rate that doubles the
//! system calls of both sides. So a ping that closely follows another one reaches `h2` a little later; the first after a pause does at once.

use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

use tokio::time::{Sleep, sleep};

use super::sieve::HEAD_BYTES;

/// From one answer to the next. Clients wait seconds for one before they give a connection up.
const PAUSE: Duration = Duration::from_millis(100);

/// The head of a ping that is no answer (RFC 9113, section 6.7), and a whole one.
pub(super) const HEAD: [u8; HEAD_BYTES] = [0, 0, 8, 6, 0, 0, 0, 0, 0];
pub type Ping = [u8; HEAD_BYTES + 8];

/// Those of one connection.
#[derive(Default)]
pub(super) struct Pings {
    /// Since the last one has passed.
    pause: Option<Pin<Box<Sleep>>>,
    held: Option<Ping>,
}

impl Pings {
    /// Whether this one is kept for later; never more than one is.
    pub(super) fn holds(&mut self, ping: &Ping) -> bool {
        if self.pause.is_none() {
            self.pause = Some(Box::pin(sleep(PAUSE)));
            return false;
        }
        self.held.is_none() && self.held.replace(*ping).is_none()
    }

    /// The one that was kept, when its time has come.
    pub(super) fn due(&mut self, context: &mut Context<'_>) -> Option<Ping> {
        if self.pause.as_mut()?.as_mut().poll(context).is_pending() {
            return None;
        }
        self.pause = self.held.map(|_| Box::pin(sleep(PAUSE)));
        self.held.take()
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_ping_that_follows_another_one_waits() {
        let (mut pings, context) = (Pings::default(), &mut Context::from_waker(Waker::noop()));
        assert_eq!([1, 2, 3].map(|number| pings.holds(&[number; _])), [false, true, false]);
        assert_eq!(pings.due(context), None);
        for expected in [Some([2; _]), None] {
            sleep(2 * PAUSE).await;
            assert_eq!(pings.due(context), expected);
        }
        assert!(!pings.holds(&[4; _]));
    }
}
