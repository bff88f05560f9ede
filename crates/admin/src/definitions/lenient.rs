//! Reads the fields of a definition in all the forms that the configuration accepts: numbers and booleans in quotes,
//! keywords in any letter case, and a list as one text.

use std::fmt::Display;

use mqcontainer_protocol::typed_text::{boolean, keyword, list_items};
use serde::de::value::{SeqDeserializer, StrDeserializer};
use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer, IntoDeserializer, MapAccess, Visitor};
use toml::Value;

/// The reason why an entry is invalid.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub(super) struct Invalid {
    /// The entry's field that is at fault, if it is a single one.
    pub field: Option<String>,
    reason: String,
}

impl From<String> for Invalid {
    fn from(reason: String) -> Invalid {
        Invalid { field: None, reason }
    }
}

impl de::Error for Invalid {
    fn custom<T: Display>(message: T) -> Invalid {
        Invalid::from(message.to_string())
    }
}

pub(super) fn read<T: DeserializeOwned>(value: Value) -> Result<T, Invalid> {
    T::deserialize(Lenient(value))
}

/// A value that is converted to the type which its field asks for.
struct Lenient(Value);

impl Lenient {
    fn expected(&self, form: &str) -> Invalid {
        Invalid::from(format!("expected {form}, not {}", self.0))
    }

    fn into_text(self) -> Result<String, Invalid> {
        match self.0 {
            Value::String(text) => Ok(text),
            Value::Array(_) | Value::Table(_) | Value::Float(_) => Err(self.expected("a text in quotes")),
            other => Ok(other.to_string()),
        }
    }
}

/// Splits a text into the items of a list. It stays whole if it has none, because an empty list can mean "all", or if an
/// item is a number, because "1,500" is ambiguous.
fn split(value: Value) -> Vec<Value> {
    let items = Vec::from_iter(list_items(value.as_str().unwrap_or_default()).map(Value::from));
    let is_number = |item: &Value| item.as_str().is_some_and(|text| text.parse::<i64>().is_ok());
    if items.is_empty() || items.iter().any(is_number) { vec![value] } else { items }
}

impl<'de> Deserializer<'de> for Lenient {
    type Error = Invalid;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Invalid> {
        match self.0 {
            Value::String(text) => visitor.visit_string(text),
            Value::Integer(number) => visitor.visit_i64(number),
            Value::Float(number) => visitor.visit_f64(number),
            Value::Boolean(flag) => visitor.visit_bool(flag),
            Value::Datetime(time) => visitor.visit_string(time.to_string()),
            Value::Array(items) => {
                SeqDeserializer::<_, Invalid>::new(items.into_iter().map(Lenient)).deserialize_any(visitor)
            }
            Value::Table(table) => {
                visitor.visit_map(Fields { remaining: Vec::from_iter(table).into_iter(), current: None })
            }
        }
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Invalid> {
        let flag = self.0.as_bool().or_else(|| boolean(self.0.as_str()?));
        visitor.visit_bool(flag.ok_or_else(|| self.expected("true or false"))?)
    }

    fn deserialize_i64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Invalid> {
        let number = self.0.as_integer().or_else(|| self.0.as_str()?.trim().parse().ok());
        let number = number.ok_or_else(|| self.expected("a whole number"))?;
        visitor.visit_i64::<Invalid>(number).map_err(|_| Invalid::from(format!("{number} is out of range")))
    }

    fn deserialize_i32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Invalid> {
        self.deserialize_i64(visitor)
    }

    fn deserialize_u32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Invalid> {
        self.deserialize_i64(visitor)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Invalid> {
        visitor.visit_string(self.into_text()?)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Invalid> {
        visitor.visit_some(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Invalid> {
        let items = match self.0 {
            Value::Array(items) => items,
            single => vec![single],
        };
        Lenient(Value::Array(items.into_iter().flat_map(split).collect())).deserialize_any(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Invalid> {
        let text = self.into_text()?;
        visitor.visit_enum(StrDeserializer::<Invalid>::new(keyword(&text, variants).unwrap_or(&text)))
    }

    serde::forward_to_deserialize_any! {
        i8 i16 u8 u16 u64 f32 f64 char str bytes byte_buf unit unit_struct newtype_struct tuple tuple_struct map struct
        identifier ignored_any
    }
}

impl<'de> IntoDeserializer<'de, Invalid> for Lenient {
    type Deserializer = Lenient;

    fn into_deserializer(self) -> Lenient {
        self
    }
}

/// The fields of a table. It adds their names to errors.
struct Fields {
    remaining: std::vec::IntoIter<(String, Value)>,
    current: Option<(String, Value)>,
}

impl<'de> MapAccess<'de> for Fields {
    type Error = Invalid;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Invalid> {
        self.current = self.remaining.next();
        let Some((name, _)) = &self.current else { return Ok(None) };
        let key = seed.deserialize(StrDeserializer::<Invalid>::new(name));
        key.map(Some).map_err(|error| Invalid { field: Some(name.clone()), ..error })
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Invalid> {
        let Some((name, value)) = self.current.take() else { unreachable!("serde reads a key before its value") };
        let result = seed.deserialize(Lenient(value));
        result.map_err(|error| Invalid { reason: format!("{name}: {error}"), field: Some(name) })
    }
}
