//! What a replica says to the Controllers, and what it makes of their answers.
//!
//! ```text
//! who leads (1005) -> next id (1012) -> file -> apply (1013) -> file -> address (1003) -> heartbeats to all (904)
//! ours:   the leader answers a heartbeat with master, set and lease, and elects by itself
//! Java's: is asked with each heartbeat who is master (1004), and to elect one when there is none (1002)
//! ```

use std::sync::Arc;

use super::identity_files::{Identity, ReplicaFile};
use super::{Effect, Ids, Question, request};
use crate::config::{Broker, ControllerMode};
use crate::protocol::body::controller::SyncStateSet;
use crate::protocol::codes::{request as code, response};
use crate::protocol::command::Command;
use crate::protocol::headers::controller::{
    ApplyBrokerIdRequest, ControllerMetadata, ElectMasterRequest, GroupName, MasterInfo, NextBrokerIdResponse,
    RegisterReplicaRequest, ReplicaInfoRequest,
};
use crate::protocol::headers::lease::{AlterFence, LeaseResponse, ReplicaReport};
use crate::protocol::headers::namesrv::BrokerHeartbeatRequest;
use crate::protocol::ids::{BrokerId, BrokerIdentity, Moment, Now, PhysicalOffset, millis};
use crate::protocol::raft::{LogEnd, Term};
use crate::protocol::{json, properties_text};

/// The pause after a request that was in vain.
const RETRY_MILLIS: i64 = 100;

/// Heartbeats within one timeout at least: a lease outlasts some that are lost.
const BEATS_PER_TIMEOUT: i64 = 4;

/// What the Controller has decided for the group.
#[derive(Clone, Debug, Default)]
pub(super) struct Assignment {
    pub epoch: Term,
    /// Id and address.
    pub master: Option<(BrokerId, Arc<str>)>,
    /// The life in which it was elected; Java does not know.
    pub master_life: Option<i64>,
    pub set: SyncStateSet,
    /// When the question was sent, and for how long from then nobody else is elected.
    pub lease: (Moment, i64),
    pub hand_over: bool,
    pub elects_unclean: bool,
    /// Whose heartbeats come; Java does not say.
    pub alive: Option<Ids>,
}

/// What an answer means for the role.
pub(super) enum News {
    Assigned(Assignment),
    /// The Controller does not know this replica: what it has said before is void.
    Forgotten,
}

/// What a replica says of itself.
pub(super) struct Heartbeat {
    pub report: ReplicaReport,
    pub log: LogEnd,
    pub confirmed: PhysicalOffset,
    /// It is named as master, and will not be.
    pub has_resigned: bool,
    pub lacks_master: bool,
}

/// The next step to being known by the Controller.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Enrolment {
    AskForId,
    SaveApplication(Identity),
    Apply(Identity),
    SaveId(BrokerId),
    Register,
    Done,
}

/// A replica's dealings with its Controllers.
#[derive(Debug)]
pub(super) struct Session {
    group: BrokerIdentity,
    address: String,
    priority: i32,
    timeout: i64,
    interval: i64,
    /// `controllerAddr`, and behind them a leader that is not among them.
    controllers: Vec<Arc<str>>,
    configured: usize,
    /// When each has last answered a heartbeat, or its connection was given up.
    heard: Vec<Moment>,
    /// Who owes the answer to the last heartbeat, and is left out once: a master that hears nothing would else put off its own replacement.
    owes: Vec<bool>,
    leader: Option<usize>,
    /// Who was last asked for the leader.
    asked: usize,
    is_java: bool,
    id: Option<BrokerId>,
    enrolment: Enrolment,
    /// When the next errand may go; `None` while one is under way.
    errand_at: Option<Moment>,
    /// Java's Controller is to be asked for an election in this name, and who is master.
    election: Option<BrokerId>,
    polls: bool,
    /// Its `enableElectUncleanMaster`, once its leader has been asked.
    elects_unclean: Option<bool>,
    beat_at: Moment,
    reported: ReplicaReport,
    /// Why the last errand was in vain.
    trouble: Option<String>,
}

impl Session {
    pub fn new((config, mode): (&Broker, &ControllerMode), identity: Option<Identity>, now: Moment) -> Session {
        let (id, enrolment) = match identity {
            None => (None, Enrolment::AskForId),
            Some(Identity { id, check_code: None }) => (Some(id), Enrolment::Register),
            Some(application) => (None, Enrolment::Apply(application)),
        };
        let timeout = millis(mode.heartbeat_timeout);
        let interval = millis(config.registration.heartbeat_interval.min(mode.metadata_period));
        Session {
            group: config.identity.clone(),
            address: config.client_endpoint(),
            priority: mode.election_priority,
            timeout,
            interval: interval.min(timeout / BEATS_PER_TIMEOUT),
            controllers: mode.controllers.iter().map(|address| address.as_str().into()).collect(),
            configured: mode.controllers.len(),
            heard: vec![now; mode.controllers.len() + 1],
            owes: vec![false; mode.controllers.len() + 1],
            leader: None,
            asked: 0,
            is_java: false,
            id,
            enrolment,
            errand_at: Some(now),
            election: None,
            polls: false,
            elects_unclean: None,
            beat_at: now,
            reported: ReplicaReport::default(),
            trouble: None,
        }
    }

    pub fn id(&self) -> Option<BrokerId> {
        self.id
    }

    pub fn broker_name(&self) -> &str {
        &self.group.name
    }

    pub fn leader(&self) -> Option<&Arc<str>> {
        self.controllers.get(self.leader?)
    }

    pub fn is_java(&self) -> bool {
        self.is_java
    }

    pub fn trouble(&self) -> Option<&str> {
        self.trouble.as_deref()
    }

    /// There is news: the next heartbeat fetches it now.
    pub fn hurry(&mut self, now: Moment) {
        self.beat_at = now;
        self.owes.fill(false);
    }

    pub fn next_deadline(&self) -> Option<Moment> {
        let beat = (self.enrolment == Enrolment::Done).then_some(self.beat_at);
        self.errand_at.filter(|_| self.errand().is_some()).into_iter().chain(beat).min()
    }

    pub fn upkeep(&mut self, now: Moment, heartbeat: Heartbeat, effects: &mut Vec<Effect>) {
        if self.enrolment == Enrolment::Done && (now >= self.beat_at || heartbeat.report != self.reported) {
            self.beat(now, heartbeat, effects);
        }
        if self.errand_at.is_some_and(|at| now >= at)
            && let Some(code) = self.errand()
        {
            self.errand_at = None;
            self.asked = self.leader.unwrap_or((self.asked + 1) % self.configured);
            let (address, command) = (self.controllers[self.asked].to_string(), self.take_errand(code));
            effects.push(Effect::Call(address, command, Question::Errand(code, self.asked, now)));
        }
    }

    fn beat(&mut self, now: Moment, heartbeat: Heartbeat, effects: &mut Vec<Effect>) {
        let Heartbeat { report, log, confirmed, has_resigned, lacks_master } = heartbeat;
        // Java replaces a master only when it takes it for dead.
        let plays_dead = self.is_java && (has_resigned || report.stopping);
        let mut command = request(code::BROKER_HEARTBEAT);
        BrokerHeartbeatRequest {
            cluster_name: &self.group.cluster,
            broker_address: &self.address,
            broker_name: &self.group.name,
            broker_id: self.id,
            epoch: Some(log.epoch.0),
            max_offset: Some(log.end),
            confirm_offset: Some(confirmed),
            heartbeat_timeout_millis: Some(if plays_dead { 0 } else { self.timeout }),
            election_priority: Some(self.priority),
        }
        .encode(&mut command.ext);
        report.encode(&mut command.ext);
        for (index, address) in self.controllers.iter().enumerate() {
            if std::mem::take(&mut self.owes[index]) && report == self.reported {
                continue;
            }
            self.owes[index] = true;
            let is_silent = now.since(self.heard[index]) > self.timeout;
            if is_silent {
                self.heard[index] = now;
            }
            effects.push(Effect::Call(
                address.to_string(),
                command.clone(),
                Question::Heartbeat(index, now, is_silent),
            ));
        }
        self.election = match self.is_java {
            // In the Controller's own name, so that the epoch ends also when nobody else can be elected.
            true if has_resigned => Some(BrokerId(-1)),
            true if lacks_master && !report.learner && !report.stopping => self.id,
            _ => None,
        };
        let is_urgent = plays_dead || self.is_java && lacks_master;
        self.beat_at = now.plus(if is_urgent { self.interval.min(2 * RETRY_MILLIS) } else { self.interval });
        self.reported = report;
    }

    /// The code of the next request, if one is needed.
    fn errand(&self) -> Option<i32> {
        match self.enrolment {
            _ if self.leader.is_none() => Some(code::CONTROLLER_GET_METADATA_INFO),
            Enrolment::AskForId => Some(code::CONTROLLER_GET_NEXT_BROKER_ID),
            Enrolment::Apply(_) => Some(code::CONTROLLER_APPLY_BROKER_ID),
            Enrolment::Register => Some(code::CONTROLLER_REGISTER_BROKER),
            Enrolment::Done if self.polls && self.elects_unclean.is_none() => Some(code::GET_CONTROLLER_CONFIG),
            Enrolment::Done if self.polls && self.election.is_some() => Some(code::CONTROLLER_ELECT_MASTER),
            Enrolment::Done if self.polls => Some(code::CONTROLLER_GET_REPLICA_INFO),
            Enrolment::Done | Enrolment::SaveApplication(_) | Enrolment::SaveId(_) => None,
        }
    }

    fn take_errand(&mut self, code: i32) -> Command {
        let mut command = request(code);
        let (cluster_name, broker_name, ext) = (&*self.group.cluster, &*self.group.name, &mut command.ext);
        match (code, &self.enrolment, self.id) {
            (code::CONTROLLER_GET_NEXT_BROKER_ID, ..) => GroupName { cluster_name, broker_name }.encode(ext),
            (code::CONTROLLER_APPLY_BROKER_ID, Enrolment::Apply(Identity { id, check_code: Some(check_code) }), _) => {
                ApplyBrokerIdRequest { cluster_name, broker_name, broker_id: *id, check_code }.encode(ext);
                AlterFence { fences: self.id == Some(*id) }.encode(ext);
            }
            (code::CONTROLLER_REGISTER_BROKER, _, Some(broker_id)) => {
                RegisterReplicaRequest { cluster_name, broker_name, broker_id, broker_address: &self.address }
                    .encode(ext);
            }
            (code::CONTROLLER_ELECT_MASTER, ..) => {
                let (cluster_name, broker_id) = (Some(cluster_name), self.election.take());
                ElectMasterRequest { cluster_name, broker_name, broker_id, designate: false }.encode(ext);
            }
            (code::CONTROLLER_GET_REPLICA_INFO, ..) => {
                self.polls = false;
                ReplicaInfoRequest { broker_name }.encode(ext);
            }
            _ => {}
        }
        command
    }

    /// A file is written.
    pub fn saved(&mut self, file: ReplicaFile, effects: &mut Vec<Effect>) {
        match (file, self.enrolment.clone()) {
            (ReplicaFile::Application, Enrolment::SaveApplication(identity)) => {
                self.enrolment = Enrolment::Apply(identity)
            }
            (ReplicaFile::Identity, Enrolment::SaveId(id)) => {
                (self.id, self.enrolment) = (Some(id), Enrolment::Register);
                effects.push(Effect::Save(ReplicaFile::Application, None));
            }
            _ => {}
        }
    }

    pub fn heartbeat_answered(
        &mut self,
        now: Now,
        (from, sent): (usize, Moment),
        answer: Option<Command>,
    ) -> Option<News> {
        if answer.is_some() {
            self.heard[from] = now.steady;
        }
        self.owes[from] = false;
        if answer.as_ref().is_some_and(is_unknown) && self.enrolment == Enrolment::Done {
            return self.apply_again(now);
        }
        let Some(answer) = answer.filter(|answer| answer.code == response::SUCCESS) else {
            self.leader.take_if(|leader| *leader == from);
            return None;
        };
        let header = LeaseResponse::decode(&answer.ext).ok();
        self.is_java = header.is_none();
        self.polls |= self.is_java && self.leader == Some(from);
        let header = header?;
        (self.leader, self.trouble) = (Some(from), None);
        Some(News::Assigned(Assignment {
            epoch: Term(header.master_epoch),
            master: header.master_id.zip(header.master_address.map(Arc::from)),
            master_life: header.master_life,
            set: json::from_java(&answer.body.to_bytes()).ok()?,
            lease: (sent, header.lease_millis.clamp(0, self.timeout)),
            hand_over: header.hand_over,
            elects_unclean: header.elects_unclean,
            alive: header.alive_ids.map(|ids| ids.split(';').filter_map(|id| id.parse().ok()).map(BrokerId).collect()),
        }))
    }

    pub fn errand_answered(
        &mut self,
        now: Now,
        (code, from, sent): (i32, usize, Moment),
        answer: Result<Command, String>,
        effects: &mut Vec<Effect>,
    ) -> Option<News> {
        self.errand_at = Some(now.steady);
        match answer.and_then(|answer| self.take_answer(now, (code, from, sent), &answer, effects)) {
            Ok(news) => news,
            Err(reason) => {
                let trouble = format!("{}: {reason}", self.controllers[from]);
                if self.trouble.is_none() {
                    tracing::info!(broker = %self.group, trouble, "looks for the leader of its Controllers");
                }
                self.leader.take_if(|leader| *leader == from);
                (self.errand_at, self.trouble) = (Some(now.steady.plus(RETRY_MILLIS)), Some(trouble));
                None
            }
        }
    }

    fn take_answer(
        &mut self,
        now: Now,
        (code, from, sent): (i32, usize, Moment),
        answer: &Command,
        effects: &mut Vec<Effect>,
    ) -> Result<Option<News>, String> {
        match (code, answer.code, self.enrolment.clone()) {
            (code::CONTROLLER_GET_METADATA_INFO, response::SUCCESS, _) => self.find_leader(now.steady, from, answer)?,
            (code::CONTROLLER_GET_NEXT_BROKER_ID, response::SUCCESS, _) => {
                let id = NextBrokerIdResponse::decode(&answer.ext).map_err(|error| error.to_string())?.next_broker_id;
                let application = self.application(now, id);
                effects.push(Effect::Save(ReplicaFile::Application, Some(application.to_file(&self.group))));
                self.enrolment = Enrolment::SaveApplication(application);
            }
            (code::CONTROLLER_APPLY_BROKER_ID, response::SUCCESS, Enrolment::Apply(Identity { id, .. })) => {
                let content = Identity { id, check_code: None }.to_file(&self.group);
                effects.push(Effect::Save(ReplicaFile::Identity, Some(content)));
                self.enrolment = Enrolment::SaveId(id);
            }
            // Another replica was quicker.
            (code::CONTROLLER_APPLY_BROKER_ID, response::CONTROLLER_BROKER_ID_INVALID, _) => {
                self.enrolment = Enrolment::AskForId;
            }
            (code::CONTROLLER_REGISTER_BROKER, response::SUCCESS, _) => self.enrolment = Enrolment::Done,
            (code::CONTROLLER_REGISTER_BROKER | code::CONTROLLER_GET_REPLICA_INFO, ..) if is_unknown(answer) => {
                return Ok(self.apply_again(now));
            }
            (code::GET_CONTROLLER_CONFIG, ..) => {
                let keys =
                    properties_text::parse(&String::from_utf8_lossy(&answer.body.to_bytes())).unwrap_or_default();
                self.elects_unclean =
                    Some(keys.iter().any(|(key, value)| key == "enableElectUncleanMaster" && value == "true"));
            }
            // The question that follows tells what came of it.
            (code::CONTROLLER_ELECT_MASTER, ..) => {}
            (code::CONTROLLER_GET_REPLICA_INFO, response::SUCCESS, _) => {
                let header = MasterInfo::decode(&answer.ext).map_err(|error| error.to_string())?;
                self.trouble = None;
                return Ok(Some(News::Assigned(Assignment {
                    epoch: Term(header.master_epoch.unwrap_or(0)),
                    master: header.master_id.zip(header.master_address.map(Arc::from)),
                    set: json::from_java(&answer.body.to_bytes()).map_err(|error| error.to_string())?,
                    lease: (sent, self.timeout),
                    elects_unclean: self.elects_unclean == Some(true),
                    ..Assignment::default()
                })));
            }
            (_, refusal, _) => {
                return Err(format!("code {refusal}, {}", answer.remark.as_deref().unwrap_or("no remark")));
            }
        }
        Ok(None)
    }

    fn find_leader(&mut self, now: Moment, from: usize, answer: &Command) -> Result<(), String> {
        let header = ControllerMetadata::decode(&answer.ext).map_err(|error| error.to_string())?;
        let address = header.leader_address.filter(|address| !address.is_empty()).ok_or("it knows no leader")?;
        let known =
            if header.is_leader { Some(from) } else { self.controllers.iter().position(|known| &**known == address) };
        if known.is_none() {
            self.controllers.truncate(self.configured);
            self.controllers.push(address.into());
        }
        self.leader = self.leader.or(known).or(Some(self.configured));
        self.elects_unclean = None;
        self.beat_at = self.beat_at.min(now.plus(RETRY_MILLIS));
        Ok(())
    }

    fn application(&self, now: Now, id: BrokerId) -> Identity {
        Identity { id, check_code: Some(format!("{};{}", self.address, now.wall.0)) }
    }

    /// The Controller has lost its store, or was told to forget this replica.
    fn apply_again(&mut self, now: Now) -> Option<News> {
        tracing::warn!(broker = %self.group, "the Controller does not know this replica, which applies for its id again");
        self.enrolment = Enrolment::Apply(self.application(now, self.id?));
        Some(News::Forgotten)
    }
}

fn is_unknown(answer: &Command) -> bool {
    matches!(
        answer.code,
        response::CONTROLLER_BROKER_NEED_TO_BE_REGISTERED | response::CONTROLLER_BROKER_METADATA_NOT_EXIST
    )
}
