//! The differences between two sets of definitions.

use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::Value;

use super::model::{Definition, Definitions, Key};
use crate::Change;

/// A definition that is missing, different or surplus.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    pub key: Key,
    pub(super) current: Option<Definition>,
    pub(super) desired: Option<Definition>,
}

/// A field with two different values. Both are null for a password.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FieldChange {
    pub field: String,
    pub from: Value,
    pub to: Value,
}

impl Difference {
    /// Returns the change that removes the difference.
    pub fn change(&self) -> Change {
        match (&self.current, &self.desired) {
            (None, _) => Change::Created,
            (_, None) => Change::Deleted,
            _ => Change::Updated,
        }
    }

    /// Returns the fields that an update changes.
    pub fn fields(&self) -> Vec<FieldChange> {
        let both = self.current.as_ref().zip(self.desired.as_ref());
        both.map(|(current, desired)| changed_fields(current, desired)).unwrap_or_default()
    }
}

/// Returns the differences, sorted by key.
pub(super) fn diff(current: &Definitions, desired: &Definitions) -> Vec<Difference> {
    let keys: BTreeSet<&Key> = current.keys().chain(desired.keys()).collect();
    let differences = keys.into_iter().filter_map(|key| match (current.get(key), desired.get(key)) {
        (Some(current), Some(desired)) if changed_fields(current, desired).is_empty() => None,
        (current, desired) => {
            Some(Difference { key: key.clone(), current: current.cloned(), desired: desired.cloned() })
        }
    });
    differences.collect()
}

/// Compares two definitions of one kind.
pub(super) fn changed_fields(from: &Definition, to: &Definition) -> Vec<FieldChange> {
    if from == to {
        return Vec::new();
    }
    let pairs = from.fields().into_iter().zip(to.fields().into_values());
    let mut changes: Vec<_> = pairs.map(|((field, from), to)| FieldChange { field, from, to }).collect();
    changes.retain(|change| change.from != change.to);
    if passwords_differ(from, to) {
        changes.push(FieldChange { field: "password".to_owned(), from: Value::Null, to: Value::Null });
    }
    changes
}

/// Returns whether both passwords are known and differ.
pub(super) fn passwords_differ(one: &Definition, other: &Definition) -> bool {
    one.password().zip(other.password()).is_some_and(|(one, other)| one != other)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::document::tests::snapshot;
    use super::*;

    fn differences(current: &str, desired: &str) -> Value {
        let differences = diff(&snapshot("a", current).definitions, &snapshot("a", desired).definitions);
        differences.iter().map(|found| json!([found.key.to_string(), found.change(), found.fields()])).collect()
    }

    #[test]
    fn missing_changed_and_surplus_definitions_are_found() {
        assert_eq!(
            differences(
                "topic = [{ name = 'old' }, { name = 'same' }, { name = 't' }]",
                "topic = [{ name = 'new' }, { name = 'same' }, { name = 't', queues = 2 }]"
            ),
            json!([
                ["topic new", "created", []],
                ["topic old", "deleted", []],
                ["topic t", "updated", [{ "field": "queues", "from": 8, "to": 2 }]]
            ])
        );
    }

    #[test]
    fn spellings_with_the_same_effect_are_equal() {
        let current = "topic = [{ name = 't' }]\n\
            policy = [{ user = 'u', resource = 'Topic:t', entries = [{ actions = ['Pub', 'Sub'], source_ips = ['10.0.0.1'] }] }]";
        let desired = "topic = [{ name = 't', write_queues = 8, type = 'NORMAL', attributes = { 'queue.type' = 'SimpleCQ' } }]\n\
            policy = [{ user = 'u', resource = 'topic:t', entries = [{ actions = ['sub', 'pub'], source_ips = ['10.0.0.1/32'] }] }]";
        assert_eq!(differences(current, desired), json!([]));
    }

    #[test]
    fn a_password_is_compared_only_if_both_sides_have_one_and_is_never_shown() {
        let current = "user = [{ name = 'u', password = 'one' }]";
        assert_eq!(differences(current, "user = [{ name = 'u' }]"), json!([]));
        assert_eq!(
            differences(current, "user = [{ name = 'u', password = 'two' }]"),
            json!([["user u", "updated", [{ "field": "password", "from": null, "to": null }]]])
        );
    }
}
