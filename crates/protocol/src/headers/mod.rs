//! Typed views of the header fields, with one struct per request or response and one file per group of related
//! requests.
//!
//! ```text
//! ExtFields --decode--> XRequest<'_> (borrows the strings) --> handler --> XResponse --encode--> ExtFields
//! ```
//!
//! Each struct gives the name of its Java class, and each field gives its name on the wire. As in Java, unknown fields
//! are ignored, and an absent optional field is `None`.
//!
//! No Java release enforces `@CFNotNull`: a missing field stays null, or zero if its type is primitive. A field is
//! therefore required here only if Java cannot serve the request without it, and all others have a default. A missing
//! required field and a malformed value are errors that name the field. Java instead ignores a malformed number and
//! takes a malformed boolean for false, which can do harm: an offset reset with a malformed queue id then applies to
//! all queues.

pub mod access;
pub mod broker_admin;
pub mod client;
pub mod container;
pub mod controller;
#[doc(hidden)]
pub mod founding;
pub mod group_admin;
#[doc(hidden)]
pub mod ha_fallback;
pub mod incarnation;
pub mod lease;
pub mod lite;
pub mod namesrv;
pub mod offset;
pub mod operations;
#[doc(hidden)]
pub mod placement;
pub mod pop;
pub mod pull;
pub mod query;
pub mod send;
pub mod slave;
pub mod stats_admin;
pub mod topic_admin;
pub mod transaction;

use super::command::ExtFields;
use super::ids::{BrokerId, Millis, PhysicalOffset, QueueId, QueueOffset};
use super::typed_text;

/// A missing or malformed header field. The response has code 1 (SYSTEM_ERROR) and this error's text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HeaderError {
    /// A required field is absent.
    #[error("{header}: the required field {field} is missing")]
    Missing {
        /// Java class of the header.
        header: &'static str,
        /// Name on the wire.
        field: &'static str,
    },
    /// A field cannot be read as its type.
    #[error("{header}: the field {field} is {value:?}, expected {expected}")]
    Malformed {
        /// Java class of the header.
        header: &'static str,
        /// Name on the wire.
        field: &'static str,
        /// The received value, truncated to 64 characters.
        value: String,
        /// A description of the expected type.
        expected: &'static str,
    },
}

/// A type that can be read from and written to a header field.
pub trait FieldValue<'a>: Sized {
    /// The description of the type in error messages.
    const EXPECTED: &'static str;
    /// Parses the text of the field. Returns `None` if it is malformed.
    fn read(text: &'a str) -> Option<Self>;
    /// Sets the field.
    fn write(&self, name: &'static str, ext: &mut ExtFields);
}

impl<'a> FieldValue<'a> for &'a str {
    const EXPECTED: &'static str = "a text";
    fn read(text: &'a str) -> Option<Self> {
        Some(text)
    }
    fn write(&self, name: &'static str, ext: &mut ExtFields) {
        ext.set_text(name, self);
    }
}

impl<'a> FieldValue<'a> for bool {
    const EXPECTED: &'static str = "true or false";
    fn read(text: &'a str) -> Option<Self> {
        read_boolean(text)
    }
    fn write(&self, name: &'static str, ext: &mut ExtFields) {
        ext.set_text(name, if *self { "true" } else { "false" });
    }
}

/// Parses a boolean of a header or a JSON body: `true` or `false` in any letter case, or 1 or 0.
pub(crate) fn read_boolean(text: &str) -> Option<bool> {
    match text {
        "true" | "1" => Some(true),
        "false" | "0" => Some(false),
        _ => typed_text::boolean(text),
    }
}

/// Implements `FieldValue` for numeric types. Each line gives the type, the integer on the wire, its description for
/// errors, and the conversions from and to that integer.
macro_rules! numeric_field_values {
    ($($type:ty: $number:ty, $expected:literal, |$value:ident| $wrap:expr, |$this:ident| $unwrap:expr;)*) => {$(
        impl<'a> FieldValue<'a> for $type {
            const EXPECTED: &'static str = $expected;
            fn read(text: &'a str) -> Option<Self> {
                let $value: $number = text.parse().ok()?;
                Some($wrap)
            }
            fn write(&self, name: &'static str, ext: &mut ExtFields) {
                let $this = *self;
                ext.set_number(name, $unwrap);
            }
        }
    )*};
}

numeric_field_values! {
    i32: i32, "a 32-bit number", |value| value, |this| this;
    i64: i64, "a 64-bit number", |value| value, |this| this;
    QueueId: i32, "a 32-bit queue id", |value| QueueId(value), |this| this.0;
    QueueOffset: i64, "a 64-bit queue offset", |value| QueueOffset(value), |this| this.0;
    PhysicalOffset: i64, "a 64-bit commit log offset", |value| PhysicalOffset(value), |this| this.0;
    Millis: i64, "a time in milliseconds", |value| Millis(value), |this| this.0;
    BrokerId: i64, "a 64-bit broker id", |value| BrokerId(value), |this| this.0;
}

/// A field of a header struct: a plain type is required, an `Option` is not.
pub(crate) trait HeaderField<'a>: Sized {
    fn decode_field(header: &'static str, field: &'static str, text: Option<&'a str>) -> Result<Self, HeaderError>;
    fn encode_field(&self, name: &'static str, ext: &mut ExtFields);
}

#[cold]
#[inline(never)]
fn field_error(header: &'static str, field: &'static str, text: Option<&str>, expected: &'static str) -> HeaderError {
    match text {
        None => HeaderError::Missing { header, field },
        Some(text) => HeaderError::Malformed { header, field, value: text.chars().take(64).collect(), expected },
    }
}

impl<'a, T: FieldValue<'a>> HeaderField<'a> for T {
    fn decode_field(header: &'static str, field: &'static str, text: Option<&'a str>) -> Result<Self, HeaderError> {
        text.and_then(T::read).ok_or_else(|| field_error(header, field, text, T::EXPECTED))
    }
    fn encode_field(&self, name: &'static str, ext: &mut ExtFields) {
        self.write(name, ext);
    }
}

impl<'a, T: FieldValue<'a>> HeaderField<'a> for Option<T> {
    /// Except in a text field, an empty string counts as absent, because the binary header format cannot distinguish
    /// an empty value from an absent one.
    fn decode_field(header: &'static str, field: &'static str, text: Option<&'a str>) -> Result<Self, HeaderError> {
        match text {
            None => Ok(None),
            Some("") => Ok(T::read("")),
            text => T::decode_field(header, field, text).map(Some),
        }
    }
    fn encode_field(&self, name: &'static str, ext: &mut ExtFields) {
        if let Some(value) = self {
            value.write(name, ext);
        }
    }
}

/// Defines one header: `Name<'a> = "JavaClass" { field: type => "javaName" [| "otherName"] [or default], }`.
///
/// Decoding makes one pass over the received fields instead of searching for each name. If two names are given, both
/// are accepted and the first is written. The default also applies to an empty value, because Java reads an empty value
/// in a binary header as null.
macro_rules! header {
    (
        $(#[$doc:meta])*
        $name:ident $(<$lifetime:lifetime>)? = $java:literal {
            $($(#[$field_doc:meta])* $field:ident: $type:ty => $wire:literal $(| $other:literal)? $(or $default:expr)?,)*
        }
    ) => {
        $(#[$doc])*
        #[doc = concat!("\n\nJava: `", $java, "`.")]
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct $name $(<$lifetime>)? {
            $(
                $(#[$field_doc])*
                #[doc = concat!("`", $wire, "`.")]
                pub $field: $type,
            )*
        }

        impl $(<$lifetime>)? $name $(<$lifetime>)? {
            /// Reads the header fields.
            ///
            /// # Errors
            /// A required field is missing, or a field is malformed.
            pub fn decode(ext: &$($lifetime)? $crate::command::ExtFields) -> Result<Self, $crate::headers::HeaderError> {
                $(let mut $field: Option<&str> = None;)*
                for received_field in ext.fields() {
                    $(if received_field.has_name($wire) $(|| received_field.has_name($other))? {
                        $field = Some(received_field.value);
                        continue;
                    })*
                }
                Ok($name {
                    $($field: header!(@fill $java, $wire, $field $(, $default)?),)*
                })
            }

            /// Sets the header fields; optional ones only when they have a value.
            pub fn encode(&self, ext: &mut $crate::command::ExtFields) {
                $($crate::headers::HeaderField::encode_field(&self.$field, $wire, ext);)*
            }
        }
    };
    (@fill $java:literal, $wire:literal, $field:ident) => {
        $crate::headers::HeaderField::decode_field($java, $wire, $field)?
    };
    (@fill $java:literal, $wire:literal, $field:ident, $default:expr) => {
        match $field {
            None | Some("") => $default,
            text => $crate::headers::HeaderField::decode_field($java, $wire, text)?,
        }
    };
}
pub(crate) use header;

#[cfg(test)]
mod tests {
    use super::*;

    header! {
        /// One field of each kind.
        Sample<'a> = "Sample" {
            /// Text.
            text: &'a str => "text" | "t",
            /// Number.
            number: i32 => "number",
            /// Default.
            flag: bool => "flag" or true,
            /// Optional.
            maybe: Option<i64> => "maybe",
        }
    }

    fn missing_field_error(field: &'static str) -> HeaderError {
        HeaderError::Missing { header: "Sample", field }
    }

    fn ext_fields(fields: &[(&str, &str)]) -> ExtFields {
        let mut ext = ExtFields::default();
        for (name, value) in fields {
            ext.set(name, value);
        }
        ext
    }

    fn assert_decodes_to(fields: &[(&str, &str)], expected: Result<Sample<'_>, HeaderError>) {
        let ext = ext_fields(fields);
        assert_eq!(Sample::decode(&ext), expected);
        if let Ok(sample) = expected {
            let mut encoded = ExtFields::default();
            sample.encode(&mut encoded);
            assert_eq!(Sample::decode(&encoded), Ok(sample));
        }
    }

    #[test]
    fn fields_are_required_optional_or_have_a_default() {
        let full = Sample { text: "x", number: 7, flag: false, maybe: Some(-1) };
        assert_decodes_to(
            &[("text", "x"), ("number", "7"), ("flag", "0"), ("maybe", "-1"), ("unknown", "")],
            Ok(full.clone()),
        );
        assert_decodes_to(&[("t", "x"), ("number", "7"), ("flag", "FALSE"), ("maybe", "-1")], Ok(full.clone()));
        let with_defaults = Sample { flag: true, maybe: None, ..full };
        assert_decodes_to(&[("text", "x"), ("number", "+7")], Ok(with_defaults.clone()));
        assert_decodes_to(&[("text", "x"), ("number", "7"), ("maybe", "")], Ok(with_defaults));
        assert_decodes_to(&[("number", "7")], Err(missing_field_error("text")));
        assert_decodes_to(&[("text", "x")], Err(missing_field_error("number")));
        assert_decodes_to(
            &[("text", "x"), ("number", "seven")],
            Err(HeaderError::Malformed {
                header: "Sample",
                field: "number",
                value: "seven".into(),
                expected: "a 32-bit number",
            }),
        );
        assert_decodes_to(
            &[("text", "x"), ("number", "7"), ("flag", "yes")],
            Err(HeaderError::Malformed {
                header: "Sample",
                field: "flag",
                value: "yes".into(),
                expected: "true or false",
            }),
        );
    }
}
