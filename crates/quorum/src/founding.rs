//! Who may *found* a group, that is, become its first leader or master. Empty means unknown, not new: a replica founds
//! a group only if nothing shows that a log with more exists elsewhere.
//!
//! DLedger members, replicas in Controller mode, Controllers and configured masters all use this rule. The caller
//! queries the other replicas and the NameServers again and again, and records their responses in a [`Survey`]. Signs of
//! data outlast the silence of their source, because the old host of a growing cluster has to restart.
//!
//! The rule also covers replicas with data, because a former slave and an empty member are a majority. Empty
//! Controllers ask only each other, because new Controllers must be able to take over existing brokers. Raft keeps its
//! own wait for silent members, because `dLegerPeers` has no addresses for requests.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mqcontainer_protocol::headers::founding::FoundingFields;
use mqcontainer_protocol::raft::{LogEnd, Term};

/// How long a founder waits for listed replicas that do not respond. It then assumes that they are empty.
pub const FOUNDING_WAIT: Duration = Duration::from_secs(10);

/// How long a server may take to respond to a survey.
pub const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// The most replicas that a survey remembers. It ignores further ones.
const REPLICAS_MAX: usize = 256;

/// Returns the pause before the next round of queries. It starts short, because a new cluster is waiting.
#[must_use]
pub fn pause_after(elapsed: Duration) -> Duration {
    (elapsed / 10).clamp(Duration::from_millis(50), Duration::from_millis(500))
}

/// What a replica says about itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Whether it has held anything that a client would miss.
    pub has_held_data: bool,
    /// Whether it is a master now, in any mode.
    pub is_master: bool,
    /// Whether it can win the first election of its group, and has yet to see one.
    pub is_candidate: bool,
    /// The end of its log.
    pub log: LogEnd,
}

impl From<FoundingFields> for Report {
    fn from(fields: FoundingFields) -> Report {
        let FoundingFields { has_held_data, is_master, is_candidate, log_epoch, log_end } = fields;
        Report { has_held_data, is_master, is_candidate, log: LogEnd { epoch: Term(log_epoch), end: log_end } }
    }
}

/// The result of querying a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Response {
    /// No replica of this name has responded.
    Silent,
    /// The replica is still opening its store.
    Starting,
    /// The replica is running.
    Running(Report),
}

/// What a NameServer remembers of a broker name.
#[derive(Clone, Debug, Default)]
pub struct NameRecord {
    /// The address of the last master that has held data.
    pub data_holder: Option<String>,
    /// The addresses of the registered and the missing replicas.
    pub replicas: Vec<String>,
}

/// The replica that wants to found a group.
#[derive(Clone, Debug, Default)]
pub struct Founder {
    /// The address under which the others know it.
    pub address: String,
    /// How many other replicas it expects to respond.
    pub expected_replicas: usize,
    /// Whether an operator has restored its store, and so has accepted that it may be outdated.
    pub is_restored: bool,
}

/// Why a replica must not found its group now. The text in a variant is the address of another replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The name has a master already.
    RunningMaster(String),
    /// That replica has more, and must lead.
    BetterReplica(String),
    /// That replica had more data or was a master, and has stopped responding.
    VanishedReplica(String),
    /// A NameServer remembers data there, which this replica may lack.
    RememberedData(String),
    /// That replica cannot tell yet what it has.
    StartingReplica(String),
    /// Expected replicas have not responded, and [`FOUNDING_WAIT`] has not passed.
    SilentReplicas,
}

impl Obstacle {
    /// Returns whether the obstacle is part of the ordinary start of a new group.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(self, Obstacle::StartingReplica(_) | Obstacle::SilentReplicas)
    }
}

#[derive(Debug)]
struct SurveyedReplica {
    response: Response,
    last_report: Option<Report>,
}

/// What one replica has learned about its name.
#[derive(Debug)]
pub struct Survey {
    founder: Founder,
    replicas: BTreeMap<String, SurveyedReplica>,
    /// The last response of each NameServer.
    records: BTreeMap<String, NameRecord>,
}

impl Survey {
    /// Creates a survey without responses.
    #[must_use]
    pub fn new(founder: Founder) -> Survey {
        Survey { founder, replicas: BTreeMap::new(), records: BTreeMap::new() }
    }

    /// Records the response of a NameServer.
    pub fn on_record(&mut self, name_server: String, record: NameRecord) {
        self.records.insert(name_server, record);
    }

    /// Records the result of querying another replica.
    pub fn on_response(&mut self, address: String, response: Response) {
        if self.replicas.len() >= REPLICAS_MAX && !self.replicas.contains_key(&address) {
            return;
        }
        let replica = self.replicas.entry(address).or_insert(SurveyedReplica { response, last_report: None });
        replica.response = response;
        if let Response::Running(report) = response {
            replica.last_report = Some(report);
        }
    }

    /// Returns the other replicas to query: those in `listed`, and all that the survey has heard of.
    #[must_use]
    pub fn addresses(&self, listed: &[String]) -> BTreeSet<String> {
        let recorded = self.records.values().flat_map(|record| record.replicas.iter().chain(&record.data_holder));
        let all = listed.iter().chain(self.replicas.keys()).chain(recorded);
        all.filter(|address| **address != self.founder.address).cloned().collect()
    }

    /// Returns whether nothing suggests that the name has ever had a second replica.
    #[must_use]
    pub fn is_lone(&self) -> bool {
        self.founder.expected_replicas == 0
            && self.records.values().all(|record| record.replicas.len() <= 1)
            && self.replicas.values().all(|replica| replica.last_report.is_none())
    }

    /// Returns why the founder, whose state is `own`, must wait. `elapsed` is the age of the survey.
    #[must_use]
    pub fn obstacle(&self, own: Report, elapsed: Duration) -> Option<Obstacle> {
        let is_master = |response| matches!(response, Response::Running(Report { is_master: true, .. }));
        if let Some((address, _)) = self.replicas.iter().find(|(_, replica)| is_master(replica.response)) {
            return Some(Obstacle::RunningMaster(address.clone()));
        }
        for (address, replica) in &self.replicas {
            if replica.last_report.is_some_and(|other| self.must_yield(own, address, other)) {
                return Some(match replica.response {
                    Response::Silent => Obstacle::VanishedReplica(address.clone()),
                    _ => Obstacle::BetterReplica(address.clone()),
                });
            }
        }
        if let Some((address, _)) = self.replicas.iter().find(|(_, replica)| replica.response == Response::Starting) {
            return Some(Obstacle::StartingReplica(address.clone()));
        }
        if own.has_held_data && self.was_master(&self.founder.address) {
            return None;
        }
        if let Some(holder) = self.records.values().find_map(|record| self.holder_with_more(own, record)) {
            return Some(Obstacle::RememberedData(holder.clone()));
        }
        let heard = self.replicas.values().filter(|replica| replica.last_report.is_some()).count();
        (heard < self.founder.expected_replicas && elapsed < FOUNDING_WAIT).then_some(Obstacle::SilentReplicas)
    }

    /// A replica with data yields to a master, whose log may have grown since its last report, and to a candidate that
    /// is ahead. Other replicas cannot win the election, so waiting for them could leave the group without a master.
    /// Among equal logs, the former master is ahead, because it has the newest offsets and topics.
    fn must_yield(&self, own: Report, address: &str, other: Report) -> bool {
        let is_ahead = (other.log, self.was_master(address)) > (own.log, self.was_master(&self.founder.address));
        other.has_held_data && (!own.has_held_data || other.is_master || other.is_candidate && is_ahead)
    }

    fn was_master(&self, address: &str) -> bool {
        self.records.values().any(|record| record.data_holder.as_deref() == Some(address))
    }

    /// Any data is more than an empty replica has. A former slave may lack the last messages of its master, so it waits
    /// until it has compared their logs.
    fn holder_with_more<'a>(&self, own: Report, record: &'a NameRecord) -> Option<&'a String> {
        let holder = record.data_holder.as_ref()?;
        let was_slave = record.replicas.contains(&self.founder.address) && !self.founder.is_restored;
        let is_compared = self.replicas.get(holder).is_some_and(|replica| replica.last_report.is_some());
        (!own.has_held_data || was_slave && !is_compared).then_some(holder)
    }
}

#[cfg(test)]
mod tests {
    use mqcontainer_protocol::ids::PhysicalOffset;

    use super::Obstacle::{
        BetterReplica, RememberedData, RunningMaster, SilentReplicas, StartingReplica, VanishedReplica,
    };
    use super::Response::{Running, Silent, Starting};
    use super::*;

    fn candidate(end: i64) -> Report {
        let log = LogEnd { end: PhysicalOffset(end), ..LogEnd::default() };
        Report { has_held_data: end > 0, is_master: false, is_candidate: true, log }
    }

    /// Returns the survey of `me`, which has had these responses from `other`.
    fn survey(holder: Option<&str>, responses: &[Response]) -> Survey {
        let mut survey = Survey::new(Founder { address: "me".into(), expected_replicas: 1, is_restored: false });
        let replicas = vec!["me".into(), "other".into()];
        survey.on_record("namesrv".into(), NameRecord { data_holder: holder.map(Into::into), replicas });
        responses.iter().for_each(|response| survey.on_response("other".into(), *response));
        survey
    }

    #[track_caller]
    fn check(own_end: i64, survey: &Survey, expected: Option<fn(String) -> Obstacle>) {
        assert_eq!(survey.obstacle(candidate(own_end), FOUNDING_WAIT), expected.map(|variant| variant("other".into())));
    }

    #[test]
    fn a_new_group_waits_only_for_silent_replicas_and_not_forever() {
        assert_eq!(survey(None, &[Running(candidate(0))]).obstacle(candidate(0), Duration::ZERO), None);
        assert_eq!(survey(None, &[Silent]).obstacle(candidate(0), FOUNDING_WAIT / 2), Some(SilentReplicas));
        check(0, &survey(None, &[Silent]), None);
    }

    #[test]
    fn every_sign_of_data_stops_an_empty_replica() {
        let master = Running(Report { is_master: true, ..candidate(0) });
        check(0, &survey(None, &[master]), Some(RunningMaster));
        check(0, &survey(None, &[master, Silent]), None);
        check(0, &survey(None, &[Starting]), Some(StartingReplica));
        check(0, &survey(None, &[Running(candidate(5))]), Some(BetterReplica));
        check(0, &survey(None, &[Running(candidate(5)), Silent]), Some(VanishedReplica));
        check(0, &survey(None, &[Running(candidate(5)), Running(candidate(0))]), None);
        check(0, &survey(Some("other"), &[Running(candidate(0))]), Some(RememberedData));
    }

    #[test]
    fn the_longest_log_founds_the_group_and_then_the_former_master() {
        check(5, &survey(Some("me"), &[Running(candidate(6))]), Some(BetterReplica));
        check(5, &survey(None, &[Running(Report { is_candidate: false, ..candidate(6) })]), None);
        check(5, &survey(Some("other"), &[Running(candidate(4))]), None);
        check(5, &survey(Some("other"), &[Running(candidate(5))]), Some(BetterReplica));
        check(5, &survey(Some("me"), &[Running(candidate(5))]), None);
        assert_eq!(survey(Some("me"), &[Silent]).obstacle(candidate(5), Duration::ZERO), None);
    }

    #[test]
    fn a_master_that_stops_is_awaited_until_it_shows_the_final_end_of_its_log() {
        let master = Running(Report { is_master: true, is_candidate: false, ..candidate(5) });
        // Java's NameServers remember no holder.
        for holder in [Some("other"), None] {
            check(5, &survey(holder, &[master, Silent]), Some(VanishedReplica));
            check(5, &survey(holder, &[master, Silent, Running(candidate(6))]), Some(BetterReplica));
            check(5, &survey(holder, &[master, Silent, Running(candidate(4))]), None);
        }
    }

    #[test]
    fn a_former_slave_waits_for_its_master_but_a_restored_or_moved_store_does_not() {
        let mut survey = survey(Some("other"), &[Silent]);
        check(5, &survey, Some(RememberedData));
        survey.founder.is_restored = true;
        check(5, &survey, None);
        survey.founder = Founder { address: "moved".into(), ..Founder::default() };
        check(5, &survey, None);
    }
}
