//! Former names that a release offered. They keep compiling, and nothing in this crate uses them.

use std::path::{Path, PathBuf};

use mqcontainer_protocol::ids::BrokerIdentity;

use super::keys::{Refused, Section};
use super::{
    Addresses, Broker, Config, ContainerPorts, Controller, Dledger, HostEnv, Peer, STORE_OPEN_FILES_MAX,
    SourceLocation, StoreOptions,
};

pub use super::encoding::decode_properties_text as text_of_properties;

/// The former name of [`STORE_OPEN_FILES_MAX`].
#[deprecated(note = "renamed to `STORE_OPEN_FILES_MAX`")]
pub const STORE_FILES: usize = STORE_OPEN_FILES_MAX;

/// Former name of [`SourceLocation`].
#[deprecated(note = "renamed to `SourceLocation`")]
pub type Place = SourceLocation;

/// Former name of [`HostEnv`].
#[deprecated(note = "renamed to `HostEnv`")]
pub type Outside = HostEnv;

impl Broker {
    /// Former name of [`Self::uses_elections`].
    #[deprecated(note = "renamed to `uses_elections`")]
    #[must_use]
    pub fn is_elected(&self) -> bool {
        self.uses_elections()
    }

    /// Former name of [`Self::with_addresses`].
    #[deprecated(note = "renamed to `with_addresses`")]
    #[must_use]
    pub fn at(&self, addresses: Addresses) -> Broker {
        self.with_addresses(addresses)
    }
}

impl ContainerPorts {
    /// Former name of [`Self::are_enabled`].
    #[deprecated(note = "renamed to `are_enabled`")]
    #[must_use]
    pub fn are_open(self) -> bool {
        self.are_enabled()
    }
}

impl Controller {
    /// Former name of [`Self::display_name`].
    #[deprecated(note = "renamed to `display_name`")]
    #[must_use]
    pub fn title(&self) -> String {
        self.display_name()
    }
}

impl Dledger {
    /// Former name of [`Self::local_peer`].
    #[deprecated(note = "renamed to `local_peer`")]
    #[must_use]
    pub fn own(&self) -> Option<&Peer> {
        self.local_peer()
    }
}

impl Config {
    /// Former name of [`Self::uses_only_embedded_namesrv`].
    #[deprecated(note = "renamed to `uses_only_embedded_namesrv`")]
    #[must_use]
    pub fn names_only_itself(&self) -> bool {
        self.uses_only_embedded_namesrv()
    }

    /// Former name of [`Self::reload`].
    #[deprecated(note = "renamed to `reload`")]
    #[must_use]
    pub fn read_again(&self, host_env: &HostEnv) -> Option<Config> {
        self.reload(host_env)
    }

    /// Former name of [`Self::describe_add_persistence`].
    #[deprecated(note = "renamed to `describe_add_persistence`")]
    #[must_use]
    pub fn stays(&self, broker: &BrokerIdentity, conf: &Path, store: &Path) -> String {
        self.describe_add_persistence(broker, conf, store)
    }

    /// Former name of [`Self::describe_remove_persistence`].
    #[deprecated(note = "renamed to `describe_remove_persistence`")]
    #[must_use]
    pub fn stays_away(&self, broker: &BrokerIdentity, store: &Path) -> String {
        self.describe_remove_persistence(broker, store)
    }
}

impl StoreOptions {
    /// Former name of [`Self::resync_marker`].
    #[deprecated(note = "renamed to `resync_marker`")]
    #[must_use]
    pub fn give_way(&self) -> PathBuf {
        self.resync_marker()
    }
}

impl Section {
    /// Former name of [`Section::fixed_value_keys`].
    #[deprecated(note = "renamed to `fixed_value_keys`")]
    #[must_use]
    pub fn refused(self) -> &'static [Refused] {
        self.fixed_value_keys()
    }

    /// Former name of [`Self::unimplemented_java_keys`].
    #[deprecated(note = "renamed to `unimplemented_java_keys`")]
    pub fn known_to_java(self) -> impl Iterator<Item = &'static str> {
        self.unimplemented_java_keys()
    }

    /// Former name of [`Self::obsolete_keys`].
    #[deprecated(note = "renamed to `obsolete_keys`")]
    #[must_use]
    pub fn folklore(self) -> &'static [(&'static str, &'static str)] {
        self.obsolete_keys()
    }

    /// Former name of [`Self::other_section_with`].
    #[deprecated(note = "renamed to `other_section_with`")]
    #[must_use]
    pub fn elsewhere(self, name: &str) -> Option<&'static str> {
        self.other_section_with(name)
    }
}
