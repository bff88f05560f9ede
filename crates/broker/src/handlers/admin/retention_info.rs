//! What a broker tells admin tools about its retention settings and its archive.

use mqcontainer_protocol::headers::operations::{
    ArchiveFields, ArchiveSafetyFields, HeldExpiryFields, RetentionSettings,
};
use mqcontainer_protocol::topic_name;
use mqcontainer_store::ArchiveStatus;

use crate::basics::context::BrokerContext;
use crate::features::admin::stats::saturating_i64;
use crate::features::lite::Lite;
use crate::features::retention::Sweeps;
use crate::tables::metadata::Metadata;

/// Returns the settings that apply to one topic.
pub(super) fn topic_settings(metadata: &Metadata, context: &BrokerContext, topic: &str) -> RetentionSettings {
    let is_internal = metadata.is_internal_topic(topic)
        || topic_name::is_retry(topic)
        || topic_name::is_dlq(topic)
        || topic_name::is_lmq(topic);
    let settings = context.config.retention_settings();
    RetentionSettings { default_millis: settings.default_millis.filter(|_| !is_internal), ..settings }
}

/// Returns `None` unless something would have expired if the store believed its clock.
pub(crate) fn held_expiry_fields(
    sweeps: &Sweeps,
    lite: &Lite,
    metadata: &Metadata,
    context: &BrokerContext,
) -> Option<HeldExpiryFields> {
    let doubt = context.view.clock(context.time).doubt()?;
    let holds_back_messages = sweeps.holds_back_expiry(metadata, context) || lite.holds_back_expiry();
    let is_held_back = context.view.holds_back_files() || holds_back_messages && !context.is_slave();
    is_held_back.then_some(HeldExpiryFields { is_held_back, remaining_millis: doubt.remaining_millis })
}

pub(super) fn archive_fields<'a>(context: &BrokerContext, status: &'a ArchiveStatus) -> ArchiveFields<'a> {
    let settings = &context.config.archive;
    ArchiveFields {
        uses_bucket: settings.bucket.is_some(),
        drops_on_full_disk: settings.drops_on_full_disk,
        bytes: saturating_i64(status.bytes),
        objects: saturating_i64(status.objects),
        backlog_bytes: saturating_i64(status.backlog_bytes),
        oldest_unarchived_time: status.oldest_unarchived_time,
        damaged_objects: saturating_i64(status.damaged_objects),
        unknown_objects: saturating_i64(status.unknown_objects),
        dropped_files: saturating_i64(status.dropped_files),
        is_incomplete: status.is_incomplete,
        failure: status.failure.as_deref(),
    }
}

pub(super) fn archive_safety_fields(status: &ArchiveStatus) -> ArchiveSafetyFields {
    ArchiveSafetyFields {
        is_missing: status.is_missing,
        is_read_failure: status.is_read_failure,
        has_second_master: status.has_second_master,
    }
}
