//! What time does to sessions.

use std::sync::Arc;
use std::time::Duration;

use super::Session;
use super::leases::Lease;
use crate::env::TaskKind;
use crate::protocol::ids::millis;
use crate::proxy::api::Code;
use crate::proxy::receipts::Change;
use crate::proxy::{Error, Shared, catalogue, locked};

/// How often sessions are looked at, unless leases are shorter than four times that.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// A client without an open stream is gone when it has missed two heartbeats.
const ABSENT_MAX: Duration = Duration::from_secs(20);

/// Of leases that are due together, so many are changed at a time.
const CHANGES_AT_ONCE: usize = 16;

/// Runs until the Proxy stops.
pub(in crate::proxy) async fn look_after(shared: Arc<Shared>) {
    let pause = LOOK_EVERY.min(shared.options.lease_time / 4);
    while tokio::time::timeout(pause, shared.env.tasks.cancelled()).await.is_err() {
        for session in shared.sessions.all() {
            look_at(&shared, &session, shared.steady());
            tokio::task::consume_budget().await;
        }
    }
}

fn look_at(shared: &Arc<Shared>, session: &Arc<Session>, now: Duration) {
    let (options, mut state) = (&shared.options, session.state());
    if state.streams > 0 {
        state.seen = now;
    }
    if now > state.heard + options.session_timeout || now > state.heard.max(state.seen) + ABSENT_MAX {
        drop(state);
        // The attempt counts: the message may be what ended its consumer.
        return end(shared, session, Change { suspend: false, ..Change::GIVE_BACK });
    }
    state.questions.retain(|question| now < question.until);
    let due = state.leases.due(now, options.lease_time, options.renew_max);
    start_changes(shared, session, due, Change::renewal(millis(options.lease_time)));
    drop(state);
    session.announce(shared, now);
}

/// Before the Proxy stops. The next one will not know what consumers hold, so they get their group's whole time for it.
pub(in crate::proxy) async fn renew_last(shared: &Arc<Shared>) {
    for session in shared.sessions.all().into_iter().filter(|session| session.leased() > 0) {
        let Some(group) = session.interest().group else { continue };
        let Ok(group) = catalogue::group(shared, &group, None, Duration::MAX).await else { continue };
        let change = Change::renewal(group.consume_millis().max(millis(shared.options.lease_time)));
        start_changes(shared, &session, session.state().leases.begin_changes(&Lease::is_renewable), change);
    }
}

/// Forgets a client, and makes this change to the messages that it still holds.
pub(in crate::proxy) fn end(shared: &Arc<Shared>, session: &Arc<Session>, change: Change) {
    let (mut table, mut state) = (locked(&shared.sessions.table), session.state());
    if std::mem::replace(&mut state.has_ended, true) {
        return;
    }
    table.remove(&session.id);
    drop(table);
    state.outlets.drain(..).filter_map(|outlet| outlet.upgrade()).for_each(|outlet| outlet.news.notify_one());
    state.links.clear();
    start_changes(shared, session, state.leases.begin_changes(&|_| true), change);
}

fn start_changes(shared: &Arc<Shared>, session: &Arc<Session>, by_broker: Vec<Vec<Lease>>, change: Change) {
    for held in by_broker {
        shared.spawn(TaskKind::Proxy, change_all(Arc::clone(shared), Arc::clone(session), held, change));
    }
}

async fn change_all(shared: Arc<Shared>, session: Arc<Session>, leases: Vec<Lease>, change: Change) {
    for some in leases.chunks(CHANGES_AT_ONCE) {
        let mut started = Vec::new();
        for lease in some {
            let task = change_one(Arc::clone(&shared), Arc::clone(&session), lease.clone(), change);
            started.push(shared.env.tasks.spawn(TaskKind::Proxy, &shared.owner, task));
        }
        for task in started {
            drop(task.await);
        }
    }
}

/// When it fails the lease is due again, until it has run out.
async fn change_one(shared: Arc<Shared>, session: Arc<Session>, lease: Lease, change: Change) {
    let is_held = || session.state().leases.has(&lease);
    let (true, Ok(delivery)) = (is_held(), lease.delivery()) else { return };
    let ends = shared.steady() + Duration::from_millis(change.millis.unsigned_abs());
    match delivery.change(&shared, change).await {
        Ok(receipt) => session.state().leases.changed(&lease, &receipt, Some(ends)),
        Err(Error::Refused(Code::InvalidReceiptHandle, _)) if is_held() => session.release(&delivery),
        Err(error) => {
            tracing::debug!(client = %session.id, %error, "the invisible time of a message was not changed");
            session.state().leases.changed(&lease, &delivery.receipt, None);
        }
    }
}
