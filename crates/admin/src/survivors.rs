//! Queries about a broker name without a master. A replica that waits for its first role is not registered, but it responds
//! at the address that the NameServers remember.

use mqcontainer_protocol::body::controller::{ReplicaIdentity, ReplicasInfo};
use mqcontainer_protocol::body::epochs::EpochEntryCache;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::host_port::HostPort;
use serde::Serialize;

use super::client::{command, concurrently};
use super::{AdminClient, Broker, Error, ReplicaGroup};

/// Where the commit log of a running replica ends. The most recent log has the highest epoch, and then the highest offset.
#[derive(Clone, Debug, Serialize)]
pub struct LogEnd {
    /// The replica's address.
    pub address: String,
    /// The epoch of the last record, if the log has epochs.
    pub epoch: Option<i32>,
    /// The commit log offset after the last record.
    pub offset: i64,
}

impl AdminClient {
    /// Returns the replicas of each broker name, sorted by name: the registered ones, and then those that are missing.
    #[doc(hidden)]
    pub async fn known_groups(&self) -> Result<Vec<ReplicaGroup>, Error> {
        let mut membership = self.membership(None).await?;
        let mut groups = membership.groups;
        for group in &mut groups {
            group.others.extend(membership.missing_replicas.remove(&group.primary.name).unwrap_or_default());
        }
        groups.extend(membership.missing_replicas.into_values().filter_map(|replicas| {
            let (primary, others) = replicas.split_first()?;
            Some(ReplicaGroup { primary: primary.clone(), others: others.to_vec() })
        }));
        groups.sort_by(|a, b| a.primary.name.cmp(&b.primary.name));
        Ok(groups)
    }

    /// Asks the replicas of `name` at `addresses` where their logs end.
    #[doc(hidden)]
    pub async fn log_ends(&self, name: &str, addresses: &[&str]) -> Vec<Result<LogEnd, Error>> {
        concurrently(addresses.iter().map(|address| self.log_end(name, address)).collect()).await
    }

    async fn log_end(&self, name: &str, address: &str) -> Result<LogEnd, Error> {
        let query = command(request::GET_BROKER_EPOCH_CACHE, |_| ());
        let log: EpochEntryCache = self.call_json(&Broker::from_address(address), query).await?;
        if log.broker_name != name {
            return Err(Error::Unavailable(format!("{address} now belongs to {}", log.broker_name)));
        }
        let epoch = log.epoch_list.iter().rfind(|epoch| epoch.start_offset < log.max_offset).map(|it| it.epoch);
        Ok(LogEnd { address: address.to_owned(), epoch, offset: log.max_offset })
    }
}

/// What forgetting a host's stopped replicas means for one broker name in Controller mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForgetEffect {
    /// The master has every acknowledged message.
    Harmless,
    /// The Controllers stop waiting for them, and elect the most recent of the other logs.
    AllowsElection,
    /// The master still counts on one of them.
    StillInSync,
    /// No other member of the SyncStateSet runs, so the next master could lack any number of messages.
    NoSuccessor,
}

/// The stopped replicas of one broker name on one host.
#[derive(Debug)]
pub struct LostReplicas {
    /// Their ids at the Controllers.
    pub ids: Vec<i64>,
    /// What forgetting them means.
    pub effect: ForgetEffect,
}

impl LostReplicas {
    /// Returns `None` if the Controllers know no stopped replica on `host`.
    pub fn on_host(known: &ReplicasInfo, host: &str) -> Option<LostReplicas> {
        let host = HostPort::without_port(host).host();
        let is_lost = |it: &ReplicaIdentity| !it.alive && HostPort::split(&it.broker_address).host() == host;
        let in_sync = &known.in_sync_replicas;
        let effect = match known.master_broker_id {
            Some(_) if in_sync.iter().any(is_lost) => ForgetEffect::StillInSync,
            Some(_) => ForgetEffect::Harmless,
            None if in_sync.iter().any(|replica| replica.alive) => ForgetEffect::AllowsElection,
            None => ForgetEffect::NoSuccessor,
        };
        let lost = in_sync.iter().chain(&known.not_in_sync_replicas).filter(|replica| is_lost(replica));
        let ids = Vec::from_iter(lost.map(|replica| replica.broker_id));
        (!ids.is_empty()).then_some(LostReplicas { ids, effect })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_of_the_sync_state_set_is_forgotten_only_if_another_one_waits_for_it() {
        let replica = |id: i64, host: &str, alive| ReplicaIdentity {
            alive,
            broker_address: format!("{host}:10911"),
            broker_id: id,
            ..ReplicaIdentity::default()
        };
        for (master, in_sync, expected) in [
            (Some(1), &[1][..], ForgetEffect::Harmless),
            (Some(1), &[1, 2], ForgetEffect::StillInSync),
            (None, &[1, 2], ForgetEffect::AllowsElection),
            (None, &[2], ForgetEffect::NoSuccessor),
        ] {
            let replicas = [replica(1, "up", true), replica(2, "[::2]", false)];
            let (in_sync_replicas, not_in_sync_replicas) =
                replicas.into_iter().partition(|replica| in_sync.contains(&replica.broker_id));
            let known =
                ReplicasInfo { in_sync_replicas, not_in_sync_replicas, master_broker_id: master, ..Default::default() };
            for host in ["::2", "[::2]"] {
                let lost = LostReplicas::on_host(&known, host).unwrap();
                assert_eq!((lost.ids, lost.effect), (vec![2], expected));
            }
            assert!(LostReplicas::on_host(&known, "up").is_none());
        }
    }
}
