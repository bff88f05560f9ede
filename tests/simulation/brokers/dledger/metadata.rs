//! Workload and checks for topic and consumer group metadata in the DLedger simulation.
//!
//! Clients create, change, delete and query topics and groups, and send to topics that do not exist. Members fetch
//! whole metadata tables from the current or a recent leader. Each explicit creation or update sets a different queue
//! count (for a group, the retry queue count), so that a query shows which change is in effect.

use std::collections::BTreeMap;

use mqcontainer_broker::FetchedTable;
use mqcontainer_broker::messages::event::Event;
use mqcontainer_broker::tables::metadata::topics::TopicsFile;
use mqcontainer_protocol::body::group::SubscriptionGroupConfig;
use mqcontainer_protocol::body::topic::TopicConfig;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::group_admin::{DeleteGroupRequest, GroupLookup, GroupRequest};
use mqcontainer_protocol::headers::slave::WITH_RECORDS_FIELD;
use mqcontainer_protocol::headers::topic_admin::{CreateTopicRequest, TopicConfigRequest, TopicRequest};
use mqcontainer_protocol::ids::QueueId;
use mqcontainer_protocol::json;

use super::RunningBroker;
use super::World;
use crate::brokers::bugs::Bug;
use crate::brokers::cluster::ProcessRef;
use crate::brokers::invariants::durable_metadata::{ChangeHistory, MetadataChange};

/// Number of topics. There are few topics and groups, so that each is created and deleted repeatedly.
const TOPICS: u64 = 4;
const GROUPS: u64 = 2;
/// Lower bound of the queue counts that an operator requests. It exceeds the queue count of any topic created by a
/// send.
const QUEUES_MIN: i64 = 10;

#[derive(Default)]
pub struct MetadataState {
    /// Whether another workload changes and fetches the tables instead.
    pub is_disabled: bool,
    changes_requested: u64,
    /// The requested and acknowledged changes, by topic or group name.
    histories: BTreeMap<String, ChangeHistory>,
    /// Member index, incarnation (run of its process) and term of the leader at the previous query.
    last_leadership: Option<(usize, u64, i32)>,
    /// Queue counts that the members returned in the final check, by topic or group name and member.
    observed: BTreeMap<(String, usize), Option<i64>>,
}

fn is_topic(name: &str) -> bool {
    name.starts_with("topic")
}

/// Returns the names of all topics and consumer groups of this workload.
pub(super) fn metadata_names() -> Vec<String> {
    let topics = (0..TOPICS).map(|number| format!("topic-{number}"));
    topics.chain((0..GROUPS).map(|number| format!("group-{number}"))).collect()
}

/// Function that parses a metadata table from a response body.
type ParseTable = fn(&[u8]) -> Result<FetchedTable, String>;

impl World {
    pub(super) fn start_metadata_load(&mut self) {
        if self.mode.metadata.is_disabled {
            return;
        }
        self.schedule(600, World::change_random_metadata);
        self.schedule(650, World::query_leader_metadata);
        self.schedule(700, World::sync_random_metadata);
    }

    pub(super) fn change_random_metadata(&mut self) {
        if self.is_load_finished() {
            return;
        }
        let pause = 10 + self.load_rng.signed_below(150);
        self.schedule(pause, World::change_random_metadata);
        let member = match self.leader() {
            Some(leader) if !self.load_rng.percent(10) => leader,
            _ => self.load_rng.index(self.members.len()),
        };
        if self.members[member].running.is_none() || self.processes[member].is_suspended() {
            return;
        }
        let names = metadata_names();
        let name = names[self.load_rng.index(names.len())].clone();
        self.change_metadata(member, name);
    }

    /// Asks `member` for a random change of the topic or group `name`.
    pub(super) fn change_metadata(&mut self, member: usize, name: String) {
        self.mode.metadata.changes_requested += 1;
        let number = self.mode.metadata.changes_requested;
        let (change, command) = self.random_change(&name, i64::try_from(number).unwrap());
        self.trace(|| format!("{name} change {number}: {change:?} sent to n{member}"));
        self.mode.metadata.histories.entry(name.clone()).or_default().request(number, change);
        self.request(member, command, move |world, response| {
            world.on_metadata_change_response(&name, number, &response)
        });
    }

    /// Returns a random change of the topic or group `name`, and the request that makes it.
    fn random_change(&mut self, name: &str, number: i64) -> (MetadataChange, Command) {
        let random_percentile = self.load_rng.below(100);
        let queues = QUEUES_MIN + number;
        match (is_topic(name), random_percentile) {
            (true, 0..45) => (MetadataChange::Set(queues), create_topic(name, queues)),
            (true, 45..75) => {
                let queues = 1 + self.load_rng.below(8);
                let command = self.send_command((name, QueueId(0), queues), b"hello".to_vec(), None);
                (MetadataChange::CreateIfAbsent(queues.cast_signed()), command)
            }
            (true, _) => {
                let mut command = Command { code: request::DELETE_TOPIC_IN_BROKER, ..Command::default() };
                TopicRequest { topic: name }.encode(&mut command.ext);
                (MetadataChange::Delete, command)
            }
            (false, 0..65) => {
                let retry_queue_nums = i32::try_from(queues).unwrap();
                let group_name = name.to_owned();
                let group =
                    SubscriptionGroupConfig { group_name, retry_queue_nums, ..SubscriptionGroupConfig::default() };
                let code = request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP;
                (
                    MetadataChange::Set(queues),
                    Command { code, body: json::to_java(&group).into(), ..Command::default() },
                )
            }
            (false, _) => {
                let mut command = Command { code: request::DELETE_SUBSCRIPTIONGROUP, ..Command::default() };
                DeleteGroupRequest { group_name: name, clean_offset: true }.encode(&mut command.ext);
                (MetadataChange::Delete, command)
            }
        }
    }

    fn on_metadata_change_response(&mut self, name: &str, number: u64, response: &Command) {
        if response.code != response::SUCCESS {
            self.mode.metadata.histories.entry(name.to_owned()).or_default().fail(number);
            return self.coverage.record("metadata changes not acknowledged");
        }
        self.trace(|| format!("{name} change {number} is acknowledged"));
        let history = self.mode.metadata.histories.entry(name.to_owned()).or_default();
        history.acknowledge(number);
        let is_deleted = history.is_deleted();
        self.coverage.record(if is_deleted { "deletions acknowledged" } else { "metadata changes acknowledged" });
    }

    /// Queries the configuration of a random topic or group, at a leader that may accept writes. A new leader is
    /// queried for all topics and groups.
    pub(super) fn query_leader_metadata(&mut self) {
        if self.is_load_finished() {
            return;
        }
        self.schedule(25, World::query_leader_metadata);
        let Some(leader) = (0..self.members.len()).find(|member| self.may_write(*member)) else { return };
        let names = metadata_names();
        let is_new_leadership = self.mode.metadata.last_leadership != self.leadership_id(leader);
        self.mode.metadata.last_leadership = self.leadership_id(leader);
        if is_new_leadership {
            self.coverage.record("new leaders queried");
            return names.into_iter().for_each(|name| self.query_metadata(leader, name, true));
        }
        let name = names[self.load_rng.index(names.len())].clone();
        self.query_metadata(leader, name, true);
    }

    /// Identifies a period of leadership by the member's index, incarnation and term.
    fn leadership_id(&self, member: usize) -> Option<(usize, u64, i32)> {
        let running = self.members[member].running.as_ref()?;
        Some((member, self.processes[member].incarnation, running.machine.core.ha.dledger_member()?.term().0))
    }

    /// Queries a member for a topic or group. With `checks_history`, the response is checked against the history of
    /// changes. Otherwise it is recorded in `observed`, to compare the members.
    fn query_metadata(&mut self, member: usize, name: String, checks_history: bool) {
        let mut command = Command::default();
        match is_topic(&name) {
            true => {
                command.code = request::GET_TOPIC_CONFIG;
                TopicConfigRequest { topic: &name, logical: None }.encode(&mut command.ext);
            }
            false => {
                command.code = request::GET_SUBSCRIPTIONGROUP_CONFIG;
                GroupRequest { group: &name }.encode(&mut command.ext);
                GroupLookup { existing_only: true }.encode(&mut command.ext);
            }
        }
        self.request(member, command, move |world, response| {
            world.on_metadata_response(member, &name, checks_history, &response)
        });
    }

    fn on_metadata_response(
        &mut self,
        member: usize,
        name: &str,
        checks_history: bool,
        response: &Command,
    ) -> Result<(), String> {
        let body = response.body.to_bytes();
        let observed = match (response.code, is_topic(name)) {
            (response::TOPIC_NOT_EXIST | response::SUBSCRIPTION_GROUP_NOT_EXIST, _) => None,
            (response::SUCCESS, true) => {
                let topic: TopicConfig = json::from_java(&body).map_err(|error| error.to_string())?;
                Some(i64::from(topic.write_queue_nums))
            }
            (response::SUCCESS, false) => {
                let group: SubscriptionGroupConfig = json::from_java(&body).map_err(|error| error.to_string())?;
                Some(i64::from(group.retry_queue_nums))
            }
            (code, _) => {
                return Err(format!("n{member} responded with {code} {:?} to a query for {name}", response.remark));
            }
        };
        if !checks_history {
            self.mode.metadata.observed.insert((name.to_owned(), member), observed);
            return Ok(());
        }
        if !self.may_write(member) {
            // The member was leader when the query was sent, but may no longer accept writes, so its response may be
            // stale.
            return Ok(());
        }
        if self.may_lack_change_of(name) {
            return Ok(());
        }
        self.coverage.record("metadata queries checked");
        self.mode.metadata.histories.entry(name.to_owned()).or_default().check(name, member, observed)
    }

    /// Makes a random member fetch the metadata tables from its leader, or from another member that claims to be
    /// leader. The tables may be stale when they arrive.
    pub(super) fn sync_random_metadata(&mut self) {
        let pause = 20 + self.load_rng.signed_below(400);
        self.schedule(pause, World::sync_random_metadata);
        let (other, member) = (self.load_rng.index(self.members.len()), self.load_rng.index(self.members.len()));
        let known_leader = self.upstream_of(member);
        let source = known_leader.filter(|_| self.load_rng.percent(60)).unwrap_or(other);
        self.sync_metadata_from(source, member);
    }

    /// Makes `member` fetch the metadata tables from `source`. This also runs as soon as a member learns of a new
    /// leader.
    pub(super) fn sync_metadata_from(&mut self, source: usize, member: usize) {
        let leads = self.members[source].running.as_ref().is_some_and(RunningBroker::is_leader);
        if !leads || !self.processes[member].is_up || source == member {
            return;
        }
        // An empty member cannot replicate without the tables once the leader has deleted the start of its log.
        let needs_tables = self.view(member).is_some_and(|view| view.log_range().1.0 == 0)
            && self.store(source).view().log_range().0.0 > 0;
        if self.mode.metadata.is_disabled && !needs_tables {
            return;
        }
        self.coverage.record("metadata tables fetched");
        let tables: [(i32, ParseTable); 3] = [
            (
                request::GET_ALL_TOPIC_CONFIG,
                if self.bug == Some(Bug::AdoptStaleMetadata) { parse_topics_as_newest } else { parse_topics },
            ),
            (request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, parse_groups),
            (request::GET_ALL_DELAY_OFFSET, parse_delay_offsets),
        ];
        for (code, read) in tables {
            let mut command = Command { code, ..Command::default() };
            command.ext.set_text(WITH_RECORDS_FIELD, "true");
            let caller = self.process_ref(member);
            self.request(source, command, move |world, response| world.on_table_response(caller, read, &response));
        }
    }

    fn on_table_response(&mut self, caller: ProcessRef, read: ParseTable, response: &Command) -> Result<(), String> {
        if response.code != response::SUCCESS {
            return Ok(());
        }
        let event = Event::MetadataFetched(read(&response.body.to_bytes())?);
        let latency =
            if self.load_rng.percent(70) { self.load_rng.signed_below(20) } else { self.load_rng.signed_below(1_500) };
        if self.is_alive(caller) {
            self.push_event_after(caller.0, latency, event);
        }
        Ok(())
    }

    /// Returns the members in the current leader's membership.
    pub(super) fn current_members(&self) -> Vec<usize> {
        let leader = (0..self.members.len()).find(|member| self.may_write(*member));
        let running = leader.and_then(|leader| self.members[leader].running.as_ref());
        let group = running.and_then(|running| running.machine.core.ha.dledger_member());
        group.map(|group| group.raft().membership().members().map(|id| id.0 as usize).collect()).unwrap_or_default()
    }

    /// Returns whether all members of the group have dispatched their entire logs.
    pub(super) fn is_dispatched(&self) -> bool {
        let is_dispatched =
            |running: &RunningBroker| running.machine.store.view().dispatched() == running.machine.store.written();
        self.current_members()
            .into_iter()
            .all(|member| self.members[member].running.as_ref().is_some_and(is_dispatched))
    }

    /// Checks at the end of a run that the leader has all acknowledged changes, and that every member has the same
    /// topics, groups and queue offsets as the leader.
    pub(super) fn check_metadata(&mut self) -> Result<(), String> {
        let Some(leader) = (0..self.members.len()).find(|member| self.may_write(*member)) else { return Ok(()) };
        let members = self.current_members();
        for name in metadata_names() {
            self.query_metadata(leader, name.clone(), true);
            members.iter().for_each(|member| self.query_metadata(*member, name.clone(), false));
        }
        members.iter().for_each(|member| self.turn(*member));
        for name in metadata_names() {
            for member in &members {
                let state_at = |member: usize| {
                    (&self.mode.metadata.observed[&(name.clone(), member)], self.first_queue_max_offset(member, &name))
                };
                if state_at(*member) != state_at(leader) {
                    return Err(format!(
                        "{name} is {:?} at the leader n{leader}, {:?} at n{member}",
                        state_at(leader),
                        state_at(*member)
                    ));
                }
            }
        }
        Ok(())
    }

    /// Returns the max offset of queue 0 of `topic` on `member`.
    fn first_queue_max_offset(&self, member: usize, topic: &str) -> Option<i64> {
        let ends = self.members[member].running.as_ref()?.machine.store.view().queue_ends().ends;
        // Ignore the offset after a corruption, because the corrupt message may have been the last one in the queue.
        ends.get(topic)?.get(&0).copied().filter(|_| !self.mode.corruption.has_occurred())
    }
}

pub(super) fn create_topic(topic: &str, queues: i64) -> Command {
    let queues = i32::try_from(queues).unwrap();
    let mut command = Command { code: request::UPDATE_AND_CREATE_TOPIC, ..Command::default() };
    CreateTopicRequest {
        topic,
        default_topic: Some("TBW102"),
        read_queue_nums: queues,
        write_queue_nums: queues,
        perm: 6,
        topic_filter_type: "SINGLE_TAG",
        topic_sys_flag: None,
        order: false,
        attributes: None,
        force: false,
    }
    .encode(&mut command.ext);
    command
}

fn parse_topics(body: &[u8]) -> Result<FetchedTable, String> {
    json::from_java(body).map(FetchedTable::Topics).map_err(|error| error.to_string())
}

/// Parses a topic table and marks it as newer than any other, which injects `Bug::AdoptStaleMetadata`.
fn parse_topics_as_newest(body: &[u8]) -> Result<FetchedTable, String> {
    let mut table: TopicsFile = json::from_java(body).map_err(|error| error.to_string())?;
    table.data_version.state_version = i64::MAX;
    Ok(FetchedTable::Topics(table))
}

fn parse_groups(body: &[u8]) -> Result<FetchedTable, String> {
    json::from_java(body).map(FetchedTable::Groups).map_err(|error| error.to_string())
}

fn parse_delay_offsets(body: &[u8]) -> Result<FetchedTable, String> {
    Ok(FetchedTable::DelayOffsets(body.to_vec()))
}
