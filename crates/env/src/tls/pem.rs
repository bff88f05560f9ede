//! Parsing of certificate and key files. Every error names its cause and, where possible, the `openssl` command that
//! fixes it.

use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine};
use pkcs8::EncryptedPrivateKeyInfoRef;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::public_key::PublicKey;

use super::files::TlsFileContents;
use super::{KeyPassword, TlsError, TlsIdentity};
use crate::decode_pem;

/// The smallest RSA key that rustls signs or verifies with.
const RSA_BITS_MIN: usize = 2048;

/// Parses a certificate of any X.509 version. rustls itself parses only version 3.
pub(super) fn parse_certificate<'a>(certificate: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    X509Certificate::from_der(certificate).ok().filter(|(rest, _)| rest.is_empty()).map(|(_, parsed)| parsed)
}

/// Returns the certificates of a PEM file. Fails if there are none.
pub(super) fn certificates(path: &Path, content: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(decode_pem(content).as_bytes()).collect();
    let certificates = certificates.map_err(|_| TlsError::file(path, "the PEM text is incomplete or corrupt"))?;
    if certificates.is_empty() {
        let file = path.display();
        let problem = format!(
            "there is no certificate in PEM form; convert a DER file with `openssl x509 -inform der -in {file} -out \
             new.crt`, or a PKCS #12 store with `openssl pkcs12 -nokeys -in {file} -out new.crt`"
        );
        return Err(TlsError::file(path, problem));
    }
    match certificates.iter().position(|certificate| parse_certificate(certificate).is_none()) {
        Some(index) => Err(TlsError::file(path, format!("certificate {} is not valid X.509", index + 1))),
        None => Ok(certificates),
    }
}

/// Loads a certificate chain with its key, and checks that they belong together. `identity` names the two files, and
/// `contents` holds their bytes by path.
pub(super) fn certified_key(
    identity: &TlsIdentity,
    contents: &TlsFileContents,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, TlsError> {
    let chain = certificates(&identity.certificate, contents.get(&identity.certificate))?;
    let key = private_key(&identity.key, contents.get(&identity.key), identity.password.as_ref())?;
    let leaf = chain
        .first()
        .and_then(parse_certificate)
        .ok_or_else(|| TlsError::file(&identity.certificate, "no certificate"))?;
    let remedy = "create a new key and certificate request with `openssl req -newkey rsa:2048 -nodes -keyout new.key \
                  -out new.csr`";
    if let Ok(PublicKey::RSA(rsa)) = leaf.public_key().parsed()
        && (1..RSA_BITS_MIN).contains(&rsa.key_size())
    {
        let problem = format!("the RSA key has {} bits, and at least {RSA_BITS_MIN} are required", rsa.key_size());
        return Err(TlsError::file(&identity.certificate, format!("{problem}; {remedy}")));
    }
    let key = provider.key_provider.load_private_key(key).map_err(|_| {
        let problem = "the key is corrupt, or is not RSA (2048 to 8192 bits), P-256, P-384, P-521 or Ed25519";
        TlsError::file(&identity.key, format!("{problem}; {remedy}"))
    })?;
    if key.public_key().is_some_and(|public| public.as_ref() != leaf.public_key().raw) {
        let problem =
            format!("this key and the first certificate of {} do not belong together", identity.certificate.display());
        return Err(TlsError::file(&identity.key, problem));
    }
    drop(leaf);
    Ok(CertifiedKey::new(chain, key))
}

fn private_key(
    path: &Path,
    content: &[u8],
    password: Option<&KeyPassword>,
) -> Result<PrivateKeyDer<'static>, TlsError> {
    let text = decode_pem(content);
    if text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(obsolete_encryption(path, "OpenSSL's traditional PEM encryption"));
    }
    if let Some((_, section)) = text.split_once("-----BEGIN ENCRYPTED PRIVATE KEY-----") {
        return decrypt(path, section, password);
    }
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| {
        let problem = format!(
            "there is no complete private key in PEM form; extract the key of a PKCS #12 store with `openssl pkcs12 \
             -nocerts -nodes -in {} -out new.key`",
            path.display()
        );
        TlsError::file(path, problem)
    })
}

/// Decrypts a PKCS #8 key. `section` is the text after its BEGIN line.
fn decrypt(path: &Path, section: &str, password: Option<&KeyPassword>) -> Result<PrivateKeyDer<'static>, TlsError> {
    let base64 = section.split_once("-----END ENCRYPTED PRIVATE KEY-----").map(|(base64, _)| base64);
    let der = base64.and_then(|base64| BASE64_STANDARD.decode(base64.split_whitespace().collect::<String>()).ok());
    let der = der.ok_or_else(|| TlsError::file(path, "the PEM text is incomplete or corrupt"))?;
    let encrypted = EncryptedPrivateKeyInfoRef::try_from(der.as_slice())
        .ok()
        .filter(|encrypted| encrypted.encryption_algorithm.pbes2().is_some())
        .ok_or_else(|| obsolete_encryption(path, "an obsolete scheme, such as PBE-SHA1-RC4-128"))?;
    let KeyPassword(password) =
        password.ok_or_else(|| TlsError::file(path, "the key is encrypted, but no key password is configured"))?;
    let key = encrypted.decrypt(password).map_err(|_| TlsError::file(path, "the key password is wrong"))?;
    Ok(PrivateKeyDer::Pkcs8(key.as_bytes().to_vec().into()))
}

fn obsolete_encryption(path: &Path, scheme: &str) -> TlsError {
    let problem = format!(
        "the key is encrypted with {scheme}, which is not supported; encrypt it with AES instead: `openssl pkcs8 \
         -topk8 -v2 aes-256-cbc -provider legacy -provider default -in {} -out new.key` (before OpenSSL 3, omit the \
         -provider options)",
        path.display()
    );
    TlsError::file(path, problem)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pem_files_may_be_pasted_and_saved_on_windows() {
        let generated = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let pem = generated.cert.pem() + &generated.signing_key.serialize_pem();
        let text = format!("\u{feff}{}", pem.replace(' ', "\u{a0}").replace('\n', "\r\n  "));
        let utf16 = Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
        for content in [text.into_bytes(), utf16] {
            assert_eq!(certificates(Path::new("a"), &content).unwrap(), [generated.cert.der().clone()]);
            let key = private_key(Path::new("a"), &content, None).unwrap();
            assert_eq!(key.secret_der(), generated.signing_key.serialize_der().as_slice());
        }
    }
}
