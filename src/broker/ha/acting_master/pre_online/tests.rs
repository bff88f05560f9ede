//! The steps of masters and slaves that join, event by event.

use super::*;

fn members(ids: &[i64]) -> Members {
    Members(ids.iter().map(|id| (BrokerId(*id), format!("h{id}"))).collect())
}

/// One event and what follows from it.
enum Event {
    At(i64),
    /// The log has grown to there.
    End(i64),
    /// 1007 was answered: the member's log ends there.
    Longer(i64),
    Leads,
    Members(&'static [i64]),
    Linked(&'static [i64]),
    Answer,
    Failure,
}

use Event::{Answer, At, End, Failure, Leads, Linked, Longer, Members as Known};

/// After each event the steps until it waits, shown shortly.
fn check(own: i64, events: &[(Event, &str)]) {
    let mut joining = Joining::new(BrokerId(own), Awaited::default());
    let (mut now, mut known, mut links, mut log) = (Moment(0), None, &[][..], PhysicalOffset(100));
    for (event, expected) in events {
        match event {
            At(at) => now = Moment(*at),
            Known(ids) => known = Some(members(ids)),
            Linked(ids) => links = ids,
            Answer => joining.answered(now, Ok(None)),
            Longer(end) => joining.answered(now, Ok(Some(PhysicalOffset(*end)))),
            End(end) => log = PhysicalOffset(*end),
            Leads => joining.leads(),
            Failure => joining.answered(now, Err("refused".to_owned())),
        }
        let step = joining.step(now, known.as_ref(), log, |id, _| links.contains(&id.0));
        let shown = match step {
            Step::Ask { member, address, question } => format!("{question:?} {member} {address}"),
            Step::Wait { until, waits_for } => format!("{} {waits_for}", until.map_or(-1, |until| until.0)),
            Step::Lead => "lead".to_owned(),
            Step::Online => "online".to_owned(),
        };
        assert_eq!(shown, *expected);
    }
}

#[test]
fn a_master_takes_over_what_each_slave_has() {
    check(
        0,
        &[
            (At(0), "-1 a NameServer that says who is in the group"),
            (Known(&[0, 1, 2]), "Log 1 h1"),
            (Answer, "Log 2 h2"),
            (Answer, "lead"),
            (At(0), "-1 its epoch on disk"),
            (Leads, "Exchange 1 h1"),
            (At(1), "-1 an answer of broker 1 at h1"),
            (Answer, "10001 the log to flow between this broker and broker 1 at h1"),
            (Linked(&[1]), "Topics 1 h1"),
            (Answer, "Groups 1 h1"),
            (Answer, "StepBack 1 h1"),
            (Answer, "DelayOffsets 1 h1"),
            (Answer, "ConsumerOffsets 1 h1"),
            (Answer, "Exchange 2 h2"),
            (Failure, "1001 broker 2 at h2 (refused)"),
            (At(1_001), "Exchange 2 h2"),
            // It has died meanwhile.
            (Known(&[1]), "online"),
        ],
    );
}

#[test]
fn a_master_that_keeps_failing_lets_its_slave_go_on() {
    let (mut joining, known, mut told) = (Joining::new(BrokerId::MASTER, Awaited::default()), members(&[0, 1]), 0);
    for now in (0..500).map(|second| Moment(1_000 * second)) {
        match joining.step(now, Some(&known), PhysicalOffset(100), |_, _| true) {
            Step::Lead => joining.leads(),
            Step::Ask { question: Question::ConsumerOffsets, .. } => joining.answered(now, Err("late".to_owned())),
            Step::Ask { question, .. } => {
                told += u32::from(question == Question::StepBack);
                joining.answered(now, Ok(None));
            }
            step => panic!("{step:?}"),
        }
    }
    assert_eq!(told, STEP_BACKS_MAX);
}

#[test]
fn a_slave_waits_for_its_master_alone() {
    check(
        2,
        &[
            (Known(&[0, 1]), "Exchange 0 h0"),
            (Answer, "10000 the log to flow between this broker and broker 0 at h0"),
            (At(10_000), "11000 broker 0 at h0 (the log does not flow after 10 s)"),
            (At(11_000), "Exchange 0 h0"),
            (Answer, "21000 the log to flow between this broker and broker 0 at h0 (the log does not flow after 10 s)"),
            (Linked(&[0]), "online"),
        ],
    );
    check(2, &[(Known(&[1]), "online")]);
}

/// A master that no NameServer tells of others; `file` says which slaves it had.
fn begin(file: &str) -> Joining {
    let slaves = Slaves::from_file(file.as_bytes());
    Joining::new(BrokerId::MASTER, Awaited { slaves, unnamed: true })
}

/// What it does at `now`, when its log ends at `end`.
fn step_at(joining: &mut Joining, now: i64, end: i64) -> String {
    match joining.step(Moment(now), None, PhysicalOffset(end), |_, _| false) {
        Step::Ask { member, question, .. } => format!("{question:?} {member}"),
        Step::Wait { until, .. } => format!("{:?}", until.map(|until| until.0)),
        step => format!("{step:?}"),
    }
}

#[test]
fn a_master_without_name_servers_waits_for_the_slaves_it_had_and_no_longer() {
    let step = |joining: &mut Joining, now| step_at(joining, now, 100);
    let mut came = begin("1\n2\n");
    assert_eq!(step(&mut came, 0), "Some(5000)");
    came.greeted(BrokerId(1), Some("h1".to_owned()));
    assert_eq!(step(&mut came, 10), "Log 1");
    came.answered(Moment(20), Ok(None));
    assert_eq!(step(&mut came, 20), "Some(5000)");
    came.greeted(BrokerId(2), None);
    assert_eq!(step(&mut came, 30), "Lead");
    came.leads();
    for question in ["Topics 1", "Groups 1", "DelayOffsets 1", "ConsumerOffsets 1"] {
        assert_eq!(step(&mut came, 40), question);
        came.answered(Moment(40), Ok(None));
    }
    assert_eq!(step(&mut came, 50), "Online");

    let mut alone = begin("1\n");
    assert_eq!(
        [step(&mut alone, 0), step(&mut alone, 4_999), step(&mut alone, 5_000)],
        ["Some(5000)", "Some(5000)", "Lead"]
    );

    let mut gone = begin("1\n");
    gone.greeted(BrokerId(1), Some("h1".to_owned()));
    assert_eq!(step(&mut gone, 0), "Log 1");
    gone.answered(Moment(5_000), Err("refused".to_owned()));
    assert_eq!(step(&mut gone, 5_000), "Lead");

    // The log of the first one begins too late to be fetched; that is no word on the second.
    let mut second = begin("1\n2\n");
    for slave in [1, 2] {
        second.greeted(BrokerId(slave), Some(format!("h{slave}")));
    }
    assert_eq!(step(&mut second, 0), "Log 1");
    second.answered(Moment(0), Ok(Some(PhysicalOffset(300))));
    assert_eq!(step(&mut second, 0), "Some(10000)");
    assert_eq!(step(&mut second, 10_000), "Some(11000)");
    assert_eq!(step(&mut second, 11_000), "Log 2");
}

#[test]
fn a_master_that_gives_way_leads_with_the_whole_log_of_a_slave_or_not_at_all() {
    let longer = |end| Ok(Some(PhysicalOffset(end)));
    let at = |id: i64| Some(format!("h{id}"));

    // One slave has nothing either, the other one's log does not come.
    let mut joining = begin("*\n1\n2\n");
    assert_eq!([step_at(&mut joining, 0, 0), step_at(&mut joining, 60_000, 0)], ["None", "None"]);
    joining.greeted(BrokerId(1), at(1));
    joining.greeted(BrokerId(2), at(2));
    assert_eq!(step_at(&mut joining, 60_000, 0), "Log 1");
    assert!(joining.needs_a_log());
    joining.answered(Moment(60_000), Err("it has nothing".to_owned()));
    assert_eq!(step_at(&mut joining, 61_000, 0), "Log 2");
    joining.answered(Moment(61_000), longer(900));
    let mut now = 61_000;
    for _ in 0..5 {
        assert_eq!(step_at(&mut joining, now, 400), format!("Some({})", now + 10_000));
        assert_eq!(step_at(&mut joining, now + 10_000, 400), format!("Some({})", now + 11_000));
        now += 11_000;
        if step_at(&mut joining, now, 400) == "Log 1" {
            assert!(!joining.needs_a_log());
            joining.answered(Moment(now), Ok(None));
            assert_eq!(step_at(&mut joining, now, 400), "Log 2");
        }
        joining.answered(Moment(now), longer(900));
    }
    assert_eq!(joining.source(), Some(BrokerId(2)));

    // It is started again in the middle, and the slave is late. The other one has less.
    let mut again = begin("*\n*2\n1\n2\n");
    assert_eq!([step_at(&mut again, 0, 400), step_at(&mut again, 60_000, 400)], ["None", "None"]);
    again.greeted(BrokerId(1), at(1));
    assert_eq!(step_at(&mut again, 60_000, 400), "Log 1");
    assert!(!again.needs_a_log());
    again.answered(Moment(60_000), Ok(None));
    assert_eq!(step_at(&mut again, 60_000, 400), "None");
    again.greeted(BrokerId(2), at(2));
    assert_eq!(step_at(&mut again, 60_000, 400), "Log 2");
    again.answered(Moment(60_000), longer(900));
    assert_eq!([step_at(&mut again, 60_000, 899), step_at(&mut again, 60_000, 900)], ["Some(70000)", "Lead"]);
}

#[test]
fn a_log_that_grows_between_its_pauses_is_waited_for() {
    let mut joining = Joining::new(BrokerId::MASTER, Awaited::default());
    let known = members(&[1]);
    let step = |joining: &mut Joining, now: i64, end: i64| {
        joining.step(Moment(now), Some(&known), PhysicalOffset(end), |_, _| false)
    };
    let mut now = 0;
    // Three pauses with progress before each, then two without.
    for (round, end) in [10, 20, 30, 40, 40].into_iter().enumerate() {
        assert!(matches!(step(&mut joining, now, end), Step::Ask { question: Question::Log, .. }), "{round}");
        joining.answered(Moment(now), Ok(Some(PhysicalOffset(100))));
        let _waits = step(&mut joining, now, end);
        let grown = if round < 3 { end + 1 } else { end };
        let _waits = step(&mut joining, now, grown);
        let _stalls = step(&mut joining, now + LINK_MILLIS, grown);
        now += LINK_MILLIS + RETRY_MILLIS;
    }
    assert_eq!(step(&mut joining, now, 40), Step::Lead);
}

#[test]
fn nobody_to_wait_for() {
    check(0, &[(Known(&[]), "lead"), (Leads, "online")]);
    // Its own registration of before.
    check(0, &[(Known(&[0]), "lead"), (Leads, "online")]);
}

#[test]
fn a_master_fetches_what_only_its_slaves_have() {
    check(
        0,
        &[
            (Known(&[1, 2]), "Log 1 h1"),
            (Longer(300), "10000 what broker 1 at h1 has and this log has not, 200 bytes"),
            (At(9_000), "10000 what broker 1 at h1 has and this log has not, 200 bytes"),
            (End(200), "19000 what broker 1 at h1 has and this log has not, 100 bytes"),
            (At(19_000), "20000 broker 1 at h1 (the log does not grow for 10 s)"),
            (At(20_000), "Log 1 h1"),
            (
                Longer(300),
                "30000 what broker 1 at h1 has and this log has not, 100 bytes (the log does not grow for 10 s)",
            ),
            (End(300), "Log 2 h2"),
            (Answer, "lead"),
            (Leads, "Exchange 1 h1"),
        ],
    );
}
