//! What a handler returns to the request routing.

use mqcontainer_env::Computation;
use mqcontainer_protocol::body::oversized;
use mqcontainer_protocol::command::Command;

use crate::basics::error::Error;
use crate::features::admin::query_message::Query;
use crate::features::responses::GatedResponse;

/// The immediate result of handling a request.
pub(crate) enum Outcome {
    /// Send this response, at once or after the disk write or replication that it must wait for (its gate).
    Respond(GatedResponse),
    /// A reader task runs this store query and responds.
    Query(Query),
    /// This computation builds the response from a snapshot of a table.
    Compute(Computation<Command>),
    /// A later event produces the response.
    Deferred,
}

impl Outcome {
    /// Responds to `request` with a whole metadata table, such as all topics. The response is compressed if it does not
    /// fit into a frame and the client accepts compression.
    pub(crate) fn whole_table(request: &Command, response: Computation<Command>) -> Outcome {
        match oversized::accepts_compression(request) {
            true => Outcome::Compute(response.map(oversized::compress_if_too_long)),
            false => Outcome::Compute(response),
        }
    }
}

impl From<GatedResponse> for Outcome {
    fn from(response: GatedResponse) -> Outcome {
        Outcome::Respond(response)
    }
}

impl From<Command> for Outcome {
    fn from(response: Command) -> Outcome {
        Outcome::Respond(response.into())
    }
}

impl From<Query> for Outcome {
    fn from(query: Query) -> Outcome {
        Outcome::Query(query)
    }
}

/// Converts the result of a handler that arranges its own response.
pub(crate) fn deferred(result: Result<(), Error>) -> Result<Outcome, Error> {
    result.map(|()| Outcome::Deferred)
}
