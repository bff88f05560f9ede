//! Overlapping connection attempts to the addresses of one name.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rustix::io::Errno;

/// All attempts start within this time, which is half of the shortest timeout of a connection.
pub(super) const START_WINDOW: Duration = Duration::from_millis(500);

/// Tries `addresses` in order. The next attempt starts when one fails or has used its part of `START_WINDOW`.
pub(super) async fn first_success<T, F>(addresses: Vec<SocketAddr>, attempt: impl Fn(SocketAddr) -> F) -> io::Result<T>
where
    F: Future<Output = io::Result<T>>,
{
    let head_start = START_WINDOW / u32::try_from(addresses.len().max(1)).unwrap_or(u32::MAX);
    let mut untried = addresses.into_iter();
    let mut running = FuturesUnordered::new();
    let mut errors = Vec::new();
    loop {
        running.extend(untried.next().map(&attempt));
        tokio::select! {
            result = running.next() => match result {
                Some(Ok(connected)) => return Ok(connected),
                Some(Err(error)) => errors.push(error),
                None => break,
            },
            () = tokio::time::sleep(head_start), if !untried.as_slice().is_empty() => {}
        }
    }
    Err(errors.into_iter().max_by_key(Evidence::of).unwrap_or_else(|| ErrorKind::AddrNotAvailable.into()))
}

/// Returns whether `error` says that nothing has accepted the connection. A blackhole route gives `InvalidInput`.
pub(super) fn is_peer_absent(error: &io::Error) -> bool {
    use ErrorKind::{ConnectionRefused, HostUnreachable, InvalidInput, NetworkUnreachable, TimedOut};
    matches!(error.kind(), ConnectionRefused | HostUnreachable | NetworkUnreachable | InvalidInput | TimedOut)
}

/// What a failed attempt says about the peer. The greatest decides the error of the whole name.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Evidence {
    /// This machine cannot use the address, for example because it lacks IPv6.
    Nothing,
    NotListening,
    MayBeRunning,
}

impl Evidence {
    fn of(error: &io::Error) -> Evidence {
        match error.kind() {
            ErrorKind::ConnectionRefused => Evidence::NotListening,
            ErrorKind::AddrNotAvailable | ErrorKind::NetworkUnreachable => Evidence::Nothing,
            _ if Errno::from_io_error(error) == Some(Errno::AFNOSUPPORT) => Evidence::Nothing,
            _ => Evidence::MayBeRunning,
        }
    }
}
