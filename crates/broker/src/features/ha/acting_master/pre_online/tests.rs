//! Tests of the pre-online steps of masters and slaves, event by event. In the pre-online phase, a starting broker
//! synchronizes with the other members of its group before it serves clients. A master "leads" once it has saved its
//! new epoch. In a resync, it discards its log and replicates that of a slave.

use Event::{At, AwaitsRepair, EpochSaved, Failure, Linked, LogEnd, LongerLog, MemberList, Response};

use super::*;

fn members(ids: &[i64]) -> Members {
    Members(ids.iter().map(|id| (BrokerId(*id), format!("h{id}"))).collect())
}

/// An input to the state machine.
enum Event {
    /// The clock is set to this many milliseconds.
    At(i64),
    /// The local log has grown to this offset.
    LogEnd(i64),
    /// The member responded to the `LogEpochs` query (GET_BROKER_EPOCH_CACHE) with a longer log, which ends at this
    /// offset.
    LongerLog(i64),
    /// Whether damaged records keep the store from being promoted.
    AwaitsRepair(bool),
    /// The master's new epoch is saved.
    EpochSaved,
    /// The NameServers report these broker ids.
    MemberList(&'static [i64]),
    /// Replication links to these brokers are open.
    Linked(&'static [i64]),
    /// The last query succeeds.
    Response,
    /// The last query fails.
    Failure,
}

/// Runs the pre-online phase of the broker `own_id`. After each event, compares the next step with the expected text:
/// - `LogEpochs 1 h1`: the `PreOnlineQuery` of that name is sent to broker 1 at the address `h1`. `LogEpochs` fetches
///   the epochs and the end of a log.
/// - `10000 text`: the broker waits for `text` until 10000 ms. -1 means that there is no deadline.
/// - `lead` and `online`: the steps of those names.
fn assert_steps(own_id: i64, events: &[(Event, &str)]) {
    let mut pre_online = PreOnline::new(BrokerId(own_id), AwaitedSlaves::default());
    let (mut now, mut member_list, mut links, mut log_end) = (Moment(0), None, &[][..], PhysicalOffset(100));
    for (event, expected) in events {
        match event {
            At(at) => now = Moment(*at),
            MemberList(ids) => member_list = Some(members(ids)),
            Linked(ids) => links = ids,
            Response => pre_online.on_response(now, Ok(None)),
            LongerLog(end) => pre_online.on_response(now, Ok(Some(PhysicalOffset(*end)))),
            LogEnd(end) => log_end = PhysicalOffset(*end),
            AwaitsRepair(awaits) => pre_online.set_awaits_repair(*awaits),
            EpochSaved => pre_online.on_started_leading(),
            Failure => pre_online.on_response(now, Err("refused".to_owned())),
        }
        let step = pre_online.step(now, member_list.as_ref(), log_end, |id, _| links.contains(&id.0));
        let actual = match step {
            Step::Query { member, address, query } => format!("{query:?} {member} {address}"),
            Step::Wait { until, waits_for } => format!("{} {waits_for}", until.map_or(-1, |until| until.0)),
            Step::Lead => "lead".to_owned(),
            Step::Online => "online".to_owned(),
        };
        assert_eq!(actual, *expected);
    }
}

#[test]
fn a_master_takes_over_the_state_of_each_slave() {
    assert_steps(
        0,
        &[
            (At(0), "-1 a NameServer to report the members of the group"),
            (MemberList(&[0, 1, 2]), "LogEpochs 1 h1"),
            (Response, "LogEpochs 2 h2"),
            (Response, "lead"),
            (At(0), "-1 its epoch to be saved to disk"),
            (EpochSaved, "ExchangeHaInfo 1 h1"),
            (At(1), "-1 a response from broker 1 at h1"),
            (Response, "10001 a replication link between this broker and broker 1 at h1"),
            (Linked(&[1]), "Topics 1 h1"),
            (Response, "Groups 1 h1"),
            (Response, "StepDown 1 h1"),
            (Response, "DelayOffsets 1 h1"),
            (Response, "ConsumerOffsets 1 h1"),
            (Response, "ExchangeHaInfo 2 h2"),
            (Failure, "1001 broker 2 at h2 (refused)"),
            (At(1_001), "ExchangeHaInfo 2 h2"),
            // Broker 2 has died in the meantime.
            (MemberList(&[1]), "online"),
        ],
    );
}

#[test]
fn a_master_fetches_the_log_of_a_slave_that_returns_while_it_awaits_a_repair() {
    assert_steps(
        0,
        &[
            (AwaitsRepair(true), "-1 a NameServer to report the members of the group"),
            (MemberList(&[]), "-1 another replica to repair damaged records of the commit log"),
            (MemberList(&[1]), "LogEpochs 1 h1"),
            (AwaitsRepair(false), "-1 a response from broker 1 at h1"),
            (LongerLog(150), "10000 the missing part of the commit log from broker 1 at h1, 50 bytes"),
            (LogEnd(150), "lead"),
        ],
    );
}

#[test]
fn a_master_waits_for_its_previous_slaves_again_after_a_repair() {
    let slaves = SlavesFile { ids: [BrokerId(1)].into(), ..SlavesFile::default() };
    let mut pre_online = PreOnline::new(BrokerId::MASTER, AwaitedSlaves { slaves, lacks_namesrv_member_list: true });
    let mut step = |now, awaits_repair| {
        pre_online.set_awaits_repair(awaits_repair);
        pre_online.step(Moment(now), None, PhysicalOffset(100), |_, _| false)
    };
    assert!(matches!(step(0, true), Step::Wait { until: Some(Moment(SLAVE_WAIT_MILLIS)), .. }));
    assert!(matches!(step(20_000, true), Step::Wait { until: None, .. }));
    assert!(matches!(step(21_000, false), Step::Wait { until: Some(Moment(26_000)), .. }));
    assert_eq!(step(26_000, false), Step::Lead);
}

#[test]
fn a_master_that_cannot_come_online_limits_its_step_down_requests() {
    let (mut pre_online, member_list, mut step_downs) =
        (PreOnline::new(BrokerId::MASTER, AwaitedSlaves::default()), members(&[0, 1]), 0);
    for now in (0..500).map(|second| Moment(1_000 * second)) {
        match pre_online.step(now, Some(&member_list), PhysicalOffset(100), |_, _| true) {
            Step::Lead => pre_online.on_started_leading(),
            Step::Query { query: PreOnlineQuery::ConsumerOffsets, .. } => {
                pre_online.on_response(now, Err("late".to_owned()))
            }
            Step::Query { query, .. } => {
                step_downs += u32::from(query == PreOnlineQuery::StepDown);
                pre_online.on_response(now, Ok(None));
            }
            step => panic!("{step:?}"),
        }
    }
    assert_eq!(step_downs, STEP_DOWNS_MAX);
}

#[test]
fn a_slave_waits_only_for_its_master() {
    assert_steps(
        2,
        &[
            (MemberList(&[0, 1]), "ExchangeHaInfo 0 h0"),
            (Response, "10000 a replication link between this broker and broker 0 at h0"),
            (At(10_000), "11000 broker 0 at h0 (no replication link after 10 s)"),
            (At(11_000), "ExchangeHaInfo 0 h0"),
            (
                Response,
                "21000 a replication link between this broker and broker 0 at h0 (no replication link after 10 s)",
            ),
            (Linked(&[0]), "online"),
        ],
    );
    assert_steps(2, &[(MemberList(&[1]), "online")]);
}

/// Creates a master that gets no member list from the NameServers. `file` is the content of its `slaves` file: one
/// slave id per line, `*` for a pending resync, and `*2` if the resync has begun from slave 2.
fn master_with_slaves_file(file: &str) -> PreOnline {
    let slaves = SlavesFile::from_file(file.as_bytes());
    PreOnline::new(BrokerId::MASTER, AwaitedSlaves { slaves, lacks_namesrv_member_list: true })
}

/// Describes the master's step at the time `now`, when its log ends at `end`. `LogEpochs 1` is the query `LogEpochs` to
/// broker 1, `Some(5000)` is a wait until 5000 ms, and `None` is a wait without a deadline.
fn step_at(pre_online: &mut PreOnline, now: i64, end: i64) -> String {
    match pre_online.step(Moment(now), None, PhysicalOffset(end), |_, _| false) {
        Step::Query { member, query, .. } => format!("{query:?} {member}"),
        Step::Wait { until, .. } => format!("{:?}", until.map(|until| until.0)),
        step => format!("{step:?}"),
    }
}

#[test]
fn a_master_without_a_member_list_waits_for_known_slaves_until_the_deadline() {
    let step = |pre_online: &mut PreOnline, now| step_at(pre_online, now, 100);
    let mut with_connecting_slaves = master_with_slaves_file("1\n2\n");
    assert_eq!(step(&mut with_connecting_slaves, 0), "Some(5000)");
    with_connecting_slaves.on_slave_connected(BrokerId(1), Some("h1".to_owned()));
    assert_eq!(step(&mut with_connecting_slaves, 10), "LogEpochs 1");
    with_connecting_slaves.on_response(Moment(20), Ok(None));
    assert_eq!(step(&mut with_connecting_slaves, 20), "Some(5000)");
    // Slave 2 reports no address, so it cannot be queried and the master stops waiting for it.
    with_connecting_slaves.on_slave_connected(BrokerId(2), None);
    assert_eq!(step(&mut with_connecting_slaves, 30), "Lead");
    with_connecting_slaves.on_started_leading();
    for query in ["Topics 1", "Groups 1", "DelayOffsets 1", "ConsumerOffsets 1"] {
        assert_eq!(step(&mut with_connecting_slaves, 40), query);
        with_connecting_slaves.on_response(Moment(40), Ok(None));
    }
    assert_eq!(step(&mut with_connecting_slaves, 50), "Online");

    // The slave never connects.
    let mut with_absent_slave = master_with_slaves_file("1\n");
    assert_eq!(
        [step(&mut with_absent_slave, 0), step(&mut with_absent_slave, 4_999), step(&mut with_absent_slave, 5_000)],
        ["Some(5000)", "Some(5000)", "Lead"]
    );

    // The slave connects, but the query to it fails.
    let mut with_failing_slave = master_with_slaves_file("1\n");
    with_failing_slave.on_slave_connected(BrokerId(1), Some("h1".to_owned()));
    assert_eq!(step(&mut with_failing_slave, 0), "LogEpochs 1");
    with_failing_slave.on_response(Moment(5_000), Err("refused".to_owned()));
    assert_eq!(step(&mut with_failing_slave, 5_000), "Lead");

    // The first slave has a longer log, but replication from it stalls. This happens if that log starts after the end
    // of the master's log. The second slave must still be queried.
    let mut with_stalled_slave = master_with_slaves_file("1\n2\n");
    for slave in [1, 2] {
        with_stalled_slave.on_slave_connected(BrokerId(slave), Some(format!("h{slave}")));
    }
    assert_eq!(step(&mut with_stalled_slave, 0), "LogEpochs 1");
    with_stalled_slave.on_response(Moment(0), Ok(Some(PhysicalOffset(300))));
    assert_eq!(step(&mut with_stalled_slave, 0), "Some(10000)");
    assert_eq!(step(&mut with_stalled_slave, 10_000), "Some(11000)");
    assert_eq!(step(&mut with_stalled_slave, 11_000), "LogEpochs 2");
}

const DAY_MILLIS: i64 = 86_400_000;

/// Like `master_with_slaves_file`, for a master whose sends need a slave. It has begun to wait.
fn sync_master_with_slaves_file(file: &str) -> PreOnline {
    let mut master = master_with_slaves_file(file);
    master.do_sends_need_slave = true;
    master.has_lost_power = file.contains("lost-data");
    step_at(&mut master, 0, 100);
    master
}

#[test]
fn a_master_that_lost_data_waits_for_each_slave_until_it_responds_or_is_forgotten() {
    let mut master = sync_master_with_slaves_file("lost-data\n1\n2\n");
    assert_eq!(step_at(&mut master, DAY_MILLIS, 100), "None");

    master.on_slave_connected(BrokerId(1), Some("h1".to_owned()));
    assert_eq!(step_at(&mut master, DAY_MILLIS, 100), "LogEpochs 1");
    master.on_response(Moment(DAY_MILLIS), Err("refused".to_owned()));
    assert_eq!(step_at(&mut master, 2 * DAY_MILLIS, 100), "LogEpochs 1", "a failed query proves nothing");
    master.on_response(Moment(2 * DAY_MILLIS), Ok(Some(PhysicalOffset(300))));
    assert_eq!(step_at(&mut master, 2 * DAY_MILLIS, 300), "None");
    assert_eq!(Vec::from_iter(master.required_slaves()), [BrokerId(2)]);

    master.forget_slave(BrokerId(2));
    assert_eq!(step_at(&mut master, 2 * DAY_MILLIS, 300), "Lead");
}

#[test]
fn a_master_leads_without_a_slave_that_has_nothing_to_lose() {
    let mut acknowledges_alone = master_with_slaves_file("lost-data\n1\n");
    acknowledges_alone.has_lost_power = true;
    step_at(&mut acknowledges_alone, 0, 100);
    let killed = sync_master_with_slaves_file("1\n");
    let restored = sync_master_with_slaves_file("restored\nlost-data\n1\n");
    // A master writes some tables only when they change, so a kill can leave it without one.
    let mut lacks_a_table = sync_master_with_slaves_file("lost-data\n1\n");
    lacks_a_table.has_lost_power = false;
    for mut master in [acknowledges_alone, killed, restored, lacks_a_table] {
        assert_eq!(step_at(&mut master, SLAVE_WAIT_MILLIS, 100), "Lead", "{master:?}");
    }
}

#[test]
fn a_resyncing_master_leads_only_with_the_whole_log_of_a_slave() {
    let longer_log = |end| Ok(Some(PhysicalOffset(end)));
    let address = |id: i64| Some(format!("h{id}"));

    // The master has discarded its log. The log of slave 1 is empty too, and replication from slave 2 keeps stalling.
    let mut pre_online = master_with_slaves_file("*\n1\n2\n");
    assert_eq!([step_at(&mut pre_online, 0, 0), step_at(&mut pre_online, 60_000, 0)], ["None", "None"]);
    pre_online.on_slave_connected(BrokerId(1), address(1));
    pre_online.on_slave_connected(BrokerId(2), address(2));
    assert_eq!(step_at(&mut pre_online, 60_000, 0), "LogEpochs 1");
    assert!(pre_online.requires_nonempty_peer_log(), "slave 1 may become the source, so its log must not be empty");
    pre_online.on_response(Moment(60_000), Err("it has nothing".to_owned()));
    assert_eq!(step_at(&mut pre_online, 61_000, 0), "LogEpochs 2");
    pre_online.on_response(Moment(61_000), longer_log(900));
    let mut now = 61_000;
    for _ in 0..5 {
        assert_eq!(step_at(&mut pre_online, now, 400), format!("Some({})", now + 10_000));
        assert_eq!(step_at(&mut pre_online, now + 10_000, 400), format!("Some({})", now + 11_000));
        now += 11_000;
        if step_at(&mut pre_online, now, 400) == "LogEpochs 1" {
            assert!(
                !pre_online.requires_nonempty_peer_log(),
                "slave 2 is the source, so the log of slave 1 may be empty"
            );
            pre_online.on_response(Moment(now), Ok(None));
            assert_eq!(step_at(&mut pre_online, now, 400), "LogEpochs 2");
        }
        pre_online.on_response(Moment(now), longer_log(900));
    }
    assert_eq!(pre_online.resync_source(), Some(BrokerId(2)));

    // The master restarts in the middle of the resync, and its source, slave 2, connects late. Slave 1 has a shorter
    // log.
    let mut restarted = master_with_slaves_file("*\n*2\n1\n2\n");
    assert_eq!([step_at(&mut restarted, 0, 400), step_at(&mut restarted, 60_000, 400)], ["None", "None"]);
    restarted.on_slave_connected(BrokerId(1), address(1));
    assert_eq!(step_at(&mut restarted, 60_000, 400), "LogEpochs 1");
    assert!(!restarted.requires_nonempty_peer_log());
    restarted.on_response(Moment(60_000), Ok(None));
    assert_eq!(step_at(&mut restarted, 60_000, 400), "None");
    restarted.on_slave_connected(BrokerId(2), address(2));
    assert_eq!(step_at(&mut restarted, 60_000, 400), "LogEpochs 2");
    restarted.on_response(Moment(60_000), longer_log(900));
    assert_eq!([step_at(&mut restarted, 60_000, 899), step_at(&mut restarted, 60_000, 900)], ["Some(70000)", "Lead"]);
}

#[test]
fn progress_resets_the_stall_count() {
    let slaves = SlavesFile::from_file(b"restored\n");
    let mut pre_online = PreOnline::new(BrokerId::MASTER, AwaitedSlaves { slaves, lacks_namesrv_member_list: false });
    let member_list = members(&[1]);
    let step = |pre_online: &mut PreOnline, now: i64, end: i64| {
        pre_online.step(Moment(now), Some(&member_list), PhysicalOffset(end), |_, _| false)
    };
    let mut now = 0;
    // A restored master stops trying after three consecutive stalls. In the first three rounds, the master's log
    // grows before the stall, so the count restarts at 1. Only the fifth round therefore reaches the limit.
    for (round, end) in [10, 20, 30, 40, 40].into_iter().enumerate() {
        assert!(
            matches!(step(&mut pre_online, now, end), Step::Query { query: PreOnlineQuery::LogEpochs, .. }),
            "{round}"
        );
        pre_online.on_response(Moment(now), Ok(Some(PhysicalOffset(100))));
        let _wait_step = step(&mut pre_online, now, end);
        let new_end = if round < 3 { end + 1 } else { end };
        let _wait_step = step(&mut pre_online, now, new_end);
        let _step_after_stall = step(&mut pre_online, now + LINK_TIMEOUT_MILLIS, new_end);
        now += LINK_TIMEOUT_MILLIS + RETRY_MILLIS;
    }
    assert_eq!(step(&mut pre_online, now, 40), Step::Lead);
}

#[test]
fn a_master_without_other_members_leads_at_once() {
    assert_steps(0, &[(MemberList(&[]), "lead"), (EpochSaved, "online")]);
    // The only reported member is the master's own registration from before the restart.
    assert_steps(0, &[(MemberList(&[0]), "lead"), (EpochSaved, "online")]);
}

#[test]
fn a_master_catches_up_with_a_longer_slave_log() {
    assert_steps(
        0,
        &[
            (MemberList(&[1, 2]), "LogEpochs 1 h1"),
            (LongerLog(300), "10000 the missing part of the commit log from broker 1 at h1, 200 bytes"),
            (At(9_000), "10000 the missing part of the commit log from broker 1 at h1, 200 bytes"),
            (LogEnd(200), "19000 the missing part of the commit log from broker 1 at h1, 100 bytes"),
            (At(19_000), "20000 broker 1 at h1 (replication made no progress for 10 s)"),
            (At(20_000), "LogEpochs 2 h2"),
            (Response, "LogEpochs 1 h1"),
            (LongerLog(300), "30000 the missing part of the commit log from broker 1 at h1, 100 bytes"),
            (LogEnd(300), "lead"),
            (EpochSaved, "ExchangeHaInfo 1 h1"),
        ],
    );
}

#[test]
fn a_master_waits_for_a_longer_log_until_its_slave_is_forgotten() {
    let mut master = master_with_slaves_file("1\n");
    master.on_slave_connected(BrokerId(1), Some("h1".to_owned()));
    for now in (0..10).map(|round| round * (STALL_MILLIS + RETRY_MILLIS)) {
        assert_eq!(step_at(&mut master, now, 100), "LogEpochs 1");
        master.on_response(Moment(now), Ok(Some(PhysicalOffset(300))));
        step_at(&mut master, now, 100);
        step_at(&mut master, now + STALL_MILLIS, 100);
    }
    assert_eq!(step_at(&mut master, DAY_MILLIS, 100), "LogEpochs 1");
    master.on_response(Moment(DAY_MILLIS), Err("refused".to_owned()));
    assert_eq!(step_at(&mut master, 2 * DAY_MILLIS, 100), "LogEpochs 1");
    master.on_response(Moment(2 * DAY_MILLIS), Err("refused".to_owned()));
    assert_eq!(Vec::from_iter(master.required_slaves()), [BrokerId(1)]);

    master.forget_slave(BrokerId(1));
    assert_eq!(step_at(&mut master, 2 * DAY_MILLIS, 100), "Lead");
}

#[test]
fn a_master_waits_for_a_longer_log_that_has_left_the_group_until_another_slave_supplies_it() {
    assert_steps(
        0,
        &[
            (MemberList(&[1]), "LogEpochs 1 h1"),
            (LongerLog(300), "10000 the missing part of the commit log from broker 1 at h1, 200 bytes"),
            (MemberList(&[]), "-1 broker 1, a previous slave of this master"),
            (MemberList(&[2]), "LogEpochs 2 h2"),
            (LongerLog(300), "10000 the missing part of the commit log from broker 2 at h2, 200 bytes"),
            (LogEnd(300), "lead"),
        ],
    );
}
