//! Whether a connection may use its port without credentials.

use std::net::IpAddr;

use mqcontainer_auth::trust::{Origin, PortTrust};

use super::Connection;

impl Connection {
    /// Returns whether the port admits this connection without credentials. If it did so before and no longer does, the
    /// connection is closed, because its long polls and registrations would still receive messages.
    pub fn has_standing(&self, trust: &PortTrust) -> bool {
        let was_admitted = self.was_admitted();
        let is_admitted = trust.admits_connection(&self.shared.standing, || self.origin());
        if was_admitted && !is_admitted {
            self.close("its address is no longer trusted");
        }
        is_admitted
    }

    /// Returns the peer's address, and the client that the peer claims to speak for.
    pub fn origin(&self) -> Origin {
        Origin { address: self.remote().ip(), claimed_client: self.shared.claimed_client.get().copied() }
    }

    /// Returns whether the client runs in this process.
    pub fn is_in_process(&self) -> bool {
        self.shared.local_client.get().is_some()
    }

    pub(crate) fn was_admitted(&self) -> bool {
        self.shared.standing.was_admitted()
    }

    /// Records the source in the PROXY header of a peer that is no listed load balancer.
    pub(crate) fn set_claimed_client(&self, client: IpAddr) {
        let _set_result = self.shared.claimed_client.set(client);
    }
}
