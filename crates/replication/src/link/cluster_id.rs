//! The comparison of cluster ids on a Raft or replication link:
//!
//! ```text
//!   acceptor -> dialer   ID u8 | length u8 | id
//!   dialer -> acceptor   ID u8 | length u8 | id      the link continues, unless the ids differ
//! ```
//!
//! The acceptor starts it only if the dialer has offered its id, which Java never does. A Raft greeting has a flag for
//! that. A follower's hello has no room for one, so the follower first learns the leader's id from the welcome. If that
//! differs, it begins its next link with the single byte `ID`. The other cluster's master then sees no further hellos,
//! from which it could conclude that one of its own slaves has diverged.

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

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mqcontainer_env::testing::HostDisk;
    use mqcontainer_env::{Env, IoPool, SystemClock, SystemEntropy, Tasks, listen};
    use mqcontainer_protocol::ha::{Epoch, Welcome};
    use mqcontainer_protocol::ids::PhysicalOffset;

    use super::*;
    use crate::link::security::{LinkKind, LinkSecurity};

    const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(60);

    fn security(id: Option<&str>) -> LinkSecurity {
        let env = Env {
            clock: Arc::new(SystemClock::new()),
            disk: Arc::new(HostDisk),
            entropy: Arc::new(SystemEntropy),
            memory: Arc::default(),
            pool: IoPool::start(1, 1).unwrap(),
            tasks: Tasks::new(),
        };
        let security = LinkSecurity::unsecured(&env);
        if let Some(id) = id {
            security.set_cluster_id(&ClusterId::new(id, &env.clock));
        }
        security
    }

    fn welcome_of(leader: &LinkSecurity) -> Welcome {
        let epochs = vec![Epoch { number: 1, start: PhysicalOffset(0) }];
        leader.with_cluster_id(Welcome { end: PhysicalOffset(0), epochs, reign: None })
    }

    #[tokio::test]
    async fn a_follower_accepts_a_leader_unless_both_have_different_ids() {
        for (ours, theirs) in [(Some("prod"), Some("prod")), (Some("prod"), None), (None, Some("prod"))] {
            let welcome = welcome_of(&security(theirs));
            security(ours).check_cluster_id("leader:1", ([127, 0, 0, 1], 1).into(), &welcome).unwrap();
        }
    }

    #[tokio::test]
    async fn after_a_welcome_of_another_cluster_links_end_before_their_hello() {
        let (follower, leader) = (security(Some("prod")), security(Some("staging")));
        let port = listen(([127, 0, 0, 1], 0).into(), 16).unwrap();
        let peer = port.local_addr().unwrap();
        let address = peer.to_string();
        let (mut acceptor, _handshakes) = LinkSecurity::listen(port, &"leader".into(), TIMEOUT);
        follower.check_cluster_id(&address, peer, &welcome_of(&leader)).unwrap_err();

        let repaired = security(Some("prod"));
        for (leader, is_admitted) in [(&leader, false), (&leader, false), (&repaired, true)] {
            let dialing = async {
                let stream = Stream::connect(peer).await?;
                let mut stream = follower.secure_outgoing(LinkKind::Replication, &address, stream).await?;
                stream.write_all(&[0]).await
            };
            let accepting = async { leader.accept(acceptor.next().await.unwrap().stream).await };
            let (dialed, accepted) = tokio::join!(dialing, accepting);
            assert_eq!((dialed.is_ok(), accepted.is_ok()), (is_admitted, is_admitted));
        }
        assert_eq!([&follower, &leader].map(|side| side.cluster_id().unwrap().refusals()), [3, 2]);
    }
}
