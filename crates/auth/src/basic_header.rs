//! The `Authorization` header of HTTP's Basic scheme (RFC 7617).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::Credentials;

/// Returns the user name and password in the header's value, or `None` if it is malformed or uses another scheme.
#[must_use]
pub fn parse_basic_header(value: &str) -> Option<Credentials> {
    let (_, encoded) = value.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"))?;
    let decoded = String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (user, password) = decoded.split_once(':')?;
    Some(Credentials::new(user, password))
}
