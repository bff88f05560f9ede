//! Decides which member of a group a message is for, while the members have different filters.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use mqcontainer_protocol::filter::{self, TagFilter};
use mqcontainer_protocol::java_hash;
use mqcontainer_protocol::properties::key;
use mqcontainer_protocol::record::RecordView;
use mqcontainer_protocol::sql92::Filter;
use mqcontainer_store::ReadError;
use serde::{Deserialize, Serialize};

use super::budget::FilterBudget;

/// A filter as a request or a heartbeat states it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Expression<'a> {
    is_sql: bool,
    text: &'a str,
}

impl<'a> Expression<'a> {
    pub(crate) const ALL: Expression<'static> = Expression { is_sql: false, text: "*" };

    /// `kind` is the expression type, such as `TAG` or `SQL92`.
    pub(crate) fn new(kind: Option<&str>, text: &'a str) -> Expression<'a> {
        if filter::is_all(text) { Expression::ALL } else { Expression { is_sql: !filter::is_tag_type(kind), text } }
    }

    pub(crate) fn bytes(self) -> usize {
        self.text.len()
    }
}

/// A consumer's filter. It is parsed only when it meets a different one.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Selector {
    #[serde(rename = "sql")]
    is_sql: bool,
    text: String,
    #[serde(skip)]
    parsed: OnceLock<Parsed>,
}

#[derive(Debug)]
enum Parsed {
    All,
    Tags {
        names: BTreeSet<String>,
        codes: TagFilter,
    },
    Sql(Filter),
    /// The broker refuses every read with this filter, so no message waits for it.
    Invalid,
}

impl Selector {
    pub(crate) fn new(expression: Expression<'_>) -> Selector {
        Selector { is_sql: expression.is_sql, text: expression.text.to_owned(), parsed: OnceLock::new() }
    }

    pub(crate) fn expression(&self) -> Expression<'_> {
        Expression { is_sql: self.is_sql, text: &self.text }
    }

    pub(crate) fn is_sql(&self) -> bool {
        self.is_sql
    }

    fn parsed(&self) -> &Parsed {
        self.parsed.get_or_init(|| {
            if self.is_sql {
                return Filter::parse(&self.text).map_or(Parsed::Invalid, Parsed::Sql);
            }
            let tags = self.text.split("||").map(str::trim).filter(|tag| !tag.is_empty());
            let names: BTreeSet<String> = tags.map(str::to_owned).collect();
            if filter::is_all(&self.text) || names.is_empty() {
                return Parsed::All;
            }
            let codes = TagFilter::codes(names.iter().map(|name| java_hash::tags_code(Some(name))));
            Parsed::Tags { names, codes }
        })
    }

    fn may_match(&self, tags_code: i64) -> bool {
        match self.parsed() {
            Parsed::Tags { codes, .. } => codes.matches(tags_code),
            Parsed::All | Parsed::Sql(_) | Parsed::Invalid => true,
        }
    }

    /// Compares the tag itself, because a client drops a message of which only the hash code matches.
    fn matches(&self, record: &RecordView<'_>, budget: &mut FilterBudget) -> Result<bool, ReadError> {
        match self.parsed() {
            Parsed::All => Ok(true),
            Parsed::Tags { names, .. } => Ok(record.property(key::TAGS).is_some_and(|tag| names.contains(tag))),
            Parsed::Sql(filter) => budget.evaluate_and_charge(filter, record),
            Parsed::Invalid => Ok(false),
        }
    }
}

/// The order and the spacing of tags make no difference.
impl PartialEq for Selector {
    fn eq(&self, other: &Selector) -> bool {
        if self.expression() == other.expression() {
            return true;
        }
        !self.is_sql
            && !other.is_sql
            && matches!(
                (self.parsed(), other.parsed()),
                (Parsed::Tags { names, .. }, Parsed::Tags { names: other_names, .. }) if names == other_names
            )
    }
}

impl Eq for Selector {}

/// Who subscribes to a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Claim {
    /// The consumer that reads.
    Own,
    /// Only other members of its group.
    Other,
    Nobody,
}

/// The filter of the consumer that reads a topic, and the different ones of its group.
#[derive(Clone, Debug)]
pub(crate) struct ReadFilters {
    /// `None` if the consumer does not subscribe to the topic, but reads its retries.
    pub(crate) own: Option<Arc<Selector>>,
    pub(crate) others: Vec<Arc<Selector>>,
}

impl ReadFilters {
    /// Returns whether any of the filters may select a message with this hash code of its tag.
    pub(crate) fn may_match(&self, tags_code: i64) -> bool {
        self.own.iter().chain(&self.others).any(|selector| selector.may_match(tags_code))
    }

    /// # Errors
    /// Those of [`FilterBudget::evaluate_and_charge`].
    pub(crate) fn claim(&self, record: &RecordView<'_>, budget: &mut FilterBudget) -> Result<Claim, ReadError> {
        if let Some(own) = &self.own
            && own.matches(record, budget)?
        {
            return Ok(Claim::Own);
        }
        for other in &self.others {
            if other.matches(record, budget)? {
                return Ok(Claim::Other);
            }
        }
        Ok(Claim::Nobody)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_are_equal_if_they_name_the_same_tags() {
        let selector = |kind, text| Selector::new(Expression::new(Some(kind), text));
        assert_eq!(selector("TAG", "a || b"), selector("", "b||a||a"));
        assert_eq!(selector("TAG", "*"), selector("TAG", ""));
        assert_ne!(selector("TAG", "a || b"), selector("TAG", "a"));
        assert_ne!(selector("TAG", "Aa"), selector("TAG", "BB"), "these have the same hash code");
        assert_ne!(selector("TAG", "a = 1"), selector("SQL92", "a = 1"));
    }
}
