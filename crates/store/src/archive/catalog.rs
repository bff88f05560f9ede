//! The catalog: the uploads that belong to this store's log, and their runs by queue. This module does no I/O.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use mqcontainer_protocol::ids::{PhysicalOffset, QueueId};

use super::format::manifest::{Manifest, Run};
use super::format::names::UploadName;

/// The number of runs, at about 100 bytes each, at which archiving stops. A commit log file adds at least one run for
/// each archived queue that has a message in it.
pub(super) const CATALOG_RUNS_MAX: usize = 8 << 20;

/// One run, with its upload.
#[derive(Clone)]
pub(super) struct RunRef {
    pub(super) manifest: Arc<Manifest>,
    pub(super) number: usize,
}

impl std::ops::Deref for RunRef {
    type Target = Run;

    fn deref(&self) -> &Run {
        &self.manifest.runs[self.number]
    }
}

/// The runs of one queue. Both their offsets and their positions increase, though neighbors may overlap or leave a gap.
pub(super) type Chain = Arc<[RunRef]>;

/// Never changes, so that readers need no lock while they use it.
#[derive(Default)]
pub(super) struct Catalog {
    pub(super) uploads: BTreeMap<UploadName, Arc<Manifest>>,
    pub(super) topics: BTreeMap<Arc<str>, BTreeMap<QueueId, Chain>>,
    /// For each topic, the positions of all its messages, including those of a predecessor with the same name.
    pub(super) spans: BTreeMap<Arc<str>, Range<PhysicalOffset>>,
    pub(super) run_count: usize,
}

impl Catalog {
    pub(super) fn new(uploads: BTreeMap<UploadName, Arc<Manifest>>) -> Catalog {
        let mut runs: BTreeMap<Arc<str>, BTreeMap<QueueId, Vec<RunRef>>> = BTreeMap::new();
        for manifest in uploads.values() {
            let mut number = 0;
            for of_topic in manifest.runs.chunk_by(|a, b| a.topic == b.topic) {
                let queues = runs.entry(Arc::clone(manifest.topic_of(&of_topic[0]))).or_default();
                for run in of_topic {
                    queues.entry(run.queue).or_default().push(RunRef { manifest: Arc::clone(manifest), number });
                    number += 1;
                }
            }
        }
        let span = |queues: &BTreeMap<_, Vec<RunRef>>| {
            let first = queues.values().flatten().map(|run| run.first_position).min();
            let last = queues.values().flatten().map(|run| run.last_position).max();
            first.unwrap_or_default()..last.unwrap_or_default() + 1
        };
        let chains = |queues: BTreeMap<_, _>| queues.into_iter().map(|(queue, runs)| (queue, chain(runs))).collect();
        Catalog {
            spans: runs.iter().map(|(topic, queues)| (Arc::clone(topic), span(queues))).collect(),
            topics: runs.into_iter().map(|(topic, queues)| (topic, chains(queues))).collect(),
            run_count: uploads.values().map(|manifest| manifest.runs.len()).sum(),
            uploads,
        }
    }

    /// Returns the size of the objects that the manifests list, including any that have been deleted.
    pub(super) fn listed_bytes(&self) -> u64 {
        let bytes = |manifest: &Arc<Manifest>| -> u64 {
            let summaries = manifest.parts().into_iter().filter_map(|part| manifest.summary_of(part));
            summaries.map(|summary| u64::from(summary.len)).sum()
        };
        self.uploads.values().map(bytes).sum()
    }

    /// Returns the uploads of the commit log file that starts at `base`.
    pub(super) fn uploads_of(&self, base: i64) -> impl Iterator<Item = &Arc<Manifest>> {
        self.uploads_from(base).take_while(move |manifest| manifest.name.base == base)
    }

    /// Returns the uploads of the commit log files from `base` on.
    pub(super) fn uploads_from(&self, base: i64) -> impl Iterator<Item = &Arc<Manifest>> {
        self.uploads.range(UploadName::first_of(base)..).map(|(_, manifest)| manifest)
    }

    /// Returns the uploads of the commit log file that had `position`, which may have had another size than today's.
    pub(super) fn uploads_at(&self, position: PhysicalOffset) -> impl Iterator<Item = &Arc<Manifest>> {
        let earlier = self.uploads.range(..UploadName::first_of(position.0.saturating_add(1)));
        earlier.rev().map(|(_, manifest)| manifest).take_while(move |manifest| position < manifest.end)
    }
}

/// Orders the runs of a queue. Two masters can upload the same messages, and a queue starts again at offset 0 when its
/// topic is deleted and created again.
fn chain(mut runs: Vec<RunRef>) -> Chain {
    runs.sort_by_key(|run| (run.first_position, std::cmp::Reverse(run.count)));
    let mut chain: Vec<RunRef> = Vec::with_capacity(runs.len());
    for run in runs {
        match chain.last() {
            Some(last) if run.last_position <= last.last_position => continue,
            Some(last) if run.first_position > last.last_position && run.first_offset < last.offsets().end => {
                chain.clear();
            }
            _ => {}
        }
        chain.push(run);
    }
    chain.into()
}
