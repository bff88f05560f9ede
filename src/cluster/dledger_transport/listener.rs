//! Listener on the port of a member (one broker of a DLedger group). The first four bytes distinguish two kinds of
//! connections:
//! - A container stream carries Raft messages from another container. It begins with a greeting, which consists of the
//!   magic number `GREETING` and that container's id.
//! - A replication connection comes from a slave, and is handed off to the member's broker.

use std::sync::Arc;
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;

use super::HandoffSender;
use super::actor::Event;
use super::plan::ContainerId;
use crate::env::mailbox::Sender;
use crate::env::{AcceptedConnection, Acceptor, ConnectionLimit, Stream, TaskKind, Tasks, WhenFull};
use crate::protocol::raft::{GREETING, GREETING_BYTES, Greeting};

/// Time that a connection has to send its first bytes. It must exceed 5 s, because a Java slave waits that long before
/// it sends anything.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(6);

/// Maximum number of unidentified connections per port; further ones are closed.
const UNIDENTIFIED_MAX: u64 = 64;

/// Delay before peeking again when fewer than four bytes have arrived.
const PEEK_INTERVAL: Duration = Duration::from_millis(20);

/// The listener on the port of one member. `owner` is the name of the member's broker, for log lines and tasks.
#[derive(Clone)]
pub(super) struct MemberListener {
    pub(super) owner: Arc<str>,
    pub(super) tasks: Tasks,
    pub(super) events: Sender<Event>,
    pub(super) handoff: HandoffSender,
}

impl MemberListener {
    /// Accepts connections until the tasks are cancelled.
    pub(super) async fn run(self, listener: TcpListener) {
        let limit = ConnectionLimit::new(
            UNIDENTIFIED_MAX,
            WhenFull::Close("too many connections have not identified themselves"),
        );
        let mut acceptor = Acceptor::new(listener, &self.owner, &limit);
        loop {
            let result = tokio::select! {
                () = self.tasks.cancelled() => return,
                arrived = acceptor.next() => arrived,
            };
            if let Ok(accepted) = result {
                drop(self.tasks.spawn(TaskKind::RaftPeers, &self.owner, self.clone().handle_connection(accepted)));
            }
        }
    }

    async fn handle_connection(self, AcceptedConnection { stream, permit }: AcceptedConnection) {
        let remote = stream.remote();
        let classified = tokio::select! {
            () = self.tasks.cancelled() => None,
            sorted = tokio::time::timeout(IDENTIFY_TIMEOUT, classify(stream)) => sorted.ok().flatten(),
        };
        // The connection is no longer unidentified; its recipient counts it from here on.
        drop(permit);
        match classified {
            Some(classified) => self.forward(classified).await,
            None => {
                tracing::debug!(broker = %self.owner, %remote, "closed a connection that is from neither a member nor a slave")
            }
        }
    }

    async fn forward(&self, (stream, container): (Stream, Option<ContainerId>)) {
        match container {
            Some(container) => {
                // An error means that the process is ending.
                let _stopped = self.events.send(Event::Accepted { container, stream }).await;
            }
            None => {
                if let Err(refused) = self.handoff.try_send(stream) {
                    let remote = refused.into_inner().remote();
                    tracing::debug!(broker = %self.owner, %remote, "the broker cannot accept a replication connection now; closed it");
                }
            }
        }
    }
}

/// Identifies a connection. For a container stream, consumes the greeting and returns the container's id too. For a
/// replication connection, consumes nothing. Returns `None` if the connection ends early or its greeting is invalid.
async fn classify(mut stream: Stream) -> Option<(Stream, Option<ContainerId>)> {
    let mut first = [0; 4];
    loop {
        match stream.peek(&mut first).await {
            Ok(4) => break,
            Ok(0) | Err(_) => return None,
            // A greeting is written at once, so this is rare.
            Ok(_) => tokio::time::sleep(PEEK_INTERVAL).await,
        }
    }
    if i32::from_be_bytes(first) != GREETING {
        return Some((stream, None));
    }
    let mut greeting = [0; GREETING_BYTES];
    stream.read_exact(&mut greeting).await.ok()?;
    let greeting = match Greeting::decode(&greeting) {
        Ok(greeting) => greeting,
        Err(error) => {
            tracing::warn!(%error, "cannot decode the greeting of a container; closing the connection");
            return None;
        }
    };
    Some((stream, Some(ContainerId(greeting.container))))
}
