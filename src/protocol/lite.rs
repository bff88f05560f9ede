//! Names of the queues of lite topics: `%LMQ%$parent$name` (Java: `LiteUtil`).

const PREFIX: &str = "%LMQ%$";
/// A queue's name is that of a folder.
const QUEUE_NAME_BYTES_MAX: usize = 255;

/// The queue of a lite topic; with an empty name, what all queues of the parent begin with.
#[must_use]
pub fn queue_name(parent: &str, name: &str) -> String {
    format!("{PREFIX}{parent}${name}")
}

/// Parent and name, if that is the queue of a lite topic. Commas part the queues of a record, and `@` a topic from its group.
#[must_use]
pub fn split(queue: &str) -> Option<(&str, &str)> {
    let (parent, name) = queue.strip_prefix(PREFIX)?.split_once('$')?;
    let is_forbidden = |c: char| matches!(c, '$' | ',' | '@' | '/' | '\\') || c.is_control();
    let is_name = |part: &str| !part.is_empty() && !part.contains(is_forbidden);
    (is_name(parent) && is_name(name) && queue.len() <= QUEUE_NAME_BYTES_MAX).then_some((parent, name))
}

/// The parent topic of what [`queue_name`] makes of an empty name.
pub(crate) fn parent_of_prefix(prefix: &str) -> Option<&str> {
    prefix.strip_prefix(PREFIX)?.strip_suffix('$')
}

/// The topic in the broker's table to which a queue belongs: the parent, or itself.
#[must_use]
pub fn topic_of(queue: &str) -> &str {
    split(queue).map_or(queue, |(parent, _)| parent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_must_be_valid_directory_names() {
        assert_eq!(split("%LMQ%$chat$room-1"), Some(("chat", "room-1")));
        for name in ["", "a$b", "a,b", "a@b", "../b", "a\nb", &"x".repeat(250)] {
            assert_eq!(split(&queue_name("chat", name)), None, "{name}");
        }
        assert_eq!(["%LMQ%$chat$1", "%LMQ%other", "chat"].map(topic_of), ["chat", "%LMQ%other", "chat"]);
    }
}
