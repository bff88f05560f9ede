//! A broker's figures for those who watch it: asked of its owner task piece by piece, and kept until there are newer ones, so that a broker
//! that is held up holds up nobody who asks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, watch};

use crate::env::mailbox::oneshot;
use crate::env::{Env, TaskKind};
use crate::protocol::ids::Millis;
use crate::store::{Patience, View};

use super::lag::{Consumed, GroupLag, Lags, Places, place_of};
use super::snapshot::{Cursor, PAIRS_SHOWN_MAX, Piece, Snapshot};
use crate::broker::offsets::TopicGroup;
use crate::broker::runtime::handle::{Control, Handle};
use crate::broker::runtime::readers::Readers;

/// Who asks waits no longer than this for new figures: a Prometheus may wait for one second, for all brokers together.
const PATIENCE: Duration = Duration::from_millis(750);

/// They wait so many times as long for the first: one with thousands of topics on a busy machine needs it, and there are no others to show.
const FIRST_TRIES: usize = 8;

/// A broker that has done nothing for so long is held up by its disk: an idle one looks around once a second.
const HELD_UP_AFTER: Duration = Duration::from_millis(1_500);

/// Pairs of topic and group whose ages are read from the disk in one job of the I/O pool.
const COLD_MAX: usize = 16;

/// What was seen last.
#[derive(Default)]
pub(crate) struct Survey {
    /// Who holds this asks the broker.
    places: Arc<Mutex<Places>>,
    latest: watch::Sender<Latest>,
}

#[derive(Clone, Default)]
struct Latest {
    figures: Option<Arc<Snapshot>>,
    /// How often the broker was asked, with or without an answer.
    asked: u64,
}

/// How a look at a broker begins.
pub(crate) struct Begun {
    pub(crate) snapshot: Snapshot,
    pub(crate) cursor: Cursor,
    /// Pairs of topic and group with offsets.
    pub(crate) pairs: usize,
    pub(crate) readers: Readers,
}

impl Handle {
    /// The broker's figures now; `None` when it has ended.
    pub async fn snapshot(&self) -> Option<Arc<Snapshot>> {
        self.survey(Arc::clone(&self.survey.places).lock_owned().await).await
    }

    /// The broker's figures now, or if it takes too long to give them those it gave last.
    pub async fn figures(&self, env: &Env) -> Option<Arc<Snapshot>> {
        let mut latest = self.survey.latest.subscribe();
        let asked = latest.borrow().asked;
        if let Ok(places) = Arc::clone(&self.survey.places).try_lock_owned() {
            let (handle, owner) = (self.clone(), self.identity().to_string().into());
            drop(env.tasks.spawn(TaskKind::Http, &owner, async move { handle.survey(places).await }));
        }
        for _ in 0..FIRST_TRIES {
            let is_first = latest.borrow().figures.is_none();
            if self.stages().silent(env.clock.monotonic()) >= HELD_UP_AFTER {
                break;
            }
            let asked = tokio::time::timeout(PATIENCE, latest.wait_for(|latest| latest.asked > asked)).await;
            if asked.is_ok() || !is_first {
                break;
            }
        }
        latest.borrow().figures.clone()
    }

    /// Asks the broker for everything.
    async fn survey(&self, mut places: tokio::sync::OwnedMutexGuard<Places>) -> Option<Arc<Snapshot>> {
        let figures = self.look(&mut places).await;
        self.survey.latest.send_modify(|latest| {
            // Whoever sees the new count must be able to ask again.
            drop(places);
            latest.asked += 1;
            latest.figures.clone_from(&figures);
        });
        figures
    }

    async fn look(&self, places: &mut Places) -> Option<Arc<Snapshot>> {
        let (answer, begun) = oneshot::channel();
        self.control(Control::Snapshot(answer)).await?;
        let Begun { snapshot, cursor, pairs, readers } = begun.await.ok()?;
        let now = snapshot.taken;
        let (mut seen, mut next) = (Seen::new(snapshot, pairs, places), Some(cursor));
        while let Some(cursor) = next {
            let (answer, looked) = oneshot::channel();
            self.control(Control::Look(cursor, answer)).await?;
            let (piece, rest) = looked.await.ok()?;
            next = rest;
            seen.add(piece, readers.view(), Patience::CachedOnly);
        }
        let (mut snapshot, cold) = seen.finish();
        let is_oldest_cold = snapshot.store.earliest_store_time.is_none() && snapshot.store.log_bytes > 0;
        if !cold.is_empty() || is_oldest_cold {
            // They are read from the disk, which may take its time.
            self.survey.latest.send_modify(|latest| latest.figures = Some(Arc::new(snapshot.clone())));
            read_ages(&mut snapshot.lags, cold, now, &readers).await;
        }
        if is_oldest_cold {
            let read = readers.read_cold(|view| view.earliest_store_time(Patience::MayBlock)).await;
            snapshot.store.earliest_store_time = read.ok().flatten();
        }
        Some(Arc::new(snapshot))
    }
}

/// The pieces of a look, put together beside the broker's owner task.
pub(crate) struct Seen<'a> {
    snapshot: Snapshot,
    lags: Lags<'a>,
    /// Whether every pair of topic and group may have series of its own.
    has_room: bool,
    /// Lite topics are too many for series of their own: their sums, by parent and group.
    lite: BTreeMap<TopicGroup, GroupLag>,
    cold: Vec<Consumed>,
}

impl<'a> Seen<'a> {
    pub(crate) fn new(snapshot: Snapshot, pairs: usize, places: &'a mut Places) -> Seen<'a> {
        let has_room = pairs <= PAIRS_SHOWN_MAX;
        Seen { snapshot, lags: Lags::new(places), has_room, lite: BTreeMap::new(), cold: Vec::new() }
    }

    pub(crate) fn add(&mut self, piece: Piece, view: &View, patience: Patience) {
        let Piece { incoming, outgoing, consumers, consumed } = piece;
        self.snapshot.incoming.extend(incoming);
        self.snapshot.outgoing.extend(outgoing);
        self.snapshot.consumers.extend(consumers);
        for consumed in consumed {
            let (lag, is_cold) = consumed.lag(view, self.snapshot.taken, patience);
            if consumed.is_lite {
                let pair = TopicGroup { topic: Arc::clone(&lag.topic), group: Arc::clone(&lag.group) };
                match self.lite.get_mut(&pair) {
                    Some(sum) => sum.merge(&lag),
                    None => drop(self.lite.insert(pair, lag)),
                }
            } else {
                self.lags.add(lag, self.has_room);
            }
            self.cold.extend(is_cold.then_some(consumed));
        }
    }

    /// Everything, and whose ages are on the disk only.
    pub(crate) fn finish(mut self) -> (Snapshot, Vec<Consumed>) {
        self.snapshot.incoming.sort_by(|one, other| (&one.topic, one.kind).cmp(&(&other.topic, other.kind)));
        self.lite.into_values().for_each(|sum| self.lags.add(sum, true));
        self.snapshot.lags = self.lags.finish();
        (self.snapshot, self.cold)
    }
}

/// Adds the ages of messages that were not in memory.
async fn read_ages(lags: &mut [GroupLag], mut cold: Vec<Consumed>, now: Millis, readers: &Readers) {
    while !cold.is_empty() {
        let some = cold.split_off(cold.len().saturating_sub(COLD_MAX));
        let read = readers.read_cold(move |view| {
            let ages = some.iter().map(|consumed| consumed.lag(view, now, Patience::MayBlock).0);
            Ok(ages.collect::<Vec<_>>())
        });
        // The pool is full, or the broker stops: they are read the next time.
        let Ok(read) = read.await else { return };
        for read in read {
            if let Some(lag) = place_of(lags, &read) {
                lag.lag_millis = lag.lag_millis.max(read.lag_millis);
                lag.queueing_millis = lag.queueing_millis.max(read.queueing_millis);
            }
        }
    }
}
