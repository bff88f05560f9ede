//! What is known about one host name, and the pure decisions about it. Times are monotonic.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

/// How long connections wait for a lookup if the name has known addresses. It is far below their shortest timeout.
const ANSWER_WAIT: Duration = Duration::from_millis(100);

/// A lookup that takes this long is reported.
const SLOW_LOOKUP: Duration = Duration::from_secs(1);

/// After this long without a connection or an answer, a peer may have restarted at another address.
const MOVE_TIME_MIN: Duration = Duration::from_secs(1);

/// A name that nothing has needed for this long, such as that of a retired host, no longer counts as failing.
const IN_USE_TIME: Duration = Duration::from_secs(60);

/// The maximum number of addresses of a name. Further ones are ignored.
const ADDRESSES_MAX: usize = 128;

/// A port that has not failed for this long no longer counts as lost once its name resolves, because its server may have
/// returned without being needed.
const LOST_PORT_TIME: Duration = Duration::from_secs(30);

/// The maximum number of ports of a name, and of lost ones. At the limit, the oldest loss is forgotten.
const PORTS_MAX: usize = 1024;

/// The texts of `EAI_NONAME` and `EAI_NODATA` in glibc and musl. The standard library reports only the text of such a code.
/// It is not translated, because this program never sets a locale.
const DENIALS: [&str; 4] = [
    "Name or service not known",
    "No address associated with hostname",
    "Name does not resolve",
    "Name has no usable address",
];

/// Returns whether the error of a lookup says that the name does not exist.
pub(super) fn is_denial(error: &io::Error) -> bool {
    let text = error.to_string();
    DENIALS.iter().any(|denial| text.ends_with(denial))
}

#[derive(Debug, Default)]
pub(super) struct Name {
    /// The last successful answer. No failure removes it, because a DNS server in trouble may also deny that a name exists.
    addresses: Vec<SocketAddr>,
    /// Whether DNS has said, since its last successful answer, that the name does not exist.
    is_denied: bool,
    /// The ports that have been needed under this name.
    ports: BTreeSet<u16>,
    /// The ports at `addresses` whose last connection attempt has failed.
    lost_ports: BTreeMap<u16, Failures>,
    /// Set if the last lookup failed or was slow.
    problem: Option<String>,
    looking_up_since: Option<Duration>,
    last_lookup_end: Option<Duration>,
    completed_lookups: u64,
    needed_at: Duration,
    /// The first connection attempt that was followed by neither a connection nor a successful lookup.
    unconfirmed_since: Option<Duration>,
}

/// The first and the last of consecutive failed connection attempts.
#[derive(Debug)]
struct Failures {
    first: Duration,
    last: Duration,
    is_reported: bool,
}

/// A change that is worth a log line.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Transition {
    Failing(String),
    Recovered,
    Moved,
}

impl Name {
    pub(super) fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    pub(super) fn problem(&self) -> Option<&str> {
        self.problem.as_deref()
    }

    pub(super) fn is_denied(&self) -> bool {
        self.is_denied
    }

    /// Returns whether the server at `port` is gone, so that its address may since belong to another server.
    ///
    /// Neither sign suffices alone: DNS may deny the name of a running server, and a stopped one may return to its address.
    /// For the first moment, further attempts are allowed, because their refusal shortens a failover.
    pub(super) fn is_gone(&self, now: Duration, port: u16) -> bool {
        self.is_denied && self.lost_ports.get(&port).is_some_and(|failures| now >= failures.first + MOVE_TIME_MIN)
    }

    /// Returns the ports whose servers are not gone.
    pub(super) fn remaining_ports(&self, now: Duration) -> impl Iterator<Item = u16> {
        self.ports.iter().copied().filter(move |port| !self.is_gone(now, *port))
    }

    /// Returns whether the name is deleted and none of its servers remains, so that nothing vouches for its addresses.
    pub(super) fn is_host_gone(&self, now: Duration) -> bool {
        self.is_denied && self.remaining_ports(now).next().is_none()
    }

    /// Port 0 stands for the host alone.
    pub(super) fn on_port_needed(&mut self, port: u16) {
        if port != 0 && self.ports.len() < PORTS_MAX {
            self.ports.insert(port);
        }
    }

    /// Returns whether the loss of `port` is yet to be logged, which the caller must then do.
    pub(super) fn take_report(&mut self, port: u16) -> bool {
        self.lost_ports.get_mut(&port).is_some_and(|failures| !std::mem::replace(&mut failures.is_reported, true))
    }

    pub(super) fn needed_at(&self) -> Duration {
        self.needed_at
    }

    pub(super) fn completed_lookups(&self) -> u64 {
        self.completed_lookups
    }

    pub(super) fn is_looking_up(&self) -> bool {
        self.looking_up_since.is_some()
    }

    /// Records that the name is needed, and returns whether the caller must look it up.
    pub(super) fn start_lookup_if_due(&mut self, now: Duration, max_age: Duration) -> bool {
        self.needed_at = now;
        let is_due = !self.is_looking_up() && self.last_lookup_end.is_none_or(|end| now >= end + max_age);
        if is_due {
            self.looking_up_since = Some(now);
        }
        is_due
    }

    /// Returns how long a connection should wait for the running lookup.
    pub(super) fn wait_for_answer(&self, now: Duration) -> Duration {
        match self.looking_up_since {
            None => Duration::ZERO,
            Some(_) if self.addresses.is_empty() => Duration::MAX,
            Some(start) => (start + ANSWER_WAIT).saturating_sub(now),
        }
    }

    pub(super) fn on_answer(&mut self, now: Duration, answer: io::Result<Vec<SocketAddr>>) -> Option<Transition> {
        let elapsed = now.saturating_sub(self.looking_up_since.take()?);
        self.last_lookup_end = Some(now);
        self.completed_lookups += 1;
        let mut has_moved = false;
        let problem = match answer {
            Err(error) => {
                self.is_denied |= is_denial(&error);
                Some(error.to_string())
            }
            Ok(addresses) if addresses.is_empty() => Some("the name has no address".to_owned()),
            Ok(mut addresses) => {
                addresses.truncate(ADDRESSES_MAX);
                has_moved = !self.addresses.is_empty() && addresses.iter().all(|new| !self.addresses.contains(new));
                self.addresses = addresses;
                self.is_denied = false;
                self.lost_ports.retain(|_, failures| !has_moved && now < failures.last + LOST_PORT_TIME);
                self.unconfirmed_since = None;
                (elapsed >= SLOW_LOOKUP).then(|| format!("the lookup took {elapsed:.1?}"))
            }
        };
        match (std::mem::replace(&mut self.problem, problem), &self.problem) {
            (None, Some(problem)) => Some(Transition::Failing(problem.clone())),
            (Some(_), None) => Some(Transition::Recovered),
            _ => has_moved.then_some(Transition::Moved),
        }
    }

    /// An attempt counts as failed until it succeeds, because a caller that times out reports nothing.
    pub(super) fn on_connecting(&mut self, now: Duration) {
        self.unconfirmed_since.get_or_insert(now);
    }

    pub(super) fn on_connected(&mut self, port: u16) {
        self.unconfirmed_since = None;
        // A host that has returned under its name has probably reopened its other ports too.
        self.lost_ports.retain(|lost, _| self.is_denied && *lost != port);
    }

    pub(super) fn on_port_lost(&mut self, now: Duration, port: u16) {
        self.lost_ports.entry(port).or_insert(Failures { first: now, last: now, is_reported: false }).last = now;
        if self.lost_ports.len() > PORTS_MAX
            && let Some((&oldest, _)) = self.lost_ports.iter().min_by_key(|(_, failures)| failures.last)
        {
            self.lost_ports.remove(&oldest);
        }
    }

    /// Returns whether the peer may be running at an address that DNS has not been able to report.
    pub(super) fn may_have_moved(&self, now: Duration) -> bool {
        let lacks_answer = self.problem.is_some() || self.is_looking_up();
        lacks_answer && self.unconfirmed_since.is_some_and(|since| now >= since + MOVE_TIME_MIN)
    }

    pub(super) fn is_failing(&self, now: Duration) -> bool {
        let is_overdue = self.looking_up_since.is_some_and(|start| now >= start + SLOW_LOOKUP);
        (self.problem.is_some() || is_overdue) && now < self.needed_at + IN_USE_TIME
    }
}
