//! Secret keys, and the credentials with which a client signs its requests.

use std::fmt;
use std::sync::Arc;

use hmac::{Hmac, KeyInit};
use mqcontainer_protocol::ids::Millis;
use sha1::Sha1;
use subtle::ConstantTimeEq;

/// A password or secret key. It has no `Display` or `Serialize`, its `Debug` output is redacted, and it is compared in
/// constant time.
#[derive(Clone)]
pub struct Secret(Arc<Key>);

struct Key {
    text: String,
    /// The HMAC state after it has processed the key. Reusing it saves two hash rounds per request, and keeps the
    /// signing time independent of the key's length.
    mac: Hmac<Sha1>,
}

impl Secret {
    /// Wraps a secret.
    pub fn new(text: impl Into<String>) -> Secret {
        let text = text.into();
        let Ok(mac) = Hmac::new_from_slice(text.as_bytes()) else { unreachable!("HMAC accepts keys of any length") };
        Secret(Arc::new(Key { text, mac }))
    }

    /// Returns the secret as plain text. Do not log it.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0.text
    }

    /// Returns a new HMAC that is keyed with this secret and has processed no data yet.
    pub(super) fn mac(&self) -> Hmac<Sha1> {
        self.0.mac.clone()
    }
}

impl From<String> for Secret {
    fn from(text: String) -> Secret {
        Secret::new(text)
    }
}

impl From<&str> for Secret {
    fn from(text: &str) -> Secret {
        Secret::new(text)
    }
}

impl PartialEq for Secret {
    fn eq(&self, other: &Secret) -> bool {
        self.expose().as_bytes().ct_eq(other.expose().as_bytes()).into()
    }
}

impl Eq for Secret {}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<redacted>")
    }
}

/// A replaced password that clients may still use for a while.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OldPassword {
    /// The password.
    pub secret: Secret,
    /// When the owner of the table removes it. Checks do not read the clock: the removal is a change of the table, so it
    /// also ends the polls and registrations that rely on the password.
    pub expires_at: Millis,
}

/// A user's name and secret key, with which [`Credentials::sign`] signs requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credentials {
    /// The user's name.
    pub access_key: String,
    /// The user's password.
    pub secret_key: Secret,
}

impl Credentials {
    /// Creates credentials from a user's name and password.
    pub fn new(access_key: impl Into<String>, secret_key: impl Into<Secret>) -> Credentials {
        Credentials { access_key: access_key.into(), secret_key: secret_key.into() }
    }
}
