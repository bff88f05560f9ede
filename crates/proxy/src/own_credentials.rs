//! Refusals of the Proxy's own credentials by a broker or NameServer.
//!
//! Such a server words its refusal for the sender of the request. Passed on unchanged, it would send the user of a
//! client in search of a wrong key, although only the Proxy's operator can help.

use std::sync::Arc;
use std::time::Duration;

use mqcontainer_auth::refuses_credentials;
use mqcontainer_env::Clock;
use mqcontainer_protocol::command::Command;
use parking_lot::Mutex;

use super::Error;

const WARNING_INTERVAL: Duration = Duration::from_secs(60);

const REMARK: &str = "a server behind the Proxy has refused the Proxy's own credentials, not the client's; the \
                      Proxy's operator finds the cause in the Proxy's log";

/// Reports the refusals of one kind of server.
pub(super) struct OwnCredentialRefusals {
    /// What the operator can do.
    remedy: &'static str,
    next_warning_at: Mutex<Duration>,
    clock: Arc<dyn Clock>,
}

impl OwnCredentialRefusals {
    pub(super) fn new(remedy: &'static str, clock: &Arc<dyn Clock>) -> OwnCredentialRefusals {
        OwnCredentialRefusals { remedy, next_warning_at: Mutex::default(), clock: Arc::clone(clock) }
    }

    /// Takes the response of `server` to a request that carried no client's signature. If it refuses the credentials,
    /// logs the reason and replaces the remark. The code stays, because clients decide by it whether to retry.
    pub(super) fn attribute(&self, server: &str, mut response: Command) -> Command {
        if refuses_credentials(&response) {
            let reason = response.remark.replace(REMARK.to_owned()).unwrap_or_default();
            let now = self.clock.monotonic();
            let mut next_warning_at = self.next_warning_at.lock();
            if *next_warning_at <= now {
                *next_warning_at = now + WARNING_INTERVAL;
                let remedy = self.remedy;
                tracing::warn!(
                    server,
                    ?reason,
                    "a server refuses the Proxy's own credentials, so the calls of clients fail; {remedy}"
                );
            }
        }
        response
    }
}

impl Error {
    /// Returns whether a server has refused the Proxy's own credentials.
    pub(super) fn refuses_own_credentials(&self) -> bool {
        matches!(self, Error::Broker { remark, .. } if remark == REMARK)
    }
}
