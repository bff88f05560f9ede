//! What the commands say before they move the message groups and lite topics of a topic to other queues.

use mqcontainer_admin::{AdminClient, KeyMove};

use super::{Output, format};

/// Warns about the topics whose keys are about to move.
pub(super) fn announce(moves: &[KeyMove], out: &mut Output) {
    if !moves.is_empty() {
        let topics: Vec<&str> = moves.iter().map(|moved| moved.topic.as_str()).collect();
        out.note(format_args!(
            "warning: with this change, the message groups of {} move to other queues; they keep their order only if \
             the producers are paused and the consumers have caught up",
            topics.join(", ")
        ));
    }
}

/// Returns the action that needs a confirmation, or `None` if no unconsumed message can be overtaken.
pub(super) fn risky_action(moves: &[KeyMove]) -> Option<String> {
    let mut risky = moves.iter().filter_map(|moved| Some((&moved.topic, moved.risk()?)));
    let (topic, risk) = risky.next()?;
    let others = match risky.count() {
        0 => String::new(),
        count => format!(", and likewise in {}", format::count(count, "other topic")),
    };
    Some(format!("move the message groups of {topic} to other queues, so that {risk}{others}"))
}

/// Makes the Proxies stop waiting for a retired broker name.
pub(super) async fn release(name: &str, admin: &AdminClient, out: &mut Output) {
    if let Err(error) = admin.release_keys_of(name).await {
        out.warn_incomplete(format_args!(
            "Proxies may refuse sends to the message groups and lite topics of {name} until you \
             repeat the command: {error}"
        ));
    }
}
