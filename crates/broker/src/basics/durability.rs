//! The conditions that an append must meet before it is acknowledged.

/// The durability that a record must reach before its response is sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Durability {
    /// Whether the record must be flushed to this broker's disk.
    pub flush: bool,
    /// The number of followers that must have the record.
    pub replicas: usize,
    /// Whether the DLedger group must have committed the record.
    pub commit: bool,
    /// Whether the record must also be dispatched, because it takes effect only then.
    pub dispatch: bool,
}

impl Durability {
    /// Whether there is nothing to wait for.
    #[must_use]
    pub(crate) fn is_immediate(self) -> bool {
        self == Durability::default()
    }
}
