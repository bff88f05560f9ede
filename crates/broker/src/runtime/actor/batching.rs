//! The heuristic that decides whether the broker's actor yields before it handles a batch of requests, so that the
//! batch grows.
//!
//! The async runtime runs a newly woken task ahead of tasks that are already queued. If sixteen connections receive
//! requests together, the first one's task wakes the actor, the actor stores one message, and so on: one write per
//! message. So when many connections have been active and tasks are queued, the actor yields so that those tasks run
//! first. Otherwise it does not yield, because yielding wakes an idle thread, which costs more than it gains.

use mqcontainer_remoting::ConnectionId;

/// The number of requests in one observation window.
const WINDOW_REQUESTS: u32 = 32;
/// The number of distinct connections in one window that counts as "many".
const MANY_CONNECTIONS: u32 = 4;

/// Tracks whether recent requests came from many connections.
#[derive(Debug, Default)]
pub(super) struct RecentConnections {
    /// One bit per connection, by its number modulo 64.
    connection_bits: u64,
    requests_in_window: u32,
    /// Whether the last complete window had many connections.
    has_many: bool,
}

impl RecentConnections {
    pub(super) fn record_request(&mut self, connection: ConnectionId) {
        self.connection_bits |= 1 << (connection.0 % 64);
        self.requests_in_window += 1;
        if self.requests_in_window == WINDOW_REQUESTS {
            *self = RecentConnections {
                has_many: self.connection_bits.count_ones() >= MANY_CONNECTIONS,
                ..RecentConnections::default()
            };
        }
    }

    pub(super) fn has_many(&self) -> bool {
        self.has_many
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records one request from each of the `connections`, in order, and asserts the result of `has_many`.
    fn assert_has_many(connections: impl IntoIterator<Item = u64>, has_many: bool) {
        let mut recent = RecentConnections::default();
        connections.into_iter().for_each(|connection| recent.record_request(ConnectionId(connection)));
        assert_eq!(recent.has_many(), has_many, "{recent:?}");
    }

    #[test]
    fn four_connections_in_a_window_count_as_many() {
        assert_has_many([], false);
        assert_has_many((0..31).map(|number| number % 16), false);
        assert_has_many((0..32).map(|number| number % 16), true);
        assert_has_many((0..32).map(|number| number % 3), false);
        assert_has_many((0..32).map(|number| number % 4), true);
        // A later window with a single connection resets the result.
        assert_has_many((0..64).map(|number| if number < 32 { number } else { 7 }), false);
    }
}
