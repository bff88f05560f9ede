//! The handler of the pre-online phase and the acting master role. It sends the phase's requests to the other members
//! of the broker group, applies their responses, and rejects the requests that a pre-online broker must not serve.
//!
//! In the pre-online phase, a starting broker synchronizes with the other members of its group before it serves
//! clients. A master "leads" once it has started its own epoch and may write the commit log. A master "resyncs" if an
//! operator has created the file `give-way`, which makes it discard its log and replicate that of a slave.

pub(crate) mod step_down;

use mqcontainer_config::Role;
use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::body::epochs::EpochEntryCache;
use mqcontainer_protocol::body::oversized;
use mqcontainer_protocol::codes::{own, request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::broker_admin::{EpochCacheResponse, ExchangeHaInfo};
use mqcontainer_protocol::headers::slave::WITH_RECORDS_FIELD;
use mqcontainer_protocol::ids::{BrokerId, Millis, Moment, PhysicalOffset, QueueId};
use mqcontainer_protocol::json;
use mqcontainer_protocol::requests::Requirement;
use mqcontainer_protocol::topic_name::WHEEL_TIMER;
use mqcontainer_replication::epochs::Epochs;

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::features::ha::HaState;
use crate::features::ha::acting_master::pre_online::{PreOnline, PreOnlineQuery, Step};
use crate::features::ha::member_group::{Members, OnlineStatus};
use crate::features::ha::replication::divergence::{is_behind_retention, replica_matches_member};
use crate::features::ha::replication::slaves_ahead::LogSummary;
use crate::features::ha::upstream::MasterAddresses;
use crate::features::pop::PopState;
use crate::features::pull::consumer_state::ConsumerState;
use crate::features::scheduled::{ScheduledMessages, on_checkpoint_response};
use crate::messages::action::{Action, AfterCall};
use crate::tables::metadata::Metadata;
use crate::tables::offsets::ConsumerOffsets;

/// The error of a resyncing master whose slave has no commit log to replicate. `give-way` is the file that requests a
/// resync, and `set-aside` is the directory that the discarded data is moved to.
const EMPTY_RESYNC_SOURCE_ERROR: &str = "the slave has no commit log to replicate. If give-way was created on both brokers: stop the one whose data you \
     want to keep, empty its storePathRootDir except for set-aside, move the contents of the newest directory in \
     set-aside back into storePathRootDir, and start it";

/// The timeout of a request to another member, unless it fetches a table that may be large (Java: 3 s for
/// EXCHANGE_BROKER_HA_INFO and GET_ALL_DELAY_OFFSET).
const RESPONSE_TIMEOUT_MILLIS: u64 = 3_000;

/// The state that a pre-online broker brings up to date with the responses of the other members.
pub(crate) struct PreOnlineSync<'a> {
    pub ha: &'a mut HaState,
    pub metadata: &'a mut Metadata,
    pub consumer_state: &'a mut ConsumerState,
    pub schedule: &'a mut ScheduledMessages,
    pub pop: &'a mut PopState,
    pub context: &'a BrokerContext,
}

impl PreOnlineSync<'_> {
    /// Handles the response to a request of the pre-online phase, or its failure.
    pub(crate) fn on_response(
        &mut self,
        now: Millis,
        query: PreOnlineQuery,
        response: Result<Command, String>,
        actions: &mut Vec<Action>,
    ) {
        // A table can arrive after the master has gone online, because the master stops waiting for a member that
        // leaves the group. Ignore such a table, or it could overwrite what clients have changed in the meantime.
        if query.fetches_table() && self.ha.group.pre_online.is_none() {
            return;
        }
        let response = response.and_then(|response| match response.code {
            response::SUCCESS => Ok(response),
            // These queries may fail: a Java slave answers the query for its epochs and log end only in Controller
            // mode, and the query for its timer checkpoint only if it has a timer wheel.
            _ if matches!(query, PreOnlineQuery::LogEpochs | PreOnlineQuery::Timers) => Ok(Command::default()),
            response::REQUEST_CODE_NOT_SUPPORTED if query == PreOnlineQuery::StepDown => Ok(Command::default()),
            code => Err(format!("code {code}: {}", response.remark.as_deref().unwrap_or("no remark"))),
        });
        let result = response.and_then(|response| self.apply_response(now, query, &response, actions));
        if let Some(pre_online) = &mut self.ha.group.pre_online {
            pre_online.on_response(self.context.time.steady, result);
        }
    }

    /// Applies a member's response. Returns the offset to catch up to if the response shows that the member has a
    /// longer commit log. Even large tables are parsed and merged here rather than on the compute pool, because the
    /// broker has no clients to delay yet.
    fn apply_response(
        &mut self,
        now: Millis,
        query: PreOnlineQuery,
        response: &Command,
        actions: &mut Vec<Action>,
    ) -> Result<Option<PhysicalOffset>, String> {
        match query {
            PreOnlineQuery::LogEpochs => return self.ha.fetch_if_longer_log(self.context, response, actions),
            PreOnlineQuery::ExchangeHaInfo if self.context.is_slave() => {
                let info = ExchangeHaInfo::decode(&response.ext).map_err(|error| error.to_string())?;
                follow_master(&info, actions);
            }
            PreOnlineQuery::ExchangeHaInfo => {}
            PreOnlineQuery::Topics => {
                let table =
                    json::from_java(&oversized::decompressed_body(response)?).map_err(|error| error.to_string())?;
                let changed = self.metadata.topics.restore_from_slave(table);
                tracing::info!(broker = %self.context.label, changed, "merged the topics of a slave");
            }
            PreOnlineQuery::Groups => {
                let table =
                    json::from_java(&oversized::decompressed_body(response)?).map_err(|error| error.to_string())?;
                let changed = self.metadata.groups.restore_from_slave(table);
                tracing::info!(broker = %self.context.label, changed, "merged the consumer groups of a slave");
            }
            PreOnlineQuery::StepDown => {
                self.pop.receive_handover(&self.ha.group.queried_address, &response.body.to_bytes(), self.context)?;
            }
            PreOnlineQuery::DelayOffsets => {
                self.schedule.delays.merge_offsets(&response.body.to_bytes()).map_err(|error| error.to_string())?;
                resume_delays(self.schedule, self.ha, self.context);
            }
            PreOnlineQuery::Timers => on_checkpoint_response(self.schedule, response),
            PreOnlineQuery::ConsumerOffsets => {
                let offsets = ConsumerOffsets::from_json(&oversized::decompressed_body(response)?)
                    .map_err(|error| error.to_string())?;
                let topics = &self.metadata.topics;
                let version = *offsets.version();
                self.pop.record_slave_offsets(&self.ha.group.queried_address, &offsets);
                let topic_exists = |topic: &str| topics.get(topic).is_some() || self.context.serves_lmq(topic);
                let changed = self.consumer_state.offsets.merge_from_slave(now, offsets, topic_exists);
                tracing::info!(broker = %self.context.label, changed, ?version, "merged the consumer offsets of a slave");
            }
        }
        Ok(None)
    }
}

impl HaState {
    /// Adds this master's HA address and client address to `command`, and sets `masterFlushOffset` to the offset at
    /// which the commit log ended at startup.
    pub(crate) fn encode_ha_info(&self, context: &BrokerContext, command: &mut Command) {
        let (ha_address, address) = (context.config.ha_endpoint(), context.config.client_endpoint());
        ExchangeHaInfo {
            master_ha_address: Some(&ha_address),
            master_flush_offset: Some(self.log_end_at_startup),
            master_address: Some(&address),
        }
        .encode(&mut command.ext);
    }

    /// Returns whether this broker is waiting for its store to be promoted, that is, switched from replicating another
    /// broker's log to accepting appends.
    #[must_use]
    pub fn is_awaiting_promotion(&self) -> bool {
        if let Some(replica) = self.controller_replica() {
            return replica.is_ready_for_promotion();
        }
        if let Some(member) = &self.log.raft_member {
            return member.is_promoting();
        }
        !self.group.has_own_epoch && self.group.pre_online.as_ref().is_some_and(PreOnline::is_about_to_lead)
    }

    /// Returns whether this broker may adopt another broker's epochs. The handshake with a slow member can finish after
    /// this master has stopped waiting and begun to lead. The master must then keep its own epoch, under which it
    /// writes.
    pub(crate) fn may_adopt_epochs(&self) -> bool {
        !self.group.has_own_epoch
    }

    /// Returns whether followers may replicate this broker's log.
    pub(crate) fn accepts_followers(&self, context: &BrokerContext) -> bool {
        if let Some(replica) = self.controller_replica() {
            return replica.is_leading();
        }
        if let Some(member) = &self.log.raft_member {
            return member.accepts_followers();
        }
        context.is_slave() || self.group.pre_online.as_ref().is_none_or(PreOnline::is_leading)
    }

    /// Records the handshake of a slave on the HA port of a pre-online master. `end` is the offset from which the
    /// slave asks to replicate, at or slightly before the end of its log.
    ///
    /// If the slave reports the `address` at which it serves remoting requests, the master will query it there. A slave
    /// without an address cannot be queried, so the master stops waiting for it, unless the slave's log is longer. In
    /// that case the handshake is ignored, and the master keeps waiting rather than lose the slave's extra messages.
    pub(crate) fn on_slave_handshake(
        &mut self,
        context: &BrokerContext,
        slave: BrokerId,
        address: Option<String>,
        end: PhysicalOffset,
    ) {
        let has_longer_log = end > context.view.log_range().1;
        if !context.is_slave()
            && let Some(pre_online) = &mut self.group.pre_online
            && (address.is_some() || !has_longer_log)
        {
            pre_online.on_slave_connected(slave, address);
        }
    }

    /// Notifies the container when the logs of master and slave diverge, and when they match again.
    fn report_divergence(&mut self, actions: &mut Vec<Action>) {
        let reported_reason = match &self.group.reported_status {
            Some(OnlineStatus::Diverged { reason }) => Some(reason),
            _ => None,
        };
        if reported_reason != self.links.divergence_reason.as_ref() {
            let online_status = self.online_status();
            self.group.reported_status = Some(online_status.clone());
            actions.push(Action::SetOnlineStatus(online_status));
        }
    }

    /// Returns the next timeout of the pre-online phase or the time at which this slave's step-down expires, whichever
    /// is earlier. An acting master steps down, that is, starts no new work, while its returning master takes over.
    pub(crate) fn pre_online_deadline(&self) -> Option<Moment> {
        let group = &self.group;
        group.next_step_at.into_iter().chain(group.stepped_down.map(|stepped_down| stepped_down.until)).min()
    }

    fn build_pre_online_request(&self, context: &BrokerContext, query: PreOnlineQuery) -> Command {
        let code = match query {
            PreOnlineQuery::LogEpochs => request::GET_BROKER_EPOCH_CACHE,
            PreOnlineQuery::ExchangeHaInfo => request::EXCHANGE_BROKER_HA_INFO,
            PreOnlineQuery::Topics => request::GET_ALL_TOPIC_CONFIG,
            PreOnlineQuery::Groups => request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG,
            PreOnlineQuery::StepDown => own::STEP_DOWN,
            PreOnlineQuery::DelayOffsets => request::GET_ALL_DELAY_OFFSET,
            PreOnlineQuery::Timers => request::GET_TIMER_CHECK_POINT,
            PreOnlineQuery::ConsumerOffsets => request::GET_ALL_CONSUMER_OFFSET,
        };
        let mut command = Command { code, ..Command::default() };
        if query == PreOnlineQuery::ExchangeHaInfo && !context.is_slave() {
            self.encode_ha_info(context, &mut command);
        }
        if query.fetches_table() {
            oversized::accept_compression(&mut command);
            command.ext.set_text(WITH_RECORDS_FIELD, "true");
        }
        command
    }

    /// Records which slave a resyncing master replicates from, in the file that lists the master's slaves. This happens
    /// as soon as the first bytes arrive, so that a master that restarts during the resync still waits for that slave's
    /// whole log.
    fn record_resync_source(&mut self) {
        if let Some(source) = self.group.pre_online.as_ref().and_then(PreOnline::resync_source)
            && !self.group.has_own_epoch
        {
            self.group.slaves.set_resync_source(source);
        }
    }

    /// Handles a member's response with its epochs. If the member's log is a longer continuation of the local log,
    /// starts replicating from the member and returns the offset to catch up to.
    fn fetch_if_longer_log(
        &mut self,
        context: &BrokerContext,
        response: &Command,
        actions: &mut Vec<Action>,
    ) -> Result<Option<PhysicalOffset>, String> {
        let requires_nonempty_peer_log =
            self.group.pre_online.as_ref().is_some_and(PreOnline::requires_nonempty_peer_log);
        let Some(ha_address) =
            EpochCacheResponse::decode(&response.ext).ok().and_then(|header| header.ha_server_address)
        else {
            return if requires_nonempty_peer_log { Err(EMPTY_RESYNC_SOURCE_ERROR.to_owned()) } else { Ok(None) };
        };
        let cache: EpochEntryCache = json::from_java(&response.body.to_bytes()).map_err(|error| error.to_string())?;
        // The address may come from a handshake, and lead to another broker or to this one.
        let member = self.group.pre_online.as_ref().and_then(PreOnline::queried_member);
        if cache.broker_name != context.identity.name || member.is_some_and(|member| member.0 != cache.broker_id) {
            return Err(format!("broker {} of {} responds at that address", cache.broker_id, cache.broker_name));
        }
        let member_log = LogSummary::from(&cache);
        self.slaves_ahead.early_reports.insert(BrokerId(cache.broker_id), member_log.clone());
        let LogSummary { epochs: member_epochs, end: member_end } = member_log;
        let local_epochs = self.log.epoch_log.epochs();
        let (log_start, end) = context.view.log_range();
        if is_behind_retention(member_end, log_start)
            && let Some(pre_online) = &mut self.group.pre_online
        {
            pre_online.on_member_behind_retention(BrokerId(cache.broker_id));
        }
        if requires_nonempty_peer_log && member_end.0 == 0 {
            return Err(EMPTY_RESYNC_SOURCE_ERROR.to_owned());
        }
        let newest_epoch_number = |epochs: &Epochs| epochs.newest().map_or(0, |epoch| epoch.number);
        if (newest_epoch_number(&member_epochs), member_end) <= (newest_epoch_number(local_epochs), end) {
            return Ok(None);
        }
        let common_end = match end.0 == 0 || local_epochs.list().is_empty() {
            true => Some(end),
            false => local_epochs.consistent_point(end, &member_epochs, member_end),
        };
        if common_end != Some(end) || member_end <= end {
            tracing::warn!(broker = %context.label, member = cache.broker_id, %end, %member_end,
                "the commit log of a slave has diverged from this master's; the slave will quarantine the difference or report divergence");
            return Ok(None);
        }
        tracing::warn!(broker = %context.label, member = cache.broker_id, %end, %member_end,
            "a slave has a longer commit log than this master; fetching the missing part");
        let address = Some(self.group.queried_address.clone());
        let upstream = MasterAddresses { address, ha_address: Some(ha_address.to_owned()), local_link: None };
        actions.push(Action::SetUpstream(upstream));
        Ok(Some(member_end))
    }

    /// Rejects the requests that a pre-online broker must not serve, because other members may have newer state.
    /// `requirement` is the request's category. The broker rejects sends, sent-back messages (`GiveBack`), locks,
    /// reads, consumer offset queries (`Position`) and changes that could be lost, such as offset commits (`Online`). A
    /// master also rejects its slaves' metadata fetches (`Source`). This check lets through changes of topics and
    /// groups (`Tables`), offset resets (`Rewind`) and queries of min and max offsets (`Ends`).
    pub(crate) fn check_pre_online(&self, context: &BrokerContext, requirement: Requirement) -> Result<(), Error> {
        let OnlineStatus::PreOnline { waits_for } = self.online_status() else { return Ok(()) };
        let is_refused = match requirement {
            Requirement::Write
            | Requirement::GiveBack
            | Requirement::Lock
            | Requirement::Read
            | Requirement::Position
            | Requirement::Online => true,
            Requirement::Source => !context.is_slave(),
            Requirement::Nothing | Requirement::Tables | Requirement::Rewind | Requirement::Ends => false,
        };
        if is_refused { Err(Error::PreOnline { waits_for }) } else { Ok(()) }
    }
}

/// Returns whether the log may be truncated to match another broker's. Only a slave truncates: a master only fetches
/// what it lacks. A resyncing master does not truncate either, because its store was emptied at startup.
#[must_use]
pub(crate) fn may_truncate(context: &BrokerContext) -> bool {
    context.is_slave()
}

/// Runs the next step of the pre-online phase. Once the broker is online, only reports when the logs of master and
/// slave diverge or match again.
pub(crate) fn advance_pre_online(
    schedule: &mut ScheduledMessages,
    ha: &mut HaState,
    context: &BrokerContext,
    actions: &mut Vec<Action>,
) {
    let Some(pre_online) = &mut ha.group.pre_online else { return ha.report_divergence(actions) };
    if pre_online.is_about_to_lead() && ha.group.has_own_epoch && ha.log.epoch_log.is_saved() {
        pre_online.on_started_leading();
    }
    let end = context.view.log_range().1;
    pre_online.has_timers = context.view.queue_range(WHEEL_TIMER, QueueId(0)).max.0 > 0;
    let replication = &context.config.replication;
    pre_online.do_sends_need_slave =
        context.role == Role::SyncMaster && replication.in_sync > 1 && !replication.auto_in_sync;
    pre_online.set_awaits_repair(context.view.promotion_awaits_repair());
    // A diverged slave counts as connected: it has compared its log with the master's, and serves the messages that it
    // has.
    let is_connected = ha.links.leader_address.is_some() || ha.links.divergence_reason.is_some();
    let is_slave = context.identity.id != BrokerId::MASTER;
    let progress = &ha.log.progress;
    let has_link = |member: BrokerId, address: &str| match is_slave {
        true => is_connected,
        false => progress.sessions().any(|(_, session)| replica_matches_member(session.replica, member, address)),
    };
    let online_status = match pre_online.step(context.time.steady, ha.group.members.as_ref(), end, has_link) {
        Step::Query { member, address, query } => {
            ha.group.next_step_at = None;
            ha.group.queried_address.clone_from(&address);
            let waits_for = format!("a response from broker {member} at {address}");
            let (command, then) =
                (ha.build_pre_online_request(context, query), AfterCall::PreOnline { request: query });
            let timeout_millis =
                if query.fetches_table() { oversized::TABLE_TIMEOUT_MILLIS } else { RESPONSE_TIMEOUT_MILLIS };
            actions.push(Action::CallPeer { address, command, timeout_millis, then });
            OnlineStatus::PreOnline { waits_for }
        }
        Step::Wait { until, waits_for } => {
            ha.group.next_step_at = until;
            let waits_for = match pre_online.required_slaves().next() {
                Some(slave) => format!(
                    "{waits_for}. Only broker {slave} may have some of what was acknowledged, so start it if it is \
                     down. To give those messages up, stop it and run {}",
                    Advice::forget_replica(&context.identity.name, slave)
                ),
                None => waits_for,
            };
            let waits_for = context.view.copy_obstacle().map_or(waits_for, |reason| format!("disk space: {reason}"));
            OnlineStatus::PreOnline { waits_for }
        }
        Step::Lead => {
            ha.group.next_step_at = None;
            actions.push(Action::SetUpstream(MasterAddresses::default()));
            OnlineStatus::PreOnline { waits_for: "its epoch to be saved to disk".to_owned() }
        }
        Step::Online if ha.condition.unsaved_lowering.is_some() => {
            ha.group.next_step_at = None;
            OnlineStatus::PreOnline { waits_for: "corrected consumer offsets to be saved to disk".to_owned() }
        }
        Step::Online => {
            ha.group.pre_online = None;
            ha.group.slaves.on_online();
            ha.group.next_step_at = None;
            tracing::info!(broker = %context.label, "the pre-online phase is complete; the broker is online");
            if !context.is_slave() {
                resume_delays(schedule, ha, context);
            }
            update_acting_master(schedule, ha, context);
            ha.online_status()
        }
    };
    ha.record_resync_source();
    actions.extend(ha.group.update_online_status(online_status).map(Action::SetOnlineStatus));
}

/// Starts replicating from the master described by `info`. Does nothing if `info` has no HA address.
pub(crate) fn follow_master(info: &ExchangeHaInfo<'_>, actions: &mut Vec<Action>) {
    let Some(ha_address) = info.master_ha_address.filter(|address| !address.is_empty()) else { return };
    let address = info.master_address.filter(|address| !address.is_empty()).map(str::to_owned);
    let upstream = MasterAddresses { address, ha_address: Some(ha_address.to_owned()), local_link: None };
    actions.push(Action::SetUpstream(upstream));
}

impl HaState {
    /// Returns the addresses of the other members, as reported by the NameServers.
    pub(crate) fn other_member_addresses(&self, context: &BrokerContext) -> Vec<String> {
        let others = self.group.members.iter().flat_map(|Members(members)| members);
        others.filter(|(id, _)| **id != context.identity.id).map(|(_, address)| address.clone()).collect()
    }

    /// Returns whether this broker is pre-online, online or diverged.
    #[must_use]
    pub fn online_status(&self) -> OnlineStatus {
        if let Some(waits_for) = self.controller_replica().and_then(|replica| replica.startup_blocker()) {
            return OnlineStatus::PreOnline { waits_for };
        }
        match (&self.group.pre_online, &self.group.reported_status) {
            (None, _) => match &self.links.divergence_reason {
                Some(reason) => OnlineStatus::Diverged { reason: reason.clone() },
                None => OnlineStatus::Online,
            },
            (Some(_), Some(online_status)) => online_status.clone(),
            (Some(_), None) => OnlineStatus::PreOnline { waits_for: "startup to finish".to_owned() },
        }
    }

    /// Returns whether this broker performs a master's duties, such as delivering due delayed messages and handling
    /// open transactions. A master or acting master does, unless it is pre-online, lacks a lease in Controller mode,
    /// has passed its state to an elected successor, awaits lost tables, or is restored and behind one of its slaves.
    pub(crate) fn performs_master_duties(&self, context: &BrokerContext) -> bool {
        let has_lease = self
            .controller_replica()
            .is_none_or(|replica| replica.as_master().is_some_and(|master| master.holds_lease(context.time.steady)));
        let has_left = context.config.uses_elections() && self.term_state.is_frozen();
        !self.group.is_pre_online()
            && (!context.is_slave() || self.group.is_acting_master())
            && has_lease
            && !has_left
            && !self.awaits_tables(context)
            && self.slaves_ahead.refusal().is_none()
    }

    /// Returns whether the master is believed to be up, so that a consumer that finds no messages on this slave can
    /// pull from the master instead.
    pub(crate) fn is_master_available(&self, context: &BrokerContext) -> bool {
        let is_acting_master_enabled = context.config.group.acting_master;
        match is_acting_master_enabled {
            true => self.group.has_master(),
            false => self.links.leader_address.is_some(),
        }
    }

    /// Returns the number of live members, including this broker, or `totalReplicas` if no NameServer has reported them
    /// yet.
    pub(crate) fn alive_member_count(&self, context: &BrokerContext) -> usize {
        self.group.alive_member_count(context.identity.id).unwrap_or(context.config.replication.total as usize)
    }
}

/// Makes this slave the acting master, or ends that role, depending on which members are alive.
pub(crate) fn update_acting_master(schedule: &mut ScheduledMessages, ha: &mut HaState, context: &BrokerContext) {
    let own_id = context.identity.id;
    let has_smaller_id = |Members(members): &Members| members.keys().any(|id| *id < own_id);
    let should_act = context.config.group.acting_master
        && context.is_slave()
        && !ha.group.is_pre_online()
        && ha.group.members.as_ref().is_some_and(|members| !has_smaller_id(members));
    if should_act == ha.group.acting {
        return;
    }
    ha.group.acting = should_act;
    let broker = &context.identity;
    if should_act {
        tracing::warn!(%broker, "the master is no longer registered with the NameServers; this slave is now the acting master");
        resume_delays(schedule, ha, context);
    } else {
        tracing::info!(%broker, "no longer the acting master, because a broker with a smaller id is online");
    }
}

/// Resumes the delivery of delayed messages. The delay offsets may come from another broker with longer queues, so they
/// are checked against the local queue ranges.
pub(crate) fn resume_delays(schedule: &mut ScheduledMessages, ha: &HaState, context: &BrokerContext) {
    let (view, others_may_have_more_messages) = (&context.view, ha.others_may_have_more_messages(context));
    schedule.delays.resume(context.time, others_may_have_more_messages, |queue| {
        let range = view.queue_range(mqcontainer_protocol::topic_name::SCHEDULE, queue);
        (range.min, range.max)
    });
}

impl HaState {
    /// Returns whether another broker may have messages that this one lacks: the master of an acting slave, or the
    /// replica that is to take over as master.
    pub(crate) fn others_may_have_more_messages(&self, context: &BrokerContext) -> bool {
        context.is_slave() || self.may_successor_have_more(context)
    }
}
