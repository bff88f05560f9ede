use mqcontainer_protocol::body::log_copy::Digest;
use mqcontainer_protocol::body::verify::{VerifyAction, VerifyRequest, VerifyState};
use mqcontainer_protocol::ids::{Moment, PhysicalOffset};
use mqcontainer_store::{Compared, DamageKind, DamageStatus, DamagedRange};

use super::scans::InspectedWindow;
use super::schedule::{Fetched, Schedule, Situation, Step};

const WAIT_MILLIS: i64 = 30_000;

fn situation(now: Moment, findings: &[DamagedRange]) -> Situation<'_> {
    Situation {
        now,
        findings,
        log_start: PhysicalOffset(0),
        segment_bytes: 1 << 20,
        expected_replicas: 2,
        is_repairing_files: false,
        wait_millis: WAIT_MILLIS,
    }
}

/// Returns after how many seconds readers pass a damaged record. A replica's name says how it responds.
fn seconds_until_skipped(replicas: &[&str]) -> i64 {
    let findings = [DamagedRange::new(DamageKind::Corrupt, PhysicalOffset(100)..PhysicalOffset(200))];
    let mut schedule = Schedule::default();
    let mut now = Moment(0);
    while now.0 < 10 * WAIT_MILLIS {
        for step in schedule.next_steps(&situation(now, &findings)) {
            match step {
                Step::FindReplicas => schedule.on_replicas_found(now, replicas.iter().map(|name| name.to_string())),
                Step::Fetch { replica, .. } if replica.starts_with("hung") => {
                    now = now.plus(3_000);
                    schedule.on_fetched(now, &Fetched::Failed);
                }
                Step::Fetch { replica, .. } if replica == "java" => schedule.on_fetched(now, &Fetched::Unsupported),
                Step::Fetch { .. } => schedule.on_fetched(now, &Fetched::NothingToCompare),
                Step::Skip(_) => return now.0 / 1_000,
                step => panic!("{step:?}"),
            }
        }
        now = schedule.deadline().unwrap().max(now.plus(1));
    }
    panic!("readers wait forever");
}

#[test]
fn readers_wait_only_for_replicas_that_have_not_answered() {
    assert_eq!(seconds_until_skipped(&["empty", "java"]), 0);
    for replicas in [&["empty"][..], &[], &["empty", "hung"], &["hung", "hung too"]] {
        assert!((30..40).contains(&seconds_until_skipped(replicas)), "{replicas:?}");
    }
}

/// Runs a schedule without a limit on the wait from `now` for `millis`, and returns whether readers pass `finding`.
/// The replica "empty" has no copy, and all others are silent.
fn is_skipped_within(schedule: &mut Schedule, finding: u64, replicas: &[&str], now: &mut Moment, millis: i64) -> bool {
    let mut findings = [DamagedRange::new(DamageKind::Corrupt, PhysicalOffset(100)..PhysicalOffset(200))];
    findings[0].id = finding;
    let end = now.plus(millis);
    let mut is_skipped = false;
    while *now < end && !is_skipped {
        for step in schedule.next_steps(&Situation { wait_millis: i64::MAX, ..situation(*now, &findings) }) {
            match step {
                Step::FindReplicas => schedule.on_replicas_found(*now, replicas.iter().map(|name| name.to_string())),
                Step::Fetch { replica, .. } if replica.starts_with("empty") => {
                    schedule.on_fetched(*now, &Fetched::NothingToCompare);
                }
                Step::Fetch { .. } => schedule.on_fetched(*now, &Fetched::Failed),
                Step::Skip(_) => is_skipped = true,
                step => panic!("{step:?}"),
            }
        }
        *now = schedule.deadline().unwrap_or(*now).max(now.plus(1));
    }
    is_skipped
}

#[test]
fn without_a_limit_readers_wait_for_a_silent_replica_until_an_operator_gives_it_up() {
    const HOUR_MILLIS: i64 = 3_600_000;
    for (replicas, silent) in [(&["empty", "hung"][..], &["hung"][..]), (&["empty"], &[])] {
        let (schedule, now) = (&mut Schedule::default(), &mut Moment(1));
        schedule.give_up(*now);
        assert!(!is_skipped_within(schedule, 1, replicas, now, HOUR_MILLIS), "nothing is given up in advance");
        assert_eq!(Vec::from_iter(&schedule.awaited().addresses), silent);
        assert_eq!(schedule.awaited().has_unlisted, silent.is_empty());

        schedule.give_up(*now);
        assert!(is_skipped_within(schedule, 1, replicas, now, 2_000));
        assert!(
            is_skipped_within(schedule, 2, replicas, now, 2_000),
            "the next damaged record needs no second command"
        );

        *now = now.plus(1_000);
        assert!(is_skipped_within(schedule, 3, &["empty", "empty too"], now, 2_000));
        *now = now.plus(1_000);
        assert!(!is_skipped_within(schedule, 4, replicas, now, HOUR_MILLIS), "a replica that has returned is awaited");
    }
}

#[test]
fn the_replicas_are_asked_once_more_if_a_repaired_record_is_still_damaged() {
    let mut findings = [DamagedRange::new(DamageKind::Corrupt, PhysicalOffset(100)..PhysicalOffset(200))];
    let mut schedule = Schedule::default();
    let now = Moment(1);
    let mut asked = Vec::new();
    loop {
        match schedule.next_steps(&situation(now, &findings)).remove(0) {
            Step::FindReplicas => schedule.on_replicas_found(now, ["a", "b"].map(String::from).into_iter()),
            Step::Fetch { replica, .. } if asked.len() < 10 => {
                asked.push(replica);
                findings[0].is_confirmed = true;
                let compared = Compared { next: PhysicalOffset(200), conflicts: Vec::new() };
                schedule.on_fetched(now, &Fetched::Compared(compared));
            }
            Step::Skip(_) => break,
            step => panic!("{step:?}"),
        }
    }
    assert_eq!(asked, ["a", "b", "a", "b"]);
}

#[test]
fn a_verification_keeps_to_its_rate_and_names_the_replicas_that_it_left_out() {
    let mut schedule = Schedule::default();
    let mut now = Moment(0);
    let request = |schedule: &mut Schedule, now, action| {
        let log = PhysicalOffset(0)..PhysicalOffset(10_000);
        schedule.verify(now, VerifyRequest { action, bytes_per_second: 1_000 }, log, &DamageStatus::default())
    };
    request(&mut schedule, now, VerifyAction::Start);
    let mut last_window_at = now;
    while let Some(deadline) = schedule.deadline().filter(|deadline| deadline.0 < 60_000) {
        now = deadline;
        for step in schedule.next_steps(&situation(now, &[])) {
            match step {
                Step::FindReplicas => schedule.on_replicas_found(now, ["a", "java"].map(String::from).into_iter()),
                Step::Inspect(range) => {
                    last_window_at = now;
                    let window =
                        InspectedWindow { range: range.start..range.start + 1_000, digest: Digest::of(&[0; 1_000]) };
                    schedule.on_inspected(now, Ok(window));
                }
                Step::Fetch { replica, .. } if replica == "java" => schedule.on_fetched(now, &Fetched::Unsupported),
                _ => schedule.on_fetched(now, &Fetched::NothingToCompare),
            }
        }
    }
    let progress = request(&mut schedule, now, VerifyAction::Status);
    assert_eq!(last_window_at, Moment(9_000));
    assert_eq!((progress.state, progress.checked_bytes), (VerifyState::Finished, 10_000));
    assert_eq!(progress.unreached, ["java"]);
}
