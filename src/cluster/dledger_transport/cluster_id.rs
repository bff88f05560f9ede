//! The comparison of cluster ids on a stream. It takes place only if both containers have an id:
//!
//! ```text
//!   dialer -> acceptor   greeting, with the flag that it has an id
//!   acceptor -> dialer   ID u8 | length u8 | id
//!   dialer -> acceptor   ID u8 | length u8 | id      the acceptor's greeting follows, unless the ids differ
//! ```

use std::io;

use mqcontainer_env::{ClusterId, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Neither a greeting nor a request for credentials starts with this byte.
const ID: u8 = 0xC1;

/// Runs on the dialing side, after it has sent its greeting.
pub(super) async fn compare_if_asked(stream: &mut Stream, id: &ClusterId) -> io::Result<()> {
    if stream.first_byte().await? == ID { compare(stream, id).await } else { Ok(()) }
}

/// Sends `id` before it checks the peer's, so that both sides can report a difference.
pub(super) async fn compare(stream: &mut Stream, id: &ClusterId) -> io::Result<()> {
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
