//! A cache of how many messages of a run its topic's floor hides.

use std::collections::BTreeMap;
use std::sync::Arc;

use mqcontainer_protocol::ids::{PhysicalOffset, QueueId};
use parking_lot::Mutex;

use super::catalog::{Catalog, RunRef};
use super::format::names::UploadName;

/// For each queue in which a floor divides a run, how many of the run's messages it hides. Finding that out needs the
/// backend, but a queue's min offset must be known without it.
#[derive(Default)]
pub(super) struct HiddenCounts(Mutex<BTreeMap<(Arc<str>, QueueId), HiddenCount>>);

#[derive(Clone, Copy)]
struct HiddenCount {
    upload: UploadName,
    run: usize,
    floor: PhysicalOffset,
    count: u32,
}

impl HiddenCounts {
    /// Returns how many messages of the run `floor` is known to hide.
    pub(super) fn known(&self, run: &RunRef, floor: PhysicalOffset) -> u32 {
        self.get(run).filter(|hidden| hidden.floor <= floor).map_or(0, |hidden| hidden.count)
    }

    /// Returns how many messages of the run `floor` hides, if they were counted for this very floor.
    pub(super) fn exact(&self, run: &RunRef, floor: PhysicalOffset) -> Option<u32> {
        self.get(run).filter(|hidden| hidden.floor == floor).map(|hidden| hidden.count)
    }

    pub(super) fn insert(&self, run: &RunRef, floor: PhysicalOffset, count: u32) {
        self.0.lock().insert(key_of(run), HiddenCount { upload: run.manifest.name, run: run.number, floor, count });
    }

    pub(super) fn retain_topics_of(&self, catalog: &Catalog) {
        self.0.lock().retain(|(topic, _), _| catalog.topics.contains_key(topic));
    }

    fn get(&self, run: &RunRef) -> Option<HiddenCount> {
        let hidden = self.0.lock().get(&key_of(run)).copied();
        hidden.filter(|hidden| hidden.upload == run.manifest.name && hidden.run == run.number)
    }
}

fn key_of(run: &RunRef) -> (Arc<str>, QueueId) {
    (Arc::clone(run.manifest.topic_of(run)), run.queue)
}
