//! The responses to the requests of another replica (`archive/peer.rs`).

use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use mqcontainer_env::ObjectStore;
use serde::Serialize;

use super::ArchiveReader;
use super::blocks::unavailable;
use crate::archive::format::is_damage;
use crate::archive::format::names::{DATA_DIR, Part, UploadName};
use crate::archive::format::state::SavedFloors;
use crate::archive::peer::{PeerRequest, READ_BYTES_MAX, Request, Summary};
use crate::error::ReadError;
use crate::read_mode::ReadMode;

/// The most names in one response, which then has less than 4 MiB.
const NAMES_MAX: usize = 50_000;

/// The most topics, and the most floors, in one response. Each list adds about 3 MiB at most.
const TOPICS_MAX: usize = 20_000;

impl ArchiveReader<'_> {
    /// Returns the response to another replica's request.
    pub(crate) fn respond_to_peer(&self, request: &PeerRequest, read_mode: ReadMode) -> Result<Bytes, ReadError> {
        if read_mode == ReadMode::CacheOnly {
            return Err(ReadError::WouldBlock);
        }
        let archive = self.archive;
        let catalog = archive.catalog();
        match &request.0 {
            Request::Summary { after, below, ids, wants_topics } => {
                if self.archive.is_used() && archive.is_master.load(Ordering::Acquire) {
                    let mut knowledge = archive.knowledge.lock();
                    let current = knowledge.state.id.filter(|_| !knowledge.is_copy);
                    knowledge.state.add_aliases(ids.iter().copied().filter(|id| Some(*id) != current));
                }
                let mut summary = self.summary(*after, *below);
                if *wants_topics {
                    let knowledge = archive.knowledge.lock();
                    summary.topics = knowledge.archived_topics().into_iter().take(TOPICS_MAX).collect();
                    let floors = knowledge.state.floors.iter().take(TOPICS_MAX);
                    summary.floors = floors.map(|(topic, floor)| (topic.clone(), *floor)).collect();
                }
                to_json(&summary)
            }
            Request::Manifest { upload } => {
                Ok(catalog.uploads.get(upload).map(|manifest| manifest.encode().into()).unwrap_or_default())
            }
            Request::Floors { upload } => {
                let Some(manifest) = catalog.uploads.get(upload) else { return Ok(Bytes::new()) };
                let floor_of = |topic: &str| (topic.to_owned(), self.floor(topic).0);
                to_json(&manifest.topics.iter().map(|topic| floor_of(&topic.name)).collect::<SavedFloors>())
            }
            Request::Read { .. } if !self.may_wait => Err(ReadError::WouldBlock),
            Request::Read { upload, object, range } => {
                let part = object.map_or(Part::Locator, Part::Data);
                let Some(summary) = catalog.uploads.get(upload).and_then(|manifest| manifest.summary_of(part)) else {
                    return Ok(Bytes::new());
                };
                if range.is_empty() || range.end > summary.len.into() || range.end - range.start > READ_BYTES_MAX {
                    return Err(unavailable("the requested range is invalid"));
                }
                match archive.backend.get(&upload.path_of(part), range.clone()) {
                    Err(error) if is_damage(&error) => Ok(Bytes::new()),
                    result => result.map_err(unavailable),
                }
            }
        }
    }

    fn summary(&self, after: Option<UploadName>, below: i64) -> Summary {
        // Every file below this offset was released before the catalog is read.
        let log_start = self.log.start();
        let knowledge = self.archive.knowledge.lock();
        let catalog = Arc::clone(&knowledge.catalog);
        let is_used = self.archive.is_used();
        let is_incomplete = knowledge.awaited_end.is_some() || is_used && knowledge.is_incomplete();
        let id = knowledge.state.id.filter(|_| !knowledge.is_copy);
        let original_id = knowledge.state.id.filter(|_| knowledge.is_copy);
        drop(knowledge);
        let backend = &self.archive.backend;
        let has_local_data =
            || backend.has_data_to_move && !backend.directory.list(DATA_DIR).is_ok_and(|it| it.is_empty());
        let names = catalog.uploads.range((after.map_or(Unbounded, Excluded), Unbounded)).map(|(name, _)| *name);
        let mut names = names.take_while(|name| name.base < below);
        Summary {
            is_used,
            id,
            original_id,
            topics: Vec::new(),
            floors: SavedFloors::new(),
            complete_below: match is_used {
                true if is_incomplete => 0,
                true => log_start.0,
                false => i64::MAX,
            },
            is_in_bucket: backend.has_bucket() && !has_local_data(),
            uploads: names.by_ref().take(NAMES_MAX).collect(),
            has_more: names.next().is_some(),
        }
    }
}

fn to_json(value: &impl Serialize) -> Result<Bytes, ReadError> {
    serde_json::to_vec(value).map(Bytes::from).map_err(unavailable)
}
