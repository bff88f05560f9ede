//! The ACL 1.0 files of a broker or the Proxy: loads them, and reloads them when they change.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mqcontainer_auth::PlainAcl;
use mqcontainer_config::BrokerAccess;
use mqcontainer_env::{Disk, Env, PoolShare, TaskKind};
use tokio::sync::watch;

/// Interval at which the files are read, as in Java.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The name and content of each file, or the reason why they cannot be read.
type FileContents = Result<Vec<(String, String)>, String>;

/// The parsed accounts and rules of one set of ACL 1.0 files (`plain_acl.yml`).
pub struct AclFiles {
    content: watch::Sender<Arc<PlainAcl>>,
    is_valid: AtomicBool,
}

impl AclFiles {
    /// Creates an instance without accounts, which a `Watcher` then fills.
    pub(super) fn new() -> Arc<AclFiles> {
        Arc::new(AclFiles { content: watch::Sender::default(), is_valid: AtomicBool::new(true) })
    }

    /// Loads the files that `config` names, and reloads them until the tasks of `env` are cancelled. `owner` is the
    /// name of the broker or Proxy in logs.
    ///
    /// # Errors
    /// The files cannot be loaded.
    pub async fn watch(owner: &Arc<str>, config: &BrokerAccess, env: &Env) -> Result<Arc<AclFiles>, String> {
        let (files, tasks) = (AclFiles::new(), env.tasks.clone());
        let watcher = Watcher::load(owner, config, &files, env).await?;
        drop(env.tasks.spawn(TaskKind::Access, owner, async move {
            tokio::select! {
                () = tasks.cancelled() => {}
                () = watcher.run() => {}
            }
        }));
        Ok(files)
    }

    /// Returns the last valid content.
    #[must_use]
    pub fn get(&self) -> Arc<PlainAcl> {
        Arc::clone(&self.content.borrow())
    }

    /// Returns a receiver that is notified whenever new content is loaded.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Arc<PlainAcl>> {
        self.content.subscribe()
    }

    /// Returns false if the files have changed but cannot be loaded, so that older content is still in use.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.is_valid.load(Ordering::Relaxed)
    }
}

/// Reads the files and publishes their content.
pub(super) struct Watcher {
    owner: Arc<str>,
    config: Arc<BrokerAccess>,
    /// The instance through which the rest of the process reads the loaded content.
    published: Arc<AclFiles>,
    disk: Arc<dyn Disk>,
    pool: PoolShare,
    /// The files that were last loaded or rejected.
    last_handled: FileContents,
}

impl Watcher {
    /// Loads the files for the first time.
    pub(super) async fn load(
        owner: &Arc<str>,
        config: &BrokerAccess,
        published: &Arc<AclFiles>,
        env: &Env,
    ) -> Result<Watcher, String> {
        let mut watcher = Watcher {
            owner: Arc::clone(owner),
            config: Arc::new(config.clone()),
            published: Arc::clone(published),
            disk: Arc::clone(&env.disk),
            // A share of the I/O pool with weight 1 and room for one job.
            pool: env.pool.create_share(1, 1),
            last_handled: Ok(Vec::new()),
        };
        let files = watcher.read().await;
        watcher.apply(files).await?;
        Ok(watcher)
    }

    /// Applies each change once the files have stayed the same for one interval. Without that wait, a half-written
    /// file could parse as valid but lack some accounts, and the clients of those accounts would be disconnected.
    pub(super) async fn run(mut self) {
        let mut previous = self.last_handled.clone();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let files = self.read().await;
            if files == previous && files != self.last_handled {
                let applied = self.apply(files.clone()).await;
                self.published.is_valid.store(applied.is_ok(), Ordering::Relaxed);
                if let Err(reason) = applied {
                    tracing::error!(
                        broker = %self.owner,
                        reason,
                        "cannot load the ACL 1.0 files; the previous rules stay in effect until they are corrected"
                    );
                }
            }
            previous = files;
        }
    }

    async fn read(&self) -> FileContents {
        let (disk, config) = (Arc::clone(&self.disk), Arc::clone(&self.config));
        self.pool.run(move || read_files(&*disk, &config)).await.map_err(|pool_full| pool_full.to_string())?
    }

    async fn apply(&mut self, files: FileContents) -> Result<(), String> {
        let to_parse = files.clone();
        let parse = move || PlainAcl::parse(to_parse?).map_err(|error| error.to_string());
        // If the pool is full, `last_handled` stays as it is, so that the next poll tries again.
        let parsed = self.pool.run(parse).await.map_err(|pool_full| pool_full.to_string())?;
        self.last_handled = files;
        let acl = parsed?;
        for warning in acl.warnings() {
            tracing::warn!(broker = %self.owner, warning, "questionable entry in an ACL 1.0 file");
        }
        tracing::info!(broker = %self.owner, accounts = acl.account_count(), "ACL 1.0 files loaded");
        self.published.content.send_replace(Arc::new(acl));
        Ok(())
    }
}

fn read_files(disk: &dyn Disk, config: &BrokerAccess) -> FileContents {
    let files = config.read_acl_files(disk)?;
    if files.is_empty() {
        let (file, dir) = (config.acl_file.display(), config.acl_directory.display());
        return Err(format!("there is neither {file} nor a YAML file in {dir}; check acl.file and ROCKETMQ_HOME"));
    }
    Ok(files)
}
