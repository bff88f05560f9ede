//! The choice between reads that may block and reads that may not.

/// Whether a read may wait for the device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadMode {
    /// Never waits, for use in async tasks. Fails with [`super::ReadError::WouldBlock`] if the bytes are not in the
    /// page cache.
    CacheOnly,
    /// May wait, for use in jobs on the I/O pool.
    Blocking,
}
