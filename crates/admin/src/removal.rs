//! What a confirmation says about the messages that a purge, a deletion or a lower retention removes.

use std::time::Duration;

use super::TopicOnBroker;

/// The fate of a topic's removed messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Removal {
    /// The shortest `delete_after` of the brokers that have archived messages of the topic.
    delete_after: Option<Duration>,
}

impl Removal {
    /// Derives the fate from those brokers that have archived messages of the topic.
    pub fn of<'a>(brokers: impl IntoIterator<Item = &'a TopicOnBroker>) -> Removal {
        let archiving = brokers.into_iter().filter(|broker| broker.archived_bytes > Some(0));
        let millis = archiving.map(|broker| broker.archive_delete_after_millis.max(0).unsigned_abs()).min();
        Removal { delete_after: millis.map(Duration::from_millis) }
    }

    /// Returns " for good", unless some of the messages can be recovered.
    pub fn finality(self) -> &'static str {
        if self.delete_after > Some(Duration::ZERO) { "" } else { " for good" }
    }

    /// Returns a clause in parentheses, after a space, that says when the archived bytes leave. It is empty if the topic
    /// has none.
    pub fn when_bytes_leave(self) -> String {
        match self.delete_after.map(|time| time.as_secs()) {
            None => String::new(),
            Some(0) => {
                " (delete_after is 0, so the archived bytes leave as soon as their commit log file has)".to_owned()
            }
            Some(seconds) => {
                let time = if seconds % 3_600 == 0 { format!("{}h", seconds / 3_600) } else { format!("{seconds}s") };
                format!(
                    " (the archived bytes leave after {time}; until then, they can be recovered as \
                     docs/operations/archive-recovery.md describes)"
                )
            }
        }
    }
}
