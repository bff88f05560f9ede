//! How full a replica's disks are. The broker judges that itself, for `status`, `doctor`, the page and the alerts alike.

use serde::{Deserialize, Serialize};

/// A replica's verdict on the fuller one of its disks.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DiskState {
    /// The highest threshold that the disk exceeds.
    pub level: DiskLevel,
    /// The used part of the disk, from 0 to 1.
    pub used_ratio: f64,
    /// Whether the thresholds apply to the replica's neighbors first.
    pub is_within_share: bool,
}

/// The owner of the oldest unread message of a replica whose space is running out because of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SpaceHolder {
    /// The message's topic. The parent stands for a lite topic, and a system topic for the pending work in it.
    pub topic: String,
    /// The group that has yet to consume the message, or `None` if the topic has no group.
    pub group: Option<String>,
    /// Whether that group is broadcasting, so that its consumers do not report their progress.
    pub is_broadcasting: bool,
    /// Whether the topic can be purged.
    pub may_purge: bool,
    /// The size of the commit log from the message on, and of the pending work before it.
    pub bytes: u64,
}

/// The thresholds of a disk. The numbers are the values of `mqcontainer_disk_level`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DiskLevel {
    /// No threshold is exceeded.
    Normal = 0,
    /// Expired messages are deleted without waiting for `deleteWhen`.
    Filling = 1,
    /// Unexpired messages are deleted.
    NearlyFull = 2,
    /// Sends are rejected.
    Full = 3,
}

/// The percentages above which the levels begin.
#[derive(Clone, Copy, Debug)]
pub struct DiskThresholds {
    /// `diskMaxUsedSpaceRatio`.
    pub filling: u8,
    /// `diskSpaceCleanForciblyRatio`, unless forced cleaning is off.
    pub nearly_full: Option<u8>,
    /// `diskSpaceWarningLevelRatio`.
    pub full: u8,
}

impl DiskThresholds {
    /// Judges a disk.
    pub fn judge(self, used_ratio: f64, is_within_share: bool) -> DiskState {
        let exceeds = |percent: u8| used_ratio > f64::from(percent) / 100.0;
        let level = if exceeds(self.full) {
            DiskLevel::Full
        } else if self.nearly_full.is_some_and(exceeds) {
            DiskLevel::NearlyFull
        } else if exceeds(self.filling) {
            DiskLevel::Filling
        } else {
            DiskLevel::Normal
        };
        DiskState { level, used_ratio, is_within_share }
    }
}

impl DiskState {
    /// Returns whether the disk makes this replica reject sends.
    pub fn rejects_sends(&self) -> bool {
        self.level == DiskLevel::Full && !self.is_within_share
    }
}
