//! Sends consumers to another Proxy when this one stops.
//!
//! A consumer pauses for a second or more after an error. Java clients from 5.3.2 on know a better response, GO_AWAY: they open
//! a new connection and repeat the request there. This Proxy meanwhile still serves everything but polls, so that offsets
//! and unlocks are not lost, and keeps the consumer in its group, so that no queue is reassigned.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::long_poll::EmptyPoll;
use tokio::sync::SetOnce;

use super::error_response;

/// How long a stopping Proxy waits for its consumers to register through another one.
const MOVE_TIME: Duration = Duration::from_secs(1);

/// The delay of a client's other polls, during which it replaces its connection.
const RECONNECT_TIME: Duration = Duration::from_millis(100);

/// The version number of 5.3.1, the last that Java's servers do not send GO_AWAY.
const LAST_VERSION_WITHOUT_GO_AWAY: i32 = 475;

const REMARK: &str = "this Proxy is stopping; try another one";

/// The progress of the port's stop.
#[derive(Default)]
pub(super) struct Stop {
    begun: SetOnce<()>,
    closing: SetOnce<()>,
}

impl Stop {
    pub(super) async fn run(&self, has_moving_clients: bool) {
        let _set_result = self.begun.set(());
        if has_moving_clients {
            tokio::time::sleep(MOVE_TIME).await;
        }
        let _set_result = self.closing.set(());
    }
}

/// The progress of one client's departure.
pub(super) struct Departure {
    stop: Arc<Stop>,
    can_move: AtomicBool,
    was_sent_away: AtomicBool,
}

impl Departure {
    pub(super) fn new(stop: &Arc<Stop>) -> Departure {
        Departure { stop: Arc::clone(stop), can_move: AtomicBool::new(false), was_sent_away: AtomicBool::new(false) }
    }

    /// Returns whether new polls must not be forwarded.
    pub(super) fn has_begun(&self) -> bool {
        self.stop.begun.initialized()
    }

    /// Completes when a poll that waits at a broker must end. A pop ends last, because messages that the broker gives to
    /// an abandoned pop stay invisible.
    pub(super) async fn interrupts(&self, poll: Option<EmptyPoll>) {
        let stage = if matches!(poll, Some(EmptyPoll::Pop)) { &self.stop.closing } else { &self.stop.begun };
        stage.wait().await;
    }

    pub(super) fn on_poll(&self, poll: &Command) {
        self.can_move.store(poll.version > LAST_VERSION_WITHOUT_GO_AWAY, Relaxed);
    }

    /// Returns whether the client is a consumer that understands GO_AWAY.
    pub(super) fn can_move(&self) -> bool {
        self.can_move.load(Relaxed)
    }

    /// Returns the response of a stopping Proxy to a poll. Only the first gets GO_AWAY, because Java's client fails a
    /// request if it handles two of these responses at once. The others end without messages.
    pub(super) async fn end_poll(&self, poll: Option<EmptyPoll>) -> Command {
        let Some(poll) = poll.filter(|_| self.can_move()) else {
            return error_response(response::SERVICE_NOT_AVAILABLE, REMARK);
        };
        if !self.was_sent_away.swap(true, Relaxed) {
            return error_response(response::GO_AWAY, REMARK);
        }
        tokio::time::sleep(RECONNECT_TIME).await;
        poll.response()
    }
}
