//! Queue selection for message groups and lite topics. A hash of the name (the key) selects one of the topic's queues.
//! The list of queues that the hash selects from is the topic's layout. A broker is called absent while it has no
//! writable master.
//!
//! ```text
//! route: the brokers that are writable now --+
//!                                            +--> layout --hash--> a queue, or an error while its broker is absent
//! the previous layout <--> NameServers' KV --+
//! ```
//!
//! Invariant: a broker's absence moves no key to another queue until it has lasted for `topics.broker_absence_timeout`,
//! unless that broker is running and no longer has the topic. Routes omit an absent broker, so the layout is stored at
//! the NameServers, where every other Proxy can read it. A finished `broker drain` removes its broker from the
//! stored layouts.

use std::sync::Arc;
use std::time::Duration;

use hashbrown::HashSet;
use mqcontainer_config::advice::Advice;
use mqcontainer_env::TaskKind;
use mqcontainer_protocol::body::queue_layout::QueueLayout;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::namesrv::{KvRequest, KvResponse, PutKvRequest, QUEUE_LAYOUT_NAMESPACE};
use mqcontainer_protocol::ids::{QueueId, millis};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::access::Requester;
use super::api::Code;
use super::brokers::{SHORT_TIMEOUT, command};
use super::cache::Cache;
use super::routes::{CACHE_MAX_AGE, Master, Route};
use super::{Error, Shared, metadata};

/// How long a send waits for the layout from the NameServers when the Proxy has a cached one to fall back on.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(500);

/// When a broker leaves a topic's route, the Proxy asks it whether it has deleted the topic. This is how long a send
/// waits for the answer if a cached layout exists. Together with [`REFRESH_TIMEOUT`], this stays below the one second
/// after which `Cache` stops waiting for a refresh and returns the stale layout.
const DELETION_CHECK_TIMEOUT: Duration = Duration::from_millis(300);

/// When a send is rejected because its broker is absent, a route of at least this age is refreshed, so that sends
/// resume soon after the broker returns.
const ROUTE_MAX_AGE_WHILE_ABSENT: Duration = Duration::from_millis(200);

/// The maximum number of topics whose layout is updated in the background while one of their brokers is absent. The
/// layouts of further topics are updated only by sends.
const WATCHED_TOPICS_MAX: usize = 20_000;

/// The queue layouts of the topics to which this Proxy has sent messages with a message group or lite topic.
#[derive(Default)]
pub(super) struct QueueLayouts {
    layouts: Cache<Arc<QueueLayout>>,
    /// The topics that have an absent broker. Their layouts are updated in the background.
    watched: Mutex<HashSet<String>>,
}

/// Returns the master and queue for `key`, or `None` if the topic has no writable queue at all.
pub(super) async fn queue_of<'r>(
    shared: &Arc<Shared>,
    topic: &str,
    route: &'r Route,
    key: &str,
) -> Result<Option<(&'r Master, QueueId)>, Error> {
    if route.writable_brokers().next().is_none() {
        return Ok(None);
    }
    let mut layout = cached_layout(shared, topic, route, CACHE_MAX_AGE, &[]).await?;
    if !layout.matches(writable_brokers(route)) {
        layout = cached_layout(shared, topic, route, Duration::ZERO, &[]).await?;
    }
    let Some((broker, queue)) = layout.queue_of(key) else { return Ok(None) };
    if let Some(broker_queues) = route.writable_brokers().find(|broker_queues| &*broker_queues.master.name == broker) {
        return Ok(Some((&broker_queues.master, queue)));
    }
    // Refresh the cached route, so that the client's retry finds the broker if it has returned.
    let _refresh_result = shared.routes.topic_with_max_age(topic, ROUTE_MAX_AGE_WHILE_ABSENT).await;
    let reason = format!(
        "{key:?} of {topic} belongs to the broker {broker}, which has no writable master, and another queue would \
         break its order: try again later; it moves when a drain of that broker has finished or, if the broker is \
         gone for good, after {}",
        Advice::forget_broker(broker)
    );
    Err(Error::Refused(Code::InternalServerError, reason))
}

/// Periodically updates the layouts that have an absent broker, until the Proxy stops. If only sends updated them, a
/// broker could return unnoticed, and its next absence would be timed from the start of the previous one.
pub(super) async fn watch_absent_brokers(shared: Arc<Shared>) {
    // `broker_absence` is the setting `topics.broker_absence_timeout`.
    let pause = (shared.options.broker_absence / 4).clamp(Duration::from_millis(250), CACHE_MAX_AGE);
    while timeout(pause, shared.env.tasks.cancelled()).await.is_err() {
        tokio::select! {
            () = shared.env.tasks.cancelled() => return,
            () = update_watched_layouts(&shared) => {}
        }
    }
}

async fn update_watched_layouts(shared: &Arc<Shared>) {
    let topics: Vec<String> = shared.queue_layouts.watched.lock().iter().cloned().collect();
    if topics.is_empty() {
        return;
    }
    let Ok(masters) = shared.routes.fetch_masters_without_acting().await else { return };
    for topic in topics {
        match shared.routes.topic(&topic).await {
            Ok(route) => {
                let layout = shared.queue_layouts.layouts.peek(&topic).unwrap_or_default();
                let absent: Vec<&str> = layout.absent_brokers().collect();
                let brokers_to_remove = brokers_without_topic(shared, &topic, &masters, &absent).await;
                // An error is ignored, because the next periodic update tries again.
                let _update_result = cached_layout(shared, &topic, &route, Duration::ZERO, &brokers_to_remove).await;
            }
            Err(error) if error.is_not_found() => _ = shared.queue_layouts.watched.lock().remove(&topic),
            Err(_) => return,
        }
    }
}

/// Returns those of the `missing` brokers (in the layout but not writable in the route) that are running but no longer
/// have the topic. There is no reason to wait for them to return.
async fn brokers_without_topic(shared: &Shared, topic: &str, masters: &[Master], missing: &[&str]) -> Vec<String> {
    let mut brokers_to_remove = Vec::new();
    for master in masters {
        if missing.contains(&&*master.name) {
            let response = shared
                .brokers
                .request_with_timeout(&Requester::Proxy, master, metadata::topic_config_request(topic), SHORT_TIMEOUT)
                .await;
            if matches!(response, Err(Error::Broker { code: response::TOPIC_NOT_EXIST, .. })) {
                brokers_to_remove.push(master.name.to_string());
            }
        }
    }
    brokers_to_remove
}

/// Checks the brokers that this Proxy is about to mark as absent, and returns those that no longer have the topic. This
/// happens if a topic was deleted and recreated on other brokers, while `stored`, the NameServers' layout, still lists
/// the old ones. They must be removed from the layout before it is used. If [`watch_absent_brokers`] removed them
/// later, keys that already have messages would hash to other queues and lose their ordering.
async fn newly_absent_brokers_without_topic(
    shared: &Shared,
    topic: &str,
    route: &Route,
    stored: &QueueLayout,
) -> Vec<String> {
    let cached = shared.queue_layouts.layouts.peek(topic);
    let max_wait = if cached.is_some() { DELETION_CHECK_TIMEOUT } else { SHORT_TIMEOUT };
    let cached = cached.unwrap_or_default();
    let mut missing: Vec<&str> = stored.brokers.keys().chain(cached.brokers.keys()).map(String::as_str).collect();
    missing.retain(|name| {
        cached.absent_brokers().chain(writable_brokers(route).map(|(name, _)| name)).all(|other| other != *name)
    });
    if missing.is_empty() {
        return Vec::new();
    }
    let check = async {
        let masters = shared.routes.fetch_masters_without_acting().await.unwrap_or_default();
        brokers_without_topic(shared, topic, &masters, &missing).await
    };
    timeout(max_wait, check).await.unwrap_or_default()
}

/// Returns the name and the number of write queues of each writable broker in the route.
fn writable_brokers(route: &Route) -> impl Iterator<Item = (&str, u16)> {
    route.writable_brokers().map(|broker_queues| (&*broker_queues.master.name, broker_queues.write_queues))
}

/// Returns the topic's layout, and updates it first if it is at least `max_age` old. The update removes
/// `brokers_to_remove`, which no longer have the topic.
async fn cached_layout(
    shared: &Arc<Shared>,
    topic: &str,
    route: &Route,
    max_age: Duration,
    brokers_to_remove: &[String],
) -> Result<Arc<QueueLayout>, Error> {
    let load = async || Ok(update_layout(shared, topic, route, brokers_to_remove).await);
    shared.queue_layouts.layouts.get(topic, shared.monotonic_now(), max_age, || Box::pin(load())).await
}

/// Applies the route to the newest known layout, and stores the result at the NameServers if it differs from theirs.
async fn update_layout(
    shared: &Arc<Shared>,
    topic: &str,
    route: &Route,
    brokers_to_remove: &[String],
) -> Arc<QueueLayout> {
    let QueueLayouts { layouts, watched } = &shared.queue_layouts;
    let absence_timeout_millis = millis(shared.options.broker_absence);
    let stored = match layouts.peek(topic) {
        // With a timeout of 0, an absent broker is removed at once, so the Proxies need not share a layout.
        _ if absence_timeout_millis == 0 => None,
        Some(_) => timeout(REFRESH_TIMEOUT, fetch_layout(shared, topic)).await.ok().flatten(),
        None => fetch_layout(shared, topic).await,
    };
    let mut brokers_to_remove = brokers_to_remove.to_vec();
    if let Some(stored) = &stored {
        brokers_to_remove.extend(newly_absent_brokers_without_topic(shared, topic, route, stored).await);
    }
    let (cached, now) = (layouts.peek(topic).unwrap_or_default(), shared.wall_now());
    let newest = stored.as_ref().filter(|stored| stored.version >= cached.version).unwrap_or(&cached);
    let mut layout =
        newest.without(&brokers_to_remove, now).updated(writable_brokers(route), now, absence_timeout_millis);
    match &stored {
        // The NameServers' layout is unknown. Do not raise the version, or this layout could later be taken for the
        // newer one and overwrite theirs.
        None => layout.version = cached.version,
        // Nothing is stored if the layout is unchanged, or if the topic has only ever had one broker.
        Some(stored) if *stored == layout || stored.brokers.is_empty() && layout.brokers.len() <= 1 => {}
        Some(_) => {
            let has_changed = layout != *cached;
            shared.spawn(
                TaskKind::Proxy,
                store_layout(Arc::clone(shared), topic.to_owned(), layout.clone(), has_changed),
            );
        }
    }
    log_changes(topic, &cached, &layout);
    let mut watched = watched.lock();
    if layout.absent_brokers().next().is_none() {
        watched.remove(topic);
    } else if watched.len() < WATCHED_TOPICS_MAX {
        watched.insert(topic.to_owned());
    }
    Arc::new(layout)
}

fn log_changes(topic: &str, before: &QueueLayout, after: &QueueLayout) {
    for broker in after.absent_brokers().filter(|broker| before.absent_brokers().all(|cached| cached != *broker)) {
        tracing::warn!(
            topic,
            broker,
            "the broker has no writable master: sends to its message groups and lite topics are refused until it is \
             back or drained; if it is gone for good, run {}",
            Advice::forget_broker(broker)
        );
    }
    for broker in before.brokers.keys().filter(|broker| !after.brokers.contains_key(*broker)) {
        tracing::warn!(
            topic,
            broker,
            "the broker counts as removed: message groups and lite topics move to other queues"
        );
    }
}

/// Fetches the layout from the NameServers. Returns an empty layout if none is stored or it cannot be parsed, and
/// `None` if no NameServer responds.
async fn fetch_layout(shared: &Shared, topic: &str) -> Option<QueueLayout> {
    let header = KvRequest { namespace: QUEUE_LAYOUT_NAMESPACE, key: topic };
    let query = command(request::GET_KV_CONFIG, |ext| header.encode(ext));
    let response: Command = match shared.routes.look_up(&query).await {
        Err(Error::Broker { code: response::QUERY_NOT_FOUND, .. }) => return Some(QueueLayout::default()),
        result => result.ok()?,
    };
    let text = KvResponse::decode(&response.ext).ok()?.value.unwrap_or_default();
    Some(serde_json::from_str(text).unwrap_or_default())
}

/// Stores the layout at all NameServers. After a failure, every later update tries again. To avoid repeating the
/// warning, a failure is logged only if the layout has just changed (`has_changed`).
async fn store_layout(shared: Arc<Shared>, topic: String, layout: QueueLayout, has_changed: bool) {
    let value = serde_json::json!(layout).to_string();
    let header = PutKvRequest { namespace: QUEUE_LAYOUT_NAMESPACE, key: &topic, value: &value };
    let request = command(request::PUT_KV_CONFIG, |ext| header.encode(ext));
    let outcome = tokio::select! {
        () = shared.env.tasks.cancelled() => return,
        outcome = shared.routes.request_all_namesrvs(&request) => outcome,
    };
    if let (Err(error), true) = (outcome, has_changed) {
        tracing::warn!(
            topic,
            %error,
            "cannot store the topic's queue layout at a NameServer; a Proxy that starts while a broker is absent \
             may move that broker's message groups to other queues"
        );
    }
}
