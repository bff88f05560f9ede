//! Parsers for the values of `mqadmin`'s command-line options.

use std::collections::BTreeMap;

use mqcontainer_protocol::typed_text;

/// Parses `true` or `false` in any letter case, and rejects every other word. Java takes other words as false, so its
/// `updateSubGroup -s yes` disables consumption for the group.
pub(super) fn boolean(text: &str) -> Result<bool, String> {
    typed_text::boolean(text).ok_or_else(|| "expected true or false".to_owned())
}

/// Changes of a topic's or group's attributes. A key is `+name` with the new value, or `-name` with an empty value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct AttributeChanges(pub BTreeMap<String, String>);

impl AttributeChanges {
    /// Parses `+name=value,-name`.
    pub fn parse(text: &str) -> Result<AttributeChanges, String> {
        let mut changes = BTreeMap::new();
        for change in text.split_terminator(',') {
            let (key, value) = match change.split_once('=') {
                Some((key, value)) if key.starts_with('+') && !value.is_empty() => (key, value),
                None if change.starts_with('-') => (change, ""),
                _ => return Err("expected +name=value or -name, separated by commas".to_owned()),
            };
            if changes.insert(key.to_owned(), value.to_owned()).is_some() {
                return Err(format!("{key} is given twice"));
            }
        }
        Ok(AttributeChanges(changes))
    }

    /// Returns the changes in the form that [`AttributeChanges::parse`] reads.
    pub fn to_text(&self) -> String {
        let change =
            |(key, value): (&String, &String)| if value.is_empty() { key.clone() } else { format!("{key}={value}") };
        self.0.iter().map(change).collect::<Vec<_>>().join(",")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attribute_changes_need_a_plus_or_minus_prefix() {
        for text in ["", "+a=b", "+a=b,+c=d,-e"] {
            assert_eq!(AttributeChanges::parse(text).unwrap().to_text(), text);
        }
        for text in ["a=b", "a", "+a", "+a=", "-a=b", "+a=b,+a=c", ",-a"] {
            assert!(AttributeChanges::parse(text).is_err(), "{text}");
        }
    }
}
