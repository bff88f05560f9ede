//! Tests of where the `[tls]` settings come from, their defaults, and the warnings about them.

use std::path::Path;

use mqcontainer_env::{ClientAuth, TlsMode};

use super::fake_host;
use crate::Config;

/// The contents of the host's `tls.properties`.
const PROPERTIES: &str = "tls.server.certPath=file.crt \ntls.server.keyPath=file.key\ntls.server.keyPassword=sesame\n\
                          tls.server.need.client.auth=require \ntls.server.mode=disabled\ntls.client.certPath=\n";

/// Loads `text` as the file `name` on a host that also has TLS settings in JAVA_OPT_EXT and `tls.properties`. Returns
/// the configuration and its warnings.
fn load(name: &str, text: &str) -> (Config, String) {
    let jvm_options = "-Xmx1g -Dtls.server.mode=enforcing -Dtls.server.certPath=option.crt -Dtls.protocols=TLSv1.2";
    let host = fake_host(&[("/etc/rocketmq/tls.properties", PROPERTIES)], &[("JAVA_OPT_EXT", jvm_options)]);
    let (config, warnings) = Config::load(Path::new(name), text.as_bytes(), &host).unwrap();
    (config, warnings.0.iter().map(|warning| format!("{warning}\n")).collect())
}

#[test]
fn broker_conf_overrides_tls_properties_which_overrides_jvm_options() {
    let (config, warnings) =
        load("broker.conf", "brokerName=a\nuseTLS=true\ntls.server.keyPath=own.key\ntls.client.authServer=true\n");
    let (tls, identity) = (&config.tls, config.tls.server.identity.as_ref().unwrap());
    assert_eq!((&*identity.certificate, &*identity.key), (Path::new("file.crt"), Path::new("own.key")));
    // As in Java, `tls.server.mode` is ignored in `tls.properties`, so the JVM option applies.
    assert_eq!((tls.mode, tls.server.client_auth), (TlsMode::Enforcing, ClientAuth::Require));
    assert_eq!(tls.server.algorithms.protocols, ["TLSv1.2"]);
    assert!(tls.is_enabled && !tls.is_ha_enabled && tls.client.identity.is_none());
    assert!(
        warnings.contains("ignored in this file") && warnings.contains("any certificate is accepted"),
        "{warnings}"
    );
    assert!(identity.password.is_some() && !format!("{config:?}").contains("sesame"));
}

#[test]
fn a_toml_config_ignores_tls_properties_and_jvm_options() {
    let (config, _) = load("container.toml", "[namesrv]\n");
    assert_eq!((config.tls.mode, config.tls.is_enabled), (TlsMode::Permissive, false));
    assert_eq!(config.tls.server, Default::default());
}

#[test]
fn enforcing_tls_on_the_ha_port_warns_if_ha_enable_is_unset() {
    let warnings = |keys: &str| load("container.toml", &format!("[namesrv]\n[tls]\nha.mode = \"enforcing\"\n{keys}")).1;
    assert!(warnings("").contains("tls.ha.enable"));
    assert!(!warnings("ha.enable = false").contains("tls.ha.enable"));
}

#[test]
fn the_proxy_inherits_the_tls_section_unless_it_has_its_own_settings() {
    let base_toml =
        "[namesrv]\n[tls]\nserver.mode = \"enforcing\"\nserver.certPath = \"c\"\nserver.keyPath = \"k\"\n[proxy]\n";
    let proxy = |proxy_toml: &str| load("container.toml", &format!("{base_toml}{proxy_toml}")).0.proxy.unwrap();
    let inheriting = proxy("");
    // `certificate_interval` is how often the certificate files are checked for changes.
    assert_eq!((inheriting.tls_mode, inheriting.certificate_interval.as_secs()), (TlsMode::Enforcing, 1));
    assert_eq!(inheriting.grpc_tls.identity.unwrap().certificate, Path::new("c"));
    let overriding = proxy("tls.mode = \"permissive\"\ntlsCertPath = \"own.crt\"\ntlsKeyPath = \"own.key\"");
    assert_eq!((overriding.tls_mode, overriding.certificate_interval.as_secs()), (TlsMode::Permissive, 3_600));
    assert_eq!(overriding.remoting_tls.identity.unwrap().key, Path::new("own.key"));
    assert_eq!(proxy("tlsTestModeEnable = true").grpc_tls.identity, None);
}

#[test]
fn a_proxy_that_requires_certificates_but_accepts_plaintext_is_reported() {
    let base_toml = "[namesrv]\n[tls]\nserver.mode = \"enforcing\"\ngrpc.need.client.auth = \"require\"\n[proxy]\n";
    let warns = |proxy_toml: &str| {
        load("container.toml", &format!("{base_toml}{proxy_toml}")).1.contains("plaintext clients need no")
    };
    assert!(warns("tls.mode = \"permissive\""));
    assert!(!warns(""));
}

#[test]
fn only_an_explicit_key_makes_a_client_accept_any_server() {
    for (keys, accepts_any_server, trusted) in [
        ("", false, None),
        ("test.mode.enable = false", false, None),
        ("client.authServer = true\nclient.verify_host_name = true", false, None),
        ("client.trustCertPath = 'ca'", false, Some(Path::new("ca"))),
        ("client.authServer = false", true, None),
        ("client.authServer = false\nclient.trustCertPath = 'ca'", true, None),
        ("test.mode.enable = true", true, None),
        // As in Java, the test mode overrides the other keys.
        ("test.mode.enable = true\nclient.authServer = true\nclient.trustCertPath = 'ca'", true, None),
    ] {
        let client = load("container.toml", &format!("[namesrv]\n[tls]\nenable = true\n{keys}")).0.tls.client;
        assert_eq!((client.accepts_any_server, client.trusted.as_deref()), (accepts_any_server, trusted), "{keys}");
    }
}

#[test]
fn a_server_that_connects_with_tls_must_say_whom_it_trusts() {
    let errors = |server: &str, keys: &str| {
        let text = format!("[namesrv]\n{server}\n[tls]\n{keys}");
        Config::load(Path::new("container.toml"), text.as_bytes(), &fake_host(&[], &[])).err().map(|it| it.to_string())
    };
    for server in ["[[broker]]\nbrokerName = 'a'", "[proxy]", "[controller]"] {
        assert_eq!(errors(server, ""), None, "{server}");
        for switch in ["enable = true", "ha.enable = true\ntest.mode.enable = false"] {
            assert!(errors(server, switch).unwrap().contains("which servers to trust"), "{server} {switch}");
            for choice in ["client.authServer = true", "client.authServer = false", "client.trustCertPath = 'ca'"] {
                assert_eq!(errors(server, &format!("{switch}\n{choice}")), None, "{server} {switch} {choice}");
            }
        }
        assert_eq!(errors(server, "enable = true\ntest.mode.enable = true"), None, "{server}");
    }
    assert!(errors("", "client.authServer = false\nclient.verify_host_name = true").unwrap().contains("contradicts"));
}
