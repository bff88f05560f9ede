//! Verification of a peer's certificate, for clients and servers.
//!
//! rustls verifies ordinary chains. This module adds two forms that Java accepts and rustls does not. One is a
//! certificate that is itself in the trust file (the PEM file of trusted issuers). The other is an X.509 version 1
//! certificate whose issuer is in the trust file.

use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};
use x509_parser::oid_registry::{OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA, OID_X509_EXT_NAME_CONSTRAINTS};
use x509_parser::prelude::{X509Certificate, X509Version};

use super::files::TlsFileContents;
use super::{TlsError, pem};

/// The certificates of a trust file, the PEM file that lists the trusted issuers.
#[derive(Debug)]
struct TrustStore {
    certificates: Vec<CertificateDer<'static>>,
    roots: Arc<RootCertStore>,
    client_verifier: Arc<dyn ClientCertVerifier>,
}

impl TrustStore {
    fn load(
        path: &Path,
        file_contents: &TlsFileContents,
        provider: &Arc<CryptoProvider>,
    ) -> Result<TrustStore, TlsError> {
        let certificates = pem::certificates(path, file_contents.get(path))?;
        let mut roots = RootCertStore::empty();
        for certificate in &certificates {
            roots.add(certificate.clone()).map_err(|error| TlsError::file(path, error))?;
        }
        let roots = Arc::new(roots);
        let client_verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(provider)).build();
        Ok(TrustStore {
            certificates,
            roots,
            client_verifier: client_verifier.map_err(|error| TlsError::file(path, error))?,
        })
    }

    /// Verifies a certificate that is pinned (is itself in the trust file) or has X.509 version 1. Returns `None` for
    /// any other certificate, which rustls must verify.
    fn verify_if_pinned_or_v1(&self, der: &CertificateDer<'_>, now: UnixTime) -> Option<Result<(), Error>> {
        let certificate = pem::parse_certificate(der)?;
        let is_in_trust_file = self.certificates.iter().any(|trusted| trusted.as_ref() == der.as_ref());
        if !is_in_trust_file && (certificate.version() != X509Version::V1 || !certificate.extensions().is_empty()) {
            return None;
        }
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        let mut issuers = self.certificates.iter().filter_map(pem::parse_certificate);
        Some(if now < certificate.validity().not_before.timestamp() {
            Err(CertificateError::NotValidYet.into())
        } else if now > certificate.validity().not_after.timestamp() {
            Err(CertificateError::Expired.into())
        } else if is_in_trust_file || issuers.any(|issuer| has_issued(&issuer, &certificate)) {
            Ok(())
        } else {
            Err(CertificateError::UnknownIssuer.into())
        })
    }
}

/// Returns whether `issuer` is allowed to issue the version 1 `certificate`, and has signed it.
fn has_issued(issuer: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
    let is_self_issued = issuer.subject().as_raw() == issuer.issuer().as_raw();
    let is_authority = issuer.is_ca() || (issuer.version() == X509Version::V1 && is_self_issued);
    // Name constraints are not evaluated here, so an issuer that has any is not accepted.
    let is_constrained = issuer.extensions().iter().any(|extension| extension.oid == OID_X509_EXT_NAME_CONSTRAINTS);
    let uses_sha1 = [OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA].contains(&certificate.signature_algorithm.algorithm);
    is_authority
        && !is_constrained
        && !uses_sha1
        && issuer.subject().as_raw() == certificate.issuer().as_raw()
        && certificate.verify_signature(Some(issuer.public_key())).is_ok()
}

/// Verifies a peer. Without a trust file, the peer only has to hold the key of the certificate that it presents.
#[derive(Debug)]
pub(super) struct Verifier {
    trust: Option<TrustStore>,
    algorithms: WebPkiSupportedAlgorithms,
    /// For a server: whether a client without a certificate is refused.
    pub(super) requires_certificate: bool,
    /// For a client: whether the certificate must name the host.
    pub(super) verifies_host_name: bool,
}

impl Verifier {
    pub(super) fn load(
        trust_file: Option<&Path>,
        file_contents: &TlsFileContents,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Verifier, TlsError> {
        Ok(Verifier {
            trust: trust_file.map(|path| TrustStore::load(path, file_contents, provider)).transpose()?,
            algorithms: provider.signature_verification_algorithms,
            requires_certificate: false,
            verifies_host_name: false,
        })
    }

    /// Verifies a TLS 1.2 handshake signature. If rustls cannot parse the certificate, as with X.509 version 1, the
    /// signature is verified with the certificate's bare public key.
    fn verify_tls12(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if ParsedCertificate::try_from(der).is_ok() {
            return rustls::crypto::verify_tls12_signature(message, der, signed, &self.algorithms);
        }
        // For TLS 1.2, rustls has no function that takes a bare public key, so try each algorithm of the signature
        // scheme directly.
        let certificate = pem::parse_certificate(der).ok_or(CertificateError::BadEncoding)?;
        let key = &certificate.public_key().subject_public_key.data;
        let scheme_entries = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = scheme_entries.flat_map(|(_, algorithms)| algorithms.iter());
        match algorithms.any(|algorithm| algorithm.verify_signature(key, message, signed.signature()).is_ok()) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    /// Like `verify_tls12`, for TLS 1.3.
    fn verify_tls13(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if ParsedCertificate::try_from(der).is_ok() {
            return rustls::crypto::verify_tls13_signature(message, der, signed, &self.algorithms);
        }
        let certificate = pem::parse_certificate(der).ok_or(CertificateError::BadEncoding)?;
        verify_tls13_signature_with_raw_key(message, &certificate.public_key().raw.into(), signed, &self.algorithms)
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(trust) = &self.trust {
            trust.verify_if_pinned_or_v1(end_entity, now).unwrap_or_else(|| {
                let (parsed, algorithms) = (ParsedCertificate::try_from(end_entity)?, self.algorithms.all);
                verify_server_cert_signed_by_trust_anchor(&parsed, &trust.roots, intermediates, now, algorithms)
            })?;
        }
        if self.verifies_host_name {
            // A certificate that rustls cannot parse here has X.509 version 1. It has no subject alternative names, so
            // it cannot match the host name.
            let parsed = ParsedCertificate::try_from(end_entity).map_err(|_| CertificateError::NotValidForName)?;
            verify_server_name(&parsed, server_name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_tls12(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_tls13(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        self.requires_certificate
    }

    /// Sends the client no list of accepted issuers. With a list, a client would withhold a certificate that is itself
    /// in the trust file but whose issuer is not.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if let Some(trust) = &self.trust {
            let verify_chain = || trust.client_verifier.verify_client_cert(end_entity, intermediates, now).map(drop);
            trust.verify_if_pinned_or_v1(end_entity, now).unwrap_or_else(verify_chain)?;
        }
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_tls12(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_tls13(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
