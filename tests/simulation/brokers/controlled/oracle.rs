//! Producer load and invariant checks of the Controller-mode simulation. The invariants are:
//!
//! - Each epoch has one master, in one incarnation (one run of its process). No two brokers of a group accept writes at
//!   the same time.
//! - With `allAckInSyncStateSet`, every master has each message that got SEND_OK, as long as one replica that
//!   acknowledged the message still has it.
//! - After a restore that the Controllers cannot recognize, a master may lack such a message. The message is then
//!   *displaced*, and each replica that had it keeps it in its log or in quarantine. The same holds if a zeroed
//!   block and a power failure truncate the log of the only replica that had it.
//! - With SYNC_FLUSH in addition, no message that was visible to consumers disappears, unless stores are restored.
//! - Two brokers never act under one id, except that a copy may take over the id while its original is down or cut off.
//!   The data of the two then no longer counts, and one that is master without slaves may keep writing.
//! - A learner (`asyncLearner`) is never in a SyncStateSet.
//! - After the faults heal, all replicas are in sync, each group accepts a message, and logs and queues are identical.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mqcontainer_broker::{ReplicaRole, ReplicaStatus};
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::send::{SendRequest, SendResponse};
use mqcontainer_protocol::ids::{BrokerId, PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::message_id;
use mqcontainer_protocol::raft::Term;
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_store::{ReadMode, View};

use super::{Member, RunningBroker, World};
use crate::brokers::cluster::ProcessRef;
use crate::brokers::damage::Reference;
use crate::brokers::load::TOPIC;
use crate::light_queues;

/// The history against which the invariants are checked. Groups and brokers are identified by their index.
#[derive(Default)]
pub struct Oracle {
    /// The incarnation that was master, by group and epoch.
    masters: BTreeMap<(usize, Term), ProcessRef>,
    /// The broker to which the Controller assigned each ID, by group and broker ID.
    brokers: BTreeMap<(usize, BrokerId), usize>,
    acknowledged: Vec<AcknowledgedMessage>,
    /// Groups that have accepted a message since the faults ended.
    recovered: BTreeSet<usize>,
    /// A broker, and the broker that was started from a copy of its store.
    pub twins: Option<[usize; 2]>,
    /// Whether the copy has been given a role under the id of its original.
    has_copy_taken_over: bool,
    /// Whether a restore has happened that the Controllers may not recognize.
    pub allows_displacement: bool,
}

impl Oracle {
    /// Forgets the epochs and ids that Controllers have assigned which have now lost their state.
    pub fn forget_assignments(&mut self) {
        (self.masters, self.brokers) = Default::default();
        self.acknowledged.iter_mut().for_each(|message| message.epoch = 0);
    }

    /// Returns whether both this broker and its twin have acted under one id.
    fn has_shared_id(&self, broker: usize) -> bool {
        self.has_copy_taken_over && self.twins.is_some_and(|twins| twins.contains(&broker))
    }
}

/// State of a broker incarnation at the previous invariant check.
#[derive(Default)]
pub struct ObservedState {
    status: Option<ReplicaStatus>,
    /// Commit log offset up to which messages were in the consume queues, and so visible to consumers.
    dispatched: PhysicalOffset,
}

struct AcknowledgedMessage {
    epoch: i32,
    group: usize,
    physical_offset: PhysicalOffset,
    queue_offset: QueueOffset,
    body: Bytes,
    /// Brokers that acknowledged the message and have not lost it in a power failure.
    holders: Vec<usize>,
    /// Whether a master may lack the message.
    is_displaced: bool,
}

impl AcknowledgedMessage {
    /// Returns the name of the broker's quarantine directory that holds this message, if any.
    fn quarantine_dir_on(&self, broker: &Member) -> Option<String> {
        let quarantine = broker.config.store.root.join("set-aside");
        broker.disk.snapshot(&quarantine).iter().find_map(|(path, content)| {
            let file_start: i64 = path.file_name()?.to_str()?.parse().ok()?;
            let bytes = content.get(usize::try_from(self.physical_offset.0 - file_start).ok()?..)?;
            RecordView::parse(bytes, BodyCrc::Trust).ok().filter(|record| record.body == self.body)?;
            let dir = path.strip_prefix(&quarantine).ok()?.iter().next()?.to_str()?;
            (dir != "unfinished").then(|| dir.to_owned())
        })
    }

    /// Returns whether a running broker has this message in its log or, if it is displaced, in quarantine.
    fn is_kept_by(&self, broker: &Member, reference: Option<&Reference>) -> bool {
        self.is_stored_in(&broker.running.as_ref().unwrap().machine.store.view(), reference)
            || self.is_displaced && self.quarantine_dir_on(broker).is_some()
    }

    /// With a `reference`, a damaged record counts as stored.
    fn is_stored_in(&self, view: &View, reference: Option<&Reference>) -> bool {
        // 400 bytes are enough for the parts of the record other than its body.
        let bytes = view
            .read_log_bytes(self.physical_offset, self.body.len() + 400, ReadMode::Blocking)
            .unwrap()
            .unwrap_or_default();
        let bytes = Reference::undo_damage(reference, self.physical_offset, bytes);
        RecordView::parse(&bytes, BodyCrc::Trust).is_ok_and(|record| record.body == self.body)
    }
}

impl World {
    pub fn running_brokers(&self, group: usize) -> impl Iterator<Item = (usize, &RunningBroker)> {
        let group_members = self.members.iter().enumerate().filter(move |(_, broker)| broker.group == group);
        group_members.filter_map(|(number, broker)| Some((number, broker.running.as_ref()?)))
    }

    /// Returns the brokers of `group` that consider themselves master.
    pub fn masters(&self, group: usize) -> Vec<usize> {
        self.running_brokers(group)
            .filter(|(_, running)| running.replica().is_leading())
            .map(|(broker, _)| broker)
            .collect()
    }

    /// Sends a message to every master, including a partitioned one, and schedules the next round of sends.
    pub fn produce(&mut self) {
        let groups = (0..self.mode.scenario.groups.len()).filter(|group| !self.mode.oracle.recovered.contains(group));
        for master in groups.flat_map(|group| self.masters(group)).collect::<Vec<_>>() {
            self.send_message(master);
        }
        let pause = self
            .load_rng
            .below(if self.is_fault_phase { self.mode.scenario.max_send_interval_millis } else { 300 })
            .cast_signed();
        self.schedule(pause, World::produce);
    }

    pub fn send_message(&mut self, master: usize) {
        let max_length = if self.load_rng.percent(10) { 2_000 } else { 100 };
        let number = self.next_id();
        let body = Bytes::from(format!("{number}:{}", "x".repeat(self.load_rng.index(max_length))));
        let mut command = Command { code: request::SEND_MESSAGE_V2, body: body.clone().into(), ..Command::default() };
        let (producer_group, default_topic) = ("p", "TBW102");
        let properties = self.uses_light_queues.then(|| light_queues::properties(number));
        SendRequest {
            properties: properties.as_deref(),
            producer_group,
            topic: TOPIC,
            default_topic,
            default_topic_queue_nums: 1,
            ..SendRequest::default()
        }
        .encode_v2(&mut command.ext);
        self.request(master, command, move |world, response| world.on_send_response(master, body, &response));
    }

    fn on_send_response(&mut self, master: usize, body: Bytes, response: &Command) {
        if response.code != 0 {
            return self.coverage.record("messages refused or late");
        }
        self.coverage.record("messages acknowledged");
        let (group, status) = (self.members[master].group, self.running_broker(master).replica().status());
        if status.controller.is_none() {
            self.coverage.record("messages acknowledged without a Controller");
        }
        if !self.is_fault_phase {
            self.mode.oracle.recovered.insert(group);
        }
        if self.mode.scenario.all_ack {
            let header = SendResponse::decode(&response.ext).unwrap();
            let at = message_id::decode(header.msg_id).unwrap().1;
            let mut message = AcknowledgedMessage {
                epoch: status.epoch.0,
                group,
                physical_offset: at,
                queue_offset: header.queue_offset,
                body,
                holders: Vec::new(),
                is_displaced: false,
            };
            // The store of a stopped broker cannot be checked, so that broker counts as a holder if it is in the
            // master's SyncStateSet. That is valid only while the master still leads: one that stepped down in the same
            // turn reports the latest set that it received, not the set whose acknowledgements it waited for.
            let is_reported_set_exact = self.running_broker(master).replica().is_leading();
            let may_hold_message = |broker: &usize| match &self.members[*broker].running {
                Some(running) => message.is_stored_in(&running.machine.store.view(), self.reference.as_ref()),
                // A delayed acknowledgement can be from an earlier run, whose unflushed data a power failure has taken.
                None => {
                    is_reported_set_exact
                        && (self.mode.scenario.is_sync_flush || at < self.members[*broker].state.log_end_at_stop)
                }
            };
            message.holders = status
                .sync_state_set
                .iter()
                .map(|id| self.mode.oracle.brokers[&(group, *id)])
                .filter(|broker| !self.mode.oracle.has_shared_id(*broker))
                .filter(may_hold_message)
                .collect();
            self.trace(|| format!("broker {master} acknowledges offset {at}, stored on {:?}", message.holders));
            self.mode.oracle.acknowledged.push(message);
        }
    }

    /// Returns the position of the first acknowledged message after the last one that `broker` has acknowledged too.
    pub fn first_acknowledged_without(&self, broker: usize) -> Option<PhysicalOffset> {
        let newest_first = self.mode.oracle.acknowledged.iter().rev();
        let without = newest_first.take_while(|message| !message.holders.contains(&broker));
        without.map(|message| message.physical_offset).min()
    }

    /// Checks that a restarted broker still has the messages that it acknowledged, unless a power failure excuses the
    /// loss.
    pub fn check_losses_after_restart(&mut self, broker: usize) {
        let may_have_lost = std::mem::take(&mut self.members[broker].state.may_have_lost_data);
        // Damage may cost the victim the end of its log. It stays a holder, so every master must have its messages.
        if self.reference.as_ref().is_some_and(|reference| reference.roles.victim == broker && reference.has_damage()) {
            return self.note_quarantined_sole_copies(broker);
        }
        let mut has_lost = false;
        for message in self.mode.oracle.acknowledged.iter_mut().filter(|message| message.holders.contains(&broker)) {
            if !message.is_kept_by(&self.members[broker], self.reference.as_ref()) {
                assert!(
                    may_have_lost,
                    "broker {broker} has lost the message at {}, which it has acknowledged",
                    message.physical_offset
                );
                message.holders.retain(|holder| *holder != broker);
                has_lost = true;
            }
        }
        if has_lost {
            self.coverage.record("restarts with acknowledged data lost");
        }
    }

    /// Marks the messages as displaced that only `victim` had, and that its recovery has quarantined. After a power
    /// failure, a zeroed block cannot be told from a torn write, so the log ends there.
    fn note_quarantined_sole_copies(&mut self, victim: usize) {
        let broker = &self.members[victim];
        for message in self.mode.oracle.acknowledged.iter_mut().filter(|message| message.holders == [victim]) {
            message.is_displaced |=
                !message.is_kept_by(broker, self.reference.as_ref()) && message.quarantine_dir_on(broker).is_some();
        }
    }

    /// Checks the invariants after `broker` has handled a batch of inputs (a turn).
    pub fn check_invariants(&mut self, broker: usize) {
        let (group, process_ref, is_durable) = (
            self.members[broker].group,
            self.process_ref(broker),
            self.mode.scenario.is_sync_flush && self.mode.scenario.all_ack && !self.mode.scenario.has_spare_broker,
        );
        self.check_id(broker);
        let writers = self
            .running_brokers(group)
            .filter(|(other, running)| running.replica().may_write(self.clock(*other).steady))
            .filter(|(other, running)| {
                !self.mode.oracle.has_shared_id(*other) || running.replica().status().sync_state_set.len() > 1
            });
        assert!(writers.count() <= 1, "two masters accept writes at {}: {:?}", self.now, self.masters(group));

        let running = self.running_broker(broker);
        let (status, view, is_master) =
            (running.replica().status(), running.machine.store.view(), running.replica().is_leading());
        assert!(
            !is_durable || view.dispatched() >= running.state.dispatched,
            "broker {broker} lost messages that were visible to consumers"
        );
        running.state.dispatched = view.dispatched();
        let before = running.state.status.replace(status.clone());
        if before.as_ref() == Some(&status) {
            return;
        }
        self.trace(|| {
            format!("broker {broker} at offset {} (flushed {}): {status}", view.log_range().1, view.flushed())
        });
        assert!(status.role != ReplicaRole::Learner || !status.is_in_sync(), "a learner is in the SyncStateSet");
        if status.role == ReplicaRole::Fenced {
            self.coverage.record("masters fenced");
        }
        // `Some(None)` means that this broker is the first master seen for its epoch, and `None` that it is no master.
        match is_master.then(|| self.mode.oracle.masters.insert((group, status.epoch), process_ref)) {
            Some(Some(known)) => assert_eq!(known, process_ref, "two masters of epoch {}", status.epoch),
            Some(None) => {
                self.coverage.record(if before.is_some_and(|before| before.in_doubt) {
                    "masters elected with suspected log loss"
                } else {
                    "masters"
                });
                self.note_displaced_messages(group, status.epoch, &view);
                // A master that was suspended may open its epoch after a later epoch has begun. It is fenced (accepts
                // no writes) in that case, so it needs only the messages up to its own epoch.
                for message in self.surviving_messages(group).filter(|message| message.epoch <= status.epoch.0) {
                    // The archive's test compares the messages of expired files itself.
                    let has_expired = self.archive.is_some() && message.physical_offset < view.log_range().0;
                    assert!(
                        has_expired || message.is_stored_in(&view, self.reference.as_ref()),
                        "master {broker} lacks the message at {}, kept by {:?}",
                        message.physical_offset,
                        message.holders
                    );
                }
            }
            None => {}
        }
    }

    /// Marks the messages that the new master of `epoch` lacks as displaced, if a restore excuses that.
    pub fn note_displaced_messages(&mut self, group: usize, epoch: Term, master_log: &View) {
        let Oracle { acknowledged, allows_displacement: true, .. } = &mut self.mode.oracle else { return };
        for message in acknowledged.iter_mut().filter(|message| message.group == group && message.epoch <= epoch.0) {
            message.is_displaced |= !message.is_stored_in(master_log, None);
        }
    }

    /// Returns, for each displaced message, the name of the directory in which `broker` has quarantined it.
    pub fn quarantine_dirs_of_displaced(&self, broker: usize) -> Vec<Option<String>> {
        let displaced = self.mode.oracle.acknowledged.iter().filter(|message| message.is_displaced);
        displaced.map(|message| message.quarantine_dir_on(&self.members[broker])).collect()
    }

    /// Checks that no other broker has the id of this one. A copied or restored store may hold the id of another
    /// broker, but must not get an assignment while it does.
    fn check_id(&mut self, broker: usize) {
        let (group, replica) = (self.members[broker].group, self.members[broker].running.as_ref().unwrap().replica());
        let Some(id) = replica.id().filter(|_| replica.term().0 > 0) else { return };
        let owner = *self.mode.oracle.brokers.entry((group, id)).or_insert(broker);
        if owner != broker {
            assert!(self.mode.oracle.twins == Some([owner, broker]), "two replicas have the id {id}");
            if !std::mem::replace(&mut self.mode.oracle.has_copy_taken_over, true) {
                self.coverage.record("ids taken over by a copy");
                for message in &mut self.mode.oracle.acknowledged {
                    message.holders.retain(|holder| *holder != owner);
                }
            }
        }
    }

    /// Returns the group's acknowledged messages that at least one broker must still have in its log.
    fn surviving_messages(&self, group: usize) -> impl Iterator<Item = &AcknowledgedMessage> {
        self.mode
            .oracle
            .acknowledged
            .iter()
            .filter(move |message| message.group == group && !message.holders.is_empty() && !message.is_displaced)
    }

    /// Describes a broker that has not recovered yet, or returns `None` if all have recovered.
    pub fn recovery_problem(&self) -> Option<String> {
        let group = (0..self.mode.scenario.groups.len()).find(|group| !self.mode.oracle.recovered.contains(group));
        self.unready_broker().or(group.map(|group| format!("group {group} accepts no message")))
    }

    /// Describes a broker that is down but not held, is not ready, differs from another one or has the id of another.
    pub fn unready_broker(&self) -> Option<String> {
        let mut expected = self.members.iter().enumerate().filter(|(number, _)| !self.processes[*number].is_held);
        expected.find_map(|(number, broker)| {
            let Some(running) = &broker.running else { return Some(format!("broker {number} is down")) };
            let (status, dispatched) = (running.replica().status(), running.machine.store.view().dispatched());
            let is_caught_up = |(other_number, other): (usize, &RunningBroker)| {
                (other_number == number || other.replica().id() != status.id)
                    && (other.machine.store.written(), other.replica().term()) == (dispatched, status.epoch)
            };
            let is_recovered = status.is_ready() && self.running_brokers(broker.group).all(is_caught_up);
            (!is_recovered).then(|| format!("broker {number} has dispatched up to {dispatched}: {status}"))
        })
    }

    /// Checks that the brokers of each group have identical logs and queues, which hold every surviving message.
    pub fn compare_logs(&self) {
        for message in self.mode.oracle.acknowledged.iter().filter(|message| message.is_displaced) {
            let holders = message.holders.iter().map(|holder| &self.members[*holder]);
            assert!(
                holders.filter(|holder| holder.running.is_some()).all(|holder| message.is_kept_by(holder, None)),
                "the displaced message at {} is not quarantined",
                message.physical_offset
            );
        }
        for group in 0..self.mode.scenario.groups.len() {
            let views: Vec<View> =
                self.running_brokers(group).map(|(_, running)| running.machine.store.view()).collect();
            if self.uses_light_queues {
                light_queues::check_replicas(views.iter().cloned()).unwrap();
            }
            for view in &views {
                assert!(whole_log(view) == whole_log(&views[0]), "the logs of group {group} differ");
                assert_eq!(view.queue_ends().ends, views[0].queue_ends().ends);
                for message in self.surviving_messages(group) {
                    let entry = view.queue_entry(TOPIC, QueueId(0), message.queue_offset, ReadMode::Blocking).unwrap();
                    assert!(
                        message.is_stored_in(view, None)
                            && entry.is_some_and(|entry| entry.physical_offset == message.physical_offset),
                        "the message at {} is lost",
                        message.physical_offset
                    );
                }
            }
        }
    }
}

fn whole_log(view: &View) -> Vec<u8> {
    let (mut log, (mut at, end)) = (Vec::new(), view.log_range());
    while at < end {
        let bytes = view.read_log_bytes(at, 1 << 20, ReadMode::Blocking).unwrap().unwrap();
        at = at + i64::try_from(bytes.len()).unwrap();
        log.extend_from_slice(&bytes);
    }
    log
}
