//! The layout of the brokers in a configuration file.
//!
//! Only the keys listed here are copied, and none of them can hold text, an address or a path. A key that is added
//! later therefore cannot lead the benchmark to a real store, port, NameServer, bucket or secret.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use mqcontainer_config::{Broker, Config, Role};

use super::layout::{Group, Layout, Replica, Settings};
use super::replication::Replication;

const CONTAINER_KEYS: [&str; 7] = [
    "serverWorkerThreads",
    "limits.io_threads",
    "limits.connections",
    "limits.inbound_bytes",
    "limits.partial_bytes",
    "limits.outbound_bytes",
    "limits.outbox_frames",
];

const BROKER_KEYS: &[&str] = &[
    // Weights and limits
    "limits.cpu_weight",
    "limits.io_weight",
    "limits.inflight_bytes",
    "limits.inflight_requests",
    "limits.max_store_size",
    "sendThreadPoolQueueCapacity",
    "waitTimeMillsInSendQueue",
    "osPageCacheBusyTimeOutMills",
    // Flushing and the store
    "flushDiskType",
    "flushIntervalCommitLog",
    "flushCommitLogLeastPages",
    "flushCommitLogThoroughInterval",
    "flushConsumeQueueThoroughInterval",
    "syncFlushTimeout",
    "mappedFileSizeCommitLog",
    "mappedFileSizeConsumeQueue",
    "messageIndexEnable",
    "maxHashSlotNum",
    "maxIndexNum",
    "checkCRCOnRecover",
    "enabledAppendPropCRC",
    "timerWheelEnable",
    // Replication
    "brokerRole",
    "totalReplicas",
    "inSyncReplicas",
    "minInSyncReplicas",
    "enableAutoInSyncReplicas",
    "enableSlaveActingMaster",
    "skipPreOnline",
    "slaveTimeout",
    "haSendHeartbeatInterval",
    "haHousekeepingInterval",
    "haTransferBatchSize",
    "haMaxGapNotInSync",
    "haFlowControlEnable",
    "maxHaTransferByteInSecond",
    // Elections
    "preferredLeaderId",
    "raft.learners",
    "raft.heartbeat_millis",
    "raft.election_timeout_millis",
    "allAckInSyncStateSet",
    "asyncLearner",
    "brokerElectionPriority",
    "brokerHeartbeatInterval",
    "controllerHeartBeatTimeoutMills",
    "syncBrokerMetadataPeriod",
    "haMaxTimeSlaveNotCatchup",
];

/// Each replica becomes a process, and `totalReplicas` alone could ask for a thousand for each broker.
const REPLICAS_MAX: usize = 1000;

/// A broker of the file with the index of its host.
type Listed<'a> = (usize, &'a Broker);

/// Builds the layout from the configuration of each host. Returns the reason if there is nothing to compare.
pub(super) fn layout_of(configs: &[Config]) -> Result<Layout, String> {
    let fullest = configs.iter().enumerate().min_by_key(|(_, config)| Reverse(config.brokers.len()));
    let Some((fullest_host, fullest)) = fullest.filter(|(_, config)| config.brokers.len() > 1) else {
        return Err("no process has more than one broker, so there is nothing to compare".to_owned());
    };
    let mut by_name: Vec<Vec<Listed<'_>>> = Vec::new();
    for (host, config) in configs.iter().enumerate() {
        for broker in &config.brokers {
            match by_name.iter_mut().find(|listed| listed[0].1.identity.name == broker.identity.name) {
                Some(listed) => listed.push((host, broker)),
                None => by_name.push(vec![(host, broker)]),
            }
        }
    }
    let mut groups = Vec::from_iter(by_name.into_iter().map(|listed| group_of(listed, configs.len())));
    // The crash and the saturated neighbor must meet brokers that share a process, and masters if possible.
    groups.sort_by_key(|group| (group.replicas[0].host != fullest_host, !group.is_on(fullest_host)));
    let container_settings = |config: &Config| select(config.container.effective(), &CONTAINER_KEYS);
    let mut layout = Layout { groups, hosts: configs.iter().map(container_settings).collect() };
    let replicas = layout.replicas().count();
    if replicas > REPLICAS_MAX {
        return Err(format!("its brokers have {replicas} replicas, but at most {REPLICAS_MAX} can be measured"));
    }
    let host_count = layout.replicas().map(|replica| replica.host + 1).max().unwrap_or_default();
    layout.hosts.resize(host_count, container_settings(fullest));
    Ok(layout)
}

/// Builds a group from its replicas in the file, which must not be empty. A container's file may contain only a part of
/// a group, which would accept no send. Stand-ins on hosts from `first_other_host` on then complete it.
fn group_of(mut listed: Vec<Listed<'_>>, first_other_host: usize) -> Group {
    listed.sort_by_key(|(_, broker)| broker.identity.id.0);
    let first = listed[0].1;
    let mut replicas = Vec::from_iter(listed.iter().map(|(host, broker)| replica_of(*host, broker)));
    let mut next_host = first_other_host;
    let mut stand_in = |changes: &[(&'static str, &str)]| {
        let mut replica = Replica { is_stand_in: true, is_learner: false, ..replica_of(next_host, first) };
        replica.settings.extend(changes.iter().map(|(key, value)| (*key, (*value).to_owned())));
        next_host += 1;
        replica
    };
    let counts = &first.replication;
    let size = counts.total.max(counts.in_sync).max(counts.min_in_sync) as usize;
    let replication = if let Some(dledger) = &first.dledger {
        for member in dledger.peers.iter().map(|peer| peer.member) {
            if replicas.iter().all(|replica| replica.member != member) {
                replicas.push(Replica { member, is_learner: dledger.learners.contains(&member), ..stand_in(&[]) });
            }
        }
        Some(Replication::Dledger)
    } else if first.controller_mode.is_some() {
        while replicas.len() < size || replicas.iter().all(|replica| replica.is_learner) {
            replicas.push(stand_in(&[("asyncLearner", "false")]));
        }
        Some(Replication::Controller)
    } else {
        if first.role == Role::Slave {
            let role = if counts.in_sync > 1 { Role::SyncMaster } else { Role::AsyncMaster };
            replicas.insert(0, stand_in(&[("brokerRole", role.as_str())]));
        }
        while replicas.len() < size {
            replicas.push(stand_in(&[("brokerRole", Role::Slave.as_str())]));
        }
        (replicas.len() > 1).then_some(Replication::MasterSlave)
    };
    Group { name: first.identity.name.clone(), replication, replicas }
}

fn replica_of(host: usize, broker: &Broker) -> Replica {
    let dledger = broker.dledger.as_ref();
    Replica {
        host,
        member: dledger.map_or(0, |dledger| dledger.me),
        is_learner: dledger.is_some_and(|dledger| dledger.learners.contains(&dledger.me))
            || broker.controller_mode.as_ref().is_some_and(|mode| mode.is_learner),
        is_stand_in: false,
        settings: select(broker.effective(), BROKER_KEYS),
    }
}

fn select(mut values: BTreeMap<String, String>, keys: &[&'static str]) -> Settings {
    keys.iter().filter_map(|key| Some((*key, values.remove(*key).filter(|value| !value.is_empty())?))).collect()
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::path::Path;

    use mqcontainer_config::HostEnv;
    use mqcontainer_config::keys::{Kind, Section};

    use super::*;

    /// Loads the first of `files`, which may refer to the others. No other file can be read.
    fn load(files: &'static [(&str, &str)]) -> Result<Layout, String> {
        let read = |path: &Path| {
            let file = files.iter().find(|(name, _)| path.ends_with(name));
            file.map(|(_, text)| text.as_bytes().to_vec()).ok_or_else(|| io::ErrorKind::NotFound.into())
        };
        let host_env = HostEnv {
            read: Box::new(read),
            var: Box::new(|_| None),
            local_address: [10, 9, 9, 9].into(),
            current_dir: "/".into(),
            cores: 2,
        };
        layout_of(
            &mqcontainer_config::MainFile::parse(Path::new(files[0].0), files[0].1.as_bytes())
                .load_brokers_by_host(&host_env)
                .unwrap(),
        )
    }

    /// Describes each group by the hosts of its replicas, with `*` for a stand-in.
    fn placement(layout: &Layout) -> Vec<String> {
        let describe = |Group { name, replication, replicas }: &Group| {
            let hosts = replicas.iter().map(|it| format!(" {}{}", it.host, if it.is_stand_in { "*" } else { "" }));
            format!("{name} {replication:?}{}", String::from_iter(hosts))
        };
        layout.groups.iter().map(describe).collect()
    }

    #[test]
    fn no_copied_key_can_name_anything_outside_the_run() {
        for (section, keys) in [(Section::Container, CONTAINER_KEYS.as_slice()), (Section::Broker, BROKER_KEYS)] {
            for name in keys {
                let kind = section.key(name).unwrap_or_else(|| panic!("{name} is no key")).kind;
                let is_number =
                    matches!(kind, Kind::Int { .. } | Kind::Bytes { .. } | Kind::Time { .. } | Kind::Span { .. });
                let is_choice = matches!(kind, Kind::Bool | Kind::Words(_) | Kind::Members);
                assert!((is_number || is_choice) && !name.ends_with("Port"), "{name} is a {kind:?}");
            }
        }
    }

    #[test]
    fn a_cluster_file_gives_all_its_hosts_without_its_secrets() {
        const FILE: &str = r#"
            hosts = { a = { id = 0, address = "10.0.0.1" }, b = { id = 1, address = "10.0.0.2" } }
            security.directory = "/missing"
            archive.url = "s3://bucket/prefix"
            namesrv.hosts = ["a"]
            container.limits.io_threads = 7
            defaults.initAuthenticationUser = "file:/missing/admin"
            broker = [
                { brokerName = "alone", hosts = ["a"], listenPort = 7000 },
                { brokerName = "pair", hosts = ["a", "b"], master = "b", listenPort = 7010 },
                { brokerName = "x", hosts = ["b"], listenPort = 7020, limits.cpu_weight = 3, flushDiskType = "ASYNC_FLUSH" },
                { brokerName = "y", hosts = ["b"], listenPort = 7030 },
            ]
        "#;
        let layout = load(&[("cluster.toml", FILE)]).unwrap();
        assert_eq!(placement(&layout), ["pair Some(MasterSlave) 1 0", "x None 1", "y None 1", "alone None 0"]);
        assert!(layout.groups[0].is_durable() && !layout.groups[1].is_durable());
        assert!(layout.groups[1].replicas[0].has("limits.cpu_weight", "3"));
        assert_eq!(Vec::from_iter(layout.hosts.iter().map(|host| &host["limits.io_threads"])), ["7", "7"]);
    }

    #[test]
    fn stand_ins_complete_the_groups_of_a_container() {
        let layout = load(&[
            (
                "container.conf",
                "listenPort=7000\nnamesrvAddr=10.0.0.1:9876\nbrokerConfigPaths=s.conf:m.conf:d.conf:c.conf",
            ),
            (
                "s.conf",
                "brokerName=s\nlistenPort=7010\nstorePathRootDir=/s\nbrokerId=1\nbrokerRole=SLAVE\ntotalReplicas=2\n\
                 inSyncReplicas=2",
            ),
            ("m.conf", "brokerName=m\nlistenPort=7020\nstorePathRootDir=/m\ntotalReplicas=3"),
            (
                "d.conf",
                "brokerName=d\nlistenPort=7030\nstorePathRootDir=/d\nenableDLegerCommitLog=true\ndLegerSelfId=n4\n\
                 dLegerPeers=n1-a:1;n4-b:7031;n5-c:1\nraft.learners=n5",
            ),
            (
                "c.conf",
                "brokerName=c\nlistenPort=7040\nstorePathRootDir=/c\nenableControllerMode=true\ncontrollerAddr=a:1\n\
                 asyncLearner=true",
            ),
        ])
        .unwrap();
        let expected = [
            "m Some(MasterSlave) 0 1* 2*",
            "d Some(Dledger) 0 1* 2*",
            "c Some(Controller) 0 1*",
            "s Some(MasterSlave) 1* 0",
        ];
        assert_eq!(placement(&layout), expected);
        assert_eq!(layout.hosts.len(), 3);
        let [master, dledger, controller, slave] = &layout.groups[..] else { unreachable!() };
        assert!(master.replicas[1].has("brokerRole", "SLAVE") && slave.replicas[0].has("brokerRole", "SYNC_MASTER"));
        let members = Vec::from_iter(dledger.replicas.iter().map(|replica| (replica.member, replica.is_learner)));
        assert_eq!(members, [(4, false), (1, false), (5, true)]);
        assert!(controller.replicas[1].has("asyncLearner", "false"));
    }

    #[test]
    fn a_single_broker_shares_nothing() {
        let error = load(&[("broker.conf", "brokerName=a\nnamesrvAddr=10.0.0.1:9876")]).unwrap_err();
        assert!(error.contains("nothing to compare"), "{error}");
    }
}
