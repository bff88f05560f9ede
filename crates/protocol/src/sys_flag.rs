//! Bit flags of messages, pull requests, topics and permissions (Java: `MessageSysFlag`, `PullSysFlag`, `TopicSysFlag`,
//! `PermName`). The top-level constants are the bits of a message's `sysFlag`.

/// The body is compressed.
pub const COMPRESSED: i32 = 0x1;
/// The message has several tags.
pub const MULTI_TAGS: i32 = 0x2;
/// Mask of the two bits that hold the transaction state.
pub const TRANSACTION_MASK: i32 = 0xC;
/// Transaction state: not a transactional message.
pub const TRANSACTION_NONE: i32 = 0x0;
/// Transaction state: a half message, not yet committed or rolled back.
pub const TRANSACTION_PREPARED: i32 = 0x4;
/// Transaction state: committed.
pub const TRANSACTION_COMMIT: i32 = 0x8;
/// Transaction state: rolled back.
pub const TRANSACTION_ROLLBACK: i32 = 0xC;
/// The producer's address (born host) is IPv6.
pub const BORN_HOST_V6: i32 = 0x10;
/// The broker's address (store host) is IPv6.
pub const STORE_HOST_V6: i32 = 0x20;
/// Mask of the three bits that hold the compression type: 0 and 3 are zlib, 1 is LZ4 frame, 2 is zstd.
pub const COMPRESSION_TYPE_MASK: i32 = 0x700;

/// Returns the transaction state bits of `sys_flag`.
#[must_use]
pub fn transaction(sys_flag: i32) -> i32 {
    sys_flag & TRANSACTION_MASK
}

/// Returns `sys_flag` with its transaction bits replaced by those of `transaction`.
#[must_use]
pub fn with_transaction(sys_flag: i32, transaction: i32) -> i32 {
    sys_flag & !TRANSACTION_MASK | transaction & TRANSACTION_MASK
}

/// Bits of a pull's `sysFlag`.
pub mod pull {

    /// The broker must commit the request's `commitOffset`.
    pub const COMMIT_OFFSET: i32 = 0x1;
    /// The broker may hold the request as a long poll until messages arrive.
    pub const SUSPEND: i32 = 0x2;
    /// The header carries the subscription.
    pub const SUBSCRIPTION: i32 = 0x4;
}

/// Bits of a topic's `topicSysFlag`.
pub mod topic {
    /// The topic belongs to a unit, one site in Java's unit mode (multi-site deployments).
    pub const UNIT: i32 = 0x1;
    /// The topic has a subscriber that runs in unit mode.
    pub const UNIT_SUB: i32 = 0x2;
}

/// Bits of a topic's or broker's permission.
pub mod perm {
    /// Auto-created topics may inherit this topic's settings.
    pub const INHERIT: i32 = 0x1;
    /// Messages may be sent.
    pub const WRITE: i32 = 0x2;
    /// Messages may be read.
    pub const READ: i32 = 0x4;
    /// Java's `PERM_PRIORITY` bit, which is accepted but unused.
    pub const PRIORITY: i32 = 0x8;

    /// Whether messages may be read.
    #[must_use]
    pub fn is_readable(perm: i32) -> bool {
        perm & READ != 0
    }

    /// Whether messages may be sent.
    #[must_use]
    pub fn is_writable(perm: i32) -> bool {
        perm & WRITE != 0
    }

    /// Returns whether auto-created topics may inherit this topic's settings.
    #[must_use]
    pub fn is_inheritable(perm: i32) -> bool {
        perm & INHERIT != 0
    }

    /// Returns whether a broker accepts `perm` for a topic: 0 to 15, which includes the unused priority bit (8). Java's
    /// client allows only 0 to 7, but its broker does not check, so exported topics may have that bit.
    #[must_use]
    pub fn is_valid(perm: i32) -> bool {
        (0..16).contains(&perm)
    }
}
