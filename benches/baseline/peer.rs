//! Client connection of the baseline server, a minimal imitation of a broker that measures the machine's limit. It
//! turns each send into a response and into dummy records of a real record's size. A request's opaque is its ID, which
//! the response repeats.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;

use bytes::BytesMut;
use mqcontainer::protocol::codes::request;
use mqcontainer::protocol::frame;
use mqcontainer::protocol::headers::send::SendRequest;
use rustix::event::epoll::EventFlags;

use super::route::Route;

/// Maximum size of one read, unless a single frame is longer.
const READ_MAX: usize = 128 * 1024;
/// Size of a stored record without its body, topic and properties, but with their three length fields.
const RECORD_FIXED_BYTES: usize = 91;
/// Size of the properties that a broker adds (CLUSTER, MSG_REGION, TRACE_ON) minus the one it removes (WAIT).
const BROKER_PROPERTY_BYTES: usize = 52;
/// Size of the fixed fields of a message inside a batch.
const BATCH_FIXED_BYTES: usize = 22;

/// Template of a send response. `write_response` fills in the two leading lengths and the opaque.
const SEND_RESPONSE: &[u8] = b"\0\0\0\0\0\0\0\0{\"code\":0,\"extFields\":{\"queueId\":\"0\",\
    \"msgId\":\"7F000001000078BF0000000000000104\",\"TRACE_ON\":\"true\",\"MSG_REGION\":\"DefaultRegion\",\"queueOffset\":\"0\"},\
    \"flag\":1,\"language\":\"JAVA\",\"serializeTypeCurrentRPC\":\"JSON\",\"version\":513,\"opaque\":           }";
/// Number of spaces reserved for the opaque in the template, including its sign.
const OPAQUE_DIGITS: usize = 11;

pub struct Peer {
    pub socket: TcpStream,
    input: Vec<u8>,
    /// Number of valid bytes in `input`.
    filled: usize,
    output: Vec<u8>,
    /// Bytes that a record needs besides its body, as (single message, message in a batch). Each is computed from the
    /// first send of that kind.
    record_overhead: (Option<usize>, Option<usize>),
    /// Whether the socket's send buffer is full. Reading pauses until the pending output is written.
    blocked: bool,
}

impl Peer {
    pub fn new(socket: TcpStream) -> Peer {
        let input = vec![0; READ_MAX];
        Peer { socket, input, filled: 0, output: Vec::new(), record_overhead: (None, None), blocked: false }
    }

    /// Reads once and handles all complete frames. Returns false if the client has disconnected.
    pub fn read(&mut self, records: &mut Vec<u8>, route: &Route) -> bool {
        if self.blocked {
            return true;
        }
        match self.socket.read(&mut self.input[self.filled..]) {
            Ok(0) => return false,
            Ok(read) => self.filled += read,
            Err(error) => return error.kind() == ErrorKind::WouldBlock,
        }
        let mut start = 0;
        while let Some(length) = read_u32(&self.input[start..self.filled], 0) {
            let end = start + 4 + length;
            if end > self.filled {
                self.input.resize(self.input.len().max(4 + length), 0);
                break;
            }
            self.handle_frame(start, end, records, route);
            start = end;
        }
        self.input.copy_within(start..self.filled, 0);
        self.filled -= start;
        true
    }

    fn handle_frame(&mut self, start: usize, end: usize, records: &mut Vec<u8>, route: &Route) {
        let frame = &self.input[start..end];
        // A frame starts with its length, then one byte for the serialization type and three for the header length.
        let header_end = 8 + (read_u32(frame, 4).unwrap() & 0x00FF_FFFF);
        let (header, body) = (&frame[8..header_end], &frame[header_end..]);
        // Code 310 is SEND_MESSAGE_V2, and 320 is SEND_BATCH_MESSAGE.
        let record_overhead = if header.starts_with(b"{\"code\":310,") {
            *self
                .record_overhead
                .0
                .get_or_insert_with(|| overhead_from_header(frame, RECORD_FIXED_BYTES + BROKER_PROPERTY_BYTES))
        } else if header.starts_with(b"{\"code\":320,") {
            let per_message = RECORD_FIXED_BYTES + BROKER_PROPERTY_BYTES - BATCH_FIXED_BYTES;
            *self.record_overhead.1.get_or_insert_with(|| overhead_from_header(frame, per_message))
                * count_messages(body)
        } else {
            return self.output.extend_from_slice(&route.respond(frame));
        };
        records.extend_from_slice(body);
        records.resize(records.len() + record_overhead, 0);
        write_response(&mut self.output, opaque(header));
    }

    /// Writes all pending responses in one call. Returns the new epoll interest if it has to change.
    pub fn write(&mut self) -> std::io::Result<Option<EventFlags>> {
        let written = match self.output.is_empty() {
            true => 0,
            false => match self.socket.write(&self.output) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
                written => written?,
            },
        };
        self.output.drain(..written);
        let was_blocked = std::mem::replace(&mut self.blocked, !self.output.is_empty());
        Ok((was_blocked != self.blocked).then_some(if self.blocked { EventFlags::OUT } else { EventFlags::IN }))
    }
}

fn read_u32(bytes: &[u8], at: usize) -> Option<usize> {
    Some(u32::from_be_bytes(*bytes.get(at..)?.first_chunk()?) as usize)
}

/// Returns `fixed` plus the lengths of the topic and properties. Decoding the full header once per connection is
/// enough, because these lengths are the same in all of a client's sends.
#[cold]
fn overhead_from_header(frame: &[u8], fixed: usize) -> usize {
    let command = frame::decode(&mut BytesMut::from(frame)).unwrap().unwrap();
    assert!(matches!(command.code, request::SEND_MESSAGE_V2 | request::SEND_BATCH_MESSAGE), "{command:?}");
    let header = SendRequest::decode(&command.ext).unwrap();
    fixed + header.topic.len() + header.properties.unwrap_or_default().len()
}

/// Counts the messages in a batch body, where each message begins with its length.
fn count_messages(batch: &[u8]) -> usize {
    let (mut at, mut count) = (0, 0);
    while let Some(length) = read_u32(batch, at).filter(|length| *length > 0) {
        at += length;
        count += 1;
    }
    count
}

/// Returns the digits of the header's `opaque` field. The search starts at the end because earlier fields may contain
/// any text.
fn opaque(header: &[u8]) -> &[u8] {
    const NAME: &[u8] = b"\"opaque\":";
    let at = header.windows(NAME.len()).rposition(|window| window == NAME).unwrap() + NAME.len();
    let length = header[at..].iter().position(|byte| !byte.is_ascii_digit() && *byte != b'-').unwrap();
    &header[at..at + length]
}

fn write_response(output: &mut Vec<u8>, opaque: &[u8]) {
    let start = output.len();
    output.extend_from_slice(SEND_RESPONSE);
    let header_len = u32::try_from(SEND_RESPONSE.len() - 8).unwrap();
    output[start..start + 4].copy_from_slice(&(header_len + 4).to_be_bytes());
    output[start + 4..start + 8].copy_from_slice(&header_len.to_be_bytes());
    let opaque_start = output.len() - 1 - OPAQUE_DIGITS;
    output[opaque_start..opaque_start + opaque.len()].copy_from_slice(opaque);
}
