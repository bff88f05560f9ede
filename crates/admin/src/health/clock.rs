//! The rule for a broker that doubts its clock.

use mqcontainer_protocol::headers::operations::HeldExpiryFields;

use super::{BrokerReport, Finding};
use crate::RuntimeInfo;

const HOUR_MILLIS: u64 = 3_600_000;

/// Warns if a broker keeps data that has expired by its clock.
pub(super) fn check_held_expiry(report: &BrokerReport, runtime: &RuntimeInfo) -> Option<Finding> {
    let held = HeldExpiryFields::decode(&runtime.fields()).ok().filter(|held| held.is_held_back)?;
    let outlook = match held.remaining_millis {
        Some(millis) => format!("expiry resumes within {}h", millis.unsigned_abs().div_ceil(HOUR_MILLIS)),
        None => "restart the broker a day or more after the jump to resume expiry".to_owned(),
    };
    let description = format!(
        "{report} holds back the expiry of messages, because its clock has jumped by more than a day, or it was stopped \
         for that long; check its clock, and if that is right, {outlook}"
    );
    Some(Finding::warning(&report.broker, description))
}
