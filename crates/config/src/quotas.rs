//! Parsing of the `quota` keys of a broker or the Proxy into rate limits. Each key holds a default rate and the rates
//! of individual users or topics, as in `1000;orders=50`. A rate of 0 means no limit.

use mqcontainer_auth::quota::{DirectionLimits, QuotaLimits, Rate, Rates};

use super::units::parse_per_second;
use super::values::Values;

/// Reads all quotas.
pub(super) fn limits(values: &Values) -> QuotaLimits {
    let rates = |messages_key, bytes_key| {
        let (messages, bytes) = (values.list(messages_key), values.list(bytes_key));
        let rate = |name| Rate { messages: rate_of(&messages, name), bytes: rate_of(&bytes, name) };
        let names = messages.iter().chain(&bytes).filter_map(|entry| parse_rate(entry)?.0);
        Rates { default: rate(None), named: names.map(|name| (name.to_owned(), rate(Some(name)))).collect() }
    };
    QuotaLimits {
        send: DirectionLimits {
            users: rates("quota.user.send_messages_per_second", "quota.user.send_bytes_per_second"),
            topics: rates("quota.topic.send_messages_per_second", "quota.topic.send_bytes_per_second"),
        },
        receive: DirectionLimits {
            users: rates("quota.user.receive_messages_per_second", "quota.user.receive_bytes_per_second"),
            topics: rates("quota.topic.receive_messages_per_second", "quota.topic.receive_bytes_per_second"),
        },
    }
}

/// Parses `name=rate`, or a rate without a name, which is the default rate. A rate may have a size unit such as `MiB`.
/// Returns `None` if the rate is invalid or the name is empty.
pub(super) fn parse_rate(text: &str) -> Option<(Option<&str>, u64)> {
    let (name, rate) = text.rsplit_once('=').map_or((None, text), |(name, rate)| (Some(name.trim()), rate));
    let rate = u64::try_from(parse_per_second(rate.trim())?).ok()?;
    (name != Some("")).then_some((name, rate))
}

/// Returns the rate of the user or topic `name`, or the default rate if `name` is `None` or has no entry. Returns 0 if
/// there is no default rate either. Of several entries for one name, the last applies.
fn rate_of(entries: &[String], name: Option<&str>) -> u64 {
    let find = |wanted| entries.iter().filter_map(|entry| parse_rate(entry)).rfind(|(name, _)| *name == wanted);
    find(name).or_else(|| find(None)).map_or(0, |(_, rate)| rate)
}
