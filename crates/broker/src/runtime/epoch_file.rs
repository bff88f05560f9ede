//! The two copies of the epoch file. In Java, `.bak` is the previous version. Here it is current, because a master that
//! fell back on an older list would make its slaves truncate the newest epoch.

use std::io;
use std::path::Path;

use mqcontainer_env::Disk;
use mqcontainer_replication::epochs::Epochs;

/// Writes `.bak` first, so that it is never the older copy.
pub(super) fn save(disk: &dyn Disk, path: &Path, content: &str) -> io::Result<()> {
    disk.replace(&path.with_added_extension("bak"), content.as_bytes(), None)?;
    disk.replace(path, content.as_bytes(), None)
}

/// Reads the first valid copy. A store without either has no epochs.
pub(super) fn load(disk: &dyn Disk, path: &Path) -> Result<Epochs, String> {
    let read = |path: &Path| -> Result<Option<Epochs>, String> {
        if !disk.exists(path) {
            return Ok(None);
        }
        let content = disk.read(path).map_err(|error| error.to_string())?;
        Epochs::from_file(&String::from_utf8_lossy(&content)).map(Some).map_err(|error| error.to_string())
    };
    let backup = path.with_added_extension("bak");
    let epochs = match read(path) {
        Ok(Some(epochs)) => Ok(epochs),
        Ok(None) => read(&backup).map(Option::unwrap_or_default),
        Err(error) => read(&backup).ok().flatten().ok_or(error),
    };
    epochs.map_err(|error| {
        format!(
            "{error}, and there is no valid second copy. To resync from another replica, touch give-way in \
             storePathRootDir. If there is none, remove this file and its .bak, which loses no message"
        )
    })
}
