//! Topic tombstones. Deleting a topic appends a tombstone record to the commit log, which cancels the topic's timers,
//! delayed messages and open transactions (`store/consume_queue/tombstones.rs`).
//!
//! A DLedger leader appends the tombstone together with the change of the topic table
//! (`broker/handlers/ha/dledger/metadata.rs`). Any other master uses `Tombstones` in this file. The response to the
//! delete request waits until the tombstone is on disk and replicated (`broker/features/pop/admin_responses.rs`).
//!
//! A `GatedResponse` is held back until its change is durable.

use std::sync::Arc;

use mqcontainer_store::{Append, Appended, NewMessage};

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::basics::internal_messages::tombstone_message;
use crate::basics::request::{RequestId, ok};
use crate::features::responses::GatedResponse;
use crate::messages::action::{Action, AfterAppend};
use crate::tables::metadata::Metadata;
use crate::tables::metadata::persistence::MetadataFile;

/// Tombstones that are appended together, so that one result holds for all of them.
#[derive(Default)]
pub(crate) struct Tombstones {
    topics: Vec<Arc<str>>,
    messages: Vec<NewMessage>,
}

impl Tombstones {
    /// Adds the tombstone of a topic and registers it as pending.
    pub(crate) fn add(&mut self, metadata: &mut Metadata, context: &BrokerContext, topic: &Arc<str>) {
        let Some(message) = tombstone_message(context, topic) else { return };
        metadata.pending_tombstones.on_append_started(context, Arc::clone(topic));
        self.topics.push(Arc::clone(topic));
        self.messages.push(message);
    }

    /// Returns the action that appends the tombstones, if there are any. `request_id` is the delete request to respond
    /// to after the append.
    pub(crate) fn into_action(self, request_id: Option<RequestId>) -> Option<Action> {
        (!self.topics.is_empty()).then(|| Action::Append {
            messages: Append { messages: self.messages.into() },
            then: AfterAppend::Tombstones { to: request_id, topics: self.topics },
        })
    }
}

/// Records the result of appending tombstones and returns the response to the delete request.
pub(crate) fn on_appended(
    metadata: &mut Metadata,
    context: &BrokerContext,
    topics: &[Arc<str>],
    result: Result<Appended, Error>,
) -> GatedResponse {
    // A failed append has no end offset, so the current end of the log is recorded instead.
    let end = result.as_ref().map_or_else(|_| context.view.log_range().1, |stored| stored.end);
    for topic in topics {
        metadata.pending_tombstones.on_appended(Arc::clone(topic), end);
    }
    if let Err(error) = result {
        let topic = topics.join(", ");
        let reason = format!(
            "topic {topic} is deleted, but its timers, delayed messages and open transactions are not; delete it \
             again: {error}"
        );
        tracing::warn!(broker = %context.label, reason, "tombstone not stored");
        return Error::Failed { reason }.to_response().into();
    }
    GatedResponse::after_metadata_change(MetadataFile::Topics, ok())
}
