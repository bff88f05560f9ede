//! Keeps empty Controllers from founding a second group beside one that has state. Each group would elect its own
//! master for the same broker name. The rule is in `quorum::founding`.
//!
//! Raft knows all members, and waits for the silent ones by itself.

use futures_util::future::join_all;
use mqcontainer_config::parse_member_number;
use mqcontainer_env::Tasks;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::controller::ControllerMetadata;
use mqcontainer_protocol::headers::founding::ControllerStateFlag;
use mqcontainer_quorum::founding::{Founder, Obstacle, QUERY_TIMEOUT, Report, Response, Survey, pause_after};
use mqcontainer_remoting::Client;

use super::service::Handle;

/// Queries the other Controllers until this one has joined a group. Then ends `client_tasks`, which closes the
/// connections of `client`.
pub(super) async fn survey_peers(controller: Handle, client: Client, client_tasks: Tasks) {
    let started_at = controller.env.clock.monotonic();
    let mut survey = Survey::new(Founder::default());
    while controller.machine.lock().is_founding() {
        let config = controller.config();
        let others = Vec::from_iter(config.peers.iter().filter(|peer| peer.member != config.me));
        let queries = Vec::from_iter(others.iter().map(|peer| query(&client, &peer.address, config.me)));
        for (peer, response) in others.into_iter().zip(join_all(queries).await) {
            survey.on_response(peer.address.clone(), response);
        }
        let elapsed = controller.env.clock.monotonic().saturating_sub(started_at);
        let obstacle = survey.obstacle(Report::default(), elapsed);
        controller.machine.lock().set_founding_obstacle(obstacle);
        tokio::time::sleep(pause_after(elapsed)).await;
    }
    client_tasks.cancel();
}

async fn query(client: &Client, address: &str, me: u32) -> Response {
    let query = Command { code: request::CONTROLLER_GET_METADATA_INFO, ..Command::default() };
    // A backoff would hide a Controller that has just started.
    client.reset_backoff(address);
    let result = client.call(address, query, QUERY_TIMEOUT).await;
    result.ok().and_then(|response| report(&response, me)).map_or(Response::Silent, Response::Running)
}

fn report(response: &Command, me: u32) -> Option<Report> {
    let metadata = ControllerMetadata::decode(&response.ext).ok()?;
    let mut members = metadata.peers?.split(';').filter_map(|peer| parse_member_number(peer.split_once(':')?.0));
    let has_state = metadata.leader_id.is_some() || ControllerStateFlag::decode(&response.ext).ok()?.has_state;
    // Java does not send the flag, but a list without this member is that of an earlier group.
    Some(Report { has_held_data: has_state || !members.any(|member| member == me), ..Report::default() })
}

/// Explains to the operator what an empty Controller is waiting for.
pub(super) fn explain(obstacle: &Obstacle) -> Option<String> {
    match obstacle {
        Obstacle::BetterReplica(address) => Some(format!(
            "waits to copy the state of the Controller at {address}; start all members with the same list of Controllers"
        )),
        Obstacle::VanishedReplica(address) => Some(format!(
            "waits for the Controller at {address}, which has state; if that is lost for good, restart this one"
        )),
        _ => None,
    }
}
