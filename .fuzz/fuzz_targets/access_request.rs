//! Fuzz target for the authentication and authorization of a request: `cargo +nightly fuzz run access_request`. Parsing
//! the signature of any request and determining the permissions that it needs must not panic, and a request must pass
//! verification after it is signed.
#![no_main]

use libfuzzer_sys::fuzz_target;
use mqcontainer_auth::{Credentials, Signature, required_rights};
use mqcontainer_protocol::frame;
use mqcontainer_protocol::requests::Port;

fuzz_target!(|bytes: &[u8]| {
    let credentials = Credentials::new("user", "secret");
    let secret = Some(&credentials.secret_key);
    if let Ok(signature) = Signature::from_grpc(str::from_utf8(bytes).ok(), Some("20260101T000000Z")) {
        let _ = signature.verify(secret);
    }
    let Ok(Some(mut request)) = frame::decode(&mut bytes.into()) else { return };
    for port in Port::ALL {
        let _ = required_rights(port, &request, "cluster");
    }
    assert!(Signature::from_command(&request).and_then(|signature| signature.verify(None)).is_err());
    credentials.sign(&mut request);
    assert_eq!(Signature::from_command(&request).and_then(|signature| signature.verify(secret)), Ok(()));
});
