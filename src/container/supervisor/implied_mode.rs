//! Keeps a store in its HA mode when a cluster file names none.
//!
//! Such a broker is a DLedger member if it has several hosts, and otherwise a lone master. Adding or removing a host, or
//! removing the key of another mode, would thus convert its store unasked.

use std::io;

use mqcontainer_config::Broker;
use mqcontainer_env::Disk;
use mqcontainer_replication::epochs::Epochs;
use mqcontainer_replication::resync::{raft_state_file, read_raft_state};
use mqcontainer_store::owner::read_marker;

use super::store_dirs::holds_messages;

/// Fails if the broker's mode is only implied, and its store has last run in another one.
pub(super) fn check_implied_mode(disk: &dyn Disk, broker: &Broker) -> Result<(), mqcontainer_store::Error> {
    if !broker.has_implied_mode {
        return Ok(());
    }
    let name = &broker.identity.name;
    let reason = match (last_use(disk, broker), broker.dledger.is_some()) {
        (LastUse::OtherMode, true) => format!(
            "{name} has several hosts and no HA mode, which means DLedger mode, but its store has run in another mode; \
             set master = \"HOST\" or enableControllerMode = true to stay out of DLedger mode, or \
             enableDLegerCommitLog = true to convert the store"
        ),
        (LastUse::Dledger, false) => format!(
            "{name} has one host and no HA mode, which means a lone master, but its store has run in DLedger mode; set \
             enableDLegerCommitLog = true to stay in that mode, or false to convert the store"
        ),
        _ => return Ok(()),
    };
    Err(mqcontainer_store::Error::io("open", &broker.store.root)(io::Error::other(reason)))
}

enum LastUse {
    /// The store is new, or was restored for a DLedger member, which has yet to start.
    None,
    Dledger,
    OtherMode,
}

fn last_use(disk: &dyn Disk, broker: &Broker) -> LastUse {
    let (store, state_file) = (&broker.store, raft_state_file(broker));
    if disk.exists(&state_file) {
        // The file outlasts the mode, but only another mode writes an epoch above its term. A running member saves the
        // term first, so the epochs are read first. The start of a member reports files that cannot be read.
        let epochs = Epochs::from_file(&String::from_utf8_lossy(&disk.read(&broker.epoch_file()).unwrap_or_default()));
        let newest_epoch = epochs.ok().and_then(|epochs| epochs.newest());
        return match (newest_epoch, read_raft_state(disk, &state_file)) {
            (Some(epoch), Some(state)) if epoch.number > state.term.0 => LastUse::OtherMode,
            _ => LastUse::Dledger,
        };
    }
    let is_used = match read_marker(disk, &store.root) {
        Some(marker) => marker.member.is_none(),
        None => holds_messages(disk, &store.commit_log, &store.consume_queue()),
    };
    if is_used { LastUse::OtherMode } else { LastUse::None }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests write files")]
mod tests {
    use std::path::Path;

    use mqcontainer_config::{Config, HostChoice};
    use mqcontainer_env::SystemDisk;
    use mqcontainer_protocol::ha::Epoch;
    use mqcontainer_protocol::ids::PhysicalOffset;
    use mqcontainer_protocol::raft::Term;
    use mqcontainer_raft::HardState;
    use mqcontainer_store::owner::{StoreOwner, mark_as_copy};

    use super::*;
    use crate::container::{check_store_dirs, host_env};

    const ONE_HOST: &str = "hosts = ['a']\n";
    const TWO_HOSTS: &str = "hosts = ['a', 'b']\n";

    fn config(dir: &Path, keys: &str) -> Config {
        let text = format!(
            "[hosts]\na = {{ id = 0, address = '127.0.0.1' }}\nb = {{ id = 1, address = '127.0.0.2' }}\n\
             [[broker]]\nbrokerName = 'orders'\nstorePathRootDir = {dir:?}\n{keys}"
        );
        Config::load_host(Path::new("c.toml"), text.as_bytes(), HostChoice::Named("a"), &host_env()).unwrap().0
    }

    fn problems(dir: &Path, keys: &str) -> String {
        check_store_dirs(&config(dir, keys), &SystemDisk).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn more_hosts_do_not_convert_a_store_to_dledger_mode() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let mark_for = |keys: &str| {
            let broker = config(dir, keys).brokers.remove(0);
            mark_as_copy(&SystemDisk, &broker.store, &StoreOwner::of(&broker)).unwrap();
        };
        assert_eq!(problems(dir, TWO_HOSTS), "");
        mark_for(TWO_HOSTS);
        assert_eq!(problems(dir, TWO_HOSTS), "");
        mark_for(ONE_HOST);
        assert!(problems(dir, TWO_HOSTS).contains("enableDLegerCommitLog = true to convert"));
        for key in ["enableDLegerCommitLog = true", "master = 'a'"] {
            assert_eq!(problems(dir, &format!("{TWO_HOSTS}{key}")), "");
        }
    }

    #[test]
    fn a_store_with_raft_state_keeps_the_mode_of_its_newest_epoch() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let broker = config(dir, TWO_HOSTS).brokers.remove(0);
        let state = HardState { term: Term(7), ..HardState::default() };
        std::fs::write(raft_state_file(&broker), state.to_file()).unwrap();
        for (number, refused, accepted) in [(7, ONE_HOST, TWO_HOSTS), (8, TWO_HOSTS, ONE_HOST)] {
            let epochs = Epochs::new([Epoch { number, start: PhysicalOffset(0) }]);
            std::fs::write(broker.epoch_file(), epochs.to_file()).unwrap();
            assert!(problems(dir, refused).contains("no HA mode"), "epoch {number}");
            assert_eq!(problems(dir, accepted), "");
        }
    }
}
