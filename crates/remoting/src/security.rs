//! The process-wide security settings of connections: whether they use TLS, to which cluster their peers must belong, and
//! which peers may send a PROXY protocol header, in which a load balancer reports the client's address.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use mqcontainer_auth::AddressList;
use mqcontainer_env::{ClusterId, TlsClient, TlsMode, TlsServer};

/// The security settings of a [`Transport`](super::Transport). By default there is no TLS, and every peer may send a
/// PROXY header.
#[derive(Debug, Default)]
pub struct TransportSecurity {
    /// The TLS settings of listening ports. They do not apply to a port with a `Greeter`, a hook that receives each new
    /// connection first and performs any TLS handshake itself.
    pub server: Option<(TlsMode, TlsServer)>,
    /// The TLS settings of outgoing connections.
    pub(crate) client: Option<TlsClient>,
    /// The load balancers whose PROXY headers are accepted. While it is unset, all peers are trusted.
    trusted_proxies: OnceLock<AddressList>,
    cluster_id: Option<Arc<ClusterId>>,
}

impl TransportSecurity {
    /// Creates settings that trust the PROXY headers of all peers. `None` means plaintext in that direction.
    pub fn new(server: Option<(TlsMode, TlsServer)>, client: Option<TlsClient>) -> TransportSecurity {
        TransportSecurity { server, client, trusted_proxies: OnceLock::new(), cluster_id: None }
    }

    /// Makes outgoing connections present `cluster_id`, and refuses the peers that present another one.
    #[must_use]
    pub fn with_cluster_id(self, cluster_id: Option<Arc<ClusterId>>) -> TransportSecurity {
        TransportSecurity { cluster_id, ..self }
    }

    /// Returns the id that outgoing connections present.
    pub fn cluster_id(&self) -> Option<&Arc<ClusterId>> {
        self.cluster_id.as_ref()
    }

    /// From now on, ignores the PROXY headers of all peers except `trusted`. Only the first call has an effect.
    pub fn restrict_proxy_headers(&self, trusted: &AddressList) {
        self.trusted_proxies.get_or_init(|| trusted.clone());
    }

    pub(super) fn is_trusted_proxy(&self, peer: IpAddr) -> bool {
        self.trusted_proxies.get().is_none_or(|trusted| trusted.contains(peer))
    }
}
