//! The files with which a maintenance survives a restart. A container has no directory of its own, so each of its stores
//! gets one, and any of them is enough. A disk can therefore be replaced during the maintenance.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_config::advice::Advice;
use mqcontainer_env::{Disk, Env, PoolShare};
use mqcontainer_protocol::headers::placement::MaintenanceFields;
use mqcontainer_store::file_names::MAINTENANCE;

const CONTENT: &[u8] = b"The container of this store is in maintenance; see docs/operations/maintenance.md.\n";

const DISK_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Markers {
    disk: Arc<dyn Disk>,
    pool: PoolShare,
    /// Held by the running job, so that none overtakes one that has timed out.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl Markers {
    pub(super) fn new(env: &Env) -> Markers {
        let (weight, unfinished_jobs_max) = (1, 2);
        Markers {
            disk: Arc::clone(&env.disk),
            pool: env.pool.create_share(weight, unfinished_jobs_max),
            turn: Arc::default(),
        }
    }

    pub(super) async fn exist(&self, dirs: Vec<PathBuf>) -> Result<bool, String> {
        self.run(move |disk| has_marker(disk, &dirs)).await
    }

    /// Succeeds if at least one file is written, because a failed disk is a common reason for a maintenance.
    pub(super) async fn write(&self, dirs: Vec<PathBuf>) -> Result<(), String> {
        self.run(move |disk| {
            let mut result = Err("no store is open".to_owned());
            for path in dirs.iter().map(|dir| dir.join(MAINTENANCE)) {
                let written =
                    disk.replace(&path, CONTENT, None).map_err(|error| format!("{}: {error}", path.display()));
                result = result.or(written);
            }
            result
        })
        .await
    }

    /// Skips the directories that cannot be inspected, so that a container with a failed disk can return to service.
    pub(super) async fn remove(&self, dirs: Vec<PathBuf>) -> Result<(), String> {
        self.run(move |disk| {
            for dir in dirs {
                let path = dir.join(MAINTENANCE);
                if disk.exists(&path) {
                    let removed = disk.remove(&path).and_then(|()| disk.sync_dir(&dir));
                    removed.map_err(|error| format!("{}: {error}", path.display()))?;
                }
            }
            Ok(())
        })
        .await
    }

    async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&dyn Disk) -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        const HUNG: &str = "the disk of a store does not respond";
        let turn = Arc::clone(&self.turn).try_lock_owned().map_err(|_| HUNG)?;
        let disk = Arc::clone(&self.disk);
        let result = self.pool.run(move || {
            let _turn = turn;
            job(&*disk)
        });
        tokio::time::timeout(DISK_TIMEOUT, result).await.map_err(|_| HUNG)?.map_err(|error| error.to_string())?
    }
}

/// Fails if no marker is found, but a directory could not be inspected.
fn has_marker(disk: &dyn Disk, dirs: &[PathBuf]) -> Result<bool, String> {
    let mut result = Ok(false);
    for path in dirs.iter().map(|dir| dir.join(MAINTENANCE)) {
        match disk.try_exists(&path) {
            Ok(true) => return Ok(true),
            Ok(false) => {}
            Err(error) => result = Err(format!("{}: {error}", path.display())),
        }
    }
    result
}

/// Returns the maintenance in which a container starts, given the result of [`Markers::exist`]. In doubt, it stays out
/// of service, because an operator may rely on being able to stop it.
pub(super) fn maintenance_at_start(has_marker: Result<bool, String>) -> Option<MaintenanceFields> {
    match has_marker {
        Ok(has_marker) => has_marker.then_some(MaintenanceFields { is_on: true, ends_at_restart: false }),
        Err(reason) => {
            tracing::warn!(
                reason,
                "cannot tell whether the container was in maintenance, so it starts in maintenance; check its disks, \
                 and then run {}",
                Advice::end_maintenance()
            );
            Some(MaintenanceFields { is_on: true, ends_at_restart: true })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mqcontainer_env::SystemDisk;

    #[test]
    fn a_directory_that_cannot_be_inspected_may_have_a_marker() {
        let dir = tempfile::tempdir().unwrap();
        SystemDisk.replace(&dir.path().join(MAINTENANCE), CONTENT, None).unwrap();
        // Unlike a missing permission, a link to itself stops root too.
        std::os::unix::fs::symlink("loop", dir.path().join("loop")).unwrap();
        let search = |names: [&str; 2]| has_marker(&SystemDisk, &names.map(|name| dir.path().join(name)));
        assert_eq!(search(["absent", MAINTENANCE]), Ok(false));
        assert!(search(["loop", "absent"]).is_err());
        assert_eq!(search(["loop", "."]), Ok(true));
    }

    #[test]
    fn a_container_starts_in_service_only_if_it_is_known_to_have_no_marker() {
        assert!(maintenance_at_start(Ok(false)).is_none());
        assert!(maintenance_at_start(Ok(true)).is_some_and(|it| it.is_on && !it.ends_at_restart));
        assert!(maintenance_at_start(Err("hung".to_owned())).is_some_and(|it| it.is_on && it.ends_at_restart));
    }
}
