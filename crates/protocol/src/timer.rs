//! Parsing of the properties of timer messages.

use super::ids::Millis;
use super::properties::{self, key, value};

/// The properties that control a timer message's delivery, extracted in one pass over the message's properties. If a
/// name occurs twice, the last value counts.
#[derive(Clone, Copy, Debug, Default)]
pub struct Properties<'p> {
    delay_seconds: Option<&'p str>,
    delay_millis: Option<&'p str>,
    deliver_at_millis: Option<&'p str>,
    /// `TIMER_OUT_MS`: the timer wheel slot that a broker has assigned to the message, as the slot's start in
    /// milliseconds since the Unix epoch.
    pub slot: Option<&'p str>,
    /// `REAL_TOPIC`: the topic to which the message is delivered when it is due.
    pub topic: Option<&'p str>,
    /// `UNIQ_KEY`.
    pub unique_key: Option<&'p str>,
    /// `TIMER_DEL_UNIQKEY`: on a recall record, the unique key of the timer message to cancel. A recall record is
    /// itself a timer message, in the same slot as the message that it cancels.
    pub recalls: Option<&'p str>,
    /// `TIMER_ROLL_TIMES`: how often a Java broker has stored the message again ("rolled" it) because its delivery time
    /// was beyond the range of the timer wheel.
    pub rolled: Option<&'p str>,
}

impl<'p> Properties<'p> {
    /// Extracts the timer properties from a record's stored properties.
    #[must_use]
    pub fn parse(encoded: &'p [u8]) -> Properties<'p> {
        let mut parsed = Properties::default();
        for (name, value) in properties::pairs(encoded) {
            let field = match std::str::from_utf8(name).unwrap_or_default() {
                key::TIMER_DELAY_SEC => &mut parsed.delay_seconds,
                key::TIMER_DELAY_MS => &mut parsed.delay_millis,
                key::TIMER_DELIVER_MS => &mut parsed.deliver_at_millis,
                key::TIMER_OUT_MS => &mut parsed.slot,
                key::REAL_TOPIC => &mut parsed.topic,
                key::UNIQ_KEY => &mut parsed.unique_key,
                key::TIMER_DEL_UNIQKEY => &mut parsed.recalls,
                key::TIMER_ROLL_TIMES => &mut parsed.rolled,
                _ => continue,
            };
            *field = std::str::from_utf8(value).ok();
        }
        parsed
    }

    /// Returns whether the producer has set a delay or a delivery time.
    #[must_use]
    pub fn has_delivery_time(&self) -> bool {
        self.delay_seconds.or(self.delay_millis).or(self.deliver_at_millis).is_some()
    }

    /// Returns the requested delivery time of a message stored at `store_time`, or `None` if the property is absent or
    /// not a number.
    #[must_use]
    pub fn delivery_time(&self, store_time: Millis) -> Option<Millis> {
        Some(match (self.delay_seconds, self.delay_millis) {
            (Some(seconds), _) => store_time.plus(value::time(seconds)?.saturating_mul(1_000)),
            (None, Some(millis)) => store_time.plus(value::time(millis)?),
            (None, None) => Millis(value::time(self.deliver_at_millis?)?),
        })
    }
}

/// Returns the start of the timer wheel slot that contains `time`. A slot excludes its start and includes its end:
/// `start < time <= start + precision_millis`.
#[must_use]
pub fn slot_of(time: Millis, precision_millis: i64) -> Millis {
    Millis(time.plus(-1).0 / precision_millis * precision_millis)
}
