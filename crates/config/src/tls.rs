//! Loading of `[tls]`. A process that is started with a configuration file in Java's format also takes `tls.*` keys
//! from that file, from the `-D` options in its environment, and from `tls.properties`.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use mqcontainer_auth::Secret;
use mqcontainer_env::{ClientAuth, TlsAlgorithms, TlsClientOptions, TlsIdentity, TlsMode, TlsServerOptions};

use super::error::{Error, Errors, SourceLocation, Warnings};
use super::host_env::HostEnv;
use super::keys::{Kind, Section};
use super::load::read_conf;
use super::raw::{Document, PropertiesEntryInfo, RawEntry, RawTable, RawValue};
use super::resolve::{Diagnostics, resolve};
use super::secrets;
use super::values::{Value, Values};

const PREFIX: &str = "tls.";
const CONFIG_FILE_KEY: &str = "config.file";
const DEFAULT_CONFIG_FILE: &str = "/etc/rocketmq/tls.properties";
/// Java's test mode, in which the certificate files are not read. It is the default if no such file is configured.
const TEST_MODE_KEY: &str = "test.mode.enable";
const SERVER_TRUST_FILE_KEY: &str = "server.trustCertPath";
const CLIENT_TRUST_FILE_KEY: &str = "client.trustCertPath";
const VERIFY_SERVER_KEY: &str = "client.authServer";
const CERTIFICATE_FILE_KEYS: [&str; 4] =
    ["server.certPath", SERVER_TRUST_FILE_KEY, "client.certPath", CLIENT_TRUST_FILE_KEY];
/// The warning for a port that requires client certificates but also accepts plaintext.
pub(super) const PLAINTEXT_WARNING: &str = "plaintext clients need no certificate; refuse them with the mode enforcing";

/// `[tls]`: the TLS settings of the whole process (Java: `TlsSystemConfig`).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Tls {
    /// `server.mode`: applies to the remoting ports.
    pub mode: TlsMode,
    /// `ha.mode`: applies to the HA and DLedger ports.
    pub ha_mode: TlsMode,
    /// `http.mode`: applies to the HTTP port.
    pub http_mode: TlsMode,
    /// `enable`: whether outgoing remoting connections use TLS. Listening ports follow `mode` instead.
    pub is_enabled: bool,
    /// `ha.enable`: whether connections to HA and DLedger ports use TLS.
    pub is_ha_enabled: bool,
    /// The `server.*` keys.
    pub server: TlsServerOptions,
    /// The `client.*` keys.
    pub client: TlsClientOptions,
    /// `grpc.need.client.auth`.
    pub grpc_client_auth: ClientAuth,
    /// `http.need.client.auth`.
    pub http_client_auth: ClientAuth,
    /// `reload_interval`.
    pub reload_interval: Duration,
}

impl Tls {
    /// Loads the settings that a Java tool would use: the `-Dtls.*` options and `tls.properties`.
    pub fn from_java_options(host_env: &HostEnv) -> Result<(Tls, Warnings), Errors> {
        let file_start = SourceLocation { file: Path::new("environment").into(), line: 1 };
        let document = gather_java_keys(Document::default(), &file_start, host_env);
        let mut diagnostics = Diagnostics::default();
        let (uses_tls, has_peers) = (None, false);
        let tls = build(document.tls.as_ref(), &file_start, uses_tls, has_peers, host_env, &mut diagnostics);
        Ok((diagnostics.errors.into_result(tls)?, diagnostics.warnings))
    }

    /// Returns the settings of one of the Proxy's ports, given the values of `[proxy]`.
    pub(super) fn for_proxy(&self, proxy: &Values, client_auth: ClientAuth) -> TlsServerOptions {
        let identity = (!proxy.bool("tlsTestModeEnable")).then(|| {
            let proxy_password = proxy.secret("tlsKeyPassword").map(Secret::expose);
            TlsIdentity {
                certificate: proxy.path("tlsCertPath"),
                key: proxy.path("tlsKeyPath"),
                password: proxy_password.map(Into::into).or_else(|| self.server.identity.as_ref()?.password.clone()),
            }
        });
        TlsServerOptions { identity, client_auth, offers_http2: true, ..self.server.clone() }
    }
}

/// Moves the `tls.*` keys of a Java configuration file, and the `-Dtls.*` options, into the `[tls]` table.
pub(super) fn gather_java_keys(mut document: Document, file_start: &SourceLocation, host_env: &HostEnv) -> Document {
    let mut entries = system_property_entries(host_env);
    let Document { container, namesrv, controller, standalone_broker, proxy, .. } = &mut document;
    for table in [container, namesrv, controller, standalone_broker, proxy].into_iter().flatten() {
        let is_tls_key =
            |entry: &mut RawEntry| entry.key.starts_with(PREFIX) && Section::Proxy.key(&entry.key).is_none();
        entries.extend(table.entries.extract_if(.., is_tls_key).filter_map(without_prefix));
    }
    let default_file = Path::new(DEFAULT_CONFIG_FILE);
    if entries.iter().all(|entry| entry.key != CONFIG_FILE_KEY) && (host_env.read)(default_file).is_ok() {
        entries.push(properties_entry(CONFIG_FILE_KEY, DEFAULT_CONFIG_FILE, file_start.clone()));
    }
    Document { tls: Some(RawTable { location: file_start.clone(), entries }), ..document }
}

/// Returns the last `-Dtls.*` option of each name, without the prefix.
fn system_property_entries(host_env: &HostEnv) -> Vec<RawEntry> {
    let by_name: BTreeMap<_, _> = host_env.system_properties().into_iter().map(|it| (it.name.clone(), it)).collect();
    let entries = by_name.into_values().filter_map(|property| {
        let location = SourceLocation { file: Path::new(property.variable).into(), line: 1 };
        without_prefix(properties_entry(&property.name, &property.value, location))
    });
    entries.collect()
}

/// Builds an entry as if it had been read from a properties file.
pub(super) fn properties_entry(key: &str, value: &str, location: SourceLocation) -> RawEntry {
    let properties_info = Some(PropertiesEntryInfo::default());
    RawEntry { key: key.to_owned(), value: RawValue::Text(value.to_owned()), location, properties_info }
}

/// Removes `tls.` from an entry's key, and trims its value unless it is a password. Returns `None` if the key lacks the
/// prefix or the value is blank.
fn without_prefix(entry: RawEntry) -> Option<RawEntry> {
    let key = entry.key.strip_prefix(PREFIX)?.to_owned();
    let value = match entry.value {
        RawValue::Text(text) if text.trim().is_empty() => return None,
        RawValue::Text(text) if !key.ends_with("Password") => RawValue::Text(text.trim().to_owned()),
        other => other,
    };
    Some(RawEntry { key, value, ..entry })
}

/// Builds the TLS settings. `uses_tls` is the value of `useTLS`, if it is set, and becomes the default of `enable`.
/// `has_peers` says whether the process runs a server that connects to others. `file_start` is the location that errors
/// name if there is no `[tls]` table. Returns `None` if a value is invalid.
pub(super) fn build(
    table: Option<&RawTable>,
    file_start: &SourceLocation,
    uses_tls: Option<bool>,
    has_peers: bool,
    host_env: &HostEnv,
    diagnostics: &mut Diagnostics,
) -> Option<Tls> {
    let empty = RawTable { location: file_start.clone(), entries: Vec::new() };
    let table = table.unwrap_or(&empty);
    let from_tls_properties = read_tls_properties(table, host_env, diagnostics)?;
    // As in Java, `tls.properties` overrides the `-D` options from the environment. The main file overrides both.
    let (mut from_environment, from_main_file): (Vec<_>, Vec<_>) =
        table.entries.iter().partition(|entry| entry.location.file != table.location.file);
    if let Some(uses_tls) = uses_tls {
        let overridden = from_environment.extract_if(.., |entry| entry.key == "enable");
        for entry in overridden.filter(|entry| Kind::Bool.read(&entry.value) != Some(Value::Bool(uses_tls))) {
            diagnostics.warnings.push(&entry.location, "tls.enable", "overridden by useTLS in the file, as in Java");
        }
    }
    // As in Java, `-Dtls.server.mode=enforcing` also switches on TLS for outgoing requests.
    let is_mode_an_option = from_main_file.iter().all(|entry| entry.key != "server.mode");
    let is_enforced_by_option = |values: &Values| is_mode_an_option && values.text("server.mode") == "enforcing";
    let computed_default = |key: &str, values: &Values| match key {
        "enable" => Some(Value::Bool(uses_tls.unwrap_or_else(|| is_enforced_by_option(values)))),
        TEST_MODE_KEY => Some(Value::Bool(!CERTIFICATE_FILE_KEYS.iter().any(|key| values.is_set(key)))),
        "server.authClient" => Some(Value::Bool(values.is_set("server.trustCertPath"))),
        VERIFY_SERVER_KEY => Some(Value::Bool(!is_test_mode_chosen(values))),
        _ => None,
    };
    let entries = from_environment.into_iter().chain(&from_tls_properties).chain(from_main_file);
    let values = resolve(Section::Tls, &table.location, entries, computed_default, diagnostics)?;
    let values = secrets::load(values, host_env, diagnostics)?;
    let tls = from_values(&values, &mut diagnostics.errors);
    check_consistency(&tls, &values, diagnostics);
    if has_peers {
        check_trust_is_chosen(&tls, &values, &mut diagnostics.errors);
    }
    Some(tls)
}

/// Returns whether the user has switched the test mode on. As a mere default, it does not make a client accept any
/// server.
fn is_test_mode_chosen(values: &Values) -> bool {
    values.is_set(TEST_MODE_KEY) && values.bool(TEST_MODE_KEY)
}

/// Servers rarely have certificates from a public issuer, and Java accepts any. A server that fell back on the system's
/// root certificates would therefore start, and then fail to reach its cluster.
fn check_trust_is_chosen(tls: &Tls, values: &Values, errors: &mut Errors) {
    let is_chosen =
        values.is_set(CLIENT_TRUST_FILE_KEY) || values.is_set(VERIFY_SERVER_KEY) || is_test_mode_chosen(values);
    if (tls.is_enabled || tls.is_ha_enabled) && !is_chosen {
        let what = "outgoing connections use TLS, but no key says which servers to trust: set tls.client.trustCertPath \
                    to their issuer's certificate, or tls.client.authServer to true for the system's root \
                    certificates, or to false to accept any server, as self-signed certificates require";
        let place = values.location(if tls.is_enabled { "enable" } else { "ha.enable" });
        errors.push(Error::Contradiction { place, what: what.to_owned() });
    }
}

/// Returns the entries of the `tls.properties` file that `config.file` names, or an empty list if that key is not set.
/// Returns `None` if the file cannot be read.
fn read_tls_properties(table: &RawTable, host_env: &HostEnv, diagnostics: &mut Diagnostics) -> Option<Vec<RawEntry>> {
    let Some(RawEntry { value: RawValue::Text(path), location, .. }) =
        table.entries.iter().rfind(|entry| entry.key == CONFIG_FILE_KEY)
    else {
        return Some(Vec::new());
    };
    let file = read_conf(Path::new(path), Some(location), host_env, &mut diagnostics.errors)?;
    let mut entries: Vec<RawEntry> = file.entries.into_iter().filter_map(without_prefix).collect();
    for entry in entries.extract_if(.., |entry| ["server.mode", "enable"].contains(&entry.key.as_str())) {
        const WARNING: &str = "ignored in this file, as in Java; set it in the main configuration file";
        diagnostics.warnings.push(&entry.location, &format!("{PREFIX}{}", entry.key), WARNING);
    }
    Some(entries)
}

/// Parses the value of a `mode` key, which has already been validated.
pub(super) fn parse_mode(word: &str) -> TlsMode {
    match word {
        "enforcing" => TlsMode::Enforcing,
        "disabled" => TlsMode::Disabled,
        _ => TlsMode::Permissive,
    }
}

pub(super) fn mode_name(mode: TlsMode) -> &'static str {
    match mode {
        TlsMode::Enforcing => "enforcing",
        TlsMode::Disabled => "disabled",
        TlsMode::Permissive => "permissive",
    }
}

fn from_values(values: &Values, errors: &mut Errors) -> Tls {
    let client_auth = |key| match values.text(key) {
        "require" => ClientAuth::Require,
        "optional" => ClientAuth::Optional,
        _ => ClientAuth::None,
    };
    let algorithms = TlsAlgorithms { protocols: values.list("protocols"), ciphers: values.list("ciphers") };
    let mut server = TlsServerOptions { algorithms: algorithms.clone(), ..TlsServerOptions::default() };
    let mut client = TlsClientOptions::default();
    client.algorithms = algorithms;
    server.client_auth = client_auth("server.need.client.auth");
    client.verifies_host_name = values.bool("client.verify_host_name");
    client.accepts_any_server = is_test_mode_chosen(values) || !values.bool(VERIFY_SERVER_KEY);
    if !values.bool(TEST_MODE_KEY) {
        server.identity = identity(values, ["server.certPath", "server.keyPath", "server.keyPassword"], errors);
        server.trusted = values.optional_path(SERVER_TRUST_FILE_KEY).filter(|_| values.bool("server.authClient"));
        client.identity = identity(values, ["client.certPath", "client.keyPath", "client.keyPassword"], errors);
        client.trusted = values.optional_path(CLIENT_TRUST_FILE_KEY).filter(|_| !client.accepts_any_server);
    }
    Tls {
        mode: parse_mode(values.text("server.mode")),
        ha_mode: parse_mode(values.text("ha.mode")),
        http_mode: parse_mode(values.text("http.mode")),
        is_enabled: values.bool("enable"),
        is_ha_enabled: values.bool("ha.enable"),
        server,
        client,
        grpc_client_auth: client_auth("grpc.need.client.auth"),
        http_client_auth: client_auth("http.need.client.auth"),
        reload_interval: values.duration("reload_interval"),
    }
}

/// Returns the certificate, private key and password from the three configuration keys named in `keys`. Reports an
/// error if only one of the certificate and the private key is set.
fn identity(values: &Values, keys: [&str; 3], errors: &mut Errors) -> Option<TlsIdentity> {
    let [certificate_setting, private_key_setting, password_setting] = keys;
    match (values.optional_path(certificate_setting), values.optional_path(private_key_setting)) {
        (Some(certificate), Some(key)) => {
            let password = values.secret(password_setting).map(Secret::expose);
            return Some(TlsIdentity { certificate, key, password: password.map(Into::into) });
        }
        (Some(_), None) => errors.push(missing_key_error(values, certificate_setting, private_key_setting)),
        (None, Some(_)) => errors.push(missing_key_error(values, private_key_setting, certificate_setting)),
        (None, None) => {}
    }
    None
}

fn missing_key_error(values: &Values, key: &str, required_key: &str) -> Error {
    Error::Contradiction { place: values.location(key), what: format!("tls.{key} also needs tls.{required_key}") }
}

/// Reports settings that are ignored, incomplete or less secure than they appear.
fn check_consistency(tls: &Tls, values: &Values, Diagnostics { errors, warnings }: &mut Diagnostics) {
    let mut warn = |key: &str, message| warnings.push(&values.location(key), &format!("{PREFIX}{key}"), message);
    if values.bool(TEST_MODE_KEY) {
        for key in CERTIFICATE_FILE_KEYS.into_iter().filter(|key| values.is_set(key)) {
            warn(key, "not read unless tls.test.mode.enable is false");
        }
    }
    if values.bool("server.authClient") && !values.is_set(SERVER_TRUST_FILE_KEY) && !is_test_mode_chosen(values) {
        errors.push(missing_key_error(values, "server.authClient", SERVER_TRUST_FILE_KEY));
    }
    for (key, mode) in [
        ("server.need.client.auth", tls.mode),
        ("grpc.need.client.auth", tls.mode),
        ("http.need.client.auth", tls.http_mode),
    ] {
        if values.text(key) != "none" && tls.server.trusted.is_none() {
            warn(key, "any certificate is accepted; verify them with tls.server.trustCertPath and authClient");
        } else if values.text(key) == "require" && mode != TlsMode::Enforcing {
            warn(key, PLAINTEXT_WARNING);
        }
    }
    if tls.mode == TlsMode::Enforcing && !values.is_set("ha.mode") {
        warn("server.mode", "HA and DLedger ports still accept plaintext; see tls.ha.mode");
    }
    for (key, mode, is_enabled) in [("enable", tls.mode, tls.is_enabled), ("ha.enable", tls.ha_mode, tls.is_ha_enabled)]
    {
        if mode == TlsMode::Enforcing && !is_enabled && !values.is_set(key) {
            warn(key, "not set although the mode is enforcing, so peers with the same settings refuse this process");
        }
    }
    if tls.client.verifies_host_name && tls.client.accepts_any_server {
        let what = "tls.client.verify_host_name contradicts tls.client.authServer = false and tls.test.mode.enable = \
                    true, which accept any server; remove one of them";
        errors.push(Error::Contradiction { place: values.location("client.verify_host_name"), what: what.to_owned() });
    }
}
