//! Interrupts the start of a broker at every change to its disk, after each kind of loss and in each HA mode. The next
//! start must reach the same conclusions as an undisturbed one.

mod stores;

use std::collections::BTreeSet;
use std::sync::Arc;

use mqcontainer_broker::tables::offsets::ConsumerOffsets;
use mqcontainer_broker::{OnlineStatus, StartError};
use mqcontainer_config::Broker;
use mqcontainer_env::Disk;
use mqcontainer_protocol::ids::{Millis, Moment, Now, PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_store::Progress;

use self::stores::{GROUP, Loss, Mode, damaged_store, read_text};
use crate::brokers::timers::broker::{START_MILLIS, TOPIC};
use crate::disk::{Crash, SimDisk};

/// What a started broker has, and what it does about the rest.
#[derive(Debug)]
struct Conclusions {
    log_end: PhysicalOffset,
    consumer_offset: Option<QueueOffset>,
    precautions: BTreeSet<String>,
}

/// Starts the broker, and drops it without a shutdown. Each start has another `seed`.
fn start(config: &Arc<Broker>, disk: &SimDisk, seed: u64) -> Result<Conclusions, StartError> {
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let now = Now { wall: Millis(START_MILLIS + 200_000 + seed.cast_signed() * 1_000), steady: Moment(0) };
    let (store, core) = mqcontainer_broker::open(config, &shared, now, seed, &Progress::default())?;
    let (view, text) = (store.view(), |name| read_text(disk, name).unwrap_or_default());
    let is_master = config.identity.id.0 == 0 && !config.uses_elections();
    let signs = [
        ("waits for slaves", is_master && matches!(core.ha.online_status(), OnlineStatus::PreOnline { .. })),
        ("checks their offsets", text("slaves").contains("lost-data")),
        ("is restored", text("slaves").contains("restored")),
        ("doubts its log", text("raftState").contains("doubt=") || read_text(disk, "inDoubt").is_some()),
        (
            "doubts more than its tail",
            text("raftState").contains("doubt=") && !text("raftState").contains("doubt=tail"),
        ),
        ("forgets its starts", config.controller_mode.is_some() && !text("replicaHistory").contains("starts=77")),
        ("reports a quarantine", text("losses").contains("-from-")),
    ];
    let mut precautions = BTreeSet::from_iter(signs.iter().filter(|sign| sign.1).map(|sign| sign.0.to_owned()));
    precautions.extend(view.lost_tables().iter().map(|file| format!("fetches {file}")));
    precautions.extend(view.findings().iter().map(|finding| format!("repairs {:?}", finding.kind)));
    let saved_offsets = ConsumerOffsets::from_json(text("config/consumerOffset.json").as_bytes());
    let consumer_offset = saved_offsets.ok().and_then(|offsets| offsets.get(TOPIC, GROUP, QueueId(0)));
    Ok(Conclusions { log_end: store.written(), consumer_offset, precautions })
}

/// Returns what an undisturbed start must at least conclude, so that the comparisons are not empty.
fn required_precautions(mode: Mode, loss: Loss) -> &'static [&'static str] {
    use {Loss::*, Mode::*};
    match (mode, loss) {
        (Master, UnflushedTail | LastBlock | CommittedTail | ShortLog | SlightlyShortLog | Topics | Offsets) => {
            &["waits for slaves", "checks their offsets"]
        }
        (Master, Copy) => &["waits for slaves", "is restored"],
        (Lone | Master | Slave, Block) => &["reports a quarantine"],
        (Dledger | Controller, Block) => &["reports a quarantine", "doubts its log"],
        (Dledger, CommittedTail | ShortLog | SlightlyShortLog | Copy) => &["doubts more than its tail"],
        (Dledger | Controller, UnflushedTail | LastBlock | CommittedTail | ShortLog | SlightlyShortLog) => {
            &["doubts its log"]
        }
        (Controller, Copy) => &["forgets its starts"],
        (Slave | Dledger | Controller, Topics) => &["fetches topics.json"],
        (Slave | Dledger | Controller, Offsets) => &["fetches consumerOffset.json"],
        (_, Body) => &["repairs Corrupt"],
        (Master | Slave | Dledger | Controller, QueueOffsetBit) => &["repairs Suspect"],
        // A lone master has nobody to compare with, and a slave takes what its master has.
        (Lone | Slave, _) => &[],
    }
}

fn check_loss(mode: Mode, loss: Loss) {
    let (config, damaged) = damaged_store(mode, loss);
    let undisturbed = damaged.fork();
    let expected = start(&config, &undisturbed, 1).unwrap();
    for required in required_precautions(mode, loss) {
        assert!(expected.precautions.contains(*required), "{mode:?}, {loss:?}: {expected:?}");
    }
    if let (Mode::Lone | Mode::Master, Loss::UnflushedTail | Loss::Copy) = (mode, loss) {
        let messages = if loss == Loss::Copy { stores::MESSAGES } else { stores::KEPT_MESSAGES };
        assert_eq!(expected.consumer_offset, Some(QueueOffset(i64::try_from(messages).unwrap())));
    }
    let check_next_start = |disk: &SimDisk, interruption: &str| {
        let name = format!("{mode:?}, {loss:?}, {interruption}");
        let found = start(&config, disk, 2).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!((found.log_end, found.consumer_offset), (expected.log_end, expected.consumer_offset), "{name}");
        // The interruption is a crash of its own, which may call for more.
        assert!(found.precautions.is_superset(&expected.precautions), "{name}: {found:?} instead of {expected:?}");
    };

    for changes in 0..=undisturbed.change_count() - damaged.change_count() {
        for crash in [Crash::Process, Crash::Power] {
            let disk = damaged.fork();
            disk.crash_after_changes(changes, |disk| drop(start(&config, disk, 1)));
            stores::crash(&disk, crash);
            check_next_start(&disk, &format!("{crash:?} after {changes} changes"));
        }
        for has_reserve in [false, true] {
            let disk = damaged.fork();
            if !has_reserve {
                disk.delete_durably(&config.store.reserve());
            }
            disk.fill_after_changes(changes, |disk| drop(start(&config, disk, 1)));
            stores::crash(&disk, Crash::Process);
            check_next_start(&disk, &format!("full after {changes} changes, reserve: {has_reserve}"));
        }
    }
    // A graceful shutdown removes this file, even before the broker has reached any other replica.
    undisturbed.delete_durably(&config.store.abort());
    if expected.precautions.contains("checks their offsets") || mode != Mode::Master {
        check_next_start(&undisturbed, "a shutdown");
    }
}

fn check_mode(mode: Mode) {
    Loss::ALL.into_iter().for_each(|loss| check_loss(mode, loss));
}

#[test]
fn a_lone_master_forgets_no_loss() {
    check_mode(Mode::Lone);
}

#[test]
fn a_master_with_a_slave_forgets_no_loss() {
    check_mode(Mode::Master);
}

#[test]
fn a_slave_forgets_no_loss() {
    check_mode(Mode::Slave);
}

#[test]
fn a_dledger_member_forgets_no_loss() {
    check_mode(Mode::Dledger);
}

#[test]
fn a_replica_in_controller_mode_forgets_no_loss() {
    check_mode(Mode::Controller);
}

#[test]
fn a_start_on_a_full_disk_records_a_loss_in_its_reserve_or_says_what_to_do() {
    for mode in [Mode::Lone, Mode::Master, Mode::Dledger, Mode::Controller] {
        let (config, disk) = damaged_store(mode, Loss::UnflushedTail);
        let without_reserve = disk.fork();
        disk.limit_space(Some(0));
        start(&config, &disk, 1).unwrap_or_else(|error| panic!("{mode:?}: {error}"));

        without_reserve.delete_durably(&config.store.reserve());
        without_reserve.fill_after_changes(0, |disk| {
            let error = start(&config, disk, 1).unwrap_err().to_string();
            assert!(error.contains("free some space"), "{mode:?}: {error}");
        });
    }
}
