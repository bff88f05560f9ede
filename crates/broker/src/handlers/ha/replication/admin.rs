//! Handlers of the HA admin requests EXCHANGE_BROKER_HA_INFO (906), GET_BROKER_HA_STATUS (907),
//! RESET_MASTER_FLUSH_OFFSET (908) and GET_BROKER_EPOCH_CACHE (1007) (Java: `AdminBrokerProcessor`), and
//! of FORGET_SLAVE.

use mqcontainer_config::Role;
use mqcontainer_protocol::body::epochs::{EpochEntry, EpochEntryCache};
use mqcontainer_protocol::body::stats::{HaClientRuntimeInfo, HaConnectionRuntimeInfo, HaRuntimeInfo};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ha::Epoch;
use mqcontainer_protocol::headers::HeaderError;
use mqcontainer_protocol::headers::broker_admin::{
    EpochCacheResponse, ExchangeHaInfo, ForgetSlaveRequest, ResetMasterFlushOffsetRequest,
};
use mqcontainer_protocol::headers::ha_fallback::HaFallbackFields;
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_replication::progress::FollowerIdentity;

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::basics::request::{ok, ok_json};
use crate::features::ha::HaState;
use crate::features::responses::PendingResponses;
use crate::handlers::ha::acting_master::follow_master;
use crate::handlers::ha::controller_mode::handle_replica_exchange;
use crate::messages::action::Action;

impl HaState {
    /// Responds with the epochs of the commit log and the HA address from which the log can be replicated (1007). Java
    /// supports this request only in Controller mode.
    pub(crate) fn epoch_cache_response(&self, context: &BrokerContext) -> Command {
        let (_, end) = context.view.log_range();
        let epochs = self.log.epoch_log.epochs().list();
        let ends = epochs.iter().skip(1).map(|next| next.start.0).chain([i64::MAX]);
        let epoch_entry = |(epoch, end_offset): (&Epoch, i64)| EpochEntry {
            end_offset,
            epoch: epoch.number,
            start_offset: epoch.start.0,
        };
        let mut response = ok_json(&EpochEntryCache {
            broker_id: context.identity.id.0,
            broker_name: context.identity.name.clone(),
            cluster_name: context.identity.cluster.clone(),
            epoch_list: epochs.iter().zip(ends).map(epoch_entry).collect(),
            max_offset: end.0,
        });
        let ha_address = context.config.ha_endpoint();
        EpochCacheResponse { ha_server_address: Some(&ha_address) }.encode(&mut response.ext);
        if let Some(fallback) = context.ha_fallback {
            let address = fallback.address.to_string();
            HaFallbackFields { address: &address, listener_id: fallback.listener_id.cast_signed() }
                .encode(&mut response.ext);
        }
        response
    }

    /// Handles `mqadmin resetMasterFlushOffset` (908). A slave stores the offset only to report it in its HA status. As
    /// in Java, a master accepts and ignores the request.
    pub(crate) fn reset_master_flush_offset(
        &mut self,
        context: &BrokerContext,
        command: &Command,
    ) -> Result<Command, Error> {
        let header = match ResetMasterFlushOffsetRequest::decode(&command.ext) {
            // As in Java, a request without an offset changes nothing.
            Err(HeaderError::Missing { .. }) => return Ok(ok()),
            header => header?,
        };
        if context.role == Role::Slave {
            self.links.master_flush_offset = header.master_flush_offset;
        }
        Ok(ok())
    }

    /// Handles FORGET_SLAVE. The master then neither reports the slave as lagging nor waits for it after a crash. It
    /// expects the slave again if that reconnects.
    pub(crate) fn forget_slave(&mut self, context: &BrokerContext, command: &Command) -> Result<Command, Error> {
        let id = ForgetSlaveRequest::decode(&command.ext)?.broker_id;
        if self.dledger_member().is_some() {
            let reason = "a DLedger group forgets a member when you remove it from dLegerPeers".to_owned();
            return Err(Error::Failed { reason });
        }
        let is_slave = |replica: &FollowerIdentity| matches!(replica, FollowerIdentity::Broker(slave) | FollowerIdentity::Learner(slave) if *slave == id);
        if self.log.progress.sessions().any(|(_, session)| is_slave(&session.replica)) {
            return Err(Error::Failed { reason: format!("slave {id} is still connected; stop it first") });
        }
        self.links.disconnected.retain(|replica, _| !is_slave(replica));
        self.group.slaves.remove(id);
        if let Some(pre_online) = &mut self.group.pre_online {
            pre_online.forget_slave(id);
        }
        tracing::info!(broker = %context.label, slave = %id, "no longer expecting a slave, at an operator's request");
        Ok(ok())
    }

    /// Returns the replication status of this master or slave (907).
    pub(crate) fn ha_status(&mut self, context: &BrokerContext) -> Command {
        let end = context.view.log_range().1;
        let status = if context.role == Role::Slave {
            self.slave_status(context, end)
        } else {
            self.master_status(context, end)
        };
        ok_json(&status)
    }

    fn master_status(&self, context: &BrokerContext, end: PhysicalOffset) -> HaRuntimeInfo {
        let max_gap = context.config.replication.max_gap_not_in_sync;
        let connection_info = |(id, session): (_, &mqcontainer_replication::progress::Session)| {
            let lag = end - session.acknowledged;
            let traffic = self.links.traffic.get(&id);
            HaConnectionRuntimeInfo {
                addr: session.name(),
                slave_ack_offset: session.acknowledged.0,
                diff: lag,
                in_sync: lag < max_gap && !matches!(session.replica, FollowerIdentity::Learner(_)),
                transferred_byte_in_second: traffic
                    .map_or(0, |traffic| traffic.bytes_per_second(context.time.steady))
                    .cast_signed(),
                transfer_from_where: traffic.map_or(0, |traffic| traffic.next_offset().0),
            }
        };
        let progress = self.progress_without_standbys(context);
        HaRuntimeInfo {
            master: true,
            master_commit_log_max_offset: end.0,
            in_sync_slave_nums: i32::try_from(progress.in_sync_count_without_learners(end, max_gap))
                .unwrap_or(i32::MAX),
            ha_connection_info: progress.sessions().map(connection_info).collect(),
            ..HaRuntimeInfo::default()
        }
    }

    fn slave_status(&mut self, context: &BrokerContext, end: PhysicalOffset) -> HaRuntimeInfo {
        HaRuntimeInfo {
            master: false,
            ha_client_runtime_info: HaClientRuntimeInfo {
                master_addr: self.links.leader_address.clone(),
                transferred_byte_in_second: self.links.receive_rate.per_second(context.time.steady).cast_signed(),
                max_offset: end.0,
                last_read_timestamp: self.links.last_contact.0,
                last_write_timestamp: self.links.last_contact.0,
                master_flush_offset: self.links.master_flush_offset.0,
                activated: self.links.leader_address.is_some(),
            },
            ..HaRuntimeInfo::default()
        }
    }
}

/// Handles EXCHANGE_BROKER_HA_INFO (906). A master responds with its addresses. A slave that receives the addresses of
/// a returning master starts to replicate from it, except in DLedger and Controller mode, where an election decides the
/// master. In Controller mode, the request may also carry extra fields that only mqcontainer replicas
/// exchange. `handle_replica_exchange` handles those.
pub(crate) fn exchange_ha_info(
    ha: &mut HaState,
    responses: &mut PendingResponses,
    context: &BrokerContext,
    command: &Command,
    actions: &mut Vec<Action>,
) -> Result<Command, Error> {
    let mut response = ok();
    handle_replica_exchange(ha, responses, context, command, &mut response);
    if context.role != Role::Slave {
        ha.encode_ha_info(context, &mut response);
    } else if !context.config.uses_elections() {
        follow_master(&ExchangeHaInfo::decode(&command.ext)?, actions);
    }
    Ok(response)
}
