//! The brokers that failed recently. A request that several brokers could serve avoids them.

use std::sync::Arc;
use std::time::Duration;

use mqcontainer_protocol::codes::response;
use mqcontainer_remoting::{CallError, CloseReason, PushError};

use super::Error;

/// How long a broker is avoided after a failure.
const BACKOFF: Duration = Duration::from_secs(10);

/// The backoff after a refusal that passes quickly or concerns one topic. It only has to cover the client's retries.
const SHORT_BACKOFF: Duration = Duration::from_secs(1);

/// What recent requests have shown about a broker, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Health {
    Healthy,
    Refusing,
    Unresponsive,
}

/// What an error says about its broker, and for how long.
#[derive(Clone, Copy)]
pub(super) struct Failure {
    health: Health,
    backoff: Duration,
}

impl Failure {
    /// Returns a failure if the broker has not responded, or may no longer be the master.
    pub(super) fn of_request(error: &Error) -> Option<Failure> {
        let health = match error {
            // The Proxy closes a connection itself when its client leaves.
            Error::Call(CallError::Closed(reason) | CallError::Push(PushError::Closed(reason)))
                if *reason != CloseReason::Asked =>
            {
                Health::Unresponsive
            }
            Error::Call(CallError::Connect { .. } | CallError::Timeout { .. }) => Health::Unresponsive,
            Error::Broker { code: response::SERVICE_NOT_AVAILABLE | response::SLAVE_NOT_AVAILABLE, .. } => {
                Health::Refusing
            }
            _ => return None,
        };
        Some(Failure { health, backoff: BACKOFF })
    }

    /// Like `of_request`, but includes every refusal of a message that another broker might accept.
    pub(super) fn of_send(error: &Error) -> Option<Failure> {
        use response::{
            FLUSH_DISK_TIMEOUT, FLUSH_SLAVE_TIMEOUT, NO_PERMISSION, SYSTEM_BUSY, SYSTEM_ERROR, TOPIC_NOT_EXIST,
        };
        let backoff = match error {
            // A lack of in-sync replicas is a SYSTEM_ERROR.
            Error::Broker { code: SYSTEM_ERROR | NO_PERMISSION | FLUSH_DISK_TIMEOUT | FLUSH_SLAVE_TIMEOUT, .. } => {
                BACKOFF
            }
            Error::Broker { code: SYSTEM_BUSY | TOPIC_NOT_EXIST, .. } => SHORT_BACKOFF,
            _ => return Failure::of_request(error),
        };
        Some(Failure { health: Health::Refusing, backoff })
    }
}

/// The last failure of each broker address, until its backoff ends.
#[derive(Default)]
pub(super) struct RecentFailures {
    entries: Vec<Entry>,
}

struct Entry {
    address: Arc<str>,
    health: Health,
    until: Duration,
}

impl RecentFailures {
    pub(super) fn record(&mut self, address: &Arc<str>, failure: Failure, now: Duration) {
        self.entries.retain(|entry| entry.address != *address && now < entry.until);
        self.entries.push(Entry { address: Arc::clone(address), health: failure.health, until: now + failure.backoff });
    }

    /// Calls `now` only for a broker that has failed, because every send asks about each broker of its topic.
    pub(super) fn health(&self, address: &str, now: impl Fn() -> Duration) -> Health {
        let entry = self.entries.iter().find(|entry| *entry.address == *address && now() < entry.until);
        entry.map_or(Health::Healthy, |entry| entry.health)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_is_avoided_only_for_its_own_faults_and_only_for_a_while() {
        use Health::{Healthy, Refusing, Unresponsive};
        let refusal = |code| Error::Broker { code, remark: String::new() };
        for (error, expected) in [
            (refusal(response::SYSTEM_ERROR), [Refusing, Refusing, Healthy]),
            (refusal(response::SERVICE_NOT_AVAILABLE), [Refusing, Refusing, Healthy]),
            (refusal(response::SYSTEM_BUSY), [Refusing, Healthy, Healthy]),
            (refusal(response::MESSAGE_ILLEGAL), [Healthy; 3]),
            (CallError::Closed(CloseReason::Peer).into(), [Unresponsive, Unresponsive, Healthy]),
            (CallError::Closed(CloseReason::Asked).into(), [Healthy; 3]),
        ] {
            let mut failures = RecentFailures::default();
            if let Some(failure) = Failure::of_send(&error) {
                failures.record(&"a".into(), failure, Duration::ZERO);
            }
            assert_eq!(
                [Duration::ZERO, SHORT_BACKOFF, BACKOFF].map(|now| failures.health("a", || now)),
                expected,
                "{error}"
            );
            assert_eq!(failures.health("b", || Duration::ZERO), Healthy);
        }
    }
}
