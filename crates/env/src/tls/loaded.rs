//! The certificates that a server or client currently uses, in a form that can be compared between hosts.

use std::collections::BTreeSet;
use std::path::PathBuf;

use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;

use super::files::TlsFileContents;
use super::pem;

/// The public part of the loaded files.
#[derive(Debug)]
pub struct LoadedCertificates {
    own: Option<CertificateDer<'static>>,
    trusted: Vec<CertificateDer<'static>>,
}

impl LoadedCertificates {
    pub(super) fn new(own: Option<&PathBuf>, trusted: Option<&PathBuf>, contents: &TlsFileContents) -> Self {
        let parse = |path: Option<&PathBuf>| {
            path.and_then(|path| pem::certificates(path, contents.get(path)).ok()).unwrap_or_default()
        };
        LoadedCertificates { own: parse(own).into_iter().next(), trusted: parse(trusted) }
    }

    /// Returns a checksum of the certificate that is presented to peers.
    #[must_use]
    pub fn own_digest(&self) -> Option<String> {
        digest(self.own.as_slice())
    }

    /// Returns a checksum of the trusted certificates, which does not depend on their order.
    #[must_use]
    pub fn trust_digest(&self) -> Option<String> {
        digest(&self.trusted)
    }

    /// Returns whether a client that verifies host names accepts the own certificate for this name or IP address.
    #[must_use]
    pub fn names(&self, host: &str) -> bool {
        let certificate = self.own.as_ref().and_then(|own| ParsedCertificate::try_from(own).ok());
        let name = ServerName::try_from(host.trim_matches(['[', ']'])).ok();
        certificate.zip(name).is_some_and(|(certificate, name)| verify_server_name(&certificate, &name).is_ok())
    }
}

/// The checksum only reveals an operator's mistakes. No access depends on it.
fn digest(certificates: &[CertificateDer<'_>]) -> Option<String> {
    let distinct: BTreeSet<&[u8]> = certificates.iter().map(AsRef::as_ref).collect();
    (!distinct.is_empty()).then(|| format!("{:x}", md5::compute(Vec::from_iter(distinct).concat())))
}
