//! Gets from another replica what this one's log cannot supply: the archive's id, and without a bucket the uploads from
//! before the start of the log.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use mqcontainer_env::ObjectStore;
use mqcontainer_protocol::ids::PhysicalOffset;
use serde::de::DeserializeOwned;

use super::{PeersToAsk, Work};
use crate::archive::ArchivePeer;
use crate::archive::ArchiveRole;
use crate::archive::catalog::{Catalog, RunRef};
use crate::archive::format::corrupt;
use crate::archive::format::manifest::{Manifest, ObjectSummary, Run};
use crate::archive::format::names::{ArchiveId, Part, UploadName};
use crate::archive::format::state::SavedFloors;
use crate::archive::peer::{PeerRequest, READ_BYTES_MAX, Request, Summary};

/// A step ends after it has examined this many uploads or copied this many bytes, so that the rest of its work continues.
const UPLOADS_PER_STEP: usize = 256;
const BYTES_PER_STEP: u64 = 256 << 20;

/// The result of an attempt to copy an upload.
enum Outcome {
    Copied(Arc<Manifest>),
    /// This replica has all of its visible messages.
    Redundant,
    /// The peer no longer has it. Only the next summary shows whether it has expired, or the peer has lost its archive.
    Gone,
}

impl Work<'_> {
    /// Fails only if this replica is waiting for its history. Otherwise a master that is down is not the archive's fault.
    pub(super) fn sync_with_peers(&mut self) -> io::Result<()> {
        let peers = match &self.step.peers {
            None => return Ok(()),
            Some(PeersToAsk::Upstream(peer)) => vec![Arc::clone(peer)],
            Some(PeersToAsk::Others(peers)) => peers.others(),
        };
        let mut failure = None;
        if peers.is_empty() {
            failure = Some(io::Error::other("no other replica is registered, so the history cannot be fetched"));
            self.result.peer_sync_unfinished_since = Some(self.step.now);
        }
        for peer in peers {
            match self.sync_with(&*peer) {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(error) => failure = Some(io::Error::other(format!("cannot ask another replica: {error}"))),
            }
            self.result.peer_sync_unfinished_since = Some(self.step.now);
        }
        let is_waiting = self.archive.knowledge.lock().awaited_end.is_some();
        failure.filter(|_| is_waiting).map_or(Ok(()), Err)
    }

    /// Returns whether nothing more can be had from other replicas.
    fn sync_with(&mut self, peer: &dyn ArchivePeer) -> io::Result<bool> {
        let has_bucket = self.archive.backend.has_bucket();
        let summary = match self.fetch_summary(peer) {
            Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                self.note_older_master();
                Summary::default()
            }
            result => result?,
        };
        if !summary.is_used {
            // Only the master speaks for the group. Another follower may be as new as this replica.
            let is_final = self.step.role == ArchiveRole::Following || !self.archive.is_used();
            if is_final {
                self.stop_awaiting_history();
            }
            return Ok(is_final);
        }
        self.archive.is_used.store(true, Ordering::Release);
        let mut knowledge = self.archive.knowledge.lock();
        let awaited_end = knowledge.awaited_end;
        knowledge.expected_topics.extend(summary.topics);
        drop(knowledge);
        // Another replica than the master may have a floor that a failover has discarded.
        if self.step.role == ArchiveRole::Following {
            self.merge_floors(&summary.floors);
        }
        if let Some(id) = summary.id {
            self.join_installation(id);
        }
        self.save_state()?;
        if has_bucket {
            if self.step.role == ArchiveRole::Following && summary.is_in_bucket {
                self.master_log_start = PhysicalOffset(summary.complete_below);
            }
            let has_history = awaited_end.is_some_and(|end| end.0 <= summary.complete_below);
            self.original_of_peer = summary.original_id.filter(|_| has_history).or(self.original_of_peer);
            return Ok(summary.id.is_some());
        }
        let is_complete = self.copy_uploads(peer, summary.uploads)?
            && awaited_end.is_none_or(|end| end.0 <= summary.complete_below.min(self.log_start.0));
        if is_complete && awaited_end.is_some() {
            tracing::info!(store = %self.options.store.root.display(), "copied the archive from another replica");
            self.stop_awaiting_history();
        }
        Ok(is_complete)
    }

    /// Takes the id of a replica that has the same log. A copy that does so has rejoined its group.
    fn join_installation(&mut self, id: ArchiveId) {
        let mut knowledge = self.archive.knowledge.lock();
        let was_copy = std::mem::take(&mut knowledge.is_copy);
        let former = knowledge.state.id.replace(id);
        knowledge.state.add_aliases(former.filter(|former| !was_copy && *former != id));
        if former != Some(id) {
            knowledge.origin = Default::default();
        }
        knowledge.state.is_listed &= former.is_some() || !self.archive.backend.has_bucket();
        self.worker.audit.is_requested |= was_copy || former != Some(id);
        self.worker.ownership.id_confirmed_for = knowledge.awaited_end.filter(|end| *end <= self.log_start);
    }

    fn fetch_summary(&self, peer: &dyn ArchivePeer) -> io::Result<Summary> {
        let below = if self.archive.backend.has_bucket() { 0 } else { self.log_start.0 };
        let knowledge = self.archive.knowledge.lock();
        let mut ids = BTreeSet::new();
        if self.step.role == ArchiveRole::Following && !knowledge.is_copy {
            ids.extend(knowledge.state.aliases.iter().copied().chain(knowledge.state.id));
        }
        let is_incomplete = knowledge.is_incomplete();
        drop(knowledge);
        let fetch = |after: Option<UploadName>| {
            let wants_topics = is_incomplete && after.is_none();
            let request = Request::Summary { after, below, ids: ids.clone(), wants_topics };
            from_json::<Summary>(&peer.call(&PeerRequest(request))?)
        };
        let mut summary = fetch(None)?;
        while summary.has_more {
            let page = fetch(summary.uploads.last().copied())?;
            summary.has_more = page.has_more && page.uploads.last() > summary.uploads.last();
            summary.uploads.extend(page.uploads);
        }
        summary.uploads.retain(|name| name.base < below);
        Ok(summary)
    }

    /// Such a master uploads nothing, so this follower's files can become the last copy. Each step notes them anew.
    fn note_older_master(&mut self) {
        if self.step.role == ArchiveRole::Following && self.archive.backend.has_bucket() && self.archive.is_used() {
            let state = &mut self.archive.knowledge.lock().state;
            state.older_master_end = state.older_master_end.max(self.step.closed_end.0);
            self.result.peer_sync_unfinished_since = Some(self.step.now);
        }
    }

    /// Returns whether it has got to all of the uploads, and the peer still had them.
    fn copy_uploads(&mut self, peer: &dyn ArchivePeer, names: Vec<UploadName>) -> io::Result<bool> {
        let catalog = self.archive.catalog();
        let mut names: BTreeSet<_> = names.into_iter().collect();
        self.worker.redundant.retain(|name| names.remove(name));
        names.retain(|name| !catalog.uploads.contains_key(name));
        let mut copied = Vec::new();
        let written_before = self.archive.backend.counters().written_bytes;
        let mut result = Ok(());
        let mut has_found_all = true;
        for _ in 0..UPLOADS_PER_STEP {
            // The newest come first, because they are the most likely to be read.
            let Some(name) = names.pop_last() else { break };
            result = self.copy_upload(peer, name, &catalog).map(|outcome| match outcome {
                Outcome::Copied(manifest) => copied.push(manifest),
                Outcome::Redundant => drop(self.worker.redundant.insert(name)),
                Outcome::Gone => has_found_all = false,
            });
            if result.is_err() || self.archive.backend.counters().written_bytes - written_before >= BYTES_PER_STEP {
                break;
            }
        }
        self.change_catalog(copied, &[]);
        result?;
        self.result.has_more |= !names.is_empty();
        Ok(names.is_empty() && has_found_all)
    }

    fn copy_upload(&mut self, peer: &dyn ArchivePeer, upload: UploadName, catalog: &Catalog) -> io::Result<Outcome> {
        let content = peer.call(&PeerRequest(Request::Manifest { upload }))?;
        if content.is_empty() {
            return Ok(Outcome::Gone);
        }
        let manifest = Manifest::decode(&content).filter(|manifest| manifest.name == upload);
        let manifest = manifest.ok_or_else(|| corrupt(upload.manifest_path()))?;
        if self.has_all_messages_of(&manifest, catalog) {
            return Ok(Outcome::Redundant);
        }
        if !self.merge_floors_of(peer, upload)? {
            return Ok(Outcome::Gone);
        }
        let live = manifest.live_parts(|topic| self.archive_reader.floor(topic));
        if self.has_all_messages_of(&manifest, catalog) {
            return Ok(Outcome::Redundant);
        }
        let copied = live.iter().try_for_each(|part| self.copy_part(peer, &manifest, *part));
        // The peer may have deleted objects meanwhile, after raising a floor.
        let is_still_there = copied.and_then(|()| self.merge_floors_of(peer, upload));
        if matches!(is_still_there, Ok(true)) {
            self.archive.backend.put(&upload.manifest_path(), content)?;
            return Ok(Outcome::Copied(Arc::new(manifest)));
        }
        live.iter().try_for_each(|part| self.archive.backend.delete(&upload.path_of(*part)))?;
        is_still_there.map(|_| Outcome::Gone)
    }

    /// Returns whether the peer still has the upload.
    fn merge_floors_of(&mut self, peer: &dyn ArchivePeer, upload: UploadName) -> io::Result<bool> {
        let floors = peer.call(&PeerRequest(Request::Floors { upload }))?;
        if !floors.is_empty() {
            self.merge_floors(&from_json::<SavedFloors>(&floors)?);
            self.save_state()?;
        }
        Ok(!floors.is_empty())
    }

    /// Each replica archives for itself, so the same messages are usually here under another name.
    fn has_all_messages_of(&self, manifest: &Manifest, catalog: &Catalog) -> bool {
        manifest.runs.iter().all(|run| {
            let topic = manifest.topic_of(run);
            let floor = self.archive_reader.floor(topic);
            let chain = catalog.topics.get(topic).and_then(|queues| queues.get(&run.queue));
            run.last_position < floor || chain.is_some_and(|chain| covers(chain, run, run.first_position < floor))
        })
    }

    /// An object that the peer has lost stays missing, and a corrupt one stays corrupt. Reads and audits report both.
    fn copy_part(&self, peer: &dyn ArchivePeer, manifest: &Manifest, part: Part) -> io::Result<()> {
        let upload = manifest.name;
        let expected = manifest.summary_of(part).unwrap_or_default();
        let len = u64::from(expected.len);
        let object = if let Part::Data(number) = part { Some(number) } else { None };
        let mut content = Vec::new();
        for start in (0..len).step_by(READ_BYTES_MAX as usize) {
            let range = start..len.min(start + READ_BYTES_MAX);
            let bytes = peer.call(&PeerRequest(Request::Read { upload, object, range }))?;
            if bytes.is_empty() {
                return Ok(());
            }
            content.extend_from_slice(&bytes);
        }
        let path = upload.path_of(part);
        if ObjectSummary::of(&content) != expected {
            self.archive.report_damage(path.clone(), &corrupt(&path));
        }
        self.archive.backend.put(&path, content.into())
    }
}

/// Returns whether a chain has the messages of a run. If a floor divides the run, the chain may start within it.
fn covers(chain: &[RunRef], run: &Run, is_divided: bool) -> bool {
    let from = chain.partition_point(|own| own.last_position < run.first_position);
    let mut overlapping = chain[from..].iter().take_while(|own| own.first_position <= run.last_position).peekable();
    let start = overlapping.peek().filter(|_| is_divided).map_or(run.first_offset, |own| own.first_offset);
    let end =
        overlapping.fold(start, |end, own| if own.first_offset <= end { own.offsets().end.max(end) } else { end });
    end >= run.offsets().end
}

fn from_json<T: DeserializeOwned>(bytes: &Bytes) -> io::Result<T> {
    serde_json::from_slice(bytes).map_err(io::Error::other)
}
