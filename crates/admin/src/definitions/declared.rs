//! The plans for the definitions in a cluster file. Such a file lists only some of the cluster's definitions, so the lack
//! of one is no reason to delete it.

use mqcontainer_protocol::topic_name;

use super::document::Document;
use super::model::{Definition, Key, Kind, Snapshot};
use super::plan::{Plan, PlanOptions};

impl Plan {
    /// Plans the creation or update of each definition. The file's users also lose the policies that it does not list.
    pub fn of_cluster_file(cluster: &[Snapshot], document: &Document, caller: Option<&str>) -> Plan {
        let mut plan = Plan::new(cluster, document, PlanOptions { brokers: &[], prunes: true, caller });
        let is_policy_of_listed_user =
            |key: &Key| key.kind == Kind::Policy && document.contains(&Key::named(Kind::User, &key.name));
        plan.steps.retain(|step| step.difference.desired.is_some() || is_policy_of_listed_user(&step.difference.key));
        plan
    }

    /// Plans the deletion of the users that leave with a broker: the file does not list them, and they have rights on no
    /// ordinary topics but those for whose name or prefix `is_retired` holds. A user stays if one of its topics is on a
    /// broker that is not among the `removed` ones, as a topic from before the prefixes may be.
    ///
    /// The plan's `unlisted` has the users that stay without being in the file, and keep a right on a retired topic.
    pub fn of_departing_users(
        cluster: &[Snapshot],
        document: &Document,
        caller: Option<&str>,
        removed: &[&str],
        is_retired: impl Fn(&str) -> bool,
    ) -> Plan {
        let kept = cluster.iter().filter(|snapshot| !removed.contains(&snapshot.broker.name.as_str()));
        let kept_topics =
            Vec::from_iter(kept.flat_map(|snapshot| snapshot.definitions.keys()).filter(|key| key.kind == Kind::Topic));
        let mut no_users = Document::default();
        no_users.kinds.insert(Kind::User);
        let mut plan = Plan::new(cluster, &no_users, PlanOptions { brokers: &[], prunes: true, caller });
        let is_gone = |topic: &str| is_retired(topic) && !kept_topics.iter().any(|key| key.name.starts_with(topic));
        plan.steps.retain(|step| {
            let user = &step.difference.key;
            if document.contains(user) || !topics_of_user(cluster, &user.name).any(&is_retired) {
                return false;
            }
            let departs = step.obstacle.is_none() && topics_of_user(cluster, &user.name).all(is_gone);
            plan.unlisted.extend((!departs).then(|| user.clone()));
            departs
        });
        plan
    }
}

/// Returns the names and prefixes of the ordinary topics in a user's policies on any broker. An empty one matches all.
fn topics_of_user<'a>(cluster: &'a [Snapshot], user: &'a str) -> impl Iterator<Item = &'a str> {
    let definitions = cluster.iter().flat_map(|snapshot| snapshot.definitions.values());
    let topics = definitions.filter_map(move |definition| match definition {
        Definition::Policy(policy) if policy.user == user && policy.resource == "*" => Some(""),
        Definition::Policy(policy) if policy.user == user => policy.resource.strip_prefix("Topic:"),
        _ => None,
    });
    let is_ordinary = |name: &&str| !topic_name::is_system(name) && !topic_name::is_dlq(name);
    topics.map(|name| name.trim_end_matches('*')).filter(is_ordinary)
}

#[cfg(test)]
mod tests {
    use super::super::document::tests::snapshot;
    use super::*;

    fn user(name: &str, resources: &[&str]) -> String {
        let policy = |resource: &&str| {
            format!("[[policy]]\nuser = '{name}'\nresource = '{resource}'\nentries = [{{ actions = ['Get'] }}]\n")
        };
        format!("[[user]]\nname = '{name}'\n{}", String::from_iter(resources.iter().map(policy)))
    }

    fn steps(plan: &Plan) -> Vec<String> {
        plan.steps.iter().map(|step| format!("{:?} {}", step.difference.change(), step.difference.key)).collect()
    }

    #[test]
    fn only_surplus_policies_of_listed_users_are_deleted() {
        let present = user("listed", &["Topic:a"]) + &user("other", &["Topic:a"]) + "[[topic]]\nname = 'old'";
        let file = format!("[hosts]\n{}[[topic]]\nname = 'new'", user("listed", &[]));
        let plan = Plan::of_cluster_file(&[snapshot("a", &present)], &Document::of_cluster_file(&file).unwrap(), None);
        assert_eq!(steps(&plan), ["Created topic new", "Deleted policy of listed for Topic:a"]);
    }

    #[test]
    fn a_user_departs_only_if_all_its_topics_do() {
        let present = [
            user("team", &["Topic:shop-new*", "Topic:%DLQ%shop-*", "Topic:RMQ_SYS_TRACE_TOPIC", "Group:any"]),
            user("listed", &["Topic:shop-new*"]),
            user("reader", &["Topic:shop-orders", "Topic:search-*"]),
            user("operator", &["Topic:shop-new*", "*"]),
            user("monitor", &["Cluster:*"]),
            user("veteran", &["Topic:shop-old"]),
            "[[topic]]\nname = 'shop-old'".to_owned(),
        ];
        let document = Document::parse(&user("listed", &[])).unwrap();
        let cluster = [snapshot("a", &present.concat()), snapshot("shop", "topic = [{ name = 'shop-new' }]")];
        let plan = Plan::of_departing_users(&cluster, &document, None, &["shop"], |topic| topic.starts_with("shop-"));
        assert_eq!(steps(&plan), ["Deleted user team"]);
        assert_eq!(Vec::from_iter(plan.unlisted.iter().map(|user| &user.name)), ["operator", "reader", "veteran"]);
    }
}
