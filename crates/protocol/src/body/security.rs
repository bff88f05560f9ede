//! How a container is secured, by which admin tools find a change that has missed a host.

use serde::{Deserialize, Serialize};

/// In the response to GET_PROCESS_STATUS, a [`SecurityState`] as JSON.
pub const SECURITY_FIELD: &str = "security";

/// The security settings and files in force. It contains nothing derived from a secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SecurityState {
    /// The `stage` of `[security]` to which the settings correspond, or `None` if the container has no credentials.
    pub stage: Option<String>,
    /// Whether a second pair of the container's credentials is accepted.
    pub has_alternate_secret: bool,
    /// Whether the HTTP endpoint accepts a second password.
    pub has_alternate_http_password: bool,
    /// A checksum of the certificates against which other servers are verified, if they are.
    pub trust_digest: Option<String>,
    /// The server's certificate, if it is meant for several hosts, because it names another host of the cluster file.
    pub shared_certificate: Option<SharedCertificate>,
}

/// A certificate that the hosts have in common.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SharedCertificate {
    /// Its checksum.
    pub digest: String,
    /// The container's own address in `[hosts]`, if the certificate does not name it.
    pub missing_address: Option<String>,
}
