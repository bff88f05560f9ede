//! The binary header of Java's `RocketMQSerializable`.
//!
//! ```text
//! code i16 | language u8 | version i16 | opaque i32 | flag i32 | remark length i32, text | fields length i32,
//!   ( name length i16, name | value length i32, value )*
//! ```
//!
//! An empty remark is decoded as `None`, as in Java. An empty field value is decoded as an empty string (Java decodes
//! it as null), because the client included it as "" in the request's ACL signature. As in Java, bytes that are not
//! UTF-8 become U+FFFD, but a header larger than `REPAIR_BYTES_MAX` is rejected if it has such bytes.

use std::borrow::Cow;

use bytes::{BufMut, BytesMut};

use super::{FrameError, MAX_EXT_FIELDS};
use crate::codes;
use crate::command::{Command, ExtFields};
use crate::json::REPAIR_BYTES_MAX;

pub(super) fn decode(header: &[u8]) -> Result<Command, FrameError> {
    let mut reader = Reader::new(header);
    let mut command = read_envelope(&mut reader)?;
    let remark = reader.read_i32_prefixed_str("remark")?;
    let fields_length = i32::from_be_bytes(reader.read_array("fields")?);
    let fields = reader.take("fields", fields_length)?;
    command.remark = (!remark.is_empty()).then(|| remark.into_owned());
    command.ext = read_fields(Reader { bytes: fields, ..reader })?;
    Ok(command)
}

/// Decodes only the envelope, which is the fixed-size start of the header: code, language, version, opaque and flag.
pub(super) fn decode_envelope(header: &[u8]) -> Result<Command, FrameError> {
    read_envelope(&mut Reader::new(header))
}

#[inline]
fn read_envelope(reader: &mut Reader<'_>) -> Result<Command, FrameError> {
    let code = i32::from(i16::from_be_bytes(reader.read_array("code")?));
    let [language] = reader.read_array("language")?;
    let version = i32::from(i16::from_be_bytes(reader.read_array("version")?));
    let opaque = i32::from_be_bytes(reader.read_array("opaque")?);
    let flag = i32::from_be_bytes(reader.read_array("flag")?);
    let mut command = Command { code, language, version, opaque, flag, ..Command::default() };
    if !command.is_response() {
        // Request codes such as POP_MESSAGE (200050) do not fit in 16 bits and arrive truncated.
        command.code = codes::restore_truncated_request(code);
    }
    Ok(command)
}

fn read_fields(mut reader: Reader<'_>) -> Result<ExtFields, FrameError> {
    let mut ext = ExtFields::default();
    if !reader.bytes.is_empty() {
        let expected_fields = 16;
        ext = ExtFields::with_capacity(expected_fields, reader.bytes.len());
    }
    while !reader.bytes.is_empty() {
        let name = reader.read_i16_prefixed_str("field name")?;
        let value = reader.read_i32_prefixed_str("field value")?;
        ext.set_text(&name, &value);
        if ext.len() > MAX_EXT_FIELDS {
            return Err(FrameError::TooManyFields);
        }
    }
    Ok(ext)
}

/// A cursor over the unread header bytes. The `field` argument of its methods names the value in errors.
struct Reader<'h> {
    bytes: &'h [u8],
    /// Whether bytes that are not UTF-8 are replaced with U+FFFD instead of rejected. Replacing them can triple the
    /// size of the text.
    replaces_invalid_utf8: bool,
}

impl<'h> Reader<'h> {
    fn new(header: &'h [u8]) -> Self {
        Reader { bytes: header, replaces_invalid_utf8: header.len() <= REPAIR_BYTES_MAX }
    }

    fn read_array<const N: usize>(&mut self, field: &'static str) -> Result<[u8; N], FrameError> {
        match self.bytes.split_first_chunk() {
            Some((value, rest)) => {
                self.bytes = rest;
                Ok(*value)
            }
            None => Err(FrameError::BinaryLength { field, length: N as i32, left: self.bytes.len() }),
        }
    }

    fn take(&mut self, field: &'static str, length: i32) -> Result<&'h [u8], FrameError> {
        let parts = usize::try_from(length).ok().and_then(|length| self.bytes.split_at_checked(length));
        match parts {
            Some((value, rest)) => {
                self.bytes = rest;
                Ok(value)
            }
            None => Err(FrameError::BinaryLength { field, length, left: self.bytes.len() }),
        }
    }

    fn read_i16_prefixed_str(&mut self, field: &'static str) -> Result<Cow<'h, str>, FrameError> {
        let length = i16::from_be_bytes(self.read_array(field)?);
        self.read_str(field, i32::from(length))
    }

    fn read_i32_prefixed_str(&mut self, field: &'static str) -> Result<Cow<'h, str>, FrameError> {
        let length = i32::from_be_bytes(self.read_array(field)?);
        self.read_str(field, length)
    }

    fn read_str(&mut self, field: &'static str, length: i32) -> Result<Cow<'h, str>, FrameError> {
        let bytes = self.take(field, length)?;
        match std::str::from_utf8(bytes) {
            Ok(text) => Ok(Cow::Borrowed(text)),
            Err(_) if self.replaces_invalid_utf8 => Ok(String::from_utf8_lossy(bytes)),
            Err(_) => Err(FrameError::NotUtf8 { field }),
        }
    }
}

/// Appends the binary header of `command` to `out`. The code and version are truncated to 16 bits, as in Java. A field
/// whose name exceeds 32767 bytes cannot be encoded and is omitted; no RocketMQ field has such a name.
pub(super) fn encode(command: &Command, out: &mut BytesMut) {
    out.put_i16(command.code as i16);
    out.put_u8(command.language);
    out.put_i16(command.version as i16);
    out.put_i32(command.opaque);
    out.put_i32(command.flag);
    write_i32_prefixed_str(out, command.remark.as_deref().unwrap_or_default());
    // Write a placeholder for the length of the fields, and fill it in once they are written.
    let length_position = out.len();
    out.put_i32(0);
    for (name, value) in command.ext.iter() {
        let Ok(name_length) = i16::try_from(name.len()) else {
            continue;
        };
        out.put_i16(name_length);
        out.put_slice(name.as_bytes());
        write_i32_prefixed_str(out, value);
    }
    let fields_length = (out.len() - length_position - 4) as u32;
    out[length_position..length_position + 4].copy_from_slice(&fields_length.to_be_bytes());
}

fn write_i32_prefixed_str(out: &mut BytesMut, text: &str) {
    out.put_u32(text.len() as u32);
    out.put_slice(text.as_bytes());
}
