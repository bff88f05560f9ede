//! The steps that give brokers the definitions of a document, and the rules that hold back a step.

use std::collections::BTreeSet;

use mqcontainer_auth::Secret;
use mqcontainer_config::advice::Advice;

use super::diff::{Difference, diff};
use super::document::Document;
use super::model::{Definition, Key, Kind, Snapshot};
use super::risks::risks;
use crate::topic_kind::{RESERVED_NAME, is_built_in};
use crate::users::broker_label;
use crate::{Broker, Change, KeyMove};

#[derive(Clone, Copy, Debug, Default)]
pub struct PlanOptions<'a> {
    /// The names of the brokers to change. An empty list selects all.
    pub brokers: &'a [String],
    /// Whether to delete what the document lacks.
    pub prunes: bool,
    /// The user who signs the requests.
    pub caller: Option<&'a str>,
}

impl PlanOptions<'_> {
    pub fn selects(&self, broker: &Broker) -> bool {
        self.brokers.is_empty() || self.brokers.contains(&broker.name)
    }
}

/// One change on one broker.
#[derive(Clone, Debug)]
pub struct Step {
    pub broker: Broker,
    pub difference: Difference,
    /// The harm that the step can do. Such a step needs confirmation.
    pub risk: Option<String>,
    /// The reason why the step will not be made.
    pub obstacle: Option<String>,
    /// Whether the broker is known to have the change.
    pub is_applied: bool,
}

impl Step {
    pub fn broker_label(&self) -> String {
        broker_label(&self.broker)
    }
}

#[derive(Debug, Default)]
pub struct Plan {
    /// The steps, sorted by key and broker.
    pub steps: Vec<Step>,
    /// The definitions that the document lacks and that stay, because the plan does not prune.
    pub unlisted: BTreeSet<Key>,
    /// Whether the document has a password that could not be compared, because a broker does not reveal its own.
    pub has_unchecked_passwords: bool,
    /// The ordered topics whose keys the steps move. `assess_plan` finds them.
    pub key_moves: Vec<KeyMove>,
}

impl Plan {
    /// `cluster` includes the brokers that the options do not select, because they affect the rules.
    pub fn new(cluster: &[Snapshot], document: &Document, options: PlanOptions<'_>) -> Plan {
        let mut plan = Plan::default();
        for snapshot in cluster.iter().filter(|snapshot| options.selects(&snapshot.broker)) {
            let desired = document.for_broker(&snapshot.broker);
            plan.has_unchecked_passwords |= desired.iter().any(|(key, user)| {
                user.password().is_some() && snapshot.definitions.get(key).is_some_and(|old| old.password().is_none())
            });
            let mut rules = Rules { cluster, snapshot, document, options, uncreated_users: BTreeSet::new() };
            for difference in diff(&snapshot.definitions, &desired) {
                if difference.change() != Change::Deleted {
                    plan.steps.push(rules.step(difference));
                } else if !document.kinds.contains(&difference.key.kind) {
                    continue;
                } else if !options.prunes {
                    plan.unlisted.insert(difference.key);
                } else if !rules.goes_with_its_owner(&difference.key) {
                    plan.steps.push(rules.step(difference));
                }
            }
        }
        plan.steps.sort_by(|one, other| one.difference.key.cmp(&other.difference.key));
        plan
    }
}

/// The rules for the steps on the broker of `snapshot`.
struct Rules<'a> {
    cluster: &'a [Snapshot],
    snapshot: &'a Snapshot,
    document: &'a Document,
    options: PlanOptions<'a>,
    /// The users that the broker lacks and will not get.
    uncreated_users: BTreeSet<String>,
}

impl Rules<'_> {
    fn step(&mut self, mut difference: Difference) -> Step {
        let is_new_user = difference.key.kind == Kind::User && difference.current.is_none();
        if let Some(Definition::User(user)) = &mut difference.desired
            && is_new_user
            && user.password.is_none()
        {
            user.password = self.password_on_other_brokers(&difference.key);
        }
        let obstacle = self.obstacle(&difference);
        if is_new_user && obstacle.is_some() {
            self.uncreated_users.insert(difference.key.name.clone());
        }
        let risks = risks(&difference, self.snapshot);
        let risk = (obstacle.is_none() && !risks.is_empty()).then(|| risks.join(", and "));
        Step { broker: self.snapshot.broker.clone(), difference, risk, obstacle, is_applied: false }
    }

    /// Returns a user's password if all brokers that have the user reveal the same one.
    fn password_on_other_brokers(&self, user: &Key) -> Option<Secret> {
        let mut passwords =
            self.cluster.iter().filter_map(|other| other.definitions.get(user)).map(Definition::password);
        let first = passwords.next()??;
        passwords.all(|other| other == Some(first)).then(|| first.clone())
    }

    /// Returns whether a surplus definition needs no step, because it belongs to a topic, group or user that is pruned.
    /// If that deletion is held back or fails, the owner keeps all its settings.
    fn goes_with_its_owner(&self, key: &Key) -> bool {
        let is_pruned = |kind, name: &str| {
            let owner = Key::named(kind, name);
            self.snapshot.definitions.contains_key(&owner)
                && self.document.kinds.contains(&kind)
                && !self.is_in_document(kind, name)
        };
        match key.kind {
            Kind::Topic | Kind::Group | Kind::User => false,
            Kind::RequestMode | Kind::ForbiddenTopic => {
                is_pruned(Kind::Group, &key.name)
                    || key.resource.as_ref().is_some_and(|topic| is_pruned(Kind::Topic, topic))
            }
            Kind::Policy => is_pruned(Kind::User, &key.name),
        }
    }

    fn is_in_document(&self, kind: Kind, name: &str) -> bool {
        self.document.contains(&Key::named(kind, name))
    }

    fn obstacle(&self, Difference { key, current, desired }: &Difference) -> Option<String> {
        let user = self.snapshot.definitions.get(&Key::named(Kind::User, &key.name));
        let is_super = matches!(user, Some(Definition::User(user)) if user.is_super);
        let is_caller = user.is_some() && self.options.caller == Some(key.name.as_str());
        let reason = match (key.kind, desired) {
            (Kind::User | Kind::Policy, _) if !self.snapshot.kinds.contains(&key.kind) => {
                "the broker is not configured to keep users"
            }
            (Kind::Topic, Some(_))
                if current.is_none() && self.cluster.iter().any(|other| is_built_in(&key.name, &other.broker)) =>
            {
                RESERVED_NAME
            }
            // The NameServers remove a route only as a whole, so producers would keep sending to this broker.
            (Kind::Topic, None) if self.document.contains(key) => {
                "a topic can be deleted only from all brokers; set writable = false for this one"
            }
            (Kind::Group, None) if self.document.contains(key) => "a group can be deleted only from all brokers",
            (Kind::RequestMode, None) => "brokers cannot delete a request mode; add it to the file",
            (Kind::User, _) if is_caller => {
                &format!("you are connected as this user; to change it, see {}", Advice::user_help())
            }
            (Kind::Policy, _) if is_caller && !is_super => {
                &format!("you are connected as this user; to change its policies, see {}", Advice::acl_help())
            }
            // Brokers and Proxies sign their own requests as super users.
            (Kind::User, None) if is_super => {
                &format!("a super user is never pruned; use {}", Advice::delete_user(&key.name))
            }
            (Kind::User, Some(user)) if current.is_none() && user.password().is_none() => {
                let create = Advice::create_user(&key.name);
                return Some(format!(
                    "its password is unknown; connect as a super user, add a password, or use {create}"
                ));
            }
            (Kind::Policy, _) if self.uncreated_users.contains(&key.name) => "its user is not created",
            (Kind::Policy, Some(_)) if user.is_none() && !self.is_in_document(Kind::User, &key.name) => {
                "its user does not exist; add it to the file"
            }
            _ => return None,
        };
        Some(reason.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::super::document::tests::snapshot;
    use super::*;

    const PRUNE: PlanOptions<'_> = PlanOptions { brokers: &[], prunes: true, caller: None };

    /// Asserts one line per step, of which `expected` has the beginnings.
    #[track_caller]
    fn check(cluster: &[Snapshot], text: &str, options: PlanOptions<'_>, expected: &[&str]) -> Plan {
        let plan = Plan::new(cluster, &Document::parse(text).unwrap(), options);
        let describe = |step: &Step| {
            let remark = step.obstacle.as_ref().map(|reason| format!("no: {reason}")).or(step.risk.clone());
            let Step { difference, .. } = step;
            format!(
                "{:?} {} {}: {}",
                difference.change(),
                difference.key,
                step.broker_label(),
                remark.as_deref().unwrap_or("ok")
            )
        };
        let lines: Vec<String> = plan.steps.iter().map(describe).collect();
        let all_match = lines.iter().zip(expected).all(|(line, start)| line.starts_with(start));
        assert!(lines.len() == expected.len() && all_match, "{lines:#?}");
        plan
    }

    #[test]
    fn only_pruning_deletes_and_only_the_kinds_of_the_document() {
        let text = "topic = [{ name = 't' }]\ngroup = [{ name = 'g' }]\nuser = [{ name = 'u' }]\n\
                    request_mode = [{ group = 'g', topic = 't', mode = 'pop' }]";
        let cluster = [snapshot("a", text), snapshot("a/1", text)];
        assert_eq!(check(&cluster, "topic = []", PlanOptions::default(), &[]).unlisted.len(), 1);
        check(&cluster, "", PRUNE, &[]);
        check(&cluster, "kinds = ['topic', 'request_mode']", PRUNE, &["Deleted topic t a: deletes its messages"]);
        check(&cluster, "kinds = ['request_mode']", PRUNE, &["Deleted request mode of g for t a: no:"]);
        check(&cluster, "kinds = ['user']", PRUNE, &["Deleted user u a: locks", "Deleted user u a/1: locks"]);
    }

    #[test]
    fn a_topic_is_not_pruned_from_only_some_brokers() {
        let cluster = ["a", "b"].map(|name| snapshot(name, "topic = [{ name = 't' }]"));
        check(&cluster, "topic = [{ name = 't', brokers = ['a'] }]", PRUNE, &["Deleted topic t b: no:"]);
    }

    #[test]
    fn a_topic_named_like_a_broker_or_its_cluster_is_created_nowhere() {
        let cluster = ["a", "b"].map(|name| snapshot(name, ""));
        for name in ["a", "c"] {
            let expected = ["a", "b"].map(|broker| format!("Created topic {name} {broker}: no: the name is reserved"));
            let text = format!("topic = [{{ name = '{name}' }}]");
            check(&cluster, &text, PlanOptions::default(), &expected.each_ref().map(String::as_str));
        }
    }

    #[test]
    fn the_caller_and_super_users_keep_their_access() {
        let cluster = [snapshot("a", "user = [{ name = 'inner', super = true }, { name = 'me' }]")];
        let as_me = PlanOptions { caller: Some("me"), ..PRUNE };
        check(&cluster, "user = []", as_me, &["Deleted user inner a: no: a super", "Deleted user me a: no: you are"]);
        let text = "user = [{ name = 'inner', super = true }, { name = 'me', enabled = false }]\n\
                    policy = [{ user = 'me', resource = '*', entries = [{ actions = ['All'], deny = true }] }]";
        check(&cluster, text, as_me, &["Updated user me a: no:", "Created policy of me for * a: no:"]);
    }

    #[test]
    fn enabling_a_user_is_a_risk_and_a_policy_needs_its_user() {
        let cluster = [snapshot("a", "user = [{ name = 'u', enabled = false }]")];
        let text =
            "user = [{ name = 'u' }]\npolicy = [{ user = 'ghost', resource = '*', entries = [{ actions = ['Get'] }] }]";
        let expected =
            ["Updated user u a: lets a disabled user", "Created policy of ghost for * a: no: its user does not"];
        check(&cluster, text, PlanOptions::default(), &expected);
    }

    #[test]
    fn a_new_user_gets_the_password_on_which_the_other_brokers_agree() {
        let with_password =
            |name, password| snapshot(name, &format!("user = [{{ name = 'u', password = '{password}' }}]"));
        let text =
            "user = [{ name = 'u' }]\npolicy = [{ user = 'u', resource = '*', entries = [{ actions = ['Get'] }] }]";
        let only_c = PlanOptions { brokers: &["c".to_owned()], ..PlanOptions::default() };
        let cluster = [with_password("a", "one"), with_password("b", "one"), snapshot("c", "")];
        let plan = check(&cluster, text, only_c, &["Created user u c: ok", "Created policy of u for * c: ok"]);
        assert_eq!(plan.steps[0].difference.desired.as_ref().unwrap().password(), Some(&"one".into()));
        let cluster = [with_password("a", "one"), with_password("b", "two"), snapshot("c", "")];
        check(&cluster, text, only_c, &["Created user u c: no:", "Created policy of u for * c: no:"]);
    }

    #[test]
    fn changes_of_queues_that_hide_messages_are_risks() {
        let cluster = [snapshot("a", "topic = [{ name = 't' }, { name = 'f', type = 'fifo' }]")];
        for (topic, expected) in [
            ("name = 't', queues = 16", "Updated topic t a: ok"),
            ("name = 't', write_queues = 4", "Updated topic t a: ok"),
            ("name = 't', queues = 4", "Updated topic t a: hides"),
            ("name = 't', write_queues = 9", "Updated topic t a: lets producers"),
            ("name = 'f', type = 'fifo', queues = 16", "Updated topic f a: ok"),
            ("name = 'new', type = 'fifo'", "Created topic new a: ok"),
        ] {
            check(&cluster, &format!("topic = [{{ {topic} }}]"), PlanOptions::default(), &[expected]);
        }
    }
}
