//! Whether a broker may take its place in the routes, next to the replicas that other containers have registered.

use mqcontainer_admin::placement::Replica;
use mqcontainer_config::Broker;

const NOT_CHECKED: &str =
    "no NameServer responds, so it may displace another replica in the routes and hide that one's messages";

/// What registering a broker would mean for the routes.
#[derive(Debug, PartialEq, Eq)]
#[must_use]
pub(in crate::container) enum RouteVerdict {
    Safe,
    /// The broker may register if the operator accepts this risk.
    Risky(String),
    /// The broker must not register, for this reason. A second master, for example, would take the routes from the
    /// first, whose latest messages it lacks.
    Refused(String),
}

/// Decides whether `new` may register. `elsewhere` is `None` if the replicas are unknown.
pub(super) fn check(new: &Broker, elsewhere: Option<&[Replica]>) -> RouteVerdict {
    let Some(others) = elsewhere else { return RouteVerdict::Risky(NOT_CHECKED.to_owned()) };
    let label = new.log_label();
    let mut risk = None;
    for Replica { broker: other, is_running, .. } in others {
        let address = &other.address;
        if other.cluster != new.identity.cluster {
            let cluster = &other.cluster;
            return RouteVerdict::Refused(format!(
                "{label} has a replica at {address} in the cluster {cluster}; correct brokerClusterName"
            ));
        }
        let conflict = if *address == new.client_endpoint() {
            format!("{label} would remove the replica at {address} from the routes; correct brokerIP1 or listenPort")
        } else if !new.uses_elections() && other.id == new.identity.id.0 {
            format!(
                "{label} is already registered at {address}; choose another brokerId, or check the keys of the HA mode"
            )
        } else {
            continue;
        };
        if *is_running {
            return RouteVerdict::Refused(conflict);
        }
        risk =
            Some(format!("it displaces the replica at {address}, which does not respond and may have other messages"));
    }
    risk.or_else(|| second_group(new, others)).map_or(RouteVerdict::Safe, RouteVerdict::Risky)
}

/// New DLedger members that are a majority of their list could elect a leader among themselves.
fn second_group(new: &Broker, others: &[Replica]) -> Option<String> {
    let group = new.dledger.as_ref()?;
    let running = others.iter().find(|other| !other.peers.is_empty())?;
    let unknown = group.voters().filter(|voter| !running.peers.contains(voter)).count();
    (unknown > group.voters().count() / 2).then(|| {
        "the new members could form a second group without the messages; reload the running members first".to_owned()
    })
}
