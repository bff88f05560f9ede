//! The JSON header of a remoting frame. It is parsed directly into a [`Command`], and written without serde, in Java's
//! (alphabetical) key order.
//!
//! ```text
//! header -> fast_path: the form that stock clients send -> Command
//!             | anything else                                ^
//!             +-> tolerant: everything that Java accepts ----+-> or an error
//! ```
//!
//! Invariant, checked by a property test: whenever the fast path returns a command, the tolerant parser returns the
//! same one.

mod fast_path;
mod tolerant;

use bytes::{BufMut, BytesMut};

use super::FrameError;
use crate::codes::language;
use crate::command::Command;

pub(super) fn decode(header: &[u8]) -> Result<Command, FrameError> {
    fast_path::decode(header).map_or_else(|| tolerant::decode(header), Ok)
}

/// Upper bound on the size of a header that has no `extFields` entries and no remark text.
const HEADER_OVERHEAD_BYTES: usize = 192;
/// The size of one field's quotes, colon and comma.
const FIELD_OVERHEAD_BYTES: usize = 6;

/// Writes the keys in alphabetical order, as fastjson does. Empty `extFields` and an absent `remark` are omitted.
///
/// Usually no character needs escaping. One scan confirms that, and the header is then written into a presized buffer
/// without a capacity check for each piece. Fields that are forwarded unchanged are copied as they were received.
pub(super) fn encode(command: &Command, out: &mut BytesMut) {
    let (fields_text, remark) = (command.ext.text(), command.remark.as_deref().unwrap_or_default());
    if command.ext.received_json().is_some()
        || any_needs_escape(fields_text.as_bytes())
        || any_needs_escape(remark.as_bytes())
    {
        return write(command, out, write_escaped);
    }
    let start = out.len();
    out.resize(
        start + fields_text.len() + remark.len() + command.ext.len() * FIELD_OVERHEAD_BYTES + HEADER_OVERHEAD_BYTES,
        0,
    );
    let mut rest = &mut out[start..];
    write(command, &mut rest, |rest, text| rest.put_slice(text.as_bytes()));
    let unused = rest.len();
    out.truncate(out.len() - unused);
}

/// Writes the header. `write_text` writes the contents of each string, with or without escaping.
fn write<O: BufMut>(command: &Command, out: &mut O, write_text: impl Fn(&mut O, &str)) {
    write_number(out, b"{\"code\":", command.code);
    if let Some(object) = command.ext.received_json() {
        out.put_slice(b",\"extFields\":");
        out.put_slice(object);
    } else if !command.ext.is_empty() {
        out.put_slice(b",\"extFields\":");
        let mut prefix: &[u8] = b"{\"";
        for (name, value) in command.ext.iter() {
            out.put_slice(prefix);
            write_text(out, name);
            out.put_slice(b"\":\"");
            write_text(out, value);
            prefix = b"\",\"";
        }
        out.put_slice(b"\"}");
    }
    write_number(out, b",\"flag\":", command.flag);
    out.put_slice(b",\"language\":\"");
    out.put_slice(language::name(command.language).as_bytes());
    write_number(out, b"\",\"opaque\":", command.opaque);
    if let Some(remark) = &command.remark {
        out.put_slice(b",\"remark\":\"");
        write_text(out, remark);
        out.put_slice(b"\"");
    }
    write_number(out, b",\"serializeTypeCurrentRPC\":\"JSON\",\"version\":", command.version);
    out.put_slice(b"}");
}

fn write_number(out: &mut impl BufMut, prefix: &[u8], number: i32) {
    out.put_slice(prefix);
    out.put_slice(itoa::Buffer::new().format(number).as_bytes());
}

/// Returns whether this byte must be escaped in a JSON string.
fn needs_escape(byte: u8) -> bool {
    (byte == b'"') | (byte == b'\\') | (byte < 0x20)
}

/// Scans all bytes instead of stopping at the first match, so that the compiler can vectorize the loop.
fn any_needs_escape(text: &[u8]) -> bool {
    text.iter().fold(false, |found, byte| found | needs_escape(*byte))
}

/// Writes the contents of a JSON string with escapes. Runs that need no escaping are copied in one piece.
fn write_escaped(out: &mut BytesMut, text: &str) {
    let bytes = text.as_bytes();
    let mut copied = 0;
    for (position, byte) in bytes.iter().enumerate() {
        if !needs_escape(*byte) {
            continue;
        }
        out.put_slice(&bytes[copied..position]);
        copied = position + 1;
        match byte {
            b'"' => out.put_slice(b"\\\""),
            b'\\' => out.put_slice(b"\\\\"),
            b'\n' => out.put_slice(b"\\n"),
            b'\r' => out.put_slice(b"\\r"),
            b'\t' => out.put_slice(b"\\t"),
            control => {
                const HEX: &[u8; 16] = b"0123456789abcdef";
                out.put_slice(b"\\u00");
                out.put_u8(HEX[usize::from(control >> 4)]);
                out.put_u8(HEX[usize::from(control & 0xf)]);
            }
        }
    }
    out.put_slice(&bytes[copied..]);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::command::ExtFields;

    /// Asserts that both parsers agree, and returns whether the fast path accepted the header.
    fn takes_fast_path(header: &[u8]) -> bool {
        match fast_path::decode(header) {
            Some(command) => {
                assert_eq!(Ok(command), tolerant::decode(header), "{}", String::from_utf8_lossy(header));
                true
            }
            None => false,
        }
    }

    #[test]
    fn stock_client_headers_take_the_fast_path() {
        assert!(takes_fast_path(br#"{"code":310,"extFields":{"a":"group","i":"KEYS\u0001k\u0002TAGS\u0001\u00e4\u0002"},"flag":0,"language":"JAVA","opaque":12,"serializeTypeCurrentRPC":"JSON","version":513}"#));
        assert!(takes_fast_path(
            br#"{"code":0,"extFields":{},"flag":1,"language":"GO","opaque":-1,"remark":"a \"b\" \n","version":0}"#
        ));
        assert!(takes_fast_path(b"{}"));
    }

    #[test]
    fn unusual_headers_fall_back_to_the_tolerant_parser() {
        for header in [
            r#"{"code":01}"#,
            r#"{"code":1.5}"#,
            r#"{"code":99999999999}"#,
            r#"{"code":9223372036854775808}"#,
            r#"{"code":-9223372036854775808}"#,
            r#"{"code":"1"}"#,
            r#"{"code":1 }"#,
            r#"{"code":1}x"#,
            r#"{"code":1,}"#,
            r#"{"code":1"#,
            r#"{"other":1}"#,
            r#"{"remark":null}"#,
            r#"{"extFields":{"a":1}}"#,
            r#"{"extFields":{"a":"\ud83d\ude00"}}"#,
            r#"{"extFields":{"a":"\u00g0"}}"#,
            "{\"remark\":\"\u{1}\"}",
            "",
        ] {
            assert!(!takes_fast_path(header.as_bytes()), "{header}");
        }
        assert!(!takes_fast_path(b"{\"remark\":\"\xff\"}"));
    }

    /// Decodes a header with the `received` fields, edits them, and asserts that they are encoded as `expected`.
    #[track_caller]
    fn assert_forwarded_as(received: &str, edit: fn(&mut ExtFields), expected: &str) {
        let mut command = decode(format!(r#"{{"opaque":1,"extFields":{received},"code":310}}"#).as_bytes()).unwrap();
        command.opaque = 2;
        edit(&mut command.ext);
        let mut header = BytesMut::new();
        encode(&command, &mut header);
        assert!(header.starts_with(format!(r#"{{"code":310,{expected}"flag":"#).as_bytes()), "{header:?}");
        assert_eq!(decode(&header), Ok(command));
    }

    #[test]
    fn only_unchanged_fields_are_forwarded_verbatim() {
        let received = r#"{"a":"\u0041","b":"1"}"#;
        assert_forwarded_as(received, |_| (), r#""extFields":{"a":"\u0041","b":"1"},"#);
        assert_forwarded_as(received, |ext| ext.set("b", 2), r#""extFields":{"a":"A","b":"2"},"#);
        assert_forwarded_as(received, |ext| ext.set_text("c", ""), r#""extFields":{"a":"A","b":"1","c":""},"#);
        assert_forwarded_as(received, |ext| ext.remove("b"), r#""extFields":{"a":"A"},"#);
        assert_forwarded_as(received, ExtFields::clear, "");
    }

    #[test]
    fn a_repeated_name_is_forwarded_once() {
        for received in [r#"{"b":"hidden","b":"checked"}"#, r#"{"\u0062":"hidden","b":"checked"}"#] {
            assert_forwarded_as(received, |_| (), r#""extFields":{"b":"checked"},"#);
        }
    }

    /// The buffer for a header without escapes is presized and cannot grow, so the estimate must cover the worst case.
    #[test]
    fn the_presized_buffer_fits_the_longest_numbers_and_language_name() {
        let longest = (0..=u8::MAX).max_by_key(|number| language::name(*number).len());
        let mut command = Command { language: longest.unwrap(), remark: Some(String::new()), ..Command::default() };
        (command.code, command.version, command.opaque, command.flag) = (i32::MIN, i32::MIN, i32::MIN, i32::MIN);
        for field_count in 0..3 {
            let mut header = BytesMut::from(&b"before"[..]);
            encode(&command, &mut header);
            assert_eq!(decode(&header[6..]), Ok(command.clone()));
            command.ext.set(&field_count.to_string(), "");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..Default::default() })]
        #[test]
        fn encoded_headers_take_the_fast_path(
            numbers in any::<(i32, i32, i32, i32)>(),
            remark in proptest::option::of(".{0,12}"),
            fields in proptest::collection::vec(("[a-z]{0,6}", ".{0,20}"), 0..6),
        ) {
            let mut command = Command { remark, ..Command::default() };
            (command.code, command.version, command.opaque, command.flag) = numbers;
            for (name, value) in &fields {
                command.ext.set_text(name, value);
            }
            let mut header = BytesMut::new();
            encode(&command, &mut header);
            prop_assert!(takes_fast_path(&header));
            prop_assert_eq!(decode(&header), Ok(command));
            let mut forwarded = BytesMut::new();
            encode(&decode(&header).unwrap(), &mut forwarded);
            prop_assert_eq!(forwarded, header);
        }

        #[test]
        fn both_parsers_agree(header in r#"(\{|\}|"code":|"remark":|"extFields":\{|"a":|"b":|,|"x"|"\\u00e9"|"\\t"|-|0|17| ){0,12}"#) {
            takes_fast_path(header.as_bytes());
            let in_braces = format!("{{{header}}}");
            takes_fast_path(in_braces.as_bytes());
        }
    }
}
