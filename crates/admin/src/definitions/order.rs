//! The order of the changes on one broker. Restrictions come before grants across all kinds of definitions, so that a
//! failure midway does not leave a grant without the restriction that was meant to go with it.

use std::collections::BTreeSet;

use super::diff::Difference;
use super::model::{Definition, Key, Kind};
use super::risks::widens_policy;

/// The stages of a plan, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    /// Changes that only take access away.
    Restrict,
    /// New users get their policies before a topic's route leads their clients to this broker.
    Grant,
    /// Topics and groups are created, or changed without an effect on access.
    Define,
    /// Topics and groups are opened.
    Open,
    /// Users are enabled or become super users.
    EnableUser,
    /// A change of the caller may take away the rights that the other stages need.
    Caller,
}

/// What the place of a change depends on.
pub(super) struct Order<'a> {
    caller: Option<&'a str>,
    created: BTreeSet<Key>,
}

impl<'a> Order<'a> {
    pub(super) fn new<'d>(changes: impl Iterator<Item = &'d Difference>, caller: Option<&'a str>) -> Order<'a> {
        Order { caller, created: changes.filter(|it| it.current.is_none()).map(|it| it.key.clone()).collect() }
    }

    /// Returns the sort key of a change. Within a stage, denials are added first and removed last.
    pub(super) fn rank(&self, change: &Difference) -> (Stage, Kind, bool, bool) {
        let denies = |side: &Option<_>| matches!(side, Some(Definition::Policy(policy)) if policy.denies());
        (self.stage(change), change.key.kind, !denies(&change.desired), denies(&change.current))
    }

    pub(super) fn stage(&self, Difference { key, current, desired }: &Difference) -> Stage {
        let is_new = |kind, name: &str| self.created.contains(&Key::named(kind, name));
        let restricts_unless = |grants: bool| if grants { Stage::Grant } else { Stage::Restrict };
        match (current, desired) {
            _ if key.kind.is_access_control() && is_new(Kind::User, &key.name) => Stage::Grant,
            _ if key.kind.is_access_control() && self.caller == Some(key.name.as_str()) => Stage::Caller,
            (Some(Definition::User(old)), Some(Definition::User(new)))
                if new.enabled && (!old.enabled || new.is_super && !old.is_super) =>
            {
                Stage::EnableUser
            }
            (Some(Definition::User(_)), _) => Stage::Restrict,
            (Some(Definition::Policy(old)), Some(Definition::Policy(new))) => restricts_unless(widens_policy(old, new)),
            (_, Some(Definition::Policy(new))) => restricts_unless(new.entries.iter().any(|entry| !entry.deny)),
            (Some(Definition::Policy(old)), None) => restricts_unless(old.denies()),
            (Some(Definition::ForbiddenTopic(_)), None) => Stage::Open,
            // A broker forbids only an existing topic to an existing group.
            (_, Some(Definition::ForbiddenTopic(entry)))
                if !is_new(Kind::Group, &entry.group) && !is_new(Kind::Topic, &entry.topic) =>
            {
                Stage::Restrict
            }
            (Some(old), Some(new)) if permits_more(new, old) => Stage::Open,
            (Some(old), Some(new)) if permits_more(old, new) => Stage::Restrict,
            _ => Stage::Define,
        }
    }
}

/// Returns whether a topic or group permits something that `other` does not.
fn permits_more(one: &Definition, other: &Definition) -> bool {
    let permissions = |definition: &Definition| match definition {
        Definition::Topic(topic) => [topic.readable, topic.writable, topic.inheritable],
        Definition::Group(group) => [group.consume_enabled, group.broadcast_enabled, !group.paused],
        _ => [false; 3],
    };
    permissions(one).into_iter().zip(permissions(other)).any(|(one, other)| one && !other)
}

/// Returns whether a change enables a disabled user.
pub(super) fn enables_user(change: &Difference) -> bool {
    match (&change.current, &change.desired) {
        (Some(Definition::User(old)), Some(Definition::User(new))) => new.enabled && !old.enabled,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::super::diff::diff;
    use super::super::document::tests::snapshot;
    use super::*;

    const ALLOW: &str = "{ user = 'u', resource = 'Topic:*', entries = [{ actions = ['Sub'] }] }";
    const DENY: &str = "{ user = 'u', resource = 'Topic:t', entries = [{ actions = ['Sub'], deny = true }] }";

    fn ordered(before: &str, after: &str) -> Vec<String> {
        let mut changes = diff(&snapshot("a", before).definitions, &snapshot("a", after).definitions);
        let order = Order::new(changes.iter(), Some("admin"));
        changes.sort_by_key(|change| order.rank(change));
        changes.iter().map(|change| change.key.to_string()).collect()
    }

    #[test]
    fn a_denial_precedes_everything_that_it_limits() {
        let before = "user = [{ name = 'u', enabled = false }]\ntopic = [{ name = 't', readable = false }]";
        let after = format!("user = [{{ name = 'u' }}]\ntopic = [{{ name = 't' }}]\npolicy = [{ALLOW}, {DENY}]");
        assert_eq!(
            ordered(before, &after),
            ["policy of u for Topic:t", "policy of u for Topic:*", "topic t", "user u"]
        );
    }

    #[test]
    fn a_user_is_disabled_first_unless_it_is_the_caller() {
        let users = "user = [{ name = 'admin', enabled = false }, { name = 'u', enabled = false }]";
        let changes = ordered(&users.replace("false", "true"), &format!("{users}\npolicy = [{ALLOW}]"));
        assert_eq!(changes, ["user u", "policy of u for Topic:*", "user admin"]);
    }

    #[test]
    fn a_topic_is_forbidden_after_it_exists_and_before_its_group_is_enabled() {
        let after =
            "group = [{ name = 'g' }]\ntopic = [{ name = 't' }]\nforbidden_topic = [{ group = 'g', topic = 't' }]";
        let changes = ordered("group = [{ name = 'g', consume_enabled = false }]", after);
        assert_eq!(changes, ["topic t", "forbidden topic t of g", "group g"]);
    }

    #[test]
    fn a_new_user_has_its_policies_before_a_new_topic_appears() {
        let after = format!("user = [{{ name = 'u' }}]\ntopic = [{{ name = 't' }}]\npolicy = [{ALLOW}, {DENY}]");
        let changes = ordered("user = [{ name = 'old' }]", &after);
        assert_eq!(changes, ["user old", "user u", "policy of u for Topic:t", "policy of u for Topic:*", "topic t"]);
    }
}
