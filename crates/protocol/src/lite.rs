//! Queue names of lite topics: `%LMQ%$parent$name` (Java: `LiteUtil`).
//!
//! A lite topic is a lightweight topic under a configured parent topic. It is stored as a light message queue (LMQ),
//! whose name is called the queue name here.

const PREFIX: &str = "%LMQ%$";

/// Returns the queue name of a lite topic. With an empty `name`, returns the prefix of all queues of `parent`.
#[must_use]
pub fn queue_name(parent: &str, name: &str) -> String {
    format!("{PREFIX}{parent}${name}")
}

/// The producer group of mqcontainer's own tools. Only its messages keep the property `RESENT_TO_GROUP`.
pub const TOOLS_PRODUCER_GROUP: &str = "mqcontainer_tools";

/// Splits a lite topic's queue name into parent and name, or returns `None` for any other name. The queue name must fit
/// the length limit of an LMQ name. Neither part may be empty or contain `$`, a path separator or a control character.
/// Also forbidden are a comma, which separates the queue names in a record's `INNER_MULTI_DISPATCH` property, and `@`,
/// which separates topic and group in offset keys.
#[must_use]
pub fn split(queue: &str) -> Option<(&str, &str)> {
    let (parent, name) = queue.strip_prefix(PREFIX)?.split_once('$')?;
    let is_forbidden = |c: char| matches!(c, '$' | ',' | '@' | '/' | '\\') || c.is_control();
    let is_name = |part: &str| !part.is_empty() && !part.contains(is_forbidden);
    (is_name(parent) && is_name(name) && queue.len() <= super::lmq::NAME_BYTES_MAX).then_some((parent, name))
}

/// Extracts the parent topic from a prefix of the form `%LMQ%$parent$`, which [`queue_name`] returns for an empty name.
pub fn parent_of_prefix(prefix: &str) -> Option<&str> {
    prefix.strip_prefix(PREFIX)?.strip_suffix('$')
}

/// Returns the configured topic that a queue belongs to: the parent for a lite topic, otherwise `queue` itself.
#[must_use]
pub fn parent_or_self(queue: &str) -> &str {
    split(queue).map_or(queue, |(parent, _)| parent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_are_empty_too_long_or_contain_separators_are_rejected() {
        assert_eq!(split("%LMQ%$chat$room-1"), Some(("chat", "room-1")));
        for name in ["", "a$b", "a,b", "a@b", "../b", "a\nb", &"x".repeat(250)] {
            assert_eq!(split(&queue_name("chat", name)), None, "{name}");
        }
        assert_eq!(["%LMQ%$chat$1", "%LMQ%other", "chat"].map(parent_or_self), ["chat", "%LMQ%other", "chat"]);
    }
}
