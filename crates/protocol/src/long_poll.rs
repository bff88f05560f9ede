//! What a server that relays long polls must know about them.

use std::time::Duration;

use super::codes::{request, response};
use super::command::Command;
use super::headers::pop::{NotificationResponse, PopResponse};
use super::headers::pull::PullResponse;
use super::ids::QueueOffset;

/// The upper limit on the wait time of a long poll, whatever the request specifies.
const POLL_TIME_MAX: Duration = Duration::from_secs(300);

/// Returns how long a broker may hold a long poll, or `None` for other requests.
pub fn poll_time(command: &Command) -> Option<Duration> {
    let field = match command.code {
        request::PULL_MESSAGE | request::LITE_PULL_MESSAGE => "suspendTimeoutMillis",
        request::POP_MESSAGE | request::POP_LITE_MESSAGE | request::NOTIFICATION => "pollTime",
        _ => return None,
    };
    Some(Duration::from_millis(command.ext.get(field)?.parse().ok()?).min(POLL_TIME_MAX))
}

/// What it takes to end a poll without messages. A client then polls again at once, whereas it pauses for seconds after
/// an error.
#[derive(Clone, Copy)]
pub enum EmptyPoll {
    /// PULL_MESSAGE or LITE_PULL_MESSAGE, which ends with PULL_NOT_FOUND.
    Pull {
        /// The requested queue offset, at which the client also pulls next.
        from: QueueOffset,
    },
    /// POP_MESSAGE or POP_LITE_MESSAGE, which ends with POLLING_TIMEOUT.
    Pop,
    /// NOTIFICATION, which ends with a successful response that announces no message.
    Notification,
}

impl EmptyPoll {
    /// Returns `None` if the request is not a poll.
    pub fn of(command: &Command) -> Option<EmptyPoll> {
        match command.code {
            request::PULL_MESSAGE | request::LITE_PULL_MESSAGE => {
                Some(EmptyPoll::Pull { from: QueueOffset(command.ext.get("queueOffset")?.parse().ok()?) })
            }
            request::POP_MESSAGE | request::POP_LITE_MESSAGE => Some(EmptyPoll::Pop),
            request::NOTIFICATION => Some(EmptyPoll::Notification),
            _ => None,
        }
    }

    /// Builds the response which tells the client that the poll has found no messages.
    pub fn response(self) -> Command {
        let mut empty = Command::default();
        match self {
            EmptyPoll::Pull { from } => {
                empty.code = response::PULL_NOT_FOUND;
                let header = PullResponse { next_begin_offset: from, max_offset: from, ..PullResponse::default() };
                header.encode(&mut empty.ext);
            }
            EmptyPoll::Pop => {
                empty.code = response::POLLING_TIMEOUT;
                PopResponse::default().encode(&mut empty.ext);
            }
            EmptyPoll::Notification => NotificationResponse::default().encode(&mut empty.ext),
        }
        empty
    }
}
