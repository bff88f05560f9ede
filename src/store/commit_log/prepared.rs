//! Messages of which all is known that needs no store: where their parts are, their checksums, their codes for queue and index.
//!
//! Any task may prepare them. What is left to the store's owner is to number them and to copy their bytes; dispatch does not read them again.

use std::ops::Range;

use bytes::Bytes;
use smallvec::{SmallVec, smallvec};

use crate::protocol::batch;
use crate::protocol::properties::{self, PAIR_SEPARATOR, key};
use crate::protocol::record::{self, NewRecord};
use crate::store::dispatch::dispatcher::DispatchDigest;

/// A longer batch is not prepared: what is noted of a message is more than the least that it takes in a request.
const MESSAGES_MAX: usize = 4096;

/// Room for the properties that stock clients and a broker give every message.
const USUAL_PROPERTIES_BYTES: usize = 256;

/// One message, or a client's batch, without what all of them share.
#[derive(Debug)]
pub struct PreparedMessages {
    /// The body of the request.
    bytes: Bytes,
    /// Of a single message; those of a batch stand between its bodies.
    properties: Option<SmallVec<[u8; USUAL_PROPERTIES_BYTES]>>,
    messages: SmallVec<[PreparedMessage; 1]>,
}

#[derive(Debug)]
pub(crate) struct PreparedMessage {
    flag: i32,
    body: Range<usize>,
    properties: Range<usize>,
    pub(crate) crc: u32,
    pub(crate) digest: DispatchDigest,
}

impl PreparedMessages {
    /// One message; none if it needs more than a place in one queue.
    #[must_use]
    pub fn single(topic: &str, flag: i32, properties: &[u8], body: Bytes) -> Option<PreparedMessages> {
        let digest = DispatchDigest::new(topic, properties)?;
        let message =
            PreparedMessage { flag, body: 0..body.len(), properties: 0..0, crc: record::body_crc(&body), digest };
        Some(PreparedMessages {
            bytes: body,
            properties: Some(SmallVec::from_slice(properties)),
            messages: smallvec![message],
        })
    }

    /// The messages of a batch; none if one of them is such, or if it is no batch.
    #[must_use]
    pub fn batch(topic: &str, bytes: Bytes) -> Option<PreparedMessages> {
        let range_of = |part: &[u8]| {
            let start = part.as_ptr().addr() - bytes.as_ptr().addr();
            start..start + part.len()
        };
        let count = Some(batch::messages(&bytes).count()).filter(|count| (1..=MESSAGES_MAX).contains(count))?;
        let mut messages = SmallVec::with_capacity(count);
        for message in batch::messages(&bytes) {
            let batch::BatchMessage { flag, body, properties } = message.ok()?;
            let (crc, digest) = (record::body_crc(body), DispatchDigest::new(topic, properties)?);
            messages.push(PreparedMessage {
                flag,
                body: range_of(body),
                properties: range_of(properties),
                crc,
                digest,
            });
        }
        Some(PreparedMessages { bytes, properties: None, messages })
    }

    /// Gives a single message properties that it has not, and that neither queue nor index look at.
    pub fn add_properties(&mut self, extra: &str) {
        let Some(properties) = &mut self.properties else { return };
        if properties.last().is_some_and(|last| *last != PAIR_SEPARATOR) {
            properties.push(PAIR_SEPARATOR);
        }
        properties.extend_from_slice(extra.as_bytes());
    }

    /// Gives a single message the unique key that its producer has left out.
    pub fn add_unique_key(&mut self, topic: &str, unique_key: &str) {
        self.add_properties(&properties::from_pairs([(key::UNIQ_KEY, unique_key)]));
        self.messages[0].digest.add_unique_key(topic, unique_key);
    }

    /// They are stored: the request's memory is free.
    pub fn release(&mut self) {
        (self.bytes, self.messages) = Default::default();
    }

    /// Their records, with the rest of each taken from `shared`.
    pub(crate) fn records<'a>(
        &'a self,
        template: &'a NewRecord<'a>,
    ) -> impl ExactSizeIterator<Item = (NewRecord<'a>, &'a PreparedMessage)> {
        self.messages.iter().map(|message| {
            let properties = self.properties.as_deref().unwrap_or_else(|| &self.bytes[message.properties.clone()]);
            (
                NewRecord { flag: message.flag, body: &self.bytes[message.body.clone()], properties, ..*template },
                message,
            )
        })
    }
}
