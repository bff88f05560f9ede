//! The procedures of `docs/operations/backup.md` on three secured nodes under load.

use super::Site;
use crate::support::TestResult;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_the_whole_site_is_restored_from_the_backup_of_one_node() -> TestResult<()> {
    let mut site = Site::new()?;
    site.start();
    site.change("topic create t --queues 1");
    site.shell("user create shipping").ok();
    let load = site.start_load(0, "before");
    let mut acknowledged = load.advance().await;
    // This node has the slave, and may have followers of the other groups.
    site.back_up(1);
    load.advance().await;
    (0..3).try_for_each(|node| site.lose_disk(node))?;
    load.stop().await;

    (0..3).for_each(|node| site.run(node, "restore saved --new-group"));
    site.start();
    site.assert_readable(&acknowledged);
    site.shell("user show shipping").ok();
    let load = site.start_load(0, "after");
    load.advance().await;
    acknowledged.extend(load.stop().await);
    site.assert_readable(&acknowledged);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_disk_is_replaced_without_losing_a_message() -> TestResult<()> {
    let mut site = Site::new()?;
    site.start();
    site.change("topic create t --queues 1");
    let load = site.start_load(1, "load");
    load.advance().await;
    site.back_up(0);
    load.advance().await;

    // This node has the master, whose slave has messages that the backup lacks.
    site.lose_disk(0)?;
    site.run(0, "restore saved");
    site.start();
    load.advance().await;

    // This node has no master that would need a backup.
    site.lose_disk(2)?;
    site.cluster.start();
    site.forget_lost_replica().await;
    site.await_health();
    load.advance().await;
    site.assert_readable(&load.stop().await);
    Ok(())
}
