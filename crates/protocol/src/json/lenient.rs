//! Lenient deserialization that coerces mistyped values as fastjson does. Clients rely on this: the Go client quotes
//! the numbers in `codeSet`, and the C++ client (also used by Python and Node) quotes `subVersion` and writes enums as
//! ordinals.
//!
//! ```text
//!   expected   given            read as
//!   number     "97", 97.0       97
//!   bool       "True", 0, 1     true, false, true
//!   string     97, true         "97", "true"
//!   enum       1                the second constant
//! ```
//!
//! The names of struct fields and enum constants match in any letter case, because the C# client NewLife.RocketMQ
//! capitalizes them. As in fastjson 1, underscores and hyphens are ignored too. An object that contains the same field
//! in two spellings is rejected: access control might otherwise check a different value from the one that a Java broker
//! behind the Proxy uses. The keys of maps are data and stay as they are.
//!
//! Well-typed bodies are read with this deserializer too, because a second, strict one would double the code that is
//! generated for each body type.

use std::fmt;

use serde::Deserialize;
use serde::de::value::{self, StrDeserializer};
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, Error, IntoDeserializer, MapAccess, SeqAccess, Visitor,
};

use crate::headers::read_boolean;

/// Reads JSON with standard syntax, coercing its values to the types of `T`.
pub(super) fn read<T: DeserializeOwned>(json: &[u8]) -> Result<T, serde_json::Error> {
    let mut reader = serde_json::Deserializer::from_slice(json);
    let value = T::deserialize(Lenient(&mut reader))?;
    reader.end()?;
    Ok(value)
}

/// Returns whether two names are equal apart from letter case, underscores and hyphens, as fastjson 1 compares them.
pub fn is_same_name(one: &str, other: &str) -> bool {
    fn normalized(name: &str) -> impl Iterator<Item = u8> {
        name.bytes().filter(|byte| !matches!(byte, b'_' | b'-')).map(|byte| byte.to_ascii_lowercase())
    }
    normalized(one).eq(normalized(other))
}

/// Returns the entry of `names` that `given` refers to. An exact match takes precedence.
fn find_name(names: &[&'static str], given: &str) -> Option<&'static str> {
    let exact = names.iter().find(|name| **name == given);
    exact.or_else(|| names.iter().find(|name| is_same_name(name, given))).copied()
}

/// `#[serde(deserialize_with = "enum_or_default")]`: reads an unknown enum constant as the default (fastjson reads it
/// as null). Do not use it for an enum that selects an action, because the default would then do something that the
/// client did not ask for.
pub(crate) fn enum_or_default<'de, D: Deserializer<'de>, T: DeserializeOwned + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    let name_or_ordinal = String::deserialize(deserializer)?;
    Ok(T::deserialize(Lenient(StrDeserializer::<value::Error>::new(&name_or_ordinal))).unwrap_or_default())
}

/// A value that is coerced to `T` even if the deserializer is a strict one.
pub(crate) struct Coerced<T>(pub(crate) T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Coerced<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::deserialize(Lenient(deserializer)).map(Coerced)
    }
}

/// Wraps a deserializer so that values are coerced to the target type. It also wraps maps, sequences and seeds, so that
/// coercion reaches nested values.
struct Lenient<T>(T);

/// Implements `deserialize_*` methods that accept any JSON value and coerce it with the given visitor.
macro_rules! coerce_with {
    ($($method:ident)* => $visitor_type:ident) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
            self.0.deserialize_any($visitor_type(visitor))
        })*
    };
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Lenient<D> {
    type Error = D::Error;

    coerce_with!(deserialize_bool => BoolVisitor);
    coerce_with!(deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 => NumberVisitor);
    coerce_with!(deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 => NumberVisitor);
    coerce_with!(deserialize_str deserialize_string => StringVisitor);

    /// Passes the value through unchanged, because there is no target type.
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.0.deserialize_any(visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.0.deserialize_ignored_any(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.0.deserialize_option(OptionVisitor(visitor))
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, D::Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.0.deserialize_seq(SeqVisitor(visitor))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.0.deserialize_map(MapVisitor(visitor))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.0.deserialize_map(StructAdapter { fields: FieldNames(fields), inner: visitor })
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        constants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.0.deserialize_any(EnumVisitor { name, constants, visitor })
    }

    serde::forward_to_deserialize_any! {
        i128 u128 f32 f64 char bytes byte_buf unit unit_struct tuple tuple_struct identifier
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Lenient<S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, reader: D) -> Result<S::Value, D::Error> {
        self.0.deserialize(Lenient(reader))
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Lenient<A> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.0.next_element_seed(Lenient(seed))
    }
}

/// Map keys need no coercion: serde_json already parses them as numbers where the type requires it.
impl<'de, A: MapAccess<'de>> MapAccess<'de> for Lenient<A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.0.next_key_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.0.next_value_seed(Lenient(seed))
    }
}

/// Wraps a struct's `Visitor`, and also the `MapAccess` that is passed to it, so that each key is replaced with the
/// field name that it matches.
struct StructAdapter<T> {
    fields: FieldNames,
    inner: T,
}

impl<'de, V: Visitor<'de>> Visitor<'de> for StructAdapter<V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }

    fn visit_map<A: MapAccess<'de>>(self, members: A) -> Result<V::Value, A::Error> {
        self.inner.visit_map(StructAdapter { fields: self.fields, inner: members })
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for StructAdapter<A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.inner.next_key_seed(self.fields)?.map(|name| seed.deserialize(name.into_deserializer())).transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.inner.next_value_seed(Lenient(seed))
    }
}

/// The field names of a struct. As a `DeserializeSeed`, it reads a key and returns the matching field name. For an
/// unknown key it returns "", which the struct ignores as an unknown field.
#[derive(Clone, Copy)]
struct FieldNames(&'static [&'static str]);

impl<'de> DeserializeSeed<'de> for FieldNames {
    type Value = &'static str;

    fn deserialize<D: Deserializer<'de>>(self, reader: D) -> Result<&'static str, D::Error> {
        reader.deserialize_identifier(self)
    }
}

impl Visitor<'_> for FieldNames {
    type Value = &'static str;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a field name")
    }

    fn visit_str<E: Error>(self, key: &str) -> Result<&'static str, E> {
        Ok(find_name(self.0, key).unwrap_or_default())
    }
}

/// Defines a visitor that wraps another one. The given `visit_*` methods convert their input and pass it on. Any other
/// input is an error that names the expected type.
macro_rules! visitor {
    ($name:ident { $($body:tt)* }) => {
        struct $name<V>(V);

        impl<'de, V: Visitor<'de>> Visitor<'de> for $name<V> {
            type Value = V::Value;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.expecting(f)
            }

            $($body)*
        }
    };
}

visitor!(MapVisitor {
    fn visit_map<A: MapAccess<'de>>(self, members: A) -> Result<V::Value, A::Error> {
        self.0.visit_map(Lenient(members))
    }
});

visitor!(SeqVisitor {
    fn visit_seq<A: SeqAccess<'de>>(self, elements: A) -> Result<V::Value, A::Error> {
        self.0.visit_seq(Lenient(elements))
    }
});

visitor!(OptionVisitor {
    fn visit_none<E: Error>(self) -> Result<V::Value, E> {
        self.0.visit_none()
    }

    fn visit_some<D: Deserializer<'de>>(self, reader: D) -> Result<V::Value, D::Error> {
        self.0.visit_some(Lenient(reader))
    }
});

visitor!(BoolVisitor {
    fn visit_bool<E: Error>(self, value: bool) -> Result<V::Value, E> {
        self.0.visit_bool(value)
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<V::Value, E> {
        if matches!(number, 0 | 1) { self.0.visit_bool(number == 1) } else { self.0.visit_i64(number) }
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<V::Value, E> {
        if matches!(number, 0 | 1) { self.0.visit_bool(number == 1) } else { self.0.visit_u64(number) }
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<V::Value, E> {
        match read_boolean(text.trim()) {
            Some(value) => self.0.visit_bool(value),
            None => self.0.visit_str(text),
        }
    }
});

visitor!(NumberVisitor {
    fn visit_i64<E: Error>(self, number: i64) -> Result<V::Value, E> {
        self.0.visit_i64(number)
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<V::Value, E> {
        self.0.visit_u64(number)
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<V::Value, E> {
        // Convert only numbers below 2^53, because the parser may already have rounded a larger one.
        let is_exact_integer = number.fract() == 0.0 && number.abs() < (1_u64 << f64::MANTISSA_DIGITS) as f64;
        if is_exact_integer { self.0.visit_i64(number as i64) } else { self.0.visit_f64(number) }
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<V::Value, E> {
        match text.trim().parse() {
            Ok(number) => self.0.visit_i64(number),
            Err(_) => self.0.visit_str(text),
        }
    }
});

visitor!(StringVisitor {
    fn visit_bool<E: Error>(self, value: bool) -> Result<V::Value, E> {
        self.0.visit_string(value.to_string())
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<V::Value, E> {
        self.0.visit_string(number.to_string())
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<V::Value, E> {
        self.0.visit_string(number.to_string())
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<V::Value, E> {
        self.0.visit_string(serde_json::Value::from(number).to_string())
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<V::Value, E> {
        self.0.visit_str(text)
    }

    fn visit_borrowed_str<E: Error>(self, text: &'de str) -> Result<V::Value, E> {
        self.0.visit_borrowed_str(text)
    }
});

/// Reads a constant of a Java enum from its name or its ordinal.
struct EnumVisitor<V> {
    name: &'static str,
    constants: &'static [&'static str],
    visitor: V,
}

impl<'de, V: Visitor<'de>> Visitor<'de> for EnumVisitor<V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.visitor.expecting(f)
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<V::Value, E> {
        match name.parse() {
            Ok(ordinal) => self.visit_u64(ordinal),
            Err(_) => self.visitor.visit_enum(find_name(self.constants, name).unwrap_or(name).into_deserializer()),
        }
    }

    fn visit_u64<E: Error>(self, ordinal: u64) -> Result<V::Value, E> {
        match u32::try_from(ordinal) {
            Ok(ordinal) => self.visitor.visit_enum(ordinal.into_deserializer()),
            Err(_) => Err(E::custom(format_args!("{ordinal} is not an ordinal of {}", self.name))),
        }
    }
}
