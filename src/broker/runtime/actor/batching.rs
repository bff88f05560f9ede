//! Whether waiting a moment makes a batch larger.
//!
//! The runtime runs a task that was woken before the tasks that wait for their turn. So of sixteen connections whose requests came in
//! together the first one's task would wake the actor, the actor would store one message, and so on: one write a message. When many
//! connections have been asking and some of their tasks wait, the actor lets them run first. Otherwise it does not, because going to the end of
//! the queue wakes an idle thread, which costs more than it can gain.

use crate::remoting::ConnectionId;

/// Requests of one look.
const WINDOW_REQUESTS: u32 = 32;
/// Connections among them that make a crowd.
const MANY_CONNECTIONS: u32 = 4;

/// How many connections the latest requests came from.
#[derive(Debug, Default)]
pub(super) struct RecentConnections {
    /// One bit per connection, by its number modulo 64.
    connection_bits: u64,
    requests: u32,
    has_many: bool,
}

impl RecentConnections {
    pub(super) fn record_request(&mut self, connection: ConnectionId) {
        self.connection_bits |= 1 << (connection.0 % 64);
        self.requests += 1;
        if self.requests == WINDOW_REQUESTS {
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

    fn check(connections: impl IntoIterator<Item = u64>, has_many: bool) {
        let mut crowd = RecentConnections::default();
        connections.into_iter().for_each(|connection| crowd.record_request(ConnectionId(connection)));
        assert_eq!(crowd.has_many(), has_many, "{crowd:?}");
    }

    #[test]
    fn four_connections_in_a_window_count_as_many() {
        check([], false);
        check((0..31).map(|number| number % 16), false);
        check((0..32).map(|number| number % 16), true);
        check((0..32).map(|number| number % 3), false);
        check((0..32).map(|number| number % 4), true);
        // One that goes on alone is none.
        check((0..64).map(|number| if number < 32 { number } else { 7 }), false);
    }
}
