//! Connects the pre-online phase and the acting master role to the broker: the requests to other members, the changes
//! that their responses cause, and the requests that are rejected meanwhile.

pub(crate) mod step_down;

use crate::broker::engine::action::{Action, AfterCall};
use crate::broker::engine::consumption::Consumption;
use crate::broker::engine::context::Turn;
use crate::broker::engine::core::Core;
use crate::broker::error::Error;
use crate::broker::ha::Leadership;
use crate::broker::ha::member_group::{Members, Presence};
use crate::broker::ha::upstream::Upstream;
use crate::broker::offsets::ConsumerOffsets;
use crate::broker::scheduled::Schedule;
use crate::broker::scheduled::timer::handler::dequeue::timers_told;
use crate::protocol::body::epochs::{EpochEntry, EpochEntryCache};
use crate::protocol::body::topic::TopicConfigAndMapping;
use crate::protocol::codes::{own, request, response};
use crate::protocol::command::Command;
use crate::protocol::ha::Epoch;
use crate::protocol::headers::broker_admin::{EpochCacheResponse, ExchangeHaInfo};
use crate::protocol::ids::{BrokerId, Millis, Moment, PhysicalOffset, QueueId};
use crate::protocol::json;
use crate::protocol::requests::Needs;
use crate::protocol::topic_name::WHEEL_TIMER;
use crate::replication::epochs::Epochs;

use super::pre_online::{Joining, Question, Step};
use crate::broker::ha::replication::divergence::is_link_of;
use crate::broker::pull::handler::master_is_back;

/// Why a master that gives way cannot copy a slave.
const NOTHING_TO_COPY: &str = "it has nothing to copy. If both were told to give way: stop the one whose copy counts, empty its storePathRootDir \
    but for set-aside, move what is in the newest folder there back into it, and start it";

/// Another member has this long to answer (Java: 3 s for 906, 43 and 45).
const ANSWER_MILLIS: u64 = 3_000;

impl Core {
    /// A member has answered a question of joining.
    pub(in crate::broker) fn joining_answered(
        &mut self,
        now: Millis,
        question: Question,
        answer: Result<Command, String>,
        actions: &mut Vec<Action>,
    ) {
        let answer = answer.and_then(|answer| match answer.code {
            response::SUCCESS => Ok(answer),
            // A Java slave whose master no controller chooses has nothing to say of its log, and one without a wheel of timers.
            _ if matches!(question, Question::Log | Question::Timers) => Ok(Command::default()),
            response::REQUEST_CODE_NOT_SUPPORTED if question == Question::StepBack => Ok(Command::default()),
            code => Err(format!("code {code}: {}", answer.remark.as_deref().unwrap_or("no remark"))),
        });
        let taken = answer.and_then(|answer| self.take_answer(now, question, &answer, actions));
        if let Some(joining) = &mut self.leadership.part.joining {
            joining.answered(self.turn.time.steady, taken);
        }
    }

    fn take_answer(
        &mut self,
        now: Millis,
        question: Question,
        answer: &Command,
        actions: &mut Vec<Action>,
    ) -> Result<Option<PhysicalOffset>, String> {
        match question {
            Question::Log => return self.leadership.longer_log(&self.turn, answer, actions),
            Question::Exchange if self.turn.is_slave() => {
                let info = ExchangeHaInfo::decode(&answer.ext).map_err(|error| error.to_string())?;
                follow_master(&info, actions);
            }
            Question::Exchange => {}
            Question::Topics => {
                let table: TopicConfigAndMapping =
                    json::from_java(&answer.body.to_bytes()).map_err(|error| error.to_string())?;
                let raised = self.catalogue.topics.raise(table.data_version, table.topic_config_table);
                tracing::info!(broker = %self.turn.identity, raised, "took topics of a slave over");
            }
            Question::Groups => {
                let table = json::from_java(&answer.body.to_bytes()).map_err(|error| error.to_string())?;
                let raised = self.catalogue.groups.raise(table);
                tracing::info!(broker = %self.turn.identity, raised, "took groups of a slave over");
            }
            Question::StepBack => {
                self.pops.take_over(&self.leadership.part.asked, &answer.body.to_bytes(), &self.turn)?;
            }
            Question::DelayOffsets => {
                self.schedule.delays.raise(&answer.body.to_bytes()).map_err(|error| error.to_string())?;
                resume_delays(&mut self.schedule, &self.leadership, &self.turn);
            }
            Question::Timers => timers_told(&mut self.schedule, answer),
            Question::ConsumerOffsets => {
                let offsets = ConsumerOffsets::from_json(&answer.body.to_bytes()).map_err(|error| error.to_string())?;
                let topics = &self.catalogue.topics;
                let version = *offsets.version();
                self.pops.note_offsets(&self.leadership.part.asked, &offsets);
                let raised = self.consumption.offsets.raise(now, offsets, |topic| topics.get(topic).is_some());
                tracing::info!(broker = %self.turn.identity, raised, ?version, "took consumer offsets of a slave over");
                // It gets offsets sooner than bytes.
                if self.leadership.part.joining.as_ref().is_some_and(|joining| joining.has_lost_power) {
                    lower_offsets(&mut self.consumption, &mut self.leadership, &self.turn);
                }
            }
        }
        Ok(None)
    }
}

impl Leadership {
    /// Whether the log is to become this broker's own as soon as it can.
    #[must_use]
    pub fn waits_to_lead(&self) -> bool {
        if let Some(replica) = self.replica() {
            return replica.waits_to_lead();
        }
        if let Some(member) = &self.log.member {
            return member.waits_to_lead();
        }
        !self.part.has_epoch && self.part.joining.as_ref().is_some_and(Joining::is_about_to_lead)
    }

    /// The log takes messages from here on: a new epoch begins.
    pub fn led(&mut self, turn: &Turn, end: PhysicalOffset) {
        if self.replica().is_some() {
            return self.open_epoch(turn, end);
        }
        if self.log.member.is_some() {
            return self.log.led(end);
        }
        self.part.has_epoch = true;
        if let Some(joining) = &self.part.joining {
            self.part.slaves.leads(joining.came());
        }
        self.log.epoch_log.lead(end);
    }

    /// Whether the log may take over another one's epochs. A member that was slow to greet may do so when this master, which could
    /// not wait for it, leads already: what it writes is of its own epoch.
    pub(in crate::broker) fn adopts_epochs(&self) -> bool {
        !self.part.has_epoch
    }

    /// Whether followers may have the log.
    pub(in crate::broker) fn lets_followers_in(&self, turn: &Turn) -> bool {
        if let Some(replica) = self.replica() {
            return replica.leads();
        }
        if let Some(member) = &self.log.member {
            return member.lets_followers_in();
        }
        turn.is_slave() || self.part.joining.as_ref().is_none_or(Joining::is_leading)
    }

    /// A slave has come to the port for the log. One that says where it takes requests is asked; one that does not has nothing to give unless
    /// its log is longer, which a later look at the time ends.
    pub(in crate::broker) fn greeted(
        &mut self,
        turn: &Turn,
        slave: BrokerId,
        address: Option<String>,
        end: PhysicalOffset,
    ) {
        let has_more = end > turn.view.log_range().1;
        if !turn.is_slave()
            && let Some(joining) = &mut self.part.joining
            && (address.is_some() || !has_more)
        {
            joining.greeted(slave, address);
        }
    }

    /// The container shows that two copies of the log differ, and when they do not any more.
    fn tell_apart(&mut self, actions: &mut Vec<Action>) {
        let told = match &self.part.presence {
            Some(Presence::Apart { reason }) => Some(reason),
            _ => None,
        };
        if told != self.replicas.apart.as_ref() {
            let presence = self.presence();
            self.part.presence = Some(presence.clone());
            actions.push(Action::Present(presence));
        }
    }

    /// When joining goes on by itself, or a slave that has stepped back.
    pub(in crate::broker) fn join_deadline(&self) -> Option<Moment> {
        let part = &self.part;
        part.next_step.into_iter().chain(part.stepped_back.map(|stepped_back| stepped_back.until)).min()
    }

    fn question(&self, turn: &Turn, question: Question) -> Command {
        let code = match question {
            Question::Log => request::GET_BROKER_EPOCH_CACHE,
            Question::Exchange => request::EXCHANGE_BROKER_HA_INFO,
            Question::Topics => request::GET_ALL_TOPIC_CONFIG,
            Question::Groups => request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG,
            Question::StepBack => own::STEP_BACK,
            Question::DelayOffsets => request::GET_ALL_DELAY_OFFSET,
            Question::Timers => request::GET_TIMER_CHECK_POINT,
            Question::ConsumerOffsets => request::GET_ALL_CONSUMER_OFFSET,
        };
        let mut command = Command { code, ..Command::default() };
        if question == Question::Exchange && !turn.is_slave() {
            self.encode_ha_info(turn, &mut command);
        }
        command
    }

    /// Whose log a master that gives way needs whole stands in its file before more than a piece of that is here.
    fn remember_source(&mut self) {
        if let Some(source) = self.part.joining.as_ref().and_then(Joining::source)
            && !self.part.has_epoch
        {
            self.part.slaves.copies(source);
        }
    }

    /// A member has said whose bytes are in its log. When they are those of this one and more, this one follows it to there.
    fn longer_log(
        &self,
        turn: &Turn,
        answer: &Command,
        actions: &mut Vec<Action>,
    ) -> Result<Option<PhysicalOffset>, String> {
        let needs_a_log = self.part.joining.as_ref().is_some_and(Joining::needs_a_log);
        let Some(ha_address) = EpochCacheResponse::decode(&answer.ext).ok().and_then(|header| header.ha_server_address)
        else {
            return if needs_a_log { Err(NOTHING_TO_COPY.to_owned()) } else { Ok(None) };
        };
        let cache: EpochEntryCache = json::from_java(&answer.body.to_bytes()).map_err(|error| error.to_string())?;
        let epoch = |entry: &EpochEntry| Epoch { number: entry.epoch, start: PhysicalOffset(entry.start_offset) };
        let theirs = Epochs::new(cache.epoch_list.iter().map(epoch));
        let (own, end, other) =
            (self.log.epoch_log.epochs(), turn.view.log_range().1, PhysicalOffset(cache.max_offset));
        if needs_a_log && other.0 == 0 {
            return Err(NOTHING_TO_COPY.to_owned());
        }
        let newest = |epochs: &Epochs| epochs.newest().map_or(0, |epoch| epoch.number);
        if (newest(&theirs), other) <= (newest(own), end) {
            return Ok(None);
        }
        let agreement = match end.0 == 0 || own.list().is_empty() {
            true => Some(end),
            false => own.agreement(end, &theirs, other),
        };
        if agreement != Some(end) || other <= end {
            tracing::warn!(broker = %turn.identity, member = cache.broker_id, %end, %other,
                "a slave has other bytes than this master: it will be cut back");
            return Ok(None);
        }
        tracing::warn!(broker = %turn.identity, member = cache.broker_id, %end, %other,
            "a slave has more of the log than this master, which fetches it");
        let address = Some(self.part.asked.clone());
        let upstream = Upstream { address, ha_address: Some(ha_address.to_owned()), local_link: None };
        actions.push(Action::Follow(upstream));
        Ok(Some(other))
    }

    /// Refuses what a joining broker must not do, because others may know better.
    pub(in crate::broker) fn check_joining(&self, turn: &Turn, needs: Needs) -> Result<(), Error> {
        let Presence::Joining { waits_for } = self.presence() else { return Ok(()) };
        let is_refused = match needs {
            Needs::Write | Needs::GiveBack | Needs::Lock | Needs::Read | Needs::Position | Needs::Online => true,
            Needs::Source => !turn.is_slave(),
            Needs::Nothing | Needs::Tables | Needs::Rewind | Needs::Ends => false,
        };
        if is_refused { Err(Error::Joining { waits_for }) } else { Ok(()) }
    }
}

/// Whether the log may lose its end to agree with another one: a master fetches what it lacks and gives nothing up.
#[must_use]
pub fn may_be_cut(turn: &Turn) -> bool {
    turn.is_slave()
}

/// Goes on with joining.
pub(in crate::broker) fn join(
    schedule: &mut Schedule,
    leadership: &mut Leadership,
    turn: &Turn,
    actions: &mut Vec<Action>,
) {
    let Some(joining) = &mut leadership.part.joining else { return leadership.tell_apart(actions) };
    if joining.is_about_to_lead() && leadership.part.has_epoch && leadership.log.epoch_log.is_saved() {
        joining.leads();
    }
    let end = turn.view.log_range().1;
    joining.has_timers = turn.view.queue_range(WHEEL_TIMER, QueueId(0)).max.0 > 0;
    // A slave that stands apart has looked at its master, and serves what it has.
    let following = leadership.replicas.following.is_some() || leadership.replicas.apart.is_some();
    let is_slave = turn.identity.id != BrokerId::MASTER;
    let progress = &leadership.log.progress;
    let linked = |member: BrokerId, address: &str| match is_slave {
        true => following,
        false => progress.sessions().any(|(_, session)| is_link_of(session.replica, member, address)),
    };
    let presence = match joining.step(turn.time.steady, leadership.part.members.as_ref(), end, linked) {
        Step::Ask { member, address, question } => {
            leadership.part.next_step = None;
            leadership.part.asked.clone_from(&address);
            let waits_for = format!("an answer of broker {member} at {address}");
            let (command, then) = (leadership.question(turn, question), AfterCall::Joining { question });
            actions.push(Action::CallMember { address, command, timeout_millis: ANSWER_MILLIS, then });
            Presence::Joining { waits_for }
        }
        Step::Wait { until, waits_for } => {
            leadership.part.next_step = until;
            Presence::Joining { waits_for }
        }
        Step::Lead => {
            leadership.part.next_step = None;
            actions.push(Action::Follow(Upstream::default()));
            Presence::Joining { waits_for: "its epoch on disk".to_owned() }
        }
        Step::Online => {
            leadership.part.joining = None;
            leadership.part.next_step = None;
            tracing::info!(broker = %turn.identity, "takes part in its group");
            if !turn.is_slave() {
                resume_delays(schedule, leadership, turn);
            }
            review(schedule, leadership, turn);
            Presence::Online
        }
    };
    leadership.remember_source();
    actions.extend(leadership.part.present(presence).map(Action::Present));
}

/// The master has lost its power: offsets are saved beside the log, and may have outlived its end. Whether any was moved back.
pub(in crate::broker) fn lower_offsets(
    consumption: &mut Consumption,
    leadership: &mut Leadership,
    turn: &Turn,
) -> bool {
    if let Some(joining) = &mut leadership.part.joining {
        joining.has_lost_power = true;
    }
    let view = &turn.view;
    let end = |topic: &str, queue| view.next_number(topic, queue).max(view.queue_range(topic, queue).max);
    consumption.offsets.lower(|topic, queue| Some(end(topic, queue)))
}

/// The master has said where it is; a member that named nothing has no place to follow.
pub(in crate::broker) fn follow_master(info: &ExchangeHaInfo<'_>, actions: &mut Vec<Action>) {
    let Some(ha_address) = info.master_ha_address.filter(|address| !address.is_empty()) else { return };
    let address = info.master_address.filter(|address| !address.is_empty()).map(str::to_owned);
    let upstream = Upstream { address, ha_address: Some(ha_address.to_owned()), local_link: None };
    actions.push(Action::Follow(upstream));
}

impl Leadership {
    /// The other members, as the NameServers know them.
    pub(crate) fn other_members(&self, turn: &Turn) -> Vec<String> {
        let others = self.part.members.iter().flat_map(|Members(members)| members);
        others.filter(|(id, _)| **id != turn.identity.id).map(|(_, address)| address.clone()).collect()
    }

    /// Whether it takes part.
    #[must_use]
    pub fn presence(&self) -> Presence {
        if let Some(waits_for) = self.replica().and_then(|replica| replica.waits_for()) {
            return Presence::Joining { waits_for };
        }
        match (&self.part.joining, &self.part.presence) {
            (None, _) => match &self.replicas.apart {
                Some(reason) => Presence::Apart { reason: reason.clone() },
                None => Presence::Online,
            },
            (Some(_), Some(presence)) => presence.clone(),
            (Some(_), None) => Presence::Joining { waits_for: "its start".to_owned() },
        }
    }

    /// Whether messages that come due leave their delay levels here: at the master, or at the slave that acts for it.
    pub(crate) fn delivers(&self, turn: &Turn) -> bool {
        !self.part.is_joining() && (!turn.is_slave() || self.part.is_acting()) && !self.is_fenced(turn)
    }

    /// Whether a consumer that finds nothing here can ask the master.
    pub(crate) fn master_is_there(&self, turn: &Turn) -> bool {
        match turn.config.group.acting_master {
            true => self.part.has_master(),
            false => self.replicas.following.is_some(),
        }
    }

    /// Living members, this one counted.
    pub(crate) fn alive(&self, turn: &Turn) -> usize {
        self.part.alive(turn.identity.id).unwrap_or(turn.config.replication.total as usize)
    }
}

/// The NameServers have said who is there.
pub(crate) fn members_named(
    consumption: &mut Consumption,
    schedule: &mut Schedule,
    leadership: &mut Leadership,
    turn: &Turn,
    members: Members,
    actions: &mut Vec<Action>,
) {
    leadership.others_named(turn, &members, actions);
    if !turn.config.group.acting_master {
        return;
    }
    let had_master = leadership.part.has_master();
    leadership.part.members = Some(members);
    review(schedule, leadership, turn);
    if turn.is_slave() && !had_master && leadership.part.has_master() {
        leadership.part.stepped_back = None;
        master_is_back(consumption, actions);
    }
}

/// Begins to act, or ends it.
fn review(schedule: &mut Schedule, leadership: &mut Leadership, turn: &Turn) {
    let own = turn.identity.id;
    let smaller = |Members(members): &Members| members.keys().any(|id| *id < own);
    let acts = turn.config.group.acting_master
        && turn.is_slave()
        && !leadership.part.is_joining()
        && leadership.part.members.as_ref().is_some_and(|members| !smaller(members));
    if acts == leadership.part.acting {
        return;
    }
    leadership.part.acting = acts;
    let broker = &turn.identity;
    if acts {
        tracing::warn!(%broker, "acts for its master, which the NameServers do not know any more");
        resume_delays(schedule, leadership, turn);
    } else {
        tracing::info!(%broker, "acts no more, a broker with a smaller id is there");
    }
}

/// The positions of the delay levels come from another broker, whose queues may be longer.
pub(crate) fn resume_delays(schedule: &mut Schedule, leadership: &Leadership, turn: &Turn) {
    let (view, acts) = (&turn.view, leadership.others_may_have_more(turn));
    schedule.delays.resume(turn.time, acts, |queue| {
        let range = view.queue_range(crate::protocol::topic_name::SCHEDULE, queue);
        (range.min, range.max)
    });
}
