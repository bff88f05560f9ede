//! Decompression of a gRPC request. The format is recognized by its first bytes, so the `grpc-encoding` header need not
//! be extracted from every call. This module does no I/O.

use std::io::Read;

use bytes::buf::Reader;
use bytes::{Buf, Bytes};
use flate2::bufread::MultiGzDecoder;

use super::GrpcFailure;
use super::call::SMALL_MESSAGE_BYTES;
use super::frames::FrameError;
use crate::budget::Charge;

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// The maximum number of bytes that one step produces. Gzip can expand its input a thousandfold, so the output is
/// checked against the limit and the memory budget in steps, between which other tasks can run.
const STEP_BYTES: usize = 256 * 1024;

/// A request that is being decompressed.
pub(super) struct Inflater {
    decoder: MultiGzDecoder<Reader<Bytes>>,
    inflated: Vec<u8>,
    limit: usize,
}

impl Inflater {
    /// Starts to decompress a request that may grow to `limit` bytes.
    pub(super) fn new(compressed: Bytes, limit: usize) -> Result<Box<Inflater>, FrameError> {
        if !compressed.starts_with(&GZIP_MAGIC) {
            return Err(FrameError::UnsupportedCompression);
        }
        Ok(Box::new(Inflater { decoder: MultiGzDecoder::new(compressed.reader()), inflated: Vec::new(), limit }))
    }

    /// Decompresses the next part and adds its size to `charge`, the call's reservation in the memory budget. A request
    /// of at most `SMALL_MESSAGE_BYTES` is not charged. Returns the request once it is complete.
    pub(super) fn step(&mut self, charge: &mut Charge) -> Result<Option<Bytes>, GrpcFailure> {
        let added_bytes = (&mut self.decoder)
            .take(STEP_BYTES as u64)
            .read_to_end(&mut self.inflated)
            .map_err(|error| GrpcFailure::InvalidArgument(format!("the request is not valid gzip: {error}")))?;
        if self.inflated.len() > self.limit {
            let reason = format!("the decompressed request exceeds the limit of {} bytes", self.limit);
            return Err(GrpcFailure::ResourceExhausted(reason));
        }
        if self.inflated.len() > SMALL_MESSAGE_BYTES {
            charge.grow(added_bytes)?;
        }
        Ok((added_bytes < STEP_BYTES).then(|| std::mem::take(&mut self.inflated).into()))
    }
}
