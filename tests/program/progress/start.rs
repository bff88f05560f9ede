//! Where a group starts in a queue in which it has no offset.

use super::*;

fn pull_and_pop_groups(topic: &str) -> [Group; 2] {
    [Group::new("pulling", topic, Mode::Pull), Group::new("popping", topic, Mode::Pop)]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_that_is_away_gets_all_of_an_added_queue_or_broker_even_from_the_archive() -> TestResult<()> {
    let cluster = Cluster::start(2).await?;
    cluster.set_topic(0, "t", 1, ARCHIVED).await;
    let groups = pull_and_pop_groups("t");
    for group in &groups {
        assert_eq!(cluster.consume(0, group, 1).await, 0);
    }
    cluster.set_topic(0, "t", 2, ARCHIVED).await;
    cluster.set_topic(1, "t", 2, ARCHIVED).await;
    for group in &groups {
        cluster.until_started(1, group, 1).await;
    }
    for broker in 0..2 {
        cluster.send(broker, "t", 1, 5).await;
        cluster.expire_log(broker, "t", 2).await;
        for group in &groups {
            assert_eq!(cluster.consume(broker, group, 2).await, 5, "{group:?} on broker {broker}");
        }
    }

    // `group delete` also removes the offsets on a broker that the group's consumers have never reached.
    cluster.set_topic(0, "u", 1, "").await;
    let group = Group::new("deleted", "u", Mode::Pull);
    cluster.consume(0, &group, 1).await;
    cluster.set_topic(1, "u", 1, "").await;
    cluster.until_started(1, &group, 0).await;
    cluster.shell.ok("group delete deleted --yes");
    assert_eq!(cluster.offset(1, &group, 0, false).await, None);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_group_that_asks_for_the_end_reads_no_queue_from_the_archive() -> TestResult<()> {
    let cluster = Cluster::start(1).await?;
    cluster.set_topic(0, "t", 3, ARCHIVED).await;
    for queue in 0..3 {
        cluster.send(0, "t", queue, 4).await;
    }
    cluster.expire_log(0, "t", 3).await;
    for group in pull_and_pop_groups("t") {
        // The group has an offset in the first queue by the time that it starts in the others.
        assert_eq!(cluster.consume(0, &group, 3).await, 0, "{group:?}");
        let from_first = Group { name: format!("{}-all", group.name), starts_at_first: true, ..group };
        assert_eq!(cluster.consume(0, &from_first, 3).await, 12, "{from_first:?}");
    }
    cluster.send(0, "t", 2, 2).await;
    for group in pull_and_pop_groups("t") {
        assert_eq!(cluster.consume(0, &group, 3).await, 2, "{group:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_gets_all_of_a_broker_that_was_added_while_its_own_was_down() -> TestResult<()> {
    let mut cluster = Cluster::start(1).await?;
    let port = free_port();
    let old_broker = cluster.running.start_peer(&broker_table("b", port), |env| env).await?;
    cluster.addresses.push(format!("127.0.0.1:{port}"));
    cluster.set_topic(1, "t", 1, "").await;
    let group = Group::new("g", "t", Mode::Pull);
    cluster.consume(1, &group, 1).await;
    let old_dir = old_broker.stop().await;

    cluster.set_topic(0, "t", 1, ARCHIVED).await;
    cluster.send(0, "t", 0, 3).await;
    cluster.expire_log(0, "t", 1).await;
    let store = format!("storePathRootDir = {:?}\n", old_dir.path().join("b"));
    let _returned = cluster.running.start_peer(&(broker_table("b", port) + &store), |env| env).await?;
    cluster.until_started(0, &group, 0).await;
    assert_eq!(cluster.consume(0, &group, 1).await, 3);
    Ok(())
}
