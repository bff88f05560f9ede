//! File descriptor budget: divides the process's open file limit between stores and connections.
//!
//! ```text
//! the process's limit ── reserved: the process itself, and each broker's ports, links and store files
//!                      ├─ a few: connections from other servers, once the connection limit is reached
//!                      └─ the rest: ordinary connections, which are refused above the connection limit
//! ```
//!
//! Without a reserve, clients could use up all descriptors, and a store that cannot open its next file cannot continue.
//! If the limit is too low for the full reserve, stores keep fewer files open, which is slower but loses no messages.

use mqcontainer_config::STORE_OPEN_FILES_MAX;
use mqcontainer_env::raise_file_limit;
use rustix::process::{Resource, getrlimit};

/// Descriptors reserved for the process itself: HTTP, the container's ports, the runtime and a log file.
const PROCESS_RESERVED: u64 = 96;
/// Descriptors reserved for each broker besides its store files: ports, links to other brokers, and briefly opened
/// files and directories.
const BROKER_RESERVED: u64 = 16;
/// Lower bound for a store's open file limit.
const STORE_OPEN_FILES_MIN: usize = 8;
/// Maximum number of connections that other servers and admin tools may open above the connection limit.
const SERVER_CONNECTIONS_MAX: u64 = 512;

/// The descriptor limits for connections and stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FdBudget {
    /// Maximum number of ordinary connections in the whole process.
    pub(crate) connections: u64,
    /// The number of further connections that are reserved for other servers and admin tools.
    pub(crate) server_connections: u64,
    /// Maximum number of open files for each store.
    pub(crate) store_files: usize,
}

/// Divides `limit` descriptors between the stores of `broker_count` brokers and at most `configured_connections`
/// connections. The descriptors reserved for the process and its brokers take at most three quarters of the limit.
pub(crate) fn allocate(limit: Option<u64>, broker_count: usize, configured_connections: usize) -> FdBudget {
    let (broker_count, connections) = (broker_count.max(1) as u64, configured_connections as u64);
    let limit = limit.unwrap_or(u64::MAX);
    let full_reserve = PROCESS_RESERVED + broker_count * (BROKER_RESERVED + STORE_OPEN_FILES_MAX as u64);
    let reserved = full_reserve.min(limit / 4 * 3);
    let per_broker = reserved.saturating_sub(PROCESS_RESERVED) / broker_count;
    let files = usize::try_from(per_broker.saturating_sub(BROKER_RESERVED)).unwrap_or(usize::MAX);
    // Other servers and admin tools get at most an eighth of the descriptors that are left for connections.
    let server_connections = SERVER_CONNECTIONS_MAX.min((limit - reserved) / 8);
    FdBudget {
        connections: connections.min(limit - reserved - server_connections).max(1),
        server_connections,
        store_files: files.clamp(STORE_OPEN_FILES_MIN, STORE_OPEN_FILES_MAX),
    }
}

/// Returns the current soft limit on open files, or `None` if it is unlimited.
pub(crate) fn open_file_limit() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// Raises the soft limit on open files to the hard limit, as a JVM does, and logs a message if that is still too low.
///
/// Many systems keep the soft limit at 1024 for programs that use `select`. Every connection and every open store file
/// needs one descriptor.
pub(crate) fn raise_limit(broker_count: usize, connections: usize) {
    // A failure is not fatal: the budget is then based on the current limit.
    raise_file_limit();
    let file_limit = open_file_limit();
    let FdBudget { connections: connections_max, store_files, .. } = allocate(file_limit, broker_count, connections);
    let advice = "the process may open too few files for both its stores and limits.connections; raise its hard limit \
         (ulimit -Hn, LimitNOFILE) or lower limits.connections";
    if connections_max < connections as u64 / 2 {
        tracing::warn!(files = file_limit, possible = connections_max, connections, store_files, "{advice}");
    } else if connections_max < connections as u64 {
        tracing::info!(files = file_limit, possible = connections_max, connections, store_files, "{advice}");
    }
}

/// Describes the shortage if `limit` leaves less than half of the connections, or only the minimum of store files.
pub(super) fn shortage(limit: u64, broker_count: usize, connections: usize) -> Option<String> {
    let budget = allocate(Some(limit), broker_count, connections);
    let is_short = budget.connections < connections as u64 / 2 || budget.store_files == STORE_OPEN_FILES_MIN;
    is_short.then(|| {
        format!(
            "the limit of {limit} open files allows {} of the {connections} connections of limits.connections, and {} \
             of {STORE_OPEN_FILES_MAX} files for each store; raise it for the server (ulimit -Hn, LimitNOFILE)",
            budget.connections, budget.store_files
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asserts that `limit` descriptors and this many `brokers` yield the given connection limits and `store_files`,
    /// with 20,000 configured connections.
    fn assert_budget(
        limit: Option<u64>,
        brokers: usize,
        (connections, server_connections): (u64, u64),
        store_files: usize,
    ) {
        let expected = FdBudget { connections, server_connections, store_files };
        assert_eq!(allocate(limit, brokers, 20_000), expected, "{limit:?}, {brokers}");
    }

    #[test]
    fn store_files_take_priority_over_connections() {
        // The process reserves 96 descriptors, and each broker 112: 16 plus at most 96 store files.
        assert_budget(None, 1_000, (20_000, 512), 96);
        assert_budget(Some(1 << 20), 32, (20_000, 512), 96);
        assert_budget(Some(65_536), 200, (20_000, 512), 96);
        assert_budget(Some(4_096), 5, (4_096 - 96 - 5 * 112 - 430, 430), 96);
        assert_budget(Some(4_096), 32, (896, 128), 77);
        assert_budget(Some(1_024), 5, (1_024 - 96 - 5 * 112 - 46, 46), 96);
        assert_budget(Some(300), 2, (66, 9), 48);
        assert_budget(Some(64), 5, (14, 2), 8);
    }

    #[test]
    fn a_shortage_of_connections_or_of_store_files_is_reported() {
        assert_eq!(shortage(65_536, 200, 20_000), None);
        assert_eq!(shortage(1_024, 5, 100), None);
        assert!(shortage(1_024, 5, 20_000).unwrap().contains("322 of the 20000 connections"));
        assert!(shortage(1_024, 128, 100).unwrap().contains("8 of 96 files"));
    }
}
