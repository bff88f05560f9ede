//! Teams whose prefixes are nested. The longest prefix decides where a topic goes, but a policy for `shop-*` still covers
//! `shop-eu-orders`. Adding the second team would thus hand its data to the first, unless the file says otherwise.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer_auth::ResourcePattern;
use mqcontainer_protocol::topic_name;

use super::document::Document;
use super::model::{Definition, Policy};

impl Document {
    /// Checks that no policy covers a team's names only because it has a shorter prefix. A team's names are those that a
    /// user is granted by one of the brokers' `prefixes`. `Topic:*` is deliberate, and so passes.
    ///
    /// # Errors
    /// The policies that the file has to add.
    pub fn check_nested_teams(&self, prefixes: &BTreeSet<&str>) -> Result<(), String> {
        let mut by_user: BTreeMap<&str, Vec<&Policy>> = BTreeMap::new();
        let mut owners: BTreeMap<&str, &str> = BTreeMap::new();
        for definition in self.definitions() {
            let Definition::Policy(policy) = definition else { continue };
            let Ok(ResourcePattern::Prefix(_, start)) = policy.resource.parse() else { continue };
            by_user.entry(&policy.user).or_default().push(policy);
            if allows(policy) && prefixes.contains(start.strip_prefix(topic_name::DLQ_PREFIX).unwrap_or(&start)) {
                owners.insert(&policy.resource, &policy.user);
            }
        }
        let mut overlaps = Vec::new();
        for (user, policies) in &by_user {
            for (&resource, owner) in owners.iter().filter(|(_, owner)| *owner != user) {
                let covering = policies.iter().filter(|it| resource.starts_with(it.resource.trim_end_matches('*')));
                // As on a broker, the Custom policy comes first, and then the longest prefix.
                let deciding = covering.max_by_key(|it| (!it.is_default, it.resource.len()));
                if let Some(wider) = deciding.filter(|it| it.resource != resource && allows(it)) {
                    overlaps.push((user, &wider.resource, resource, owner));
                }
            }
        }
        let Some((user, wider, resource, owner)) = overlaps.first() else { return Ok(()) };
        let denials = String::from_iter(overlaps.iter().map(|(user, _, resource, _)| denial(user, resource)));
        Err(format!(
            "the policy of {user} for {wider} also covers {resource} of the team {owner}. Choose another prefix, or add \
             these tables to the file; without `deny`, they grant the access on purpose:{denials}"
        ))
    }
}

fn allows(policy: &Policy) -> bool {
    policy.entries.iter().any(|entry| !entry.deny)
}

fn denial(user: &str, resource: &str) -> String {
    let (user, resource) = (toml::Value::from(user), toml::Value::from(resource));
    format!("\n\n[[policy]]\nuser = {user}\nresource = {resource}\nentries = [{{ actions = [\"All\"], deny = true }}]")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(user: &str, resource: &str) -> String {
        format!("[[policy]]\nuser = '{user}'\nresource = '{resource}'\nentries = [{{ actions = ['All'] }}]\n")
    }

    fn team(user: &str, prefix: &str) -> String {
        ["Topic:", "Group:", "Topic:%DLQ%"].map(|kind| grant(user, &format!("{kind}{prefix}*"))).concat()
    }

    fn check(text: &str) -> Result<(), String> {
        Document::parse(text).unwrap().check_nested_teams(&["shop-", "shop-eu-", "shopping-"].into())
    }

    #[test]
    fn a_nested_team_is_refused_until_the_advised_tables_are_added() {
        for (outer, inner) in [("shop-", "shop-eu-"), ("shop", "shopping-")] {
            let file = team("outer", outer) + &team("inner", inner);
            let error = check(&file).unwrap_err();
            let (reason, tables) = error.split_once('\n').unwrap();
            assert!(reason.contains(&format!("outer for Group:{outer}* also covers Group:{inner}*")), "{reason}");
            assert_eq!(tables.matches("[[policy]]").count(), 3, "{tables}");
            assert_eq!(check(&(file.clone() + tables)), Ok(()));
            assert_eq!(check(&(file.clone() + &tables.replace(", deny = true", ""))), Ok(()));
            // A Default policy does not override the Custom one.
            assert!(check(&(file + &tables.replace("entries", "default = true\nentries"))).is_err());
        }
    }

    #[test]
    fn rights_within_a_team_or_on_all_topics_pass() {
        let others = grant("orders", "Topic:shop-orders*") + &grant("monitor", "Topic:*") + &grant("ops", "*");
        assert_eq!(check(&(team("shop", "shop-") + &team("shopping", "shopping-") + &others)), Ok(()));
    }
}
