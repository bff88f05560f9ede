//! What time does to sessions.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::Session;
use super::absence::{Absence, Step};
use super::leases::Lease;
use crate::env::TaskKind;
use crate::protocol::body::heartbeat::ConsumerIdList;
use crate::protocol::codes::{request, response};
use crate::protocol::headers::client::ConsumerGroupRequest;
use crate::protocol::ids::millis;
use crate::proxy::api::Code;
use crate::proxy::brokers::{SHORT_PATIENCE, body_of, command};
use crate::proxy::receipts::Change;
use crate::proxy::{Error, Shared, catalogue, locked};

/// How often sessions are looked at, unless leases are shorter than four times that.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// A client without an open stream is gone when it has missed two heartbeats.
const ABSENT_MAX: Duration = Duration::from_secs(20);

/// Of leases that are due together, so many are changed at a time.
const CHANGES_AT_ONCE: usize = 16;

/// How long a poll waits for a check of its client's leases, and the pause after a check that has freed none.
const LEASE_CHECK_TIME: Duration = Duration::from_secs(1);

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
        state.withdraw();
        let new = || Absence::new(now, ABSENT_MAX.min(options.session_timeout));
        let step =
            if state.leases.len() == 0 { Step::GiveBack } else { state.absence.get_or_insert_with(new).step(now) };
        match step {
            Step::Wait => {}
            Step::AskBrokers => shared.spawn(TaskKind::Proxy, check_absence(Arc::clone(shared), Arc::clone(session))),
            Step::GiveBack => {
                drop(state);
                // The attempt counts: the message may be what ended its consumer.
                return end(shared, session, Change { suspend: false, ..Change::GIVE_BACK });
            }
        }
    }
    state.questions.retain(|question| now < question.until);
    let due = state.leases.due(now, options.lease_time, options.renew_max);
    start_changes(shared, session, due, Change::renewal(millis(options.lease_time)));
    drop(state);
    session.announce(shared, now);
}

/// Asks the brokers of a consumer's messages whether another Proxy has registered it.
async fn check_absence(shared: Arc<Shared>, session: Arc<Session>) {
    let (group, brokers) = (session.interest().group.unwrap_or_default(), session.state().leases.brokers());
    let answers = join_all(brokers.iter().map(|broker| is_registered(&shared, broker, &group, &session.id))).await;
    let may_be_alive = answers.contains(&Some(true)) || !answers.contains(&Some(false));
    if let Some(absence) = &mut session.state().absence {
        absence.checked(may_be_alive, shared.steady());
    }
}

/// None if the broker cannot say.
async fn is_registered(shared: &Shared, broker: &str, group: &str, client: &str) -> Option<bool> {
    let header = ConsumerGroupRequest { consumer_group: group };
    let question = command(request::GET_CONSUMER_LIST_BY_GROUP, |ext| header.encode(ext));
    let master = shared.routes.master(broker).await.ok()?;
    match shared.brokers.ask_within(&master, question, SHORT_PATIENCE).await.and_then(body_of) {
        Ok(ConsumerIdList { consumer_id_list }) => Some(consumer_id_list.iter().any(|id| id == client)),
        // A group without members is an error to a broker.
        Err(Error::Broker { code, .. }) if code != response::SYSTEM_BUSY => Some(false),
        Err(_) => None,
    }
}

/// Forgets the messages that a consumer has finished through another Proxy, so that they count against no limit here.
/// They show when the broker refuses to renew them.
pub(in crate::proxy) async fn forget_finished(shared: &Arc<Shared>, session: &Arc<Session>) {
    let (options, now, before) = (&shared.options, shared.steady(), session.leased());
    let by_broker = {
        let mut state = session.state();
        if now < state.next_lease_check {
            return;
        }
        state.next_lease_check = now + LEASE_CHECK_TIME;
        state.leases.begin_changes(&|lease| lease.is_renewable_at(now, options.renew_max))
    };
    let renewals = by_broker.into_iter().map(|held| {
        let task =
            change_all(Arc::clone(shared), Arc::clone(session), held, Change::renewal(millis(options.lease_time)));
        shared.env.tasks.spawn(TaskKind::Proxy, &shared.owner, task)
    });
    let _the_rest_goes_on = tokio::time::timeout(LEASE_CHECK_TIME, join_all(renewals)).await;
    if session.leased() < before {
        session.state().next_lease_check = Duration::ZERO;
    }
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
