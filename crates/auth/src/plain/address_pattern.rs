//! The address patterns of ACL 1.0: `*`, `10.0.0.1`, `10.0.0.1,10.0.0.2`, `10.0.0.{1,2}`, `10.0.0.1-9` and `10.0.*.*`,
//! and the same for IPv6.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;

const IPV6_PARTS: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct AddressPattern {
    /// The pattern as it was written.
    pub(super) text: String,
    /// The addresses that match. All IPv4 addresses sort before all IPv6 addresses, so the one range of `*` covers both
    /// families.
    ranges: Vec<RangeInclusive<IpAddr>>,
}

impl AddressPattern {
    /// Returns `None` if the pattern is invalid.
    pub(super) fn parse(text: &str) -> Option<AddressPattern> {
        let parse_single_address =
            |text: &str| text.trim().parse::<IpAddr>().ok().map(|ip| ip.to_canonical()..=ip.to_canonical());
        let ranges = if matches!(text, "*" | "*.*.*.*" | "*:*:*:*:*:*:*:*") {
            vec![IpAddr::from(Ipv4Addr::UNSPECIFIED)..=IpAddr::from([u16::MAX; 8])]
        } else if let Some((prefix, list)) = text.strip_suffix('}').and_then(|text| text.split_once('{')) {
            let prefix = Some(prefix).filter(|prefix| prefix.ends_with(['.', ':']))?;
            list.split(',')
                .filter(|last| !last.is_empty())
                .map(|last| parse_single_address(&format!("{prefix}{}", last.trim())))
                .collect::<Option<_>>()?
        } else if !text.contains(['*', '-']) {
            text.split(',').filter(|item| !item.is_empty()).map(parse_single_address).collect::<Option<_>>()?
        } else if text.contains(':') {
            vec![ipv6_range(text)?]
        } else {
            ipv4_ranges(text)?
        };
        Some(AddressPattern { text: text.to_owned(), ranges })
    }

    /// Returns whether no address matches.
    pub(super) fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    pub(super) fn matches(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.ranges.iter().any(|range| range.contains(&address))
    }
}

/// Parses one part of an address, `*` or `first-last`, into its lowest and highest value.
fn part_range(part: &str, radix: u32, max: u16) -> Option<(u16, u16)> {
    if part == "*" {
        return Some((0, max));
    }
    let (first, last) = part.split_once('-')?;
    let (first, last) = (u16::from_str_radix(first, radix).ok()?, u16::from_str_radix(last, radix).ok()?);
    (first <= last && last <= max).then_some((first, last))
}

/// Parses an IPv4 pattern into at most one range. As in Java, the parts after the first `*` or range are ignored:
/// `10.*.0.1` matches all of `10.*.*.*`. Java compares the parts before it as text, so `10.00.*.*` matches nothing.
fn ipv4_ranges(text: &str) -> Option<Vec<RangeInclusive<IpAddr>>> {
    let parts: Vec<&str> = text.split('.').filter(|part| !part.is_empty()).map(str::trim).collect();
    let parts: [&str; 4] = parts.try_into().ok()?;
    let range_index = (1..parts.len()).find(|index| parts[*index].contains(['*', '-']))?;
    let (mut first, mut last) = ([0; 4], [u8::MAX; 4]);
    for (index, part) in parts[..range_index].iter().enumerate() {
        let Some(number) = part.parse().ok().filter(|number: &u8| number.to_string() == *part) else {
            return Some(Vec::new());
        };
        (first[index], last[index]) = (number, number);
    }
    let (low, high) = part_range(parts[range_index], 10, u8::MAX.into())?;
    (first[range_index], last[range_index]) = (low.try_into().ok()?, high.try_into().ok()?);
    Some(vec![IpAddr::from(first)..=IpAddr::from(last)])
}

/// Parses an IPv6 pattern: `prefix:*`, `prefix:1-ff` or `prefix:1-ff:*`, where the prefix may contain `::`. A shorter
/// pattern without `::`, such as `2001:db8:*`, gives the beginning of the address.
fn ipv6_range(text: &str) -> Option<RangeInclusive<IpAddr>> {
    // `prefix:1-ff:*` covers the addresses from `prefix:1:0` to `prefix:ff:ffff`.
    let rest = text.strip_suffix(":*").filter(|rest| rest.contains('-')).unwrap_or(text);
    let open_parts = match text.contains("::") {
        true => usize::from(rest != text),
        false => IPV6_PARTS.checked_sub(rest.split(':').count())?,
    };
    let [low_tail, high_tail] = [":0", ":ffff"].map(|part| part.repeat(open_parts));
    let (prefix, part) = rest.rsplit_once(':')?;
    let (low, high) = part_range(part, 16, u16::MAX)?;
    let address = |part: u16, tail: &str| format!("{prefix}:{part:x}{tail}").parse::<Ipv6Addr>().ok().map(IpAddr::V6);
    Some(address(low, &low_tail)?..=address(high, &high_tail)?)
}
