//! Which changes of brokers must wait, because they may rely on a setting that only the next process gets.
//!
//! Each `holds_` method returns the reason as a clause that continues the title of a step, or `None` if the step may run.
//!
//! A step waits as a whole, including its other keys. A pending `[security]` holds new access settings, a pending
//! `[archive]` what deletes messages earlier, and a pending `bindAddress` new addresses and what opens access.

use mqcontainer_config::{Broker, Config, KeyChange};

const SECURITY: &str = "whose access control may depend on [security]";
const ARCHIVE: &str = "which could delete messages that the new [archive] would keep";
const BIND_ADDRESS: &str = "whose addresses or access may depend on bindAddress";

/// Which of the settings that brokers rely on differ between the running process and its file.
pub(super) struct PendingSettings {
    security: bool,
    archive: bool,
    bind_address: bool,
}

impl PendingSettings {
    pub(super) fn new(process: &Config, file: &Config) -> PendingSettings {
        PendingSettings {
            security: process.security != file.security,
            archive: process.archive != file.archive || process.archive_times != file.archive_times,
            bind_address: process.container.bind != file.container.bind,
        }
    }

    pub(super) fn holds_changes(&self, changes: &[KeyChange]) -> Option<&'static str> {
        if self.archive && changes.iter().any(KeyChange::deletes_earlier) {
            return Some(ARCHIVE);
        }
        let is_exposing = |change: &KeyChange| change.sets_address() || change.opens_access();
        (self.bind_address && changes.iter().any(is_exposing)).then_some(BIND_ADDRESS)
    }

    /// A restart applies the live keys too.
    pub(super) fn holds_restart(&self, old: &Broker, new: &Broker) -> Option<&'static str> {
        (self.security && changes_access(old, new)).then_some(SECURITY).or(self.holds_changes(&old.changes_to(new)))
    }

    pub(super) fn holds_addition(&self, predecessor: Option<&Broker>, new: &Broker) -> Option<&'static str> {
        let has_access_control = new.access.is_enabled() || predecessor.is_some_and(|old| old.access.is_enabled());
        (self.security && has_access_control).then_some(SECURITY).or(self.holds_new_brokers())
    }

    /// The key `directory` of `[security]` sets some of the defaults.
    pub(super) fn holds_defaults(&self) -> Option<&'static str> {
        self.security.then_some(SECURITY).or(self.holds_new_brokers())
    }

    /// All settings of a new broker were written for the new process.
    fn holds_new_brokers(&self) -> Option<&'static str> {
        self.archive.then_some(ARCHIVE).or(self.bind_address.then_some(BIND_ADDRESS))
    }
}

/// Returns whether starting `new` would change who may use the broker.
fn changes_access(old: &Broker, new: &Broker) -> bool {
    let mut access = old.access.clone();
    access.quotas.clone_from(&new.access.quotas);
    access != new.access
}
