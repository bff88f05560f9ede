//! Writes one upload. It reads queue after queue through the consume queues, and holds one object in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use mqcontainer_env::ObjectStore;
use mqcontainer_protocol::ids::{Millis, PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::java_hash;
use mqcontainer_protocol::properties::key;
use mqcontainer_protocol::record::{BodyCrc, RecordView};

use super::backlog::{Backlog, FirstSeen, Unarchived};
use super::pace::Pace;
use super::release::is_disk_beyond_cleaning;
use super::{Release, Work};
use crate::archive::catalog::CATALOG_RUNS_MAX;
use crate::archive::format::entry::{ENTRY_BYTES, Entry};
use crate::archive::format::locator::{self, LocatorBuilder};
use crate::archive::format::manifest::{Anchor, ArchivedTopic, Manifest, ObjectSummary, RUNS_MAX, Run};
use crate::archive::format::names::{Part, UploadName};
use crate::archive::{ArchiveRoom, Pressure};
use crate::{ReadError, ReadMode, ScanEntry, ScanLimit};

/// The size of a data object, unless one message is larger. It needs no multipart upload, whose parts a crash would
/// leave in the bucket.
const OBJECT_BYTES_MAX: usize = 16 << 20;

/// An upload ends when its locator has this many pairs (16 MiB). The rest of the file goes into the next one.
const LOCATOR_PAIRS_MAX: usize = 2 << 20;

const SCAN_LIMIT: ScanLimit = ScanLimit { messages: 1_024, bytes: 256 << 10 };

/// How far the log is uploaded, and which uploads are incomplete.
#[derive(Default)]
pub(super) struct UploadState {
    /// The part of the log that needs no further upload.
    pub(super) covered: Release,
    pub(super) oldest_unarchived: Option<FirstSeen>,
    /// The upload that a failed request has interrupted. The next attempt keeps its objects.
    pub(super) interrupted: Option<Attempt>,
    /// Uploads of the catalog whose manifest the backend may lack.
    pub(super) unlisted: BTreeSet<UploadName>,
}

/// What has been sent under one upload's name. A repeated attempt builds the same objects again, and sends only those that
/// the backend has not confirmed.
pub(super) struct Attempt {
    pub(super) name: UploadName,
    /// The upload has the messages before this offset, even if the log has grown since.
    messages_end: PhysicalOffset,
    sent: BTreeMap<Part, SentObject>,
    /// Whether an object would now differ, as after a purge. No name is used for two contents, so the attempt is void.
    is_outdated: bool,
}

struct SentObject {
    summary: ObjectSummary,
    is_confirmed: bool,
}

impl Attempt {
    fn send(&mut self, objects: &dyn ObjectStore, part: Part, content: Vec<u8>) -> io::Result<ObjectSummary> {
        let summary = ObjectSummary::of(&content);
        let sent = self.sent.entry(part).or_insert(SentObject { summary, is_confirmed: false });
        if sent.summary != summary {
            return Err(self.mark_outdated());
        }
        if !sent.is_confirmed {
            objects.put(&self.name.path_of(part), content.into())?;
            sent.is_confirmed = true;
        }
        Ok(summary)
    }

    fn mark_outdated(&mut self) -> io::Error {
        self.is_outdated = true;
        io::Error::other("the messages have changed since the upload began")
    }
}

impl Work<'_> {
    /// The objects of an upload that is given up are deleted by the next listing.
    pub(super) fn give_up_interrupted_upload_unless_for(&mut self, backlog: Option<&Backlog>) {
        let id = self.archive.knowledge.lock().state.id.filter(|_| self.is_writer());
        let base = backlog.map(|backlog| backlog.base);
        self.worker
            .upload
            .interrupted
            .take_if(|upload| Some(upload.name.archive) != id || Some(upload.name.base) != base);
    }

    /// Returns whether the next step should follow at once. A floor or a deletion may have hidden all messages meanwhile.
    pub(super) fn upload(&mut self, backlog: &Backlog) -> io::Result<bool> {
        if self.first_damaged_file.is_some_and(|file| file <= backlog.file()) {
            return Ok(false);
        }
        self.check_space()?;
        self.give_up_interrupted_upload_unless_for(Some(backlog));
        let mut attempt = match self.worker.upload.interrupted.take() {
            Some(attempt) => attempt,
            None => self.begin_attempt(backlog.base)?,
        };
        let name = attempt.name;
        let manifest = match self.write_objects(backlog, &mut attempt) {
            Ok(manifest) => manifest,
            Err(_) if attempt.is_outdated => return Ok(true),
            Err(error) => {
                // A directory fails when its disk is full, which the objects must not keep so.
                self.worker.upload.interrupted = self.archive.backend.has_bucket().then_some(attempt);
                // Waiting for a repair is no failure of the archive, which would permit dropping the file.
                let read_error = error.get_ref().and_then(|source| source.downcast_ref::<ReadError>());
                return if read_error.is_some_and(ReadError::is_awaiting_repair) { Ok(false) } else { Err(error) };
            }
        };
        let has_uploaded = manifest.is_some();
        if let Some(manifest) = manifest {
            self.write_manifest(manifest)?;
        }
        self.archive.knowledge.lock().state.unfinished.remove(&name);
        Ok(has_uploaded)
    }

    fn begin_attempt(&mut self, base: i64) -> io::Result<Attempt> {
        let id = self.archive.knowledge.lock().state.id;
        let archive = id.ok_or_else(|| io::Error::other("no other replica has reported the id of the archive yet"))?;
        let name = UploadName { base, archive, writer: self.worker.copy_id, random: self.worker.next_random() };
        self.archive.knowledge.lock().state.unfinished.insert(name);
        self.save_state()?;
        let messages_end = self.log.file_end(PhysicalOffset(base)).min(self.step.confirmed_end);
        Ok(Attempt { name, messages_end, sent: BTreeMap::new(), is_outdated: false })
    }

    fn write_objects(&self, backlog: &Backlog, attempt: &mut Attempt) -> io::Result<Option<Manifest>> {
        let file_end = self.log.file_end(PhysicalOffset(backlog.base));
        let mut writer = UploadWriter::new(&self.archive.backend, attempt, file_end);
        let mut pace = Pace::new(self.log.written());
        let mut queues: Vec<_> = backlog.queues.iter().collect();
        queues.sort_by_key(|queue| expiry_class(queue));
        for class in queues.chunk_by(|a, b| expiry_class(a) == expiry_class(b)) {
            class.iter().try_for_each(|queue| self.write_queue(queue, &mut writer, &mut pace))?;
            writer.finish_object()?;
        }
        writer.finish()
    }

    fn write_manifest(&mut self, manifest: Manifest) -> io::Result<()> {
        let name = manifest.name;
        if self.log.truncations() != self.step.truncations || self.log.start().0 > name.base {
            return Err(io::Error::other("the commit log has changed during an upload"));
        }
        // A request that fails can still arrive. From here on, the upload is therefore completed, never abandoned.
        let content = manifest.encode().into();
        if self.archive.backend.has_bucket() {
            self.keep_manifest(&manifest)?;
            self.change_catalog(vec![Arc::new(manifest)], &[]);
            self.worker.upload.unlisted.insert(name);
            self.archive.backend.put(&name.manifest_path(), content)?;
            self.worker.upload.unlisted.remove(&name);
        } else {
            self.archive.backend.put(&name.manifest_path(), content)?;
            self.change_catalog(vec![Arc::new(manifest)], &[]);
        }
        Ok(())
    }

    fn check_space(&self) -> io::Result<()> {
        if self.archive.catalog().run_count >= CATALOG_RUNS_MAX {
            return Err(io::Error::other("the catalog is full; archive fewer queues, or keep them for a shorter time"));
        }
        let room = self.archive.knowledge.lock().room;
        let full = |reason| Err(io::Error::new(io::ErrorKind::StorageFull, reason));
        if room == ArchiveRoom::AboveShareOfFullDisk {
            return full("the archive's disk is nearly full, and this broker uses more than its share");
        }
        let may_drop = self.options.drops_unarchived_on_full_disk;
        if !may_drop || self.archive.backend.has_bucket() || room == ArchiveRoom::WithinShare {
            return Ok(());
        }
        if room == ArchiveRoom::FillsMaxSize {
            return full("the archive has filled limits.max_store_size");
        }
        // The operator prefers sends to the archive, so the archive must leave them the space that cleaning can free.
        let settings = self.settings.get();
        let dir = settings.root.join(crate::archive::ARCHIVE_DIR);
        let space = self.disk.space(&dir)?;
        let shares_disk = self.disk.pool(&dir)? == self.disk.pool(&settings.commit_log)?;
        let closed_bytes = (self.step.closed_end - self.log_start - self.log.segment_bytes()).max(0);
        let forced_percent = settings.retention.disk_clean_forcibly_percent;
        if shares_disk && is_disk_beyond_cleaning(space, closed_bytes.unsigned_abs(), forced_percent) {
            return full("the archive has filled the disk");
        }
        Ok(())
    }

    fn write_queue(&self, unarchived: &Unarchived, writer: &mut UploadWriter<'_>, pace: &mut Pace) -> io::Result<()> {
        let queue = &unarchived.queue;
        let topic = ArchivedTopic {
            name: Arc::clone(&queue.topic),
            retention_millis: unarchived.retention.millis.unwrap_or(i64::MAX),
        };
        let mut from = QueueOffset(unarchived.offset);
        while !writer.is_full() {
            self.archive.backend.check_not_cancelled()?;
            let scan = self.log_reader.scan_queue(&queue.topic, queue.id, from, SCAN_LIMIT, ReadMode::Blocking);
            let scan = scan.map_err(io::Error::other)?;
            if scan.next <= from || queue.is_deleted() {
                break;
            }
            from = scan.next;
            let mut bytes = 0;
            let mut is_at_end = false;
            for message in scan.entries.iter() {
                is_at_end = message.physical_offset >= writer.attempt.messages_end || writer.is_full();
                if is_at_end {
                    break;
                }
                if !message.is_blank {
                    writer.add(&topic, queue.id, message)?;
                    bytes += message.record.as_ref().map_or(0, |record| record.len());
                }
            }
            let pause = pace.pause_after(bytes, self.log.written());
            if let Some(pause) = pause.filter(|_| self.step.pressure == Pressure::None) {
                self.disk.pause(pause);
            }
            if is_at_end {
                break;
            }
        }
        Ok(())
    }
}

/// Queues share an object only if their messages expire together.
fn expiry_class(unarchived: &Unarchived) -> (Option<i64>, Option<&str>) {
    (unarchived.retention.millis, unarchived.retention.bytes.map(|_| &*unarchived.queue.topic))
}

struct UploadWriter<'a> {
    objects: &'a dyn ObjectStore,
    attempt: &'a mut Attempt,
    manifest: Manifest,
    /// The finished runs of the current object.
    object: Vec<u8>,
    run: Option<Run>,
    entries: Vec<u8>,
    records: Vec<u8>,
    locator: LocatorBuilder,
    message_count: u32,
    last_time: Millis,
}

impl<'a> UploadWriter<'a> {
    fn new(objects: &'a dyn ObjectStore, attempt: &'a mut Attempt, end: PhysicalOffset) -> UploadWriter<'a> {
        let name = attempt.name;
        let manifest = Manifest {
            name,
            end,
            anchor: Anchor { position: PhysicalOffset(name.base), ..Anchor::default() },
            topics: Vec::new(),
            objects: Vec::new(),
            locator: ObjectSummary::default(),
            locator_keys: Vec::new(),
            runs: Vec::new(),
        };
        UploadWriter {
            objects,
            attempt,
            manifest,
            object: Vec::new(),
            run: None,
            entries: Vec::new(),
            records: Vec::new(),
            locator: LocatorBuilder::default(),
            message_count: 0,
            last_time: Millis(0),
        }
    }

    fn is_full(&self) -> bool {
        // The next message may end the current run and start another.
        self.manifest.runs.len() + 2 > RUNS_MAX || self.locator.len() >= LOCATOR_PAIRS_MAX
    }

    fn add(&mut self, topic: &ArchivedTopic, queue: QueueId, message: &ScanEntry) -> io::Result<()> {
        let record = message.record.as_deref().unwrap_or_default();
        if self.object.len() + self.entries.len() + self.records.len() + ENTRY_BYTES + record.len() > OBJECT_BYTES_MAX {
            self.finish_object()?;
        }
        let is_same_topic = self.manifest.topics.last() == Some(topic);
        if !is_same_topic || self.run.is_some_and(|run| run.queue != queue || run.offsets().end != message.offset.0) {
            self.finish_run();
        }
        if !is_same_topic {
            self.manifest.topics.push(topic.clone());
        }
        self.index(message, record);
        let entry = Entry {
            position: message.physical_offset,
            tags_code: message.tags_code,
            store_time: self.last_time,
            start: to_u32(self.records.len())?,
            size: to_u32(record.len())?,
            record_checksum: crc32fast::hash(record),
        };
        if entry.has_record() && entry.position >= self.manifest.anchor.position {
            self.manifest.anchor =
                Anchor { position: entry.position, size: entry.size, checksum: entry.record_checksum };
        }
        let run = self.run.get_or_insert(Run {
            topic: to_u32(self.manifest.topics.len() - 1)?,
            queue,
            first_offset: message.offset.0,
            first_ordinal: self.message_count,
            object: to_u32(self.manifest.objects.len())?,
            start: to_u32(self.object.len())?,
            first_position: entry.position,
            first_time: entry.store_time,
            ..Run::default()
        });
        run.count += 1;
        run.bytes += entry.size;
        run.last_position = entry.position;
        run.latest_time = run.latest_time.max(entry.store_time);
        entry.encode(self.manifest.name, self.message_count, &mut self.entries);
        self.records.extend_from_slice(record);
        self.message_count += 1;
        Ok(())
    }

    /// Enters the message into the locator, and notes its store time.
    fn index(&mut self, message: &ScanEntry, record: &[u8]) {
        self.locator.add(locator::key_of_position(message.physical_offset), self.message_count);
        let Ok(record) = RecordView::parse(record, BodyCrc::Trust) else {
            tracing::error!(position = %message.physical_offset,
                "a message is corrupt in the commit log, so the archive has only its offset; consumers skip it");
            return;
        };
        self.last_time = record.store_timestamp;
        let keys = record.property(key::KEYS).unwrap_or_default().split(' ').filter(|key| !key.is_empty());
        for key in record.property(key::UNIQ_KEY).into_iter().chain(keys) {
            self.locator.add(locator::key_of_hash(java_hash::index_key_hash(record.topic, key)), self.message_count);
        }
    }

    fn finish_run(&mut self) {
        self.manifest.runs.extend(self.run.take());
        self.object.reserve(self.entries.len() + self.records.len());
        self.object.append(&mut self.entries);
        self.object.append(&mut self.records);
    }

    fn finish_object(&mut self) -> io::Result<()> {
        self.finish_run();
        if self.object.is_empty() {
            return Ok(());
        }
        let part = Part::Data(to_u32(self.manifest.objects.len())?);
        let summary = self.attempt.send(self.objects, part, std::mem::take(&mut self.object))?;
        self.manifest.objects.push(summary);
        Ok(())
    }

    /// Writes the locator. Returns `None` if the upload has no message.
    fn finish(self) -> io::Result<Option<Manifest>> {
        let UploadWriter { objects, attempt, mut manifest, locator, records, .. } = self;
        drop(records);
        if attempt.sent.contains_key(&Part::Data(to_u32(manifest.objects.len())?)) {
            return Err(attempt.mark_outdated());
        }
        if manifest.runs.is_empty() {
            return Ok(None);
        }
        let locator = locator.finish();
        manifest.locator = attempt.send(objects, Part::Locator, locator.bytes)?;
        manifest.locator_keys = locator.first_keys;
        manifest.runs.shrink_to_fit();
        Ok(Some(manifest))
    }
}

fn to_u32(number: usize) -> io::Result<u32> {
    u32::try_from(number).map_err(io::Error::other)
}
