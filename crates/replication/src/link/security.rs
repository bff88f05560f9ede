//! TLS and authentication of replication and Raft links. Both happen before the link's own protocol starts.
//!
//! The challenge is the handshake in which both ends prove that they have the container's credentials. A port is
//! *protected* if it requires credentials, and otherwise *open*. An open port asks only strangers for them.
//!
//! The connecting side starts the challenge in only two cases: its own port requires credentials from that peer, or the
//! peer has asked for credentials before. Links between open ports therefore stay compatible with Java brokers, and the
//! members of a cluster can start to require credentials one at a time.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use mqcontainer_auth::Credentials;
use mqcontainer_auth::audit::{AuditRecord, AuditVerdict};
use mqcontainer_auth::trust::{PortKind, PortTrust, Trust};
use mqcontainer_config::{Security, access_remedies};
use mqcontainer_env::{
    Acceptor, ClusterId, ConnectionLimit, Env, HandshakeLimiter, ListeningSocket, OtherCluster, Stream, TlsClient,
    TlsMode, TlsServer, WhenFull,
};
use mqcontainer_protocol::ha::Welcome;
use mqcontainer_protocol::host_port::HostPort;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::challenge::{self, CHALLENGE_START_BYTE, denied};
use super::cluster_id;

/// Maximum number of connections per port that have not completed their handshakes. At the limit, a new connection
/// evicts an older one.
const PENDING_HANDSHAKES_MAX: usize = 64;

/// Maximum number of remembered peers that require credentials, and of those of other clusters. At the limit, all are
/// forgotten and learned again.
const REMEMBERED_PEERS_MAX: usize = 4_096;

/// Minimum time between two warnings about refused links. Peers retry several times a second.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// How long a refused connection stays open, so that the peer can read the request for credentials.
const REFUSAL_LINGER: Duration = Duration::from_secs(1);

/// Maximum number of bytes that are read and discarded from a refused peer.
const REFUSAL_BYTES_MAX: u64 = 1_024;

/// What a link carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkKind {
    /// The commit log of a master with an HA port, in Java's master-slave protocol, Java's AutoSwitchHA protocol or
    /// mqcontainer's own protocol.
    Replication,
    /// The commit log of a DLedger leader. The acknowledgements on such a link decide what Raft commits, so the link
    /// needs credentials if either HA ports or Raft ports require them.
    DledgerReplication,
    /// The Raft messages of DLedger groups.
    Raft,
}

/// The security settings of all links of a container. Cloning is cheap.
#[derive(Clone)]
pub struct LinkSecurity(Arc<Shared>);

/// Writes a record to the audit log.
type AuditSink = Box<dyn Fn(AuditRecord) + Send + Sync>;

struct Shared {
    env: Env,
    security: Security,
    ha_trust: PortTrust,
    raft_trust: PortTrust,
    /// The credentials with which a peer may authenticate.
    accepted_credentials: Vec<Credentials>,
    tls_server: Option<(TlsMode, TlsServer)>,
    tls_client: Option<TlsClient>,
    /// The addresses that have asked for credentials or completed a challenge.
    protected_peers: Mutex<BTreeSet<String>>,
    /// The addresses whose last link has shown another cluster id.
    foreign_peers: Mutex<BTreeSet<String>>,
    next_warning_at: Mutex<Duration>,
    audit: OnceLock<AuditSink>,
    cluster_id: OnceLock<Arc<ClusterId>>,
}

/// An accepted connection after its TLS handshake and challenge, if it had any.
pub struct AcceptedLink {
    /// The connection. Its next bytes belong to the link's own protocol.
    pub stream: Stream,
    is_authenticated: bool,
}

impl LinkSecurity {
    /// Creates the settings from the `[security]` section of the configuration, and from the TLS settings for incoming
    /// and outgoing links.
    #[must_use]
    pub fn new(
        env: &Env,
        security: &Security,
        trust: &Trust,
        tls_server: Option<(TlsMode, TlsServer)>,
        tls_client: Option<TlsClient>,
    ) -> LinkSecurity {
        LinkSecurity(Arc::new(Shared {
            env: env.clone(),
            security: security.clone(),
            ha_trust: security.port_trust(trust, PortKind::Ha),
            raft_trust: security.port_trust(trust, PortKind::Raft),
            accepted_credentials: security.accepted_credentials().cloned().collect(),
            tls_server,
            tls_client,
            protected_peers: Mutex::default(),
            foreign_peers: Mutex::default(),
            next_warning_at: Mutex::default(),
            audit: OnceLock::new(),
            cluster_id: OnceLock::new(),
        }))
    }

    /// Creates settings that use neither TLS nor credentials, and admit only loopback.
    #[must_use]
    pub fn unsecured(env: &Env) -> LinkSecurity {
        LinkSecurity::new(env, &Security::default(), &Trust::new(access_remedies()), None, None)
    }

    /// Passes the records of refused links to `audit`. Only the first call has an effect.
    pub fn set_audit_sink(&self, audit: impl Fn(AuditRecord) + Send + Sync + 'static) {
        self.0.audit.get_or_init(|| Box::new(audit));
    }

    /// Makes links refuse the peers that have another cluster id. Only the first call has an effect.
    pub fn set_cluster_id(&self, id: &Arc<ClusterId>) {
        self.0.cluster_id.get_or_init(|| Arc::clone(id));
    }

    /// Returns the container's cluster id. Each kind of link compares it in its own handshake, because a peer without
    /// an id would not understand anything that came before that.
    pub fn cluster_id(&self) -> Option<&ClusterId> {
        self.0.cluster_id.get().map(Arc::as_ref)
    }

    /// Adds the cluster id to a leader's `welcome`. The follower compares the ids, because its hello has no room for
    /// anything that an older leader would skip.
    pub(crate) fn with_cluster_id(&self, mut welcome: Welcome) -> Welcome {
        if let Some(id) = self.cluster_id() {
            welcome.announce_cluster_id(id.as_str());
        }
        welcome
    }

    /// Fails if the `welcome` of the leader at `address` has another cluster id. The follower must not have acted on it yet.
    pub(crate) fn check_cluster_id(&self, address: &str, peer: SocketAddr, welcome: &Welcome) -> io::Result<()> {
        let Some((id, theirs)) = self.cluster_id().zip(welcome.cluster_id()) else { return Ok(()) };
        Ok(id.check(peer, &theirs).inspect_err(|_| remember(&self.0.foreign_peers, address))?)
    }

    /// Returns the acceptor for `port`, and the limiter that bounds the number of its pending handshakes and gives each
    /// `timeout` to complete. `owner` names the broker that the port belongs to.
    #[must_use]
    pub fn listen(port: ListeningSocket, owner: &Arc<str>, timeout: Duration) -> (Acceptor, Arc<HandshakeLimiter>) {
        // The connection limit is twice the handshake limit, because an evicted connection keeps its connection permit
        // until its task runs again and closes the socket.
        let limit = ConnectionLimit::new(2 * PENDING_HANDSHAKES_MAX as u64, WhenFull::Wait);
        (Acceptor::new(port, owner, &limit), HandshakeLimiter::new(PENDING_HANDSHAKES_MAX, timeout))
    }

    /// Performs the TLS handshake and the challenge of an accepted connection, if the peer starts them.
    ///
    /// # Errors
    /// The TLS mode refuses the peer, the TLS handshake or the challenge fails, or the connection ends.
    pub async fn accept(&self, mut stream: Stream) -> io::Result<AcceptedLink> {
        if let Some((mode, server)) = &self.0.tls_server {
            stream = server.negotiate(*mode, stream).await?;
        }
        cluster_id::compare_if_offered(&mut stream, self.cluster_id()).await?;
        let starts_challenge = stream.first_byte().await? == CHALLENGE_START_BYTE;
        if starts_challenge {
            let binding = stream.channel_binding()?;
            challenge::run_as_acceptor(&mut stream, binding, &self.0.accepted_credentials, &*self.0.env.entropy)
                .await?;
        }
        Ok(AcceptedLink { stream, is_authenticated: starts_challenge })
    }

    /// Returns the stream if its peer may use a link of this `kind`. Otherwise asks the peer for credentials.
    ///
    /// # Errors
    /// [`io::ErrorKind::PermissionDenied`] if the port requires credentials that the peer has not presented, and another
    /// kind if the peer is a stranger.
    pub async fn admit(&self, link: AcceptedLink, kind: LinkKind) -> io::Result<Stream> {
        let AcceptedLink { mut stream, is_authenticated } = link;
        if is_authenticated {
            return Ok(stream);
        }
        let Err(error) = self.admit_address(kind, stream.remote().ip()).await else { return Ok(stream) };
        let refusal = async {
            // Sent alone by a server, `CHALLENGE_START_BYTE` asks the peer for credentials.
            stream.write_all(&[CHALLENGE_START_BYTE]).await?;
            stream.shutdown().await?;
            // Closing with unread input would reset the connection, and the peer might then not receive that byte.
            tokio::io::copy(&mut (&mut stream).take(REFUSAL_BYTES_MAX), &mut tokio::io::sink()).await
        };
        let _refusal_result = tokio::time::timeout(REFUSAL_LINGER, refusal).await;
        Err(error)
    }

    async fn admit_address(&self, kind: LinkKind, peer: IpAddr) -> io::Result<()> {
        if self.needs_credentials(kind, peer) {
            return Err(denied(
                "the peer sent no credentials; a container that has them retries with them, and a Java broker must be \
                 in unsigned_addresses of [security]",
            ));
        }
        let Some(trust) = self.trusts(kind).find(|trust| !trust.admits(peer)) else { return Ok(()) };
        trust.await_lookup().await;
        // The trust logs the refusal, so the error has no kind that `log_failure` warns about.
        self.trusts(kind).find(|trust| !trust.admits(peer)).map_or(Ok(()), |it| Err(io::Error::other(it.refuse(peer))))
    }

    /// Completes when `peer` loses its standing. Its link must then end; with credentials, it can open another.
    pub async fn revoked(&self, peer: SocketAddr) {
        tokio::select! {
            () = self.0.ha_trust.revoked(peer.ip().into()) => {}
            () = self.0.raft_trust.revoked(peer.ip().into()) => {}
        }
        tracing::info!(%peer, "closing a replication or Raft link, because its address is no longer trusted");
    }

    /// Performs the TLS handshake and the challenge, each only if it is needed, on an outgoing connection to `address`.
    ///
    /// # Errors
    /// The TLS handshake or the challenge fails, or the connection ends.
    pub async fn secure_outgoing(&self, kind: LinkKind, address: &str, mut stream: Stream) -> io::Result<Stream> {
        if let Some(tls) = &self.0.tls_client {
            stream = tls.connect(HostPort::split(address).host(), stream).await?;
        }
        // As below, the address is remembered only for one attempt, because its server may have been replaced.
        let was_foreign = self.0.foreign_peers.lock().remove(address);
        if let Some(id) = self.cluster_id().filter(|_| was_foreign) {
            cluster_id::offer(&mut stream, id).await.inspect_err(|error| {
                if error.get_ref().is_some_and(|cause| cause.is::<OtherCluster>()) {
                    remember(&self.0.foreign_peers, address);
                }
            })?;
        }
        // Remove the address from `protected_peers` now and add it again only after a successful challenge, because the
        // server there may have been replaced by one that does not support the challenge.
        let peer_requires_credentials = self.0.protected_peers.lock().remove(address);
        if let Some(credentials) = &self.0.security.credentials
            && (peer_requires_credentials || self.needs_credentials(kind, stream.remote().ip()))
        {
            let binding = stream.channel_binding()?;
            challenge::run_as_dialer(&mut stream, binding, credentials, &*self.0.env.entropy).await?;
            remember(&self.0.protected_peers, address);
        }
        Ok(stream)
    }

    /// Sends the first `message` of the link's own protocol to `address`, and waits until a response begins.
    ///
    /// # Errors
    /// The connection ends, or the peer asks for credentials. In the latter case, the next connection to `address`
    /// presents the container's credentials, if there are any.
    pub async fn send_first_message(&self, address: &str, stream: &mut Stream, message: &[u8]) -> io::Result<()> {
        stream.write_all(message).await?;
        stream.flush().await?;
        if stream.first_byte().await? != CHALLENGE_START_BYTE {
            return Ok(());
        }
        if self.0.security.credentials.is_none() {
            return Err(denied(
                "the peer requires credentials, or does not trust this address; set access_key and secret_key in \
                 [security], or list this host in the peer's trusted_networks",
            ));
        }
        remember(&self.0.protected_peers, address);
        Err(io::Error::other("the peer requires credentials, which the next attempt presents"))
    }

    /// Logs why a connection to a port of the broker `owner` was not admitted, and writes an audit record if the peer
    /// had no valid credentials.
    pub fn report_not_admitted(&self, owner: &str, peer: SocketAddr, error: &io::Error) {
        self.log_failure(peer, error);
        if let Some(audit) = self.0.audit.get().filter(|_| error.kind() == io::ErrorKind::PermissionDenied) {
            audit(AuditRecord {
                request: Some("LINK".to_owned()),
                reason: Some(error.to_string()),
                ..AuditRecord::new(owner, peer.ip(), AuditVerdict::Refused)
            });
        }
    }

    /// Logs why a link could not be established. Only refusals are warnings, and those are rate limited.
    pub fn log_failure(&self, peer: SocketAddr, error: &io::Error) {
        let is_refusal = matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::InvalidData);
        let (now, mut next_warning_at) = (self.0.env.clock.monotonic(), self.0.next_warning_at.lock());
        if is_refusal && now >= *next_warning_at {
            *next_warning_at = now + WARNING_INTERVAL;
            tracing::warn!(%peer, %error, "a replication or Raft link was refused");
        } else {
            tracing::debug!(%peer, %error, "a replication or Raft link was not established");
        }
    }

    /// Returns whether a protected port would refuse `peer` without credentials.
    fn needs_credentials(&self, kind: LinkKind, peer: IpAddr) -> bool {
        self.trusts(kind).any(|trust| trust.requires_credentials() && !trust.admits(peer))
    }

    /// Returns the trusts that must all admit a link of this kind.
    fn trusts(&self, kind: LinkKind) -> impl Iterator<Item = &PortTrust> {
        let ha = (kind != LinkKind::Raft).then_some(&self.0.ha_trust);
        ha.into_iter().chain((kind != LinkKind::Replication).then_some(&self.0.raft_trust))
    }
}

fn remember(peers: &Mutex<BTreeSet<String>>, address: &str) {
    let mut peers = peers.lock();
    if peers.len() >= REMEMBERED_PEERS_MAX {
        peers.clear();
    }
    peers.insert(address.to_owned());
}
