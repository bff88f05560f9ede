//! Two masters of one name at two addresses: whether both live, and which of them counts.
//!
//! ```text
//! 103 of a master, another address has its place, neither state version is newer
//!   --> 906 to the other one: "where is your master?"   nobody is there, or no master any more --> the new one takes the place
//!                                                       no answer --> the other one keeps it, and the new one asks again
//!   --> 28 to both: how long do you run, how long is your log?
//!           began about the same time --> the longer log has it     else, and with equal logs --> the one that runs longer
//! ```
//!
//! Java lets the last registration win, so that two living masters take the name from each other every 30 s. What is asked for here is the same answer at
//! every NameServer, whichever of the two came to it first, and Java's masters give it too.
//!
//! Mostly the one that has long been running is the one that clients know. But when both hosts were without power, or the master is away for a moment, an
//! old copy may be there first. Its log ends where the other one went on.

use std::cmp::Ordering;
use std::time::Duration;

use crate::protocol::body::stats::KvTable;
use crate::protocol::codes::{request, response};
use crate::protocol::command::Command;
use crate::protocol::headers::broker_admin::ExchangeHaInfo;
use crate::protocol::json;
use crate::remoting::{CallError, Client, PushError};

/// How long a master may take to answer.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// Of two that began within this time neither has served for long: enough for a machine that is slow to start and a recovery, too short for a master
/// that took over, or was restored, to be put out by the one before it.
const SIMILAR_UPTIME: Duration = Duration::from_hours(1);

/// What is to become of a registration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConflictDecision {
    /// There is no master at the other address any more.
    HolderGone,
    /// Both live, and it counts.
    RegistrantWins(Reason),
    /// Both live, and the other one counts.
    HolderWins {
        /// Why.
        reason: Reason,
        /// Its log is longer, too: this one must not have the name when it goes, or messages are out of sight.
        has_shorter_log: bool,
    },
    /// One of them does not answer. It is there, perhaps its disk hangs.
    Undecided,
}

/// Why one of them counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// It has been running longer.
    Time,
    /// Its log is longer.
    Log,
}

impl std::fmt::Display for Reason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Reason::Time => "has been running longer",
            Reason::Log => "has more in its log",
        })
    }
}

/// Why there is no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum QueryError {
    /// Nobody takes connections there.
    Unreachable,
    /// Somebody does, and says nothing.
    Unresponsive,
}

/// What a master says of itself, as far as it does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct MasterStats {
    uptime: Option<Duration>,
    log_end: Option<u64>,
}

/// Asks both masters.
pub(super) async fn resolve(client: &Client, registrant: &str, holder: &str) -> ConflictDecision {
    match is_master(client, registrant, holder).await {
        Ok(true) => {}
        Ok(false) | Err(QueryError::Unreachable) => return ConflictDecision::HolderGone,
        Err(QueryError::Unresponsive) => return ConflictDecision::Undecided,
    }
    match tokio::join!(master_stats(client, registrant), master_stats(client, holder)) {
        (Err(QueryError::Unresponsive), _) | (_, Err(_)) => ConflictDecision::Undecided,
        // At the address that clients are to get.
        (Err(QueryError::Unreachable), _) => {
            ConflictDecision::HolderWins { reason: Reason::Time, has_shorter_log: false }
        }
        (Ok(new), Ok(old)) => compare((registrant, new), (holder, old)),
    }
}

/// Whoever does not say how long it has been running does not take the place of another one. What is equal is told apart by address, so that all NameServers
/// decide alike.
fn compare((registrant, new): (&str, MasterStats), (holder, old): (&str, MasterStats)) -> ConflictDecision {
    let log_order = new.log_end.zip(old.log_end).map_or(Ordering::Equal, |(new, old)| new.cmp(&old));
    let holder_wins = |reason| ConflictDecision::HolderWins { reason, has_shorter_log: log_order == Ordering::Less };
    let (Some(new_uptime), Some(old_uptime)) = (new.uptime, old.uptime) else { return holder_wins(Reason::Time) };
    let (order, reason) = match log_order {
        Ordering::Less | Ordering::Greater if new_uptime.abs_diff(old_uptime) < SIMILAR_UPTIME => {
            (log_order, Reason::Log)
        }
        _ => (new_uptime.cmp(&old_uptime).then_with(|| holder.cmp(registrant)), Reason::Time),
    };
    match order {
        Ordering::Greater => ConflictDecision::RegistrantWins(reason),
        Ordering::Less | Ordering::Equal => holder_wins(reason),
    }
}

/// Whether a master other than the registrant answers there. Brokers before 5.0 do not know the question, but whoever answers lives.
async fn is_master(client: &Client, registrant: &str, holder: &str) -> Result<bool, QueryError> {
    let reply = query(client, holder, request::EXCHANGE_BROKER_HA_INFO).await?;
    if reply.code != response::SUCCESS {
        return Ok(true);
    }
    let found = ExchangeHaInfo::decode(&reply.ext).ok().and_then(|info| info.master_address.map(str::to_owned));
    Ok(found.is_some_and(|address| address != registrant))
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
        // An idle connection may end at any time. Whether somebody is there, a new one tells.
        Err(CallError::Closed(_) | CallError::Push(PushError::Closed(_))) => {
            client.call(address, request(), QUERY_TIMEOUT).await
        }
        reply => reply,
    };
    reply.map_err(|error| match error {
        // Also without a word: a process that hangs does not keep its system from taking connections, and a machine without power takes none.
        CallError::Connect { .. } | CallError::Closed(_) | CallError::Push(PushError::Closed(_)) => {
            QueryError::Unreachable
        }
        CallError::Timeout { .. } | CallError::TooManyCalls { .. } | CallError::Push(_) => QueryError::Unresponsive,
    })
}

/// `[ 1 days, 2 hours, 3 minutes, 4 seconds ]` (Java: `StoreStatsService.getFormatRuntime`).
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

    /// Whether the first one counts, and why, whichever of the two holds the name; the addresses are in their order.
    fn check(one: (&str, Option<u64>), other: (&str, Option<u64>), expected: bool, reason: Reason) {
        let master_stats = |(uptime, log_end): (&str, _)| MasterStats { uptime: parse_uptime(uptime), log_end };
        let (one, other) = (("h1:1", master_stats(one)), ("h2:1", master_stats(other)));
        let has_shorter_log = |one: MasterStats, other: MasterStats| {
            one.log_end.zip(other.log_end).is_some_and(|(one, other)| one < other)
        };
        let holder_wins = |one: (&str, MasterStats), other: (&str, MasterStats)| ConflictDecision::HolderWins {
            reason,
            has_shorter_log: has_shorter_log(one.1, other.1),
        };
        let decisions = match expected {
            true => (ConflictDecision::RegistrantWins(reason), holder_wins(other, one)),
            false => (holder_wins(one, other), ConflictDecision::RegistrantWins(reason)),
        };
        assert_eq!((compare(one, other), compare(other, one)), decisions);
    }

    #[test]
    fn much_longer_uptime_wins_regardless_of_log_length() {
        check((DAY, Some(5)), (MINUTE, Some(900)), true, Reason::Time);
        check((MINUTE, Some(900)), (DAY, Some(5)), false, Reason::Time);
    }

    #[test]
    fn longer_log_wins_when_uptimes_are_similar() {
        check((MINUTE, Some(500)), (SECOND, Some(900)), false, Reason::Log);
        check((SECOND, Some(900)), (MINUTE, Some(500)), true, Reason::Log);
        check((MINUTE, Some(500)), (SECOND, Some(500)), true, Reason::Time);
        check((SECOND, Some(500)), (SECOND, Some(500)), true, Reason::Time);
        check((SECOND, None), (MINUTE, Some(500)), false, Reason::Time);
    }

    #[test]
    fn holder_wins_when_an_uptime_is_unknown() {
        let (unknown, known) = (MasterStats::default(), MasterStats { uptime: parse_uptime(DAY), log_end: Some(500) });
        for (new, old) in [(unknown, known), (known, unknown)] {
            let expected = ConflictDecision::HolderWins { reason: Reason::Time, has_shorter_log: false };
            assert_eq!(compare(("h1:1", new), ("h2:1", old)), expected);
        }
    }
}
