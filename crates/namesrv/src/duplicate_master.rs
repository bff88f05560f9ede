//! Resolution of a conflict between two masters with the same broker name. The holder is the registered master, and the
//! registrant is the new one. A state version is the part of a broker's `DataVersion` that grows with each election.
//!
//! ```text
//! a master registers, another address holds id 0, and neither state version is newer
//!   --> ask the holder whether it is still a master (EXCHANGE_BROKER_HA_INFO):
//!           unreachable, or no longer a master --> the registrant replaces it
//!           no response --> the holder stays, and the registrant retries
//!   --> query both for uptime and commit log length (GET_BROKER_RUNTIME_INFO):
//!           similar uptime --> the longer log wins     otherwise, or with equal logs --> the longer uptime wins
//! ```
//!
//! Java lets the last registration win, so two live masters replace each other every 30 s. The criteria used here give
//! the same result at every NameServer, whichever master registered first, and Java masters support these queries too.
//!
//! Usually the master with the longer uptime is the one that clients know. But a stale replica may have a slightly
//! longer uptime, because it booted first after both hosts lost power, or started during a brief outage of the real
//! master. Its shorter commit log then identifies it.

use std::cmp::Ordering;
use std::time::Duration;

use mqcontainer_protocol::body::stats::KvTable;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::broker_admin::ExchangeHaInfo;
use mqcontainer_protocol::json;
use mqcontainer_remoting::{CallError, Client, PushError};

/// Timeout of a query to a master.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// Uptimes that differ by less than this are considered similar. The value must cover a slow boot plus recovery, but
/// should be no longer than necessary. If an old master with a longer log starts within this time of its replacement
/// (one that took over or was restored from a backup), the old master wins.
const SIMILAR_UPTIME: Duration = Duration::from_hours(1);

/// The decision on a conflicting registration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConflictDecision {
    /// There is no master at the holder's address any more.
    HolderGone,
    /// Both masters are alive, and the registrant wins.
    RegistrantWins(Reason),
    /// The holder is alive. It has won the comparison, or the registrant is unreachable.
    HolderWins {
        /// The deciding criterion. It is also `Time` if the registrant is unreachable or an uptime is unknown.
        reason: Reason,
        /// Whether the registrant's log is shorter. If so, the registrant must not take over even when the holder
        /// stops, because the messages that only the holder has would become unreachable.
        registrant_log_is_shorter: bool,
    },
    /// One master accepts connections but does not respond, perhaps because its disk hangs, or the holder became
    /// unreachable between the two queries.
    Undecided,
}

/// The criterion by which a master wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The winner has the longer uptime.
    Time,
    /// The winner has the longer commit log.
    Log,
}

impl std::fmt::Display for Reason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Reason::Time => "has been running longer",
            Reason::Log => "has a longer commit log",
        })
    }
}

/// The reason why a query got no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum QueryError {
    /// No connection could be established or kept.
    Unreachable,
    /// The broker accepts connections but does not respond.
    Unresponsive,
}

/// The runtime statistics of a master; a field is `None` if it was not reported.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct MasterStats {
    uptime: Option<Duration>,
    /// The max offset of the commit log.
    log_end: Option<u64>,
}

/// Queries both masters, given by their addresses, and decides which one keeps the broker name.
pub(super) async fn resolve(client: &Client, registrant: &str, holder: &str) -> ConflictDecision {
    match is_holder_still_master(client, registrant, holder).await {
        Ok(true) => {}
        Ok(false) | Err(QueryError::Unreachable) => return ConflictDecision::HolderGone,
        Err(QueryError::Unresponsive) => return ConflictDecision::Undecided,
    }
    match tokio::join!(master_stats(client, registrant), master_stats(client, holder)) {
        (Err(QueryError::Unresponsive), _) | (_, Err(_)) => ConflictDecision::Undecided,
        // The registrant is unreachable at the address that clients would receive.
        (Err(QueryError::Unreachable), _) => {
            ConflictDecision::HolderWins { reason: Reason::Time, registrant_log_is_shorter: false }
        }
        (Ok(registrant_stats), Ok(holder_stats)) => compare((registrant, registrant_stats), (holder, holder_stats)),
    }
}

/// Compares two masters, each given by its address and statistics. The holder wins if either uptime is unknown. On a
/// tie, the lower address wins, so that all NameServers agree.
fn compare(
    (registrant, registrant_stats): (&str, MasterStats),
    (holder, holder_stats): (&str, MasterStats),
) -> ConflictDecision {
    let log_order = registrant_stats
        .log_end
        .zip(holder_stats.log_end)
        .map_or(Ordering::Equal, |(registrant_end, holder_end)| registrant_end.cmp(&holder_end));
    let holder_wins =
        |reason| ConflictDecision::HolderWins { reason, registrant_log_is_shorter: log_order == Ordering::Less };
    let (Some(registrant_uptime), Some(holder_uptime)) = (registrant_stats.uptime, holder_stats.uptime) else {
        return holder_wins(Reason::Time);
    };
    let (order, reason) = match log_order {
        Ordering::Less | Ordering::Greater if registrant_uptime.abs_diff(holder_uptime) < SIMILAR_UPTIME => {
            (log_order, Reason::Log)
        }
        _ => (registrant_uptime.cmp(&holder_uptime).then_with(|| holder.cmp(registrant)), Reason::Time),
    };
    match order {
        Ordering::Greater => ConflictDecision::RegistrantWins(reason),
        Ordering::Less | Ordering::Equal => holder_wins(reason),
    }
}

/// Returns whether a master other than the registrant responds at the address `holder`. Brokers before 5.0 do not
/// support the request, but their error response proves that they are alive, so they count as masters.
async fn is_holder_still_master(client: &Client, registrant: &str, holder: &str) -> Result<bool, QueryError> {
    let reply = query(client, holder, request::EXCHANGE_BROKER_HA_INFO).await?;
    if reply.code != response::SUCCESS {
        return Ok(true);
    }
    let reported_master =
        ExchangeHaInfo::decode(&reply.ext).ok().and_then(|info| info.master_address.map(str::to_owned));
    Ok(reported_master.is_some_and(|address| address != registrant))
}

async fn master_stats(client: &Client, broker: &str) -> Result<MasterStats, QueryError> {
    let reply = query(client, broker, request::GET_BROKER_RUNTIME_INFO).await?;
    if reply.code != response::SUCCESS {
        return Ok(MasterStats::default());
    }
    let KvTable { table } = json::from_java(&reply.body.to_bytes()).unwrap_or_default();
    let log_end = table.get("commitLogMaxOffset").and_then(|end| end.parse().ok());
    Ok(MasterStats { uptime: table.get("runtime").and_then(|text| parse_uptime(text)), log_end })
}

async fn query(client: &Client, address: &str, code: i32) -> Result<Command, QueryError> {
    let request = || Command { code, ..Command::default() };
    let reply = match client.call(address, request(), QUERY_TIMEOUT).await {
        // An idle connection may close at any time, so retry on a new one to see whether the broker is alive.
        Err(CallError::Closed(_) | CallError::Push(PushError::Closed(_))) => {
            client.call(address, request(), QUERY_TIMEOUT).await
        }
        reply => reply,
    };
    reply.map_err(|error| match error {
        // A connect timeout counts as unreachable too: the kernel still accepts connections for a hung process, but a
        // powered-off machine accepts none.
        CallError::Connect { .. } | CallError::Closed(_) | CallError::Push(PushError::Closed(_)) => {
            QueryError::Unreachable
        }
        CallError::Timeout { .. } | CallError::TooManyCalls { .. } | CallError::Push(_) => QueryError::Unresponsive,
    })
}

/// Parses `[ 1 days, 2 hours, 3 minutes, 4 seconds ]` (Java: `StoreStatsService.getFormatRuntime`).
fn parse_uptime(text: &str) -> Option<Duration> {
    let numbers: Vec<u64> = text.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    let [days, hours, minutes, seconds] = numbers[..] else { return None };
    Some(Duration::from_secs(((days * 24 + hours) * 60 + minutes) * 60 + seconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: &str = "[ 1 days, 0 hours, 0 minutes, 0 seconds ]";
    const MINUTE: &str = "[ 0 days, 0 hours, 1 minutes, 0 seconds ]";
    const SECOND: &str = "[ 0 days, 0 hours, 0 minutes, 1 seconds ]";

    /// Checks the decision with each master as the holder in turn. A master is a tuple of its uptime text and its
    /// commit log's end offset, and `one` has the lower address. `one_wins` is whether `one` is expected to win, and
    /// `reason` is the expected criterion.
    fn assert_winner(one: (&str, Option<u64>), other: (&str, Option<u64>), one_wins: bool, reason: Reason) {
        let master_stats = |(uptime, log_end): (&str, _)| MasterStats { uptime: parse_uptime(uptime), log_end };
        let (one, other) = (("h1:1", master_stats(one)), ("h2:1", master_stats(other)));
        let registrant_log_is_shorter = |one: MasterStats, other: MasterStats| {
            one.log_end.zip(other.log_end).is_some_and(|(one, other)| one < other)
        };
        let holder_wins = |one: (&str, MasterStats), other: (&str, MasterStats)| ConflictDecision::HolderWins {
            reason,
            registrant_log_is_shorter: registrant_log_is_shorter(one.1, other.1),
        };
        let decisions = match one_wins {
            true => (ConflictDecision::RegistrantWins(reason), holder_wins(other, one)),
            false => (holder_wins(one, other), ConflictDecision::RegistrantWins(reason)),
        };
        assert_eq!((compare(one, other), compare(other, one)), decisions);
    }

    #[test]
    fn much_longer_uptime_wins_regardless_of_log_length() {
        assert_winner((DAY, Some(5)), (MINUTE, Some(900)), true, Reason::Time);
        assert_winner((MINUTE, Some(900)), (DAY, Some(5)), false, Reason::Time);
    }

    #[test]
    fn longer_log_wins_when_uptimes_are_similar() {
        assert_winner((MINUTE, Some(500)), (SECOND, Some(900)), false, Reason::Log);
        assert_winner((SECOND, Some(900)), (MINUTE, Some(500)), true, Reason::Log);
        assert_winner((MINUTE, Some(500)), (SECOND, Some(500)), true, Reason::Time);
        assert_winner((SECOND, Some(500)), (SECOND, Some(500)), true, Reason::Time);
        assert_winner((SECOND, None), (MINUTE, Some(500)), false, Reason::Time);
    }

    #[test]
    fn holder_wins_when_an_uptime_is_unknown() {
        let (unknown, known) = (MasterStats::default(), MasterStats { uptime: parse_uptime(DAY), log_end: Some(500) });
        for (registrant_stats, holder_stats) in [(unknown, known), (known, unknown)] {
            let expected = ConflictDecision::HolderWins { reason: Reason::Time, registrant_log_is_shorter: false };
            assert_eq!(compare(("h1:1", registrant_stats), ("h2:1", holder_stats)), expected);
        }
    }
}
