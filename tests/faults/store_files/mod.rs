//! Damages a file of one replica, and then tries to make that replica the master. No consumer may skip a message, or
//! wait for one without a report.
//!
//! A lost table is also tried on a master that stops and starts with its whole cluster. That replica cannot fetch the
//! table before it leads.
//!
//! Each case has its own broker name, so that many share a cluster. A sample runs by default. `STORE_FILES` selects the
//! paths that contain its value, and therefore all of them if it is empty.

mod application;
mod damage;
mod lone_broker;

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use rustix::thread::{CapabilitySet, remove_capability_from_bounding_set};

use self::application::{Application, Failure};
use self::damage::{Case, Damage};
use crate::support::cluster::{Cluster, Host, Mode};
use crate::support::{DEADLINE, TestClient, until};

/// The first broker is not damaged. It shows that the test's elections work.
static BROKER_NAMES: [&str; 9] = ["intact", "b01", "b02", "b03", "b04", "b05", "b06", "b07", "b08"];

const SETTINGS: &str = "[defaults]\nflushDiskType = 'SYNC_FLUSH'\nenabledAppendPropCRC = true\n\
    mappedFileSizeCommitLog = '64KiB'\nmaxMessageSize = '16KiB'\nmappedFileSizeConsumeQueue = 200\n\
    maxHashSlotNum = 100\nmaxIndexNum = 400";

#[tokio::test]
async fn slow_no_consumer_of_a_dledger_group_skips() {
    run_cases(Mode::Dledger).await;
}

#[tokio::test]
async fn slow_no_consumer_in_controller_mode_skips() {
    run_cases(Mode::Controller).await;
}

#[tokio::test]
async fn no_consumer_of_a_configured_master_skips() {
    run_cases(Mode::MasterSlave).await;
}

#[tokio::test]
async fn a_master_that_a_controller_keeps_without_its_offsets_fetches_them() {
    let case = Case { path: "config/consumerOffset.json".to_owned(), damage: Damage::DeletedWithBackup };
    assert_eq!(run_batch(Mode::Controller, &[case], Restart::Cluster).await, [""; 0]);
}

/// What is stopped for the damage.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Restart {
    Host,
    Cluster,
}

fn is_selected(case: &Case) -> bool {
    match std::env::var("STORE_FILES") {
        Ok(part) => case.path.contains(&part),
        Err(_) => matches!(
            (case.path.as_str(), case.damage),
            ("commitlog/" | "config/", Damage::Deleted)
                | ("config/consumerOffset.json", Damage::DeletedWithBackup)
                | ("consumequeue/t/0/", Damage::Truncated)
                | ("timerlog/", Damage::Unreadable)
        ),
    }
}

async fn run_cases(mode: Mode) {
    if rustix::process::geteuid().is_root() {
        // Otherwise, the processes that this thread starts could read any file.
        remove_capability_from_bounding_set(CapabilitySet::DAC_OVERRIDE).unwrap();
        remove_capability_from_bounding_set(CapabilitySet::DAC_READ_SEARCH).unwrap();
    }
    let mut cases = Case::all();
    cases.retain(is_selected);
    assert!(!cases.is_empty(), "STORE_FILES matches no path");
    cases.retain(|case| mode == Mode::Controller || !case.path.starts_with("../controller/"));
    let (of_hosts, of_brokers): (Vec<_>, Vec<_>) = cases.into_iter().partition(Case::affects_the_host);
    let mut failures = Vec::new();
    for batch in of_brokers.chunks(BROKER_NAMES.len() - 1).chain(of_hosts.chunks(1)) {
        failures.extend(run_batch(mode, batch, Restart::Host).await);
    }
    let of_tables = Vec::from_iter(of_brokers.into_iter().filter(|case| case.damage == Damage::DeletedWithBackup));
    for batch in of_tables.chunks(BROKER_NAMES.len() - 1).filter(|_| mode != Mode::MasterSlave) {
        failures.extend(run_batch(mode, batch, Restart::Cluster).await);
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

/// Damages the host `a`, which has the configured masters. Returns a line for each case that fails.
async fn run_batch(mode: Mode, cases: &[Case], restart: Restart) -> Vec<String> {
    let names = &BROKER_NAMES[..=cases.len()];
    let mut cluster = Cluster::builder(mode).brokers(names).settings(SETTINGS).start();
    let (client, namesrv) = (&TestClient::new(), cluster.host("b").namesrv());
    let applications =
        Vec::from_iter(names.iter().map(|broker_name| Application { client, namesrv: namesrv.clone(), broker_name }));
    cluster.shell().ok("group create g");
    join_all(applications.iter().map(Application::fill)).await;
    if restart == Restart::Cluster {
        until("the host leads every broker", async || {
            try_to_elect_all(&cluster, &applications).await;
            join_all(applications.iter().map(|application| leads(&cluster, application))).await.iter().all(|it| *it)
        })
        .await;
    }
    for (application, host) in applications.iter().flat_map(|it| cluster.hosts.iter().map(move |host| (it, host))) {
        application.await_commit(&host.broker(application.broker_name)).await;
    }
    join_all(applications.iter().map(Application::schedule)).await;

    let stopped = &mut cluster.hosts[..if restart == Restart::Host { 1 } else { 3 }];
    // The last host to stop has no replica to hand over to.
    stopped.iter_mut().rev().for_each(Host::stop);
    let _damaged = Vec::from_iter(cases.iter().zip(&names[1..]).map(|(case, name)| case.apply(&stopped[0], name)));
    std::thread::scope(|scope| {
        for host in stopped {
            scope.spawn(|| {
                assert!(
                    host.try_start().inspect_err(|error| println!("{error}")).is_ok() || cases[0].affects_the_host()
                )
            });
        }
    });

    // The consumers read from the start on, until the intact broker shows that an undamaged replica would be done.
    let mut outcomes = Vec::from_iter(applications.iter().map(|_| Ok(())));
    let started_at = Instant::now();
    loop {
        let mut is_settled = cases[0].affects_the_host() || leads(&cluster, &applications[0]).await;
        assert!(is_settled || started_at.elapsed() < 2 * DEADLINE, "the intact replica was not elected");
        if mode != Mode::MasterSlave {
            try_to_elect_all(&cluster, &applications).await;
        }
        for (application, outcome) in applications.iter().zip(&mut outcomes) {
            if matches!(outcome, Err(Failure::Skips(_))) {
                continue;
            }
            *outcome = application.consume().await;
            // An elected group has two intact replicas, so only a configured master may keep its consumers waiting.
            if matches!(outcome, Err(Failure::Waits(_)))
                && mode == Mode::MasterSlave
                && is_reported(&cluster, application)
            {
                *outcome = Ok(());
            }
            is_settled &= !matches!(outcome, Err(Failure::Waits(_)));
        }
        if is_settled || started_at.elapsed() > 2 * DEADLINE {
            break;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }

    let mut failures = Vec::new();
    for (index, (application, outcome)) in applications.iter().zip(outcomes).enumerate() {
        let case = index.checked_sub(1).map(|index| &cases[index]);
        let line =
            format!("{mode:?}, {restart:?}, {case:?}, leads: {}, {outcome:?}", leads(&cluster, application).await);
        println!("{line}");
        if outcome.is_err() {
            let log = cluster.host("a").log();
            log.lines().filter(|line| line.contains(application.broker_name)).for_each(|line| println!("{line}"));
            failures.push(line);
        }
    }
    failures
}

async fn leads(cluster: &Cluster, application: &Application<'_>) -> bool {
    application.master().await.is_ok_and(|master| master == cluster.host("a").broker(application.broker_name))
}

async fn try_to_elect_all(cluster: &Cluster, applications: &[Application<'_>]) {
    let leading = join_all(applications.iter().map(|application| leads(cluster, application))).await;
    std::thread::scope(|scope| {
        for (application, _) in applications.iter().zip(leading).filter(|(_, leads)| !leads) {
            let broker_name = application.broker_name;
            scope.spawn(move || try_to_elect(cluster, broker_name));
        }
    });
}

/// Asks for the election of the replica on the host `a`. A refusal is as good as a success.
fn try_to_elect(cluster: &Cluster, broker_name: &str) {
    let address = cluster.host("a").broker(broker_name);
    cluster.shell().run(&format!("broker elect {broker_name} {address} --yes"));
}

fn is_reported(cluster: &Cluster, application: &Application<'_>) -> bool {
    let status = cluster.shell().run("status --json");
    let report = serde_json::from_str::<serde_json::Value>(&status.stdout).unwrap_or_default();
    status.code != 0 && report["problems"].to_string().contains(application.broker_name)
}
