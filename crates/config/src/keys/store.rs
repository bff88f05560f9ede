//! Keys of a broker's store (Java: `MessageStoreConfig`).
//!
//! Each entry has a name, a type, a default and a description. In `Key::with_derived_default`, the default is not a
//! value but a text that says how the value is determined. `reloadable` keys can be changed at run time, and `clamped`
//! keys turn an out-of-range value into the nearest bound.

use super::{I32_MAX, Key, Kind, bytes, int, millis};
use crate::units::TimeUnit;

const KIB: i64 = 1 << 10;
const MIB: i64 = 1 << 20;
const HOUR_MILLIS: i64 = 3_600_000;
const DAY_MILLIS: i64 = 24 * HOUR_MILLIS;

pub(super) const DELAY_LEVELS: &str = "1s 5s 10s 30s 1m 2m 3m 4m 5m 6m 7m 8m 9m 10m 20m 30m 1h 2h";

pub(super) const KEYS: &[Key] = &[
    Key::with_derived_default(
        "storePathRootDir",
        Kind::Path,
        "$HOME/store",
        "Root directory of the broker's store. No two brokers may share it.",
    ),
    Key::with_derived_default(
        "storePathCommitLog",
        Kind::Path,
        "commitlog under storePathRootDir",
        "Directory of the commit log.",
    ),
    Key::new(
        "mappedFileSizeCommitLog",
        bytes(4 * KIB, I32_MAX),
        "1GiB",
        "Size of one file of the commit log; it cannot be changed once there are files.",
    ),
    Key::new(
        "mappedFileSizeConsumeQueue",
        bytes(20, I32_MAX),
        "6000000",
        "Size of one consume queue file, at 20 bytes per message. It cannot be changed once files exist.",
    ),
    Key::new(
        "flushDiskType",
        Kind::Words(&["ASYNC_FLUSH", "SYNC_FLUSH"]),
        "SYNC_FLUSH",
        "Whether a send is acknowledged before (ASYNC_FLUSH) or after (SYNC_FLUSH) its message is fsynced to disk.",
    )
    .reloadable(),
    Key::new(
        "flushIntervalCommitLog",
        millis(1, HOUR_MILLIS),
        "500",
        "With ASYNC_FLUSH, the interval between fsyncs of the commit log. A flush starts sooner when 8 MiB are \
         pending.",
    )
    .reloadable(),
    Key::new(
        "flushCommitLogLeastPages",
        int(0, I32_MAX),
        "4",
        "With ASYNC_FLUSH, the minimum number of dirty 4 KiB pages for a periodic flush. Less data waits for \
         flushCommitLogThoroughInterval.",
    )
    .reloadable(),
    Key::new(
        "flushCommitLogThoroughInterval",
        millis(1, DAY_MILLIS),
        "10000",
        "With ASYNC_FLUSH, how often the commit log is fsynced regardless of how little data is pending.",
    )
    .reloadable(),
    Key::without_effect(
        "flushIntervalConsumeQueue",
        millis(1, HOUR_MILLIS),
        "1000",
        "Not needed: consume queues are fsynced together, at least every flushConsumeQueueThoroughInterval, and \
         entries lost in a crash are rebuilt from the commit log.",
    ),
    Key::without_effect(
        "flushConsumeQueueLeastPages",
        int(0, I32_MAX),
        "2",
        "Not needed, for the same reason as flushIntervalConsumeQueue.",
    ),
    Key::new(
        "flushConsumeQueueThoroughInterval",
        millis(1, DAY_MILLIS),
        "60000",
        "How often all pending consume queue data is fsynced.",
    )
    .reloadable(),
    Key::new(
        "syncFlushTimeout",
        millis(1, HOUR_MILLIS),
        "5000",
        "With SYNC_FLUSH, how long a send waits for the fsync before the broker responds with FLUSH_DISK_TIMEOUT.",
    )
    .reloadable(),
    Key::new("deleteWhen", Kind::HoursOfDay, "04", "Hours of the local day in which expired files are deleted.")
        .reloadable(),
    Key::new(
        "fileReservedTime",
        Kind::Time { unit: TimeUnit::Hours, min: 0, max: 1_000_000 },
        "72",
        "Files expire this long after their last message.",
    )
    .reloadable(),
    Key::new("deleteFileBatchMax", int(1, 1000), "10", "Maximum number of files deleted in one cleanup round.")
        .reloadable(),
    Key::without_effect(
        "deleteCommitLogFilesInterval",
        millis(0, HOUR_MILLIS),
        "100",
        "Not needed: files are deleted in the background, without blocking the broker.",
    ),
    Key::new("cleanResourceInterval", millis(100, DAY_MILLIS), "10000", "Interval between checks for files to delete."),
    Key::without_effect(
        "destroyMapedFileIntervalForcibly",
        millis(0, DAY_MILLIS),
        "120000",
        "Not needed: a read in progress continues after its file is deleted, and deletion does not wait for it.",
    ),
    Key::new(
        "diskMaxUsedSpaceRatio",
        int(10, 95),
        "75",
        "Disk usage in percent above which expired files are deleted at any hour.",
    )
    .clamped()
    .reloadable(),
    Key::new(
        "diskSpaceCleanForciblyRatio",
        int(30, 85),
        "85",
        "Disk usage in percent above which files are deleted before they expire.",
    )
    .clamped()
    .reloadable(),
    Key::new("diskSpaceWarningLevelRatio", int(35, 99), "90", "Disk usage in percent above which sends are rejected.")
        .clamped()
        .reloadable(),
    Key::with_derived_default(
        "cleanFileForciblyEnable",
        Kind::Bool,
        "only files that every group has consumed",
        "Whether files are deleted before they expire when the disk is full or the store has reached \
         limits.max_store_size. With true, that includes unread messages.",
    )
    .reloadable(),
    Key::new(
        "replicasPerDiskPartition",
        int(0, I32_MAX),
        "1",
        "Number of brokers, in all processes, that share this broker's disk. With 0 or 1, the disk is divided equally \
         among this container's brokers on it.",
    )
    .reloadable(),
    Key::without_effect(
        "logicalDiskSpaceCleanForciblyThreshold",
        Kind::Text,
        "0.8",
        "Not needed: a broker above its share deletes files only above diskSpaceCleanForciblyRatio. For a limit that \
         always applies, set limits.max_store_size.",
    ),
    Key::new(
        "maxMessageSize",
        bytes(KIB, 16 * MIB),
        "4MiB",
        "Maximum size of a message body. No body may exceed 16MiB minus 64KiB, so that its retries fit into a response.",
    )
    .clamped()
    .reloadable(),
    Key::new(
        "enableLmq",
        Kind::Bool,
        "false",
        "Serve light message queues and %LMQ% groups, and keep consumer offsets in lmqConsumerOffset.json. Lite topics \
         work without it.",
    ),
    Key::new(
        "enableMultiDispatch",
        Kind::Bool,
        "false",
        "With enableLmq, add each message to the light message queues that its property INNER_MULTI_DISPATCH lists.",
    ),
    Key::new("messageIndexEnable", Kind::Bool, "true", "Maintain the index for queries by message key."),
    Key::without_effect(
        "messageIndexSafe",
        Kind::Bool,
        "false",
        "Not needed: after a crash the index is always truncated to its known-good part and rebuilt from the commit \
         log.",
    ),
    Key::new(
        "maxHashSlotNum",
        int(1, I32_MAX / 4),
        "5000000",
        "Hash slots of one index file; it cannot be changed once there are files.",
    ),
    Key::new(
        "maxIndexNum",
        int(2, I32_MAX / 20),
        "20000000",
        "Entries of one index file; it cannot be changed once there are files.",
    ),
    Key::new("maxMsgsNumBatch", int(1, 10_000), "64", "Maximum number of messages that one query by key returns.")
        .reloadable(),
    Key::new("checkCRCOnRecover", Kind::Bool, "true", "Check the CRC of message bodies when the store is recovered."),
    Key::new(
        "enabledAppendPropCRC",
        Kind::Bool,
        "true",
        "Add a 20-byte checksum to each new record, which covers its header, topic and properties as well as its body.",
    ),
    Key::without_effect(
        "forceVerifyPropCRC",
        Kind::Bool,
        "false",
        "Record checksums are always checked where a broker has written them, and a record without one is kept.",
    ),
    Key::new(
        "maxTransferBytesOnMessageInMemory",
        bytes(KIB, 256 * MIB),
        "256KiB",
        "Maximum number of bytes in one pull from the recent part of the commit log.",
    )
    .reloadable(),
    Key::new(
        "maxTransferCountOnMessageInMemory",
        int(1, 100_000),
        "32",
        "Maximum number of messages in one pull from the recent part of the commit log.",
    )
    .reloadable(),
    Key::new(
        "maxTransferBytesOnMessageInDisk",
        bytes(KIB, 256 * MIB),
        "64KiB",
        "Maximum number of bytes in one pull from the older part of the commit log.",
    )
    .reloadable(),
    Key::new(
        "maxTransferCountOnMessageInDisk",
        int(1, 100_000),
        "8",
        "Maximum number of messages in one pull from the older part of the commit log.",
    )
    .reloadable(),
    Key::new(
        "accessMessageInMemoryMaxRatio",
        int(0, 100),
        "40",
        "Size of the part of the commit log that counts as recent (in memory), as a percentage of physical memory.",
    )
    .reloadable(),
    Key::new(
        "osPageCacheBusyTimeOutMills",
        millis(1, HOUR_MILLIS),
        "1000",
        "While a commit log write has been in progress for this long, new sends get a busy response.",
    )
    .reloadable(),
    Key::new("messageDelayLevel", Kind::Delays, DELAY_LEVELS, "The delay levels, level 1 first."),
    Key::new(
        "flushDelayOffsetInterval",
        millis(100, HOUR_MILLIS),
        "10000",
        "How often the delivery offsets of the delay levels are saved.",
    )
    .reloadable(),
];
