//! The challenge-response handshake in which both ends of a replication or Raft connection prove that they have the
//! container's credentials. The dialer opened the connection, and the acceptor accepted it. Sizes are in bytes.
//!
//! ```text
//! dialer                            acceptor
//!   PREAMBLE (8 bytes)         -->
//!                              <--  PREAMBLE, nonce (32)
//!   nonce (32), proof (20)     -->
//!                              <--  proof (20), or the end of the stream
//! ```
//!
//! `auth::challenge` computes the proofs.

use std::io;

use mqcontainer_auth::Credentials;
use mqcontainer_auth::challenge::{Side, Transcript, nonce};
use mqcontainer_env::Entropy;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The first byte of a challenge. A port that requires credentials also sends this single byte to a peer that has not
/// started a challenge, to ask the peer to start one. No other protocol on these ports starts with this byte, and one
/// byte is too short to be mistaken for a response.
pub(crate) const CHALLENGE_START_BYTE: u8 = 0xA7;

/// The first message of each side. A master that does not support the challenge reads it as a slave's report of a
/// negative offset, which is harmless.
const PREAMBLE: [u8; 8] = [CHALLENGE_START_BYTE, b'M', b'Q', b'A', b'U', b'T', b'H', 1];

/// Runs the dialer's side. `channel_binding` is a value that both ends derive from their connection.
///
/// # Errors
/// The acceptor does not prove that it has `credentials`, or the connection ends.
pub async fn run_as_dialer(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    channel_binding: [u8; 32],
    credentials: &Credentials,
    entropy: &dyn Entropy,
) -> io::Result<()> {
    const UNSUPPORTED: &str = "the peer does not authenticate: give it the credentials of [security], or, if it is a \
                               Java broker or an older release, add it to unsigned_addresses";
    const REJECTED: &str = "the peer has other credentials in [security]";
    send(stream, &[&PREAMBLE]).await?;
    if receive(stream).await.ok() != Some(PREAMBLE) {
        return Err(denied(UNSUPPORTED));
    }
    let acceptor_nonce = receive(stream).await?;
    let transcript = Transcript { dialer_nonce: nonce(entropy), acceptor_nonce, channel_binding };
    send(stream, &[&transcript.dialer_nonce, &transcript.proof(Side::Dialer, credentials)]).await?;
    match receive(stream).await {
        Ok(proof) if transcript.is_valid_proof(&proof, Side::Acceptor, credentials) => Ok(()),
        _ => Err(denied(REJECTED)),
    }
}

/// Runs the acceptor's side. The dialer may use any of the `accepted` credentials, and the acceptor then proves that it
/// has the same ones.
///
/// # Errors
/// The dialer does not prove that it has accepted credentials, or the connection ends.
pub async fn run_as_acceptor(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    channel_binding: [u8; 32],
    accepted: &[Credentials],
    entropy: &dyn Entropy,
) -> io::Result<()> {
    if receive(stream).await? != PREAMBLE {
        return Err(denied("the peer uses an unknown kind of authentication"));
    }
    if accepted.is_empty() {
        return Err(denied("the peer requires credentials; set access_key and secret_key in [security]"));
    }
    let acceptor_nonce = nonce(entropy);
    send(stream, &[&PREAMBLE, &acceptor_nonce]).await?;
    let dialer_nonce = receive(stream).await?;
    let proof = receive(stream).await?;
    let transcript = Transcript { dialer_nonce, acceptor_nonce, channel_binding };
    let credentials = accepted.iter().find(|credentials| transcript.is_valid_proof(&proof, Side::Dialer, credentials));
    let credentials = credentials.ok_or_else(|| denied("the peer has other credentials in [security]"))?;
    send(stream, &[&transcript.proof(Side::Acceptor, credentials)]).await
}

pub(super) fn denied(reason: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, reason)
}

async fn send(stream: &mut (impl AsyncWrite + Unpin), parts: &[&[u8]]) -> io::Result<()> {
    stream.write_all(&parts.concat()).await?;
    stream.flush().await
}

async fn receive<const BYTES: usize>(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<[u8; BYTES]> {
    let mut bytes = [0; BYTES];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes)
}
