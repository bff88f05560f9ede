//! The id that keeps separate clusters apart (`cluster.id` of `[container]`), and the one place that compares it.
//!
//! Two servers compare their ids when a connection begins, if both have one. That guards against mix-ups such as a reused
//! address. It is no access control, because the id is no secret and a peer may present none.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::Clock;

/// Minimum time between two warnings. Servers retry several times a second.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The id of this process's cluster.
pub struct ClusterId {
    id: String,
    clock: Arc<dyn Clock>,
    refusals: AtomicU64,
    next_warning_at: Mutex<Duration>,
}

/// The peer of a connection belongs to another cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the server there has cluster.id {theirs:?}, and this one has {ours:?}")]
pub struct OtherCluster {
    ours: String,
    theirs: String,
}

impl ClusterId {
    /// The maximum length of an id, in bytes.
    pub const BYTES_MAX: usize = 127;

    /// Takes an id that the configuration has validated.
    pub fn new(id: &str, clock: &Arc<dyn Clock>) -> Arc<ClusterId> {
        Arc::new(ClusterId {
            id: id.to_owned(),
            clock: Arc::clone(clock),
            refusals: AtomicU64::new(0),
            next_warning_at: Mutex::default(),
        })
    }

    /// Returns the id.
    pub fn as_str(&self) -> &str {
        &self.id
    }

    /// Returns the number of connections that [`ClusterId::check`] has refused.
    pub fn refusals(&self) -> u64 {
        self.refusals.load(Ordering::Relaxed)
    }

    /// Compares the id that `peer` has presented with this one.
    ///
    /// # Errors
    /// They differ. That is counted and logged here, and the caller must close the connection.
    pub fn check(&self, peer: SocketAddr, theirs: &[u8]) -> Result<(), OtherCluster> {
        if theirs == self.id.as_bytes() {
            return Ok(());
        }
        self.refusals.fetch_add(1, Ordering::Relaxed);
        let theirs = String::from_utf8_lossy(&theirs[..theirs.len().min(ClusterId::BYTES_MAX)]).into_owned();
        let error = OtherCluster { ours: self.id.clone(), theirs };
        if self.may_warn() {
            tracing::warn!(
                %peer,
                "refused a connection with another cluster: {error}; correct the address or DNS name that leads from one \
                 to the other, or give both the same cluster.id in [container] if they belong together"
            );
        }
        Err(error)
    }

    fn may_warn(&self) -> bool {
        let (now, mut next_warning_at) = (self.clock.monotonic(), self.next_warning_at.lock());
        let is_due = now >= *next_warning_at;
        if is_due {
            *next_warning_at = now + WARNING_INTERVAL;
        }
        is_due
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ClusterId").field(&self.id).finish()
    }
}

impl From<OtherCluster> for io::Error {
    fn from(error: OtherCluster) -> io::Error {
        io::Error::other(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct StoppedClock;

    impl Clock for StoppedClock {
        fn now_millis(&self) -> i64 {
            0
        }

        fn monotonic(&self) -> Duration {
            Duration::ZERO
        }
    }

    #[test]
    fn a_refusal_is_counted_and_names_both_ids_as_text() {
        let id = ClusterId::new("prod", &(Arc::new(StoppedClock) as Arc<dyn Clock>));
        let peer = SocketAddr::from(([127, 0, 0, 1], 1));
        assert_eq!(id.check(peer, b"prod"), Ok(()));
        let error = id.check(peer, b"a\nb").unwrap_err().to_string();
        assert_eq!(error, r#"the server there has cluster.id "a\nb", and this one has "prod""#);
        assert!(!id.may_warn(), "the first refusal has used up the interval");
        assert_eq!(id.check(peer, &[b'x'; 1_000]).unwrap_err().theirs.len(), ClusterId::BYTES_MAX);
        assert_eq!(id.refusals(), 2);
    }
}
