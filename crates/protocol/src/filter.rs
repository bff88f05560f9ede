//! Tag expressions of subscriptions: `*`, or tags with `||` between them (Java: `FilterAPI`, `ExpressionType`).

use super::java_hash;

/// The expression type for tag filters. Other types, such as SQL92, cannot be evaluated from the tag hash code alone.
const TAG: &str = "TAG";

/// Maximum number of tags in one expression.
pub const TAGS_MAX: usize = 4_096;

/// A tag expression that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FilterError {
    /// The expression contains only separators.
    #[error("the expression {0:?} names no tag")]
    Empty(String),
    /// The expression names more than [`TAGS_MAX`] tags.
    #[error("the expression names {0} tags, at most {TAGS_MAX} are allowed")]
    TooMany(usize),
}

/// A filter on the tag hash codes of messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TagFilter {
    /// Every message.
    All,
    /// Matches messages whose tag hash code is in this list, which is sorted in ascending order.
    Codes(Vec<i64>),
}

impl TagFilter {
    /// Creates a filter that matches these codes. As in Java, an empty set matches every message.
    #[must_use]
    pub fn codes(codes: impl IntoIterator<Item = i64>) -> TagFilter {
        let mut codes: Vec<i64> = codes.into_iter().collect();
        codes.sort_unstable();
        codes.dedup();
        if codes.is_empty() { TagFilter::All } else { TagFilter::Codes(codes) }
    }

    /// Returns whether a message with this tag hash code may match. Clients and the Proxy compare the tag itself.
    #[must_use]
    pub fn matches(&self, code: i64) -> bool {
        match self {
            TagFilter::All => true,
            TagFilter::Codes(codes) => codes.binary_search(&code).is_ok() || is_extension_address(code),
        }
    }
}

/// Returns whether the tags code of a consume queue entry is no hash code but a position in `consumequeue_ext/`, which
/// Java writes with `enableConsumeQueueExt`. Such positions are below every hash code.
pub fn is_extension_address(tags_code: i64) -> bool {
    tags_code < i64::from(i32::MIN)
}

/// Returns whether an expression type denotes a tag filter, which it does if it is absent, empty or `TAG`.
#[must_use]
pub fn is_tag_type(kind: Option<&str>) -> bool {
    matches!(kind, None | Some("" | TAG))
}

/// Returns whether an expression matches every message.
#[must_use]
pub fn is_all(expression: &str) -> bool {
    expression.is_empty() || expression == "*"
}

/// Returns the hash codes of the tags in an expression, or `None` if it matches all messages.
///
/// # Errors
/// [`FilterError`] if the expression is not `*` and names no tag, or too many.
pub fn tag_codes(expression: &str) -> Result<Option<Vec<i64>>, FilterError> {
    if is_all(expression) {
        return Ok(None);
    }
    let tags: Vec<&str> = expression.split("||").map(str::trim).filter(|tag| !tag.is_empty()).collect();
    if tags.is_empty() {
        return Err(FilterError::Empty(expression.chars().take(64).collect()));
    }
    if tags.len() > TAGS_MAX {
        return Err(FilterError::TooMany(tags.len()));
    }
    Ok(Some(tags.iter().map(|tag| java_hash::tags_code(Some(tag))).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_tag_codes(expression: &str, expected: Result<Option<Vec<i64>>, FilterError>) {
        assert_eq!(tag_codes(expression), expected, "{expression:?}");
    }

    #[test]
    fn an_entry_that_points_into_an_extension_file_is_not_filtered_out() {
        let filter = TagFilter::codes([65]);
        assert!(filter.matches(i64::MIN) && filter.matches(i64::from(i32::MIN) - 1));
        assert!(!filter.matches(i32::MIN.into()));
    }

    #[test]
    fn tag_expressions_are_parsed() {
        assert_tag_codes("", Ok(None));
        assert_tag_codes("*", Ok(None));
        // The Java hash code of a one-character tag is its character code.
        assert_tag_codes("A", Ok(Some(vec![65])));
        assert_tag_codes("A || B||", Ok(Some(vec![65, 66])));
        assert_tag_codes(" || ", Err(FilterError::Empty(" || ".to_owned())));
        assert_tag_codes(&"A||".repeat(TAGS_MAX + 1), Err(FilterError::TooMany(TAGS_MAX + 1)));
    }
}
