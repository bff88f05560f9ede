//! The handle with which a producer recalls a timer message (Java: `RecallMessageHandle`).

use base64::Engine;
use base64::alphabet::URL_SAFE;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

use super::ids::Millis;

/// URL-safe Base64. As in Java, padding is written but is optional when reading.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &URL_SAFE,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// A handle that identifies one timer message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecallHandle {
    /// The topic that the message was sent to.
    pub topic: String,
    /// The `brokerName` of the broker that stores the message.
    pub broker: String,
    /// The start of the timer wheel slot in which the message is due, plus 1 ms as in Java. The message can be recalled
    /// before that time.
    pub time: Millis,
    /// The message's `UNIQ_KEY`.
    pub unique_key: String,
}

/// The error for a string that is not a valid recall handle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("recall handle is invalid")]
#[non_exhaustive]
pub struct InvalidHandle;

impl RecallHandle {
    /// Encodes the handle in its Base64 wire form.
    #[must_use]
    pub fn encode(&self) -> String {
        let RecallHandle { topic, broker, time, unique_key } = self;
        BASE64.encode(format!("v1 {topic} {broker} {time} {unique_key}"))
    }

    /// Decodes a handle from its wire form.
    ///
    /// # Errors
    /// The string is not a valid handle.
    pub fn decode(text: &str) -> Result<RecallHandle, InvalidHandle> {
        let text = BASE64.decode(text).ok().and_then(|bytes| String::from_utf8(bytes).ok()).ok_or(InvalidHandle)?;
        let fields: Vec<&str> = text.splitn(5, ' ').collect();
        let ["v1", topic, broker, time, unique_key] = fields[..] else { return Err(InvalidHandle) };
        // The key becomes a property value, so it must not be empty or contain property separators.
        if unique_key.is_empty() || unique_key.contains(['\u{1}', '\u{2}']) {
            return Err(InvalidHandle);
        }
        let time = Millis(time.parse().map_err(|_| InvalidHandle)?);
        Ok(RecallHandle { topic: topic.to_owned(), broker: broker.to_owned(), time, unique_key: unique_key.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Before Base64 encoding, a valid handle has the form `v1 topic broker time key`.
    #[test]
    fn malformed_handles_are_rejected() {
        for text in ["", "v2 t b 1 k", "v1 t b 1", "v1 t b 1 ", "v1 t b soon k", "v1 t b 1 k\u{2}"] {
            assert_eq!(RecallHandle::decode(&BASE64.encode(text)), Err(InvalidHandle), "{text:?}");
        }
        assert_eq!(RecallHandle::decode("v1 t b 1 k"), Err(InvalidHandle));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..Default::default() })]
        #[test]
        fn a_handle_round_trips_with_or_without_padding(topic in "[!-~]{1,9}", time: i64, unique_key in "[ -~]{1,40}") {
            let handle = RecallHandle { topic, broker: "b".to_owned(), time: Millis(time), unique_key };
            let text = handle.encode();
            prop_assert_eq!(RecallHandle::decode(&text), Ok(handle.clone()));
            prop_assert_eq!(RecallHandle::decode(text.trim_end_matches('=')), Ok(handle));
        }
    }
}
