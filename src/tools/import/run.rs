//! The import from begin to end.

use std::path::Path;
use std::sync::Arc;

use super::account::Account;
use super::arguments::Arguments;
use super::choose;
use super::error::ImportError;
use super::place::Placer;
use super::report::{self, MemberLine, Outcome};
use super::settings::{self, Given, Settings};
use super::source::{Place, Source};
use super::target::{Output, Target};
use super::walk::{self, End};
use crate::config::Outside;
use crate::env::Disk;
use crate::protocol::dledger_entry::{Damage, Entry, HEAD_BYTES, Kind};
use crate::protocol::ids::{Millis, PhysicalOffset};
use crate::protocol::record::{BodyCrc, RecordView};
use crate::store::Options;
use crate::store::record::{self, Found};

/// Progress is told after so many bytes of the source.
const TELL_BYTES: i64 = 256 << 20;

/// What an import needs of the machine.
pub struct Machine<'a> {
    /// Files of source and target.
    pub disk: Arc<dyn Disk>,
    /// What the configuration looks at.
    pub outside: &'a Outside,
    /// The time; it decides only what is told about timers, and names the index file.
    pub now: Millis,
    /// Takes lines for the operator, while it runs.
    pub tell: &'a mut dyn FnMut(&str),
}

/// Imports, and returns the summary.
///
/// # Errors
/// [`ImportError`]; the source is as it was, the target is not there.
pub fn run(arguments: &Arguments, machine: &mut Machine<'_>) -> Result<String, ImportError> {
    let current = machine.outside.current_dir.clone();
    let places = arguments.from.iter().map(|given| Place::parse(given, &current));
    let places = places.collect::<Result<Vec<Place>, ImportError>>()?;
    for (number, place) in places.iter().enumerate() {
        if places[..number].iter().any(|before| before.root == place.root) {
            let given = place.root.display().to_string();
            return Err(ImportError::Place { given, reason: "this root is named twice" });
        }
    }
    let to = current.join(&arguments.to);
    let roots: Vec<&Path> = places.iter().map(|place| place.root.as_path()).collect();
    let target = Target::new(&machine.disk, &to, &roots)?;
    let sources = places.iter().map(|place| Source::open(&machine.disk, place));
    let sources = sources.collect::<Result<Vec<Source>, ImportError>>()?;
    let source = chosen(&sources, machine)?;
    let import = Import { arguments, to: &to, sources: &sources, source, target: &target };
    let imported = import.run(machine);
    if imported.is_err() {
        target.give_up();
    }
    imported
}

/// The member to import.
fn chosen<'a>(sources: &'a [Source], machine: &mut Machine<'_>) -> Result<&'a Source, ImportError> {
    let standings: Vec<_> = sources.iter().map(|source| source.candidate(sources)).collect();
    let number = choose::newest(&standings);
    let lines: Vec<MemberLine<'_>> = sources
        .iter()
        .zip(&standings)
        .map(|(source, candidate)| MemberLine {
            root: &source.root,
            candidate: *candidate,
            term: source.term,
            crashed: source.crashed,
        })
        .collect();
    (machine.tell)(&report::members(&lines, number));
    let source = &sources[number];
    if source.end.last.is_none() {
        return Err(ImportError::Empty { root: source.root.clone(), damage: source.end.damage.clone() });
    }
    Ok(source)
}

/// One import, when it is known whose log it is.
struct Import<'a> {
    arguments: &'a Arguments,
    to: &'a Path,
    sources: &'a [Source],
    source: &'a Source,
    target: &'a Target,
}

impl Import<'_> {
    fn run(&self, machine: &mut Machine<'_>) -> Result<String, ImportError> {
        let source = self.source;
        self.check_end(&source.end)?;
        self.check_committed()?;
        self.check_before()?;
        let topics = topics(machine.disk.as_ref(), &source.root.join("config"))?;
        let settings = self.settings(machine)?;
        let files = source.entries.len() + source.before.len();
        let bytes = source.entries.file_bytes().unsigned_abs();
        self.target.begin(bytes.saturating_mul(files as u64 - 1))?;
        let config_files = self.copy_config(machine.disk.as_ref())?;
        let mut copy = Copy::new(source, machine, &self.target.commit_log());
        copy.before(source)?;
        let end = copy.entries(source)?;
        if end != source.end {
            self.check_end(&end)?;
        }
        let Copy { placer, account, output, .. } = copy;
        output.finish()?;
        self.build(settings.broker, (&placer, &account), machine)?;
        self.target.finish()?;
        let outcome = Outcome {
            from: &source.root,
            to: self.to,
            end: &end,
            committed: source.committed,
            followed: !source.led(),
            account: &account,
            log: (first(source), placer.end()),
            open_transactions: placer.open_transactions(),
            without_half: placer.without_half(),
            unknown_topics: &unknown(&account, &topics),
            config_files,
            cut: self.is_cut(&end)?,
            lines: &settings.lines,
            has_conf: self.arguments.conf.is_some(),
        };
        Ok(report::summary(&outcome))
    }

    fn settings(&self, machine: &mut Machine<'_>) -> Result<Settings, ImportError> {
        let conf = self.arguments.conf.as_ref().map(|conf| machine.outside.current_dir.join(conf));
        let given = Given { conf: conf.as_deref(), delay_levels: self.arguments.delay_levels.as_deref(), to: self.to };
        let settings = settings::settings(&given, self.source, machine.disk.as_ref(), machine.outside)?;
        for warning in &settings.warnings.0 {
            (machine.tell)(&format!("warning: {warning}"));
        }
        Ok(settings)
    }

    /// Whether entries that follow the end are given up.
    fn is_cut(&self, end: &End) -> Result<bool, ImportError> {
        Ok(self.arguments.cut_damaged
            && !self.source.stopped_at(end)
            && walk::entry_behind(&self.source.entries, end)?.is_some())
    }

    /// An end with entries behind it is none.
    fn check_end(&self, end: &End) -> Result<(), ImportError> {
        if self.arguments.cut_damaged || self.source.stopped_at(end) {
            return Ok(());
        }
        let entries = &self.source.entries;
        match walk::entry_behind(entries, end)? {
            None => Ok(()),
            Some(behind) => Err(ImportError::Damaged {
                path: entries.path_of(end.at),
                at: end.at,
                within: (end.at - entries.first()).rem_euclid(entries.file_bytes()),
                damage: end.damage.clone().unwrap_or(Damage::Hole),
                behind,
            }),
        }
    }

    /// No member knows of committed entries that are not there.
    fn check_committed(&self) -> Result<(), ImportError> {
        let last = self.source.end.last.map_or(-1, |last| last.index);
        let committed: Vec<i64> = self.sources.iter().map(|source| source.committed).collect();
        match choose::beyond(&committed, last).filter(|_| !self.arguments.cut_damaged) {
            None => Ok(()),
            Some(number) => Err(ImportError::Uncommitted {
                log: self.source.root.clone(),
                knows: self.sources[number].root.clone(),
                last,
                committed: committed[number],
            }),
        }
    }

    /// The ordinary log, if there is one, leads up to the entries.
    fn check_before(&self) -> Result<(), ImportError> {
        let (before, entries) = (&self.source.before, &self.source.entries);
        if before.is_empty() || before.end() == entries.first() && before.file_bytes() == entries.file_bytes() {
            return Ok(());
        }
        Err(ImportError::Gap {
            path: self.source.commit_log.clone(),
            root: self.source.root.clone(),
            end: before.end(),
            begins: entries.first(),
        })
    }

    /// Topics, groups and offsets. And `timercheck`, which says which timers are delivered.
    fn copy_config(&self, disk: &dyn Disk) -> Result<usize, ImportError> {
        let (from, to) = (self.source.root.join("config"), self.target.root().join("config"));
        disk.create_dir(&to).map_err(ImportError::io("create", &to))?;
        let mut entries = disk.list(&from).map_err(ImportError::io("list", &from))?;
        entries.retain(|entry| {
            !entry.is_dir && [".json", ".json.bak", "timercheck"].iter().any(|end| entry.name.ends_with(end))
        });
        for entry in &entries {
            self.target.copy(&from.join(&entry.name), &to, &entry.name)?;
        }
        Ok(entries.len())
    }

    /// Builds queues and index and compares what is found with what was written.
    fn build(
        &self,
        broker: crate::config::Broker,
        (placer, account): (&Placer, &Account),
        machine: &mut Machine<'_>,
    ) -> Result<(), ImportError> {
        (machine.tell)(&format!("{} messages written, building consume queues and index", account.messages));
        let mut store = broker.store;
        store.root = self.target.root().to_owned();
        store.commit_log = self.target.commit_log();
        let path = store.commit_log.clone();
        let options = Options::new(store, broker.delay_levels);
        let (found, end) = self.target.build(options, machine.now, machine.tell)?;
        if (found, end) != (account.messages, placer.end()) {
            return Err(ImportError::Verify { path, found, expected: account.messages, end, written: placer.end() });
        }
        Ok(())
    }
}

/// Where the log of a source begins.
fn first(source: &Source) -> PhysicalOffset {
    if source.before.is_empty() { source.entries.first() } else { source.before.first() }
}

/// The names in topics.json; none when they cannot be read, which its broker will say.
fn topics(disk: &dyn Disk, config: &Path) -> Result<Vec<String>, ImportError> {
    let paths = ["topics.json", "topics.json.bak"].map(|name| config.join(name));
    let Some(path) = paths.iter().find(|path| disk.exists(path)) else {
        return Err(ImportError::NoTopics(config.to_owned()));
    };
    let content = disk.read(path).map_err(ImportError::io("read", path))?;
    let json: serde_json::Value = serde_json::from_slice(&content).unwrap_or_default();
    let names = json.get("topicConfigTable").and_then(serde_json::Value::as_object);
    Ok(names.map(|names| names.keys().cloned().collect()).unwrap_or_default())
}

fn unknown(account: &Account, known: &[String]) -> Vec<String> {
    let mut unknown: Vec<String> = Vec::new();
    if !known.is_empty() {
        let is_unknown = |topic: &&str| !known.iter().any(|known| known == topic);
        unknown.extend(account.topics().filter(is_unknown).map(str::to_owned));
        unknown.sort();
    }
    unknown
}

/// Records on their way.
struct Copy<'a> {
    placer: Placer,
    account: Account,
    output: Output,
    now: Millis,
    tell: &'a mut dyn FnMut(&str),
    /// The source's begin and end.
    span: (PhysicalOffset, PhysicalOffset),
    told: PhysicalOffset,
}

impl<'a> Copy<'a> {
    fn new<'m: 'a>(source: &Source, machine: &'a mut Machine<'m>, folder: &Path) -> Copy<'a> {
        let (start, segment) = (first(source), source.entries.file_bytes());
        Copy {
            placer: Placer::new(start, segment),
            account: Account::default(),
            output: Output::new(&machine.disk, folder, start, segment),
            now: machine.now,
            tell: &mut *machine.tell,
            span: (start, source.end.at),
            told: start,
        }
    }

    /// The ordinary log before the entries goes as it is.
    fn before(&mut self, source: &Source) -> Result<(), ImportError> {
        let row = &source.before;
        let mut reader = row.reader(row.first());
        while !reader.is_at_end() {
            let (bytes, at) = (reader.bytes(), reader.position());
            let damaged = |reason: String| ImportError::OldDamaged { path: row.path_of(at), at, reason };
            match record::find(&bytes, at, BodyCrc::Check) {
                Found::Record(record) => {
                    self.account.note(&record, self.now);
                    self.output.buffer()?.extend_from_slice(record.bytes);
                    reader.skip(record.bytes.len());
                    self.tell(at);
                }
                Found::Blank => {
                    self.output.end_file()?;
                    reader.next_file();
                }
                Found::Incomplete { needed } => {
                    if !reader.more(needed)? {
                        return Err(damaged("the file ends within a record".to_owned()));
                    }
                }
                Found::Invalid(reason) => return Err(damaged(reason.to_string())),
            }
        }
        if !row.is_empty() {
            self.placer.keep_up_to(row.end());
        }
        Ok(())
    }

    /// The messages of the entries go to their new places.
    fn entries(&mut self, source: &Source) -> Result<End, ImportError> {
        let row = &source.entries;
        walk::walk(row, row.first(), &mut |entry, at| self.entry(entry, at))
    }

    fn entry(&mut self, entry: &Entry<'_>, at: PhysicalOffset) -> Result<(), ImportError> {
        self.tell(at);
        if entry.kind == Kind::Other {
            self.account.skipped += 1;
            return Ok(());
        }
        let at = at + HEAD_BYTES as i64;
        let misplaced = |reason: String| ImportError::Misplaced { at, reason };
        let record = RecordView::parse(entry.body, BodyCrc::Trust).map_err(|error| misplaced(error.to_string()))?;
        self.account.note(&record, self.now);
        let mut moved = bytes::BytesMut::new();
        let placed = self.placer.place(&record, &mut moved);
        if placed.blank.is_some() {
            self.output.end_file()?;
        }
        match record::find(&moved, placed.at, BodyCrc::Check) {
            Found::Record(_) => self.output.buffer()?.extend_from_slice(&moved),
            found => return Err(misplaced(format!("{found:?}"))),
        }
        Ok(())
    }

    fn tell(&mut self, at: PhysicalOffset) {
        if at - self.told >= TELL_BYTES {
            self.told = at;
            let (done, all) = (at - self.span.0, self.span.1 - self.span.0);
            (self.tell)(&format!("log: {done} of {all} bytes, {} messages", self.account.messages));
        }
    }
}
