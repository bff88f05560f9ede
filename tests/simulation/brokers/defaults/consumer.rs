//! A consumer group that is slower than the producers. It reads from the store of a replica that takes itself for the
//! master, as a reader task does, and commits its offsets there.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::offset::UpdateConsumerOffsetRequest;
use mqcontainer_protocol::ids::{QueueId, QueueOffset};
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_store::{ReadMode, ReadRequest, View};

use super::{Acknowledged, QUEUES, masters};
use crate::brokers::cluster::{Cluster, Mode};
use crate::brokers::load::TOPIC;

#[derive(Default)]
pub(super) struct Group {
    /// The bodies of each queue, by offset.
    received: [Vec<Bytes>; QUEUES as usize],
    /// Whether the group reports its progress. Otherwise all messages stay unread for the brokers.
    commits: bool,
}

impl Group {
    pub(super) fn start<M: Mode>(cluster: &mut Cluster<M>, commits: bool) -> Rc<RefCell<Group>> {
        let group = Rc::new(RefCell::new(Group { commits, ..Group::default() }));
        let shared = Rc::clone(&group);
        cluster.schedule(0, move |cluster| consume(cluster, shared));
        group
    }

    fn bodies(&self, queue: QueueId) -> &[Bytes] {
        &self.received[usize::try_from(queue.0).unwrap()]
    }

    pub(super) fn next(&self, queue: QueueId) -> QueueOffset {
        QueueOffset(self.bodies(queue).len().try_into().unwrap())
    }

    /// Returns the highest offset that a broker can know of.
    pub(super) fn committed(&self, queue: QueueId) -> QueueOffset {
        if self.commits { self.next(queue) } else { QueueOffset(0) }
    }

    pub(super) fn check_received(&self, message: &Acknowledged) -> Result<(), String> {
        let Acknowledged { at, queue, offset, body } = message;
        match self.bodies(*queue).get(usize::try_from(offset.0).unwrap()) == Some(body) {
            true => Ok(()),
            false => Err(format!("the group has not received message {offset} of queue {queue}, acknowledged at {at}")),
        }
    }

    fn check_unread_kept(&self, member: usize, view: &View) -> Result<(), String> {
        (0..QUEUES).map(QueueId).try_for_each(|queue| {
            let (first, unread) = (view.queue_range(TOPIC, queue).min, self.committed(queue));
            match first <= unread {
                true => Ok(()),
                false => {
                    Err(format!("n{member} has deleted queue {queue} up to {first}, which is unread from {unread}"))
                }
            }
        })
    }

    fn read(&mut self, view: &View, queue: QueueId, max_messages: usize) -> Result<(), String> {
        let from = self.next(queue);
        let request = ReadRequest { topic: TOPIC, queue, from, max_messages, max_bytes: 1 << 20, filter: None };
        let read = match view.read(&request, ReadMode::Blocking) {
            Err(error) if error.is_awaiting_repair() => return Ok(()),
            result => result.map_err(|error| format!("cannot read queue {queue} from {from}: {error:?}"))?,
        };
        for bytes in &read.messages {
            let record = RecordView::parse(bytes, BodyCrc::Check).map_err(|error| error.to_string())?;
            if record.queue_offset != self.next(queue) {
                return Err(format!("the group is moved from {from} to {} in queue {queue}", record.queue_offset));
            }
            self.received[usize::try_from(queue.0).unwrap()].push(bytes.slice_ref(record.body));
        }
        Ok(())
    }
}

/// Takes one message during the faults, and catches up after them.
fn consume<M: Mode>(cluster: &mut Cluster<M>, shared: Rc<RefCell<Group>>) -> Result<(), String> {
    let mut group = shared.borrow_mut();
    for member in 0..cluster.members.len() {
        cluster.view(member).map_or(Ok(()), |view| group.check_unread_kept(member, &view))?;
    }
    let candidates = masters(cluster);
    if !candidates.is_empty() {
        let master = candidates[cluster.load_rng.index(candidates.len())];
        let queue = QueueId(cluster.load_rng.index(group.received.len()).try_into().unwrap());
        group.read(&cluster.store(master).view(), queue, if cluster.is_fault_phase { 1 } else { 64 })?;
        let commit_offset = group.committed(queue);
        let mut commit = Command { code: request::UPDATE_CONSUMER_OFFSET, ..Command::default() };
        UpdateConsumerOffsetRequest { consumer_group: "slow", topic: TOPIC, queue_id: queue, commit_offset }
            .encode(&mut commit.ext);
        cluster.request(master, commit, |_, _| ());
    }
    drop(group);
    let pause = cluster.load_rng.between(1, 400);
    cluster.schedule(pause, move |cluster| consume(cluster, shared));
    Ok(())
}
