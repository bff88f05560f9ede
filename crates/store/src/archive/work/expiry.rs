//! Decides which objects may be deleted. This module does no I/O.
//!
//! An object goes if all of these hold:
//!
//! 1. Its commit log file has left the log. Until then, a failover can undo a floor.
//! 2. All of its messages have been hidden for `delete_after`, or they are hidden and the directory's disk needs the space.
//! 3. No other replica of this installation has recently acted as master.
//! 4. It is this installation's, or all other installations have been silent for a week. Any of them may need it, not only
//!    the one that wrote it.
//!
//! After a recovery, a drill inherits the same objects as the recovered site, and their writer is silent for good. That
//! is why the silence of the writer is not enough.

use std::collections::BTreeSet;

use mqcontainer_protocol::ids::PhysicalOffset;

use crate::archive::catalog::Catalog;
use crate::archive::format::manifest::Manifest;
use crate::archive::format::names::{ArchiveId, Part, UploadName};
use crate::archive::format::state::SavedFloors;
use crate::archive::format::waits::INHERITANCE_SILENCE_MILLIS;

/// The number of deletions after which a step ends, so that an upload need not wait for a large purge.
const DELETIONS_PER_STEP: usize = 256;

/// Everything that the decision depends on.
pub(super) struct Facts<'a> {
    pub(super) log_start: PhysicalOffset,
    /// The current floors.
    pub(super) hidden: &'a SavedFloors,
    /// The floors that have been in force for `delete_after`.
    pub(super) matured: &'a SavedFloors,
    /// By how much the disk of an archive directory exceeds `diskMaxUsedSpaceRatio`.
    pub(super) excess_bytes: u64,
    /// `None` for a directory, which has no other users.
    pub(super) owners: Option<Owners>,
    /// The objects that are already gone.
    pub(super) deleted: &'a BTreeSet<(UploadName, Part)>,
}

/// Who else uses the broker's directory in the bucket.
pub(super) struct Owners {
    /// The ids of this installation.
    pub(super) own_ids: BTreeSet<ArchiveId>,
    pub(super) may_be_replaced: bool,
    pub(super) strangers_silent_millis: i64,
}

#[derive(Default)]
pub(super) struct Deletions<'a> {
    /// Oldest first.
    pub(super) uploads: Vec<Expired<'a>>,
    /// Whether the limit of one step has ended the list.
    pub(super) has_more: bool,
}

pub(super) struct Expired<'a> {
    pub(super) manifest: &'a Manifest,
    pub(super) parts: Vec<Part>,
    /// Whether nothing of the upload remains.
    pub(super) is_whole: bool,
}

impl Owners {
    fn permit_deletion_of(&self, upload: UploadName) -> bool {
        !self.may_be_replaced
            && (self.own_ids.contains(&upload.archive) || self.strangers_silent_millis >= INHERITANCE_SILENCE_MILLIS)
    }
}

/// Returns an upload's objects that have a message above these floors.
pub(super) fn live_parts(manifest: &Manifest, floors: &SavedFloors) -> Vec<Part> {
    manifest.live_parts(|topic| PhysicalOffset(floors.get(topic).copied().unwrap_or(0)))
}

pub(super) fn decide<'a>(catalog: &'a Catalog, facts: &Facts<'_>) -> Deletions<'a> {
    let highest_floor = facts.hidden.values().max().copied().unwrap_or(0);
    let uploads = catalog.uploads.values();
    let candidates = uploads.take_while(|it| it.end <= facts.log_start && it.name.base < highest_floor);
    let mut deletions = Deletions::default();
    let mut excess_bytes = facts.excess_bytes;
    let mut count = 0;
    for manifest in candidates {
        if facts.owners.as_ref().is_some_and(|owners| !owners.permit_deletion_of(manifest.name)) {
            continue;
        }
        let live = live_parts(manifest, if excess_bytes > 0 { facts.hidden } else { facts.matured });
        let mut parts = manifest.parts();
        parts.retain(|part| live.binary_search(part).is_err() && !facts.deleted.contains(&(manifest.name, *part)));
        if parts.is_empty() && !live.is_empty() {
            continue;
        }
        let sizes = parts.iter().filter_map(|part| manifest.summary_of(*part)).map(|summary| u64::from(summary.len));
        excess_bytes = excess_bytes.saturating_sub(sizes.sum());
        count += parts.len() + 1;
        deletions.uploads.push(Expired { manifest, parts, is_whole: live.is_empty() });
        if count >= DELETIONS_PER_STEP {
            deletions.has_more = true;
            break;
        }
    }
    deletions
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::archive::format::manifest::{Anchor, ArchivedTopic, ObjectSummary, Run};

    const OWN: ArchiveId = ArchiveId(1);
    const INHERITED: ArchiveId = ArchiveId(2);
    const WEEK: i64 = INHERITANCE_SILENCE_MILLIS;

    /// Returns an upload of the file from `base` to `base + 100`. Object 0 has the topic `a`, and object 1 has `b`.
    /// Each object and the locator have 10 bytes.
    fn upload(base: i64, archive: ArchiveId) -> (UploadName, Arc<Manifest>) {
        let name = UploadName { base, archive, writer: 0, random: 0 };
        let run = |number| Run {
            topic: number,
            object: number,
            first_offset: base,
            count: 2,
            first_position: PhysicalOffset(base),
            last_position: PhysicalOffset(base + 50),
            ..Run::default()
        };
        let summary = ObjectSummary { len: 10, checksum: 0 };
        let manifest = Manifest {
            name,
            end: PhysicalOffset(base + 100),
            anchor: Anchor::default(),
            topics: ["a", "b"].map(|name| ArchivedTopic { name: name.into(), retention_millis: 0 }).into(),
            objects: vec![summary; 2],
            locator: summary,
            locator_keys: Vec::new(),
            runs: vec![run(0), run(1)],
        };
        (name, Arc::new(manifest))
    }

    struct Case {
        log_start: i64,
        hidden: [i64; 2],
        matured: [i64; 2],
        excess_bytes: u64,
        owners: Option<Owners>,
    }

    /// Everything has been hidden for long enough.
    const ALL: Case = Case { log_start: 300, hidden: [300; 2], matured: [300; 2], excess_bytes: 0, owners: None };

    fn owners(may_be_replaced: bool, strangers_silent_millis: i64) -> Option<Owners> {
        Some(Owners { own_ids: [OWN].into(), may_be_replaced, strangers_silent_millis })
    }

    #[test]
    fn an_object_goes_only_if_every_condition_holds() {
        let catalog = Catalog::new([upload(0, INHERITED), upload(100, OWN), upload(200, OWN)].into());
        let floors = |[a, b]: [i64; 2]| SavedFloors::from([("a".to_owned(), a), ("b".to_owned(), b)]);
        for (case, expected) in [
            (ALL, "0:all 100:all 200:all"),
            (Case { log_start: 200, ..ALL }, "0:all 100:all"),
            (Case { matured: [0, 0], ..ALL }, ""),
            (Case { matured: [150, 151], ..ALL }, "0:all 100:[Data(1)]"),
            (Case { hidden: [300, 0], matured: [300, 0], log_start: 100, ..ALL }, "0:[Data(0)]"),
            (Case { matured: [0, 0], excess_bytes: 30, ..ALL }, "0:all"),
            (Case { matured: [0, 0], excess_bytes: 31, ..ALL }, "0:all 100:all"),
            (Case { hidden: [100, 100], matured: [0, 0], excess_bytes: 999, ..ALL }, "0:all"),
            (Case { owners: owners(false, WEEK - 1), ..ALL }, "100:all 200:all"),
            (Case { owners: owners(false, WEEK), ..ALL }, "0:all 100:all 200:all"),
            (Case { owners: owners(false, WEEK), matured: [0, 0], ..ALL }, ""),
            (Case { owners: owners(true, WEEK), ..ALL }, ""),
        ] {
            let facts = Facts {
                log_start: PhysicalOffset(case.log_start),
                hidden: &floors(case.hidden),
                matured: &floors(case.matured),
                excess_bytes: case.excess_bytes,
                owners: case.owners,
                deleted: &BTreeSet::new(),
            };
            let describe = |Expired { manifest, parts, is_whole }: &Expired<'_>| {
                assert_eq!(*is_whole, *parts == manifest.parts());
                format!("{}:{}", manifest.name.base, if *is_whole { "all".to_owned() } else { format!("{parts:?}") })
            };
            assert_eq!(decide(&catalog, &facts).uploads.iter().map(describe).collect::<Vec<_>>().join(" "), expected);
        }
    }
}
