//! Startup and graceful shutdown, which must lose no acknowledged message.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use mqcontainer::State;
use mqcontainer_env::Env;

use crate::support::child::Child;
use crate::support::clock::SkippingClock;
use crate::support::faulty_disk::{Faults, FaultyDisk};
use crate::support::ports::occupy;
use crate::support::{TestClient, TestContainer, TestResult, broker_table, free_port, until};

#[tokio::test]
async fn the_number_of_threads_does_not_depend_on_the_number_of_brokers() -> TestResult<()> {
    // Other tests of this binary start threads too, so the containers run in processes of their own.
    let (mut with_one_broker, mut with_eight_brokers) = (Child::start(1)?, Child::start(8)?);
    for child in [&mut with_one_broker, &mut with_eight_brokers] {
        child.wait_until_ready()?;
    }
    let threads = |child: &Child| std::fs::read_dir(format!("/proc/{}/task", child.id())).unwrap().count();
    // Startup reads the stores on temporary threads, so wait until those have exited.
    until("both processes have the same number of threads", || async {
        threads(&with_one_broker) == threads(&with_eight_brokers)
    })
    .await;
    for child in [with_one_broker, with_eight_brokers] {
        assert_eq!(child.stop()?.code(), Some(0));
    }
    Ok(())
}

#[apply(simulated_test!)]
async fn acknowledged_messages_survive_a_graceful_shutdown() -> TestResult<()> {
    let (a, b) = (free_port(), free_port());
    let tables = broker_table("a", a) + &broker_table("b", b);
    let running = TestContainer::start(&tables).await?;
    let peer = TestClient::new();
    for port in [a, b] {
        peer.send(&format!("127.0.0.1:{port}"), "T", "first").await?;
    }
    let mut senders = Vec::new();
    for port in [a, b] {
        senders.push(tokio::spawn(async move {
            let peer = TestClient::new();
            let mut acknowledged = Vec::new();
            // Send until the broker refuses, which it does when the container shuts down.
            loop {
                let body = format!("{port}-{}", acknowledged.len());
                match peer.send(&format!("127.0.0.1:{port}"), "T", &body).await {
                    Ok(_) => acknowledged.push(body),
                    Err(_) => return acknowledged,
                }
            }
        }));
    }
    for port in [a, b] {
        peer.pull_all(&format!("127.0.0.1:{port}"), "T", 50).await?;
    }
    let dir = running.stop().await;
    // The shutdown must have released both ports.
    drop((occupy(a)?, occupy(b)?));

    let running = TestContainer::start_in(dir, &tables, |env| env).await?;
    for (sender, port) in senders.into_iter().zip([a, b]) {
        let acknowledged = sender.await?;
        // Fifty messages were pulled above, and one of them was "first", which this sender did not send.
        assert!(acknowledged.len() >= 49);
        let stored = peer.pull_all(&format!("127.0.0.1:{port}"), "T", acknowledged.len() + 1).await?;
        let stored: BTreeSet<&String> = stored.iter().collect();
        assert!(acknowledged.iter().all(|body| stored.contains(body)), "an acknowledged message is missing");
    }
    running.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shutdown_times_out_on_a_hung_disk_and_stops_other_brokers_cleanly() -> TestResult<()> {
    let (a, b) = (free_port(), free_port());
    let (dir, clock, faults) = (tempfile::tempdir()?, Arc::new(SkippingClock::default()), Arc::new(Faults::default()));
    let disk = FaultyDisk { dir: dir.path().join("a"), faults: Arc::clone(&faults) };
    let customize_env = |env| Env { disk: Arc::new(disk), clock: Arc::clone(&clock) as _, ..env };
    let TestContainer { container, dir, .. } =
        TestContainer::start_in(dir, &(broker_table("a", a) + &broker_table("b", b)), customize_env).await?;
    for port in [a, b] {
        TestClient::new().send(&format!("127.0.0.1:{port}"), "T", "m").await?;
    }
    faults.set_stuck(true);
    let supervisor = container.supervisor().clone();
    let shutdown_task = tokio::spawn(container.shutdown());
    until("broker b has stopped and broker a is blocked on the disk", || async {
        let states: Vec<State> = supervisor.brokers().into_iter().map(|broker| broker.state).collect();
        faults.blocked_calls() > 0 && matches!(&states[..], [State::Stopping, State::Stopped])
    })
    .await;
    until("the shutdown times out", || async {
        clock.advance(Duration::from_millis(200));
        shutdown_task.is_finished()
    })
    .await;
    // The shutdown returns one line for each broker whose data it could not save.
    let unsaved = shutdown_task.await?;
    faults.set_stuck(false);
    assert!(
        matches!(&unsaved[..], [reason] if reason.starts_with("DefaultCluster_a_0: its disk did not finish")),
        "{unsaved:?}"
    );
    // A broker removes its `abort` file only after a clean shutdown.
    assert!(!dir.path().join("b/abort").exists());
    Ok(())
}
