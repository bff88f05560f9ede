//! Whether the main site still serves. Its replicas are asked directly, because its NameServers may be lost.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{join, join_all};
use mqcontainer_admin::{AdminClient, Broker, Error as AdminError};
use mqcontainer_env::Stream;
use mqcontainer_protocol::body::condition::{Condition, Participation};
use mqcontainer_protocol::body::hosts::ListedHost;
use mqcontainer_protocol::headers::operations::runtime_key;
use mqcontainer_remoting::CallError;

/// How long a host may take to accept a TCP connection.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(3);

/// What a replica on another host has answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// It accepts no connection, or keeps its store closed.
    Silent,
    /// It runs, and is not the master.
    Follower,
    Master,
    /// It runs, but has not told its role.
    Unknown,
    /// Its port accepts TCP connections, but the handshake fails or times out.
    NoHandshake,
}

/// A replica on another host.
pub(super) struct Replica<'a> {
    pub host: &'a ListedHost,
    pub name: &'a str,
    pub answer: Answer,
}

/// Returns the answers, and for each host that could not be asked, the reason.
pub(super) async fn ask<'a>(
    admin: &AdminClient,
    hosts: impl Iterator<Item = &'a ListedHost>,
) -> (Vec<Replica<'a>>, BTreeMap<&'a str, String>) {
    let replicas = hosts.flat_map(|host| host.replicas.iter().map(move |(name, address)| (host, name, address)));
    let queries = replicas
        .map(async |(host, name, address)| (host, name, join(role(admin, address), is_listening(address)).await));
    let (mut replicas, mut failures) = (Vec::new(), BTreeMap::new());
    for (host, name, (result, is_listening)) in join_all(queries).await {
        let answer = result.unwrap_or_else(|error| {
            failures.entry(host.name.as_str()).or_insert_with(|| error.to_string());
            answer_after(&error, is_listening)
        });
        replicas.push(Replica { host, name, answer });
    }
    (replicas, failures)
}

/// A replica that has accepted the connection runs, even if it is too slow to respond or closes the connection.
fn answer_after(error: &AdminError, is_listening: bool) -> Answer {
    match error {
        AdminError::Unreachable { source: CallError::Connect { .. }, .. } if is_listening => Answer::NoHandshake,
        AdminError::Unreachable { source: CallError::Connect { .. }, .. } => Answer::Silent,
        _ => Answer::Unknown,
    }
}

/// The client reports a failed TLS handshake like a refused connection, so this check uses plain TCP.
async fn is_listening(address: &str) -> bool {
    matches!(tokio::time::timeout(ACCEPT_TIMEOUT, Stream::connect(address)).await, Ok(Ok(_)))
}

async fn role(admin: &AdminClient, address: &str) -> Result<Answer, AdminError> {
    let runtime = admin.runtime_info(&Broker::from_address(address)).await?;
    let json: Option<String> = runtime.get(runtime_key::CONDITION);
    Ok(match json.and_then(|json| serde_json::from_str::<Condition>(&json).ok()) {
        Some(condition) if condition.participation == Participation::Master => Answer::Master,
        Some(_) => Answer::Follower,
        // Only a replica that stays out because of its generation reports a wait and no condition.
        None if runtime.get::<String>(runtime_key::WAITS_FOR).is_some() => Answer::Silent,
        None => Answer::Unknown,
    })
}

/// Returns why the standby must not be promoted. A running majority counts, because it may be electing a master.
pub(super) fn obstacle(replicas: &[Replica<'_>]) -> Option<String> {
    replicas.iter().find_map(|Replica { host, name, answer }| {
        let voters = || replicas.iter().filter(|it| it.name == *name && !it.host.is_standby);
        let running = voters().filter(|it| it.answer != Answer::Silent).count();
        match answer {
            Answer::Master => Some(format!("host {} is the master of {name}", host.name)),
            Answer::Unknown => Some(format!("{name} runs on host {}, and does not report its role", host.name)),
            Answer::NoHandshake => Some(format!(
                "the port of {name} is open on host {}, but the TLS handshake fails (to learn its role, correct the \
                 certificates or this command's TLS settings)",
                host.name
            )),
            Answer::Follower
                if 2 * running > voters().count() && replicas.iter().all(|it| it.answer != Answer::Master) =>
            {
                Some(format!("a majority of the replicas of {name} is running, and can elect a master"))
            }
            Answer::Follower | Answer::Silent => None,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::Answer::{Follower, Master, NoHandshake, Silent, Unknown};
    use super::*;

    #[test]
    fn only_a_site_that_cannot_have_a_master_may_be_replaced() {
        let host = |name: &str| ListedHost { name: name.to_owned(), is_standby: name == "t", ..ListedHost::default() };
        let hosts = ["a", "b", "c", "t"].map(host);
        for (answers, expected) in [
            ([Silent, Silent, Silent, Silent], None),
            ([Follower, Silent, Silent, Follower], None),
            ([Follower, Follower, Master, Silent], Some("host c is the master")),
            ([Silent, Silent, Silent, Master], Some("host t is the master")),
            ([Follower, Silent, Follower, Silent], Some("a majority")),
            ([Silent, Unknown, Silent, Silent], Some("x runs on host b")),
            ([Silent, NoHandshake, Silent, Silent], Some("the port of x is open on host b")),
        ] {
            let replicas =
                Vec::from_iter(hosts.iter().zip(answers).map(|(host, answer)| Replica { host, name: "x", answer }));
            let found = obstacle(&replicas);
            assert_eq!(found.is_some(), expected.is_some(), "{answers:?}");
            assert!(found.unwrap_or_default().starts_with(expected.unwrap_or_default()), "{answers:?}");
        }
    }

    #[test]
    fn a_replica_that_accepts_a_connection_is_not_taken_for_stopped() {
        let after = |source| answer_after(&AdminError::Unreachable { server: "x".to_owned(), source }, false);
        let (remote, timeout) = (([127, 0, 0, 1], 1).into(), Duration::from_secs(3));
        assert_eq!(after(CallError::Timeout { remote, timeout }), Unknown);
        assert_eq!(after(CallError::Closed(mqcontainer_remoting::CloseReason::Asked)), Unknown);
        assert_eq!(after(CallError::Connect { address: "x".to_owned(), reason: "refused".to_owned() }), Silent);
    }

    #[tokio::test]
    async fn a_failed_handshake_is_told_from_a_closed_port() {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = socket.local_addr().unwrap().to_string();
        let source = CallError::Connect { address: address.clone(), reason: "failed".to_owned() };
        let error = AdminError::Unreachable { server: "x".to_owned(), source };
        assert_eq!(answer_after(&error, is_listening(&address).await), Silent);
        let _listener = socket.listen(1).unwrap();
        assert_eq!(answer_after(&error, is_listening(&address).await), NoHandshake);
    }
}
