//! File descriptors: how many the process may have, and who gets them.
//!
//! ```text
//! the process's limit ── kept back: the process itself, then for each broker its ports, links and the files of its store
//!                     └─ the rest: connections; further ones are refused
//! ```
//!
//! Connections come from outside and would take all there are, and a store that cannot open its next file cannot go on. Where the limit is too small
//! for both, stores keep fewer files open, which costs time and no message.

use rustix::process::{Resource, getrlimit};

use crate::config::STORE_FILES;
use crate::env::raise_file_limit;

/// For the process itself: HTTP, the ports of the container, the runtime, a log file.
const PROCESS_RESERVED: u64 = 96;
/// For a broker besides the files of its store: ports, links to others, files and folders that are open for a moment.
const BROKER_RESERVED: u64 = 16;
/// Files that a store keeps open at least.
const STORE_FILES_MIN: usize = 8;

/// Who may have how many.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FdBudget {
    /// All connections together.
    pub(crate) connections: u64,
    /// Open files of each store.
    pub(crate) store_files: usize,
}

/// Shares out `limit` between `brokers` and at most `connections`.
pub(crate) fn allocate(limit: Option<u64>, brokers: usize, connections: usize) -> FdBudget {
    let (brokers, connections) = (brokers.max(1) as u64, connections as u64);
    let limit = limit.unwrap_or(u64::MAX);
    let wanted = PROCESS_RESERVED + brokers * (BROKER_RESERVED + STORE_FILES as u64);
    let reserved = wanted.min(limit / 4 * 3);
    let per_broker = reserved.saturating_sub(PROCESS_RESERVED) / brokers;
    let files = usize::try_from(per_broker.saturating_sub(BROKER_RESERVED)).unwrap_or(usize::MAX);
    FdBudget {
        connections: connections.min(limit - reserved).max(1),
        store_files: files.clamp(STORE_FILES_MIN, STORE_FILES),
    }
}

/// The limit that is in force; none when there is none.
pub(crate) fn limit() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// Raises the soft limit of open files to the hard one, as a JVM does, and says so when that is too few.
///
/// The soft limit is 1024 on many systems, kept low for programs that use `select`; every connection and every open file of
/// a store takes one.
pub(crate) fn raise_limit(brokers: usize, connections: usize) {
    // Where that is refused, the lower limit is shared out.
    raise_file_limit();
    let files = limit();
    let FdBudget { connections: possible, store_files } = allocate(files, brokers, connections);
    let advice = "the process may open too few files for limits.connections beside those of its stores; raise its hard limit (ulimit -Hn, \
                  LimitNOFILE) or lower limits.connections";
    if possible < connections as u64 / 2 {
        tracing::warn!(?files, possible, connections, store_files, "{advice}");
    } else if possible < connections as u64 {
        tracing::info!(?files, possible, connections, store_files, "{advice}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(limit: Option<u64>, brokers: usize, connections: u64, store_files: usize) {
        assert_eq!(allocate(limit, brokers, 20_000), FdBudget { connections, store_files }, "{limit:?}, {brokers}");
    }

    #[test]
    fn store_files_take_priority_over_connections() {
        check(None, 1_000, 20_000, 96);
        check(Some(1 << 20), 32, 20_000, 96);
        check(Some(4_096), 5, 4_096 - 96 - 5 * 112, 96);
        check(Some(4_096), 32, 1_024, 77);
        check(Some(1_024), 5, 1_024 - 96 - 5 * 112, 96);
        check(Some(300), 2, 75, 48);
        check(Some(64), 5, 16, 8);
    }
}
