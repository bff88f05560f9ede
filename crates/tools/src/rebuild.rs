//! Builds the consume queues and the index of a store that has only its commit log, for `import` and `restore`.

use std::sync::Arc;
use std::time::Duration;

use mqcontainer_env::{Disk, IoPool};
use mqcontainer_protocol::ids::{Millis, Moment, Now, PhysicalOffset};
use mqcontainer_store::{Error, Event, Options, Progress as RecoveryProgress, Store};

use crate::progress::Progress as ProgressBar;

/// Interval between progress reports while the consume queues and the index are built.
const PROGRESS_LINE_INTERVAL: Duration = Duration::from_secs(5);

/// The interval between updates of the progress bar, which replaces the progress lines on a terminal.
const PROGRESS_BAR_INTERVAL: Duration = Duration::from_millis(100);

/// What a rebuild has found in the commit log.
pub(super) struct Rebuilt {
    pub(super) message_count: u64,
    pub(super) log_end: PhysicalOffset,
}

/// Rebuilds the consume queues and the index from the commit log, as broker recovery does, which validates every record
/// again. Then shuts the store down gracefully. `log` receives the progress if stderr is not a terminal.
pub(super) fn build_queues_and_index(
    disk: &Arc<dyn Disk>,
    options: Options,
    now: Millis,
    log: &mut dyn FnMut(&str),
) -> Result<Rebuilt, Error> {
    // No step here depends on elapsed time, so a constant monotonic time is enough.
    let now = Now { wall: now, steady: Moment(0) };
    let progress = Arc::new(RecoveryProgress::default());
    let mut store = open_store(disk, options, now, &progress, log)?;
    let rebuilt = Rebuilt { message_count: progress.records(), log_end: store.written() };
    shut_down(&mut store, disk.as_ref(), now)?;
    Ok(rebuilt)
}

/// Opens the store on another thread, so that this thread can report progress.
fn open_store(
    disk: &Arc<dyn Disk>,
    options: Options,
    now: Now,
    progress: &Arc<RecoveryProgress>,
    log: &mut dyn FnMut(&str),
) -> Result<Store, Error> {
    let root = options.store.root.clone();
    let (sender, receiver) = crossbeam_channel::bounded(1);
    let (disk, job_progress) = (Arc::clone(disk), Arc::clone(progress));
    let job = move || drop(sender.send(Store::open(options, disk, now, &job_progress)));
    // One thread runs this single job. If the pool rejects the job, it runs on the calling thread instead.
    let (threads, jobs_max, weight) = (1, 1, 1);
    let pool = IoPool::start(threads, jobs_max).map_err(Error::io("start a thread for", &root))?;
    if let Err(refused) = pool.create_share(weight, jobs_max).submit(Box::new(job)) {
        (refused.job)();
    }
    let bar = ProgressBar::bytes("consume queues and index", 0);
    loop {
        match receiver.recv_timeout(if bar.is_enabled() { PROGRESS_BAR_INTERVAL } else { PROGRESS_LINE_INTERVAL }) {
            Ok(store) => return store,
            Err(crossbeam_channel::RecvTimeoutError::Timeout) if bar.is_enabled() => {
                let (done, total) = progress.scanned_and_total_bytes();
                bar.set_total(total);
                bar.set(done);
            }
            Err(crossbeam_channel::RecvTimeoutError::Timeout) => {
                let (done, total) = progress.scanned_and_total_bytes();
                log(&format!("consume queues and index: {done} of {total} bytes, {} messages", progress.records()));
            }
            Err(crossbeam_channel::RecvTimeoutError::Disconnected) => {
                let error = std::io::Error::other("the thread that opens the store exited unexpectedly");
                return Err(Error::io("open", &root)(error));
            }
        }
    }
}

/// Shuts the store down gracefully: fsyncs all data, writes the checkpoint and removes the `abort` file. The store
/// hands out its disk work as jobs, which are run here on the calling thread.
fn shut_down(store: &mut Store, disk: &dyn Disk, now: Now) -> Result<(), Error> {
    let mut events = Vec::new();
    // Stop accepting writes and begin the last fsync.
    store.begin_drain();
    while !store.is_drained() {
        // Dispatch the remaining records to the consume queues and the index.
        store.reput(&mut Vec::new());
        for job in store.take_due_jobs(now) {
            events.extend(store.complete(job.run(disk), now.wall));
        }
    }
    let final_result = store.create_final_job(now).run(disk);
    events.extend(store.complete(final_result, now.wall));
    match events.into_iter().find_map(|event| if let Event::Failed(error) = event { Some(error) } else { None }) {
        Some(error) => Err(error),
        None => Ok(()),
    }
}
