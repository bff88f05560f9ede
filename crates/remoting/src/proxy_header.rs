//! HAProxy's PROXY protocol header (v1 text, v2 binary), which a load balancer puts before the first frame. It is
//! unrelated to the RocketMQ Proxy. This module does no I/O.
//!
//! Format: <https://www.haproxy.org/download/2.9/doc/proxy-protocol.txt>; Java accepts it through Netty's
//! `HAProxyMessageDecoder` (`NettyRemotingServer.HandshakeHandler`). Only the source address is used; the optional
//! type-length-value extensions (TLVs) of v2 are skipped.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

const V1_START: &[u8] = b"PROXY ";
/// Maximum length of a v1 header, including its CRLF, according to the specification.
const V1_LENGTH_MAX: usize = 107;
const V2_START: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// Length of the fixed part of a v2 header: `V2_START`, version and command, address family, and length of the rest.
const V2_FIXED_BYTES: usize = 16;
/// Maximum accepted length of a v2 header after its fixed part. The specification allows 65535 bytes, but real headers
/// with TLVs need only a few hundred.
const V2_REST_BYTES_MAX: usize = 4096;

/// The result of checking a connection's first bytes for a PROXY header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeaderDetection {
    /// The connection starts with something other than a PROXY header, such as a frame.
    Absent,
    /// The bytes so far are a prefix of a header.
    Incomplete,
    /// A complete header.
    Header {
        /// The header's length in bytes.
        length: usize,
        /// The client's address. It is absent for health checks of the balancer (LOCAL, UNKNOWN, unix sockets).
        source: Option<SocketAddr>,
    },
    /// The bytes start like a header but are malformed.
    Invalid(&'static str),
}

/// Checks the first bytes of a connection.
#[must_use]
pub fn detect(input: &[u8]) -> HeaderDetection {
    if matches_prefix(input, V1_START) {
        detect_v1(input)
    } else if matches_prefix(input, V2_START) {
        detect_v2(input)
    } else {
        HeaderDetection::Absent
    }
}

/// Whether the shorter of `input` and `start` is a prefix of the other.
fn matches_prefix(input: &[u8], start: &[u8]) -> bool {
    input.iter().zip(start).all(|(actual, expected)| actual == expected)
}

fn detect_v1(input: &[u8]) -> HeaderDetection {
    let head = &input[..input.len().min(V1_LENGTH_MAX)];
    let Some(line_length) = head.windows(2).position(|pair| pair == b"\r\n") else {
        return if input.len() < V1_LENGTH_MAX {
            HeaderDetection::Incomplete
        } else {
            HeaderDetection::Invalid("PROXY v1 header without end of line in 107 bytes")
        };
    };
    let Ok(line) = std::str::from_utf8(&head[..line_length]) else {
        return HeaderDetection::Invalid("PROXY v1 header is not ASCII");
    };
    let length = line_length + 2;
    let words: Vec<&str> = line.split(' ').collect();
    match words.as_slice() {
        ["PROXY", "UNKNOWN", ..] => HeaderDetection::Header { length, source: None },
        ["PROXY", "TCP4" | "TCP6", source, _, port, _] => match (source.parse::<IpAddr>(), port.parse::<u16>()) {
            (Ok(ip), Ok(port)) => HeaderDetection::Header { length, source: Some(SocketAddr::new(ip, port)) },
            _ => HeaderDetection::Invalid("PROXY v1 header with an unreadable source address"),
        },
        _ => HeaderDetection::Invalid("PROXY v1 header is neither TCP4, TCP6 nor UNKNOWN"),
    }
}

fn detect_v2(input: &[u8]) -> HeaderDetection {
    let Some((fixed, rest)) = input.split_first_chunk::<V2_FIXED_BYTES>() else {
        return HeaderDetection::Incomplete;
    };
    let [.., version_command, family, high, low] = *fixed;
    let rest_length = usize::from(u16::from_be_bytes([high, low]));
    if version_command >> 4 != 2 {
        return HeaderDetection::Invalid("PROXY v2 header of another version");
    }
    if rest_length > V2_REST_BYTES_MAX {
        return HeaderDetection::Invalid("PROXY v2 header of more than 4096 bytes");
    }
    let Some(addresses) = rest.get(..rest_length) else {
        return HeaderDetection::Incomplete;
    };
    let length = V2_FIXED_BYTES + rest_length;
    // Command 0 is LOCAL and 1 is PROXY. The address families are 0 (unspecified), 1 (IPv4), 2 (IPv6) and 3 (Unix).
    match (version_command & 0x0f, family >> 4) {
        (0, _) | (1, 0 | 3) => HeaderDetection::Header { length, source: None },
        (1, 1) => header_with_source(length, source_v4(addresses)),
        (1, 2) => header_with_source(length, source_v6(addresses)),
        _ => HeaderDetection::Invalid("PROXY v2 header with an unknown command or address family"),
    }
}

fn header_with_source(length: usize, source: Option<SocketAddr>) -> HeaderDetection {
    match source {
        Some(_) => HeaderDetection::Header { length, source },
        None => HeaderDetection::Invalid("PROXY v2 header is too short for its addresses"),
    }
}

/// Reads the source from an IPv4 address block: source and destination address (4 bytes each), then their ports (2
/// bytes each).
fn source_v4(addresses: &[u8]) -> Option<SocketAddr> {
    let fields: &[u8; 12] = addresses.first_chunk()?;
    let [a, b, c, d, _, _, _, _, high, low, _, _] = *fields;
    Some(SocketAddr::new(Ipv4Addr::new(a, b, c, d).into(), u16::from_be_bytes([high, low])))
}

/// Reads the source from an IPv6 address block: source and destination address (16 bytes each), then their ports (2
/// bytes each).
fn source_v6(addresses: &[u8]) -> Option<SocketAddr> {
    let fields: &[u8; 36] = addresses.first_chunk()?;
    let source: &[u8; 16] = fields.first_chunk()?;
    let port: &[u8; 2] = fields.get(32..)?.first_chunk()?;
    Some(SocketAddr::new(Ipv6Addr::from(*source).into(), u16::from_be_bytes(*port)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(input: &[u8], expected: HeaderDetection) {
        assert_eq!(detect(input), expected, "{}", String::from_utf8_lossy(input));
    }

    fn header(length: usize, source: &str) -> HeaderDetection {
        HeaderDetection::Header { length, source: Some(source.parse().unwrap()) }
    }

    /// Builds a v2 header. `command` 0x21 is PROXY and 0x20 is LOCAL. `family` 0x11 is TCP over IPv4, and 0x21 over
    /// IPv6.
    fn v2(command: u8, family: u8, addresses: &[u8]) -> Vec<u8> {
        let mut bytes = V2_START.to_vec();
        bytes.extend([command, family]);
        bytes.extend((addresses.len() as u16).to_be_bytes());
        bytes.extend(addresses);
        bytes
    }

    #[test]
    fn frames_are_not_headers() {
        check(&[0, 0, 0, 20, 0, 0], HeaderDetection::Absent);
        check(b"GET / HTTP/1.1", HeaderDetection::Absent);
        check(b"PROXIMITY", HeaderDetection::Absent);
        check(b"\r\n\r\nquit", HeaderDetection::Absent);
    }

    #[test]
    fn parses_v1_headers() {
        check(b"PROXY TCP4 10.0.0.1 10.0.0.2 5000 10911\r\nrest", header(41, "10.0.0.1:5000"));
        check(b"PROXY TCP6 ::1 ::2 5000 10911\r\n", header(31, "[::1]:5000"));
        check(b"PROXY UNKNOWN\r\n", HeaderDetection::Header { length: 15, source: None });
        check(
            b"PROXY TCP4 10.0.0.300 10.0.0.2 5000 1\r\n",
            HeaderDetection::Invalid("PROXY v1 header with an unreadable source address"),
        );
        check(b"PROXY UDP4\r\n", HeaderDetection::Invalid("PROXY v1 header is neither TCP4, TCP6 nor UNKNOWN"));
        check(
            &[b"PROXY ".as_slice(), &[b'x'; 200]].concat(),
            HeaderDetection::Invalid("PROXY v1 header without end of line in 107 bytes"),
        );
    }

    #[test]
    fn parses_v2_headers() {
        let v4 = [10, 0, 0, 1, 10, 0, 0, 2, 0x13, 0x88, 0, 1, 9, 9, 9];
        check(&v2(0x21, 0x11, &v4), header(31, "10.0.0.1:5000"));
        let mut v6 = [0u8; 36];
        v6[15] = 1;
        v6[32..34].copy_from_slice(&5000u16.to_be_bytes());
        check(&v2(0x21, 0x21, &v6), header(52, "[::1]:5000"));
        check(&v2(0x20, 0, &[]), HeaderDetection::Header { length: 16, source: None });
        check(&v2(0x21, 0x11, &v4[..8]), HeaderDetection::Invalid("PROXY v2 header is too short for its addresses"));
        check(&v2(0x31, 0x11, &v4), HeaderDetection::Invalid("PROXY v2 header of another version"));
        check(&v2(0x21, 0x11, &[0; 5000]), HeaderDetection::Invalid("PROXY v2 header of more than 4096 bytes"));
    }

    #[test]
    fn every_prefix_of_a_header_is_incomplete() {
        let v4 = [10, 0, 0, 1, 10, 0, 0, 2, 0x13, 0x88, 0, 1];
        for whole in [b"PROXY TCP4 1.2.3.4 5.6.7.8 1 2\r\n".to_vec(), v2(0x21, 0x11, &v4)] {
            for end in 0..whole.len() {
                check(&whole[..end], HeaderDetection::Incomplete);
            }
        }
    }
}
