//! The limits on a consumer's polls: how many may wait, for how long, and how many messages the consumer may hold.

use std::sync::Arc;
use std::time::Duration;

use mqcontainer_config::Proxy as Options;
use tokio::sync::SemaphorePermit;

use crate::error::require;
use crate::grpc::Caller;
use crate::session::{self, Session};
use crate::{Error, api};

/// How long before the client's deadline a poll ends.
pub(super) const DEADLINE_MARGIN: Duration = Duration::from_millis(500);

/// No messages are popped for a push consumer that holds this many unacknowledged messages. By default, clients already
/// stop polling at 1,024.
const LEASES_MAX: usize = 65_536;

/// Refuses a push consumer that holds too many messages. Before refusing, it drops the leases of messages that the
/// consumer has acknowledged or otherwise finished through another Proxy, and checks again.
pub(super) async fn enforce_lease_limits(caller: &Caller, session: &Arc<Session>, is_lite: bool) -> Result<(), Error> {
    let shared = caller.shared();
    let check = || {
        let held = session.lease_count();
        // The limit is the setting `maxLiteRenewNumPerChannel`.
        let lite_leases_max = shared.options.lite_unacknowledged;
        require!(
            !is_lite || held <= lite_leases_max,
            Forbidden,
            "The client [{}] has too many unacked messages. Unacked count: {held}; the limit is \
             maxLiteRenewNumPerChannel",
            caller.id()?
        );
        require!(
            held < LEASES_MAX,
            TooManyRequests,
            "flow limit; the client holds {held} messages that it has not acknowledged, the limit is {LEASES_MAX}"
        );
        Ok(())
    };
    if check().is_ok() {
        return Ok(());
    }
    session::drop_finished_leases(shared, session).await;
    check()
}

/// Acquires two long-poll permits: one from the connection's limit and one from the Proxy's overall limit.
pub(super) fn acquire_permits(caller: &Caller) -> Result<[SemaphorePermit<'_>; 2], Error> {
    Ok([
        caller
            .peer
            .long_poll_permits
            .try_acquire()
            .map_err(|_| Error::ConfiguredLimitReached("half of grpcMaxConcurrentCallsPerConnection"))?,
        caller
            .shared()
            .long_poll_permits
            .try_acquire()
            .map_err(|_| Error::ConfiguredLimitReached("limits.long_polls"))?,
    ])
}

/// Returns how long the broker should hold the poll. The configured minimum applies only if the client's deadline
/// allows it.
pub(super) fn choose_poll_time(
    options: &Options,
    requested: Option<api::Duration>,
    time_left: Option<Duration>,
) -> Result<Duration, Error> {
    let time_left = time_left.unwrap_or(Duration::MAX);
    require!(
        !time_left.is_zero(),
        IllegalPollingTime,
        "The deadline time remaining is not enough for polling, please check network condition; the deadline has passed"
    );
    let longest = time_left.saturating_sub(DEADLINE_MARGIN).min(options.poll_max);
    let shortest = Some(options.poll_min.min(options.poll_max)).filter(|min| *min <= longest).unwrap_or_default();
    let requested =
        requested.map_or(longest, |requested| Duration::from_millis(requested.millis().max(0).unsigned_abs()));
    Ok(requested.clamp(shortest, longest))
}
