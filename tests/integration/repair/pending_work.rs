//! Each service of the broker waits at a damaged record, and continues after its repair.

use std::cell::RefCell;
use std::fs;
use std::io::Write;
use std::time::Duration;

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::lite::PopLiteRequest;
use mqcontainer_protocol::headers::pop::{PopRequest, init_mode};
use mqcontainer_protocol::ids::QueueId;
use mqcontainer_protocol::topic_name::TIMER_PROGRESS;
use serde_json::json;

use super::group::{Group, Mode, Replica};
use super::{BODY_AT, bodies, numbered};
use crate::support::pending_work::open_transaction;
use crate::support::requests::command;
use crate::support::{TestResult, create_topic_command, until};

/// Delays of ten minutes, which pass only when a test advances the clock.
const TIMER: Option<&str> = Some("TIMER_DELAY_SEC\u{1}600\u{2}");
const DELAYED: Option<&str> = Some("DELAY\u{1}14\u{2}");
const FIRST_FILE: &str = "00000000000000000000";
const INVISIBLE_MILLIS: i64 = 600_000;
const BEYOND_DELAYS: Duration = Duration::from_secs(700);

fn pop(topic: &str) -> Command {
    let mut command = command(request::POP_MESSAGE, &[]);
    let header = PopRequest {
        topic,
        consumer_group: "billing",
        queue_id: QueueId(-1),
        max_msg_nums: 32,
        init_mode: init_mode::MIN,
        invisible_time: INVISIBLE_MILLIS,
        poll_time: 200,
        ..PopRequest::default()
    };
    header.encode(&mut command.ext);
    command
}

/// Subscribes to the lite topics `damaged` and `intact`, and returns the request that pops from them.
async fn subscribe_to_lite_topics(master: &Replica) -> TestResult<Command> {
    let subscription = json!({ "subscriptionSet": [{
        "action": "COMPLETE_ADD", "clientId": "c", "group": "lite", "topic": "chat", "liteTopicSet": ["damaged", "intact"],
    }] });
    let body = subscription.to_string().into_bytes().into();
    master.call(Command { body, ..command(request::LITE_SUBSCRIPTION_CTL, &[]) }).await?;
    let mut pop = command(request::POP_LITE_MESSAGE, &[]);
    let header = PopLiteRequest {
        client_id: "c",
        consumer_group: "lite",
        topic: "chat",
        max_msg_num: 32,
        invisible_time: INVISIBLE_MILLIS,
        poll_time: 200,
        ..PopLiteRequest::default()
    };
    header.encode(&mut pop.ext);
    Ok(pop)
}

/// Repeats a pop until it has returned `count` messages, and returns their bodies in sorted order.
async fn receive(master: &Replica, pop: &Command, count: usize) -> Vec<String> {
    let received = RefCell::new(Vec::new());
    until(&format!("{count} messages of {:?} arrive", pop.ext.get("topic")), async || {
        let response = master.call(pop.clone()).await;
        received.borrow_mut().extend(response.iter().flat_map(bodies));
        received.borrow().len() >= count
    })
    .await;
    received.borrow_mut().sort();
    received.take()
}

async fn create_lite_topic_and_group(master: &Replica) -> TestResult<()> {
    master.call(create_topic_command("chat", "LITE", 1)).await?;
    let body = br#"{"groupName":"lite","attributes":{"+lite.bind.topic":"chat"}}"#.to_vec().into();
    master.call(Command { body, ..command(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[]) }).await?;
    Ok(())
}

async fn check_services_wait_for_the_repair(is_found_by_recovery: bool) -> TestResult<()> {
    let mut group = Group::start(Mode::MasterSlave, 2, "").await?;
    let master = &group.replicas[0];
    create_lite_topic_and_group(master).await?;
    master.send_numbered("chat", Some("__LITE_TOPIC\u{1}intact\u{2}"), 1).await?;
    let commit = open_transaction(&master.client, &master.address).await?;
    let damaged = [
        commit.ext.get("commitLogOffset").unwrap().parse()?,
        master.send_numbered("chat", Some("__LITE_TOPIC\u{1}damaged\u{2}"), 3).await?[0],
        master.send_numbered("unread", None, 3).await?[1],
        master.send_numbered("in-flight", None, 3).await?[1],
        master.send_numbered("delayed", DELAYED, 3).await?[1],
        master.send_numbered("timers", TIMER, 3).await?[1],
    ];
    assert_eq!(receive(master, &pop("in-flight"), 3).await, numbered(3));
    group.until_replicated(0).await?;
    group.stop_all().await;
    for position in damaged {
        group.replicas[0].flip(position + BODY_AT, 1)?;
    }
    if is_found_by_recovery {
        group.replicas[0].remove_consume_queues()?;
    }

    group.clock.advance(BEYOND_DELAYS);
    group.start_replica(0).await?;
    group.elect(0).await?;
    let master = &group.replicas[0];
    let lite_pop = subscribe_to_lite_topics(master).await?;
    assert_eq!(receive(master, &lite_pop, 1).await, ["000"]);
    assert_eq!(receive(master, &pop("unread"), 1).await, ["000"]);
    assert!(master.call(pop("unread")).await.is_err());
    assert_eq!(master.consume("delayed", 1).await, ["000"]);

    group.start_replica(1).await?;
    let master = &group.replicas[0];
    assert_eq!(receive(master, &lite_pop, 3).await, numbered(3));
    assert_eq!(receive(master, &pop("unread"), 2).await, ["001", "002"]);
    assert_eq!(master.consume("delayed", 3).await, numbered(3));
    assert_eq!(master.consume("timers", 3).await, numbered(3));
    assert_eq!(receive(master, &pop("in-flight"), 3).await, numbered(3));
    until("the transaction is committed", async || master.call(commit.clone()).await.is_ok()).await;
    assert_eq!(master.consume("t", 1).await, ["transaction"]);
    group.stop().await
}

#[apply(simulated_test!)]
async fn services_wait_for_the_repair_of_damage_that_they_find() -> TestResult<()> {
    check_services_wait_for_the_repair(false).await
}

#[apply(simulated_test!)]
async fn services_wait_for_the_repair_of_damage_that_recovery_finds() -> TestResult<()> {
    check_services_wait_for_the_repair(true).await
}

/// The only half message and the only POP checkpoint are erased, so their queues do not show that anything is missing.
#[apply(simulated_test!)]
async fn replays_wait_for_records_that_are_missing_from_the_end_of_their_queues() -> TestResult<()> {
    let mut group = Group::start(Mode::MasterSlave, 2, "").await?;
    let master = &group.replicas[0];
    master.send_numbered("in-flight", None, 1).await?;
    let start = master.send_numbered("first", None, 1).await?[0];
    let commit = open_transaction(&master.client, &master.address).await?;
    assert_eq!(receive(master, &pop("in-flight"), 1).await, ["000"]);
    let end = master.send_numbered("first", None, 1).await?[0];
    group.until_replicated(0).await?;
    group.stop_all().await;
    group.replicas[0].erase(start, end)?;
    group.replicas[0].remove_consume_queues()?;

    group.clock.advance(BEYOND_DELAYS);
    group.start_replica(0).await?;
    group.elect(0).await?;
    group.replicas[0].assert_pull_waits("first", 0).await;
    group.start_replica(1).await?;
    let master = &group.replicas[0];
    assert_eq!(master.consume("first", 2).await, ["000", "000"]);
    assert_eq!(receive(master, &pop("in-flight"), 1).await, ["000"]);
    until("the transaction is committed", async || master.call(commit.clone()).await.is_ok()).await;
    assert_eq!(master.consume("t", 1).await, ["transaction"]);
    group.stop().await
}

/// The last message of the topic `timers` is erased, so the master cannot append to that queue. It can append to the
/// queue of the timers' progress records, which has a later record.
#[apply(simulated_test!)]
async fn a_timer_is_kept_while_its_destination_awaits_repair() -> TestResult<()> {
    let mut group = Group::start(Mode::MasterSlave, 2, "").await?;
    let master = &group.replicas[0];
    let erased = master.send_numbered("timers", None, 2).await?[1];
    let timer = master.send_numbered("timers", TIMER, 1).await?[0];
    master.send_numbered("early", Some("TIMER_DELAY_SEC\u{1}1\u{2}"), 1).await?;
    master.consume("early", 1).await;
    group.until_replicated(0).await?;
    let progress_records = master.max_offset(TIMER_PROGRESS).await?;
    group.stop_all().await;
    group.replicas[0].erase(erased, timer)?;
    group.replicas[0].remove_consume_queues()?;

    group.clock.advance(BEYOND_DELAYS);
    group.start_replica(0).await?;
    let master = &group.replicas[0];
    until("the master has tried to deliver the timer", async || {
        master.max_offset(TIMER_PROGRESS).await.is_ok_and(|max| max > progress_records)
    })
    .await;
    group.start_replica(1).await?;
    assert_eq!(group.replicas[0].consume("timers", 3).await, ["000", "001", "000"]);
    group.stop().await
}

#[apply(simulated_test!)]
async fn a_skipped_timer_is_delivered_if_it_is_repaired_before_it_is_due() -> TestResult<()> {
    let mut group = Group::start(Mode::MasterSlave, 2, "").await?;
    let timer = group.replicas[0].send_numbered("timers", TIMER, 2).await?[0];
    group.until_replicated(0).await?;
    group.stop_all().await;
    group.replicas[0].flip(timer + BODY_AT, 1)?;
    // Without its files, the wheel reads all timers again.
    std::fs::remove_dir_all(group.replicas[0].store.join("timerlog"))?;

    group.repair_wait = Some("1s");
    group.start_replica(0).await?;
    group.elect(0).await?;
    group.replicas[0].send_numbered("early", Some("TIMER_DELAY_SEC\u{1}1\u{2}"), 1).await?;
    group.replicas[0].consume("early", 1).await;
    group.start_replica(1).await?;
    let master = &group.replicas[0];
    let view = command(request::VIEW_MESSAGE_BY_ID, &[("offset", &timer.to_string())]);
    until("the timer is repaired", async || master.call(view.clone()).await.is_ok()).await;
    master.until_no_damage_is_listed().await;
    group.clock.advance(BEYOND_DELAYS);
    assert_eq!(master.consume("timers", 2).await, numbered(2));
    group.stop().await
}

/// Gives every service work, and restarts the master so that it reads its files. Returns the commit of a transaction.
async fn restart_with_pending_work(group: &mut Group) -> TestResult<Command> {
    let master = &group.replicas[0];
    create_lite_topic_and_group(master).await?;
    let commit = open_transaction(&master.client, &master.address).await?;
    master.send_numbered("chat", Some("__LITE_TOPIC\u{1}damaged\u{2}"), 3).await?;
    for (topic, properties) in [("unread", None), ("delayed", DELAYED), ("timers", TIMER)] {
        master.send_numbered(topic, properties, 3).await?;
    }
    master.evict_log_tail().await?;
    group.stop_replica(0).await;
    let master = &group.replicas[0];
    master.faults.make_unreadable(master.store.join("timerlog").join(FIRST_FILE), 0);
    group.start_replica(0).await?;
    group.elect(0).await?;
    let master = &group.replicas[0];
    until("the timer wheel is rebuilt", async || master.findings().await.is_ok_and(|it| it.rebuilt_files == 1)).await;
    Ok(commit)
}

async fn check_pending_work_completes(master: &Replica, commit: &Command) -> TestResult<()> {
    until("the transaction is committed", async || master.call(commit.clone()).await.is_ok()).await;
    assert_eq!(receive(master, &subscribe_to_lite_topics(master).await?, 3).await, numbered(3));
    assert_eq!(receive(master, &pop("unread"), 3).await, numbered(3));
    for topic in ["delayed", "timers"] {
        assert_eq!(master.consume(topic, 3).await, numbered(3), "{topic}");
    }
    Ok(())
}

#[apply(simulated_test!)]
async fn services_wait_until_an_io_error_passes() -> TestResult<()> {
    let mut group = Group::start(Mode::MasterSlave, 1, "").await?;
    let commit = restart_with_pending_work(&mut group).await?;
    let master = &group.replicas[0];
    master.faults.make_unreadable(master.first_log_file(), 0);
    group.clock.advance(BEYOND_DELAYS);
    // The verification ends only after the search for a copy has failed.
    assert_eq!(master.verify().await?.unrepaired, 1);
    assert!(master.call(pop("unread")).await.is_err());
    master.faults.make_all_readable();
    check_pending_work_completes(master, &commit).await?;
    group.stop().await
}

#[apply(simulated_test!)]
async fn services_continue_after_their_queues_are_rebuilt() -> TestResult<()> {
    let mut group = Group::start(Mode::MasterSlave, 1, "").await?;
    let commit = restart_with_pending_work(&mut group).await?;
    let master = &group.replicas[0];
    for topic in fs::read_dir(master.store.join("consumequeue"))? {
        for queue in fs::read_dir(topic?.path())? {
            fs::File::options().write(true).open(queue?.path().join(FIRST_FILE))?.write_all(&[0; 60])?;
        }
    }
    group.clock.advance(BEYOND_DELAYS);
    check_pending_work_completes(master, &commit).await?;
    assert!(master.findings().await?.rebuilt_files >= 4);
    group.stop().await
}
