//! Fuzz target for certificate and key files: `cargo +nightly fuzz run tls_files`. Any content is loaded, or is refused
//! with an error that names the file. A PEM file with a certificate and its key makes a good seed.
#![no_main]

use libfuzzer_sys::fuzz_target;
use mqcontainer_remoting::{TlsClient, TlsClientOptions, TlsIdentity};

fuzz_target!(|content: &[u8]| {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, content).unwrap();
    let path = file.path().to_owned();
    // There is no password, because the input could request any number of key derivation rounds.
    let identity = TlsIdentity { certificate: path.clone(), key: path.clone(), password: None };
    let mut options = TlsClientOptions::default();
    (options.identity, options.trusted) = (Some(identity), Some(path));
    if let Err(error) = TlsClient::new(&options) {
        assert!(error.to_string().contains(file.path().to_str().unwrap()), "{error}");
    }
});
