//! A saturated broker whose core another program wants. This needs the right to restore a thread's priority.

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering::Relaxed};
use std::time::{Duration, Instant};

use mqcontainer_env::{TaskKind, Tasks, let_others_run};
use rustix::process::{getpriority_process, setpriority_process};
use rustix::thread::{CpuSet, gettid, sched_getcpu, sched_setaffinity};
use tokio_util::sync::CancellationToken;

use crate::support::{skip, until};

const SCHED_OTHER: u32 = 0;
const SCHED_IDLE: u32 = 5;

/// Returns the scheduling policy of a thread of this process, or `None` if there is no such thread.
fn policy(thread: i32) -> Option<u32> {
    let stat = std::fs::read_to_string(format!("/proc/self/task/{thread}/stat")).ok()?;
    // The policy is field 41, and the name in parentheses is field 2.
    stat.rsplit_once(") ")?.1.split(' ').nth(38)?.parse().ok()
}

fn lower_and_restore_priority() -> rustix::io::Result<()> {
    let nice = getpriority_process(None)?;
    setpriority_process(None, nice + 1)?;
    setpriority_process(None, nice)
}

/// Keeps the calling broker saturated until `done`. Once the broker has moved, stores its thread's id in `thread`.
async fn saturate(thread: Arc<AtomicI32>, done: CancellationToken) {
    while !done.is_cancelled() {
        if std::thread::current().name() == Some("saturated") {
            thread.store(gettid().as_raw_pid(), Relaxed);
        }
        let start = Instant::now();
        while start.elapsed() < Duration::from_micros(500) {}
        let_others_run().await;
    }
}

#[tokio::test]
async fn a_saturated_broker_gives_way_until_another_program_takes_its_core() {
    if let Err(error) = std::thread::spawn(lower_and_restore_priority).join().unwrap() {
        return skip(&format!("a thread cannot return from the idle priority: {error}"));
    }
    // The threads that this one starts inherit its core.
    let mut core = CpuSet::new();
    core.set(sched_getcpu());
    sched_setaffinity(None, &core).unwrap();
    let tasks = Tasks::new().with_saturated_runtime(1);
    let [broker, _neighbor] = [1, 1].map(|weight| tasks.with_cpu_share(weight));
    let done = CancellationToken::new();
    // This also ends the busy loops if the test fails.
    let done_on_drop = done.clone().drop_guard();
    let thread = Arc::new(AtomicI32::new(0));
    let actor = broker.spawn(TaskKind::BrokerActor, &Arc::from("test"), saturate(Arc::clone(&thread), done.clone()));

    // On a busy machine, the broker may not run at all while it has the idle priority, so this thread observes it.
    until("the broker gives way", || async { policy(thread.load(Relaxed)) == Some(SCHED_IDLE) }).await;
    assert_eq!(policy(gettid().as_raw_pid()), Some(SCHED_OTHER));
    let rival = std::thread::spawn(move || while !done.is_cancelled() {});
    thread.store(0, Relaxed);
    until("the broker runs with the normal priority", || async { policy(thread.load(Relaxed)) == Some(SCHED_OTHER) })
        .await;
    drop(done_on_drop);
    actor.await.unwrap().unwrap();
    rival.join().unwrap();
}
