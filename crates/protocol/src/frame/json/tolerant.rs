//! Fallback parser for JSON headers, which follows the lenient rules of Java's fastjson. Keys match in any letter case,
//! unknown keys are skipped, nulls count as absent, numbers may be quoted, field values may be numbers or booleans, and
//! the language may be a name or a number. A header that is not standard JSON is first rewritten as standard JSON, in
//! the same way as a request body. No document tree is built; serde_json limits nesting to 128.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};

use super::super::{FrameError, MAX_EXT_FIELDS};
use crate::codes::language;
use crate::command::{Command, ExtFields};
use crate::json::{self, Coerced};

pub(super) fn decode(header: &[u8]) -> Result<Command, FrameError> {
    decode_standard(header).or_else(|error| match json::standardize_request(header) {
        Ok(standard) => decode_standard(&standard),
        Err(_) => Err(error),
    })
}

fn decode_standard(header: &[u8]) -> Result<Command, FrameError> {
    let mut command = Command::default();
    let mut deserializer = serde_json::Deserializer::from_slice(header);
    deserializer
        .deserialize_map(HeaderVisitor(&mut command))
        .and_then(|()| deserializer.end())
        .map_err(|error| FrameError::Json(error.to_string()))?;
    if command.ext.len() > MAX_EXT_FIELDS {
        return Err(FrameError::TooManyFields);
    }
    Ok(command)
}

const KEYS: [(&str, Key); 7] = [
    ("code", Key::Code),
    ("language", Key::Language),
    ("version", Key::Version),
    ("opaque", Key::Opaque),
    ("flag", Key::Flag),
    ("remark", Key::Remark),
    ("extFields", Key::ExtFields),
];

/// A top-level key of the header object.
#[derive(Clone, Copy)]
enum Key {
    Code,
    Language,
    Version,
    Opaque,
    Flag,
    Remark,
    ExtFields,
    Unknown,
}

impl<'de> serde::Deserialize<'de> for Key {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct KeyVisitor;
        impl Visitor<'_> for KeyVisitor {
            type Value = Key;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a header key")
            }
            fn visit_str<E: Error>(self, key: &str) -> Result<Key, E> {
                let known = KEYS.iter().find(|(name, _)| json::is_same_name(name, key));
                Ok(known.map_or(Key::Unknown, |(_, key)| *key))
            }
        }
        deserializer.deserialize_identifier(KeyVisitor)
    }
}

struct HeaderVisitor<'c>(&'c mut Command);

impl<'de> Visitor<'de> for HeaderVisitor<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a header object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let command = self.0;
        while let Some(key) = map.next_key()? {
            match key {
                Key::Code => command.code = map.next_value::<Coerced<_>>()?.0,
                Key::Language => command.language = map.next_value_seed(LanguageSeed)?,
                Key::Version => command.version = map.next_value::<Coerced<_>>()?.0,
                Key::Opaque => command.opaque = map.next_value::<Coerced<_>>()?.0,
                Key::Flag => command.flag = map.next_value::<Coerced<_>>()?.0,
                Key::Remark => command.remark = map.next_value::<Coerced<_>>()?.0,
                Key::ExtFields => map.next_value_seed(ExtSeed(&mut command.ext))?,
                Key::Unknown => {
                    map.next_value::<IgnoredAny>()?;
                }
            }
        }
        Ok(())
    }
}

/// Reads `language`, which may be a name, a number or null. (A "seed" is serde's stateful deserializer.)
struct LanguageSeed;

impl<'de> DeserializeSeed<'de> for LanguageSeed {
    type Value = u8;
    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<u8, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl Visitor<'_> for LanguageSeed {
    type Value = u8;
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a language name or number")
    }
    fn visit_str<E: Error>(self, name: &str) -> Result<u8, E> {
        Ok(language::number(name))
    }
    fn visit_u64<E: Error>(self, number: u64) -> Result<u8, E> {
        Ok(u8::try_from(number).unwrap_or(language::OTHER))
    }
    fn visit_i64<E: Error>(self, number: i64) -> Result<u8, E> {
        Ok(u8::try_from(number).unwrap_or(language::OTHER))
    }
    fn visit_unit<E: Error>(self) -> Result<u8, E> {
        Ok(language::JAVA)
    }
}

/// Reads `extFields`, which is an object or null, into the command's fields.
struct ExtSeed<'e>(&'e mut ExtFields);

impl<'de> DeserializeSeed<'de> for ExtSeed<'_> {
    type Value = ();
    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ExtSeed<'_> {
    type Value = ();
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object of header fields")
    }
    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Ok(())
    }
    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let ext = self.0;
        while map.next_key_seed(NameSeed(ext))?.is_some() {
            map.next_value_seed(ValueSeed(ext))?;
            if ext.len() > MAX_EXT_FIELDS {
                return Err(A::Error::custom(FrameError::TooManyFields));
            }
        }
        Ok(())
    }
}

/// Starts a field with its name. `ValueSeed` then completes or drops the field.
struct NameSeed<'e>(&'e mut ExtFields);

impl<'de> DeserializeSeed<'de> for NameSeed<'_> {
    type Value = ();
    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_identifier(self)
    }
}

impl Visitor<'_> for NameSeed<'_> {
    type Value = ();
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a field name")
    }
    fn visit_str<E: Error>(self, name: &str) -> Result<(), E> {
        self.0.begin_field(name);
        Ok(())
    }
}

/// Completes the started field with its value as text, or drops the field if the value is null, an object or a list.
struct ValueSeed<'e>(&'e mut ExtFields);

impl<'de> DeserializeSeed<'de> for ValueSeed<'_> {
    type Value = ();
    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueSeed<'_> {
    type Value = ();
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a field value")
    }
    fn visit_str<E: Error>(self, value: &str) -> Result<(), E> {
        self.0.finish_field(value);
        Ok(())
    }
    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        self.0.finish_field(value);
        Ok(())
    }
    fn visit_i64<E: Error>(self, value: i64) -> Result<(), E> {
        self.0.finish_field(value);
        Ok(())
    }
    fn visit_u64<E: Error>(self, value: u64) -> Result<(), E> {
        self.0.finish_field(value);
        Ok(())
    }
    fn visit_f64<E: Error>(self, value: f64) -> Result<(), E> {
        self.0.finish_field(value);
        Ok(())
    }
    /// A null value means that the field is absent.
    fn visit_unit<E: Error>(self) -> Result<(), E> {
        self.0.abandon_field();
        Ok(())
    }
    /// RocketMQ has no header field whose value is an object or a list, so such a field is skipped like an unknown key.
    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        self.0.abandon_field();
        while map.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {}
        Ok(())
    }
    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<(), A::Error> {
        self.0.abandon_field();
        while seq.next_element::<IgnoredAny>()?.is_some() {}
        Ok(())
    }
}
