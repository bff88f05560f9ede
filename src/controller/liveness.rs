//! What one Controller has heard of the replicas. None of it is in the log.

use std::collections::BTreeMap;

use super::error::Error;
use super::groups::{Groups, REPLICAS_MAX, kept};
use super::machine::ProbeId;
use super::status::Elections;
use crate::protocol::command::Command;
use crate::protocol::headers::lease::ReplicaReport;
use crate::protocol::headers::namesrv::BrokerHeartbeatRequest;
use crate::protocol::ids::{Moment, PhysicalOffset};

/// Broker names whose heartbeats are kept; a follower may hear of one before its log has it.
const NAMES_MAX: usize = 16_384;

/// The longest silence that a replica may ask to be forgiven.
const TIMEOUT_MILLIS_MAX: i64 = 86_400_000;

/// The connection on which a replica or another Controller spoke last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Contact {
    Open(u64),
    /// That says nothing of its process yet.
    Closed,
    Probed(ProbeId),
    /// Its port refuses too: the process has ended.
    Ended,
}

/// The last heartbeat of a replica.
#[derive(Clone, Debug)]
pub(super) struct Heartbeat {
    pub(super) at: Moment,
    pub(super) timeout_millis: i64,
    pub(super) address: String,
    pub(super) contact: Contact,
    /// Epoch and end of its log.
    pub(super) log: (i32, PhysicalOffset),
    /// The smaller is preferred.
    pub(super) priority: i32,
    /// None of a Java broker.
    pub(super) report: Option<ReplicaReport>,
}

impl Heartbeat {
    pub(super) fn silent_at(&self) -> Moment {
        self.at.plus(self.timeout_millis)
    }

    pub(super) fn life(&self) -> Option<i64> {
        self.report.as_ref().map(|report| report.life)
    }

    /// False of a Java broker.
    pub(super) fn says(&self, what: impl FnOnce(&ReplicaReport) -> bool) -> bool {
        self.report.as_ref().is_some_and(what)
    }
}

/// What is kept in memory of one broker name.
#[derive(Debug, Default)]
pub(super) struct Watch {
    /// By id.
    pub(super) heard: BTreeMap<i64, Heartbeat>,
    pub(super) elections: Elections,
    pub(super) tenure: Tenure,
}

/// What a leader keeps of a name during its term.
#[derive(Debug, Default)]
pub(super) struct Tenure {
    /// The end of the last lease that it has granted.
    pub(super) leased_until: Option<Moment>,
    /// An operator waits for the master to make way.
    pub(super) is_asked_to_go: bool,
    /// The master is told to, and gets no lease.
    pub(super) hands_over: bool,
    /// When the slaves of a master that was killed were asked for heartbeats.
    pub(super) called_at: Option<Moment>,
    /// Since when the first election waits for more replicas.
    pub(super) gathers_since: Option<Moment>,
    /// The entry with the last change of the group.
    pub(super) changed_in: PhysicalOffset,
}

impl Watch {
    /// The last heartbeat of a replica that is alive.
    pub(super) fn alive(&self, id: i64, now: Moment) -> Option<&Heartbeat> {
        let heard = self.heard.get(&id)?;
        (now < heard.silent_at() && heard.contact != Contact::Ended && !heard.says(|report| report.stopping))
            .then_some(heard)
    }
}

/// Of all names.
#[derive(Debug, Default)]
pub(super) struct Liveness {
    pub(super) watches: BTreeMap<String, Watch>,
}

impl Liveness {
    pub(super) fn is_alive(&self, name: &str, id: i64, now: Moment) -> bool {
        self.watches.get(name).is_some_and(|watch| watch.alive(id, now).is_some())
    }

    /// Keeps a heartbeat (904); returns its broker name.
    pub(super) fn record(
        &mut self,
        now: Moment,
        connection: u64,
        command: &Command,
        default_timeout: i64,
    ) -> Result<String, Error> {
        let header = BrokerHeartbeatRequest::decode(&command.ext)?;
        let id = header.broker_id.ok_or_else(|| Error::Invalid("a heartbeat without brokerId".to_owned()))?.0;
        let name = kept("brokerName", header.broker_name)?;
        let heartbeat = Heartbeat {
            at: now,
            timeout_millis: header.heartbeat_timeout_millis.unwrap_or(default_timeout).clamp(1, TIMEOUT_MILLIS_MAX),
            address: kept("brokerAddr", header.broker_address)?,
            contact: Contact::Open(connection),
            log: (header.epoch.unwrap_or(0).max(0), header.max_offset.unwrap_or_default()),
            priority: header.election_priority.unwrap_or(i32::MAX),
            report: ReplicaReport::decode(&command.ext).ok(),
        };
        if self.watches.len() >= NAMES_MAX && !self.watches.contains_key(&name) {
            return Err(Error::Full);
        }
        let heard = &mut self.watches.entry(name.clone()).or_default().heard;
        if heard.len() >= REPLICAS_MAX && !heard.contains_key(&id) {
            return Err(Error::Full);
        }
        // Within one life these only grow.
        let age = |report: &ReplicaReport| (report.spent_epoch, report.stopping);
        let overtook =
            |before: &Heartbeat| before.says(|old| heartbeat.says(|new| old.life == new.life && age(old) > age(new)));
        if !heard.get(&id).is_some_and(overtook) {
            heard.insert(id, heartbeat);
        }
        Ok(name)
    }

    /// Whoever had one contact has the other now; returns their names.
    pub(super) fn change(&mut self, from: Contact, to: Contact) -> Vec<String> {
        let mut names = Vec::new();
        for (name, watch) in &mut self.watches {
            for heard in watch.heard.values_mut().filter(|heard| heard.contact == from) {
                heard.contact = to;
                names.push(name.clone());
            }
        }
        names
    }

    /// Its term as leader begins. Who had ended may have come back and spoken to other Controllers only, so it is probed again.
    pub(super) fn begin_term(&mut self) {
        for watch in self.watches.values_mut() {
            watch.tenure = Tenure::default();
            for heard in watch.heard.values_mut().filter(|heard| !matches!(heard.contact, Contact::Open(_))) {
                heard.contact = Contact::Closed;
            }
        }
    }

    /// Forgets who is silent and in no group.
    pub(super) fn forget_strangers(&mut self, now: Moment, groups: &Groups) {
        self.watches.retain(|name, watch| {
            let group = groups.get(name);
            watch
                .heard
                .retain(|id, heard| now < heard.silent_at() || group.is_some_and(|group| group.replica(*id).is_some()));
            group.is_some() || !watch.heard.is_empty()
        });
    }
}
