//! What a NameServer remembers about brokers across a restart.
//!
//! Routes are not saved. Every saved replica comes back as a missing one, and is *awaited* for a short time, during which
//! the NameServer holds the answers that would lack it (`service/warm_up.rs`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_protocol::body::route::BrokerRecord;
use mqcontainer_protocol::generation::Generation;
use mqcontainer_protocol::ids::{BrokerId, Millis, millis};
use mqcontainer_protocol::networks::NetworkAddresses;
use serde::{Deserialize, Serialize};

use super::generations::NameGeneration;
use super::missing::{MISSING_TIME_MAX, MissingReplica};
use super::networks::Addresses;
use super::{MASTER, Origin, Registration, Table};

/// How long a replica that was registered is awaited. It is below the 5 s that tools wait for a response.
pub(super) const REGISTERED_WAIT: Duration = Duration::from_secs(4);

/// How long a replica that was already missing is awaited, because it may have returned while the NameServer was down.
pub(super) const MISSING_WAIT: Duration = Duration::from_secs(1);

/// How long a running Java broker is awaited. Java registers every 30 s.
pub(super) const PERIODIC_REGISTRATION_WAIT: Duration = Duration::from_secs(35);

/// Maximum number of saved pairs of topic and missing broker name. A name whose topics do not fit counts as having had
/// every topic.
const SAVED_TOPICS_MAX: usize = 10_000;

/// What a NameServer knows about the container that it runs in.
#[derive(Clone, Debug, Default)]
pub struct Embedding {
    /// The NameServer's port. Brokers that were saved under another port are ignored, because unrelated NameServers on
    /// one machine share the default `kvConfigPath`.
    pub port: u16,
    /// The broker name of each configured replica.
    pub broker_names: Vec<String>,
}

/// The current time on both clocks. The table uses the monotonic one, which does not survive a restart.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clocks {
    pub monotonic: Duration,
    pub wall: Millis,
}

/// The content of the file of brokers.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct SavedBrokers {
    port: u16,
    brokers: BTreeMap<String, SavedGroup>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SavedGroup {
    cluster: String,
    replicas: Vec<SavedReplica>,
    data_holder: Option<String>,
    #[serde(default, skip_serializing_if = "Generation::is_first")]
    generation: Generation,
    elected_master: Option<SavedAddresses>,
    /// Known only for a name without a registered replica.
    topics: Option<Vec<String>>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SavedReplica {
    id: i64,
    addresses: SavedAddresses,
    origin: Origin,
    /// When a missing replica is forgotten, in Unix milliseconds. `None` for a registered one.
    expires_at: Option<i64>,
}

#[derive(Debug, Serialize, Deserialize)]
struct SavedAddresses {
    internal: String,
    networks: String,
}

/// A replica for which the NameServer holds its answers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AwaitedReplica<'a> {
    pub name: &'a str,
    pub address: &'a str,
    pub origin: Origin,
    pub until: Duration,
}

impl From<&Addresses> for SavedAddresses {
    fn from(addresses: &Addresses) -> SavedAddresses {
        SavedAddresses { internal: addresses.internal.clone(), networks: addresses.networks.to_string() }
    }
}

impl From<SavedAddresses> for Addresses {
    fn from(saved: SavedAddresses) -> Addresses {
        Addresses {
            internal: saved.internal,
            networks: NetworkAddresses::from_header(&saved.networks).unwrap_or_default(),
        }
    }
}

impl SavedReplica {
    fn from_missing(replica: &MissingReplica, now: Clocks) -> SavedReplica {
        let expires_at = now.wall.0.saturating_add(millis(replica.expires_at.saturating_sub(now.monotonic)));
        SavedReplica {
            id: replica.id.0,
            addresses: (&replica.addresses).into(),
            origin: replica.origin,
            // A second restart during the wait must not shorten it.
            expires_at: (!replica.was_registered).then_some(expires_at),
        }
    }

    fn into_missing(self, now: Clocks) -> MissingReplica {
        let was_registered = self.expires_at.is_none();
        let time_until = |time: i64| Duration::from_millis(time.saturating_sub(now.wall.0).try_into().unwrap_or(0));
        MissingReplica {
            id: BrokerId(self.id),
            addresses: self.addresses.into(),
            origin: self.origin,
            expires_at: now.monotonic + self.expires_at.map_or(MISSING_TIME_MAX, time_until).min(MISSING_TIME_MAX),
            awaited_until: now.monotonic + if was_registered { REGISTERED_WAIT } else { MISSING_WAIT },
            was_registered,
        }
    }
}

impl Table {
    /// Returns a counter that increases whenever the brokers must be saved again.
    pub(crate) fn brokers_revision(&self) -> u64 {
        self.brokers_revision
    }

    /// Returns a counter that increases whenever a name gets a new data holder.
    pub(crate) fn data_holders_revision(&self) -> u64 {
        self.data_holders_revision
    }

    /// Returns the number of registered names plus the number of names with a missing replica.
    pub(crate) fn known_name_count(&self) -> usize {
        self.groups.len() + self.missing.0.len()
    }

    /// Returns what the NameServer on `port` saves.
    pub(crate) fn saved_brokers(&self, port: u16, now: Clocks) -> SavedBrokers {
        let mut brokers: BTreeMap<String, SavedGroup> = BTreeMap::new();
        let mut room_for_topics = SAVED_TOPICS_MAX;
        for (name, group) in &self.missing.0 {
            let saved = brokers.entry(name.to_string()).or_default();
            saved.cluster.clone_from(&group.cluster);
            saved.replicas.extend(group.replicas.iter().map(|replica| SavedReplica::from_missing(replica, now)));
            if let Some(topics) = group.topics.as_ref().filter(|topics| topics.len() <= room_for_topics) {
                room_for_topics -= topics.len();
                saved.topics = Some(topics.iter().map(ToString::to_string).collect());
            }
        }
        for (name, group) in &self.groups {
            let saved = brokers.entry(name.to_string()).or_default();
            saved.cluster.clone_from(&group.cluster);
            // The master comes last, because the last replica represents a missing name.
            saved.replicas.extend(group.members.iter().rev().map(|(id, member)| SavedReplica {
                id: id.0,
                addresses: (&member.addresses()).into(),
                origin: member.origin,
                expires_at: None,
            }));
        }
        for (name, saved) in &mut brokers {
            saved.data_holder = self.data_holders.get(name.as_str()).cloned();
            saved.generation = self.generation_of(name);
            saved.elected_master = self.elected_masters.get(name).map(SavedAddresses::from);
        }
        SavedBrokers { port, brokers }
    }

    /// Adds the brokers of the previous run to an empty table, except those that have left the configuration of the
    /// NameServer's own container.
    pub(crate) fn restore(&mut self, saved: SavedBrokers, embedding: &Embedding, now: Clocks) {
        if saved.port != embedding.port {
            return;
        }
        for (name, group) in saved.brokers {
            self.brokers_revision += 1;
            let mut configured = embedding.broker_names.iter().filter(|configured| **configured == name);
            let name: Arc<str> = name.as_str().into();
            for replica in group.replicas.into_iter().map(|replica| replica.into_missing(now)) {
                if now.monotonic < replica.expires_at
                    && (replica.origin != Origin::Embedded || configured.next().is_some())
                {
                    self.missing.add(&group.cluster, &name, replica);
                }
            }
            let Some(missing) = self.missing.0.get_mut(&name) else { continue };
            missing.topics = group.topics.map(|topics| topics.into_iter().map(Arc::from).collect());
            if let Some(master) = group.elected_master {
                self.elected_masters.insert(&name, master.into());
            }
            if !group.generation.is_first() {
                let entry = NameGeneration { generation: group.generation, ..NameGeneration::default() };
                self.generations.insert(Arc::clone(&name), entry);
            }
            self.data_holders.extend(group.data_holder.map(|address| (name, address)));
        }
        self.missing.enforce_limit();
    }

    /// Iterates over the replicas of the previous run that have not registered again, and still have time to.
    pub(crate) fn awaited(&self, now: Duration) -> impl Iterator<Item = AwaitedReplica<'_>> {
        self.missing.0.iter().flat_map(move |(name, group)| {
            group.replicas.iter().filter(move |replica| now < replica.awaited_until).map(|replica| AwaitedReplica {
                name,
                address: &replica.addresses.internal,
                origin: replica.origin,
                until: replica.awaited_until,
            })
        })
    }

    /// Returns whether a broker name with an awaited replica has no registered master.
    pub(crate) fn awaits_a_master(&self, now: Duration) -> bool {
        self.awaited(now).any(|replica| self.groups.get(replica.name).is_none_or(|group| !group.has_master()))
    }

    /// Awaits the running replica at `address` until its next periodic registration.
    pub(crate) fn await_periodic_registration(&mut self, address: &str, started_at: Duration) {
        let replicas = self.missing.0.values_mut().flat_map(|group| &mut group.replicas);
        for replica in replicas.filter(|replica| replica.was_registered && replica.addresses.internal == address) {
            replica.awaited_until = started_at + PERIODIC_REGISTRATION_WAIT;
        }
    }

    /// Makes the replicas that have not returned ordinary missing ones, also in the file.
    pub(crate) fn end_waits(&mut self) {
        for replica in self.missing.0.values_mut().flat_map(|group| &mut group.replicas) {
            self.brokers_revision += u64::from(std::mem::take(&mut replica.was_registered));
        }
    }

    /// Remembers that a broker name has held data. A replica without data does not undo that: it may have lost its disk.
    pub(super) fn record_data_holder(&mut self, name: &Arc<str>, registration: &Registration) {
        let is_replaced = |holder: &String| registration.id == MASTER && *holder != registration.address;
        if registration.holds_data && self.data_holders.get(name).is_none_or(is_replaced) {
            self.data_holders.insert(Arc::clone(name), registration.address.clone());
            self.data_holders_revision += 1;
            self.brokers_revision += 1;
        }
    }

    /// Forgets that a broker name has held data (CLEAR_DATA_HOLDER), and returns whether it had.
    pub(crate) fn clear_data_holder(&mut self, name: &str) -> bool {
        let had_data = self.data_holders.remove(name).is_some();
        let had_generation = !self.groups.contains_key(name) && self.generations.remove(name).is_some();
        self.brokers_revision += u64::from(had_data || had_generation);
        had_data
    }

    pub(super) fn drop_forgotten_data_holders(&mut self) {
        let is_known = |name: &str| self.groups.contains_key(name) || self.missing.0.contains_key(name);
        self.data_holders.retain(|name, _| is_known(name));
        self.generations.retain(|name, _| is_known(name));
    }

    /// Returns what is known about a broker name (GET_BROKER_RECORD).
    pub(crate) fn broker_record(&self, name: &str) -> BrokerRecord {
        let registered = self.members(name).into_iter().map(|(_, address)| address);
        let missing = self.missing.0.get(name).into_iter().flat_map(|group| &group.replicas);
        BrokerRecord {
            data_holder: self.data_holders.get(name).cloned(),
            generation: self.generation_of(name),
            refused: self.generations.get(name).map(|entry| entry.refused.clone().into()).unwrap_or_default(),
            replicas: registered.chain(missing.map(|replica| replica.addresses.internal.clone())).collect(),
        }
    }
}
