//! Which stored messages a caller may reach.

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::properties;

use super::command;
use crate::{RecordRights, RecordScope, ResourceKind, require_topic_match};

/// Encodes properties such as `A=1 B=2`.
fn encode(pairs: &str) -> Vec<u8> {
    let mut encoded = String::new();
    for (name, value) in pairs.split(' ').filter_map(|pair| pair.split_once('=')) {
        properties::set(&mut encoded, name, value);
    }
    encoded.into_bytes()
}

/// Returns the scope of a caller with the right on these names. Those of groups start with `g`.
fn scope<'a>(names: impl Iterator<Item = &'a str>) -> RecordScope {
    let mut rights = RecordRights::default();
    for name in names {
        rights.add_name(if name.starts_with('g') { ResourceKind::Group } else { ResourceKind::Topic }, name, true);
    }
    RecordScope::with_rights(Some(rights))
}

/// Each row lists the sets of rights that are enough. Every combination of rights is tried against them.
#[test]
fn a_message_needs_the_rights_of_its_owners() {
    const NAMES: [&str; 7] = ["t", "x_t", "%LMQ%q", "SCHEDULE_TOPIC_XXXX", "g", "g_t", "g_x"];
    let rows: [(&str, &str, &[&str]); 11] = [
        ("t", "", &["t"]),
        ("t", "REAL_TOPIC=x_t", &["t"]),
        ("t", "INNER_MULTI_DISPATCH=%LMQ%q", &["t", "%LMQ%q"]),
        ("SCHEDULE_TOPIC_XXXX", "REAL_TOPIC=t", &["t", "SCHEDULE_TOPIC_XXXX"]),
        ("SCHEDULE_TOPIC_XXXX", "REAL_TOPIC=%RETRY%g RETRY_TOPIC=t", &["g t", "SCHEDULE_TOPIC_XXXX"]),
        ("%RETRY%g", "RETRY_TOPIC=t", &["g t"]),
        ("%RETRY%g", "RETRY_TOPIC=t INNER_MULTI_DISPATCH=%LMQ%q", &["g t", "g %LMQ%q"]),
        ("%RETRY%g", "", &["g"]),
        ("%RETRY%g_t", "ORIGIN_GROUP=g", &["g t"]),
        ("%RETRY%g_t", "ORIGIN_GROUP=g REAL_TOPIC=%RETRY%g_t RETRY_TOPIC=t", &["g_t t"]),
        ("%RETRY%g_x_t", "1ST_POP_TIME=1", &["g x_t", "g_x t"]),
    ];
    for (stored_in, pairs, sufficient) in rows {
        for bits in 0..1_u32 << NAMES.len() {
            let granted: Vec<_> = (0..NAMES.len()).filter(|at| (bits >> at) & 1 == 1).map(|at| NAMES[at]).collect();
            let expected = sufficient.iter().any(|set| set.split(' ').all(|name| granted.contains(&name)));
            let actual = scope(granted.iter().copied()).contains(stored_in, &encode(pairs));
            assert_eq!(actual, expected, "{stored_in} with {pairs}, for the rights {granted:?}");
        }
    }
}

#[test]
fn a_bound_request_reaches_only_the_messages_of_its_topic() {
    const TOPICS: [&str; 5] = ["t", "x_t", "%LMQ%q", "%RETRY%g", "SCHEDULE_TOPIC_XXXX"];
    let mut view = command(request::VIEW_MESSAGE_BY_ID, "", "");
    require_topic_match(&mut view);
    for (stored_in, pairs, expected) in [
        ("t", "REAL_TOPIC=x_t", "t"),
        ("t", "INNER_MULTI_DISPATCH=%LMQ%q", "t %LMQ%q"),
        ("SCHEDULE_TOPIC_XXXX", "REAL_TOPIC=%RETRY%g RETRY_TOPIC=t", "t %RETRY%g SCHEDULE_TOPIC_XXXX"),
        ("%RETRY%g", "", "%RETRY%g"),
        ("%RETRY%g_x_t", "ORIGIN_GROUP=g", "x_t"),
        ("%RETRY%g_x_t", "1ST_POP_TIME=1", "t x_t"),
    ] {
        let reaches =
            |topic: &&str| RecordScope::with_named_topic(&view, Some(topic)).contains(stored_in, &encode(pairs));
        assert_eq!(
            TOPICS.into_iter().filter(reaches).collect::<Vec<_>>().join(" "),
            expected,
            "{stored_in} with {pairs}"
        );
    }
}
