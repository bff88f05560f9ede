//! A replica's session with the Controllers: the requests that it sends and the handling of their responses.
//!
//! To register, a replica finds the Controller leader (request code 1005), fetches the next free broker id (1012) and
//! saves it in a temporary file. It then asks the Controller to grant that id (1013), saves the id permanently, and
//! registers (1003). From then on it sends heartbeats (904) to the Controllers that `recipients.rs` chooses.
//!
//! - An mqcontainer Controller starts elections itself. Its leader responds to a heartbeat with the master, the
//!   SyncStateSet and a lease: a period in which it will elect no other master.
//! - With a Java Controller, the replica queries the master after each heartbeat (1004), and requests an election if
//!   there is none (1002).
//!
//! A `Term` is a master epoch. Methods push the requests to send and the files to save onto `effects`.

use std::sync::Arc;

use mqcontainer_config::{Broker, ControllerMode};
use mqcontainer_protocol::body::resync::UNRELATED_LOG_FIELD;
use mqcontainer_protocol::codes::{request as code, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::generation::REFUSED_FIELD;
use mqcontainer_protocol::headers::controller::{
    ApplyBrokerIdRequest, ControllerMetadata, ElectMasterRequest, GroupName, MasterInfo, NextBrokerIdResponse,
    RegisterReplicaRequest, ReplicaInfoRequest,
};
use mqcontainer_protocol::headers::incarnation::{DuplicateId, IncarnationReport, IncarnationResponse};
use mqcontainer_protocol::headers::lease::{
    ContactFields, FencingFlag, LeaseResponse, NeedsSlaveFlag, ReplicaReport, UnansweredFlag,
};
use mqcontainer_protocol::headers::namesrv::BrokerHeartbeatRequest;
use mqcontainer_protocol::headers::placement::{LackFlag, MaintenanceFields, SteadyFlag};
use mqcontainer_protocol::ids::{BrokerId, BrokerIdentity, Moment, Now, millis};
use mqcontainer_protocol::raft::Term;
use mqcontainer_protocol::{json, properties_text};

use super::exchange::{Assignment, Heartbeat, SessionUpdate};
use super::identity_files::{Identity, ReplicaFile};
use super::recipients::HeartbeatRecipients;
use super::{Effect, ReplicaCall, SentRequest, request};

/// The delay before a failed request is retried.
const RETRY_MILLIS: i64 = 100;

/// The minimum number of heartbeats per heartbeat timeout, so that a lease survives a few lost ones.
const HEARTBEATS_PER_TIMEOUT: i64 = 4;

/// The next step of registering with the Controller. A temp identity is an id that is not granted yet, together with a
/// check code. If the replica repeats its request for that id, the Controller recognizes the replica by the code.
#[derive(Clone, Debug, PartialEq, Eq)]
enum RegistrationStep {
    GetNextId,
    SaveTempIdentity(Identity),
    ApplyForId(Identity),
    SaveId(BrokerId),
    Register,
    Done,
}

/// The state of a replica's communication with its Controllers.
#[derive(Debug)]
pub(super) struct ControllerSession {
    broker_identity: BrokerIdentity,
    own_address: String,
    election_priority: i32,
    is_in_maintenance: bool,
    lacks_data: bool,
    heartbeat_timeout_millis: i64,
    heartbeat_interval_millis: i64,
    /// The addresses in `controllerAddr`, followed by the leader's address if that is not one of them.
    controllers: Vec<Arc<str>>,
    configured_controller_count: usize,
    /// When each Controller last responded to a heartbeat. If a Controller is silent for a whole heartbeat timeout, the
    /// next heartbeat to it is flagged (`is_silent`) and this time is reset. If the flagged heartbeat times out too,
    /// the connection is reopened.
    last_response_at: Vec<Moment>,
    /// For each Controller, whether the last heartbeat still awaits a response. If so, the next heartbeat to it is
    /// skipped, unless the `ReplicaReport` has changed. This matters for a master that can send but not receive. Such a
    /// master gets no lease and cannot write. Without the skipping, its steady stream of heartbeats would make the
    /// Controller consider it alive and never elect another master.
    heartbeat_pending: Vec<bool>,
    /// For each Controller, whether the last completed heartbeat got no response.
    heartbeat_unanswered: Vec<bool>,
    /// The same for the last other request, to any Controller.
    is_request_unanswered: bool,
    recipients: HeartbeatRecipients,
    /// The index of the Controller leader in `controllers`, if it is known.
    leader: Option<usize>,
    /// The index of the Controller that was queried last. The search for the leader continues after it.
    last_queried: usize,
    /// Whether the Controllers are Java Controllers.
    is_java_controller: bool,
    id: Option<BrokerId>,
    registration: RegistrationStep,
    /// When the next request other than a heartbeat may be sent. `None` while one is in flight.
    next_request_at: Option<Moment>,
    /// The broker id to send in the next election request to a Java Controller, or `None` if no election is needed.
    election_candidate: Option<BrokerId>,
    /// Whether a Java Controller must be queried for the current master.
    needs_master_query: bool,
    /// The Java Controller's `enableElectUncleanMaster`, once it has been fetched from the leader. Until then it counts
    /// as set, which fences a master sooner.
    allows_unclean_election: Option<bool>,
    /// Whether that key has been requested since the last query for the master. A Controller that does not reveal it is
    /// asked once before each such query.
    has_requested_config: bool,
    next_heartbeat_at: Moment,
    /// The reports in the last heartbeat. A changed report is sent at once.
    last_report: ReplicaReport,
    last_incarnation_report: IncarnationReport,
    /// When the newest heartbeat that the leader has accepted or rejected was sent.
    last_judged_heartbeat_at: Moment,
    /// Whether the leader rejected that heartbeat because the group has another commit log.
    pub has_unrelated_log: bool,
    /// The index of the Controller that refuses this replica's generation, and its advice.
    generation_refusal: Option<(usize, String)>,
    /// The reason why the last request failed.
    last_error: Option<String>,
    /// Whether the log has said that an address in `controllerAddr` belongs to another kind of server, or refuses
    /// this broker.
    has_warned_of_misconfiguration: bool,
}

impl ControllerSession {
    pub fn new(
        (config, mode): (&Broker, &ControllerMode),
        identity: Option<Identity>,
        now: Moment,
    ) -> ControllerSession {
        let (id, registration) = match identity {
            None => (None, RegistrationStep::GetNextId),
            Some(Identity { id, check_code: None }) => (Some(id), RegistrationStep::Register),
            Some(temp_identity) => (None, RegistrationStep::ApplyForId(temp_identity)),
        };
        let timeout = millis(mode.heartbeat_timeout);
        let interval = millis(config.registration.heartbeat_interval.min(mode.metadata_period))
            .min(timeout / HEARTBEATS_PER_TIMEOUT);
        ControllerSession {
            broker_identity: config.identity.clone(),
            own_address: config.client_endpoint(),
            election_priority: mode.election_priority,
            is_in_maintenance: false,
            lacks_data: false,
            heartbeat_timeout_millis: timeout,
            heartbeat_interval_millis: interval,
            controllers: mode.controllers.iter().map(|address| address.as_str().into()).collect(),
            configured_controller_count: mode.controllers.len(),
            // The extra element of these two lists is for a leader that is not in `controllerAddr`.
            last_response_at: vec![now; mode.controllers.len() + 1],
            heartbeat_pending: vec![false; mode.controllers.len() + 1],
            heartbeat_unanswered: vec![false; mode.controllers.len() + 1],
            is_request_unanswered: false,
            recipients: HeartbeatRecipients::new(interval, timeout),
            leader: None,
            last_queried: 0,
            is_java_controller: false,
            id,
            registration,
            next_request_at: Some(now),
            election_candidate: None,
            needs_master_query: false,
            allows_unclean_election: None,
            has_requested_config: false,
            next_heartbeat_at: now,
            last_report: ReplicaReport::default(),
            last_incarnation_report: IncarnationReport::default(),
            last_judged_heartbeat_at: now,
            has_unrelated_log: false,
            generation_refusal: None,
            last_error: None,
            has_warned_of_misconfiguration: false,
        }
    }

    pub fn id(&self) -> Option<BrokerId> {
        self.id
    }

    pub fn broker_name(&self) -> &str {
        &self.broker_identity.name
    }

    pub fn leader(&self) -> Option<&Arc<str>> {
        self.controllers.get(self.leader?)
    }

    pub fn is_java_controller(&self) -> bool {
        self.is_java_controller
    }

    pub fn last_error(&self) -> Option<&str> {
        self.last_error.as_deref()
    }

    pub fn generation_refusal(&self) -> Option<&str> {
        self.generation_refusal.as_ref().map(|(_, advice)| advice.as_str())
    }

    /// Keeps a refusal until any Controller accepts the replica, or the one that refused it no longer does so.
    fn track_generation_refusal(&mut self, controller_index: usize, response: Option<&Command>) {
        if let Some(refusal) = response.filter(|it| it.ext.get(REFUSED_FIELD).is_some()) {
            if self.leader.is_none_or(|leader| leader == controller_index) {
                self.generation_refusal = refusal.remark.clone().map(|advice| (controller_index, advice));
            }
        } else {
            let is_accepted = response.is_some_and(|it| it.code == response::SUCCESS);
            self.generation_refusal.take_if(|(index, _)| is_accepted || *index == controller_index);
        }
    }

    pub fn set_maintenance(&mut self, now: Moment, is_on: bool) {
        if std::mem::replace(&mut self.is_in_maintenance, is_on) != is_on {
            self.heartbeat_now(now);
        }
    }

    /// Follows a reload of `controllerAddr`. That keeps the number of addresses, so the indexes of calls stay valid.
    pub fn set_controllers(&mut self, addresses: &[String]) {
        for (index, address) in addresses.iter().enumerate().take(self.configured_controller_count) {
            if &*self.controllers[index] != address.as_str() {
                self.controllers[index] = address.as_str().into();
                self.recipients.broadcast_next();
                self.leader.take_if(|leader| *leader == index);
            }
        }
    }

    pub fn set_lacks_data(&mut self, now: Moment, lacks_data: bool) {
        if std::mem::replace(&mut self.lacks_data, lacks_data) != lacks_data {
            self.heartbeat_now(now);
        }
    }

    /// Makes the next heartbeat due at once, to fetch a changed assignment.
    pub fn heartbeat_now(&mut self, now: Moment) {
        self.next_heartbeat_at = now;
        self.heartbeat_pending.fill(false);
        self.recipients.broadcast_next();
    }

    pub fn next_deadline(&self) -> Option<Moment> {
        let heartbeat_at = (self.registration == RegistrationStep::Done).then_some(self.next_heartbeat_at);
        self.next_request_at.filter(|_| self.next_request_code().is_some()).into_iter().chain(heartbeat_at).min()
    }

    pub fn tick(&mut self, now: Moment, heartbeat: Heartbeat, effects: &mut Vec<Effect>) {
        let has_changed =
            heartbeat.report != self.last_report || heartbeat.incarnation_report != self.last_incarnation_report;
        if self.registration == RegistrationStep::Done && (now >= self.next_heartbeat_at || has_changed) {
            self.send_heartbeats(now, heartbeat, has_changed, effects);
        }
        if self.next_request_at.is_some_and(|at| now >= at)
            && let Some(code) = self.next_request_code()
        {
            self.next_request_at = None;
            self.last_queried = self.leader.unwrap_or((self.last_queried + 1) % self.configured_controller_count);
            let (address, command) = (self.controllers[self.last_queried].to_string(), self.build_request(code));
            let request = SentRequest { code, controller_index: self.last_queried, sent_at: now };
            effects.push(Effect::Call(address, command, ReplicaCall::ControllerRequest(request)));
        }
    }

    fn send_heartbeats(&mut self, now: Moment, heartbeat: Heartbeat, has_changed: bool, effects: &mut Vec<Effect>) {
        let Heartbeat { report, incarnation_report, log_end, confirm_offset, has_resigned, lacks_master, .. } =
            heartbeat;
        // The Java Controller replaces only a master that it considers dead. A broker that has resigned or is stopping
        // therefore sends a heartbeat timeout of 0, which expires at once.
        let forces_expiry = self.is_java_controller && (has_resigned || report.stopping);
        let mut command = request(code::BROKER_HEARTBEAT);
        BrokerHeartbeatRequest {
            cluster_name: &self.broker_identity.cluster,
            broker_address: &self.own_address,
            broker_name: &self.broker_identity.name,
            broker_id: self.id,
            epoch: Some(log_end.epoch.0),
            max_offset: Some(log_end.end),
            confirm_offset: Some(confirm_offset),
            heartbeat_timeout_millis: Some(if forces_expiry { 0 } else { self.heartbeat_timeout_millis }),
            // The worst priority keeps every kind of Controller from moving a master here.
            election_priority: Some(if self.is_in_maintenance || self.lacks_data {
                i32::MAX
            } else {
                self.election_priority
            }),
        }
        .encode(&mut command.ext);
        report.encode(&mut command.ext);
        incarnation_report.encode(&mut command.ext);
        if self.is_in_maintenance {
            MaintenanceFields { is_on: true, ..MaintenanceFields::default() }.encode(&mut command.ext);
        }
        if self.lacks_data {
            LackFlag { lacks_data: true }.encode(&mut command.ext);
        }
        if heartbeat.needs_slave {
            NeedsSlaveFlag { needs_slave: true }.encode(&mut command.ext);
        }
        heartbeat.known_assignment.inspect(|known| known.encode(&mut command.ext));
        heartbeat.confirmed_end.inspect(|confirmed| confirmed.encode(&mut command.ext));
        let only_recipient = self.recipients.choose(now, &command.ext);
        for (index, address) in self.controllers.iter().enumerate() {
            if only_recipient.is_some_and(|recipient| recipient != index) {
                continue;
            }
            if std::mem::take(&mut self.heartbeat_pending[index]) && !has_changed {
                self.recipients.broadcast_next();
                continue;
            }
            self.heartbeat_pending[index] = true;
            let is_silent = now.since(self.last_response_at[index]) > self.heartbeat_timeout_millis;
            if is_silent {
                self.last_response_at[index] = now;
            }
            let mut command = command.clone();
            if self.heartbeat_unanswered[index] {
                UnansweredFlag { is_unanswered: true }.encode(&mut command.ext);
            }
            effects.push(Effect::Call(address.to_string(), command, ReplicaCall::Heartbeat(index, now, is_silent)));
        }
        self.election_candidate = match self.is_java_controller {
            // With the id -1, the Java Controller treats the election as one that it triggered itself. The epoch then
            // ends even if no other replica can be elected.
            true if has_resigned => Some(BrokerId(-1)),
            true if lacks_master && !report.learner && !report.stopping => self.id,
            _ => None,
        };
        let is_urgent = forces_expiry || self.is_java_controller && lacks_master;
        self.next_heartbeat_at = if is_urgent {
            now.plus(self.heartbeat_interval_millis.min(2 * RETRY_MILLIS))
        } else {
            now.next_tick(self.heartbeat_interval_millis)
        };
        (self.last_report, self.last_incarnation_report) = (report, incarnation_report);
    }

    /// Returns the code of the next request, if one is needed.
    fn next_request_code(&self) -> Option<i32> {
        match self.registration {
            _ if self.leader.is_none() => Some(code::CONTROLLER_GET_METADATA_INFO),
            RegistrationStep::GetNextId => Some(code::CONTROLLER_GET_NEXT_BROKER_ID),
            RegistrationStep::ApplyForId(_) => Some(code::CONTROLLER_APPLY_BROKER_ID),
            RegistrationStep::Register => Some(code::CONTROLLER_REGISTER_BROKER),
            RegistrationStep::Done
                if self.needs_master_query && self.allows_unclean_election.is_none() && !self.has_requested_config =>
            {
                Some(code::GET_CONTROLLER_CONFIG)
            }
            RegistrationStep::Done if self.needs_master_query && self.election_candidate.is_some() => {
                Some(code::CONTROLLER_ELECT_MASTER)
            }
            RegistrationStep::Done if self.needs_master_query => Some(code::CONTROLLER_GET_REPLICA_INFO),
            RegistrationStep::Done | RegistrationStep::SaveTempIdentity(_) | RegistrationStep::SaveId(_) => None,
        }
    }

    fn build_request(&mut self, code: i32) -> Command {
        let mut command = request(code);
        let (cluster_name, broker_name, ext) =
            (&*self.broker_identity.cluster, &*self.broker_identity.name, &mut command.ext);
        match (code, &self.registration, self.id) {
            // Without heartbeats, nothing else tells the other Controllers that the leader misses this replica.
            (code::CONTROLLER_GET_METADATA_INFO, step, _)
                if self.is_request_unanswered && *step != RegistrationStep::Done =>
            {
                ContactFields { broker_address: &self.own_address, timeout_millis: None }.encode(ext);
            }
            (code::CONTROLLER_GET_NEXT_BROKER_ID, ..) => GroupName { cluster_name, broker_name }.encode(ext),
            (
                code::CONTROLLER_APPLY_BROKER_ID,
                RegistrationStep::ApplyForId(Identity { id, check_code: Some(check_code) }),
                _,
            ) => {
                ApplyBrokerIdRequest { cluster_name, broker_name, broker_id: *id, check_code }.encode(ext);
                // In this request, `fences` means that the replica applies again for the id that it already had. A
                // Controller that has lost its files then accepts that id.
                FencingFlag { fences: self.id == Some(*id) }.encode(ext);
            }
            (code::CONTROLLER_REGISTER_BROKER, _, Some(broker_id)) => {
                RegisterReplicaRequest { cluster_name, broker_name, broker_id, broker_address: &self.own_address }
                    .encode(ext);
            }
            (code::CONTROLLER_ELECT_MASTER, ..) => {
                let (cluster_name, broker_id) = (Some(cluster_name), self.election_candidate.take());
                ElectMasterRequest { cluster_name, broker_name, broker_id, designate: false }.encode(ext);
            }
            (code::CONTROLLER_GET_REPLICA_INFO, ..) => {
                self.needs_master_query = false;
                self.has_requested_config = false;
                ReplicaInfoRequest { broker_name }.encode(ext);
            }
            _ => {}
        }
        command
    }

    /// Continues the registration after an identity file has been saved.
    pub fn on_file_saved(&mut self, file: ReplicaFile, effects: &mut Vec<Effect>) {
        match (file, self.registration.clone()) {
            (ReplicaFile::TempIdentity, RegistrationStep::SaveTempIdentity(identity)) => {
                self.registration = RegistrationStep::ApplyForId(identity)
            }
            (ReplicaFile::Identity, RegistrationStep::SaveId(id)) => {
                (self.id, self.registration) = (Some(id), RegistrationStep::Register);
                // Saving `None` deletes the file.
                effects.push(Effect::Save(ReplicaFile::TempIdentity, None));
            }
            _ => {}
        }
    }

    pub fn on_heartbeat_response(
        &mut self,
        now: Now,
        (controller_index, sent_at): (usize, Moment),
        response: Option<Command>,
    ) -> Option<SessionUpdate> {
        if response.is_some() {
            self.last_response_at[controller_index] = now.steady;
        } else {
            self.recipients.broadcast_next();
        }
        self.heartbeat_pending[controller_index] = false;
        self.heartbeat_unanswered[controller_index] = response.is_none();
        self.track_generation_refusal(controller_index, response.as_ref());
        if response.as_ref().is_some_and(is_unknown_replica) && self.registration == RegistrationStep::Done {
            return self.reapply_for_id(now);
        }
        if let Some(rejection) = response.as_ref().filter(|it| it.code == response::CONTROLLER_BROKER_ID_INVALID) {
            return self.on_heartbeat_rejected(controller_index, sent_at, rejection);
        }
        let Some(response) = response.filter(|response| response.code == response::SUCCESS) else {
            self.leader.take_if(|leader| *leader == controller_index);
            return None;
        };
        let header = LeaseResponse::decode(&response.ext).ok();
        self.is_java_controller = header.is_none();
        self.needs_master_query |= self.is_java_controller && self.leader == Some(controller_index);
        let header = header?;
        let incarnation = IncarnationResponse::decode(&response.ext).unwrap_or_default();
        let is_steady = SteadyFlag::decode(&response.ext).is_ok_and(|flag| flag.is_steady);
        self.recipients.on_leader_response(controller_index, is_steady);
        (self.leader, self.last_error) = (Some(controller_index), None);
        self.last_judged_heartbeat_at = self.last_judged_heartbeat_at.max(sent_at);
        self.has_unrelated_log = false;
        Some(SessionUpdate::Assigned(Box::new(Assignment {
            epoch: Term(header.master_epoch),
            master: header.master_id.zip(header.master_address.map(Arc::from)),
            master_incarnation: header.master_life,
            sync_state_set: json::from_java(&response.body.to_bytes()).ok()?,
            lease: (sent_at, header.lease_millis.clamp(0, self.heartbeat_timeout_millis)),
            requests_handover: header.hand_over,
            allows_unclean_election: header.elects_unclean,
            alive_replicas: header
                .alive_ids
                .map(|ids| ids.split(';').filter_map(|id| id.parse().ok()).map(BrokerId).collect()),
            log_origin: incarnation.log_origin,
            in_doubt: incarnation.in_doubt,
            unverified_epoch: incarnation.unverified_epoch.map(Term),
            rival: incarnation.rival,
            peers: incarnation.peers.unwrap_or_default().to_owned(),
            replica_count: incarnation.replica_count.and_then(|count| count.try_into().ok()),
            is_steady,
        })))
    }

    /// Handles the leader's refusal to let this process act as the replica. The heartbeats continue, because the cause
    /// may pass. If another running process has the id, this one joins the group as a new replica.
    fn on_heartbeat_rejected(
        &mut self,
        controller_index: usize,
        sent_at: Moment,
        rejection: &Command,
    ) -> Option<SessionUpdate> {
        if sent_at < self.last_judged_heartbeat_at || self.registration != RegistrationStep::Done {
            return None;
        }
        (self.leader, self.last_judged_heartbeat_at) = (Some(controller_index), sent_at);
        self.has_unrelated_log = rejection.ext.get(UNRELATED_LOG_FIELD).is_some();
        let reason = rejection.remark.as_deref().unwrap_or("no remark");
        if DuplicateId::decode(&rejection.ext).is_ok_and(|duplicate| Some(duplicate.id) == self.id) {
            tracing::warn!(broker = %self.broker_identity, reason, "another process has this replica's id; applying for a new id");
            self.registration = RegistrationStep::GetNextId;
        } else if self.last_error.as_deref() != Some(reason) {
            tracing::warn!(broker = %self.broker_identity, reason, "the Controller gives this replica no role");
        }
        self.last_error = Some(reason.to_owned());
        Some(SessionUpdate::Rejected)
    }

    /// Handles the response to a request other than a heartbeat, or its failure.
    pub fn on_request_response(
        &mut self,
        now: Now,
        request: SentRequest,
        response: Result<Command, String>,
        effects: &mut Vec<Effect>,
    ) -> Option<SessionUpdate> {
        self.next_request_at = Some(now.steady);
        self.is_request_unanswered = response.is_err();
        // Controllers name their leader to a replica of the first generation even if they refuse it.
        let names_leader = request.code == code::CONTROLLER_GET_METADATA_INFO
            && response.as_ref().is_ok_and(|it| it.code == response::SUCCESS);
        if !names_leader {
            self.track_generation_refusal(request.controller_index, response.as_ref().ok());
        }
        let advice = match response.as_ref().map(|response| response.code) {
            Ok(response::REQUEST_CODE_NOT_SUPPORTED) => Some("it is not a Controller; check controllerAddr"),
            Ok(response::NO_PERMISSION) => Some("it refuses the credentials; check [security]"),
            _ => None,
        };
        match response.and_then(|response| self.handle_response(now, request, &response, effects)) {
            Ok(update) => update,
            Err(reason) => {
                let last_error = format!("{}: {reason}", self.controllers[request.controller_index]);
                if let Some(advice) = advice.filter(|_| !self.has_warned_of_misconfiguration) {
                    self.has_warned_of_misconfiguration = true;
                    tracing::warn!(broker = %self.broker_identity, last_error, "this server cannot give the replica a role, because {advice}");
                } else if self.last_error.is_none() {
                    tracing::info!(broker = %self.broker_identity, last_error, "a request to a Controller failed; looking for the Controller leader");
                }
                self.leader.take_if(|leader| *leader == request.controller_index);
                (self.next_request_at, self.last_error) = (Some(now.steady.plus(RETRY_MILLIS)), Some(last_error));
                None
            }
        }
    }

    fn handle_response(
        &mut self,
        now: Now,
        request: SentRequest,
        response: &Command,
        effects: &mut Vec<Effect>,
    ) -> Result<Option<SessionUpdate>, String> {
        let SentRequest { code, controller_index, sent_at } = request;
        match (code, response.code, self.registration.clone()) {
            (code::CONTROLLER_GET_METADATA_INFO, response::SUCCESS, _) => {
                self.update_leader(now.steady, controller_index, response)?
            }
            (code::CONTROLLER_GET_NEXT_BROKER_ID, response::SUCCESS, _) => {
                let id = NextBrokerIdResponse::decode(&response.ext).map_err(|error| error.to_string())?.next_broker_id;
                let temp_identity = self.new_temp_identity(now, id);
                effects.push(Effect::Save(
                    ReplicaFile::TempIdentity,
                    Some(temp_identity.to_file_content(&self.broker_identity)),
                ));
                self.registration = RegistrationStep::SaveTempIdentity(temp_identity);
            }
            (
                code::CONTROLLER_APPLY_BROKER_ID,
                response::SUCCESS,
                RegistrationStep::ApplyForId(Identity { id, .. }),
            ) => {
                let content = Identity { id, check_code: None }.to_file_content(&self.broker_identity);
                effects.push(Effect::Save(ReplicaFile::Identity, Some(content)));
                self.registration = RegistrationStep::SaveId(id);
            }
            // Another replica took the id first.
            (code::CONTROLLER_APPLY_BROKER_ID, response::CONTROLLER_BROKER_ID_INVALID, _) => {
                self.registration = RegistrationStep::GetNextId;
            }
            (code::CONTROLLER_REGISTER_BROKER, response::SUCCESS, _) => self.registration = RegistrationStep::Done,
            (code::CONTROLLER_REGISTER_BROKER | code::CONTROLLER_GET_REPLICA_INFO, ..)
                if is_unknown_replica(response) =>
            {
                return Ok(self.reapply_for_id(now));
            }
            (code::GET_CONTROLLER_CONFIG, ..) => {
                let keys =
                    properties_text::parse(&String::from_utf8_lossy(&response.body.to_bytes())).unwrap_or_default();
                let setting = keys.iter().find(|(key, _)| key == "enableElectUncleanMaster");
                self.allows_unclean_election =
                    setting.filter(|_| response.code == response::SUCCESS).map(|(_, value)| value != "false");
                self.has_requested_config = true;
            }
            // The result of the election is fetched by the CONTROLLER_GET_REPLICA_INFO request that follows.
            (code::CONTROLLER_ELECT_MASTER, ..) => {}
            (code::CONTROLLER_GET_REPLICA_INFO, response::SUCCESS, _) => {
                let header = MasterInfo::decode(&response.ext).map_err(|error| error.to_string())?;
                self.last_error = None;
                return Ok(Some(SessionUpdate::Assigned(Box::new(Assignment {
                    epoch: Term(header.master_epoch.unwrap_or(0)),
                    master: header.master_id.zip(header.master_address.map(Arc::from)),
                    sync_state_set: json::from_java(&response.body.to_bytes()).map_err(|error| error.to_string())?,
                    lease: (sent_at, self.heartbeat_timeout_millis),
                    allows_unclean_election: self.allows_unclean_election.unwrap_or(true),
                    ..Assignment::default()
                }))));
            }
            (_, error_code, _) => {
                return Err(format!("code {error_code}, {}", response.remark.as_deref().unwrap_or("no remark")));
            }
        }
        Ok(None)
    }

    fn update_leader(&mut self, now: Moment, controller_index: usize, response: &Command) -> Result<(), String> {
        let header = ControllerMetadata::decode(&response.ext).map_err(|error| error.to_string())?;
        let address = header
            .leader_address
            .filter(|address| !address.is_empty())
            .ok_or("this Controller does not know a leader")?;
        let leader_index = if header.is_leader {
            Some(controller_index)
        } else {
            self.controllers.iter().position(|known| &**known == address)
        };
        if leader_index.is_none() {
            self.controllers.truncate(self.configured_controller_count);
            self.controllers.push(address.into());
        }
        // A leader that is already known is kept. A leader that is not configured was pushed to the end of
        // `controllers` above, so its index is `configured_controller_count`.
        self.leader = self.leader.or(leader_index).or(Some(self.configured_controller_count));
        self.allows_unclean_election = None;
        self.next_heartbeat_at = self.next_heartbeat_at.min(now.plus(RETRY_MILLIS));
        Ok(())
    }

    fn new_temp_identity(&self, now: Now, id: BrokerId) -> Identity {
        Identity { id, check_code: Some(format!("{};{}", self.own_address, now.wall.0)) }
    }

    /// Applies for the replica's id again, after the Controller has lost its store or an operator has removed the
    /// replica from that store.
    fn reapply_for_id(&mut self, now: Now) -> Option<SessionUpdate> {
        tracing::warn!(broker = %self.broker_identity, "the Controller does not know this replica; applying for the same id again");
        self.registration = RegistrationStep::ApplyForId(self.new_temp_identity(now, self.id?));
        Some(SessionUpdate::Rejected)
    }
}

fn is_unknown_replica(response: &Command) -> bool {
    matches!(
        response.code,
        response::CONTROLLER_BROKER_NEED_TO_BE_REGISTERED | response::CONTROLLER_BROKER_METADATA_NOT_EXIST
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::broker_config;

    /// Responds to the session's next request, which must have this `code`.
    fn respond(session: &mut ControllerSession, code: i32, status: i32, body: &str) -> Option<SessionUpdate> {
        assert_eq!(session.next_request_code(), Some(code));
        session.build_request(code);
        let request = SentRequest { code, controller_index: 0, sent_at: Moment(0) };
        let response = Command { code: status, body: body.as_bytes().to_vec().into(), ..Command::default() };
        session.on_request_response(Now::default(), request, Ok(response), &mut Vec::new())
    }

    #[test]
    fn the_leader_is_forgotten_only_if_its_own_address_is_replaced() {
        let config = broker_config("/store".as_ref(), "enableControllerMode = true\ncontrollerAddr = \"a:1;b:1\"");
        let mut session = ControllerSession::new((&config, config.controller_mode.as_ref().unwrap()), None, Moment(0));
        session.leader = Some(1);
        session.set_controllers(&["c:1".to_owned(), "b:1".to_owned()]);
        assert_eq!((&*session.controllers[0], session.leader), ("c:1", Some(1)));
        session.set_controllers(&["c:1".to_owned(), "d:1".to_owned()]);
        assert_eq!((&*session.controllers[1], session.leader), ("d:1", None));
    }

    #[test]
    fn unclean_elections_are_assumed_until_a_java_controller_denies_them() {
        let config =
            broker_config("/store".as_ref(), "enableControllerMode = true\ncontrollerAddr = \"127.0.0.1:9878\"");
        let mut session = ControllerSession::new((&config, config.controller_mode.as_ref().unwrap()), None, Moment(0));
        session.registration = RegistrationStep::Done;
        session.leader = Some(0);
        for (status, body, expected) in [
            (response::SYSTEM_BUSY, "", true),
            (response::SUCCESS, "", true),
            (response::SUCCESS, "enableElectUncleanMaster=false", false),
        ] {
            session.on_heartbeat_response(Now::default(), (0, Moment(0)), Some(Command::default()));
            respond(&mut session, code::GET_CONTROLLER_CONFIG, status, body);
            let update = respond(&mut session, code::CONTROLLER_GET_REPLICA_INFO, response::SUCCESS, "{}");
            let Some(SessionUpdate::Assigned(assignment)) = update else { panic!("no assignment") };
            assert_eq!(assignment.allows_unclean_election, expected, "{status} {body}");
        }
    }

    #[test]
    fn the_refusal_of_a_generation_is_kept_for_as_long_as_it_holds() {
        let config = broker_config("/store".as_ref(), "enableControllerMode = true\ncontrollerAddr = \"a:1;b:1\"");
        let mut session = ControllerSession::new((&config, config.controller_mode.as_ref().unwrap()), None, Moment(0));
        let remark = Some("advice".to_owned());
        let mut refusal = Command { code: response::CONTROLLER_INVALID_REQUEST, remark, ..Command::default() };
        refusal.ext.set_text(REFUSED_FIELD, "true");
        let (search, register) = (code::CONTROLLER_GET_METADATA_INFO, code::CONTROLLER_REGISTER_BROKER);
        for (code, controller_index, response, expected) in [
            (register, 0, Ok(refusal.clone()), Some("advice")),
            (search, 1, Err("down".to_owned()), Some("advice")),
            (search, 0, Ok(Command::default()), Some("advice")),
            (search, 0, Err("down".to_owned()), None),
            (search, 0, Ok(refusal), Some("advice")),
            (register, 1, Ok(Command::default()), None),
        ] {
            let request = SentRequest { code, controller_index, sent_at: Moment(0) };
            session.on_request_response(Now::default(), request, response, &mut Vec::new());
            assert_eq!(session.generation_refusal(), expected, "{code} {controller_index}");
        }
    }
}
