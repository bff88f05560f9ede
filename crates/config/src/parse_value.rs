//! Parsing of raw values, with type and range checks. A raw value is a value as written in a file, and a `Kind` is a
//! key's type and range.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use mqcontainer_auth::{AddressList, Secret};
use mqcontainer_protocol::host_port::HostPort;
use mqcontainer_protocol::typed_text::{boolean, keyword, list_items};

use super::checked::{DelayLevels, Peer, parse_member_number};
use super::keys::Kind;
use super::quotas::parse_rate;
use super::raw::RawValue;
use super::units::{TimeUnit, parse_bytes, parse_delay, parse_time};
use super::values::Value;
use std::time::Duration;

/// Maximum length of a cluster or broker name. It is Java's limit for topic names, because a broker creates system
/// topics named after itself and its cluster.
const NAME_LENGTH_MAX: usize = 127;

impl Kind {
    /// Parses `raw` as this kind. Returns `None` if it has the wrong type or is out of range.
    #[must_use]
    pub fn read(&self, raw: &RawValue) -> Option<Value> {
        match *self {
            Kind::Bool => match raw {
                RawValue::Bool(value) => Some(Value::Bool(*value)),
                RawValue::Text(text) => boolean(text).map(Value::Bool),
                _ => None,
            },
            Kind::Int { .. } | Kind::Bytes { .. } | Kind::Time { .. } => {
                let (min, max, number) = self.bounds_and_number(raw)?;
                (min..=max).contains(&number).then_some(Value::Int(number))
            }
            Kind::Items => parse_list(raw),
            Kind::List(separator) => parse_list_with_only(separator, raw),
            Kind::Addresses => parse_validated_list(raw, is_host_and_port),
            // Peers that are joined by commas are one member, which may have run as a group of its own.
            Kind::Peers => parse_list_with_only(';', raw).filter(|list| has_only(list, |it| Peer::parse(it).is_some())),
            // A list of DLedger member ids such as `n0`.
            Kind::Members => parse_validated_list(raw, |text| parse_member_number(text).is_some()),
            // A range of two durations, written as `shorter;longer` or as a list.
            Kind::Span { min, max } => parse_time_range(min, max, raw),
            Kind::HoursOfDay => match raw {
                RawValue::Int(hour) => parse_hours(&hour.to_string()),
                other => parse_hours(&other.texts().join(";")),
            },
            Kind::Networks => parse_validated_list(raw, |text| AddressList::parse([text]).is_ok()),
            Kind::Rates => match raw {
                RawValue::Int(rate) => self.read(&RawValue::Text(rate.to_string())),
                other => parse_list_with_only(';', other).filter(|list| has_only(list, |it| parse_rate(it).is_some())),
            },
            _ => self.parse_text(as_text(raw)?),
        }
    }

    /// Returns the nearest bound if `raw` is an out-of-range number, otherwise `None`.
    #[must_use]
    pub fn clamped(&self, raw: &RawValue) -> Option<Value> {
        let (min, max, number) = self.bounds_and_number(raw)?;
        (!(min..=max).contains(&number)).then(|| Value::Int(number.clamp(min, max)))
    }

    /// Describes the accepted values to the author of the invalid value `raw`, with an example unless it is only out of
    /// range. A time always gets one, because a number that is out of range was probably meant in another unit.
    pub(crate) fn expected_instead_of(&self, raw: &RawValue) -> String {
        let example = match self {
            Kind::Bytes { .. } if self.bounds_and_number(raw).is_none() => ", written like \"64KiB\" or \"100G\"",
            Kind::Time { unit: TimeUnit::Hours, .. } => ", in whole hours, written like \"72h\" or \"7 days\"",
            Kind::Time { .. } => ", written like \"30s\", \"10m\" or \"7 days\"",
            Kind::Ip => ", such as \"127.0.0.1\", or \"0.0.0.0\" for all interfaces",
            Kind::Endpoint => ", such as \"localhost:5557\", or \"0.0.0.0:5557\" for all interfaces",
            Kind::Rates => ", such as \"1000;orders=50\"",
            _ => "",
        };
        self.describe() + example
    }

    /// Returns the minimum, the maximum and the parsed number, without checking the range.
    fn bounds_and_number(&self, raw: &RawValue) -> Option<(i64, i64, i64)> {
        let (min, max, parsed) = match *self {
            Kind::Int { min, max } => (min, max, parse_number(raw, |text| text.trim().parse().ok())),
            Kind::Bytes { min, max } => (min, max, parse_number(raw, parse_bytes)),
            Kind::Time { unit, min, max } => (min, max, parse_number(raw, |text| parse_time(text, unit))),
            _ => return None,
        };
        Some((min, max, parsed?))
    }

    fn parse_text(&self, text: &str) -> Option<Value> {
        match *self {
            Kind::Words(words) => keyword(text, words).map(|word| Value::Text(word.to_owned())),
            Kind::Name => is_name(text).then(|| Value::Text(text.to_owned())),
            Kind::Text => Some(Value::Text(text.to_owned())),
            Kind::Path => (!text.is_empty()).then(|| Value::Path(PathBuf::from(text))),
            Kind::Ip => parse_ip(text.trim()).map(Value::Ip),
            Kind::Host => parse_host(text),
            // An `Address` is `host:port` and may use a host name. An `Endpoint` may use only `localhost`.
            Kind::Address => (text.is_empty() || is_host_and_port(text)).then(|| Value::Text(text.to_owned())),
            Kind::Member => {
                (text.is_empty() || parse_member_number(text).is_some()).then(|| Value::Text(text.to_owned()))
            }
            Kind::Endpoint => parse_endpoint(text.trim()).map(Value::SocketAddr),
            Kind::Delays => parse_delay_levels(text),
            Kind::Secret => Some(Value::Secret(Secret::new(text))),
            _ => None,
        }
    }
}

fn as_text(raw: &RawValue) -> Option<&str> {
    match raw {
        RawValue::Text(text) => Some(text),
        _ => None,
    }
}

fn parse_number(raw: &RawValue, parse: impl Fn(&str) -> Option<i64>) -> Option<i64> {
    match raw {
        RawValue::Int(number) => Some(*number),
        RawValue::Text(text) => parse(text),
        _ => None,
    }
}

/// Parses a list that may have any of the usual separators. It is written with `;`, as Java does.
fn parse_list(raw: &RawValue) -> Option<Value> {
    let items = raw.texts().iter().flat_map(|text| list_items(text)).map(str::to_owned);
    matches!(raw, RawValue::Text(_) | RawValue::List(_)).then(|| Value::List(items.collect(), ';'))
}

/// Parses a list in which the other separators belong to an item, such as a path or a user's name.
fn parse_list_with_only(separator: char, raw: &RawValue) -> Option<Value> {
    let texts: Vec<&str> = match raw {
        RawValue::Text(text) => text.split(separator).collect(),
        RawValue::List(texts) => texts.iter().map(String::as_str).collect(),
        _ => return None,
    };
    let texts = texts.into_iter().map(str::trim);
    let texts = texts.filter(|text| !text.is_empty()).map(str::to_owned);
    Some(Value::List(texts.collect(), separator))
}

fn parse_validated_list(raw: &RawValue, is_valid: impl Fn(&str) -> bool) -> Option<Value> {
    parse_list(raw).filter(|list| has_only(list, is_valid))
}

fn has_only(list: &Value, is_valid: impl Fn(&str) -> bool) -> bool {
    matches!(list, Value::List(texts, _) if texts.iter().all(|text| is_valid(text)))
}

fn parse_time_range(min: i64, max: i64, raw: &RawValue) -> Option<Value> {
    let Value::List(texts, separator) = parse_list(raw)? else { return None };
    let times: Option<Vec<i64>> = texts.iter().map(|text| parse_time(text, TimeUnit::Millis)).collect();
    match *times? {
        [shorter, longer] if min <= shorter && shorter <= longer && longer <= max => {
            Some(Value::List(vec![shorter.to_string(), longer.to_string()], separator))
        }
        _ => None,
    }
}

/// Accepts no name but `localhost`, because loading a configuration must not depend on DNS.
fn parse_ip(text: &str) -> Option<IpAddr> {
    if text.eq_ignore_ascii_case("localhost") { Some(Ipv4Addr::LOCALHOST.into()) } else { text.parse().ok() }
}

fn parse_endpoint(text: &str) -> Option<SocketAddr> {
    let address = HostPort::split(text);
    let is_localhost = address.host().eq_ignore_ascii_case("localhost");
    if is_localhost { Some((Ipv4Addr::LOCALHOST, address.port()?).into()) } else { text.parse().ok() }
}

fn is_host_and_port(text: &str) -> bool {
    HostPort::split(text).is_complete()
}

fn parse_host(text: &str) -> Option<Value> {
    if let Ok(ip) = text.parse() {
        return Some(Value::Ip(ip));
    }
    // DNS limits a label to 63 bytes and a whole name to 253.
    let is_label = |label: &str| {
        let allowed = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
        (1..=63).contains(&label.len()) && label.chars().all(allowed)
    };
    // A name whose last label is a number is rejected as a mistyped IP address.
    let is_host = text.len() <= 253
        && text.strip_suffix('.').unwrap_or(text).split('.').all(is_label)
        && text.rsplit('.').find(|label| !label.is_empty()).is_some_and(|last| last.parse::<u64>().is_err());
    is_host.then(|| Value::Text(text.to_owned()))
}

/// Returns whether `text` is valid as a `Kind::Name`, such as a cluster or broker name.
fn is_name(text: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "_-.|%@".contains(c);
    !text.is_empty() && text.len() <= NAME_LENGTH_MAX && text.chars().all(allowed)
}

fn parse_hours(text: &str) -> Option<Value> {
    let hours = list_items(text).map(|hour| hour.parse().ok().filter(|hour: &u8| *hour < 24));
    let hours = hours.collect::<Option<Vec<u8>>>()?;
    (!hours.is_empty()).then_some(Value::Hours(hours))
}

fn parse_delay_levels(text: &str) -> Option<Value> {
    let delays = text
        .split_ascii_whitespace()
        .map(|word| parse_delay(word).map(|millis| Duration::from_millis(millis.unsigned_abs())))
        .collect::<Option<Vec<_>>>()?;
    (!delays.is_empty()).then(|| Value::Delays(DelayLevels(delays), text.to_owned()))
}
