//! Periodic session maintenance: lease renewal, heartbeats to brokers and session expiry.
//!
//! A session is the Proxy's state for one gRPC client. A lease is the session's record of a message that a push
//! consumer has not acknowledged yet, and renewing the lease extends the message's invisible time at the broker. The
//! lease time is the invisible time that each renewal sets. A visibility change is either a renewal or a release, which
//! makes the message visible at once.
//!
//! Only mqcontainer brokers get renewals. They identify a popped message by its offset, so a receipt handle survives
//! one. Java brokers require the newest handle, which a restart of the Proxy would lose, so they get one long invisible
//! time.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use mqcontainer_env::TaskKind;
use mqcontainer_protocol::body::heartbeat::ConsumerIdList;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::headers::client::ConsumerGroupRequest;
use mqcontainer_protocol::ids::millis;

use super::Session;
use super::leases::Lease;
use super::liveness::{LivenessCheck, LivenessStep};
use crate::access::Requester;
use crate::api::Code;
use crate::brokers::{SHORT_TIMEOUT, command, decode_body};
use crate::receipts::VisibilityChange;
use crate::{Error, Shared, metadata};

/// How often sessions are checked. A quarter of the lease time is used instead if that is shorter.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);

/// A client without an open telemetry stream or long poll counts as gone after this long without contact, which is two
/// missed heartbeats.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(20);

/// The maximum number of concurrent visibility changes for one client's leases on one broker.
const CONCURRENT_VISIBILITY_CHANGES_MAX: usize = 16;

/// How long `drop_finished_leases` waits for the brokers' responses.
const LEASE_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// The minimum time between two runs of `drop_finished_leases` for a session, unless the earlier run dropped a lease.
const LEASE_CHECK_INTERVAL: Duration = LEASE_CHECK_TIMEOUT;

/// Maintains all sessions periodically until the Proxy stops.
pub(crate) async fn run_maintenance(shared: Arc<Shared>) {
    let pause = MAINTENANCE_INTERVAL.min(shared.options.lease_time / 4);
    while tokio::time::timeout(pause, shared.env.tasks.cancelled()).await.is_err() {
        for session in shared.sessions.all() {
            maintain_session(&shared, &session, shared.monotonic_now());
            tokio::task::consume_budget().await;
        }
    }
}

/// Ends the session if its client is gone. Otherwise renews its leases and sends heartbeats to brokers when due.
fn maintain_session(shared: &Arc<Shared>, session: &Arc<Session>, now: Duration) {
    let (options, mut state) = (&shared.options, session.state.lock());
    if state.open_streams > 0 {
        state.last_stream_seen = now;
    }
    if now > state.last_contact + options.session_timeout
        || now > state.last_contact.max(state.last_stream_seen) + SILENCE_MAX
    {
        // The client has gone silent, so withdraw its registration from the brokers. The liveness check then asks the
        // brokers whether they still list the client, which would mean that it now uses another Proxy.
        state.unregister();
        let new_check = || LivenessCheck::new(now, SILENCE_MAX.min(options.session_timeout));
        let step = if state.leases.len() == 0 {
            LivenessStep::ReleaseMessages
        } else {
            state.liveness_check.get_or_insert_with(new_check).step(now)
        };
        match step {
            LivenessStep::Wait => {}
            LivenessStep::QueryBrokers => {
                shared.spawn(TaskKind::Proxy, check_liveness(Arc::clone(shared), Arc::clone(session)))
            }
            LivenessStep::ReleaseMessages => {
                drop(state);
                // `suspend: false` makes the delivery of each released message count as an attempt, because the message
                // may have crashed its consumer.
                return end_session(shared, session, VisibilityChange { suspend: false, ..VisibilityChange::RELEASE });
            }
        }
    }
    state.pending_requests.retain(|pending| now < pending.deadline);
    // `renew_max` limits the total time for which a lease is renewed.
    let due_leases = state.leases.begin_due_renewals(now, options.lease_time, options.renew_max);
    spawn_visibility_changes(shared, session, due_leases, VisibilityChange::renewal(millis(options.lease_time)));
    drop(state);
    session.heartbeat_if_due(shared, now);
}

/// Checks whether another Proxy has registered the consumer, by asking the brokers whose messages the consumer
/// holds. If no broker gives a definite response, the consumer counts as possibly alive.
async fn check_liveness(shared: Arc<Shared>, session: Arc<Session>) {
    let (group, brokers) = (session.profile().group.unwrap_or_default(), session.state.lock().leases.brokers());
    let results =
        join_all(brokers.iter().map(|broker| is_registered(&shared, broker, &group, &session.broker_client_id))).await;
    let may_be_alive = results.contains(&Some(true)) || !results.contains(&Some(false));
    if let Some(liveness) = &mut session.state.lock().liveness_check {
        liveness.on_check_result(may_be_alive, shared.monotonic_now());
    }
}

/// Returns whether `broker` lists `client` as a member of `group`, or `None` if the broker does not tell.
async fn is_registered(shared: &Shared, broker: &str, group: &str, client: &str) -> Option<bool> {
    let header = ConsumerGroupRequest { consumer_group: group };
    let request = command(request::GET_CONSUMER_LIST_BY_GROUP, |ext| header.encode(ext));
    let master = shared.routes.master(broker).await.ok()?;
    match shared
        .brokers
        .request_with_timeout(&Requester::Proxy, &master, request, SHORT_TIMEOUT)
        .await
        .and_then(decode_body)
    {
        Ok(ConsumerIdList { consumer_id_list }) => Some(consumer_id_list.iter().any(|id| id == client)),
        Err(error) if error.refuses_own_credentials() => None,
        // A broker responds with an error if the group has no members.
        Err(Error::Broker { code, .. }) if code != response::SYSTEM_BUSY => Some(false),
        Err(_) => None,
    }
}

/// Drops the leases of messages that the consumer has acknowledged or otherwise finished through another Proxy, so that
/// they no longer count against this Proxy's limits. To find those leases, this function renews the session's
/// leases early. The broker rejects the renewal for a finished message.
pub(crate) async fn drop_finished_leases(shared: &Arc<Shared>, session: &Arc<Session>) {
    let (options, now, leases_before) = (&shared.options, shared.monotonic_now(), session.lease_count());
    let leases_by_broker = {
        let mut state = session.state.lock();
        if now < state.next_lease_check {
            return;
        }
        state.next_lease_check = now + LEASE_CHECK_INTERVAL;
        state.leases.begin_visibility_changes(&|lease| lease.is_renewable_at(now, options.renew_max))
    };
    let renewals = leases_by_broker.into_iter().map(|leases| {
        let task = apply_visibility_changes(
            Arc::clone(shared),
            Arc::clone(session),
            leases,
            VisibilityChange::renewal(millis(options.lease_time)),
        );
        shared.env.tasks.spawn(TaskKind::Proxy, &shared.proxy_name, task)
    });
    let _timeout_result = tokio::time::timeout(LEASE_CHECK_TIMEOUT, join_all(renewals)).await;
    if session.lease_count() < leases_before {
        session.state.lock().next_lease_check = Duration::ZERO;
    }
}

/// Extends all leases to their group's full consume timeout before the Proxy stops. The Proxy that the consumers use
/// next will not know which messages they hold, so it cannot renew the leases.
pub(crate) async fn renew_before_shutdown(shared: &Arc<Shared>) {
    for session in shared.sessions.all().into_iter().filter(|session| session.lease_count() > 0) {
        let Some(group) = session.profile().group else { continue };
        // With `Duration::MAX`, a cached group configuration of any age is accepted.
        let Ok(group) = metadata::group(shared, &Requester::Proxy, &group, None, Duration::MAX).await else { continue };
        let change = VisibilityChange::renewal(group.consume_timeout_millis().max(millis(shared.options.lease_time)));
        spawn_visibility_changes(
            shared,
            &session,
            session.state.lock().leases.begin_visibility_changes(&Lease::is_renewable),
            change,
        );
    }
}

/// Removes a client's session, and applies `change` to the messages that the client still holds.
pub(crate) fn end_session(shared: &Arc<Shared>, session: &Arc<Session>, change: VisibilityChange) {
    let (mut table, mut state) = (shared.sessions.table.lock(), session.state.lock());
    if std::mem::replace(&mut state.has_ended, true) {
        return;
    }
    table.remove(&session.key);
    drop(table);
    // Wake the client's telemetry streams, so that they notice the end of the session.
    state
        .telemetry_outboxes
        .drain(..)
        .filter_map(|outbox| outbox.upgrade())
        .for_each(|outbox| outbox.notify.notify_one());
    state.broker_links.clear();
    spawn_visibility_changes(shared, session, state.leases.begin_visibility_changes(&|_| true), change);
}

fn spawn_visibility_changes(
    shared: &Arc<Shared>,
    session: &Arc<Session>,
    leases_by_broker: Vec<Vec<Lease>>,
    change: VisibilityChange,
) {
    for leases in leases_by_broker {
        shared
            .spawn(TaskKind::Proxy, apply_visibility_changes(Arc::clone(shared), Arc::clone(session), leases, change));
    }
}

async fn apply_visibility_changes(
    shared: Arc<Shared>,
    session: Arc<Session>,
    leases: Vec<Lease>,
    change: VisibilityChange,
) {
    for batch in leases.chunks(CONCURRENT_VISIBILITY_CHANGES_MAX) {
        let mut tasks = Vec::new();
        for lease in batch {
            let task = apply_visibility_change(Arc::clone(&shared), Arc::clone(&session), lease.clone(), change);
            tasks.push(shared.env.tasks.spawn(TaskKind::Proxy, &shared.proxy_name, task));
        }
        for task in tasks {
            drop(task.await);
        }
    }
}

/// Applies a visibility change to one lease. If the receipt handle is invalid or access is denied, the lease is
/// dropped. After any other failure, the lease keeps its old expiry time, and a renewal can be retried until then.
async fn apply_visibility_change(shared: Arc<Shared>, session: Arc<Session>, lease: Lease, change: VisibilityChange) {
    let is_held = || session.state.lock().leases.contains(&lease);
    let (true, Ok(delivery)) = (is_held(), lease.delivery()) else { return };
    let expires_at = shared.monotonic_now() + Duration::from_millis(change.invisible_millis.unsigned_abs());
    match delivery.change_visibility(&shared, change).await {
        Ok(receipt) => session.state.lock().leases.finish_visibility_change(&lease, &receipt, Some(expires_at)),
        Err(Error::Refused(Code::InvalidReceiptHandle | Code::Unauthorized, _)) if is_held() => {
            session.remove_lease(&delivery)
        }
        Err(error) => {
            tracing::debug!(client = %session.broker_client_id, %error, "cannot change the invisible time of a message");
            session.state.lock().leases.finish_visibility_change(&lease, &delivery.receipt, None);
        }
    }
}
