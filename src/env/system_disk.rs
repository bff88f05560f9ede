//! The real file system.

use std::fs;
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::thread;
use std::time::UNIX_EPOCH;

use rustix::fs::{Advice, FallocateFlags, FlockOperation};

use super::disk::{DeviceId, Disk, DiskSpace, Entry, File, Inodes, LockGuard, OpenMode, Volume};

/// In the root of an ext file system, which may be any folder of a store. It is no topic, and only root may read or move it.
const LOST_FOUND: &str = "lost+found";

/// A small file is at most this long; what is longer was not written by a broker.
const SMALL_FILE_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// Threads of one [`Disk::read_each`], which end with it.
const READERS: usize = 16;
/// What makes starting a thread worth while.
const READS_OF_A_THREAD: usize = 16;

/// Files of this machine.
#[derive(Debug, Default)]
pub struct SystemDisk;

impl Disk for SystemDisk {
    #[expect(clippy::disallowed_methods, reason = "this is the door")]
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let mut options = fs::OpenOptions::new();
        options.read(true).write(true);
        if let OpenMode::Create { .. } = mode {
            options.create(true);
        }
        let file = options.open(path)?;
        if let OpenMode::Create { len } = mode
            && file.metadata()?.len() < len
        {
            file.set_len(len)?;
        }
        Ok(Arc::new(SystemFile { file }))
    }

    #[expect(clippy::disallowed_methods, reason = "this is the door")]
    fn open_to_read(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(SystemFile { file: fs::File::open(path)? }))
    }

    #[expect(clippy::disallowed_methods, reason = "this is the door")]
    fn open_to_look_up(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let file = fs::File::open(path)?;
        rustix::fs::fadvise(&file, 0, None, Advice::Random)?;
        Ok(Arc::new(SystemFile { file }))
    }

    #[expect(clippy::disallowed_methods, reason = "this is the door")]
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let file = fs::File::open(path)?;
        let len = file.metadata()?.len();
        if len > SMALL_FILE_BYTES_MAX {
            let message =
                format!("{}: {len} bytes, more than the {SMALL_FILE_BYTES_MAX} of a small file", path.display());
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
        }
        let mut content = Vec::new();
        file.take(SMALL_FILE_BYTES_MAX).read_to_end(&mut content)?;
        Ok(content)
    }

    #[expect(clippy::disallowed_methods, reason = "this is the door")]
    fn replace(&self, path: &Path, content: &[u8], keep_previous: Option<&Path>) -> io::Result<()> {
        let folder = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
        let fresh = sibling(path, ".new");
        let mut file = fs::File::create(&fresh)?;
        file.write_all(content)?;
        file.sync_all()?;
        if let Some(previous) = keep_previous
            && path.exists()
        {
            // A hard link, not a rename: at no moment is there no file under the real name.
            let link = sibling(previous, ".new");
            self.remove(&link)?;
            fs::hard_link(path, &link)?;
            fs::rename(&link, previous)?;
        }
        fs::rename(&fresh, path)?;
        self.sync_dir(folder)
    }

    #[expect(clippy::disallowed_methods, reason = "this is the door")]
    fn remove(&self, path: &Path) -> io::Result<()> {
        match fs::remove_file(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        match fs::remove_dir_all(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    #[expect(clippy::disallowed_methods, reason = "this is the door")]
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<Entry>> {
        let folder = match fs::read_dir(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            other => other?,
        };
        let mut entries = Vec::new();
        for entry in folder {
            let entry = entry?;
            // Removed between the listing and the look at it: then it is not there.
            let metadata = match entry.metadata() {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                other => other?,
            };
            // Names that are not UTF-8 are nobody's of ours.
            let Ok(name) = entry.file_name().into_string() else { continue };
            if name == LOST_FOUND {
                continue;
            }
            let modified = metadata.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
            entries.push(Entry {
                name,
                is_dir: metadata.is_dir(),
                len: metadata.len(),
                modified_millis: i64::try_from(modified.as_millis()).unwrap_or(i64::MAX),
            });
        }
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    fn read_each(&self, count: usize, read: &(dyn Fn(usize) + Sync)) {
        let next = AtomicUsize::new(0);
        let numbers = || std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        let read_on = || numbers().take_while(|number| *number < count).for_each(read);
        thread::scope(|scope| {
            for _ in 1..READERS.min(count / READS_OF_A_THREAD) {
                // With fewer threads it only takes longer.
                let _started = thread::Builder::new().name("start".to_owned()).spawn_scoped(scope, read_on);
            }
            read_on();
        });
    }

    fn exists(&self, path: &Path) -> bool {
        path.exists()
    }

    #[expect(clippy::disallowed_methods, reason = "this is the door")]
    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        fs::File::open(path)?.sync_all()
    }

    #[expect(clippy::disallowed_methods, reason = "this is the door")]
    fn volume(&self, path: &Path) -> io::Result<Arc<dyn Volume>> {
        let folder = fs::File::open(path)?;
        let stands_for_files = is_ext4(folder.metadata()?.dev()) && syncfs_tells_all();
        Ok(Arc::new(SystemVolume { folder, stands_for_files }))
    }

    fn space(&self, path: &Path) -> io::Result<DiskSpace> {
        let stat = rustix::fs::statvfs(path)?;
        let (used, available) = (stat.f_blocks.saturating_sub(stat.f_bfree), stat.f_bavail);
        Ok(DiskSpace { total: (used + available) * stat.f_frsize, available: available * stat.f_frsize })
    }

    fn inodes(&self, path: &Path) -> io::Result<Option<Inodes>> {
        let stat = rustix::fs::statvfs(path)?;
        // File systems without a limit report a total of 0, or more free inodes than they have.
        let is_counted = stat.f_files > 0 && stat.f_favail <= stat.f_files;
        Ok(is_counted.then_some(Inodes { total: stat.f_files, available: stat.f_favail }))
    }

    fn device(&self, path: &Path) -> io::Result<DeviceId> {
        Ok(DeviceId(fs::metadata(path)?.dev()))
    }

    fn inode(&self, path: &Path) -> io::Result<u64> {
        Ok(fs::metadata(path)?.ino())
    }

    #[expect(clippy::disallowed_methods, reason = "this is the door")]
    fn machine_run(&self) -> Option<String> {
        let id = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        Some(id.trim().to_owned()).filter(|id| !id.is_empty())
    }

    #[expect(clippy::disallowed_methods, reason = "this is the door")]
    fn lock(&self, path: &Path) -> io::Result<Box<dyn LockGuard>> {
        let folder = FolderLock::take(folder_of(path)?, FlockOperation::NonBlockingLockExclusive)?;
        if !path.exists() {
            fs::File::create(path)?;
        }
        let held_here = HeldHere::take(path)?;
        let mut file = fs::OpenOptions::new().read(true).write(true).open(path)?;
        rustix::fs::fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive).map_err(would_block)?;
        if file.metadata()?.len() == 0 {
            file.write_all(b"lock")?;
        }
        Ok(Box::new(SystemLock { _file: file.into(), _held_here: held_here, _folder: folder }))
    }

    #[expect(clippy::disallowed_methods, reason = "this is the door")]
    fn lock_to_read(&self, path: &Path) -> io::Result<Option<Box<dyn LockGuard>>> {
        if !path.exists() {
            return Ok(None);
        }
        let folder = FolderLock::take(folder_of(path)?, FlockOperation::NonBlockingLockShared)?;
        let held_here = HeldHere::take(path)?;
        let file = fs::File::open(path)?;
        rustix::fs::fcntl_lock(&file, FlockOperation::NonBlockingLockShared).map_err(would_block)?;
        Ok(Some(Box::new(SystemLock { _file: file.into(), _held_here: held_here, _folder: folder })))
    }

    fn lock_folder(&self, path: &Path) -> io::Result<Box<dyn LockGuard>> {
        Ok(Box::new(FolderLock::take(path, FlockOperation::NonBlockingLockExclusive)?))
    }

    #[expect(clippy::disallowed_methods, reason = "this is the door")]
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }
}

/// How it says that somebody else holds a lock.
fn would_block(errno: rustix::io::Errno) -> io::Error {
    match errno {
        rustix::io::Errno::ACCESS | rustix::io::Errno::AGAIN => io::Error::from(io::ErrorKind::WouldBlock),
        other => other.into(),
    }
}

fn sibling(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    PathBuf::from(name)
}

struct SystemFile {
    file: fs::File,
}

impl File for SystemFile {
    fn read_exact_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(buffer, offset)
    }

    fn try_read_exact_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<bool> {
        let wanted = buffer.len();
        let read = rustix::io::preadv2(
            &self.file,
            &mut [io::IoSliceMut::new(buffer)],
            offset,
            rustix::io::ReadWriteFlags::NOWAIT,
        );
        match read {
            // A short read means that the rest is not cached; the caller asks again where waiting is allowed.
            Ok(read) => Ok(read == wanted),
            Err(rustix::io::Errno::AGAIN) => Ok(false),
            // File systems without NOWAIT: every read counts as one that may wait.
            Err(rustix::io::Errno::OPNOTSUPP) => Ok(false),
            Err(errno) => Err(errno.into()),
        }
    }

    /// Reads it, which costs ext4 and XFS no access to the device. `POSIX_FADV_WILLNEED` would take small pages, into which a write is no faster.
    fn will_write(&self, range: std::ops::Range<u64>) {
        const PIECE_BYTES: usize = 64 << 10;
        const EXT4: rustix::fs::FsWord = 0xEF53;
        const XFS: rustix::fs::FsWord = 0x5846_5342;
        if rustix::fs::fstatfs(&self.file).is_ok_and(|found| matches!(found.f_type, EXT4 | XFS)) {
            let mut piece = vec![0; PIECE_BYTES];
            let _only_a_hint =
                range.step_by(PIECE_BYTES).try_for_each(|at| self.file.read_at(&mut piece, at).map(drop));
        }
    }

    fn write_all_at(&self, offset: u64, buffer: &[u8]) -> io::Result<()> {
        self.file.write_all_at(buffer, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn zero(&self, offset: u64, len: u64) -> io::Result<()> {
        if len == 0 {
            return Ok(());
        }
        // A hole, not ZERO_RANGE: that would take up the disk space of a whole sparse file.
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        match rustix::fs::fallocate(&self.file, flags, offset, len) {
            Ok(()) => Ok(()),
            Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::INVAL) => self.write_zeros(offset, len),
            Err(errno) => Err(errno.into()),
        }
    }
}

impl SystemFile {
    /// For file systems without holes: writes only where something stands.
    fn write_zeros(&self, offset: u64, len: u64) -> io::Result<()> {
        let zeros = [0u8; 64 * 1024];
        let mut found = [0u8; 64 * 1024];
        let len = len.min(self.size()?.saturating_sub(offset));
        let mut done = 0;
        while done < len {
            let step = (len - done).min(zeros.len() as u64);
            let piece = usize::try_from(step).unwrap_or(zeros.len());
            self.file.read_exact_at(&mut found[..piece], offset + done)?;
            if found[..piece] != zeros[..piece] {
                self.file.write_all_at(&zeros[..piece], offset + done)?;
            }
            done += step;
        }
        Ok(())
    }
}

struct SystemVolume {
    folder: fs::File,
    stands_for_files: bool,
}

/// `syncfs` of ext4 empties the device's cache. That of ext2 never does, nor XFS's when its journal is clean; Btrfs takes much longer
/// for it than for a file, and who stacks file systems loses errors.
#[expect(clippy::disallowed_methods, reason = "this is the door")]
fn is_ext4(device: u64) -> bool {
    let number = format!("{}:{}", rustix::fs::major(device), rustix::fs::minor(device));
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    // "36 35 98:0 /mnt1 /mnt2 rw,noatime master:1 - ext4 /dev/root rw"
    mounts.lines().any(|mount| mount.split(' ').nth(2) == Some(&number) && mount.contains(" - ext4 "))
}

/// Before Linux 5.18 `syncfs` may report success although the journal was not written.
fn syncfs_tells_all() -> bool {
    let name = rustix::system::uname();
    let mut numbers = name.release().to_str().unwrap_or_default().split(|c: char| !c.is_ascii_digit());
    let mut number = || numbers.next().and_then(|text| text.parse::<u32>().ok()).unwrap_or(0);
    (number(), number()) >= (5, 18)
}

impl Volume for SystemVolume {
    fn sync(&self) -> io::Result<()> {
        Ok(rustix::fs::syncfs(&self.folder)?)
    }

    fn stands_for_files(&self) -> bool {
        self.stands_for_files
    }
}

struct SystemLock {
    /// Closing the file gives the POSIX lock back; dropped before the entries below.
    _file: OwnedFd,
    _held_here: HeldHere,
    _folder: FolderLock,
}

impl LockGuard for SystemLock {}

/// A lock on the folder itself (`flock`): it belongs to this opening of the folder, so it keeps out this process as well as others, and it is
/// that of the folder and not of a name. Java does not look at it.
struct FolderLock {
    folder: OwnedFd,
}

impl Drop for FolderLock {
    /// Closing is not enough: a child process that another thread is starting shares the opening until its `exec`.
    fn drop(&mut self) {
        let _closed_anyway = rustix::fs::flock(&self.folder, FlockOperation::Unlock);
    }
}

impl LockGuard for FolderLock {}

impl FolderLock {
    #[expect(clippy::disallowed_methods, reason = "this is the door")]
    fn take(folder: &Path, operation: FlockOperation) -> io::Result<FolderLock> {
        let folder = fs::File::open(folder)?;
        rustix::fs::flock(&folder, operation).map_err(would_block)?;
        Ok(FolderLock { folder: folder.into() })
    }
}

fn folder_of(path: &Path) -> io::Result<&Path> {
    path.parent().ok_or_else(|| io::ErrorKind::InvalidInput.into())
}

/// The lock files that this process holds, by device and inode. POSIX locks do not exclude their own process, and closing any opening of the file
/// gives them back: so whoever finds the file here must not even open it. The lock on the folder does not see two folders with one file,
/// as a copy made of hard links has it.
static HELD: LazyLock<Mutex<Vec<(u64, u64)>>> = LazyLock::new(Mutex::default);

struct HeldHere {
    file: (u64, u64),
}

impl HeldHere {
    fn take(path: &Path) -> io::Result<HeldHere> {
        let found = fs::metadata(path)?;
        let file = (found.dev(), found.ino());
        let mut held = HELD.lock().unwrap_or_else(PoisonError::into_inner);
        if held.contains(&file) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        held.push(file);
        Ok(HeldHere { file })
    }
}

impl Drop for HeldHere {
    fn drop(&mut self) {
        HELD.lock().unwrap_or_else(PoisonError::into_inner).retain(|file| *file != self.file);
    }
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "the test makes what the disk finds")]
mod tests {
    use super::*;

    #[test]
    fn everything_is_read_once() {
        for count in [0, 1, 1000] {
            let read: Vec<_> = (0..count).map(|_| AtomicUsize::new(0)).collect();
            SystemDisk.read_each(count, &|number| {
                read[number].fetch_add(1, Ordering::Relaxed);
            });
            assert!(read.into_iter().all(|times| times.into_inner() == 1), "{count}");
        }
    }

    #[test]
    fn what_belongs_to_the_file_system_is_not_listed() {
        let folder = tempfile::tempdir().unwrap();
        for name in [LOST_FOUND, "topic"] {
            fs::create_dir(folder.path().join(name)).unwrap();
        }
        let names: Vec<_> = SystemDisk.list(folder.path()).unwrap().into_iter().map(|entry| entry.name).collect();
        assert_eq!(names, ["topic"]);
    }

    /// Whether the kernel knows of a record lock on the file.
    fn is_locked(path: &Path) -> bool {
        let inode = format!(":{} ", fs::metadata(path).unwrap().ino());
        let locks = fs::read_to_string("/proc/locks").unwrap();
        locks.lines().any(|lock| lock.contains("POSIX") && lock.contains(&inode))
    }

    #[test]
    fn a_folder_is_free_although_a_child_still_has_its_descriptor() {
        let folder = tempfile::tempdir().unwrap();
        let lock = FolderLock::take(folder.path(), FlockOperation::NonBlockingLockExclusive).unwrap();
        let _inherited = lock.folder.try_clone().unwrap();
        drop(lock);
        assert!(SystemDisk.lock_folder(folder.path()).is_ok());
    }

    #[test]
    fn one_store_has_one_owner_by_whatever_name_it_is_reached() {
        let folder = tempfile::tempdir().unwrap();
        let [store, link, twin] = ["store", "link", "twin"].map(|name| folder.path().join(name));
        for made in [&store, &twin] {
            fs::create_dir(made).unwrap();
        }
        std::os::unix::fs::symlink(&store, &link).unwrap();
        let lock = SystemDisk.lock(&store.join("lock")).unwrap();
        // As in a copy that is made of hard links.
        fs::hard_link(store.join("lock"), twin.join("lock")).unwrap();
        for taken in [&store, &link, &twin] {
            let refused = SystemDisk.lock(&taken.join("lock")).err().map(|error| error.kind());
            assert_eq!(refused, Some(io::ErrorKind::WouldBlock), "{}", taken.display());
        }
        assert!(is_locked(&store.join("lock")), "who was refused has not given back what the owner has");
        drop(lock);
        assert!(!is_locked(&store.join("lock")));
        drop(SystemDisk.lock(&link.join("lock")).unwrap());

        let held = SystemDisk.lock_folder(&link).unwrap();
        assert!(SystemDisk.lock_folder(&store).is_err() && SystemDisk.lock_folder(&twin).is_ok());
        drop(held);
        assert!(SystemDisk.lock_folder(&store).is_ok());
    }
}
