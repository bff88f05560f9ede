//! The entries of a user's policies, and the choice of the entry that decides a request.

use std::fmt;
use std::net::IpAddr;

use mqcontainer_protocol::body::access::PolicyEntryInfo;

use super::resource::named_enum;
use super::{Action, Actions, AddressList, Resource, ResourcePattern};

named_enum! {
    /// A user has up to two policies. They are consulted in this order.
    PolicyType, "the policy type", "Custom or Default" {
        /// The policy that `mqadmin` edits.
        Custom,
        /// Applies only if no Custom entry matches.
        Default,
    }
}

named_enum! {
    /// What a matching entry decides (Java: `Decision`).
    Effect, "the decision", "Allow or Deny" {
        /// The request is allowed.
        Allow,
        /// The request is refused. Among equally specific entries, `Deny` wins over `Allow`.
        Deny,
    }
}

/// One rule of a policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyEntry {
    /// The policy that contains the entry.
    pub policy: PolicyType,
    /// The resources to which it applies.
    pub resource: ResourcePattern,
    /// The actions to which it applies.
    pub actions: Vec<Action>,
    /// The client addresses to which it applies. An empty list means all.
    pub sources: AddressList,
    /// What it decides.
    pub effect: Effect,
}

impl PolicyEntry {
    fn matches(&self, resource: &Resource<'_>, actions: Actions, source: IpAddr) -> bool {
        // A resource without a name stands for all resources of its type, such as all topics. A Deny entry for any one
        // of them then refuses the request. The List action is exempt, because it only returns names.
        let denies_any_of_type = || {
            resource.name.is_none()
                && self.effect == Effect::Deny
                && !actions.contains(Action::List)
                && self.resource.applies_to(resource.kind)
        };
        (self.resource.matches(resource) || denies_any_of_type()) && self.covers(actions, source)
    }

    /// Returns whether the entry applies to any of the actions and to the client's address.
    pub(super) fn covers(&self, actions: Actions, source: IpAddr) -> bool {
        self.actions.iter().any(|action| *action == Action::All || actions.contains(*action))
            && (self.sources.is_empty() || self.sources.contains(source))
    }

    /// Returns a key that is greatest for the entry that decides among those that match.
    pub(super) fn precedence(&self) -> impl Ord + use<> {
        (self.policy == PolicyType::Custom, self.resource.specificity(), self.effect)
    }

    pub(super) fn to_info(&self) -> PolicyEntryInfo {
        PolicyEntryInfo {
            actions: self.actions.iter().map(Action::to_string).collect(),
            decision: self.effect.to_string(),
            resource: self.resource.to_string(),
            source_ips: self.sources.to_strings(),
        }
    }
}

/// Writes `Custom: Allow Pub,Sub on Topic:orders* from 10.0.0.0/8`.
impl fmt::Display for PolicyEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let actions: Vec<_> = self.actions.iter().map(|action| action.name()).collect();
        write!(f, "{}: {} {} on {}", self.policy, self.effect, actions.join(","), self.resource)?;
        if !self.sources.is_empty() {
            write!(f, " from {}", self.sources)?;
        }
        Ok(())
    }
}

/// Returns the matching entry that decides: Custom before Default, then the most specific, then Deny before Allow.
pub(super) fn deciding_entry<'e>(
    entries: &'e [PolicyEntry],
    resource: &Resource<'_>,
    actions: Actions,
    source: IpAddr,
) -> Option<&'e PolicyEntry> {
    // If `actions` was built with `Actions::evaluated_separately`, each action is decided on its own, and the request
    // is allowed if any action is. `Allow` sorts before `Deny`, so the minimum is an Allow entry if there is one.
    if actions.is_evaluated_separately() {
        let entry_per_action =
            actions.iter().filter_map(|action| deciding_entry(entries, resource, action.into(), source));
        return entry_per_action.min_by_key(|entry| entry.effect);
    }
    entries.iter().filter(|entry| entry.matches(resource, actions, source)).max_by_key(|entry| entry.precedence())
}
