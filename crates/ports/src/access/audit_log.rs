//! The container's audit log: JSON lines in a rotated file, or in the process's log if no file is configured.
//!
//! A record that repeats a recent one is only counted. The counts are written periodically as summary lines.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_auth::audit::{AuditDeduplicator, AuditRecord};
use mqcontainer_env::{Clock, Env, Output, RotatedFile, TaskKind};
use parking_lot::Mutex;

/// Interval at which the summary lines are written.
const SUMMARY_INTERVAL: Duration = Duration::from_secs(60);

/// Time after which a shutdown stops waiting for an audit file that makes no progress.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// A handle to the audit log. Cloning is cheap, and recording never waits for the disk.
#[derive(Clone)]
pub struct AuditLog(Arc<Shared>);

struct Shared {
    deduplicator: Mutex<AuditDeduplicator>,
    /// The queue of the thread that writes the audit file, if one is configured.
    file: Option<Output>,
    clock: Arc<dyn Clock>,
}

impl AuditLog {
    /// Starts the log and the task that writes its summaries.
    ///
    /// # Errors
    /// The file cannot be opened, or its writer thread cannot be started.
    pub fn start(file: Option<RotatedFile>, env: &Env) -> io::Result<AuditLog> {
        let start_writer = |file: RotatedFile| {
            let mut file = file.with_whole_lines().closed_to_others();
            file.open()?;
            // The closure formats the notice that replaces the lines dropped while the writer's queue was full.
            Output::start_file("audit", file, |lines| format!("{{\"dropped_lines\":{lines}}}\n"))
        };
        let file = file.map(start_writer).transpose()?;
        let log = AuditLog(Arc::new(Shared { deduplicator: Mutex::default(), file, clock: Arc::clone(&env.clock) }));
        let (task_log, tasks) = (log.clone(), env.tasks.clone());
        drop(env.tasks.spawn(TaskKind::Access, &"audit".into(), async move {
            while tokio::time::timeout(SUMMARY_INTERVAL, tasks.cancelled()).await.is_err() {
                task_log.write_summaries();
            }
        }));
        Ok(log)
    }

    /// Writes a record, or counts it if it repeats a recent one.
    pub fn record(&self, record: AuditRecord) {
        let line = self.0.deduplicator.lock().record(self.0.clock.now_millis(), record);
        if let Some(line) = line {
            self.write(&line);
        }
    }

    /// Writes the pending summaries and waits until all lines are in the file or the writes have stalled.
    pub(super) async fn flush(&self, env: &Env) {
        self.write_summaries();
        if let Some(file) = self.0.file.clone() {
            let (weight, max_jobs) = (1, 1);
            let pool_share = env.pool.create_share(weight, max_jobs);
            // The job only waits for the writer thread. If the I/O pool is full or hung, that thread still writes the
            // lines until the process exits.
            let _flush_result =
                tokio::time::timeout(2 * FLUSH_TIMEOUT, pool_share.run(move || file.flush(FLUSH_TIMEOUT))).await;
        }
    }

    fn write_summaries(&self) {
        let lines = self.0.deduplicator.lock().take_summaries(self.0.clock.now_millis());
        lines.iter().for_each(|line| self.write(line));
    }

    fn write(&self, line: &str) {
        match &self.0.file {
            Some(file) => file.write(line.as_bytes()),
            None => tracing::info!(target: "mqcontainer::audit", "{}", line.trim_end()),
        }
    }
}
