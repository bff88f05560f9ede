//! The requests with which clients have registered, kept so that a link can register its client with the successor.
//! They keep the client's signature, so the successor decides for itself whether to accept them.

use bytes::Bytes;
use hashbrown::HashMap;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::forwarded;
use mqcontainer_remoting::ConnectionId;

/// The memory for all saved requests. A client beyond it is registered with the successor by its next heartbeat.
const SAVED_BYTES_MAX: usize = 32 << 20;

/// For each connection, the last heartbeat and the unregistrations that followed it.
#[derive(Default)]
pub(super) struct Heartbeats {
    by_connection: HashMap<ConnectionId, Vec<Command>>,
    bytes: usize,
}

impl Heartbeats {
    /// Saves a HEART_BEAT or an UNREGISTER_CLIENT.
    pub(super) fn save(&mut self, connection: ConnectionId, mut command: Command) {
        if command.code == request::HEART_BEAT {
            self.forget(connection);
        } else if self.of(connection).is_empty() {
            return;
        }
        if self.bytes + size(&command) > SAVED_BYTES_MAX {
            return self.forget(connection);
        }
        // The body would otherwise keep the connection's whole read buffer allocated.
        command.body = Bytes::copy_from_slice(&command.body.to_bytes()).into();
        self.bytes += size(&command);
        self.by_connection.entry(connection).or_insert_with(|| Vec::with_capacity(1)).push(command);
    }

    /// Marks all saved requests as being from before the handover.
    pub(super) fn mark_as_replays(&mut self) {
        self.by_connection.values_mut().flatten().for_each(forwarded::mark_as_replay);
    }

    pub(super) fn forget(&mut self, connection: ConnectionId) {
        self.bytes -= self.by_connection.remove(&connection).iter().flatten().map(size).sum::<usize>();
    }

    pub(super) fn of(&self, connection: ConnectionId) -> &[Command] {
        self.by_connection.get(&connection).map_or(&[], Vec::as_slice)
    }

    pub(super) fn connections(&self) -> impl Iterator<Item = ConnectionId> {
        self.by_connection.keys().copied()
    }
}

fn size(command: &Command) -> usize {
    size_of::<Command>() + command.ext.held_bytes() + command.body.len()
}

#[cfg(test)]
mod tests {
    use super::*;
    use request::{HEART_BEAT, UNREGISTER_CLIENT};

    #[test]
    fn a_heartbeat_of_an_earlier_handover_becomes_a_replay() {
        let mut heartbeats = Heartbeats::default();
        heartbeats.save(ConnectionId(1), Command { code: HEART_BEAT, ..Command::default() });
        assert!(!forwarded::is_replay(&heartbeats.of(ConnectionId(1))[0]));
        heartbeats.mark_as_replays();
        assert!(forwarded::is_replay(&heartbeats.of(ConnectionId(1))[0]));
    }

    #[test]
    fn a_heartbeat_is_never_replayed_without_its_unregistrations() {
        let mut heartbeats = Heartbeats::default();
        let mut save = |code, bytes| {
            heartbeats.save(ConnectionId(1), Command { code, body: vec![0; bytes].into(), ..Command::default() });
            Vec::from_iter(heartbeats.of(ConnectionId(1)).iter().map(|command| command.code))
        };
        assert!(save(UNREGISTER_CLIENT, 0).is_empty());
        assert_eq!(save(HEART_BEAT, 10), [HEART_BEAT]);
        assert_eq!(save(UNREGISTER_CLIENT, 0), [HEART_BEAT, UNREGISTER_CLIENT]);
        assert_eq!(save(HEART_BEAT, 20), [HEART_BEAT]);
        assert!(save(UNREGISTER_CLIENT, SAVED_BYTES_MAX).is_empty());
        assert_eq!(heartbeats.bytes, 0);
    }
}
