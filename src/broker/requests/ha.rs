//! EXCHANGE_BROKER_HA_INFO (906), GET_BROKER_HA_STATUS (907), RESET_MASTER_FLUSH_OFFSET (908), GET_BROKER_EPOCH_CACHE (1007)
//! (Java: `AdminBrokerProcessor`).

use crate::broker::action::Action;
use crate::broker::core::Core;
use crate::broker::error::Error;
use crate::config::Role;
use crate::protocol::body::epochs::{EpochEntry, EpochEntryCache};
use crate::protocol::body::stats::{HaClientRuntimeInfo, HaConnectionRuntimeInfo, HaRuntimeInfo};
use crate::protocol::command::Command;
use crate::protocol::ha::Epoch;
use crate::protocol::headers::broker_admin::{EpochCacheResponse, ExchangeHaInfo, ResetMasterFlushOffsetRequest};
use crate::protocol::ids::PhysicalOffset;

use super::{ok, ok_json};

impl Core {
    /// A slave asks where its master is, and the master says so; a master that is back says where it is, and its slave goes there.
    pub(super) fn exchange_ha_info(&mut self, command: &Command, actions: &mut Vec<Action>) -> Result<Command, Error> {
        let mut answer = ok();
        self.greet_replica(command, &mut answer);
        if self.turn.role != Role::Slave {
            self.encode_ha_info(&mut answer);
        } else if !self.turn.config.is_elected() {
            self.follow_master(&ExchangeHaInfo::decode(&command.ext)?, actions);
        }
        Ok(answer)
    }

    /// Where this master is.
    pub(in crate::broker) fn encode_ha_info(&self, command: &mut Command) {
        let (ha, address) = (self.turn.config.ha_endpoint(), self.turn.config.client_endpoint());
        ExchangeHaInfo {
            master_ha_address: Some(&ha),
            master_flush_offset: Some(self.initial_end),
            master_address: Some(&address),
        }
        .encode(&mut command.ext);
    }

    /// Whose bytes are in the log, and where it can be fetched. Java answers only when a controller chooses its masters.
    pub(super) fn epoch_cache(&self) -> Command {
        let (_, end) = self.turn.view.log_range();
        let epochs = self.leadership.log.epoch_log.epochs().list();
        let ends = epochs.iter().skip(1).map(|next| next.start.0).chain([i64::MAX]);
        let entry = |(epoch, end_offset): (&Epoch, i64)| EpochEntry {
            end_offset,
            epoch: epoch.number,
            start_offset: epoch.start.0,
        };
        let mut answer = ok_json(&EpochEntryCache {
            broker_id: self.turn.identity.id.0,
            broker_name: self.turn.identity.name.clone(),
            cluster_name: self.turn.identity.cluster.clone(),
            epoch_list: epochs.iter().zip(ends).map(entry).collect(),
            max_offset: end.0,
        });
        let ha = self.turn.config.ha_endpoint();
        EpochCacheResponse { ha_server_address: Some(&ha) }.encode(&mut answer.ext);
        answer
    }

    /// Sets what a slave shows as its master's flushed end; a master has none and takes the request without effect, as in Java.
    pub(super) fn reset_master_flush_offset(&mut self, command: &Command) -> Result<Command, Error> {
        let header = ResetMasterFlushOffsetRequest::decode(&command.ext)?;
        if self.turn.role == Role::Slave {
            self.leadership.replicas.master_flushed = header.master_flush_offset;
        }
        Ok(ok())
    }

    /// How replication is doing.
    pub(super) fn ha_status(&mut self) -> Command {
        let end = self.turn.view.log_range().1;
        let status = if self.turn.role == Role::Slave { self.as_follower(end) } else { self.as_leader(end) };
        ok_json(&status)
    }

    fn as_leader(&self, end: PhysicalOffset) -> HaRuntimeInfo {
        let gap_max = self.turn.config.replication.max_gap_not_in_sync;
        let connection = |(id, session): (_, &crate::replication::progress::Session)| {
            let behind = end - session.acknowledged;
            let traffic = self.leadership.replicas.traffic.get(&id);
            HaConnectionRuntimeInfo {
                addr: session.name(),
                slave_ack_offset: session.acknowledged.0,
                diff: behind,
                in_sync: behind < gap_max,
                transferred_byte_in_second: traffic
                    .map_or(0, |traffic| traffic.per_second(self.turn.time.steady))
                    .cast_signed(),
                transfer_from_where: traffic.map_or(0, |traffic| traffic.next().0),
            }
        };
        HaRuntimeInfo {
            master: true,
            master_commit_log_max_offset: end.0,
            in_sync_slave_nums: i32::try_from(self.leadership.log.progress.in_sync(end, gap_max)).unwrap_or(i32::MAX),
            ha_connection_info: self.leadership.log.progress.sessions().map(connection).collect(),
            ..HaRuntimeInfo::default()
        }
    }

    fn as_follower(&mut self, end: PhysicalOffset) -> HaRuntimeInfo {
        HaRuntimeInfo {
            master: false,
            ha_client_runtime_info: HaClientRuntimeInfo {
                master_addr: self.leadership.replicas.following.clone(),
                transferred_byte_in_second: self
                    .leadership
                    .replicas
                    .rate
                    .per_second(self.turn.time.steady)
                    .cast_signed(),
                max_offset: end.0,
                last_read_timestamp: self.leadership.replicas.heard.0,
                last_write_timestamp: self.leadership.replicas.heard.0,
                master_flush_offset: self.leadership.replicas.master_flushed.0,
                activated: self.leadership.replicas.following.is_some(),
            },
            ..HaRuntimeInfo::default()
        }
    }
}
