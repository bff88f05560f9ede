//! A broker's own figures as series, under the names a Java 5.5.0 broker exports.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::broker::Snapshot;
use crate::broker::metrics::snapshot::{
    CREATION_MILLIS_BOUNDS, Creation, GroupCounts, GroupLag, OTHERS, PAIRS_SHOWN_MAX, SIZE_BOUNDS, TopicCounts,
};
use crate::broker::transactions::FINISH_MILLIS_BOUNDS;
use crate::observe::catalogue::{self as series, Family};
use crate::observe::exposition::{Buckets, Exposition, Owner, Source, count};
use crate::protocol::body::heartbeat::ConsumeType;
use crate::protocol::codes::{language, version};
use crate::store::timers::{BOUNDS_SECONDS, DELAY_BOUNDS_SECONDS};

/// `protocol_type`: what clients of these ports speak.
pub(super) const PROTOCOL: &str = "remoting";

/// `storage_type` and `storage_medium`.
const LOCAL_DISK: [&str; 2] = ["local", "disk"];

/// Topics, groups or pairs of both that are written in one go.
const PIECE: usize = 32;

/// Everything one broker says of itself.
pub(super) fn sources(owner: &Owner, broker: &Arc<Snapshot>) -> Vec<Source> {
    let source = |add: fn(&mut Exposition, &Owner, &Snapshot)| -> Source {
        let (owner, broker) = (owner.clone(), Arc::clone(broker));
        Box::new(move |page| add(page, &owner, &broker))
    };
    let piece = |start: usize| -> Source {
        let (owner, broker) = (owner.clone(), Arc::clone(broker));
        Box::new(move |page| {
            add_incoming(page, &owner, piece_of(&broker.incoming, start));
            add_outgoing(page, &owner, piece_of(&broker.outgoing, start));
            add_popped(page, &owner, piece_of(&broker.outgoing, start));
            add_lags(page, &owner, piece_of(&broker.lags, start));
        })
    };
    let longest = broker.incoming.len().max(broker.outgoing.len()).max(broker.lags.len());
    let whole =
        [add_broker, add_replication, add_store, add_pops, add_timers, add_transactions, add_creations, add_clients]
            .map(source);
    whole.into_iter().chain((0..longest).step_by(PIECE).map(piece)).collect()
}

fn piece_of<T>(list: &[T], start: usize) -> &[T] {
    let rest = list.get(start..).unwrap_or_default();
    &rest[..rest.len().min(PIECE)]
}

fn add_broker(page: &mut Exposition, owner: &Owner, broker: &Snapshot) {
    let values = [
        (&series::BROKER_PERMISSION, u64::try_from(broker.permission).unwrap_or(0)),
        (&series::TOPIC_NUMBER, broker.topics as u64),
        (&series::CONSUMER_GROUP_NUMBER, broker.groups as u64),
        (&series::HELD_PULLS, broker.held_pulls as u64),
        (&series::FLUSH_WAITERS, broker.flush_waiters as u64),
        (&series::PUTS_FAILED, broker.puts_failed),
        (&series::PULLS_MISSED, broker.pulls_missed),
    ];
    for (family, value) in values {
        page.add(family, Some(owner), &[], count(value));
    }
}

fn add_replication(page: &mut Exposition, owner: &Owner, broker: &Snapshot) {
    if let Some(following) = broker.following {
        page.add(&series::FOLLOWING, Some(owner), &[], count(u64::from(following)));
        page.add(&series::ACTING, Some(owner), &[], count(u64::from(broker.acting)));
    } else {
        page.add(&series::REPLICAS_EXPECTED, Some(owner), &[], count(broker.replicas_expected as u64));
        page.add(&series::REPLICAS_IN_SYNC, Some(owner), &[], count(broker.replicas_in_sync as u64));
    }
    for (replica, lag) in &broker.replica_lags {
        page.add(&series::REPLICA_LAG_BYTES, Some(owner), &[replica], signed(*lag));
    }
}

fn add_store(page: &mut Exposition, owner: &Owner, broker: &Snapshot) {
    let store = &broker.store;
    let values = [
        (&series::STORAGE_SIZE, store.log_bytes),
        (&series::STORAGE_FLUSH_BEHIND, store.flush_behind_bytes),
        (&series::STORAGE_DISPATCH_BEHIND, store.dispatch_behind_bytes),
    ];
    for (family, value) in values {
        page.add(family, Some(owner), &LOCAL_DISK, signed(value));
    }
    if let Some(earliest) = store.earliest_store_time {
        let age = broker.taken.since(earliest).max(0);
        page.add(&series::STORAGE_MESSAGE_RESERVE_TIME, Some(owner), &LOCAL_DISK, signed(age));
    }
    page.add(&series::DISK_USED, Some(owner), &[], store.disk_used_ratio);
    page.add(&series::QUEUES_DISK_USED, Some(owner), &[], store.queues_disk_used_ratio);
}

fn add_timers(page: &mut Exposition, owner: &Owner, broker: &Snapshot) {
    let Some(wheel) = &broker.timers else { return };
    let values = [
        (&series::TIMER_ENQUEUE_LAG, wheel.enqueue_lag),
        (&series::TIMER_ENQUEUE_LATENCY, wheel.enqueue_lag_millis),
        (&series::TIMER_DEQUEUE_LAG, wheel.all.waiting.max(0)),
        (&series::TIMER_DEQUEUE_LATENCY, wheel.dequeue_lag_millis),
    ];
    for (family, value) in values {
        page.add(family, Some(owner), &LOCAL_DISK, signed(value));
    }
    let [kind, medium] = LOCAL_DISK;
    for (bound, timers) in BOUNDS_SECONDS.iter().zip(wheel.due_within) {
        page.add(&series::TIMER_MESSAGE_SNAPSHOT, Some(owner), &[kind, medium, &bound.to_string()], signed(timers));
    }
    for (topic, timers) in &broker.timers_by_topic {
        let labels = [kind, medium, topic];
        page.add(&series::TIMING_MESSAGES, Some(owner), &labels, signed(timers.waiting));
        page.add(&series::TIMER_ENQUEUED, Some(owner), &labels, count(timers.enqueued));
        page.add(&series::TIMER_DEQUEUED, Some(owner), &labels, count(timers.dequeued));
        let buckets = Buckets { bounds: &DELAY_BOUNDS_SECONDS, counts: &timers.delays, sum: count(timers.delays_sum) };
        page.histogram(&series::DELAY_MESSAGE_LATENCY, Some(owner), &labels, buckets);
    }
}

fn add_incoming(page: &mut Exposition, owner: &Owner, topics: &[TopicCounts]) {
    if !page.wants(&[&series::MESSAGES_IN, &series::THROUGHPUT_IN, &series::MESSAGE_SIZE]) {
        return;
    }
    for topic in topics {
        let labels = [&*topic.topic, topic.kind.as_str(), word(topic.is_system)];
        page.add(&series::MESSAGES_IN, Some(owner), &labels, count(topic.messages));
        page.add(&series::THROUGHPUT_IN, Some(owner), &labels, count(topic.bytes));
        let sizes = &topic.sizes;
        // Seven buckets for each of thousands of topics nobody uses would be most of the page.
        if topic.messages > 0 {
            let buckets = Buckets { bounds: &SIZE_BOUNDS, counts: &sizes.buckets, sum: count(sizes.sum) };
            page.histogram(&series::MESSAGE_SIZE, Some(owner), &labels, buckets);
        }
    }
}

fn add_outgoing(page: &mut Exposition, owner: &Owner, pairs: &[GroupCounts]) {
    let families =
        [&series::MESSAGES_OUT, &series::THROUGHPUT_OUT, &series::SENT_BACK_MESSAGES, &series::SEND_TO_DLQ_MESSAGES];
    if !page.wants(&families) {
        return;
    }
    for group in pairs {
        let labels = [&*group.topic, &*group.group, word(group.is_retry), word(group.is_system)];
        page.add(&series::MESSAGES_OUT, Some(owner), &labels, count(group.totals.messages));
        page.add(&series::THROUGHPUT_OUT, Some(owner), &labels, count(group.totals.bytes));
        let by_topic = [&*group.topic, &*group.group, word(group.is_system)];
        page.add(&series::SENT_BACK_MESSAGES, Some(owner), &by_topic, count(group.totals.sent_back));
        let by_group = [&*group.group, &*group.topic, word(group.is_system)];
        page.add(&series::SEND_TO_DLQ_MESSAGES, Some(owner), &by_group, count(group.totals.dead));
    }
}

fn add_transactions(page: &mut Exposition, owner: &Owner, broker: &Snapshot) {
    for (topic, counts) in &broker.transactions {
        let labels = [topic.as_deref().unwrap_or(OTHERS)];
        page.add(&series::HALF_MESSAGES, Some(owner), &labels, count(counts.open));
        page.add(&series::COMMIT_MESSAGES, Some(owner), &labels, count(counts.commits.iter().sum()));
        page.add(&series::ROLLBACK_MESSAGES, Some(owner), &labels, count(counts.rollbacks));
        page.add(&series::TRANSACTIONS_GIVEN_UP, Some(owner), &labels, count(counts.given_up));
        let buckets =
            Buckets { bounds: &FINISH_MILLIS_BOUNDS, counts: &counts.commits, sum: count(counts.finish_millis) };
        page.histogram(&series::FINISH_MESSAGE_LATENCY, Some(owner), &labels, buckets);
    }
}

fn add_creations(page: &mut Exposition, owner: &Owner, broker: &Snapshot) {
    for (creation, succeeded, times) in &broker.creations {
        let status = if *succeeded { "success" } else { "failure" };
        let sum = count(times.sum_millis);
        let buckets = Buckets { bounds: &CREATION_MILLIS_BOUNDS, counts: &times.buckets, sum };
        match creation {
            Creation::Topic { is_system } => {
                page.histogram(&series::TOPIC_CREATE_TIME, Some(owner), &[status, word(*is_system)], buckets);
            }
            Creation::Group => {
                page.histogram(&series::CONSUMER_GROUP_CREATE_TIME, Some(owner), &[status], buckets);
            }
        }
    }
}

fn add_clients(page: &mut Exposition, owner: &Owner, broker: &Snapshot) {
    if !page.wants(&[&series::PRODUCER_CONNECTIONS, &series::CONSUMER_CONNECTIONS]) {
        return;
    }
    // Versions that this broker does not know have one name.
    let mut producing: BTreeMap<_, usize> = BTreeMap::new();
    for producers in &broker.producers {
        *producing.entry(client(producers.language, producers.version)).or_default() += producers.connections;
    }
    for ((language, version), connections) in producing {
        page.add(
            &series::PRODUCER_CONNECTIONS,
            Some(owner),
            &[&language, &version, PROTOCOL],
            count(connections as u64),
        );
    }
    let mut consuming: BTreeMap<_, usize> = BTreeMap::new();
    for consumers in &broker.consumers {
        let client = client(consumers.language, consumers.version);
        let mode = match consumers.consume_type {
            ConsumeType::ConsumeActively => "pull",
            ConsumeType::ConsumePassively => "push",
            ConsumeType::ConsumePop => "pop",
        };
        let is_shown = consuming.len() < PAIRS_SHOWN_MAX;
        let (group, is_system) = if is_shown { (&*consumers.group, consumers.is_system) } else { (OTHERS, false) };
        *consuming.entry((group, client, mode, is_system)).or_default() += consumers.connections;
    }
    for ((group, (language, version), mode, is_system), connections) in consuming {
        let labels = [group, &language, &version, mode, word(is_system), PROTOCOL];
        page.add(&series::CONSUMER_CONNECTIONS, Some(owner), &labels, count(connections as u64));
    }
}

fn add_pops(page: &mut Exposition, owner: &Owner, broker: &Snapshot) {
    let Some(pops) = broker.pops else { return };
    page.add(&series::POP_OFFSETS, Some(owner), &[], count(pops.uncommitted as u64));
    page.add(&series::POP_CHECKPOINTS, Some(owner), &[], count(pops.checkpoints as u64));
    page.add(&series::POP_REVIVE_LAG, Some(owner), &["0"], count(pops.overdue as u64));
    page.add(&series::POP_REVIVE_LATENCY, Some(owner), &["0"], count(pops.overdue_millis));
}

fn add_popped(page: &mut Exposition, owner: &Owner, pairs: &[GroupCounts]) {
    if !page.wants(&[&series::POP_REVIVE_IN, &series::POP_REVIVE_OUT, &series::POP_REVIVE_RETRY]) {
        return;
    }
    for GroupCounts { group, topic, totals, .. } in pairs {
        if totals.checkpoints + totals.acks + totals.revived > 0 {
            for (kind, total) in [("CK", totals.checkpoints), ("ACK", totals.acks)] {
                page.add(&series::POP_REVIVE_IN, Some(owner), &[group, topic, kind, "PUT_OK"], count(total));
                page.add(&series::POP_REVIVE_OUT, Some(owner), &[group, topic, "0", kind], count(total));
            }
            page.add(&series::POP_REVIVE_RETRY, Some(owner), &[group, topic, "PUT_OK"], count(totals.revived));
        }
    }
}

fn add_lags(page: &mut Exposition, owner: &Owner, lags: &[GroupLag]) {
    type Value = fn(&GroupLag) -> Option<i64>;
    let families: [(&'static Family, Value); 5] = [
        (&series::CONSUMER_LAG_MESSAGES, |lag| Some(lag.lag_messages)),
        (&series::CONSUMER_INFLIGHT_MESSAGES, |lag| Some(lag.inflight_messages)),
        (&series::CONSUMER_READY_MESSAGES, |lag| Some(lag.ready_messages)),
        (&series::CONSUMER_LAG_LATENCY, |lag| lag.lag_millis),
        (&series::CONSUMER_QUEUEING_LATENCY, |lag| lag.queueing_millis),
    ];
    let Some((family, value)) = families.into_iter().find(|(family, _)| page.wants(&[family])) else { return };
    for lag in lags {
        if let Some(value) = value(lag) {
            let labels = [&*lag.group, &*lag.topic, word(lag.is_retry), word(lag.is_system)];
            page.add(family, Some(owner), &labels, signed(value));
        }
    }
}

/// Labels `language` and `version`, in lower case as Java writes them.
fn client(language: u8, version: i32) -> (String, String) {
    (language::name(language).to_lowercase(), version::name(version).to_lowercase())
}

fn word(holds: bool) -> &'static str {
    if holds { "true" } else { "false" }
}

#[expect(clippy::cast_precision_loss, reason = "samples are floating point")]
fn signed(value: i64) -> f64 {
    value as f64
}
