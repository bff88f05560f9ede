//! The second check of a long poll whose topic holds the messages of other topics, such as a retry topic.
//!
//! The broker selects the messages with the rights that the caller had when the poll arrived. The poll does not name
//! their topics, so a revoked right on one of them shows only in the response.

use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::record::{BodyCrc, records};

use super::scope::holds_messages_of_others;
use super::{RecordRights, RecordScope};

/// A pull or pop that may wait, with the rights that its caller had when it arrived.
#[derive(Debug)]
pub struct WaitingRead {
    topic: Box<str>,
    scope_on_arrival: RecordScope,
}

impl WaitingRead {
    /// The remark with which a revoked read is refused.
    pub const REVOKED_REMARK: &str = "a right on the messages was revoked while the poll was waiting";

    /// Returns `None` if the right on `topic` itself covers all its messages. `rights` returns the caller's rights for
    /// [`RecordActions::to_consume`](super::RecordActions::to_consume), or `None` if they are unrestricted.
    pub fn new(topic: &str, rights: impl FnOnce() -> Option<RecordRights>) -> Option<WaitingRead> {
        holds_messages_of_others(topic)
            .then(|| WaitingRead { topic: topic.into(), scope_on_arrival: RecordScope::with_rights(rights()) })
    }

    /// Returns whether `response` has a message that the caller could read on arrival and cannot read with the current
    /// `rights`. A message that it never could read does not count: only a broker that ignores the rights returns one,
    /// and refusing it would block the queue forever.
    pub fn is_revoked(&self, response: &Command, rights: impl FnOnce() -> Option<RecordRights>) -> bool {
        if response.body.is_empty() {
            return false;
        }
        let scope = RecordScope::with_rights(rights());
        scope != self.scope_on_arrival
            && records(&response.body.to_bytes(), BodyCrc::Trust).flatten().any(|record| {
                self.scope_on_arrival.contains(&self.topic, record.properties)
                    && !scope.contains(&self.topic, record.properties)
            })
    }
}
