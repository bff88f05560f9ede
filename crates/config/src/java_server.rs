//! Loading of the configuration for one of Java's start commands, such as `mqbroker`. It differs from [`Config::load`]
//! in three ways: the command decides which component a file configures, the file is optional, and command line options
//! override the file's keys.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mqcontainer_env::decode_text;

use super::checked::Config;
use super::error::{Error, Errors, SourceLocation, Warnings};
use super::file_kind::is_toml;
use super::host_env::HostEnv;
use super::keys::Section;
use super::load::{build, document_for_section};
use super::metrics_port::DEFAULT_METRICS_PORT;
use super::properties::parse_properties_file;
use super::proxy_json::read_json;
use super::raw::{Document, RawEntry, RawTable, RawValue};
use super::resolve::Diagnostics;
use super::tls::properties_entry;
use super::{controller, proxy, tls, variables};
use crate::advice::Advice;

/// Shown in place of the file name in errors and warnings if the command was given no file.
pub(super) const NO_FILE: &str = "command line";

/// The environment variable that sets the HTTP listen address of a process that has no `container.toml`.
const HTTP_VARIABLE: &str = "MQCONTAINER_HTTP_LISTEN";
/// The same for `host_names` of `[http]`.
const HOST_NAMES_VARIABLE: &str = "MQCONTAINER_HTTP_HOST_NAMES";
/// The `brokerName` in Java's stock `broker.conf`. The broker of a Proxy in local mode gets it if there is no broker
/// file.
const STOCK_BROKER_NAME: &str = "broker-a";
const NAMESRV_ADDR_KEY: &str = "namesrvAddr";

/// A kind of server that has its own start command in Java.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JavaServer {
    /// Started by `mqnamesrv`.
    NameServer,
    /// Started by `mqbroker`.
    Broker,
    /// Started by `mqproxy`.
    Proxy,
    /// Started by `mqcontroller`.
    Controller,
    /// Started by `mqbrokercontainer`.
    Container,
}

/// A value that takes precedence over the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Override {
    /// The name that the setting has in the file, such as `namesrvAddr`.
    pub key: &'static str,
    /// The text of the value, not yet parsed or validated.
    pub value: String,
    /// The command line option that set the value, to be named in errors and warnings.
    pub source: &'static str,
}

/// The input of one of Java's start commands: the kind of server to run, its files and the values that override them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JavaOptions {
    /// The kind of server to run, which determines how `file` is read.
    pub server: JavaServer,
    /// The server's own configuration file.
    pub file: Option<PathBuf>,
    /// The values that take precedence over `file`.
    pub overrides: Vec<Override>,
    /// The broker's file for a Proxy in local mode that has no `brokerConfigPath`.
    pub default_broker_file: Option<PathBuf>,
    /// Overrides for a standalone broker, which also apply to the broker of a Proxy in local mode.
    pub broker_overrides: Vec<Override>,
    /// The name of this host, which is the default `brokerName` of a standalone broker.
    pub host_name: String,
}

impl Config {
    /// Loads the files that `options` names, and every file that they refer to.
    pub fn load_java(options: &JavaOptions, host_env: &HostEnv) -> Result<(Config, Warnings), Errors> {
        let mut diagnostics = Diagnostics::default();
        let file_start = start_of_file(options.file.as_deref());
        let config = read_document(options, host_env, &mut diagnostics.errors).and_then(|mut document| {
            document.http = take_http_table(&mut document, host_env);
            document.java_options = Some(options.clone());
            let document = controller::split_from_namesrv(tls::gather_java_keys(document, &file_start, host_env));
            build(&file_start, &document, host_env, &mut diagnostics)
        });
        let config = diagnostics.errors.into_result(config)?;
        config.warn_unregistered(&mut diagnostics.warnings);
        config.warn_unauthenticated_ports(&mut diagnostics.warnings);
        Ok((config, diagnostics.warnings))
    }
}

/// Reads the command's files and applies the overrides. The result holds the unvalidated keys of each component.
fn read_document(options: &JavaOptions, host_env: &HostEnv, errors: &mut Errors) -> Option<Document> {
    let is_json = options.server == JavaServer::Proxy;
    let mut table = read_table(options.file.as_deref(), is_json, host_env, errors)?;
    apply_overrides(&options.overrides, &mut table);
    Some(match options.server {
        JavaServer::NameServer => document_for_section(Section::Namesrv, table),
        JavaServer::Controller => document_for_section(Section::Controller, table),
        JavaServer::Container => document_for_section(Section::Container, table),
        JavaServer::Broker => broker_document(table, &options.host_name, options),
        JavaServer::Proxy if proxy::is_local_mode(&table) => {
            proxy::add_to_document(local_broker_document(&table, options, host_env, errors)?, table)
        }
        JavaServer::Proxy => proxy::add_to_document(Document::default(), table),
    })
}

/// Builds the document of the broker that runs inside a Proxy in local mode.
fn local_broker_document(
    proxy_table: &RawTable,
    options: &JavaOptions,
    host_env: &HostEnv,
    errors: &mut Errors,
) -> Option<Document> {
    let file = proxy::text_value(proxy_table, "brokerConfigPath").map(Path::new);
    let file = file.or(options.default_broker_file.as_deref());
    let mut table = read_table(file, /* is_json */ false, host_env, errors)?;
    // As in Java, the broker uses the Proxy's NameServers instead of those in its own file. The Proxy takes them from
    // `namesrvAddr`, or else from the environment variable NAMESRV_ADDR.
    let from_environment = (host_env.var)("NAMESRV_ADDR").filter(|addresses| !addresses.trim().is_empty());
    let from_environment = from_environment
        .map(|addresses| properties_entry(NAMESRV_ADDR_KEY, &addresses, non_file_location("NAMESRV_ADDR")));
    let from_proxy = proxy_table.entries.iter().find(|entry| entry.key == NAMESRV_ADDR_KEY).cloned();
    table.entries.extend(from_proxy.or(from_environment));
    let default_name = if file.is_some() { options.host_name.as_str() } else { STOCK_BROKER_NAME };
    Some(broker_document(table, default_name, options))
}

fn broker_document(mut table: RawTable, default_name: &str, options: &JavaOptions) -> Document {
    if table.entries.iter().all(|entry| entry.key != "brokerName") {
        table.entries.push(properties_entry("brokerName", default_name, table.location.clone()));
    }
    apply_overrides(&options.broker_overrides, &mut table);
    document_for_section(Section::Broker, table)
}

/// Reads a JSON or properties file. Without a file, the table is empty.
fn read_table(file: Option<&Path>, is_json: bool, host_env: &HostEnv, errors: &mut Errors) -> Option<RawTable> {
    let location = start_of_file(file);
    let Some(file) = file else { return Some(RawTable { location, entries: Vec::new() }) };
    let content = (host_env.read)(file).map_err(|error| errors.0.extend(Errors::unreadable(file, &error).0)).ok()?;
    let text = decode_text(&content);
    if is_json {
        return read_json(&location.file, &text, host_env, errors);
    }
    // Reject TOML and JSON. Read as properties, they would yield only unknown keys, and the server would start with its
    // defaults.
    if is_toml(file, &text) || proxy::is_json(file, &text) {
        let message = format!("this is not a properties file; start it with {}", Advice::run(file.display()));
        errors.push(Error::Syntax { place: location, message });
        return None;
    }
    let table = parse_properties_file(&location.file, &content).map_err(|error| errors.push(error)).ok()?;
    Some(variables::expand(table, host_env))
}

fn apply_overrides(overrides: &[Override], table: &mut RawTable) {
    for Override { key, value, source } in overrides {
        table.entries.retain(|entry| entry.key != *key);
        table.entries.push(properties_entry(key, value, non_file_location(source)));
    }
}

/// Builds the `[http]` table from `HTTP_VARIABLE` or from Java's Prometheus exporter keys, and removes those keys from
/// `document`. If neither is set, the process opens no HTTP port, so that several commands can run on one host.
fn take_http_table(document: &mut Document, host_env: &HostEnv) -> Option<RawTable> {
    let Document { standalone_broker, proxy, container, namesrv, controller, .. } = document;
    let tables_with_bind = [&*container, &*proxy, &*namesrv, &*controller].into_iter().flatten();
    let bind = tables_with_bind.filter_map(|table| proxy::text_value(table, "bindAddress")).next().map(str::to_owned);
    let tables = [standalone_broker, proxy, container, namesrv, controller].into_iter().flatten();
    let from_files: Vec<RawEntry> = tables.filter_map(|table| take_exporter_address(table, bind.as_deref())).collect();
    let from_environment = |key: &str, variable: &str| {
        let value = (host_env.var)(variable).filter(|value| !value.is_empty())?;
        Some(properties_entry(key, &value, non_file_location(variable)))
    };
    let listen = from_environment("listen", HTTP_VARIABLE).or_else(|| from_files.into_iter().next())?;
    let location = listen.location.clone();
    let entries = [listen].into_iter().chain(from_environment("host_names", HOST_NAMES_VARIABLE)).collect();
    Some(RawTable { location, entries })
}

/// If `table` turns on the Prometheus exporter, removes the exporter's keys and returns its address as an entry for the
/// key `listen`. `bind` is the host to use if `metricsPromExporterHost` is not set.
fn take_exporter_address(table: &mut RawTable, bind: Option<&str>) -> Option<RawEntry> {
    let exporter = table.entries.iter().rfind(|entry| entry.key == "metricsExporterType")?;
    if !matches!(&exporter.value, RawValue::Text(kind) if kind.eq_ignore_ascii_case("PROM")) {
        return None;
    }
    let location = exporter.location.clone();
    let mut take = |key: &str| match table.entries.extract_if(.., |entry| entry.key == key).last()?.value {
        RawValue::Text(text) => Some(text).filter(|text| !text.is_empty()),
        other => Some(other.to_string()),
    };
    take("metricsExporterType");
    let port = take("metricsPromExporterPort").unwrap_or_else(|| DEFAULT_METRICS_PORT.to_string());
    let host = match take("metricsPromExporterHost").as_deref().or(bind) {
        None => Ipv4Addr::UNSPECIFIED.to_string(),
        Some("localhost") => Ipv4Addr::LOCALHOST.to_string(),
        Some(host) => host.to_owned(),
    };
    // An invalid host or port is passed on as written, so that the check of `listen` reports it.
    let address = match (host.parse::<IpAddr>(), port.parse()) {
        (Ok(ip), Ok(port)) => SocketAddr::new(ip, port).to_string(),
        _ => format!("{host}:{port}"),
    };
    Some(properties_entry("listen", &address, location))
}

/// Returns line 1 of `file`, or of the placeholder `NO_FILE` if there is no file.
fn start_of_file(file: Option<&Path>) -> SourceLocation {
    SourceLocation { file: Arc::from(file.unwrap_or(Path::new(NO_FILE))), line: 1 }
}

/// Returns the location of a value that comes from an option or an environment variable.
fn non_file_location(source: &str) -> SourceLocation {
    start_of_file(Some(Path::new(source)))
}
