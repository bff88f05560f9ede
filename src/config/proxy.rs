//! `[proxy]`, and Java's `rmq-proxy.json` behind `-c` or `include`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde_json::{Map, Value as Json};

use super::checked::{Container, Proxy};
use super::error::{Error, Errors, Place};
use super::keys::Section;
use super::load::{INCLUDE, beside, by_owner, read_conf};
use super::outside::Outside;
use super::raw::{Document, Properties, RawEntry, RawTable, RawValue, line_of};
use super::resolve::{Findings, resolve};
use super::text::properties;
use super::values::{Value, Values};

/// Of Java's servers only the Proxy is configured in JSON.
pub fn is_json(file: &Path, text: &str) -> bool {
    file.extension().is_some_and(|extension| extension == "json") || text.trim_start().starts_with('{')
}

/// Whether the process is nothing but a Proxy, and so needs no port at which brokers are added.
pub fn is_alone(document: &Document) -> bool {
    document.proxy.is_some()
        && document.container.is_none()
        && document.namesrv.is_none()
        && document.brokers.is_empty()
}

/// What Java's `mqproxy` runs with this file: a Proxy, in local mode with a broker.
pub fn document(file: &Arc<Path>, text: &str, outside: &Outside, errors: &mut Errors) -> Option<Document> {
    let table = read_json(file, text, errors)?;
    let mut document = Document::default();
    if text_of(&table, "proxyMode").is_some_and(|mode| mode.eq_ignore_ascii_case("local")) {
        let home = PathBuf::from((outside.var)("ROCKETMQ_HOME").unwrap_or_default());
        let path = text_of(&table, "brokerConfigPath").map_or_else(|| home.join("conf/broker.conf"), PathBuf::from);
        let mut conf = read_conf(&path, Some(&table.place), outside, errors)?;
        conf.entries.extend(table.entries.iter().filter(|entry| entry.key == "namesrvAddr").cloned());
        document = by_owner(conf).map_err(|error| errors.push(error)).ok()?;
    }
    Some(Document { proxy: Some(table), ..document })
}

/// None when something is wrong; then `findings` says what.
pub fn build(table: &RawTable, container: &Container, outside: &Outside, findings: &mut Findings) -> Option<Proxy> {
    let included = match text_of(table, INCLUDE) {
        Some(path) => include(&table.place, path, outside, &mut findings.errors)?.entries,
        None => Vec::new(),
    };
    let home =
        PathBuf::from(["RMQ_PROXY_HOME", "ROCKETMQ_HOME"].into_iter().find_map(&*outside.var).unwrap_or_default());
    let computed = |key: &str, _: &Values| match key {
        "bindAddress" => Some(Value::Ip(container.bind)),
        "tlsCertPath" => Some(Value::Path(home.join("conf/tls/rocketmq.crt"))),
        "tlsKeyPath" => Some(Value::Path(home.join("conf/tls/rocketmq.key"))),
        "namesrvAddr" => Some(Value::List(Vec::new(), ';')),
        _ => None,
    };
    let entries = included.iter().chain(&table.entries);
    let proxy = Proxy::from_values(resolve(Section::Proxy, &table.place, entries, computed, findings)?);
    if proxy.namesrv_addrs.is_empty() && container.namesrv_addrs.is_empty() {
        let what = "the Proxy has no NameServer: name one in namesrvAddr or in NAMESRV_ADDR of the environment";
        findings.errors.push(Error::Contradiction { place: table.place.clone(), what: what.to_owned() });
    }
    if proxy.is_self_signed && proxy.values.stands("tlsCertPath") {
        findings.warnings.push(
            &proxy.values.place("tlsCertPath"),
            "tlsCertPath",
            "not read unless tlsTestModeEnable is false",
        );
    }
    Some(proxy)
}

fn include(place: &Place, path: &str, outside: &Outside, errors: &mut Errors) -> Option<RawTable> {
    let path = beside(place, path);
    match (outside.read)(&path) {
        Ok(content) => read_json(&path.into(), &properties(&content), errors),
        Err(error) => {
            errors.push(Error::Unreadable { place: Some(place.clone()), path, reason: error.to_string() });
            None
        }
    }
}

fn text_of<'t>(table: &'t RawTable, key: &str) -> Option<&'t str> {
    match &table.entries.iter().find(|entry| entry.key == key)?.value {
        RawValue::Text(text) => Some(text),
        _ => None,
    }
}

fn read_json(file: &Arc<Path>, text: &str, errors: &mut Errors) -> Option<RawTable> {
    let place = |line: usize| Place { file: Arc::clone(file), line: line.max(1) };
    let syntax = |error: serde_json::Error| Error::Syntax { place: place(error.line()), message: error.to_string() };
    let object: Map<String, Json> = serde_json::from_str(text).map_err(|error| errors.push(syntax(error))).ok()?;
    let entries = object.into_iter().filter_map(|(key, value)| {
        let value = match value {
            Json::Null => return None,
            Json::String(text) if text.is_empty() => return None,
            Json::String(text) => RawValue::Text(text),
            Json::Bool(value) => RawValue::Bool(value),
            other => other.as_i64().map_or_else(|| RawValue::Other(other.to_string()), RawValue::Int),
        };
        let place = place(line_of(text.as_bytes(), text.find(&format!("\"{key}\"")).unwrap_or(0)));
        Some(RawEntry { key: spelling(key), value, place, properties: Some(Properties { lost_backslash: false }) })
    });
    Some(RawTable { place: place(1), entries: entries.collect() })
}

/// Java's reader has long minded neither case nor dashes, and its manual writes `nameSrvAddr`.
fn spelling(written: String) -> String {
    let bare = written.replace(['_', '-'], "");
    let refused = Section::Proxy.refused().iter().map(|key| key.name);
    let mut known = Section::Proxy.keys().map(|key| key.name).chain(refused);
    known.find(|name| name.eq_ignore_ascii_case(&bare)).map_or(written, str::to_owned)
}
