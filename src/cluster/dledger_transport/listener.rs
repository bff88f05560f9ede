//! Listener on the port of a member (one broker of a DLedger group). After any TLS handshake and authentication, the
//! first four bytes distinguish two kinds of connections:
//! - A container stream carries Raft messages from another container. It begins with a greeting, which consists of the
//!   magic number `GREETING` and that container's id.
//! - A replication connection comes from a slave, and is handed off to the member's broker.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_env::mailbox::Sender;
use mqcontainer_env::{AcceptedConnection, HandshakeLimiter, ListeningSocket, Stream, TaskKind, Tasks};
use mqcontainer_protocol::raft::{GREETING, GREETING_BYTES, Greeting};
use mqcontainer_replication::link::cluster_id;
use mqcontainer_replication::link::security::{LinkKind, LinkSecurity};
use tokio::io::AsyncReadExt;

use super::HandoffSender;
use super::actor::Event;
use super::plan::ContainerId;

/// Time limit for a new connection to send its first bytes. It must exceed 5 s, because a Java slave waits that long
/// before it sends anything.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(6);

/// Delay before peeking again when fewer than four bytes have arrived.
const PEEK_INTERVAL: Duration = Duration::from_millis(20);

/// The listener on the port of one member. `owner` is the name of the member's broker, for log lines and tasks.
#[derive(Clone)]
pub(super) struct MemberListener {
    pub(super) owner: Arc<str>,
    pub(super) tasks: Tasks,
    /// Passes container streams to the transport's task.
    pub(super) events: Sender<Event>,
    /// Passes replication connections to the member's broker.
    pub(super) handoff: HandoffSender,
    pub(super) security: LinkSecurity,
}

impl MemberListener {
    /// Accepts connections until the tasks are cancelled. Each connection must identify its kind within
    /// `IDENTIFY_TIMEOUT`.
    pub(super) async fn run(self, listener: ListeningSocket) {
        let (mut acceptor, handshakes) = LinkSecurity::listen(listener, &self.owner, IDENTIFY_TIMEOUT);
        loop {
            let result = tokio::select! {
                () = self.tasks.cancelled() => return,
                result = acceptor.next() => result,
            };
            if let Ok(accepted) = result {
                drop(self.tasks.spawn(
                    TaskKind::RaftPeers,
                    &self.owner,
                    self.clone().handle_connection(accepted, Arc::clone(&handshakes)),
                ));
            }
        }
    }

    async fn handle_connection(
        self,
        AcceptedConnection { stream, permit }: AcceptedConnection,
        handshakes: Arc<HandshakeLimiter>,
    ) {
        let remote = stream.remote();
        let classified = tokio::select! {
            () = self.tasks.cancelled() => return,
            classified = handshakes.run(remote.ip(), classify(stream, &self.security)) => classified,
        };
        // `permit` counts the connection against the limit of unidentified connections. From here on, the transport or
        // the broker that receives the connection applies its own limit.
        drop(permit);
        match classified {
            Ok(classified) => self.forward(classified).await,
            Err(error) => self.security.report_not_admitted(&self.owner, remote, &error),
        }
    }

    /// Passes a container stream (`remote` is `Some`) to the transport, and a replication connection to the broker.
    async fn forward(&self, (stream, remote): (Stream, Option<ContainerId>)) {
        match remote {
            Some(remote) => {
                // An error means that the process is ending.
                let _send_result = self.events.send(Event::Accepted { remote, stream }).await;
            }
            None => {
                if let Err(send_error) = self.handoff.try_send(stream) {
                    let remote = send_error.into_inner().remote();
                    tracing::debug!(broker = %self.owner, %remote, "the broker cannot accept a replication connection now; closed it");
                }
            }
        }
    }
}

/// Identifies a connection's kind and checks that the peer may open it. For a container stream, consumes the greeting
/// and returns it too. For a replication connection, leaves all bytes of the replication protocol
/// unread.
async fn classify(stream: Stream, security: &LinkSecurity) -> io::Result<(Stream, Option<ContainerId>)> {
    let mut connection = security.accept(stream).await?;
    let mut first_bytes = [0; 4];
    loop {
        match connection.stream.peek(&mut first_bytes).await? {
            4 => break,
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            // Fewer than four bytes have arrived. That is rare, because a peer sends its greeting in one write.
            _ => tokio::time::sleep(PEEK_INTERVAL).await,
        }
    }
    if i32::from_be_bytes(first_bytes) != GREETING {
        return Ok((security.admit(connection, LinkKind::DledgerReplication).await?, None));
    }
    let mut stream = security.admit(connection, LinkKind::Raft).await?;
    let mut greeting = [0; GREETING_BYTES];
    stream.read_exact(&mut greeting).await?;
    if let Some(id) = security.cluster_id().filter(|_| Greeting::offers_cluster_id(&greeting)) {
        cluster_id::compare(&mut stream, id).await?;
    }
    let greeting = Greeting::decode(&greeting).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    Ok((stream, Some(ContainerId(greeting.container))))
}
