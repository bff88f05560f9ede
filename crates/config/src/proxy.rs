//! Loading of `[proxy]` and of Java's `rmq-proxy.json`, which is passed with `-c` or `include`.
//!
//! A `RawTable` holds the unvalidated keys of one table or file, and a `Document` holds all tables of a configuration.

use std::path::{Path, PathBuf};

use mqcontainer_env::{ClientAuth, TlsMode, decode_text};
use mqcontainer_protocol::typed_text::is_keyword;

use super::Tls;
use super::checked::{Container, Proxy};
use super::error::{Error, Errors, SourceLocation};
use super::host_env::HostEnv;
use super::keys::Section;
use super::load::{INCLUDE, document_from_properties, read_conf, resolve_relative_to};
use super::proxy_json::read_json;
use super::raw::{Document, RawTable, RawValue};
use super::resolve::{Diagnostics, resolve};
use super::tls::{PLAINTEXT_WARNING, mode_name};
use super::values::{Value, Values};
use super::{access, secrets, security};

/// The default of `tlsCertWatchIntervalMs` in Java.
const DEFAULT_CERT_WATCH_MILLIS: i64 = 3_600_000;

/// Returns whether the file is JSON. Among Java's servers, only the Proxy is configured in JSON.
pub(crate) fn is_json(file: &Path, text: &str) -> bool {
    file.extension().is_some_and(|extension| extension == "json") || text.trim_start().starts_with('{')
}

/// Returns whether the configuration has a Proxy but no container settings, NameServer or brokers. Such a process needs
/// no admin port for adding brokers.
pub(crate) fn is_proxy_only(document: &Document) -> bool {
    document.proxy.is_some()
        && document.container.is_none()
        && document.namesrv.is_none()
        && document.brokers.is_empty()
}

/// Builds a document from a Proxy's JSON file. As with Java's `mqproxy`, the process runs a Proxy and, if `proxyMode`
/// is `local`, a broker.
pub(crate) fn document_from_json(table: RawTable, host_env: &HostEnv, errors: &mut Errors) -> Option<Document> {
    let mut document = Document::default();
    if is_local_mode(&table) {
        let home = PathBuf::from((host_env.var)("ROCKETMQ_HOME").unwrap_or_default());
        let path = text_value(&table, "brokerConfigPath").map_or_else(|| home.join("conf/broker.conf"), PathBuf::from);
        let mut conf = read_conf(&path, Some(&table.location), host_env, errors)?;
        conf.entries.extend(table.entries.iter().filter(|entry| entry.key == "namesrvAddr").cloned());
        document = document_from_properties(conf).map_err(|error| errors.push(error)).ok()?;
    }
    Some(add_to_document(document, table))
}

/// Returns whether the Proxy's `table` asks for a broker in the same process.
pub(crate) fn is_local_mode(table: &RawTable) -> bool {
    text_value(table, "proxyMode").is_some_and(|mode| is_keyword(mode, "local"))
}

/// Adds the contents of a Proxy's JSON file to `document`. The keys of `[security]` and `[archive]` go to those
/// tables, and all other keys become the `proxy` table.
pub(crate) fn add_to_document(mut document: Document, mut table: RawTable) -> Document {
    let mut move_keys = |prefix: &str, target: &mut Option<RawTable>| match (target, table.take_prefixed(prefix)) {
        (Some(from_conf), Some(from_json)) => from_conf.entries.extend(from_json.entries),
        (unset, Some(from_json)) => *unset = Some(from_json),
        (_, None) => {}
    };
    move_keys(security::PREFIX, &mut document.security);
    move_keys(super::archive::PREFIX, &mut document.archive);
    Document { proxy: Some(table), ..document }
}

/// Builds the Proxy's options and adds all problems to `diagnostics`. Returns `None` if a value is invalid.
pub fn build(
    table: &RawTable,
    container: &Container,
    tls: &Tls,
    host_env: &HostEnv,
    diagnostics: &mut Diagnostics,
) -> Option<Proxy> {
    let included = match text_value(table, INCLUDE) {
        Some(path) => read_include(&table.location, path, host_env, &mut diagnostics.errors)?.entries,
        None => Vec::new(),
    };
    let mut homes = ["RMQ_PROXY_HOME", "ROCKETMQ_HOME"].into_iter().filter_map(&*host_env.var);
    let home = PathBuf::from(homes.find(|home| !home.is_empty()).unwrap_or_default());
    // Without a certificate of its own, the Proxy inherits the certificate and key (the identity) of `[tls]`.
    let inherited_identity = |values: &Values| tls.server.identity.as_ref().filter(|_| !values.is_set("tlsCertPath"));
    let computed_default = |key: &str, values: &Values| match key {
        "tls.mode" => Some(Value::Text(mode_name(tls.mode).to_owned())),
        "tlsTestModeEnable" => Some(Value::Bool(tls.server.identity.is_none())),
        "tlsCertPath" if inherited_identity(values).is_some() => {
            inherited_identity(values).map(|identity| Value::Path(identity.certificate.clone()))
        }
        "tlsKeyPath" if inherited_identity(values).is_some() => {
            inherited_identity(values).map(|identity| Value::Path(identity.key.clone()))
        }
        "tlsCertWatchIntervalMs" => Some(Value::Int(match inherited_identity(values) {
            Some(_) => i64::try_from(tls.reload_interval.as_millis()).unwrap_or(DEFAULT_CERT_WATCH_MILLIS),
            None => DEFAULT_CERT_WATCH_MILLIS,
        })),
        "bindAddress" => Some(Value::Ip(container.bind)),
        "tlsCertPath" => Some(Value::Path(home.join("conf/tls/rocketmq.crt"))),
        "tlsKeyPath" => Some(Value::Path(home.join("conf/tls/rocketmq.key"))),
        "namesrvAddr" => Some(Value::List(Vec::new(), ';')),
        _ => access::computed_default(key, host_env),
    };
    let entries = included.iter().chain(&table.entries);
    let values = resolve(Section::Proxy, &table.location, entries, computed_default, diagnostics)?;
    let mut values = secrets::load(values, host_env, diagnostics)?;
    super::memory_limit::scale_default_budgets(&mut values, host_env);
    access::read_tools_credentials(&mut values, host_env, diagnostics);
    access::check(&values, diagnostics);
    let mut proxy = Proxy::from_values(values, tls);
    // The remoting port can also serve gRPC, but it learns a client's protocol only after the TLS handshake, too late
    // to demand a certificate. If only the gRPC port requires a client certificate, gRPC clients could bypass that
    // check through the remoting port, so gRPC is disabled on the remoting port.
    let [grpc_requires_cert, remoting_requires_cert] =
        [&proxy.grpc_tls, &proxy.remoting_tls].map(|port| port.client_auth == ClientAuth::Require);
    if grpc_requires_cert && !remoting_requires_cert && proxy.remoting_port != 0 {
        const WARNING: &str = "this port requires no client certificate, so it serves no gRPC clients; to require one \
                               here too, set tls.server.need.client.auth";
        proxy.grpc_on_remoting_port = false;
        diagnostics.warnings.push(&proxy.values.location("remotingListenPort"), "remotingListenPort", WARNING);
    }
    // Unless TLS is enforced, a plaintext client avoids the certificate check. Warn only if `[tls]` enforces TLS,
    // because otherwise the validation of `[tls]` already gives this warning.
    let requires_cert = grpc_requires_cert || remoting_requires_cert;
    if requires_cert && proxy.tls_mode != TlsMode::Enforcing && tls.mode == TlsMode::Enforcing {
        diagnostics.warnings.push(&proxy.values.location("tls.mode"), "tls.mode", PLAINTEXT_WARNING);
    }
    if proxy.is_self_signed && proxy.values.is_set("tlsCertPath") {
        diagnostics.warnings.push(
            &proxy.values.location("tlsCertPath"),
            "tlsCertPath",
            "not read unless tlsTestModeEnable is false",
        );
    }
    Some(proxy)
}

/// Reads the JSON file that the `include` key of the table at `location` names.
fn read_include(location: &SourceLocation, path: &str, host_env: &HostEnv, errors: &mut Errors) -> Option<RawTable> {
    let path = resolve_relative_to(location, path);
    match (host_env.read)(&path) {
        Ok(content) => read_json(&path.into(), &decode_text(&content), host_env, errors),
        Err(error) => {
            errors.push(Error::Unreadable { place: Some(location.clone()), path, reason: error.to_string() });
            None
        }
    }
}

/// Returns the value of `key` if it is a string.
pub(crate) fn text_value<'t>(table: &'t RawTable, key: &str) -> Option<&'t str> {
    match &table.entries.iter().find(|entry| entry.key == key)?.value {
        RawValue::Text(text) => Some(text),
        _ => None,
    }
}
