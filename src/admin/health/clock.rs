//! The rule for a broker that doubts its clock.

use super::Health;
use crate::admin::{Broker, RuntimeInfo};
use crate::protocol::headers::operations::HeldExpiryFields;

const HOUR_MILLIS: u64 = 3_600_000;

impl Health {
    /// Warns if a broker keeps data that has expired by its clock.
    pub(super) fn check_held_expiry(&mut self, broker: &Broker, runtime: &RuntimeInfo) {
        let Ok(HeldExpiryFields { is_held_back: true, remaining_millis }) = HeldExpiryFields::decode(&runtime.fields())
        else {
            return;
        };
        let outlook = match remaining_millis {
            Some(millis) => format!("expiry resumes within {}h", millis.unsigned_abs().div_ceil(HOUR_MILLIS)),
            None => "restart the broker a day or more after the jump to resume expiry".to_owned(),
        };
        self.warnings.push(format!(
            "{broker} holds back the expiry of messages, because its clock has jumped by more than a day, or it was \
             stopped for that long; check its clock, and if that is right, {outlook}"
        ));
    }
}
