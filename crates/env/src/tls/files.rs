//! The files of one TLS server or client, and their reloading.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::loaded::LoadedCertificates;
use super::{TlsError, TlsIdentity, pem};
use crate::{Disk, Env, TaskKind};

/// The maximum delay between seeing that the files have changed and reading them again to check that they have stopped
/// changing.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// The contents of all files, read at about the same time.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct TlsFileContents(pub(super) BTreeMap<PathBuf, Vec<u8>>);

impl TlsFileContents {
    fn read(paths: &[PathBuf], disk: &dyn Disk) -> Result<TlsFileContents, TlsError> {
        let read = |path: &PathBuf| Ok((path.clone(), disk.read(path).map_err(|error| TlsError::file(path, error))?));
        paths.iter().map(read).collect::<Result<_, _>>().map(TlsFileContents)
    }

    pub(super) fn get(&self, path: &Path) -> &[u8] {
        self.0.get(path).map_or(&[], Vec::as_slice)
    }

    /// Returns each file that contains certificates, with their earliest expiry time in Unix seconds.
    fn expiry_times(&self) -> Vec<(PathBuf, i64)> {
        let earliest = |(path, content): (&PathBuf, &Vec<u8>)| {
            let certificates = pem::certificates(path, content).ok()?;
            let times = certificates
                .iter()
                .filter_map(pem::parse_certificate)
                .map(|parsed| parsed.validity().not_after.timestamp());
            Some((path.clone(), times.min()?))
        };
        self.0.iter().filter_map(earliest).collect()
    }
}

/// Builds a TLS configuration from the files and puts it into use. On an error, the current configuration stays in
/// use.
type ApplyContents = Box<dyn Fn(&TlsFileContents) -> Result<(), TlsError> + Send + Sync>;

/// The certificate, key and trust files of one server or client.
pub struct TlsFiles {
    paths: Vec<PathBuf>,
    certificate_path: Option<PathBuf>,
    trust_path: Option<PathBuf>,
    certificates: Mutex<Arc<LoadedCertificates>>,
    apply: ApplyContents,
    change_detector: Mutex<ChangeDetector>,
    expiry_times: Mutex<Vec<(PathBuf, i64)>>,
    has_reload_failed: AtomicBool,
}

/// Decides when changed files are loaded.
struct ChangeDetector {
    /// The result of the last read of the files.
    previous: Result<TlsFileContents, TlsError>,
    /// Whether loading `previous` has been attempted.
    is_load_attempted: bool,
}

impl ChangeDetector {
    /// Records the latest read, `current`, and returns whether it should be loaded now. A change is loaded once it has
    /// settled, which means that two consecutive reads are equal. The reason is that a certificate chain that is still
    /// being written can be valid but lack its intermediate certificates.
    fn observe(&mut self, current: &Result<TlsFileContents, TlsError>) -> bool {
        if self.previous != *current {
            *self = ChangeDetector { previous: current.clone(), is_load_attempted: false };
            return false;
        }
        !std::mem::replace(&mut self.is_load_attempted, true)
    }
}

impl TlsFiles {
    /// Reads the files and passes their contents to `apply`, now and at each reload. `identity` names the server's or
    /// client's own certificate and key, and `trusted` is the file of trusted issuers.
    pub(super) fn load(
        (identity, trusted): (Option<&TlsIdentity>, Option<&PathBuf>),
        disk: &dyn Disk,
        apply: ApplyContents,
    ) -> Result<Arc<TlsFiles>, TlsError> {
        let identity_paths = identity.into_iter().flat_map(|identity| [&identity.certificate, &identity.key]);
        let paths: Vec<PathBuf> = identity_paths.chain(trusted).cloned().collect();
        let contents = TlsFileContents::read(&paths, disk)?;
        apply(&contents)?;
        let certificate_path = identity.map(|identity| &identity.certificate);
        Ok(Arc::new(TlsFiles {
            paths,
            certificate_path: certificate_path.cloned(),
            trust_path: trusted.cloned(),
            certificates: Mutex::new(Arc::new(LoadedCertificates::new(certificate_path, trusted, &contents))),
            apply,
            expiry_times: Mutex::new(contents.expiry_times()),
            change_detector: Mutex::new(ChangeDetector { previous: Ok(contents), is_load_attempted: true }),
            has_reload_failed: AtomicBool::new(false),
        }))
    }

    /// Returns each certificate file in use, with the earliest expiry time of its certificates in Unix seconds.
    #[must_use]
    pub fn expiry_times(&self) -> Vec<(PathBuf, i64)> {
        self.expiry_times.lock().clone()
    }

    /// Returns the certificates in use.
    #[must_use]
    pub fn certificates(&self) -> Arc<LoadedCertificates> {
        Arc::clone(&self.certificates.lock())
    }

    /// Loads changed files without waiting for them to settle, for a caller who knows that they are complete. It blocks.
    pub fn reload_now(&self, disk: &dyn Disk) {
        if self.reload_if_settled(disk) {
            self.reload_if_settled(disk);
        }
    }

    /// Returns whether the files have changed but cannot be used, so that their earlier contents are still in use.
    #[must_use]
    pub fn has_reload_failed(&self) -> bool {
        self.has_reload_failed.load(Ordering::Relaxed)
    }

    /// Checks the files for changes at every `interval`, until the tasks of `env` are cancelled.
    pub fn watch(self: &Arc<Self>, interval: Duration, env: &Env) {
        if self.paths.is_empty() {
            return;
        }
        // The share of the I/O pool has weight 1 and allows one job at a time.
        let (files, disk, tasks, pool) =
            (Arc::clone(self), Arc::clone(&env.disk), env.tasks.clone(), env.pool.create_share(1, 1));
        let reload = async move {
            let mut is_changing = false;
            loop {
                tokio::time::sleep(if is_changing { interval.min(SETTLE_TIME) } else { interval }).await;
                let (files, disk) = (Arc::clone(&files), Arc::clone(&disk));
                // If the I/O pool is full, this check is skipped and the next one follows as usual.
                is_changing = pool.run(move || files.reload_if_settled(&*disk)).await.unwrap_or(is_changing);
            }
        };
        drop(env.tasks.spawn(TaskKind::Listener, &"tls".into(), async move {
            tokio::select! {
                () = tasks.cancelled() => {}
                () = reload => {}
            }
        }));
    }

    /// Reads the files, and loads them if an earlier check saw a change and nothing has changed since. Returns whether
    /// this check saw a new change, which is not loaded yet.
    fn reload_if_settled(&self, disk: &dyn Disk) -> bool {
        // Held throughout, so that concurrent checks cannot load older contents after newer ones.
        let mut change_detector = self.change_detector.lock();
        let current = TlsFileContents::read(&self.paths, disk);
        if !change_detector.observe(&current) {
            return !change_detector.is_load_attempted;
        }
        let loaded = current.and_then(|contents| (self.apply)(&contents).map(|()| contents));
        self.has_reload_failed.store(loaded.is_err(), Ordering::Relaxed);
        match loaded {
            Ok(contents) => {
                *self.expiry_times.lock() = contents.expiry_times();
                let (own, trusted) = (self.certificate_path.as_ref(), self.trust_path.as_ref());
                *self.certificates.lock() = Arc::new(LoadedCertificates::new(own, trusted, &contents));
                tracing::info!(files = ?self.paths, "reloaded the TLS files; new connections use them");
            }
            Err(error) => tracing::warn!(%error, "cannot reload the TLS files; the previous ones stay in use"),
        }
        false
    }
}

impl fmt::Debug for TlsFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TlsFiles").field(&self.paths).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_loaded_once_and_only_after_it_has_settled() {
        let contents = |text: &str| Ok(TlsFileContents([("chain".into(), text.into())].into()));
        let mut change_detector = ChangeDetector { previous: contents("old"), is_load_attempted: true };
        // The file is rewritten in two steps: first the leaf certificate, then its issuer.
        let reads = ["old", "leaf", "leaf and issuer", "leaf and issuer", "leaf and issuer"];
        assert_eq!(reads.map(|text| change_detector.observe(&contents(text))), [false, false, false, true, false]);
    }
}
