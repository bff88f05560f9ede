//! The decision whether this host is cut off, and everything else that follows from its probes.

use std::collections::BTreeSet;

use mqcontainer_protocol::body::reachability::ReachabilityReport;
use mqcontainer_protocol::host_port::HostPort;

/// Whether a host can serve clients at all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Standing {
    /// It reaches a working master or another host. Some brokers may still be unavailable.
    #[default]
    Serving,
    /// Like `CutOff`, but it has reached no other host since its start, as on the first host of a new cluster. That is
    /// not logged. It is reported, because the host may also have restarted while it was cut off.
    Waiting,
    /// It has lost all other hosts, and has no working master.
    CutOff,
}

/// What the decision depends on.
#[derive(Clone, Copy)]
pub(super) struct Evidence {
    pub(super) other_hosts: usize,
    /// How many of those have not responded for `UNREACHABLE_ROUNDS`.
    pub(super) unreachable_hosts: usize,
    pub(super) has_reached_other_host: bool,
    /// Whether this process has a working master, or knows of another master that is not proved unreachable.
    pub(super) has_master: bool,
}

/// A lack of masters alone never suffices, because it would take all hosts out of rotation at once.
pub(super) fn standing(evidence: Evidence) -> Standing {
    let is_isolated = evidence.other_hosts > 0 && evidence.unreachable_hosts == evidence.other_hosts;
    if !is_isolated || evidence.has_master {
        Standing::Serving
    } else if evidence.has_reached_other_host {
        Standing::CutOff
    } else {
        Standing::Waiting
    }
}

/// The result of the probes so far. A server is *silent* if they time out, rather than fail at once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Verdict {
    pub(crate) standing: Standing,
    /// Whether the first probes have yet to show that the host can serve. Only the load balancer waits for them.
    pub(crate) is_undecided: bool,
    /// Whether all its replicas wait for an operator and no broker has a master. The hosts of a site that has been
    /// replaced are in this state, although they reach each other.
    pub(crate) has_nothing_to_serve: bool,
    pub(crate) report: ReachabilityReport,
    /// Whether the NameServer sends stock clients to another one.
    pub(super) turns_route_clients_away: bool,
    /// Whether it also refuses all connections from other machines.
    pub(super) closes_name_server: bool,
    /// The addresses of the brokers that are silent along with their host.
    pub(super) silent_brokers: BTreeSet<String>,
    /// The addresses of the other silent brokers, which may only be overloaded.
    pub(super) slow_brokers: BTreeSet<String>,
    /// The IP addresses or DNS names of the hosts on which all probed servers are silent.
    pub(super) silent_hosts: BTreeSet<String>,
    /// The broker names that have a master, or `None` if no NameServer responds.
    pub(super) names_with_master: Option<BTreeSet<String>>,
}

impl Verdict {
    /// Returns whether a request to this `host:port` would only time out.
    pub(crate) fn is_silent(&self, address: &str) -> bool {
        self.silent_brokers.contains(address)
            || self.slow_brokers.contains(address)
            || self.silent_hosts.contains(HostPort::split(address).host_text)
    }

    /// Returns whether the NameServers that respond list no master of this broker name.
    pub(crate) fn lacks_master(&self, broker_name: &str) -> bool {
        self.names_with_master.as_ref().is_some_and(|names| !names.contains(broker_name))
    }
}
