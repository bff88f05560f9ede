//! The brokers that a run measures: their replicas, the host of each, and their settings. A layout has no address, port
//! or path; `brokers.rs` chooses those for each start. All hosts are this machine.

use std::collections::BTreeMap;

use serde::Serialize;

use super::replication::Replication;

/// Configuration keys with their values.
pub(super) type Settings = BTreeMap<&'static str, String>;

#[derive(Clone, Debug, Default)]
pub(super) struct Layout {
    /// A crash hits the master of the first group, which is also the quiet broker. The second is its saturated neighbor.
    pub(super) groups: Vec<Group>,
    /// The `[container]` settings of each host's processes.
    pub(super) hosts: Vec<Settings>,
}

/// The replicas of one broker name.
#[derive(Clone, Debug)]
pub(super) struct Group {
    /// The name in the report. The running broker is named after the group's index.
    pub(super) name: String,
    /// `None` for a master without slaves.
    pub(super) replication: Option<Replication>,
    /// A configured master comes first.
    pub(super) replicas: Vec<Replica>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Replica {
    pub(super) host: usize,
    /// The number in the id of a DLedger member.
    pub(super) member: u32,
    /// Whether the replica can never become the master.
    pub(super) is_learner: bool,
    /// Whether it replaces a replica that the configuration file needs but does not contain.
    pub(super) is_stand_in: bool,
    pub(super) settings: Settings,
}

/// Identifies a replica by its indexes in a layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReplicaIndex {
    pub(super) group: usize,
    pub(super) replica: usize,
}

/// A group in the report. The field names appear in the JSON output.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct GroupSummary {
    pub(super) name: String,
    pub(super) replication: Option<Replication>,
    pub(super) replicas: usize,
    pub(super) stand_ins: usize,
    pub(super) is_durable: bool,
}

impl Layout {
    /// Returns `count` equal brokers, each with a replica on every host. Configured masters alternate between the hosts.
    pub(super) fn uniform(count: u32, replication: Option<Replication>, is_durable: bool) -> Layout {
        let hosts = replication.map_or(1, Replication::default_group_size);
        let replica = |group: u32, member: u32| {
            let mut settings = replication.map(|mode| mode.default_settings(member)).unwrap_or_default();
            let flush = if is_durable { "SYNC_FLUSH" } else { "ASYNC_FLUSH" };
            settings.extend([("flushDiskType", flush.to_owned()), ("enabledAppendPropCRC", "false".to_owned())]);
            let first_host = if replication == Some(Replication::MasterSlave) { group } else { 0 };
            Replica { host: ((first_host + member) % hosts) as usize, member, settings, ..Replica::default() }
        };
        let group = |number| Group {
            name: running_name(number as usize),
            replication,
            replicas: (0..hosts).map(|member| replica(number, member)).collect(),
        };
        Layout { groups: (0..count).map(group).collect(), hosts: vec![Settings::new(); hosts as usize] }
    }

    pub(super) fn replicas(&self) -> impl Iterator<Item = &Replica> {
        self.groups.iter().flat_map(|group| &group.replicas)
    }

    pub(super) fn replicas_on(&self, host: usize) -> Vec<ReplicaIndex> {
        let all = self.groups.iter().enumerate().flat_map(|(group, Group { replicas, .. })| {
            (0..replicas.len()).map(move |replica| ReplicaIndex { group, replica })
        });
        all.filter(|index| self.groups[index.group].replicas[index.replica].host == host).collect()
    }

    pub(super) fn is_replicated(&self) -> bool {
        self.groups.iter().any(|group| group.replication.is_some())
    }

    /// Returns the kind of replication if all brokers have the same.
    pub(super) fn common_replication(&self) -> Option<Replication> {
        let first = self.groups.first()?.replication;
        first.filter(|_| self.groups.iter().all(|group| group.replication == first))
    }

    /// Returns whether the first two brokers share a host, so that one can disturb the other.
    pub(super) fn has_neighbours(&self) -> bool {
        matches!(&self.groups[..], [quiet, busy, ..] if quiet.replicas.iter().any(|replica| busy.is_on(replica.host)))
    }
}

impl Group {
    pub(super) fn is_on(&self, host: usize) -> bool {
        self.replicas.iter().any(|replica| replica.host == host)
    }

    /// Returns whether a send waits for an fsync on the first replica.
    pub(super) fn is_durable(&self) -> bool {
        self.replicas.first().is_some_and(|replica| replica.has("flushDiskType", "SYNC_FLUSH"))
    }

    pub(super) fn summary(&self) -> GroupSummary {
        GroupSummary {
            name: self.name.clone(),
            replication: self.replication,
            replicas: self.replicas.len(),
            stand_ins: self.replicas.iter().filter(|replica| replica.is_stand_in).count(),
            is_durable: self.is_durable(),
        }
    }
}

impl Replica {
    pub(super) fn has(&self, key: &str, value: &str) -> bool {
        self.settings.get(key).is_some_and(|actual| actual == value)
    }
}

/// Returns the `brokerName` under which the group with this index runs.
pub(super) fn running_name(group: usize) -> String {
    format!("broker-{group}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_host_has_masters_and_the_slaves_of_the_other_host() {
        let layout = Layout::uniform(2, Some(Replication::MasterSlave), false);
        let roles = |host| {
            let role = |index: ReplicaIndex| &layout.groups[index.group].replicas[index.replica].settings["brokerRole"];
            Vec::from_iter(layout.replicas_on(host).into_iter().map(role))
        };
        assert_eq!(roles(0), ["SYNC_MASTER", "SLAVE"]);
        assert_eq!(roles(1), ["SLAVE", "SYNC_MASTER"]);
    }
}
