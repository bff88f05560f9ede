//! The comparison of cluster ids on a Raft or replication link:
//!
//! ```text
//!   acceptor -> dialer   ID u8 | length u8 | id
//!   dialer -> acceptor   ID u8 | length u8 | id      the link continues, unless the ids differ
//! ```
//!
//! The acceptor starts it only if the dialer has offered its id, which Java and older releases never do. A Raft greeting
//! has a flag for that. A follower's hello has no room for one, so the follower first learns the leader's id from the
//! welcome. If that differs, it begins its next link with the single byte `ID`. The other cluster's master then sees no
//! further hellos, from which it could conclude that one of its own slaves has diverged.

use std::io;

use mqcontainer_env::{ClusterId, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// No handshake, offset report, challenge or TLS record starts with this byte.
const ID: u8 = 0xC1;

/// Offers the id at the start of an outgoing link. One byte is too short for a Java master to mistake it for an offset.
pub(super) async fn offer(stream: &mut Stream, id: &ClusterId) -> io::Result<()> {
    stream.write_all(&[ID]).await?;
    stream.flush().await?;
    match stream.first_byte().await? {
        ID => compare(stream, id).await,
        _ => Err(io::Error::other("the peer no longer has a cluster id")),
    }
}

/// Compares the ids if the peer of an accepted link begins with an [`offer`].
pub(super) async fn compare_if_offered(stream: &mut Stream, id: Option<&ClusterId>) -> io::Result<()> {
    if stream.first_byte().await? != ID {
        return Ok(());
    }
    stream.read_u8().await?;
    compare(stream, id.ok_or_else(|| io::Error::other("the peer expects a cluster id"))?).await
}

/// Runs on the dialing side, after it has sent its Raft greeting.
///
/// # Errors
/// As for [`compare`].
pub async fn compare_if_asked(stream: &mut Stream, id: &ClusterId) -> io::Result<()> {
    if stream.first_byte().await? == ID { compare(stream, id).await } else { Ok(()) }
}

/// Sends `id` before it checks the peer's, so that both sides can report a difference.
///
/// # Errors
/// The ids differ, or the connection ends.
pub async fn compare(stream: &mut Stream, id: &ClusterId) -> io::Result<()> {
    let ours = id.as_str().as_bytes();
    let length = u8::try_from(ours.len()).map_err(io::Error::other)?;
    stream.write_all(&[&[ID, length], ours].concat()).await?;
    stream.flush().await?;
    if stream.read_u8().await? != ID {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the peer has not sent its cluster id"));
    }
    let mut theirs = vec![0; stream.read_u8().await?.into()];
    stream.read_exact(&mut theirs).await?;
    Ok(id.check(stream.remote(), &theirs)?)
}
