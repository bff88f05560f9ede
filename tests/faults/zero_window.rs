//! The zeros ahead of the commit log on real file systems that fill up and lose their unflushed data. This needs root
//! and a loop device, so only `.ci/release` runs it.

use crate::support::cluster::{Cluster, Mode};
use crate::support::namespaces::{run_isolated, run_script};
use crate::support::{TestClient, TestResult, skip, zero_window};

/// The broker does not check the disk again, so it learns of a full disk only from its writes.
const SETTINGS: &str = "[defaults]\nflushDiskType = 'SYNC_FLUSH'\ncleanResourceInterval = 3600000\n";

#[test]
fn slow_no_message_is_lost_on_ext4() -> TestResult<()> {
    on_file_system("ext4 -b 4096", Broker::survive_full_disk_and_power_loss)
}

#[test]
fn slow_no_message_is_lost_on_xfs() -> TestResult<()> {
    on_file_system("xfs", Broker::survive_full_disk_and_power_loss)
}

#[test]
fn slow_btrfs_gets_no_window() -> TestResult<()> {
    on_file_system("btrfs", |broker| {
        broker.send(10)?;
        assert!(!broker.has_window());
        Ok(())
    })
}

/// Runs `test` with a broker on a new file system. `format` is its type, and any options for `mkfs`.
fn on_file_system(format: &str, test: impl FnOnce(&mut Broker) -> TestResult<()>) -> TestResult<()> {
    if !rustix::process::geteuid().is_root() || run_script(&format!("mkfs.{format} -V; xfs_io -V")).is_err() {
        skip(&format!("needs root, xfs_io and mkfs.{format}"));
        return Ok(());
    }
    run_isolated(|| {
        run_script("ip link set lo up")?;
        let mut cluster = Cluster::builder(Mode::MasterSlave).hosts(1).settings(SETTINGS).build();
        let dir = cluster.host("a").data_dir.display().to_string();
        run_script(&format!(
            "mkdir {dir}; truncate -s 400M {dir}.image; mkfs.{format} -q {dir}.image; mount -o loop {dir}.image {dir}"
        ))?;
        cluster.host_mut("a").start();
        cluster.await_ready(1);
        cluster.shell().ok("topic create t --queues 1");
        let mut broker = Broker { cluster, dir, acknowledged: Vec::new() };
        test(&mut broker)?;
        broker.cluster.host_mut("a").stop();
        run_script(&format!("umount {}", broker.dir))
    })
}

struct Broker {
    cluster: Cluster,
    /// The mount point.
    dir: String,
    acknowledged: Vec<String>,
}

impl Broker {
    fn send(&mut self, count: usize) -> TestResult<()> {
        tokio::runtime::Runtime::new()?.block_on(async {
            let client = TestClient::new();
            for _ in 0..count {
                let body = format!("{:03000}", self.acknowledged.len());
                client.send(&self.cluster.host("a").broker("a"), "t", &body).await?;
                self.acknowledged.push(body);
            }
            Ok(())
        })
    }

    fn has_window(&self) -> bool {
        zero_window::exists(&self.cluster.host("a").store("a"))
    }

    fn survive_full_disk_and_power_loss(&mut self) -> TestResult<()> {
        let dir = self.dir.clone();
        run_script(&format!(
            "cd {dir}; fallocate -l 200K spare; touch filler
             for step in 16M 1M 64K 4K; do
               while fallocate -o $(stat -c %s filler) -l $step filler 2>/dev/null; do :; done
             done
             truncate -s 0 spare; sync -f ."
        ))?;
        self.send(10)?;
        assert!(!self.has_window(), "the disk has space for the messages, but not for a window");

        run_script(&format!("truncate -s 0 {dir}/filler; sync -f {dir}"))?;
        self.send(100)?;
        assert!(self.has_window());

        // A file system that is shut down writes neither its dirty pages nor its journal.
        run_script(&format!("mountpoint -q {dir}; xfs_io -x -c shutdown {dir}"))?;
        self.cluster.host_mut("a").kill();
        run_script(&format!(
            "umount {dir}; mount -o loop {dir}.image {dir}; printf '1\\nearlier-boot' >{dir}/a/abort"
        ))?;
        self.cluster.host_mut("a").start();
        self.cluster.await_ready(1);
        let read = self.cluster.shell().ok("read t");
        assert!(read.lines().eq(&self.acknowledged), "{} messages were read", read.lines().count());
        Ok(())
    }
}
