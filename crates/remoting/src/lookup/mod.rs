//! The client for queries to the NameServers.
//!
//! Any one NameServer may know only a part of the cluster, for example a Java NameServer that has just restarted. A
//! lookup therefore asks all of them at once, and merges their answers (`merge.rs`). The two kinds of lookup differ only
//! in how long they wait.

mod late_servers;
mod merge;

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use mqcontainer_env::sleep_or_pending;
use mqcontainer_protocol::body::route::BrokerRecord;
use mqcontainer_protocol::codes::{own, request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::namesrv::{BrokerMemberGroupRequest, BrokerNameRequest};

pub(crate) use self::late_servers::LateServers;
pub use self::merge::{Answer, ReplicaAddresses, merge_replicas};
use crate::{CallError, Client};

/// How long a quick lookup waits for the other NameServers once it has a value.
const GRACE_PERIOD: Duration = Duration::from_millis(300);

/// How long a quick lookup waits for the other NameServers after a response without a value. It is longer, because a
/// wrong "not found" fails a client's request.
const GRACE_PERIOD_WITHOUT_VALUE: Duration = Duration::from_secs(2);

/// Sends queries to a list of NameServers.
#[derive(Clone, Copy)]
pub struct Lookup<'a> {
    client: &'a Client,
    name_servers: &'a [String],
    timeout: Duration,
}

/// The result of a lookup.
#[derive(Debug)]
pub struct Answers<T> {
    /// The merged answers, or `None` if no NameServer has returned a value.
    pub value: Option<T>,
    /// The number of NameServers that have returned a value, or said that the topic or key does not exist.
    pub answered: usize,
    /// The other NameServers, which may know more.
    pub failures: Vec<Failure>,
    /// A response that says that the topic or key does not exist.
    not_found: Option<Box<Command>>,
}

/// A NameServer that has not answered a query.
#[derive(Clone, Debug, thiserror::Error)]
#[error("NameServer {address}: {cause}")]
pub struct Failure {
    /// The NameServer's address, as listed.
    pub address: String,
    /// What happened instead.
    pub cause: Cause,
}

/// The reason why a NameServer has not answered.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Cause {
    /// No response arrived.
    #[error(transparent)]
    Unreachable(CallError),
    /// The lookup ended before the response arrived.
    #[error("it did not respond in time")]
    Late,
    /// The response is an error.
    #[error("code {}: {}", .0.code, .0.remark.as_deref().unwrap_or("no remark"))]
    Refused(Box<Command>),
    /// The response cannot be decoded.
    #[error("its response cannot be read: {0}")]
    Malformed(String),
}

/// The result of a query to one NameServer.
enum Reply<T> {
    Value(T),
    NotFound(Box<Command>),
    Failed(Cause),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Wait {
    GracePeriod,
    WholeTimeout,
}

impl<'a> Lookup<'a> {
    /// `timeout` applies to each NameServer. If answers conflict and are equally good, the earlier NameServer wins.
    #[must_use]
    pub fn new(client: &'a Client, name_servers: &'a [String], timeout: Duration) -> Lookup<'a> {
        Lookup { client, name_servers, timeout }
    }

    /// Waits only briefly for the other NameServers once one has responded. Once it has a value, it does not wait for
    /// those that were late before. Use it while a client waits.
    pub async fn quick<T: Answer>(&self, query: &Command) -> Answers<T> {
        let late = self.client.late_servers().addresses();
        let answers = self.gather(query, Wait::GracePeriod, &late).await;
        for failure in answers.failures.iter().filter(|failure| matches!(failure.cause, Cause::Late)) {
            LateServers::add(self.client, &failure.address, query);
        }
        answers
    }

    /// Waits until every NameServer has responded or timed out. Use it if overlooking a broker would do lasting harm.
    pub async fn complete<T: Answer>(&self, query: &Command) -> Answers<T> {
        self.complete_except(query, &BTreeSet::new()).await
    }

    /// Like [`Lookup::complete`], but waits for the NameServers in `silent` only while no other has answered. A series
    /// of lookups passes those that have failed, so that each costs one timeout at most.
    pub async fn complete_except<T: Answer>(&self, query: &Command, silent: &BTreeSet<String>) -> Answers<T> {
        self.gather(query, Wait::WholeTimeout, silent).await
    }

    /// Makes a complete lookup of the registered replicas of a broker name. A restarted NameServer does not hold it.
    pub async fn replicas(&self, cluster_name: &str, broker_name: &str) -> Answers<ReplicaAddresses> {
        let mut query = Command { code: request::GET_BROKER_MEMBER_GROUP, ..Command::default() };
        BrokerMemberGroupRequest { cluster_name, broker_name }.encode(&mut query.ext);
        self.complete(&query).await
    }

    /// Makes a complete lookup of what is remembered about a broker name. A restarted NameServer does not hold it. Java
    /// and older NameServers keep no records, and contribute only the registered replicas.
    pub async fn broker_record(&self, broker_name: &str) -> Answers<BrokerRecord> {
        let mut query = Command { code: own::GET_BROKER_RECORD, ..Command::default() };
        BrokerNameRequest { broker_name }.encode(&mut query.ext);
        let mut records: Answers<BrokerRecord> = self.complete(&query).await;
        // With access control, an older NameServer denies a request that it does not know.
        let may_be_unknown = |failure: &mut Failure| {
            matches!(failure.code(), Some(response::REQUEST_CODE_NOT_SUPPORTED | response::NO_PERMISSION))
        };
        let older: Vec<String> =
            records.failures.extract_if(.., may_be_unknown).map(|failure| failure.address).collect();
        // NameServers find a group by its broker name alone.
        let registered = Lookup::new(self.client, &older, self.timeout).replicas("", broker_name).await;
        records.answered += registered.answered;
        records.failures.extend(registered.failures);
        let record = registered.value.map(|ReplicaAddresses(replicas)| BrokerRecord {
            replicas: Vec::from_iter(replicas),
            ..BrokerRecord::default()
        });
        records.value = BrokerRecord::merge(records.value.into_iter().chain(record).collect());
        records
    }

    async fn gather<T: Answer>(&self, query: &Command, wait: Wait, optional: &BTreeSet<String>) -> Answers<T> {
        let mut replies: Vec<Reply<T>> = self.name_servers.iter().map(|_| Reply::Failed(Cause::Late)).collect();
        let mut calls: FuturesUnordered<_> = (0..replies.len())
            .map(|index| async move { (index, self.ask::<T>(&self.name_servers[index], query).await) })
            .collect();
        let mut required_count = self.name_servers.iter().filter(|address| !optional.contains(*address)).count();
        let mut grace_period = None;
        let mut grace_timer = pin!(sleep_or_pending(None));
        // "Not found" may come from a NameServer that has just restarted, so even a late one gets its grace period.
        let is_enough = |reply: &Reply<T>| match reply {
            Reply::Value(_) => true,
            Reply::NotFound(_) => wait == Wait::WholeTimeout,
            Reply::Failed(_) => false,
        };
        while required_count > 0 || !replies.iter().any(is_enough) {
            let next = tokio::select! {
                biased;
                next = calls.next() => next,
                () = &mut grace_timer => None,
            };
            let Some((index, reply)) = next else { break };
            replies[index] = reply;
            required_count -= usize::from(!optional.contains(&self.name_servers[index]));
            let shortest = replies.iter().filter_map(Reply::grace_period).min();
            if wait == Wait::GracePeriod && shortest != grace_period {
                grace_period = shortest;
                grace_timer.set(sleep_or_pending(shortest));
            }
        }
        Answers::new(self.name_servers, replies)
    }

    async fn ask<T: Answer>(&self, address: &str, query: &Command) -> Reply<T> {
        match self.client.query(address, query.clone(), self.timeout).await {
            Ok(reply) => match reply.code {
                response::SUCCESS => T::decode(reply)
                    .map_or_else(|error| Reply::Failed(Cause::Malformed(error.to_string())), Reply::Value),
                response::TOPIC_NOT_EXIST | response::QUERY_NOT_FOUND => Reply::NotFound(Box::new(reply)),
                _ => Reply::Failed(Cause::Refused(Box::new(reply))),
            },
            Err(error) => Reply::Failed(Cause::Unreachable(error)),
        }
    }
}

impl<T> Reply<T> {
    fn grace_period(&self) -> Option<Duration> {
        match self {
            Reply::Value(_) => Some(GRACE_PERIOD),
            Reply::NotFound(_) | Reply::Failed(Cause::Refused(_) | Cause::Malformed(_)) => {
                Some(GRACE_PERIOD_WITHOUT_VALUE)
            }
            Reply::Failed(Cause::Unreachable(_) | Cause::Late) => None,
        }
    }
}

impl<T: Answer> Answers<T> {
    fn new(name_servers: &[String], replies: Vec<Reply<T>>) -> Answers<T> {
        let (mut values, mut failures, mut not_found) = (Vec::new(), Vec::new(), None);
        for (address, reply) in name_servers.iter().zip(replies) {
            match reply {
                Reply::Value(value) => values.push(value),
                Reply::NotFound(response) => not_found = Some(response),
                Reply::Failed(cause) => failures.push(Failure { address: address.clone(), cause }),
            }
        }
        Answers { value: T::merge(values), answered: name_servers.len() - failures.len(), failures, not_found }
    }

    /// Returns the response to pass on to a client if there is no value: "not found", or else a refusal.
    #[must_use]
    pub fn error_response(&self) -> Option<&Command> {
        self.not_found.as_deref().or_else(|| self.failures.iter().find_map(Failure::response))
    }
}

impl Failure {
    /// Returns the code of the NameServer's error response, if it has sent one.
    #[must_use]
    pub fn code(&self) -> Option<i32> {
        self.response().map(|response| response.code)
    }

    fn response(&self) -> Option<&Command> {
        match &self.cause {
            Cause::Refused(response) => Some(response),
            Cause::Unreachable(_) | Cause::Late | Cause::Malformed(_) => None,
        }
    }
}
