//! Warnings about values that are valid, but probably do not mean what their author intended. Such a value keeps its
//! meaning, because a server may already have its data at that path.

use std::net::Ipv6Addr;

use mqcontainer_protocol::host_port::HostPort;
use mqcontainer_protocol::typed_text::{LIST_SEPARATORS, keyword, list_items};

use super::keys::{Key, Kind};
use super::raw::{RawEntry, RawValue};
use super::units::TimeUnit;

/// Returns the warning for the `entry` that sets `key`, if it needs one.
pub(super) fn warning(key: &Key, entry: &RawEntry) -> Option<&'static str> {
    literal_syntax(key, entry)
        .or_else(|| missing_unit(key, &entry.value))
        .or_else(|| other_separator(key, &entry.value))
        .or_else(|| impossible_host(key, &entry.value))
        .or_else(|| other_letter_case(key, entry))
}

/// Detects the usual separators in the lists that take only one. Splitting at them would change what an existing
/// configuration means: its whitelist, ciphers, host names or DLedger members. In a quota, a comma may be in a number.
fn other_separator(key: &Key, value: &RawValue) -> Option<&'static str> {
    let (separator, warning) = match key.kind {
        Kind::List(',') => (',', "only a comma (,) separates the items of this list"),
        Kind::List(';') | Kind::Peers | Kind::Rates => (';', "only a semicolon (;) separates the items of this list"),
        _ => return None,
    };
    let is_other = |character: char| character != separator && LIST_SEPARATORS.contains(&character);
    value.texts().iter().any(|text| text.contains(is_other)).then_some(warning)
}

/// Detects a URL, or addresses that are joined by an unknown separator and so are read as one host.
fn impossible_host(key: &Key, value: &RawValue) -> Option<&'static str> {
    let has_stray_colon = |item: &str| {
        let address = match key.kind {
            Kind::Peers => item.split_once('-').map_or(item, |(_, address)| address),
            _ => item,
        };
        let host = HostPort::split(address).host();
        let without_zone = host.split('%').next().unwrap_or_default();
        host.contains(':') && without_zone.parse::<Ipv6Addr>().is_err()
    };
    let is_address = matches!(key.kind, Kind::Address | Kind::Addresses | Kind::Peers);
    (is_address && value.texts().iter().flat_map(|text| list_items(text)).any(has_stray_colon))
        .then_some("the text before a port cannot be a host; write each address as host:port, and separate them with ;")
}

/// Detects a keyword with which Java has run on the key's default.
fn other_letter_case(key: &Key, entry: &RawEntry) -> Option<&'static str> {
    let (Kind::Words(words), RawValue::Text(text)) = (key.kind, &entry.value) else { return None };
    let is_exact_in_java = key.name.contains(char::is_uppercase) && key.name != "proxyMode";
    (is_exact_in_java && entry.properties_info.is_some() && keyword(text, words)? != text.trim())
        .then_some("Java ignores the value in this letter case and uses its default, but here the value applies")
}

/// Detects quotes and trailing comments, which a properties file takes as part of the value.
pub(super) fn literal_syntax(key: &Key, entry: &RawEntry) -> Option<&'static str> {
    const QUOTES: [char; 6] = ['"', '\'', '“', '”', '‘', '’'];
    let RawValue::Text(text) = &entry.value else { return None };
    // The keys of `[security]` and `[archive]` have no `properties_info` in any format.
    let has_java_extension = entry.location.file.extension().is_some_and(|it| it == "conf" || it == "properties");
    if entry.properties_info.is_none() && !has_java_extension {
        return None;
    }
    let is_path = key.kind == Kind::Path;
    let starts_comment =
        |word: &str| word.starts_with('#') || word.starts_with("//") || is_path && word.starts_with([';', '!']);
    if text.starts_with(QUOTES) && text.ends_with(QUOTES) {
        Some("the quotes are part of the value, as in Java; remove them")
    } else if text.split_whitespace().skip(1).any(starts_comment) || is_path && text.contains('#') {
        Some("the comment is part of the value, as in Java; move it to a line of its own")
    } else {
        None
    }
}

/// Detects a time that was probably meant in a larger unit. Java's keys are exempt, because Java accepts no unit. So is
/// a number such as 35000, whose author evidently knows the unit.
fn missing_unit(key: &Key, value: &RawValue) -> Option<&'static str> {
    let Kind::Time { unit, .. } = key.kind else { return None };
    let is_java_key = key.name.contains(char::is_uppercase);
    if is_java_key || key.name.ends_with("_millis") {
        return None;
    }
    let number: i64 = match value {
        RawValue::Int(number) => *number,
        RawValue::Text(text) => text.trim().parse().ok()?,
        _ => return None,
    };
    match unit {
        TimeUnit::Millis if number % 1_000 != 0 => {
            Some("a number without a unit means milliseconds; add the unit, as in \"35s\" or \"35ms\"")
        }
        TimeUnit::Seconds if number % 3_600 != 0 => {
            Some("a number without a unit means seconds; add the unit, as in \"30d\" or \"30s\"")
        }
        _ => None,
    }
}
