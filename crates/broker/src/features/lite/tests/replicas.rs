//! Tests of lite topic deletion on a master and its slave. The master records deletions in the journal, an internal
//! topic that the slave replicates.
//!
//! Each letter is a lite topic: `send(_, "aab")` sends two messages to `a` and one to `b`, and `a1` is the message at
//! offset 1 of `a`. `"one"` is a client id. `subscribe(_, client, action, "ab", _)` applies a subscription action, such
//! as `PARTIAL_ADD`, to the lite topics `a` and `b`.
//!
//! `consume` polls once and acknowledges the messages. With `PROMPT_EXPIRY_CONFIG`, a lite topic expires a minute after
//! its last message. `%LMQ%$t$a` is the queue of lite topic `a`.

use super::*;

fn new_slave() -> LiteFixture {
    let mut slave = lite_fixture(PROMPT_EXPIRY_CONFIG, "");
    slave.machine.core.context.set_role(Role::Slave, BrokerId(1));
    slave.machine.store.follow_master();
    slave
}

fn replicate_log(master: &TestBroker, slave: &mut TestBroker) {
    let (from, now) = (slave.machine.store.written(), slave.now.wall);
    let bytes = master.machine.store.view().read_log_bytes(from, 1 << 20, ReadMode::Blocking).unwrap().unwrap();
    slave.machine.store.append_replicated(from, bytes, now).unwrap();
    slave.advance_millis(0);
}

fn replicate_offsets(offsets: &[u8], slave: &mut TestBroker) {
    slave.handle_event(Event::MetadataFetched(FetchedTable::ConsumerOffsets(Box::new(
        ConsumerOffsets::from_json(offsets).unwrap(),
    ))));
}

fn promote(slave: &mut TestBroker) {
    assert!(slave.machine.store.try_promote());
    slave.machine.core.context.set_role(Role::AsyncMaster, BrokerId(0));
}

#[test]
fn slave_expires_lite_topics_by_master_journal_not_by_own_clock() {
    let (master, slave) = (&mut lite_fixture(PROMPT_EXPIRY_CONFIG, ""), &mut new_slave());
    send(master, "aab");
    replicate_log(master, slave);
    slave.advance_millis(600_000);
    assert_eq!(stored_lite_topics(slave), "ab");
    master.advance_millis(40_000);
    send(master, "a");
    master.advance_millis(40_000);
    replicate_log(master, slave);
    assert_eq!([stored_lite_topics(master), stored_lite_topics(slave)], ["a", "a"]);
}

#[test]
fn stale_consumer_offsets_skip_no_message_of_a_recreated_lite_topic_after_failover_or_crash() {
    let (master, slave) = (&mut lite_fixture(PROMPT_EXPIRY_CONFIG, ""), &mut new_slave());
    subscribe(master, "one", "PARTIAL_ADD", "ab", "");
    send(master, "aab");
    assert_eq!(consume(master, "one"), "a0 a1 b0");
    let stale_offsets = saved_offsets(master);
    master.advance_millis(40_000);
    send(master, "b");
    master.advance_millis(40_000);
    // `a` has expired by now. This recreates it at offset 0, while `stale_offsets` still has its consumer offset 2.
    send(master, "aaa");
    replicate_log(master, slave);
    replicate_offsets(&stale_offsets, slave);
    promote(slave);
    restart(master, stale_offsets);
    for broker in [master, slave] {
        subscribe(broker, "one", "COMPLETE_ADD", "ab", "");
        assert_eq!(consume(broker, "one"), "a0 a1 a2 b1");
        restart_cleanly(broker);
        subscribe(broker, "one", "COMPLETE_ADD", "ab", "");
        assert_eq!(consume(broker, "one"), POLLING_TIMEOUT, "a restart must not repeat the deletion");
    }
}

#[test]
fn a_message_that_races_with_the_expiry_of_its_lite_topic_is_kept() {
    for (sends_before_deletion, expected) in [(true, "a0 a1"), (false, "a1")] {
        let (master, slave) = (&mut lite_fixture("", ""), &mut new_slave());
        send(master, "a");
        let (mut actions, now) = (Vec::new(), master.now.wall);
        let deletion = LiteDeletion::Expired { queue: "%LMQ%$t$a", end: QueueOffset(1) }.to_string();
        let mut handler = master.machine.core.lite_handler();
        let (_, mut context) = handler.lite_and_context(&mut actions);
        journal::write(&mut context, LITE_DELETIONS_QUEUE, [deletion]);
        let Some(Action::Append { messages, .. }) = actions.pop() else {
            panic!("the journal must append a deletion record")
        };
        if sends_before_deletion {
            send(master, "a");
        }
        // Append the deletion record directly to the store, without running a turn. The record is then not yet
        // dispatched when the next send arrives.
        master.machine.store.append(&[messages], now).pop().unwrap().unwrap();
        if !sends_before_deletion {
            send(master, "a");
        }
        replicate_log(master, slave);
        promote(slave);
        for broker in [master, slave] {
            subscribe(broker, "one", "PARTIAL_ADD", "a", "");
            assert_eq!(consume(broker, "one"), expected);
        }
    }
}

#[test]
fn slave_drops_old_messages_and_offsets_when_the_master_recreates_the_parent_topic() {
    let (master, slave) = (&mut lite_fixture("", ""), &mut new_slave());
    subscribe(master, "one", "PARTIAL_ADD", "a", "");
    send(master, "ab");
    consume(master, "one");
    replicate_offsets(&saved_offsets(master), slave);
    master.call(request::DELETE_TOPIC_IN_BROKER, &[("topic", "t")], "");
    create_parent(master);
    send(master, "aa");
    replicate_log(master, slave);
    promote(slave);
    subscribe(slave, "one", "COMPLETE_ADD", "ab", "");
    assert_eq!(consume(slave, "one"), "a0 a1");
}
