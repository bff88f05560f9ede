//! The load, and what must hold:
//!
//! - An epoch has one master, in one life. No two brokers of a group would take a message at the same moment.
//! - With `allAckInSyncStateSet` every master has each message that was answered SEND_OK, while one replica that acknowledged it has kept it.
//! - With SYNC_FLUSH too, nothing that a consumer could see is taken back.
//! - A learner is in no SyncStateSet.
//! - After healing all are in sync, a message is taken, and logs and queues are equal.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mqcontainer::broker::{ReplicaRole, ReplicaStatus};
use mqcontainer::protocol::codes::request;
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::headers::send::{SendRequest, SendResponse};
use mqcontainer::protocol::ids::{BrokerId, PhysicalOffset, QueueId, QueueOffset};
use mqcontainer::protocol::message_id;
use mqcontainer::protocol::raft::Term;
use mqcontainer::protocol::record::{BodyCrc, RecordView};
use mqcontainer::store::{Patience, View};

use super::brokers::Life;
use super::{Who, World};
use crate::brokers::load::TOPIC;

#[derive(Default)]
pub struct Watch {
    masters: BTreeMap<(usize, Term), Who>,
    brokers: BTreeMap<(usize, BrokerId), usize>,
    acknowledged: Vec<Acknowledged>,
    /// Groups that have taken a message since the faults ended.
    recovered: BTreeSet<usize>,
}

/// What was last seen of a life.
#[derive(Default)]
pub struct Seen {
    status: Option<ReplicaStatus>,
    shown: PhysicalOffset,
}

struct Acknowledged {
    epoch: i32,
    group: usize,
    at: PhysicalOffset,
    offset: QueueOffset,
    body: Bytes,
    /// Who has acknowledged it, and not lost it with the power.
    keepers: Vec<usize>,
}

impl Acknowledged {
    fn is_in(&self, view: &View) -> bool {
        let bytes = view.log_bytes(self.at, self.body.len() + 400, Patience::MayBlock).unwrap().unwrap_or_default();
        RecordView::parse(&bytes, BodyCrc::Trust).is_ok_and(|record| record.body == self.body)
    }
}

impl World {
    fn living(&self, group: usize) -> impl Iterator<Item = (usize, &Life)> {
        let of_group = self.brokers.iter().enumerate().filter(move |(_, broker)| broker.group == group);
        of_group.filter_map(|(number, broker)| Some((number, broker.life.as_ref()?)))
    }

    /// Those that take themselves for it.
    pub fn masters(&self, group: usize) -> Vec<usize> {
        self.living(group).filter(|(_, life)| life.replica().leads()).map(|(broker, _)| broker).collect()
    }

    /// Producers reach every master, also one that is cut off.
    pub fn produce(&mut self) {
        let groups = (0..self.draws.groups.len()).filter(|group| !self.watch.recovered.contains(group));
        for master in groups.flat_map(|group| self.masters(group)).collect::<Vec<_>>() {
            let longest = if self.chance.percent(10) { 2_000 } else { 100 };
            let body = Bytes::from(format!("{}:{}", self.number(), "x".repeat(self.one_of(longest))));
            let mut command =
                Command { code: request::SEND_MESSAGE_V2, body: body.clone().into(), ..Command::default() };
            let (producer_group, default_topic) = ("p", "TBW102");
            SendRequest {
                producer_group,
                topic: TOPIC,
                default_topic,
                default_topic_queue_nums: 1,
                ..SendRequest::default()
            }
            .encode_v2(&mut command.ext);
            self.ask_broker(master, command, Box::new(move |world, answer| world.answered(master, body, &answer)));
        }
        let pause = self.below(if self.is_faulty() { self.draws.send_pause } else { 300 });
        self.after(pause, World::produce);
    }

    fn answered(&mut self, master: usize, body: Bytes, answer: &Command) {
        if answer.code != 0 {
            return self.met("messages refused or late");
        }
        self.met("messages acknowledged");
        let (group, status) = (self.brokers[master].group, self.life(master).replica().status());
        if status.controller.is_none() {
            self.met("messages acknowledged without a Controller");
        }
        if !self.is_faulty() {
            self.watch.recovered.insert(group);
        }
        if self.draws.all_ack {
            let header = SendResponse::decode(&answer.ext).unwrap();
            let at = message_id::decode(header.msg_id).unwrap().1;
            let mut message = Acknowledged {
                epoch: status.epoch.0,
                group,
                at,
                offset: header.queue_offset,
                body,
                keepers: Vec::new(),
            };
            // A master that has resigned in the same turn shows the set that it was told last, not the one that it waited for.
            let knows_set = self.life(master).replica().leads();
            let may_have = |broker: &usize| {
                self.brokers[*broker].life.as_ref().map_or(knows_set, |life| message.is_in(&life.machine.store.view()))
            };
            message.keepers =
                status.sync_state_set.iter().map(|id| self.watch.brokers[&(group, *id)]).filter(may_have).collect();
            self.tell(|| format!("broker {master} acknowledges {at} with {:?}", message.keepers));
            self.watch.acknowledged.push(message);
        }
    }

    /// A broker has started.
    pub fn note_losses(&mut self, broker: usize) {
        let (view, may_have_lost) =
            (self.life(broker).machine.store.view(), std::mem::take(&mut self.brokers[broker].may_have_lost));
        let mut has_lost = false;
        for message in self.watch.acknowledged.iter_mut().filter(|message| message.keepers.contains(&broker)) {
            if !message.is_in(&view) {
                assert!(
                    may_have_lost,
                    "broker {broker} has lost the message at {}, which it has acknowledged",
                    message.at
                );
                message.keepers.retain(|keeper| *keeper != broker);
                has_lost = true;
            }
        }
        if has_lost {
            self.met("starts without acknowledged bytes");
        }
    }

    /// After each turn.
    pub fn look_at(&mut self, broker: usize) {
        let (group, who, is_final) =
            (self.brokers[broker].group, self.who(broker), self.draws.is_sync && self.draws.all_ack);
        let writers = self.living(group).filter(|(other, life)| life.replica().may_write(self.clock(*other).steady));
        assert!(writers.count() <= 1, "two masters take messages at {}: {:?}", self.now, self.masters(group));

        let life = self.life(broker);
        let (status, view, leads) = (life.replica().status(), life.machine.store.view(), life.replica().leads());
        assert!(!is_final || view.dispatched() >= life.seen.shown, "broker {broker} takes back what it has shown");
        life.seen.shown = view.dispatched();
        let before = life.seen.status.replace(status.clone());
        if before.as_ref() == Some(&status) {
            return;
        }
        self.tell(|| format!("broker {broker} at {} (synced {}): {status}", view.log_range().1, view.flushed()));
        assert!(status.role != ReplicaRole::Learner || !status.is_in_sync(), "a learner is in the set");
        if let Some(id) = status.id {
            assert_eq!(
                *self.watch.brokers.entry((group, id)).or_insert(broker),
                broker,
                "two replicas have the id {id}"
            );
        }
        if status.role == ReplicaRole::Fenced {
            self.met("masters fenced");
        }
        match leads.then(|| self.watch.masters.insert((group, status.epoch), who)) {
            Some(Some(known)) => assert_eq!(known, who, "two masters of epoch {}", status.epoch),
            Some(None) => {
                self.met(if before.is_some_and(|before| before.in_doubt) {
                    "masters elected in doubt"
                } else {
                    "masters"
                });
                // One that was suspended may open its epoch when a later one has begun; it is fenced then.
                for message in self.kept(group).filter(|message| message.epoch <= status.epoch.0) {
                    assert!(
                        message.is_in(&view),
                        "master {broker} lacks the message at {}, kept by {:?}",
                        message.at,
                        message.keepers
                    );
                }
            }
            None => {}
        }
    }

    fn kept(&self, group: usize) -> impl Iterator<Item = &Acknowledged> {
        self.watch.acknowledged.iter().filter(move |message| message.group == group && !message.keepers.is_empty())
    }

    /// What is not whole yet.
    pub fn lack(&self) -> Option<String> {
        self.brokers.iter().enumerate().find_map(|(number, broker)| {
            let Some(life) = &broker.life else { return Some(format!("broker {number} is down")) };
            let (status, shown) = (life.replica().status(), life.machine.store.view().dispatched());
            let is_level = |(_, other): (usize, &Life)| {
                (other.machine.store.written(), other.replica().term()) == (shown, status.epoch)
            };
            let is_whole = status.is_ready()
                && self.living(broker.group).all(is_level)
                && self.watch.recovered.contains(&broker.group);
            (!is_whole).then(|| format!("broker {number} shows {shown}: {status}"))
        })
    }

    pub fn compare_logs(&self) {
        for group in 0..self.draws.groups.len() {
            let views: Vec<View> = self.living(group).map(|(_, life)| life.machine.store.view()).collect();
            for view in &views {
                assert!(whole_log(view) == whole_log(&views[0]), "the logs of group {group} differ");
                assert_eq!(view.queue_ends().ends, views[0].queue_ends().ends);
                for message in self.kept(group) {
                    let unit = view.queue_unit(TOPIC, QueueId(0), message.offset, Patience::MayBlock).unwrap();
                    assert!(
                        message.is_in(view) && unit.is_some_and(|unit| unit.physical == message.at),
                        "the message at {} is lost",
                        message.at
                    );
                }
            }
        }
    }
}

fn whole_log(view: &View) -> Vec<u8> {
    let (mut log, (mut at, end)) = (Vec::new(), view.log_range());
    while at < end {
        let bytes = view.log_bytes(at, 1 << 20, Patience::MayBlock).unwrap().unwrap();
        at = at + i64::try_from(bytes.len()).unwrap();
        log.extend_from_slice(&bytes);
    }
    log
}
