//! The steps of an import: choose a source (the directory of one DLedger member), validate it, copy it and verify the
//! result. If the broker ran without DLedger at first, the source also has a "preceding log" (`pre_dledger_log`): an
//! ordinary commit log that ends where the DLedger log starts.
//!
//! The target is the new store. A `ScanEnd` is the position at which reading a log found no further valid entry. To
//! relocate a record is to rewrite it for its offset in the new log, which has no DLedger entry headers.

use std::path::Path;
use std::sync::Arc;

use mqcontainer_config::HostEnv;
use mqcontainer_env::Disk;
use mqcontainer_protocol::dledger_entry::{Entry, EntryCorruption, EntryKind, HEADER_BYTES};
use mqcontainer_protocol::ids::{Millis, PhysicalOffset};
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_store::Options;
use mqcontainer_store::record::{self, RecordParseResult};

use super::arguments::Arguments;
use super::error::ImportError;
use super::relocate::Relocator;
use super::report::{self, ImportSummary, MemberLine};
use super::scan::{self, ScanEnd};
use super::selection;
use super::settings::{self, Settings, SettingsInput};
use super::source::{Source, SourceLocation};
use super::stats::ImportStats;
use super::target::{CommitLogWriter, Target};
use crate::progress::Progress;
use crate::rebuild::{Rebuilt, build_queues_and_index};

/// Without a progress bar, a progress line is printed each time this many source bytes have been read.
const PROGRESS_INTERVAL_BYTES: i64 = 256 << 20;

/// The environment in which an import runs.
pub struct ImportContext<'a> {
    /// The file system of the source and the target.
    pub disk: Arc<dyn Disk>,
    /// The host environment used to load the configuration.
    pub host_env: &'a HostEnv,
    /// The current time. It is used to count pending timers for the summary, and as the new store's clock while its
    /// consume queues and index are built.
    pub now: Millis,
    /// Receives progress lines for the operator.
    pub print_line: &'a mut dyn FnMut(&str),
}

/// Runs the import and returns the summary.
///
/// # Errors
/// Returns an [`ImportError`] if the import fails. The source is then unchanged and the target has not been created.
pub fn run(arguments: &Arguments, context: &mut ImportContext<'_>) -> Result<String, ImportError> {
    let current_dir = context.host_env.current_dir.clone();
    let locations = arguments.from.iter().map(|given| SourceLocation::parse(given, &current_dir));
    let locations = locations.collect::<Result<Vec<SourceLocation>, ImportError>>()?;
    for (index, location) in locations.iter().enumerate() {
        if locations[..index].iter().any(|earlier| earlier.root == location.root) {
            let given = location.root.display().to_string();
            return Err(ImportError::InvalidFrom { given, reason: "this root is named twice" });
        }
    }
    let to = current_dir.join(&arguments.to);
    let roots: Vec<&Path> = locations.iter().map(|location| location.root.as_path()).collect();
    let target = Target::new(&context.disk, &to, &roots)?;
    let sources = locations.iter().map(|location| Source::open(&context.disk, location));
    let sources = sources.collect::<Result<Vec<Source>, ImportError>>()?;
    let source = choose_source(&sources, context)?;
    let import = Import { arguments, to: &to, sources: &sources, source, target: &target };
    let imported = import.run(context);
    if imported.is_err() {
        target.abort();
    }
    imported
}

/// Chooses the member to import and prints the table of members.
fn choose_source<'a>(sources: &'a [Source], context: &mut ImportContext<'_>) -> Result<&'a Source, ImportError> {
    let candidates: Vec<_> = sources.iter().map(|source| source.candidate(sources)).collect();
    let index = selection::position_of_best_log(&candidates);
    let lines: Vec<MemberLine<'_>> = sources
        .iter()
        .zip(&candidates)
        .map(|(source, candidate)| MemberLine {
            root: &source.root,
            candidate: *candidate,
            current_term: source.term,
            crashed: source.crashed,
        })
        .collect();
    (context.print_line)(&report::members_table(&lines, index));
    let source = &sources[index];
    if source.end.last_entry.is_none() {
        return Err(ImportError::Empty { root: source.root.clone(), corruption: source.end.corruption.clone() });
    }
    Ok(source)
}

/// An import whose source has been chosen.
struct Import<'a> {
    arguments: &'a Arguments,
    to: &'a Path,
    sources: &'a [Source],
    source: &'a Source,
    target: &'a Target,
}

impl Import<'_> {
    fn run(&self, context: &mut ImportContext<'_>) -> Result<String, ImportError> {
        let source = self.source;
        self.check_no_entries_after(&source.end)?;
        self.check_no_committed_entry_missing()?;
        self.check_preceding_log()?;
        let known_topics = read_topic_names(context.disk.as_ref(), &source.root.join("config"))?;
        let settings = self.settings(context)?;
        let file_count = source.dledger_log.file_count() + source.pre_dledger_log.file_count();
        let file_bytes = source.dledger_log.file_bytes().unsigned_abs();
        // The last file may be almost empty, so it does not count towards the free space that is required.
        self.target.create_dirs(file_bytes.saturating_mul(file_count as u64 - 1))?;
        let config_file_count = self.copy_config(context.disk.as_ref())?;
        // Every RocksDB database has a file named `IDENTITY`.
        if context.disk.exists(&source.root.join("config/users/IDENTITY")) {
            (context.print_line)(
                "users and policies in RocksDB are not imported; copy them with mqadmin copyUser and copyAcl",
            );
        }
        let mut copier = Copier::new(source, context, &self.target.commit_log_dir());
        copier.copy_preceding_log(source)?;
        let end = copier.copy_entries(source)?;
        // `source.end` was found from the newest files only, whereas the copy has scanned all files and may have
        // stopped at corruption in an older one.
        if end != source.end {
            self.check_no_entries_after(&end)?;
        }
        let Copier { relocator, stats, output, progress_bar, .. } = copier;
        output.finish()?;
        drop(progress_bar);
        self.build_and_verify(settings.broker, (&relocator, &stats), context)?;
        self.target.finish()?;
        let summary = ImportSummary {
            from: &source.root,
            to: self.to,
            end: &end,
            committed_index: source.committed_index,
            was_follower: !source.voted_for_itself(),
            stats: &stats,
            log_range: (log_start(source), relocator.end()),
            open_transactions: relocator.open_transactions(),
            missing_half_messages: relocator.missing_half_messages(),
            unknown_topics: &unknown_topics(&stats, &known_topics),
            config_file_count,
            truncated: self.discards_entries_after(&end)?,
            broker_toml: &settings.broker_toml,
            includes_conf_file: self.arguments.conf.is_some(),
        };
        Ok(report::summary(&summary))
    }

    fn settings(&self, context: &mut ImportContext<'_>) -> Result<Settings, ImportError> {
        let conf = self.arguments.conf.as_ref().map(|conf| context.host_env.current_dir.join(conf));
        let input = SettingsInput {
            conf: conf.as_deref(),
            delay_levels: self.arguments.delay_levels.as_deref(),
            new_store_root: self.to,
        };
        let settings = settings::settings(&input, self.source, context.disk.as_ref(), context.host_env)?;
        for warning in &settings.warnings.0 {
            (context.print_line)(&format!("warning: {warning}"));
        }
        Ok(settings)
    }

    /// Returns whether `--cut-damaged` is given and valid entries follow `end`. Those entries are discarded, because
    /// that option imports only the entries before the first corrupt one.
    fn discards_entries_after(&self, end: &ScanEnd) -> Result<bool, ImportError> {
        Ok(self.arguments.cut_damaged
            && !self.source.shutdown_confirms_end(end)
            && scan::find_entry_after(&self.source.dledger_log, end)?.is_some())
    }

    /// Fails if entries follow `end`, because the scan then stopped at corruption rather than at the end of the log.
    /// Such entries are tolerated with `--cut-damaged`, and when a graceful shutdown recorded `end` as the end of the
    /// log.
    fn check_no_entries_after(&self, end: &ScanEnd) -> Result<(), ImportError> {
        if self.arguments.cut_damaged || self.source.shutdown_confirms_end(end) {
            return Ok(());
        }
        let dledger_log = &self.source.dledger_log;
        match scan::find_entry_after(dledger_log, end)? {
            None => Ok(()),
            Some(next_entry) => Err(ImportError::Corrupt {
                path: dledger_log.path_of(end.position),
                at: end.position,
                file_offset: (end.position - dledger_log.start()).rem_euclid(dledger_log.file_bytes()),
                corruption: end.corruption.clone().unwrap_or(EntryCorruption::Hole),
                next_entry,
            }),
        }
    }

    /// Fails if any member's committed index is beyond the last entry of the chosen log, unless `--cut-damaged` is
    /// given.
    fn check_no_committed_entry_missing(&self) -> Result<(), ImportError> {
        let last = self.source.end.last_entry.map_or(-1, |last| last.index);
        let committed: Vec<i64> = self.sources.iter().map(|source| source.committed_index).collect();
        match selection::member_committed_beyond(&committed, last).filter(|_| !self.arguments.cut_damaged) {
            None => Ok(()),
            Some(index) => Err(ImportError::CommittedEntriesMissing {
                log: self.source.root.clone(),
                reported_by: self.sources[index].root.clone(),
                last,
                committed: committed[index],
            }),
        }
    }

    /// Checks that the preceding ordinary commit log, if any, ends where the DLedger log starts and has the same file
    /// size.
    fn check_preceding_log(&self) -> Result<(), ImportError> {
        let (pre_dledger_log, dledger_log) = (&self.source.pre_dledger_log, &self.source.dledger_log);
        if pre_dledger_log.is_empty()
            || pre_dledger_log.end() == dledger_log.start() && pre_dledger_log.file_bytes() == dledger_log.file_bytes()
        {
            return Ok(());
        }
        Err(ImportError::Gap {
            path: self.source.commit_log_dir.clone(),
            root: self.source.root.clone(),
            end: pre_dledger_log.end(),
            dledger_start: dledger_log.start(),
        })
    }

    /// Copies these files of `config/`: the JSON files (such as topics, groups and offsets), their backups, and
    /// `timercheck`, which records which timers have been delivered. Returns the number of files.
    fn copy_config(&self, disk: &dyn Disk) -> Result<usize, ImportError> {
        let (from, to) = (self.source.root.join("config"), self.target.staging_dir().join("config"));
        disk.create_dir(&to).map_err(ImportError::io("create", &to))?;
        let mut entries = disk.list(&from).map_err(ImportError::io("list", &from))?;
        entries.retain(|entry| {
            !entry.is_dir && [".json", ".json.bak", "timercheck"].iter().any(|suffix| entry.name.ends_with(suffix))
        });
        for entry in &entries {
            self.target.copy_config_file(&from.join(&entry.name), &to, &entry.name)?;
        }
        Ok(entries.len())
    }

    /// Builds the consume queues and the index, and checks that the message count and end offset match what was
    /// written.
    fn build_and_verify(
        &self,
        broker: mqcontainer_config::Broker,
        (relocator, stats): (&Relocator, &ImportStats),
        context: &mut ImportContext<'_>,
    ) -> Result<(), ImportError> {
        (context.print_line)(&format!("{} messages written, building consume queues and index", stats.messages));
        let mut store = broker.store;
        store.root = self.target.staging_dir().to_owned();
        store.commit_log = self.target.commit_log_dir();
        let path = store.commit_log.clone();
        let options = Options::new(store, broker.delay_levels);
        let Rebuilt { message_count: found, log_end: end } =
            build_queues_and_index(&context.disk, options, context.now, context.print_line)?;
        if (found, end) != (stats.messages, relocator.end()) {
            return Err(ImportError::VerificationFailed {
                path,
                found,
                expected: stats.messages,
                found_end: end,
                expected_end: relocator.end(),
            });
        }
        Ok(())
    }
}

/// Returns the start offset of a source's log, including any preceding ordinary commit log.
fn log_start(source: &Source) -> PhysicalOffset {
    if source.pre_dledger_log.is_empty() { source.dledger_log.start() } else { source.pre_dledger_log.start() }
}

/// Returns the topic names in topics.json. If the file cannot be parsed, the list is empty and the broker reports the
/// problem when it starts.
fn read_topic_names(disk: &dyn Disk, config: &Path) -> Result<Vec<String>, ImportError> {
    let paths = ["topics.json", "topics.json.bak"].map(|name| config.join(name));
    let Some(path) = paths.iter().find(|path| disk.exists(path)) else {
        return Err(ImportError::NoTopics(config.to_owned()));
    };
    let content = disk.read(path).map_err(ImportError::io("read", path))?;
    let json: serde_json::Value = serde_json::from_slice(&content).unwrap_or_default();
    let names = json.get("topicConfigTable").and_then(serde_json::Value::as_object);
    Ok(names.map(|names| names.keys().cloned().collect()).unwrap_or_default())
}

/// Returns the imported topics that are not in `known`, the names in topics.json. If that list is empty, as when the
/// file cannot be parsed, no topic counts as unknown.
fn unknown_topics(stats: &ImportStats, known: &[String]) -> Vec<String> {
    let mut unknown_topics: Vec<String> = Vec::new();
    if !known.is_empty() {
        let is_unknown = |topic: &&str| !known.iter().any(|known| known == topic);
        unknown_topics.extend(stats.topics().filter(is_unknown).map(str::to_owned));
        unknown_topics.sort();
    }
    unknown_topics
}

/// Copies records from the source to the new commit log.
struct Copier<'a> {
    relocator: Relocator,
    stats: ImportStats,
    output: CommitLogWriter,
    now: Millis,
    print_line: &'a mut dyn FnMut(&str),
    /// Start and end offsets of the source log.
    source_range: (PhysicalOffset, PhysicalOffset),
    last_reported_offset: PhysicalOffset,
    progress_bar: Progress,
}

impl<'a> Copier<'a> {
    fn new<'m: 'a>(source: &Source, context: &'a mut ImportContext<'m>, dir: &Path) -> Copier<'a> {
        let (start, file_bytes) = (log_start(source), source.dledger_log.file_bytes());
        Copier {
            relocator: Relocator::new(start, file_bytes),
            stats: ImportStats::default(),
            output: CommitLogWriter::new(&context.disk, dir, start, file_bytes),
            now: context.now,
            print_line: &mut *context.print_line,
            source_range: (start, source.end.position),
            last_reported_offset: start,
            progress_bar: Progress::bytes("log", (source.end.position - start).unsigned_abs()),
        }
    }

    /// Copies the preceding ordinary commit log unchanged.
    fn copy_preceding_log(&mut self, source: &Source) -> Result<(), ImportError> {
        let files = &source.pre_dledger_log;
        let mut reader = files.reader(files.start());
        while !reader.is_at_end() {
            let (bytes, at) = (reader.bytes(), reader.position());
            let corrupt = |reason: String| ImportError::CommitLogCorrupt { path: files.path_of(at), at, reason };
            match record::parse_at(&bytes, at, BodyCrc::Check) {
                RecordParseResult::Record(record) => {
                    self.stats.add_record(&record, self.now);
                    self.output.buffer()?.extend_from_slice(record.bytes);
                    reader.skip(record.bytes.len());
                    self.report_progress(at);
                }
                RecordParseResult::Blank => {
                    self.output.end_file()?;
                    reader.next_file();
                }
                RecordParseResult::Incomplete { needed } => {
                    if !reader.fill(needed)? {
                        return Err(corrupt("the file ends within a record".to_owned()));
                    }
                }
                RecordParseResult::Invalid(reason) => return Err(corrupt(reason.to_string())),
            }
        }
        if !files.is_empty() {
            self.relocator.mark_copied_up_to(files.end());
        }
        Ok(())
    }

    /// Copies the messages of the DLedger entries to their new positions.
    fn copy_entries(&mut self, source: &Source) -> Result<ScanEnd, ImportError> {
        let files = &source.dledger_log;
        scan::scan_entries(files, files.start(), &mut |entry, at| self.copy_entry(entry, at))
    }

    fn copy_entry(&mut self, entry: &Entry<'_>, at: PhysicalOffset) -> Result<(), ImportError> {
        self.report_progress(at);
        if entry.kind == EntryKind::Internal {
            self.stats.skipped_entries += 1;
            return Ok(());
        }
        let at = at + HEADER_BYTES as i64;
        let relocation_error = |reason: String| ImportError::RelocationFailed { at, reason };
        let record =
            RecordView::parse(entry.body, BodyCrc::Trust).map_err(|error| relocation_error(error.to_string()))?;
        self.stats.add_record(&record, self.now);
        let mut relocated_record = bytes::BytesMut::new();
        let relocation = self.relocator.relocate(&record, &mut relocated_record);
        if relocation.blank_marker_at.is_some() {
            self.output.end_file()?;
        }
        match record::parse_at(&relocated_record, relocation.at, BodyCrc::Check) {
            RecordParseResult::Record(_) => self.output.buffer()?.extend_from_slice(&relocated_record),
            found => return Err(relocation_error(format!("{found:?}"))),
        }
        Ok(())
    }

    fn report_progress(&mut self, at: PhysicalOffset) {
        let (copied_bytes, total_bytes) = (at - self.source_range.0, self.source_range.1 - self.source_range.0);
        self.progress_bar.set(copied_bytes.unsigned_abs());
        if !self.progress_bar.is_enabled() && at - self.last_reported_offset >= PROGRESS_INTERVAL_BYTES {
            self.last_reported_offset = at;
            (self.print_line)(&format!("log: {copied_bytes} of {total_bytes} bytes, {} messages", self.stats.messages));
        }
    }
}
