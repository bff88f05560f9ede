//! Durable brokers on loop devices, whose counters see nothing else. This needs root, so only `.ci/release` runs it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::cluster::Cluster;
use crate::support::namespaces::{run_isolated, run_script};
use crate::support::rng::SeededRng;
use crate::support::shared_journal::{Producers, await_members, is_member, pretend_reboot, stores_in};
use crate::support::shell::Exited;
use crate::support::{TestResult, broker_table, free_port, member_tables, skip, slave_table};

/// The types of file systems, with their options for `mkfs`.
const XFS: &str = "xfs";
const EXT4: &str = "ext4 -b 4096 -N 32768 -E lazy_itable_init=0";
const EXT4_WITHOUT_JOURNAL: &str = "ext4 -b 4096 -N 32768 -E lazy_itable_init=0 -O ^has_journal";
const BTRFS: &str = "btrfs";

/// The places in a device's `stat` file. Linux counts a flush as a write, too.
const WRITES: usize = 4;
const FLUSHES: usize = 15;

const POWER_FAILURES: usize = 3;

/// A file system on a loop device with a volatile cache. That cache is the page cache of an outer file system, which holds
/// the image, because a loop device turns a flush into an fsync of its image.
struct Device {
    dir: PathBuf,
    _temporary_dir: tempfile::TempDir,
}

impl Device {
    fn with(format: &str, test: impl FnOnce(&Device) -> TestResult<()>) -> TestResult<()> {
        let kind = format.split(' ').next().unwrap();
        if !rustix::process::geteuid().is_root()
            || run_script(&format!("mkfs.{kind} -V; mkfs.xfs -V; xfs_io -V")).is_err()
        {
            skip(&format!("needs root, xfsprogs and mkfs.{kind}"));
            return Ok(());
        }
        run_isolated(|| {
            let temporary_dir = tempfile::tempdir()?;
            let device = Device { dir: temporary_dir.path().join("inner"), _temporary_dir: temporary_dir };
            device.run(&format!(
                "ip link set lo up; mkdir inner outer
                 truncate -s 20G image; mkfs.xfs -q image; mount -o loop image outer
                 truncate -s 16G outer/image; mkfs.{format} -q outer/image; sync -f outer; mount -o loop outer/image inner"
            ))?;
            test(&device)
        })
    }

    fn run(&self, script: &str) -> TestResult<()> {
        run_script(&format!("cd {}; {script}", self.dir.parent().unwrap().display()))
    }

    fn count(&self, field: usize) -> usize {
        let source = Exited::run(Command::new("findmnt").args(["-no", "SOURCE"]).arg(&self.dir), b"").ok();
        let stat = Path::new("/sys/block").join(source.trim().trim_start_matches("/dev/")).join("stat");
        fs::read_to_string(stat).unwrap().split_whitespace().nth(field).unwrap().parse().unwrap()
    }

    /// Loses the page cache and the device's cache. From then on, every fsync fails.
    fn cut_power(&self) -> TestResult<()> {
        self.run("mountpoint -q outer; xfs_io -x -c shutdown outer")
    }

    fn restore_power(&self) -> TestResult<()> {
        // A loop device closes its image a moment after the unmount.
        self.run(
            "umount inner; for _ in $(seq 600); do umount outer 2>/dev/null && break; sleep 0.1; done
             mount -o loop image outer; mount -o loop outer/image inner",
        )?;
        stores_in(&self.dir).iter().try_for_each(|store| pretend_reboot(store))
    }

    /// Starts a process for each text of `[[broker]]` tables.
    fn start(&self, processes: &[String]) -> Cluster {
        let mut cluster = Cluster::empty();
        for (index, tables) in processes.iter().enumerate() {
            let root = self.dir.join("${brokerName}");
            let host = cluster.add_container(&format!("p{index}"), "127.0.0.1");
            let defaults = format!("flushDiskType = 'SYNC_FLUSH'\nslaveReadEnable = true\nstorePathRootDir = {root:?}");
            host.file.edit(&format!("[defaults]\n{defaults}\n{tables}"));
        }
        cluster.start();
        cluster
    }

    /// Loads `count` masters, and returns the increase of a counter, and how many messages each has acknowledged meanwhile.
    fn measure(&self, count: usize, is_one_process: bool, field: usize) -> TestResult<(usize, Vec<usize>)> {
        let (tables, groups) = masters(count);
        let cluster = self.start(&if is_one_process { vec![tables.concat()] } else { tables });
        let mut producers = Producers::start(groups);
        producers.advance(20);
        if is_one_process && count > 1 {
            await_members(&self.dir, count);
        }
        let (counter_before, before) = (self.count(field), producers.counts());
        producers.advance(200);
        let (after, counter_after) = (producers.counts(), self.count(field));
        producers.stop();
        drop(cluster);
        self.run("rm -r inner/m*")?;
        Ok((counter_after - counter_before, after.iter().zip(before).map(|(after, before)| after - before).collect()))
    }
}

impl Drop for Device {
    fn drop(&mut self) {
        let _unmount_result = self.run("umount -l inner outer");
    }
}

fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

/// Returns the tables of lone masters, and their groups for [`Producers`].
fn masters(count: usize) -> (Vec<String>, Vec<Vec<String>>) {
    let master = |index| {
        let port = free_port();
        (broker_table(&format!("m{index}"), port), vec![address(port)])
    };
    (0..count).map(master).unzip()
}

/// A synchronous producer sends a message only after the flush for the previous one, so each needs a flush of its own.
fn every_acknowledgement_follows_a_flush(device: &Device) -> TestResult<()> {
    for brokers in [1, 8] {
        let (flushes, acknowledged) = device.measure(brokers, true, FLUSHES)?;
        let batches = *acknowledged.iter().max().unwrap();
        println!("{brokers} brokers: {flushes} flushes for {acknowledged:?} messages");
        // The flush for the first message may precede the count.
        assert!(flushes + 1 >= batches, "{brokers} brokers: {flushes} flushes for {batches} batches");
    }
    Ok(())
}

#[test]
fn slow_every_acknowledgement_follows_a_flush_on_xfs() -> TestResult<()> {
    Device::with(XFS, every_acknowledgement_follows_a_flush)
}

#[test]
fn slow_every_acknowledgement_follows_a_flush_on_ext4() -> TestResult<()> {
    Device::with(EXT4, every_acknowledgement_follows_a_flush)
}

#[test]
fn slow_every_acknowledgement_follows_a_flush_on_ext4_without_a_journal() -> TestResult<()> {
    Device::with(EXT4_WITHOUT_JOURNAL, every_acknowledgement_follows_a_flush)
}

#[test]
fn slow_every_acknowledgement_follows_a_flush_on_btrfs() -> TestResult<()> {
    Device::with(BTRFS, every_acknowledgement_follows_a_flush)
}

/// All replicas are on the device, so none can make up for what another has lost.
fn power_failures_lose_nothing(device: &Device) -> TestResult<()> {
    let mut rng = SeededRng::from_environment();
    let (mut tables, mut groups) = masters(4);
    let (master, slave, members) = (free_port(), free_port(), [(); 3].map(|()| free_port()));
    tables.push(broker_table("pair", master) + "brokerRole = 'SYNC_MASTER'\ntotalReplicas = 2\n");
    tables.push(slave_table("pair", 1, slave, &device.dir));
    tables.extend(member_tables("group", &members, &device.dir));
    groups.extend([[master, slave].map(address).to_vec(), members.map(address).to_vec()]);
    let mut cluster = device.start(&[tables.concat()]);
    let mut producers = Producers::start(groups);
    for _ in 0..POWER_FAILURES {
        await_members(&device.dir, tables.len());
        producers.advance(rng.within(1..=200));
        device.cut_power()?;
        cluster.hosts[0].kill();
        producers.stop();
        device.restore_power()?;
        let members = stores_in(&device.dir).into_iter().filter(|store| is_member(store));
        println!("{} of {} stores were members at the failure", members.count(), tables.len());
        cluster.start();
        producers.assert_nothing_is_lost();
        producers.resume();
    }
    producers.advance(1);
    let log = cluster.hosts[0].log();
    assert!(!log.contains("the shared journal is damaged"), "{log}");
    Ok(())
}

#[test]
fn slow_power_failures_lose_nothing_on_xfs() -> TestResult<()> {
    Device::with(XFS, power_failures_lose_nothing)
}

#[test]
fn slow_power_failures_lose_nothing_on_ext4() -> TestResult<()> {
    Device::with(EXT4, power_failures_lose_nothing)
}

/// Needs `--profile sim` and a quiet machine. A debug build is so slow that only half as many sends share an fsync.
fn one_process_needs_a_quarter_of_the_operations(device: &Device) -> TestResult<()> {
    const BROKERS: usize = 16;
    let per_message = |is_one_process| {
        let (operations, acknowledged) = device.measure(BROKERS, is_one_process, WRITES)?;
        TestResult::Ok(operations as f64 / acknowledged.iter().sum::<usize>() as f64)
    };
    let (one_process, process_each) = (per_message(true)?, per_message(false)?);
    println!("operations per message: {one_process:.2} in one process, {process_each:.2} in a process each");
    assert!(one_process <= process_each / 4.0);
    Ok(())
}

#[test]
fn slow_one_process_needs_a_quarter_of_the_operations_on_xfs() -> TestResult<()> {
    Device::with(XFS, one_process_needs_a_quarter_of_the_operations)
}

#[test]
fn slow_one_process_needs_a_quarter_of_the_operations_on_ext4() -> TestResult<()> {
    Device::with(EXT4, one_process_needs_a_quarter_of_the_operations)
}
