//! Lists of IP addresses and CIDR ranges.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use ipnet::{IpNet, Ipv4Net};
use mqcontainer_protocol::typed_text::list_items;

/// IP addresses and CIDR ranges, such as `10.0.0.7` and `fd00::/8`. Host names are not accepted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddressList(Vec<IpNet>);

/// The error for an item that is neither an IP address nor a CIDR range.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not an IP address or a CIDR range such as 10.0.0.0/8")]
pub struct AddressError(String);

impl AddressList {
    /// Parses one address or range per item.
    ///
    /// # Errors
    /// An item is malformed.
    pub fn parse(items: impl IntoIterator<Item = impl AsRef<str>>) -> Result<AddressList, AddressError> {
        items.into_iter().map(|item| parse_range(item.as_ref().trim())).collect::<Result<_, _>>().map(AddressList)
    }

    /// Returns whether the list contains the address. An empty list contains none. An IPv4 client of an IPv6 socket
    /// counts as its IPv4 address.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.0.iter().any(|range| range.contains(&address))
    }

    /// Returns whether each item of `other` lies within an item of this list.
    #[must_use]
    pub fn includes(&self, other: &AddressList) -> bool {
        other.0.iter().all(|inner| self.0.iter().any(|range| range.contains(inner)))
    }

    /// Returns whether the list has no items.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the items in the form that [`Self::parse`] reads.
    #[must_use]
    pub fn to_strings(&self) -> Vec<String> {
        let is_single = |range: &IpNet| range.prefix_len() == range.max_prefix_len();
        self.0.iter().map(|range| if is_single(range) { range.addr().to_string() } else { range.to_string() }).collect()
    }
}

fn parse_range(text: &str) -> Result<IpNet, AddressError> {
    let range = text.parse::<IpNet>().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from));
    let range = range.ok_or_else(|| AddressError(text.chars().take(64).collect()))?;
    // Convert an IPv4-mapped range, such as `::ffff:10.0.0.0/104`, to its IPv4 form. `contains` converts client
    // addresses in the same way, so the mapped form would never match. The IPv4 part starts after 96 bits.
    if let (IpNet::V6(_), IpAddr::V4(address)) = (range, range.addr().to_canonical())
        && let Some(Ok(mapped)) = range.prefix_len().checked_sub(96).map(|length| Ipv4Net::new(address, length))
    {
        return Ok(mapped.into());
    }
    Ok(range)
}

impl FromIterator<IpAddr> for AddressList {
    fn from_iter<I: IntoIterator<Item = IpAddr>>(addresses: I) -> AddressList {
        AddressList(addresses.into_iter().map(|address| address.to_canonical().into()).collect())
    }
}

/// Parses items separated by commas, semicolons or whitespace.
impl FromStr for AddressList {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<AddressList, AddressError> {
        AddressList::parse(list_items(text).flat_map(str::split_whitespace))
    }
}

impl fmt::Display for AddressList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.to_strings().join(","))
    }
}
