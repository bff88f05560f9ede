//! Applies the store's share of its disks (`disk_space/shares.rs`) and its maximum size (`disk_space/max_size.rs`) to the
//! result of a disk usage check.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use mqcontainer_config::Retention;
use mqcontainer_env::PoolId;
use mqcontainer_protocol::ids::{Moment, PhysicalOffset};

use super::Store;
use crate::archive::ArchiveRoom;
use crate::disk_space::DiskShare;
use crate::disk_space::late_freeing::{Observation, RecentDeletions};
use crate::disk_space::max_size::StoreSize;
use crate::disk_space::neighbors::{DiskShares, Footprint, Membership};
use crate::disk_space::provisional::ProvisionalShare;
use crate::disk_space::shares::{
    LAST_RESORT_DELAY_MILLIS, Occupant, SharedDisk, Standing, Thresholds, Verdict, judge, level,
};
use crate::options::SpaceLimits;
use crate::retention::disk_usage::DiskReport;
use crate::retention::policy::SpaceNeeds;
use crate::retention::store_files::{DirSize, FileKind};

/// The directories are measured again after this long, or when the log has gained or lost a file.
const MEASURE_INTERVAL_MILLIS: i64 = 60_000;

/// The store's limits, its place among its neighbors, and what it remembers from one disk usage check to the next.
pub(super) struct ShareState {
    pub(super) limits: SpaceLimits,
    membership: Membership,
    /// `limits.disk_pool`.
    log_pool_name: Option<Arc<str>>,
    recent_deletions: RecentDeletions,
    /// The sizes of the directories other than the commit log and the archive.
    dir_sizes: Vec<DirSize>,
    measurement: Option<Measurement>,
    /// When each file system passed the level of last resort, unless it has fallen below the warning level since.
    above_last_resort_since: BTreeMap<PoolId, Moment>,
    /// Whether the last check has told the store to delete files although it is within its share.
    is_last_resort: bool,
    /// Whether the store may soon have to delete files although it writes nothing.
    pub(super) needs_frequent_checks: bool,
}

/// When `ShareState::dir_sizes` was measured, and the first and last file that the log had then.
#[derive(Clone, Copy)]
struct Measurement {
    at: Moment,
    log_files: [i64; 2],
}

/// What a disk usage check means for this store.
pub(super) struct Assessment {
    pub(super) needs: SpaceNeeds,
    /// What the disk of the commit log demands.
    pub(super) verdict: Verdict,
    /// Whether a disk, as opposed to the maximum size, demands forced cleaning.
    pub(super) is_disk_low: bool,
    /// `None` if the store has no maximum size.
    pub(super) size: Option<StoreSize>,
    /// How much of the log unread messages may hold, if the store's share limits that.
    pub(super) held_bytes_max: Option<u64>,
}

impl ShareState {
    /// Creates the state of a store without neighbors and limits.
    pub(super) fn new(log_dir: &Path) -> ShareState {
        ShareState {
            limits: SpaceLimits::default(),
            membership: Membership::new(DiskShares::default(), log_dir.to_owned()),
            log_pool_name: None,
            recent_deletions: RecentDeletions::default(),
            dir_sizes: Vec::new(),
            measurement: None,
            above_last_resort_since: BTreeMap::new(),
            is_last_resort: false,
            needs_frequent_checks: false,
        }
    }

    pub(super) fn table(&self) -> DiskShares {
        self.membership.table.clone()
    }

    /// Judges each of the store's file systems.
    fn judge_disks(
        &mut self,
        report: &DiskReport,
        footprint: &Footprint,
        retention: &Retention,
    ) -> BTreeMap<PoolId, Verdict> {
        let now = report.input.started_at;
        let mut verdicts = BTreeMap::new();
        for (&pool, &space) in &report.space_by_pool {
            let since = self.above_last_resort_since.remove(&pool);
            let disk = SharedDisk {
                space,
                own: footprint.on(pool),
                neighbors: report.neighbors.on(footprint, pool),
                unmeasured_count: report.neighbors.unmeasured_count(),
                has_waited: since.is_some_and(|since| now.since(since) >= LAST_RESORT_DELAY_MILLIS),
            };
            let verdict = judge(&disk, thresholds(retention));
            // If each deletion restarted the wait, a store could fill the disk and refuse sends in the meantime.
            if verdict.is_above_last_resort || (since.is_some() && verdict.is_above_warning) {
                self.above_last_resort_since.insert(pool, since.unwrap_or(now));
            }
            verdicts.insert(pool, verdict);
        }
        verdicts
    }
}

impl Store {
    /// Makes this store share its disks with the other stores in `table`.
    pub fn share_disks(&mut self, table: DiskShares) {
        self.shares.membership = Membership::new(table, self.shared.options.store.commit_log.clone());
    }

    /// Names the pool of space that holds the commit log (`limits.disk_pool`). `None` leaves it to detection.
    pub fn name_disk_pool(&mut self, name: Option<&str>) {
        self.shares.log_pool_name = name.map(Arc::from);
    }

    /// Sets the limits of the store's use of the disk. They apply from the next disk usage check, which starts at once.
    pub fn set_space_limits(&mut self, limits: SpaceLimits) {
        if std::mem::replace(&mut self.shares.limits, limits) != limits {
            self.request_disk_check();
        }
    }

    /// Requests a disk usage check for a new leader, because a follower's size does not limit its writes.
    pub(super) fn check_size_after_promotion(&mut self) {
        if self.shares.limits.max_bytes.is_some() {
            self.request_disk_check();
        }
    }

    /// Returns whether the disk usage check that begins `now` must measure the directories.
    pub(super) fn is_measurement_due(&self, now: Moment) -> bool {
        self.shares.measurement.is_none_or(|last| {
            now.since(last.at) >= MEASURE_INTERVAL_MILLIS || last.log_files != self.log_files(self.written())
        })
    }

    fn log_files(&self, log_end: PhysicalOffset) -> [i64; 2] {
        [self.shared.log.start().0, self.shared.log.file_start(log_end)]
    }

    /// Decides how much space the store must free, and publishes its use of the disks to its neighbors and readers.
    pub(super) fn assess_space(&mut self, report: &DiskReport, retention: &Retention) -> Assessment {
        if let Some(dir_sizes) = &report.dir_sizes {
            let log_files = self.log_files(report.input.written);
            self.shares.dir_sizes.clone_from(dir_sizes);
            self.shares.measurement = Some(Measurement { at: report.input.started_at, log_files });
        }
        let at = report.input.started_at;
        let observation = Observation {
            at,
            log_start: self.shared.log.start(),
            log_end: report.input.written,
            available: report.disks.log.available,
        };
        self.shares.recent_deletions.observe(observation, report.log_pool.freeing);
        let footprint = self.footprint(report, retention);
        let mut verdicts = self.shares.judge_disks(report, &footprint, retention);
        self.limit_first_copy(report, retention, &footprint);
        if self.first_copy.is_running() {
            // A copy that dropped its oldest files would later pass for a complete replica.
            verdicts.values_mut().for_each(|verdict| verdict.bytes_to_free = 0);
        }
        let log = verdicts[&report.log_pool.id];
        let mut queues = report.disks.queues.map(|_| verdicts[&report.queues_pool.id]);
        if let Some(queues) = &mut queues
            && self.shares.recent_deletions.may_lag(at, report.queues_pool.freeing)
        {
            queues.bytes_to_free = 0;
        }
        let is_disk_low = log.bytes_to_free > 0 || queues.is_some_and(|queues| queues.bytes_to_free > 0);
        let size = self.size(report);

        let mut needs = SpaceNeeds::new(retention, report.disks, log, queues);
        // A share can vanish when a starting neighbor turns out not to own the used space.
        let is_share_in_doubt = log.is_above_warning && report.neighbors.unmeasured_count() > 0;
        let is_next_to_pay = is_share_in_doubt || log.standing == Standing::AboveShare && needs.is_above_max_usage;
        let size_excess = size.map_or(0, |size| size.log_bytes_to_free());
        self.shares.needs_frequent_checks =
            is_next_to_pay || size_excess > 0 || self.shares.recent_deletions.unreported_bytes() > 0;
        needs.log_bytes_to_free = needs.log_bytes_to_free.max(size_excess);
        needs.is_above_max_usage |=
            size.is_some_and(|size| size.used() > level(size.max_bytes, retention.disk_max_used_percent, 0));

        if let Some(archive) = report.archive {
            let is_on_log_disk = archive.pool == report.log_pool.id;
            self.shared.archive.set_room(archive_room(verdicts[&archive.pool], is_on_log_disk, size));
        }
        let used_bytes = footprint.on(report.log_pool.id).used;
        let max_bytes = self.shares.limits.max_bytes;
        let is_last_resort = self.may_delete_unread() && log.standing == Standing::WithinShare && log.bytes_to_free > 0;
        if !std::mem::replace(&mut self.shares.is_last_resort, is_last_resort) && is_last_resort {
            tracing::warn!(
                root = %self.shared.options.store.root.display(),
                used_bytes,
                share_bytes = log.share,
                "the disk has stayed nearly full, so this broker deletes unexpired files although it is within its \
                 share; add space, or find out why the brokers above their share free none"
            );
        }
        let share = DiskShare { used_bytes, share_bytes: log.share, max_bytes, standing: log.standing };
        let provisional = (report.neighbors.unmeasured_count() > 0).then(|| ProvisionalShare {
            table: self.shares.table(),
            log_dir: self.shared.options.store.commit_log.clone(),
            footprint: footprint.clone(),
            space: report.space_by_pool[&report.log_pool.id],
            thresholds: thresholds(retention),
        });
        self.shared.disk_status.set_share(share, provisional);
        self.shares.membership.publish(footprint);
        let held_bytes_max = self.keep_unread(report, retention, (log, size), &mut needs);
        Assessment { needs, verdict: log, is_disk_low, size, held_bytes_max }
    }

    pub(super) fn log_bytes(&self, report: &DiskReport) -> u64 {
        u64::try_from(report.input.written - self.shared.log.start()).unwrap_or(0)
    }

    /// Returns the size of the directories of one `kind` on `pool`, not counting the commit log.
    fn dir_bytes(&self, report: &DiskReport, pool: PoolId, kind: FileKind) -> u64 {
        let dirs = self.shares.dir_sizes.iter().chain(&report.archive);
        dirs.filter(|dir| dir.pool == pool && dir.kind == kind).map(|dir| dir.bytes).sum()
    }

    fn footprint(&self, report: &DiskReport, retention: &Retention) -> Footprint {
        let active_file_bytes = report.input.written.0.rem_euclid(self.shared.log.segment_bytes()).unsigned_abs();
        let consumed_bytes = self.consumed_bytes(report).unwrap_or(u64::MAX);
        let may_clean = retention.clean_forcibly && !self.first_copy.is_running() && consumed_bytes > 0;
        let occupant = |pool| {
            let bytes = |kind| self.dir_bytes(report, pool, kind);
            let is_log_disk = pool == report.log_pool.id;
            let log_bytes = if is_log_disk { self.log_bytes(report) } else { 0 };
            let deletable = if is_log_disk {
                log_bytes.saturating_sub(active_file_bytes).min(consumed_bytes)
            } else {
                bytes(FileKind::Derived)
            };
            Occupant {
                used: log_bytes + bytes(FileKind::Derived) + bytes(FileKind::Fixed) + bytes(FileKind::Quarantined),
                reclaimable: if may_clean { deletable } else { 0 },
                being_freed: if is_log_disk { self.shares.recent_deletions.unreported_bytes() } else { 0 },
                limits: SpaceLimits {
                    max_bytes: self.shares.limits.max_bytes.filter(|_| is_log_disk),
                    ..self.shares.limits
                },
                forced_percent: retention.disk_clean_forcibly_percent,
                warning_percent: retention.disk_warning_percent,
            }
        };
        let measured = self.shares.dir_sizes.iter().map(|dir| dir.pool);
        let pools: BTreeSet<PoolId> = report.space_by_pool.keys().copied().chain(measured).collect();
        let by_pool = pools.into_iter().map(|pool| (pool, occupant(pool))).collect();
        Footprint { log_pool: report.log_pool.id, log_pool_name: self.shares.log_pool_name.clone(), by_pool }
    }

    fn size(&self, report: &DiskReport) -> Option<StoreSize> {
        Some(StoreSize {
            max_bytes: self.shares.limits.max_bytes?,
            file_bytes: self.shared.log.segment_bytes().unsigned_abs(),
            log_bytes: self.log_bytes(report),
            derived_bytes: self.dir_bytes(report, report.log_pool.id, FileKind::Derived),
            fixed_bytes: self.dir_bytes(report, report.log_pool.id, FileKind::Fixed),
        })
    }
}

fn thresholds(retention: &Retention) -> Thresholds {
    Thresholds {
        forced_percent: retention.disk_clean_forcibly_percent,
        warning_percent: retention.disk_warning_percent,
    }
}

/// Decides whether the archive directory may grow. `verdict` is that of its file system.
fn archive_room(verdict: Verdict, is_on_log_disk: bool, size: Option<StoreSize>) -> ArchiveRoom {
    match verdict.standing {
        _ if is_on_log_disk && size.is_some_and(|size| size.is_beyond_cleaning()) => ArchiveRoom::FillsMaxSize,
        Standing::WithinShare => ArchiveRoom::WithinShare,
        // On the commit log's disk, an upload lets retention delete a file, so it must go on.
        Standing::AboveShare if verdict.is_full && !is_on_log_disk => ArchiveRoom::AboveShareOfFullDisk,
        Standing::AboveShare | Standing::Unshared => ArchiveRoom::Unrestricted,
    }
}
