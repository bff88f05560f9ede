//! What a store's archive reaches over the network: the bucket and the other replicas.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use mqcontainer_env::{ObjectEntry, ObjectPage, ObjectStore};
use mqcontainer_store::{ArchivePeer, ArchivePeers, PeerRequest, ReadMode, View};

use super::coverage::Coverage;
use crate::support::rng::SeededRng;

/// Small enough that an audit takes several steps.
const PAGE_ENTRIES: usize = 3;

pub struct Network {
    state: Mutex<State>,
    /// Lets the rest of the simulation run while a request is under way.
    wait: Box<dyn Fn() + Send + Sync>,
    coverage: Coverage,
}

pub struct State {
    rng: SeededRng,
    pub objects: BTreeMap<String, Object>,
    /// Changes whose requests have failed and that will still take effect.
    late_changes: Vec<Change>,
    /// Outcomes for the next changes of the objects whose names start with the key.
    pub scripted_outcomes: BTreeMap<&'static str, Outcome>,
    /// The next change of an object whose name ends with this fails.
    pub failing_put_suffix: Option<&'static str>,
    /// The next request to another replica that contains this text fails.
    pub failing_peer_request: Option<&'static str>,
    /// Whether replicas respond like a release without an archive.
    pub has_older_peers: bool,
    pub failure_percent: u64,
    pub is_bucket_down: bool,
    /// The number of puts and deletes that were requested, apart from those of signs of life.
    pub change_count: u64,
    /// The names of the objects that were written, in order.
    pub written: Vec<String>,
    /// The requested deletions of data objects that have a manifest, until the world has checked them.
    pub deletions: Vec<Deletion>,
    /// The view of each running member.
    pub views: BTreeMap<usize, View>,
    pub leader: Option<usize>,
}

#[derive(Clone)]
pub struct Object {
    pub content: Bytes,
    /// The id of the writer's disk.
    pub writer: u64,
    /// Whether a late request has written the object, or an operator has restored it.
    pub has_arrived_late: bool,
    /// Lasts until the object is replaced or the faults end.
    pub damage: Option<Damage>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    Missing,
    FlippedBit { at: usize },
}

pub struct Deletion {
    pub name: String,
    pub content: Bytes,
    /// The id of the deleter's disk.
    pub deleter: u64,
}

/// A put, or without an object a delete.
struct Change {
    name: String,
    object: Option<Object>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Succeeds,
    FailsBeforeEffect,
    FailsAfterEffect,
    TakesEffectLate,
}

impl Network {
    pub fn new(seed: u64, coverage: Coverage, wait: impl Fn() + Send + Sync + 'static) -> Network {
        let state = State {
            rng: SeededRng::new(seed),
            objects: BTreeMap::new(),
            late_changes: Vec::new(),
            scripted_outcomes: BTreeMap::new(),
            failing_put_suffix: None,
            failing_peer_request: None,
            has_older_peers: false,
            failure_percent: 0,
            is_bucket_down: false,
            change_count: 0,
            written: Vec::new(),
            deletions: Vec::new(),
            views: BTreeMap::new(),
            leader: None,
        };
        Network { state: Mutex::new(state), wait: Box::new(wait), coverage }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub fn forget_views(&self) {
        self.state.lock().into_iter().for_each(|mut state| state.views.clear());
    }

    /// Lets each of the late changes take effect with this probability.
    pub fn apply_late_changes(&self, percent: u64) {
        let mut state = self.state();
        for mut change in std::mem::take(&mut state.late_changes) {
            if state.rng.percent(percent) {
                change.object.iter_mut().for_each(|object| object.has_arrived_late = true);
                trace(|| format!("a late change of {} takes effect", change.name));
                state.apply(change, &self.coverage);
                self.coverage.record("requests that took effect late");
            } else {
                state.late_changes.push(change);
            }
        }
    }
}

pub fn trace(line: impl FnOnce() -> String) {
    if crate::runner::is_replay() {
        println!("{}", line());
    }
}

/// Returns the name of the manifest that lists a data object.
pub fn manifest_of(object: &str) -> Option<String> {
    let (upload, _part) = object.strip_prefix("data/")?.rsplit_once('-')?;
    Some(format!("manifests/{}", upload.replace('/', "-")))
}

impl State {
    fn apply(&mut self, change: Change, coverage: &Coverage) {
        if let Some(object) = change.object {
            self.written.push(change.name.clone());
            self.objects.insert(change.name, object);
        } else if self.objects.remove(&change.name).is_some() {
            let is_abandoned = manifest_of(&change.name).is_some_and(|name| !self.objects.contains_key(&name));
            coverage.record_if(is_abandoned, "abandoned objects deleted");
        }
    }

    fn fails(&mut self) -> bool {
        self.rng.percent(self.failure_percent)
    }

    fn outcome_of_change(&mut self, name: &str) -> Outcome {
        let scripted = self.scripted_outcomes.extract_if(.., |prefix, _| name.starts_with(prefix)).next();
        if let Some((_, outcome)) = scripted {
            outcome
        } else if self.is_bucket_down || self.failing_put_suffix.take_if(|suffix| name.ends_with(*suffix)).is_some() {
            Outcome::FailsBeforeEffect
        } else if self.fails() || self.fails() {
            [Outcome::FailsBeforeEffect, Outcome::FailsAfterEffect, Outcome::TakesEffectLate][self.rng.index(3)]
        } else {
            Outcome::Succeeds
        }
    }
}

fn timeout() -> io::Error {
    io::ErrorKind::TimedOut.into()
}

/// The network as one run of one member's process sees it.
#[derive(Clone)]
pub struct Connection {
    network: Arc<Network>,
    member: usize,
    disk_id: u64,
    /// The number of requests that the process still makes before it dies.
    requests_left: Arc<Mutex<u64>>,
}

impl Connection {
    pub fn new(network: &Arc<Network>, member: usize, disk_id: u64) -> Connection {
        Connection { network: Arc::clone(network), member, disk_id, requests_left: Arc::new(Mutex::new(u64::MAX)) }
    }

    pub fn die_after_requests(&self, count: u64) {
        *self.requests_left.lock().unwrap() = count;
    }

    fn request<T>(&self, effect: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let mut requests_left = self.requests_left.lock().unwrap();
        *requests_left = requests_left.checked_sub(1).ok_or(io::ErrorKind::Interrupted)?;
        drop(requests_left);
        (self.network.wait)();
        let result = effect();
        (self.network.wait)();
        result
    }

    fn read_bucket<T>(&self, read: impl FnOnce(&BTreeMap<String, Object>) -> io::Result<T>) -> io::Result<T> {
        self.request(|| {
            let mut state = self.network.state();
            if state.is_bucket_down || state.fails() { Err(timeout()) } else { read(&state.objects) }
        })
    }

    fn change_bucket(&self, name: &str, content: Option<Bytes>) -> io::Result<()> {
        let verb = if content.is_some() { "puts" } else { "deletes" };
        let state_text = content.as_ref().filter(|_| name.starts_with("state/")).cloned();
        let object =
            content.map(|content| Object { content, writer: self.disk_id, has_arrived_late: false, damage: None });
        let change = Change { name: name.to_owned(), object };
        self.request(|| {
            let coverage = &self.network.coverage;
            let mut state = self.network.state();
            state.change_count += u64::from(!name.starts_with("alive/"));
            let has_manifest = manifest_of(name).is_some_and(|manifest| state.objects.contains_key(&manifest));
            if let Some(object) = state.objects.get(name).filter(|_| has_manifest && change.object.is_none()) {
                let deletion =
                    Deletion { name: name.to_owned(), content: object.content.clone(), deleter: self.disk_id };
                state.deletions.push(deletion);
            }
            let outcome = state.outcome_of_change(name);
            trace(|| format!("  n{} {verb} {name}: {outcome:?} {:?}", self.member, state_text.unwrap_or_default()));
            coverage.record_if(outcome == Outcome::FailsBeforeEffect, "requests failed before their effect");
            coverage.record_if(outcome == Outcome::FailsAfterEffect, "requests failed after their effect");
            match outcome {
                Outcome::Succeeds | Outcome::FailsAfterEffect => state.apply(change, coverage),
                Outcome::TakesEffectLate => state.late_changes.push(change),
                Outcome::FailsBeforeEffect => {}
            }
            if outcome == Outcome::Succeeds { Ok(()) } else { Err(timeout()) }
        })
    }

    fn peer(&self, member: usize) -> Arc<dyn ArchivePeer> {
        Arc::new(Peer { connection: self.clone(), member })
    }
}

impl ObjectStore for Connection {
    fn put(&self, name: &str, content: Bytes) -> io::Result<()> {
        self.change_bucket(name, Some(content))
    }

    fn get(&self, name: &str, range: Range<u64>) -> io::Result<Bytes> {
        self.read_bucket(|objects| {
            let object = objects.get(name).filter(|object| object.damage != Some(Damage::Missing));
            let object = object.ok_or(io::ErrorKind::NotFound)?;
            let mut content = object.content.to_vec();
            if let Some(Damage::FlippedBit { at }) = object.damage {
                content[at] ^= 1;
            }
            let bytes = content.get(range.start as usize..range.end as usize).ok_or(io::ErrorKind::UnexpectedEof)?;
            Ok(Bytes::copy_from_slice(bytes))
        })
    }

    fn list(&self, dir: &str) -> io::Result<Vec<ObjectEntry>> {
        let prefix = if dir.is_empty() { String::new() } else { format!("{dir}/") };
        self.read_bucket(|objects| {
            let below = objects.range(prefix.clone()..).take_while(|(name, _)| name.starts_with(&prefix));
            let present = below.filter(|(_, object)| object.damage != Some(Damage::Missing));
            Ok(present.map(|(name, it)| ObjectEntry { name: name.clone(), len: it.content.len() as u64 }).collect())
        })
    }

    fn list_page(&self, dir: &str, after: &str) -> io::Result<ObjectPage> {
        let mut entries = self.list(dir)?;
        entries.retain(|entry| *entry.name > *after);
        let next = entries.get(PAGE_ENTRIES).map(|_| entries[PAGE_ENTRIES - 1].name.clone());
        entries.truncate(PAGE_ENTRIES);
        Ok(ObjectPage { entries, next })
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        self.change_bucket(name, None)
    }
}

impl ArchivePeers for Connection {
    fn upstream(&self) -> Option<Arc<dyn ArchivePeer>> {
        self.network.state().leader.filter(|leader| *leader != self.member).map(|leader| self.peer(leader))
    }

    fn others(&self) -> Vec<Arc<dyn ArchivePeer>> {
        let state = self.network.state();
        state.views.keys().filter(|member| **member != self.member).map(|member| self.peer(*member)).collect()
    }
}

struct Peer {
    connection: Connection,
    member: usize,
}

impl ArchivePeer for Peer {
    fn call(&self, request: &PeerRequest) -> io::Result<Bytes> {
        self.connection.request(|| {
            let mut state = self.connection.network.state();
            if state.has_older_peers {
                return Err(io::ErrorKind::Unsupported.into());
            }
            let is_scripted =
                state.failing_peer_request.take_if(|text| format!("{request:?}").contains(*text)).is_some();
            let view = state.views.get(&self.member).cloned().filter(|_| !is_scripted && !state.fails());
            drop(state);
            trace(|| format!("  n{} asks n{}: {request:?}, {}", self.connection.member, self.member, view.is_some()));
            view.ok_or_else(timeout)?.respond_to_archive_peer(request, ReadMode::Blocking).map_err(io::Error::other)
        })
    }
}
