//! A second address of a leader's HA port, for followers that cannot reach the advertised one.
//!
//! `brokerIP2` defaults to `brokerIP1`, whereas Java uses the machine's own address. Behind a port mapping, only the
//! latter may work. On another network, however, the same private address can belong to an unrelated broker. A follower
//! therefore asks who listens there before it sends its hello, which a Java master would take for an acknowledgement:
//!
//! ```text
//!   follower -> leader   IDENTIFY u8
//!   leader -> follower   IDENTIFY u8 | listener id u64      the ordinary handshake follows
//! ```
//!
//! The id guards against a mix-up. TLS and credentials apply as on any link.

use std::io;
use std::net::SocketAddr;

use futures_util::future::BoxFuture;
use mqcontainer_env::Stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::security::{LinkKind, LinkSecurity};

/// No handshake, offset report, challenge or TLS record starts with this byte.
const IDENTIFY: u8 = 0xA9;

/// Where a leader's HA port is on its own network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fallback {
    /// The address to try instead of the advertised one. From another network, it may lead to a different server.
    pub address: SocketAddr,
    /// A random number that the leader has chosen at its start.
    pub listener_id: u64,
}

/// Asks the leader that advertises the given HA address for its fallback.
pub type FallbackQuery = Box<dyn Fn(String) -> BoxFuture<'static, Option<Fallback>> + Send + Sync>;

impl Fallback {
    /// Connects to the leader, whose certificate must be valid for its `advertised` address.
    ///
    /// # Errors
    /// The connection fails, or another server has accepted it.
    pub(crate) async fn connect(self, security: &LinkSecurity, advertised: &str) -> io::Result<Stream> {
        let stream = Stream::connect(self.address).await?;
        let mut stream = security.secure_outgoing(LinkKind::Replication, advertised, stream).await?;
        security.send_first_message(advertised, &mut stream, &[IDENTIFY]).await?;
        if stream.read_u8().await? != IDENTIFY || stream.read_u64().await? != self.listener_id {
            return Err(io::Error::other("another server listens there"));
        }
        Ok(stream)
    }

    /// Sends the id if the follower asks for it.
    ///
    /// # Errors
    /// The connection ends.
    pub(crate) async fn identify_if_asked(self, stream: &mut Stream) -> io::Result<()> {
        if stream.first_byte().await? == IDENTIFY {
            let mut response = vec![stream.read_u8().await?];
            response.extend(self.listener_id.to_be_bytes());
            stream.write_all(&response).await?;
            stream.flush().await?;
        }
        Ok(())
    }
}
