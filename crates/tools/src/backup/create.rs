//! The command `backup`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_admin::{AdminClient, Scope};
use mqcontainer_config::Broker;
use mqcontainer_env::{Clock, Disk, LockGuard, SystemClock, create_private_dir};
use mqcontainer_observe::build_info;
use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_replication::resync::needs_resync;
use mqcontainer_store::owner::StoreOwner;
use mqcontainer_store::{check_log_not_missing, owner};
use serde::Serialize;

use super::Context;
use super::archive_copy::archive_bytes;
use super::arguments::{BackupArguments, label, select};
use super::capture::{Capture, is_fixed_master};
use super::error::Error;
use super::log_copy::list_log;
use super::log_source::durable_end;
use super::manifest::{Manifest, SavedStore, StoreSummary};
use super::placement::{check_outside, check_space};
use super::state_files::StorePaths;
use crate::commands::{self, Outcome, Output, format};
use crate::progress::Progress;

/// Appended to the name of a backup until it is complete.
const UNFINISHED_SUFFIX: &str = "unfinished-backup";
/// How often the backup of a store is attempted while retention or elections keep invalidating it.
const ATTEMPTS_MAX: usize = 20;
/// The pause between two checks whether a replica has caught up with its master.
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A store to back up.
struct Source<'a> {
    broker: &'a Broker,
    paths: StorePaths,
    /// A lower bound of the size of its commit log and its archive directory.
    bytes: u64,
}

/// The output of `--json`.
#[derive(Serialize)]
struct BackupReport<'a> {
    dir: String,
    started_at: i64,
    stores: Vec<&'a StoreSummary>,
}

/// Runs `mqcontainer backup`.
pub fn run_backup(arguments: &BackupArguments, context: &Context<'_>) -> Result<Outcome, commands::Error> {
    let disk = context.disk.as_ref();
    if arguments.verify {
        return Output::run_command(arguments.json, |out| {
            let manifest = Manifest::load(disk, &arguments.dir)?;
            manifest.stores.iter().try_for_each(|store| store.verify(disk, &arguments.dir))?;
            report(&manifest, &arguments.dir, "Verified", out)
        });
    }
    let sources = find_sources(arguments, context)?;
    let is_local = |source: &Source<'_>| arguments.local || arguments.store.is_some() || is_fixed_master(source.broker);
    let mut connection = arguments.connection.resolve(context.host_env)?;
    if !sources.iter().all(is_local) {
        connection.conflicts.add_cluster("the configuration", context.local_cluster.namesrv.clone());
        connection = connection.or_local(&context.local_cluster)?;
    }
    commands::run_connected(&connection, arguments.json, async |admin, out| {
        let unfinished = UnfinishedBackup::create(disk, &arguments.dir)?;
        check_space(disk, &unfinished.dir, sources.iter().map(|source| source.bytes).sum(), context.brokers)?;
        let mut stores = Vec::new();
        for source in &sources {
            let admin = (!is_local(source)).then_some(admin);
            stores.push(save_store(&context.disk, source, &unfinished.dir, admin, arguments.wait).await?);
        }
        let version = build_info::VERSION.to_owned();
        let manifest = Manifest::new(version, context.now.0, stores);
        manifest.save(&unfinished.dir)?;
        unfinished.complete()?;
        report(&manifest, &arguments.dir, "Created", out)
    })
}

fn find_sources<'a>(arguments: &BackupArguments, context: &Context<'a>) -> Result<Vec<Source<'a>>, Error> {
    let disk = context.disk.as_ref();
    let brokers = select(context.brokers, &arguments.broker)?;
    if arguments.store.is_some() && brokers.len() > 1 {
        return Err(Error::Refused(
            "--store holds the store of one broker; select it with --broker NAME/ID".to_owned(),
        ));
    }
    let to_source = |broker: &'a Broker| {
        let paths = arguments
            .store
            .as_ref()
            .map_or_else(|| StorePaths::new(broker), |dir| StorePaths::in_dir(disk, broker, dir));
        let store = &paths.store;
        let refuse = |problem: &str| {
            Error::Refused(format!("cannot back up {}, because {} {problem}", label(broker), store.root.display()))
        };
        check_outside(&arguments.dir, store)?;
        owner::check(disk, store, &StoreOwner::of(broker))?;
        if arguments.store.is_none() && needs_resync(disk, broker) {
            return Err(refuse("is about to get its log from another replica; wait, or select others with --broker"));
        }
        check_log_not_missing(disk, store)?;
        if !paths.has_data(disk)? {
            return Err(refuse("holds no store; check the configuration and the working directory"));
        }
        let log_start = list_log(disk, store)?.first().copied().unwrap_or_default();
        let log_bytes = u64::try_from(durable_end(disk, store)? - log_start).unwrap_or(0);
        let bytes = log_bytes + archive_bytes(&context.disk, &paths.archive)?;
        Ok(Source { broker, paths, bytes })
    };
    brokers.into_iter().map(to_source).collect()
}

/// Copies one store into `backup`. With `admin`, it waits until the copy has everything that the broker's master has.
async fn save_store(
    disk: &Arc<dyn Disk>,
    source: &Source<'_>,
    backup: &Path,
    admin: Option<&AdminClient>,
    wait: Duration,
) -> Result<SavedStore, Error> {
    let progress = Progress::bytes("copying", source.bytes);
    let mut capture = Capture::new(disk, source.broker, &source.paths, backup)?;
    // A broker that was shut down receives nothing more.
    let wait = if disk.exists(&source.paths.store.abort()) { wait } else { Duration::ZERO };
    let clock = SystemClock::new();
    for _ in 0..ATTEMPTS_MAX {
        let Some(snapshot) = capture.take_snapshot(&progress)? else { continue };
        // The master is asked after the snapshot, because a replica's consumer offsets can be ahead of its own log.
        let mut master_end = master_log_end(admin, source.broker).await;
        let mut end = capture.extend_log(&progress)?;
        let deadline = clock.monotonic().saturating_add(wait);
        while is_worth_waiting(&master_end, end) && clock.monotonic() < deadline {
            tokio::time::sleep(CATCH_UP_POLL_INTERVAL).await;
            if master_end.is_err() {
                master_end = master_log_end(admin, source.broker).await;
            }
            end = capture.extend_log(&progress)?;
        }
        let Some(mut saved) = capture.finish(snapshot)? else { continue };
        saved.summary.warnings.extend(match master_end {
            Ok(master_end) if master_end <= end => None,
            Ok(master_end) => Some(format!(
                "the backup lacks the newest {} bytes of the master's log; back up the master, or raise --wait",
                master_end - end
            )),
            Err(reason) => Some(format!(
                "the backup may lack acknowledged messages, because the master could not be asked ({reason}); use \
                 --local to accept that"
            )),
        });
        return Ok(saved);
    }
    Err(Error::Refused(format!(
        "the log of {} expired or changed its master faster than it could be copied, {ATTEMPTS_MAX} times; try again \
         later, or with a faster disk",
        label(source.broker)
    )))
}

/// Returns the end of the master's commit log, below which every acknowledged message lies. Without `admin`, it
/// returns 0, which every copy has reached.
async fn master_log_end(
    admin: Option<&AdminClient>,
    broker: &Broker,
) -> Result<PhysicalOffset, mqcontainer_admin::Error> {
    let Some(admin) = admin else { return Ok(PhysicalOffset(0)) };
    let name = &broker.identity.name;
    let scope = Scope { cluster: Some(broker.identity.cluster.clone()), brokers: vec![name.clone()] };
    let masters = admin.masters(&scope).await?.into_complete()?;
    let master = masters.first().ok_or_else(|| mqcontainer_admin::Error::NoMaster { broker: name.clone() })?;
    let end = admin.runtime_info(master).await?.commit_log_max_offset().map(PhysicalOffset);
    end.ok_or_else(|| mqcontainer_admin::Error::Invalid(format!("{master} does not report the end of its log")))
}

/// Returns whether a copy that ends at `end` may yet become complete. A master that cannot be reached may be replaced in
/// an election, but a missing right will not appear.
fn is_worth_waiting(master_end: &Result<PhysicalOffset, mqcontainer_admin::Error>, end: PhysicalOffset) -> bool {
    match master_end {
        Ok(master_end) => end < *master_end,
        Err(error) => error.response_code() != Some(response::NO_PERMISSION),
    }
}

fn report(manifest: &Manifest, dir: &Path, verb: &str, out: &mut Output) -> Result<(), commands::Error> {
    let stores: Vec<&StoreSummary> = manifest.stores.iter().map(|store| &store.summary).collect();
    for store in &stores {
        store.warnings.iter().for_each(|warning| out.warn_incomplete(format_args!("{}: {warning}", store.label())));
        if let Some(bucket) = &store.bucket {
            out.note(format_args!(
                "note: the archived messages of {} are not in the backup, but in {bucket}",
                store.label()
            ));
        }
    }
    let report = BackupReport { dir: dir.display().to_string(), started_at: manifest.started_at, stores };
    out.show(&report, |out| {
        out.line(format!("{verb} {}, the backup of {}.", report.dir, format::time(report.started_at)))?;
        out.section(&StoreSummary::table(report.stores.iter().copied()))
    })
}

/// The directory in which a backup is written. It is deleted when this value is dropped, unless it was completed.
struct UnfinishedBackup<'a> {
    disk: &'a dyn Disk,
    dir: PathBuf,
    final_dir: PathBuf,
    is_complete: bool,
    _lock: Box<dyn LockGuard>,
}

impl<'a> UnfinishedBackup<'a> {
    /// Creates the directory, or empties the one that a killed run has left.
    fn create(disk: &'a dyn Disk, final_dir: &Path) -> Result<UnfinishedBackup<'a>, Error> {
        let final_dir = std::path::absolute(final_dir).map_err(Error::io("resolve", final_dir))?;
        if disk.exists(&final_dir) || final_dir.file_name().is_none() {
            return Err(Error::Refused(format!("{} exists; name a new directory", final_dir.display())));
        }
        let dir = final_dir.with_added_extension(UNFINISHED_SUFFIX);
        create_private_dir(&dir).map_err(Error::io("create", &dir))?;
        let lock = disk.lock_dir(&dir).map_err(|error| match error.kind() {
            std::io::ErrorKind::WouldBlock => Error::Refused(format!("another backup is writing {}", dir.display())),
            _ => Error::io("lock", &dir)(error),
        })?;
        super::install::remove_contents(disk, &dir)?;
        Ok(UnfinishedBackup { disk, dir, final_dir, is_complete: false, _lock: lock })
    }

    fn complete(mut self) -> Result<(), Error> {
        self.disk.sync_dir(&self.dir).map_err(Error::io("sync", &self.dir))?;
        self.disk.rename(&self.dir, &self.final_dir).map_err(Error::io("rename to", &self.final_dir))?;
        self.is_complete = true;
        let parent = self.final_dir.parent().unwrap_or(&self.final_dir);
        self.disk.sync_dir(parent).map_err(Error::io("sync", parent))
    }
}

impl Drop for UnfinishedBackup<'_> {
    fn drop(&mut self) {
        if !self.is_complete {
            // If this fails, the next backup of the same name removes the files.
            let _remove_result = self.disk.remove_dir(&self.dir);
        }
    }
}
