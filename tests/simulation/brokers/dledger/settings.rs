//! Topics and groups: some who create, change and delete them, some who send to topics that are not there, some who look. And members that
//! copy whole tables of whoever leads, or did a moment ago.

use std::collections::BTreeMap;

use mqcontainer::broker::Fetched;
use mqcontainer::broker::engine::event::Event;
use mqcontainer::broker::engine::machine::Input;
use mqcontainer::protocol::body::group::SubscriptionGroupConfig;
use mqcontainer::protocol::body::topic::{TopicConfig, TopicConfigTable};
use mqcontainer::protocol::codes::{request, response};
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::headers::group_admin::{DeleteGroupRequest, GroupRequest};
use mqcontainer::protocol::headers::topic_admin::{CreateTopicRequest, TopicConfigRequest, TopicRequest};
use mqcontainer::protocol::ids::QueueId;
use mqcontainer::protocol::json;

use super::bugs::Bug;
use super::clients::Asked;
use super::member::Life;
use super::{Happening, World};
use crate::brokers::invariants::settled::{History, Wish};

/// Few, so that each of them comes and goes.
const TOPICS: u64 = 4;
const GROUPS: u64 = 2;
/// What an operator asks for has more queues than any topic that a message has made.
const QUEUES_MIN: i64 = 10;

#[derive(Default)]
pub struct Settings {
    asked: u64,
    histories: BTreeMap<String, History>,
    /// Whoever led when somebody looked last: member, life, term.
    led: Option<(usize, u64, i32)>,
    /// What members answered at the end.
    found: BTreeMap<(String, usize), Option<i64>>,
}

fn is_topic(name: &str) -> bool {
    name.starts_with("topic")
}

fn names() -> Vec<String> {
    let topics = (0..TOPICS).map(|number| format!("topic-{number}"));
    topics.chain((0..GROUPS).map(|number| format!("group-{number}"))).collect()
}

/// Makes a table of an answer.
type ReadTable = fn(&[u8]) -> Result<Fetched, String>;

impl World {
    pub(super) fn begin_settings(&mut self) {
        self.happens(600, Happening::Settle);
        self.happens(650, Happening::LookAtSettings);
        self.happens(700, Happening::CopyTables);
    }

    pub(super) fn settle_something(&mut self) {
        if self.is_quiet() {
            return;
        }
        let pause = 10 + self.below(150);
        self.happens(pause, Happening::Settle);
        let member = match self.leader() {
            Some(leader) if !self.chance.percent(10) => leader,
            _ => self.anybody(),
        };
        if self.nodes[member].life.is_none() || self.nodes[member].stopped_until > self.now {
            return;
        }
        let names = names();
        let name = names[usize::try_from(self.chance.below(names.len() as u64)).unwrap()].clone();
        self.settings.asked += 1;
        let number = self.settings.asked;
        let (wish, command) = self.wish(&name, i64::try_from(number).unwrap());
        self.tell(|| format!("{name} {number}: {wish:?} of n{member}"));
        self.settings.histories.entry(name.clone()).or_default().ask(number, wish);
        self.ask(member, command, Asked::Settle { name, number });
    }

    fn wish(&mut self, name: &str, number: i64) -> (Wish, Command) {
        let dice = self.chance.below(100);
        let queues = QUEUES_MIN + number;
        match (is_topic(name), dice) {
            (true, 0..45) => (Wish::Set(queues), create_topic(name, queues)),
            (true, 45..75) => {
                let queues = 1 + self.chance.below(8);
                let command = self.message((name, QueueId(0), queues), b"hello".to_vec(), None);
                (Wish::Need(queues.cast_signed()), command)
            }
            (true, _) => {
                let mut command = Command { code: request::DELETE_TOPIC_IN_BROKER, ..Command::default() };
                TopicRequest { topic: name }.encode(&mut command.ext);
                (Wish::Delete, command)
            }
            (false, 0..65) => {
                let retry_queue_nums = i32::try_from(queues).unwrap();
                let group_name = name.to_owned();
                let group =
                    SubscriptionGroupConfig { group_name, retry_queue_nums, ..SubscriptionGroupConfig::default() };
                let code = request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP;
                (Wish::Set(queues), Command { code, body: json::to_java(&group).into(), ..Command::default() })
            }
            (false, _) => {
                let mut command = Command { code: request::DELETE_SUBSCRIPTIONGROUP, ..Command::default() };
                DeleteGroupRequest { group_name: name, clean_offset: true }.encode(&mut command.ext);
                (Wish::Delete, command)
            }
        }
    }

    pub(super) fn settled(&mut self, name: &str, number: u64, answer: &Command) {
        if answer.code != response::SUCCESS {
            return self.coverage.met("settings not acknowledged");
        }
        self.tell(|| format!("{name} {number} is acknowledged"));
        let history = self.settings.histories.entry(name.to_owned()).or_default();
        history.acknowledge(number);
        let is_gone = history.is_gone();
        self.coverage.met(if is_gone { "deletions acknowledged" } else { "settings acknowledged" });
    }

    /// Somebody looks at a leader that is sure to be one; at a new one for everything.
    pub(super) fn look_at_settings(&mut self) {
        if self.is_quiet() {
            return;
        }
        self.happens(25, Happening::LookAtSettings);
        let Some(leader) = (0..self.nodes.len()).find(|member| self.may_write(*member)) else { return };
        let names = names();
        let is_new = self.settings.led != self.reign(leader);
        self.settings.led = self.reign(leader);
        if is_new {
            self.coverage.met("new leaders looked at");
            return names.into_iter().for_each(|name| self.look_at(leader, name, true));
        }
        let name = names[usize::try_from(self.chance.below(names.len() as u64)).unwrap()].clone();
        self.look_at(leader, name, true);
    }

    fn reign(&self, member: usize) -> Option<(usize, u64, i32)> {
        let living = self.nodes[member].life.as_ref()?;
        Some((member, living.number, living.machine.core.leadership.in_group()?.term().0))
    }

    fn look_at(&mut self, member: usize, name: String, is_leader: bool) {
        let mut command = Command::default();
        match is_topic(&name) {
            true => {
                command.code = request::GET_TOPIC_CONFIG;
                TopicConfigRequest { topic: &name, logical: None }.encode(&mut command.ext);
            }
            false => {
                command.code = request::GET_SUBSCRIPTIONGROUP_CONFIG;
                GroupRequest { group: &name }.encode(&mut command.ext);
            }
        }
        self.ask(member, command, Asked::Look { name, is_leader });
    }

    pub(super) fn looked_at(
        &mut self,
        member: usize,
        name: &str,
        is_leader: bool,
        answer: &Command,
    ) -> Result<(), String> {
        let body = answer.body.to_bytes();
        let found = match (answer.code, is_topic(name)) {
            (response::TOPIC_NOT_EXIST | response::SUBSCRIPTION_GROUP_NOT_EXIST, _) => None,
            (response::SUCCESS, true) => {
                let topic: TopicConfig = json::from_java(&body).map_err(|error| error.to_string())?;
                Some(i64::from(topic.write_queue_nums))
            }
            (response::SUCCESS, false) => {
                let group: SubscriptionGroupConfig = json::from_java(&body).map_err(|error| error.to_string())?;
                Some(i64::from(group.retry_queue_nums))
            }
            (code, _) => return Err(format!("n{member} answers {code} {:?} about {name}", answer.remark)),
        };
        if !is_leader {
            self.settings.found.insert((name.to_owned(), member), found);
            return Ok(());
        }
        if !self.may_write(member) {
            // It was when it was asked.
            return Ok(());
        }
        self.coverage.met("settings looked at");
        self.settings.histories.entry(name.to_owned()).or_default().check(name, member, found)
    }

    /// A member copies the tables of whom it follows, or of somebody else who says that it leads; the copy may be old when it is there.
    pub(super) fn copy_tables(&mut self) {
        let pause = 20 + self.below(400);
        self.happens(pause, Happening::CopyTables);
        let (other, member) = (self.anybody(), self.anybody());
        let known = self.nodes[member].life.as_ref().and_then(|living| living.source);
        let source = known.filter(|_| self.chance.percent(60)).unwrap_or(other);
        self.copy_tables_of(source, member);
    }

    /// As soon as a member knows whom it follows, too.
    pub(super) fn copy_tables_of(&mut self, source: usize, member: usize) {
        let Some(life) = self.nodes[member].life.as_ref().map(|living| living.number) else { return };
        let leads = self.nodes[source].life.as_ref().is_some_and(Life::leads);
        if !leads || source == member {
            return;
        }
        self.coverage.met("tables copied");
        let tables: [(i32, ReadTable); 3] = [
            (request::GET_ALL_TOPIC_CONFIG, if self.bug == Some(Bug::AdoptAnything) { newest_topics } else { topics }),
            (request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, groups),
            (request::GET_ALL_DELAY_OFFSET, delay_offsets),
        ];
        for (code, read) in tables {
            self.ask(source, Command { code, ..Command::default() }, Asked::Table { member, life, read });
        }
    }

    pub(super) fn table_answered(
        &mut self,
        (member, life): (usize, u64),
        read: fn(&[u8]) -> Result<Fetched, String>,
        answer: &Command,
    ) -> Result<(), String> {
        if answer.code != response::SUCCESS {
            return Ok(());
        }
        let news = Input::Event(Event::Fetched(read(&answer.body.to_bytes())?));
        let takes = if self.chance.percent(70) { self.below(20) } else { self.below(1_500) };
        self.happens(takes, Happening::News { member, life, news });
        Ok(())
    }

    /// The leader's members.
    fn settled_members(&self) -> Vec<usize> {
        let leader = (0..self.nodes.len()).find(|member| self.may_write(*member));
        let living = leader.and_then(|leader| self.nodes[leader].life.as_ref());
        let group = living.and_then(|living| living.machine.core.leadership.in_group());
        group.map(|group| group.raft().membership().members().map(|id| id.0 as usize).collect()).unwrap_or_default()
    }

    /// Whether all members of the group have dispatched what they have.
    pub(super) fn is_dispatched(&self) -> bool {
        let is_dispatched = |living: &Life| living.machine.store.view().dispatched() == living.machine.store.written();
        self.settled_members().into_iter().all(|member| self.nodes[member].life.as_ref().is_some_and(is_dispatched))
    }

    /// At the end: the leader has what was acknowledged, and all its members have what it has, the queues of their topics too.
    pub(super) fn check_settings(&mut self) -> Result<(), String> {
        let Some(leader) = (0..self.nodes.len()).find(|member| self.may_write(*member)) else { return Ok(()) };
        let members = self.settled_members();
        for name in names() {
            self.look_at(leader, name.clone(), true);
            members.iter().for_each(|member| self.look_at(*member, name.clone(), false));
        }
        members.iter().try_for_each(|member| self.turn(*member))?;
        for name in names() {
            for member in &members {
                let of = |member: usize| (&self.settings.found[&(name.clone(), member)], self.end(member, &name));
                if of(*member) != of(leader) {
                    return Err(format!(
                        "{name} is {:?} at the leader n{leader}, {:?} at n{member}",
                        of(leader),
                        of(*member)
                    ));
                }
            }
        }
        Ok(())
    }

    /// Where queue 0 of a topic ends, as far as a member knows.
    fn end(&self, member: usize, topic: &str) -> Option<i64> {
        let ends = self.nodes[member].life.as_ref()?.machine.store.view().queue_ends().ends;
        // A damaged message may have been its newest.
        ends.get(topic)?.get(&0).copied().filter(|_| !self.damage.is_there())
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

fn topics(body: &[u8]) -> Result<Fetched, String> {
    json::from_java(body).map(Fetched::Topics).map_err(|error| error.to_string())
}

/// They count as newer than whatever is known.
fn newest_topics(body: &[u8]) -> Result<Fetched, String> {
    let mut table: TopicConfigTable = json::from_java(body).map_err(|error| error.to_string())?;
    table.data_version.state_version = i64::MAX;
    Ok(Fetched::Topics(table))
}

fn groups(body: &[u8]) -> Result<Fetched, String> {
    json::from_java(body).map(Fetched::Groups).map_err(|error| error.to_string())
}

fn delay_offsets(body: &[u8]) -> Result<Fetched, String> {
    Ok(Fetched::DelayOffsets(body.to_vec()))
}
