//! Tests of stores that share one disk, and of a store's maximum size.
//!
//! A `World` is one store. A message takes about 1 KiB, a commit log file 8 KiB and the disk 1 MiB.

use std::path::{Path, PathBuf};
use std::time::Duration;

use mqcontainer_config::FlushDiskType;
use mqcontainer_env::{DeviceId, Disk, Freeing, PoolId};
use mqcontainer_protocol::ids::{Millis, PhysicalOffset};
use mqcontainer_protocol::topic_name::DLEDGER_EPOCH;
use mqcontainer_store::{AppendError, DiskShare, DiskShares, SpaceLimits, Standing, StoreLimit};

use crate::disk::{Crash, SimDisk};
use crate::store::replication::{bytes_at, catch_up, follower};
use crate::store::retention::expire_all;
use crate::store::world::{LOG_FILE_BYTES, World, options};

const DISK_BYTES: usize = 1 << 20;
const MAX_BYTES: u64 = 20 * LOG_FILE_BYTES;
const SIZE_LIMIT: SpaceLimits =
    SpaceLimits { max_bytes: Some(MAX_BYTES), brokers_per_disk: 1, cleans_only_consumed: false };

/// A disk, and the table of the container whose stores are on it.
struct Host {
    disk: SimDisk,
    shares: DiskShares,
}

impl Host {
    fn new() -> Host {
        let disk = SimDisk::new(1);
        disk.set_size(DISK_BYTES);
        Host { disk, shares: DiskShares::default() }
    }

    /// Returns the same disk, as another process sees it.
    fn other_process(&self) -> Host {
        Host { disk: self.disk.clone(), shares: DiskShares::default() }
    }

    fn open(&self, name: &str) -> World {
        let mut world = new_world();
        world.store = None;
        world.disk = self.disk.clone();
        world.options.store.root = PathBuf::from("/").join(name);
        world.options.store.commit_log = world.options.store.root.join("commitlog");
        world.open();
        world.store().share_disks(self.shares.clone());
        world.run_until_idle();
        world
    }

    fn used_percent(&self) -> usize {
        self.disk.used_bytes() * 100 / DISK_BYTES
    }

    /// Deleting a commit log file frees nearly one percent, and the files derived from it a little more.
    fn is_just_below(&self, percent: usize) -> bool {
        (percent - 2..percent).contains(&self.used_percent())
    }

    /// Lets another program fill the disk up to `percent`.
    fn fill_to(&self, percent: usize) {
        let bytes = (DISK_BYTES * percent / 100).saturating_sub(self.disk.used_bytes());
        self.disk.replace(Path::new(&format!("/other-{percent}")), &vec![1; bytes], None).unwrap();
    }
}

/// Returns a store that writes its queues and its index at once, so that the disk usage follows the sends.
fn new_world() -> World {
    let mut options = options(FlushDiskType::Sync);
    options.store.flush.consume_queue_thorough_interval = Duration::ZERO;
    World::with_options(1, options)
}

fn send(world: &mut World) -> Result<(), AppendError> {
    let result = world.append_one("t", 0, 850).map(drop);
    world.run_until_idle();
    result
}

fn send_all(world: &mut World, count: usize) {
    (0..count).for_each(|_| send(world).unwrap());
}

/// Returns the reason of the first refusal.
fn send_until_refused(world: &mut World) -> String {
    (0..2_000).find_map(|_| send(world).err()).expect("a send must be refused").to_string()
}

/// Runs the disk usage checks of `seconds` seconds.
fn wait(world: &mut World, seconds: i64) {
    for _ in 0..seconds / 10 {
        world.now += 10_000;
        world.run_until_idle();
    }
}

fn disable_forced_cleaning(world: &mut World) {
    let mut settings = world.options.store.clone();
    settings.retention.clean_forcibly = false;
    world.store().reconfigure(&settings);
}

fn has_deleted(world: &World) -> bool {
    world.view().usage().log_start > PhysicalOffset(0)
}

fn share(world: &World) -> DiskShare {
    world.view().usage().share
}

/// Returns a quiet store with a tenth of the disk, and a busy one that has filled the rest and refuses sends.
fn quiet_and_stuck(host: &Host) -> [World; 2] {
    let [mut quiet, mut busy] = ["quiet", "busy"].map(|name| host.open(name));
    disable_forced_cleaning(&mut busy);
    send_all(&mut quiet, 100);
    let reason = send_until_refused(&mut busy);
    assert!(reason.contains("this broker uses more than its share"), "{reason}");
    assert!((89..=90).contains(&host.used_percent()), "{}", host.used_percent());
    [quiet, busy]
}

#[test]
fn a_store_deletes_nothing_below_the_threshold_and_then_only_for_its_own_use() {
    let host = Host::new();
    let [mut quiet, mut busy] = ["quiet", "busy"].map(|name| host.open(name));
    send_all(&mut quiet, 100);
    while host.used_percent() < 84 {
        send_all(&mut busy, 1);
    }
    wait(&mut busy, 20);
    assert!(share(&busy).standing == Standing::AboveShare && !has_deleted(&busy));
    // The quiet store's writes pass the threshold, and it notices that first.
    send_all(&mut quiet, 40);
    wait(&mut quiet, 120);
    assert!(host.used_percent() > 85 && !has_deleted(&quiet));
    wait(&mut busy, 10);
    assert!(has_deleted(&busy) && host.is_just_below(85));
}

#[test]
fn a_store_within_its_share_pays_only_after_its_neighbor_has_failed_to() {
    let host = Host::new();
    let [mut quiet, _busy] = quiet_and_stuck(&host);
    send_all(&mut quiet, 20);
    wait(&mut quiet, 600);
    assert!(host.used_percent() > 90 && !has_deleted(&quiet));

    let reason = send_until_refused(&mut quiet);
    assert!(reason.contains("half of the rest"), "{reason}");
    assert!((94..=95).contains(&host.used_percent()), "{}", host.used_percent());
    wait(&mut quiet, 50);
    assert!(!has_deleted(&quiet));
    wait(&mut quiet, 30);
    assert!(has_deleted(&quiet) && host.is_just_below(93));
    send_all(&mut quiet, 1);
}

#[test]
fn a_stopped_neighbor_counts_until_its_files_are_removed() {
    let host = Host::new();
    let [mut quiet, busy] = quiet_and_stuck(&host);
    drop(busy);
    wait(&mut quiet, 120);
    send_all(&mut quiet, 1);
    assert!(share(&quiet).standing == Standing::WithinShare && !has_deleted(&quiet));
    host.disk.remove_dir(Path::new("/busy")).unwrap();
    wait(&mut quiet, 10);
    assert_eq!(share(&quiet).standing, Standing::Unshared);
}

#[test]
fn the_files_of_a_neighbor_that_has_not_started_do_not_count_as_those_of_another_program() {
    let host = Host::new();
    for mut world in quiet_and_stuck(&host) {
        world.stop();
    }
    let log_dirs = ["/quiet/commitlog", "/busy/commitlog"].map(PathBuf::from);
    let mut quiet = Host { shares: DiskShares::expecting(log_dirs), ..host }.open("quiet");
    wait(&mut quiet, 120);
    assert!(!has_deleted(&quiet) && quiet.view().bytes_available_for_sends() > 0);
}

#[test]
fn replicas_per_disk_partition_protects_a_store_from_one_in_another_process() {
    let host = Host::new();
    let mut quiet = host.open("quiet");
    let mut busy = host.other_process().open("busy");
    for world in [&mut quiet, &mut busy] {
        world.store().set_space_limits(SpaceLimits { brokers_per_disk: 2, ..SpaceLimits::default() });
    }
    send_all(&mut quiet, 100);
    while host.used_percent() < 84 {
        send_all(&mut busy, 1);
    }
    send_all(&mut quiet, 40);
    assert!(host.used_percent() > 85 && !has_deleted(&quiet));
    assert_eq!(share(&quiet).share_bytes, DISK_BYTES as u64 * 85 / 100 / 2);
    wait(&mut busy, 10);
    assert!(host.is_just_below(85));
}

#[test]
fn the_largest_store_pays_first_for_another_program() {
    let host = Host::new();
    let [mut small, mut large] = ["small", "large"].map(|name| host.open(name));
    send_all(&mut small, 100);
    send_all(&mut large, 350);
    host.fill_to(92);
    send_all(&mut small, 1);
    wait(&mut small, 20);
    wait(&mut large, 20);
    assert!(!has_deleted(&small) && has_deleted(&large) && host.is_just_below(85));

    // Once the program has taken all the room, the thresholds apply to both.
    for percent in 95..=99 {
        host.fill_to(percent);
        wait(&mut large, 30);
        wait(&mut small, 30);
    }
    assert!(has_deleted(&small));
    assert!(send(&mut small).is_err() && send(&mut large).is_err());
}

#[test]
fn a_replica_within_its_share_keeps_its_files_and_follows_its_master() {
    let host = Host::new();
    let [_quiet, _busy] = quiet_and_stuck(&host);
    let mut master = World::new(2, FlushDiskType::Sync);
    let mut replica = host.open("replica");
    replica.store().follow_master();
    for _ in 0..24 {
        send_all(&mut master, 1);
        catch_up(&master, &mut replica, 4_096);
        wait(&mut replica, 10);
    }
    assert!(host.used_percent() > 90 && !has_deleted(&replica));
    assert_eq!(replica.store().written(), master.store().written());
}

#[test]
fn a_replica_above_its_share_gives_up_pinned_files_before_its_neighbor_pays() {
    let host = Host::new();
    let [mut quiet, mut replica] = ["quiet", "replica"].map(|name| host.open(name));
    send_all(&mut quiet, 100);
    let mut master = World::new(2, FlushDiskType::Sync);
    replica.store().follow_master();
    replica.store().pin_pending_work_from(Some(PhysicalOffset(0)));
    let mut peak_percent = 0;
    while !has_deleted(&replica) {
        send_all(&mut master, 1);
        catch_up(&master, &mut replica, 4_096);
        peak_percent = peak_percent.max(host.used_percent());
        replica.run_until_idle();
    }
    assert!((91..=92).contains(&peak_percent), "{peak_percent}");
}

#[test]
fn a_replica_at_its_limit_accepts_the_messages_in_flight_and_then_only_the_brokers_own_records() {
    let host = Host::new();
    let [_quiet, mut replica] = ["quiet", "replica"].map(|name| host.open(name));
    let mut master = World::new(2, FlushDiskType::Sync);
    replica.store().follow_master();
    disable_forced_cleaning(&mut replica);
    let mut replicate = |replica: &mut World, topic| {
        master.append_one(topic, 0, 850).unwrap();
        master.run_until_idle();
        wait(replica, 10);
        let now = Millis(replica.now);
        let mut at = replica.store().written();
        while let Some(bytes) = bytes_at(&master, at, 4_096) {
            at = replica.store().append_replicated(at, bytes, now)?;
        }
        Ok(())
    };
    (0..200).for_each(|_| replicate(&mut replica, "t").unwrap());
    host.fill_to(91);
    (0..6).for_each(|_| replicate(&mut replica, "t").unwrap());
    assert_eq!(share(&replica).standing, Standing::AboveShare);

    host.fill_to(96);
    assert_eq!(replicate(&mut replica, "t"), Ok(()));
    (0..10).for_each(|_| replicate(&mut replica, DLEDGER_EPOCH).unwrap());
    assert!(matches!(replicate(&mut replica, "t"), Err(AppendError::DiskFull(_))));
}

#[test]
fn sends_stop_soon_after_a_start_on_a_disk_that_another_program_has_filled() {
    let log_dirs = ["/first/commitlog", "/second/commitlog"].map(PathBuf::from);
    let host = Host { shares: DiskShares::expecting(log_dirs), ..Host::new() };
    host.fill_to(91);
    let [mut first, _second] = ["first", "second"].map(|name| host.open(name));
    first.now += 1_000;
    first.run_until_idle();
    assert!(matches!(send(&mut first), Err(AppendError::DiskFull(_))));
}

#[test]
fn space_that_shows_late_is_freed_only_once() {
    for freeing in [Freeing::AfterSync, Freeing::Within(Duration::from_secs(30))] {
        let host = Host::new();
        let mut stores = ["small", "large"].map(|name| host.open(name));
        send_all(&mut stores[0], 200);
        send_all(&mut stores[1], 500);
        host.disk.set_freeing(freeing);
        for percent in [88, 89] {
            host.fill_to(percent);
            for second in 0..60 {
                if second == 30 {
                    host.disk.finish_freeing();
                }
                for world in &mut stores {
                    world.now += 1_000;
                    world.run_until_idle();
                }
            }
            assert!(host.is_just_below(85), "{freeing:?}: {}", host.used_percent());
        }
        assert!(!has_deleted(&stores[0]), "{freeing:?}");
    }
}

#[test]
fn a_separate_queue_disk_gets_time_to_show_each_deletion() {
    let mut world = new_world();
    send_all(&mut world, 80);
    world.disk.set_freeing(Freeing::Within(Duration::from_secs(30)));
    world.disk.mount_separately(&world.options.store.consume_queue(), 0.87);
    for deleted_files in [1, 2] {
        wait(&mut world, 30);
        assert_eq!(world.view().usage().log_start.0.unsigned_abs(), deleted_files * LOG_FILE_BYTES);
    }
}

#[test]
fn stores_on_different_devices_divide_a_pool_that_is_detected_or_named() {
    for name in [None, Some("tank")] {
        let host = Host::new();
        host.disk.mount_separately(Path::new("/quiet"), 0.0);
        if name.is_none() {
            host.disk.set_pool(Path::new("/quiet"), PoolId::whole(DeviceId(1)));
        }
        let [mut quiet, mut busy] = ["quiet", "busy"].map(|name| host.open(name));
        quiet.store().name_disk_pool(name);
        busy.store().name_disk_pool(name);
        send_all(&mut quiet, 100);
        send_all(&mut busy, 600);
        host.fill_to(88);
        wait(&mut quiet, 20);
        wait(&mut busy, 20);
        assert!(!has_deleted(&quiet) && host.is_just_below(85), "{name:?}");
    }
}

#[test]
fn a_store_with_a_quota_does_not_wait_for_a_larger_one_on_the_same_device() {
    for is_named in [false, true] {
        let host = Host::new();
        let quota = Host { shares: host.shares.clone(), ..Host::new() };
        quota.disk.set_size(DISK_BYTES / 2);
        if !is_named {
            quota.disk.set_pool(Path::new("/"), PoolId { device: DeviceId(1), part: 7 });
        }
        let mut large = host.open("large");
        let mut small = quota.open("small");
        large.store().name_disk_pool(is_named.then_some("large"));
        small.store().name_disk_pool(is_named.then_some("small"));
        send_all(&mut large, 600);
        send_all(&mut small, 600);
        assert_eq!(share(&small).standing, Standing::Unshared);
        assert!(has_deleted(&small) && !has_deleted(&large));
    }
}

/// Returns a store with a maximum size, on a large and empty disk.
fn sized(mut world: World) -> World {
    world.store().set_space_limits(SIZE_LIMIT);
    world.run_until_idle();
    world
}

fn sized_master() -> World {
    sized(new_world())
}

#[test]
fn a_store_deletes_its_oldest_files_at_its_maximum_size_and_follows_a_change_of_it() {
    let mut world = sized_master();
    for _ in 0..400 {
        send_all(&mut world, 1);
        assert!(world.disk.used_bytes() as u64 <= MAX_BYTES + LOG_FILE_BYTES, "{}", world.disk.used_bytes());
    }
    let measured = share(&world).used_bytes;
    assert!(measured.abs_diff(world.disk.used_bytes() as u64) <= LOG_FILE_BYTES, "{measured}");
    assert!(measured > MAX_BYTES - 2 * LOG_FILE_BYTES, "{measured}");

    world.store().set_space_limits(SpaceLimits { max_bytes: Some(MAX_BYTES - 4 * LOG_FILE_BYTES), ..SIZE_LIMIT });
    wait(&mut world, 30);
    assert!((14..=16).contains(&(share(&world).used_bytes / LOG_FILE_BYTES)), "{:?}", share(&world));
}

#[test]
fn without_forced_cleaning_a_store_refuses_sends_at_its_maximum_size_until_files_expire() {
    let mut world = sized_master();
    disable_forced_cleaning(&mut world);
    world.disk.set_now(world.now);
    let reason = send_until_refused(&mut world);
    assert!(reason.contains("limits.max_store_size"), "{reason}");
    wait(&mut world, 20);
    assert!(share(&world).used_bytes.abs_diff(MAX_BYTES) < LOG_FILE_BYTES && !has_deleted(&world));
    let view = world.view();
    assert!(
        view.reached_limit() == Some(StoreLimit::MaxSize) && view.has_disk_space(),
        "the size must not cause a failover"
    );
    assert!(view.bytes_available_for_sends() == 0 && view.bytes_available_for_pending_work() > MAX_BYTES);

    // No hour is in `deleteWhen`.
    world.now += 100 * 3_600_000;
    wait(&mut world, 20);
    assert!(has_deleted(&world) && world.view().reached_limit().is_none());
    send_all(&mut world, 1);
}

#[test]
fn pending_work_is_never_dropped_for_the_maximum_size() {
    let mut world = sized_master();
    world.store().pin_pending_work_from(Some(PhysicalOffset(0)));
    assert!(send_until_refused(&mut world).contains("limits.max_store_size"));
    assert_eq!(world.view().pending_deletion_end(), Some(PhysicalOffset(LOG_FILE_BYTES.cast_signed())));
    wait(&mut world, 1_200);
    assert!(!has_deleted(&world) && share(&world).used_bytes < MAX_BYTES + 3 * LOG_FILE_BYTES);

    world.store().pin_pending_work_from(None);
    wait(&mut world, 20);
    send_all(&mut world, 1);
}

#[test]
fn a_follower_without_space_drops_pending_work_only_if_it_may_delete_unread_messages() {
    for may_delete_unread in [false, true] {
        let mut master = World::new(4, FlushDiskType::Sync);
        let mut replica = follower(5, FlushDiskType::Sync);
        replica
            .store()
            .set_space_limits(SpaceLimits { cleans_only_consumed: !may_delete_unread, ..SpaceLimits::default() });
        for _ in 0..30 {
            send_all(&mut master, 1);
            catch_up(&master, &mut replica, 4_096);
        }
        replica.store().pin_pending_work_from(Some(PhysicalOffset(0)));
        replica.disk.set_used_ratio(Some(0.999));
        expire_all(&mut replica);
        wait(&mut replica, 60);
        assert_eq!(has_deleted(&replica), may_delete_unread);
    }
}

#[test]
fn a_replica_never_refuses_its_masters_data_for_its_maximum_size() {
    let mut master = World::new(4, FlushDiskType::Sync);
    let [mut deleting, mut keeping] = [5, 6].map(|seed| sized(follower(seed, FlushDiskType::Sync)));
    disable_forced_cleaning(&mut keeping);
    for _ in 0..300 {
        send_all(&mut master, 1);
        for replica in [&mut deleting, &mut keeping] {
            catch_up(&master, replica, 4_096);
            replica.run_until_idle();
        }
    }
    assert!(has_deleted(&deleting) && share(&deleting).used_bytes <= MAX_BYTES + LOG_FILE_BYTES);
    assert!(!has_deleted(&keeping) && share(&keeping).used_bytes > MAX_BYTES + 10 * LOG_FILE_BYTES);

    // As a master, it refuses sends without waiting for the next regular check.
    assert!(keeping.store().try_promote());
    keeping.run_until_idle();
    assert_eq!(keeping.view().reached_limit(), Some(StoreLimit::MaxSize));
    expire_all(&mut keeping);
    wait(&mut keeping, 60);
    assert_eq!(keeping.view().reached_limit(), None);
}

#[test]
fn files_deleted_for_a_full_disk_are_findings_unless_they_have_expired() {
    for has_expired in [false, true] {
        let host = Host::new();
        let mut world = host.open("a");
        host.disk.set_now(world.now);
        send_all(&mut world, 100);
        host.fill_to(88);
        if has_expired {
            expire_all(&mut world);
        }
        wait(&mut world, 10);
        assert!(has_deleted(&world));
        let deleted = world.view().usage().log_start.0.unsigned_abs() / LOG_FILE_BYTES;
        world.crash(Crash::Power);
        world.open();
        assert_eq!(world.view().reported_findings().unexpired_files_deleted, if has_expired { 0 } else { deleted });
    }
}

#[test]
fn files_deleted_for_the_maximum_size_are_no_findings() {
    let mut world = sized_master();
    world.disk.set_now(world.now);
    send_all(&mut world, 200);
    assert!(has_deleted(&world));
    assert_eq!(world.view().reported_findings(), Default::default());
}

#[test]
fn quarantined_data_counts_towards_the_share_but_not_towards_the_maximum_size() {
    let mut world = sized_master();
    let dir = world.options.store.root.join("set-aside/1-whole/commitlog");
    world.disk.create_dir(&dir).unwrap();
    world.disk.replace(&dir.join("0"), &vec![1; usize::try_from(MAX_BYTES).unwrap()], None).unwrap();
    send_all(&mut world, 40);
    assert!(share(&world).used_bytes > MAX_BYTES && !has_deleted(&world));
}

#[test]
fn the_shares_are_equal_as_soon_as_all_stores_have_started() {
    let names = ["a", "b", "c"];
    let log_dirs = names.map(|name| Path::new("/").join(name).join("commitlog"));
    let host = Host { shares: DiskShares::expecting(log_dirs), ..Host::new() };
    host.fill_to(20);
    let worlds = names.map(|name| host.open(name));
    let shares = worlds.each_ref().map(|world| share(world).share_bytes);
    assert!(shares.iter().all(|bytes| bytes.abs_diff(shares[2]) < shares[2] / 10), "{shares:?}");
}
