//! Store benchmark: the cost per message of append, dispatch, background jobs and reading.
//!
//! Run it with `cargo bench --bench store`. Results are nanoseconds of wall time per 1 KiB message, on one thread, in
//! the page cache and without fsync.

#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "a measurement reads the clock")]

#[path = "../tests/support/mod.rs"]
mod support;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mqcontainer::env::{Disk, SystemDisk};
use mqcontainer::protocol::ids::{Millis, Moment, Now, QueueId, QueueOffset};
use mqcontainer::store::{Append, NewMessage, Options, Progress, ReadMode, ReadRequest, Store};

const MESSAGES: usize = 200_000;
const QUEUES: i32 = 4;

fn main() {
    println!("{:>6} {:>10} {:>10} {:>10} {:>10}", "batch", "append ns", "follow ns", "jobs ns", "read ns");
    for batch in [1, 8, 64] {
        run(batch);
    }
}

fn run(batch: usize) {
    let dir = tempfile::tempdir().unwrap();
    let disk: Arc<dyn Disk> = Arc::new(SystemDisk);
    let mut store = Store::open(options(dir.path()), Arc::clone(&disk), Now::default(), &Progress::default()).unwrap();
    let (mut append, mut reput, mut jobs) = (Duration::ZERO, Duration::ZERO, Duration::ZERO);
    let mut arrivals = Vec::new();
    for round in 0..MESSAGES / batch {
        let now = Millis(1_700_000_000_000 + i64::try_from(round).unwrap() / 10);
        let messages: Vec<Append> =
            (0..batch).map(|number| Append { messages: vec![message(round * batch + number)].into() }).collect();
        let start = Instant::now();
        let results = store.append(&messages, now);
        append += start.elapsed();
        assert!(results.iter().all(Result::is_ok));
        let start = Instant::now();
        store.reput(&mut arrivals);
        reput += start.elapsed();
        arrivals.clear();
        let start = Instant::now();
        for job in store.jobs(Now { wall: now, steady: Moment(now.0) }) {
            // Skip fsync jobs, which would measure the device rather than the store.
            if job.device().is_none() {
                let done = job.run(disk.as_ref());
                store.complete(done, now);
            }
        }
        jobs += start.elapsed();
    }
    let read = read_all(&store);
    let per_message = |time: Duration| time.as_nanos() / MESSAGES as u128;
    println!(
        "{batch:>6} {:>10} {:>10} {:>10} {:>10}",
        per_message(append),
        per_message(reput),
        per_message(jobs),
        per_message(read)
    );
}

fn read_all(store: &Store) -> Duration {
    let view = store.view();
    let start = Instant::now();
    for queue in 0..QUEUES {
        let mut from = QueueOffset(0);
        while from < view.queue_range("BenchmarkTest", QueueId(queue)).max {
            let request = ReadRequest {
                topic: "BenchmarkTest",
                queue: QueueId(queue),
                from,
                max_messages: 32,
                max_bytes: 1 << 20,
                filter: None,
            };
            from = view.read(&request, ReadMode::Blocking).unwrap().next;
        }
    }
    start.elapsed()
}

fn message(number: usize) -> NewMessage {
    let properties = format!("UNIQ_KEY\u{1}7F0000010001{number:020}\u{2}WAIT\u{1}true\u{2}TAGS\u{1}a\u{2}");
    support::store::message("BenchmarkTest", i32::try_from(number).unwrap() % QUEUES, properties.into())
}

/// Returns Java's default store options, adjusted so that no files are deleted.
fn options(root: &Path) -> Options {
    support::store::options(root, "mappedFileSizeCommitLog = \"1GiB\"\ndiskMaxUsedSpaceRatio = 95\n").unwrap()
}
