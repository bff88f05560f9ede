//! The body of a batch send: messages back to back (`MessageDecoder.encodeMessages`).
//!
//! ```text
//! total size i32 | magic i32 0 | crc i32 0 | flag i32 | body length i32, body | properties length i16, properties
//! ```
//!
//! Magic and crc are not read, as in Java. Every length is checked against the available bytes.

use bytes::{BufMut, BytesMut};

/// Bytes of a message without its body and properties.
const FIXED_FIELDS_BYTES: usize = 22;

/// One message of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchMessage<'b> {
    /// An application-defined flag, which the broker does not interpret.
    pub flag: i32,
    /// Body.
    pub body: &'b [u8],
    /// The encoded properties, in the same format as in a commit log record.
    pub properties: &'b [u8],
}

/// An error in decoding a batch body.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// A message does not end within the body, or its lengths are negative or do not add up to its total size.
    #[error("message {index} of the batch has {field} {length} with {left} bytes left")]
    Length {
        /// Which message, counted from 0.
        index: usize,
        /// The name of the invalid length field.
        field: &'static str,
        /// The length as read.
        length: i64,
        /// The number of bytes that were left for that field's data.
        left: usize,
    },
}

/// Iterates over the messages of a batch body in order. Iteration ends after an error.
#[must_use]
pub fn messages(body: &[u8]) -> Messages<'_> {
    Messages { rest: body, index: 0 }
}

/// Iterator of [`messages`].
#[derive(Clone, Debug)]
pub struct Messages<'b> {
    rest: &'b [u8],
    index: usize,
}

impl<'b> Iterator for Messages<'b> {
    type Item = Result<BatchMessage<'b>, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        let message = self.read();
        match message {
            Ok(_) => self.index += 1,
            Err(_) => self.rest = &[],
        }
        Some(message)
    }
}

impl<'b> Messages<'b> {
    fn read(&mut self) -> Result<BatchMessage<'b>, BatchError> {
        let length_error = |field, length: i64, left| BatchError::Length { index: self.index, field, length, left };
        let truncated_error = || length_error("fixed part of", FIXED_FIELDS_BYTES as i64, self.rest.len());
        let declared_size = i32::from_be_bytes(*self.rest.first_chunk().ok_or_else(truncated_error)?);
        let size = usize::try_from(declared_size).unwrap_or(0);
        if size < FIXED_FIELDS_BYTES || size > self.rest.len() {
            return Err(length_error("total size", i64::from(declared_size), self.rest.len()));
        }
        let (message, rest) = self.rest.split_at(size);
        // Skip the total size, magic and crc.
        let (flag, unread) = message[12..].split_first_chunk().ok_or_else(truncated_error)?;
        let (body_length, unread) = unread.split_first_chunk().ok_or_else(truncated_error)?;
        let body_length = i32::from_be_bytes(*body_length);
        let (body, unread) = usize::try_from(body_length)
            .ok()
            .and_then(|length| unread.split_at_checked(length))
            .ok_or_else(|| length_error("body length", i64::from(body_length), unread.len()))?;
        let (declared_length, properties) =
            unread.split_first_chunk().ok_or_else(|| length_error("properties length of", 2, unread.len()))?;
        let declared_length = i16::from_be_bytes(*declared_length);
        if usize::try_from(declared_length).ok() != Some(properties.len()) {
            return Err(length_error("properties length", i64::from(declared_length), properties.len()));
        }
        self.rest = rest;
        Ok(BatchMessage { flag: i32::from_be_bytes(*flag), body, properties })
    }
}

/// Appends one message, as a client does.
///
/// # Errors
/// The properties are longer than [`LENGTH_MAX`](super::properties::LENGTH_MAX).
pub fn encode(message: &BatchMessage<'_>, out: &mut BytesMut) -> Result<(), super::record::EncodeError> {
    let properties_length = super::record::properties_length(message.properties)?;
    out.put_u32((FIXED_FIELDS_BYTES + message.body.len() + message.properties.len()) as u32);
    // Magic and crc.
    out.put_u64(0);
    out.put_i32(message.flag);
    out.put_u32(message.body.len() as u32);
    out.put_slice(message.body);
    out.put_i16(properties_length);
    out.put_slice(message.properties);
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Encodes a batch whose messages are given as (flag, body, properties).
    fn encoded(parts: &[(i32, Vec<u8>, Vec<u8>)]) -> BytesMut {
        let mut out = BytesMut::new();
        for (flag, body, properties) in parts {
            let message = BatchMessage { flag: *flag, body, properties };
            encode(&message, &mut out).unwrap();
        }
        out
    }

    /// Asserts that decoding `body` yields the expected number of messages, or the expected error.
    fn assert_decodes(body: &[u8], expected: Result<usize, BatchError>) {
        let read: Result<Vec<_>, _> = messages(body).collect();
        assert_eq!(read.map(|messages| messages.len()), expected);
    }

    #[test]
    fn lengths_are_checked() {
        // The two messages have 30 and 22 bytes. In the first, the total size is at byte 0, the body length at byte 16
        // and the properties length at byte 24.
        let good = encoded(&[(1, b"body".to_vec(), b"a\x01b\x02".to_vec()), (2, vec![], vec![])]);
        assert_decodes(&good, Ok(2));
        assert_decodes(&[], Ok(0));
        let error = |index, field, length, left| Err(BatchError::Length { index, field, length, left });
        assert_decodes(&good[..good.len() - 1], error(1, "total size", 22, 21));
        assert_decodes(&good[..3], error(0, "fixed part of", 22, 3));
        let corrupted = |at: usize, value: &[u8]| {
            let mut bad = good.clone();
            bad[at..at + value.len()].copy_from_slice(value);
            bad
        };
        assert_decodes(&corrupted(0, &[0xFF; 4]), error(0, "total size", -1, 52));
        assert_decodes(&corrupted(0, &[0, 0, 0, 21]), error(0, "total size", 21, 52));
        assert_decodes(&corrupted(16, &[0x7F, 0xFF, 0xFF, 0xFF]), error(0, "body length", i64::from(i32::MAX), 10));
        assert_decodes(&corrupted(16, &[0, 0, 0, 9]), error(0, "properties length of", 2, 1));
        assert_decodes(&corrupted(24, &[0, 5]), error(0, "properties length", 5, 4));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..Default::default() })]
        #[test]
        fn batches_round_trip(parts in proptest::collection::vec((any::<i32>(), any::<Vec<u8>>(), any::<Vec<u8>>()), 0..5)) {
            let body = encoded(&parts);
            let read: Result<Vec<_>, _> = messages(&body).map(|message| message.map(|m| (m.flag, m.body.to_vec(), m.properties.to_vec()))).collect();
            prop_assert_eq!(read, Ok(parts));
        }

        #[test]
        fn any_bytes_are_read_without_panic(bytes in any::<Vec<u8>>()) {
            prop_assert!(messages(&bytes).count() <= bytes.len() / FIXED_FIELDS_BYTES + 1);
        }
    }
}
