//! Compression of message bodies, in the formats of RocketMQ's clients.

use std::io::{self, Read, Write};

use flate2::read::{MultiGzDecoder, ZlibDecoder};
use flate2::write::ZlibEncoder;
use lz4_flex::frame::{FrameDecoder, FrameEncoder};
use mqcontainer_protocol::sys_flag::{COMPRESSED, COMPRESSION_TYPE_MASK};
use ruzstd::decoding::StreamingDecoder;
use ruzstd::encoding::{CompressionLevel, compress_to_vec};

/// Maximum size of a decompressed body. A few kilobytes can otherwise expand to gigabytes.
pub const DECOMPRESSED_BYTES_MAX: usize = 64 << 20;

/// The start of a gzip stream. No zlib stream starts like this.
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// A compression format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    /// zlib, which every client can read.
    Zlib,
    /// The LZ4 frame format.
    Lz4,
    /// Zstandard.
    Zstd,
}

impl Compression {
    /// Returns the bits that mark this format in a message's system flag. The type values are those of Java's
    /// `MessageSysFlag`.
    pub(super) fn sys_flag(self) -> i32 {
        COMPRESSED
            | match self {
                Compression::Lz4 => 0x100,
                Compression::Zstd => 0x200,
                Compression::Zlib => 0x300,
            }
    }

    /// Returns the format that a system flag names, or `None` if the body is not compressed. Older clients set no type
    /// bits and always use zlib.
    pub(super) fn from_sys_flag(sys_flag: i32) -> io::Result<Option<Compression>> {
        match sys_flag & COMPRESSION_TYPE_MASK {
            _ if sys_flag & COMPRESSED == 0 => Ok(None),
            0x100 => Ok(Some(Compression::Lz4)),
            0x200 => Ok(Some(Compression::Zstd)),
            0 | 0x300 => Ok(Some(Compression::Zlib)),
            other => Err(io::Error::other(format!("unknown compression type {}", other >> 8))),
        }
    }

    /// Compresses a body.
    ///
    /// # Errors
    /// The encoder fails.
    pub fn compress(self, body: &[u8]) -> io::Result<Vec<u8>> {
        match self {
            Compression::Zlib => {
                let mut encoder = ZlibEncoder::new(Vec::new(), flate2::Compression::default());
                encoder.write_all(body)?;
                encoder.finish()
            }
            Compression::Lz4 => {
                let mut encoder = FrameEncoder::new(Vec::new());
                encoder.write_all(body)?;
                Ok(encoder.finish()?)
            }
            Compression::Zstd => Ok(compress_to_vec(body, CompressionLevel::Fastest)),
        }
    }

    /// Decompresses a body.
    ///
    /// # Errors
    /// The body is corrupt, or expands to more than `bytes_max`.
    pub fn decompress(self, body: &[u8], bytes_max: usize) -> io::Result<Vec<u8>> {
        let decompressed = self.decompress_start(body, bytes_max.saturating_add(1))?;
        if decompressed.len() > bytes_max {
            return Err(io::Error::other(format!("it expands to more than {bytes_max} bytes")));
        }
        Ok(decompressed)
    }

    /// Returns at most the first `length` bytes of the decompressed body.
    pub(super) fn decompress_start(self, body: &[u8], length: usize) -> io::Result<Vec<u8>> {
        let decoder: Box<dyn Read + '_> = match self {
            // A Proxy stores the gzip body of a gRPC client with the flag of zlib.
            Compression::Zlib if body.starts_with(&GZIP_MAGIC) => Box::new(MultiGzDecoder::new(body)),
            Compression::Zlib => Box::new(ZlibDecoder::new(body)),
            Compression::Lz4 => Box::new(FrameDecoder::new(body)),
            Compression::Zstd => {
                let decoder = StreamingDecoder::new_with_max_window_size(body, DECOMPRESSED_BYTES_MAX as u64);
                Box::new(decoder.map_err(io::Error::other)?)
            }
        };
        let mut decompressed = Vec::new();
        decoder.take(length as u64).read_to_end(&mut decompressed)?;
        Ok(decompressed)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    const FORMATS: [Compression; 3] = [Compression::Zlib, Compression::Lz4, Compression::Zstd];

    #[test]
    fn decompression_stops_at_the_limit() {
        for format in FORMATS {
            let compressed = format.compress(&[0; 100_000]).unwrap();
            assert_eq!(format.decompress(&compressed, 100_000).unwrap().len(), 100_000);
            let error = format.decompress(&compressed, 99_999).unwrap_err();
            assert_eq!(error.to_string(), "it expands to more than 99999 bytes", "{format:?}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 64, ..ProptestConfig::default() })]

        #[test]
        fn bodies_round_trip_and_corrupt_ones_obey_the_size_limit(body: Vec<u8>, index: prop::sample::Index, byte: u8) {
            for format in FORMATS {
                prop_assert_eq!(Compression::from_sys_flag(format.sys_flag()).unwrap(), Some(format));
                let mut compressed = format.compress(&body).unwrap();
                prop_assert_eq!(&format.decompress(&compressed, 1024).unwrap(), &body);
                *index.get_mut(&mut compressed) = byte;
                prop_assert!(format.decompress(&compressed, 1024).map_or(true, |body| body.len() <= 1024));
            }
        }
    }
}
