//! Keeps tables, users, records and promises from passing between replicas of different generations.
//!
//! Both ends check. The recipient refuses a request that only replicas send. The caller discards the response to those,
//! and to the queries that it shares with tools.

use mqcontainer_protocol::codes::{own, request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::generation::{GENERATION_FIELD, Generation};
use mqcontainer_protocol::headers::lease::{LeaseResponse, ReplicaExchangeFields};

fn is_only_for_replicas(command: &Command) -> bool {
    match command.code {
        own::WATCH_TABLES | own::QUEUE_ENDS | own::RESTORE_ENTRIES | own::SYNC_USERS => true,
        request::EXCHANGE_BROKER_HA_INFO => ReplicaExchangeFields::decode(&command.ext).is_ok(),
        _ => false,
    }
}

/// Returns whether the response to this request has something that a replica stores or acts on.
pub(crate) fn is_replicated(code: i32) -> bool {
    matches!(
        code,
        own::WATCH_TABLES
            | own::QUEUE_ENDS
            | own::RESTORE_ENTRIES
            | own::SYNC_USERS
            | own::READ_LOG
            | own::READ_ARCHIVE
            | own::GET_CONDITION
            | request::EXCHANGE_BROKER_HA_INFO
            | request::GET_ALL_TOPIC_CONFIG
            | request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG
            | request::GET_ALL_CONSUMER_OFFSET
            | request::GET_ALL_DELAY_OFFSET
            | request::GET_ALL_MESSAGE_REQUEST_MODE
            | request::AUTH_LIST_USER
            | request::AUTH_LIST_ACL
    )
}

/// Adds the generation `own` to a request for another replica. It must be signed afterwards.
pub(crate) fn stamp_request(own: Generation, command: &mut Command) {
    if is_only_for_replicas(command) {
        own.encode(&mut command.ext);
    }
}

/// Returns the refusal of a request from a replica of another generation than `own`.
pub(crate) fn refuse_request(own: Generation, command: &Command) -> Option<Command> {
    (is_only_for_replicas(command) && Generation::decode(&command.ext) != Ok(own)).then(refusal)
}

/// Returns another replica's response to the request `code` without its generation, or a refusal if that is not `own`.
pub(crate) fn check_response(own: Generation, code: i32, mut response: Command) -> Command {
    if is_replicated(code) && response.code == response::SUCCESS && Generation::decode(&response.ext) != Ok(own) {
        return refusal();
    }
    // The field is added after a response was signed.
    response.ext.remove(GENERATION_FIELD);
    response
}

/// Returns a Controller's response, or a refusal if it assigns roles in another generation than `own`. Java Controllers
/// know no generations and grant no leases, so theirs pass.
pub(crate) fn check_assignment(own: Generation, response: Command) -> Command {
    let is_foreign = Generation::decode(&response.ext) != Ok(own) && LeaseResponse::decode(&response.ext).is_ok();
    if is_foreign { refusal() } else { response }
}

fn refusal() -> Command {
    let remark = Some("the two servers belong to different generations of this broker".to_owned());
    Command { code: response::SERVICE_NOT_AVAILABLE, remark, ..Command::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn generations() -> [Generation; 3] {
        [Generation::FIRST, Generation::FIRST.next(7), Generation::FIRST.next(8)]
    }

    #[test]
    fn a_replica_serves_and_believes_only_its_own_generation() {
        for (own, theirs) in generations().into_iter().flat_map(|own| generations().map(|theirs| (own, theirs))) {
            let mut sync = Command { code: own::SYNC_USERS, ..Command::default() };
            stamp_request(theirs, &mut sync);
            assert_eq!(refuse_request(own, &sync).is_none(), own == theirs);

            let mut table = Command::default();
            theirs.encode(&mut table.ext);
            let checked = check_response(own, request::GET_ALL_TOPIC_CONFIG, table);
            assert_eq!(checked.code == response::SUCCESS, own == theirs);
            assert!(checked.ext.is_empty());
        }
    }

    #[test]
    fn tools_and_name_servers_need_no_generation() {
        for code in [request::GET_ALL_TOPIC_CONFIG, request::EXCHANGE_BROKER_HA_INFO, request::SEND_MESSAGE] {
            assert!(refuse_request(generations()[1], &Command { code, ..Command::default() }).is_none());
        }
    }
}
