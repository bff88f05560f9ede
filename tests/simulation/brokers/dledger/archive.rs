//! A DLedger group whose topics are archived. Retention deletes commit log files as in the other runs, but no consumer
//! may miss a message, even after all disks have been replaced.

use mqcontainer_protocol::ids::QueueId;
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_store::View;

use super::clients::{QUEUES, TOPIC};
use super::scenario::Fault;
use super::{World, new_world, run_world};
use crate::brokers::archive::{GroupArchive, is_healthy, read_whole_queue};
use crate::runner;

const SEEDS: u64 = 20;
const UPDATE_INTERVAL_MILLIS: i64 = 10;

impl World {
    pub(super) fn update_archive(&mut self) {
        self.schedule(UPDATE_INTERVAL_MILLIS, World::update_archive);
        let leader = self.leader();
        self.connect_archives(leader);
    }

    fn member_views(&self) -> impl Iterator<Item = View> {
        let running = self.current_members().into_iter().filter_map(|member| self.members[member].running.as_ref());
        running.map(|running| running.machine.store.view())
    }

    pub(super) fn are_archives_healthy(&self) -> bool {
        self.archive.is_none() || self.member_views().all(|view| is_healthy(&view))
    }

    /// Checks that every member has every acknowledged message, and returns how many it has read from archives.
    fn check_archived_messages(&self) -> Result<usize, String> {
        let mut archived = 0;
        for view in self.member_views() {
            let mut positions = Vec::new();
            for queue in 0..QUEUES as i32 {
                for record in read_whole_queue(&view, TOPIC, QueueId(queue))? {
                    let position = RecordView::parse(&record, BodyCrc::Check).unwrap().physical_offset;
                    if !self.mode.committed_log.bytes[position.0 as usize..].starts_with(&record) {
                        return Err(format!("a member serves a record at {position} that was not committed"));
                    }
                    archived += usize::from(position < view.log_range().0);
                    positions.push(position.0);
                }
            }
            positions.sort_unstable();
            let mut acknowledged = self.mode.clients.acknowledged.iter().map(|message| message.physical_offset);
            if let Some(lost) = acknowledged.find(|position| positions.binary_search(position).is_err()) {
                return Err(format!("the message at {lost} is lost on the member with the log {:?}", view.log_range()));
            }
        }
        Ok(archived)
    }
}

fn run(seed: u64) -> Result<usize, String> {
    let mut world = new_world(seed, None);
    // A flipped bit may cost its message.
    world.mode.scenario.faults.retain(|fault| *fault != Fault::FlipBit);
    world.mode.scenario.faults.extend([Fault::RunRetention; 4]);
    world.members.iter_mut().for_each(|node| GroupArchive::configure(&mut node.config));
    world.archive = Some(GroupArchive::new(seed));
    world.schedule(0, World::update_archive);
    run_world(&mut world)?;
    world.check_archived_messages()
}

#[test]
fn archive_seeds_of_a_group() {
    let mut archived = 0;
    let count = runner::run_seeds(SEEDS, |seed| run(seed).map(|count| archived += count));
    println!("{archived} messages were read from archives");
    assert!(archived > 0 || count < SEEDS);
}
