//! From `container.toml` and what it names to a [`Config`], and from one `.conf` to a [`Broker`].

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::checked::{Broker, Config, Container, ContainerPorts, Http, Namesrv};
use super::controller;
use super::error::{Error, Errors, Place, Warnings};
use super::keys::{Kind, Section};
use super::naming::{Named, Naming};
use super::outside::Outside;
use super::properties::read_properties;
use super::proxy;
use super::raw::{Document, RawEntry, RawTable, RawValue, read_toml};
use super::recognize::{is_toml, owner};
use super::resolve::{Findings, broker_default, container_default, namesrv_default, resolve};
use super::rules::{check_broker, check_neighbours, check_process_ports, warn_broker, warn_unreachable};
use super::text::properties;
use super::values::{Entry, Value, Values};

/// Key of a `[[broker]]` table that names a `.conf`, relative to the file it stands in.
pub(super) const INCLUDE: &str = "include";

/// `listenPort` of a broker that has a process to itself.
const ALONE_PORT: i64 = 10_911;

/// NameServers, in `[container]` and in a broker's own file.
const NAMESRV_ADDR: &str = "namesrvAddr";

impl Config {
    /// Reads the `content` of `file` and every file it names. Properties are a Java container's, broker's or NameServer's, as their keys say.
    ///
    /// # Errors
    /// Every problem found, in the order of file and line.
    pub fn load(file: &Path, content: &[u8], outside: &Outside) -> Result<(Config, Warnings), Errors> {
        let mut findings = Findings::default();
        let file: Arc<Path> = file.into();
        let text = properties(content);
        let document = if proxy::is_json(&file, &text) {
            proxy::document(&file, &text, outside, &mut findings.errors)
        } else if is_toml(&file, &text) {
            read_toml(&file, content, &mut findings.errors)
        } else {
            let document = by_owner(read_properties(&file, &text));
            document.map_err(|error| findings.errors.push(error)).ok()
        };
        let start = Place { file, line: 1 };
        let document = document.map(controller::split_from_namesrv);
        let config = document.and_then(|document| build(&start, &document, outside, &mut findings));
        let config = findings.errors.or(config)?;
        Ok((config, findings.warnings))
    }

    /// The broker a `.conf` describes, over this configuration's `[defaults]`, as ADD_BROKER (902) wants it. Whether it can run beside
    /// the others is for [`Config::check_neighbours`] to say.
    ///
    /// # Errors
    /// Every problem found in the file.
    pub fn broker_from_conf(&self, path: &Path, outside: &Outside) -> Result<(Broker, Warnings), Errors> {
        let mut findings = Findings::default();
        let source = read_conf(path, None, outside, &mut findings.errors)
            .map(|table| Source::conf(table.clone(), table.place, path.to_owned()));
        let broker = source.and_then(|source| build_broker(&source, &self.defaults, outside, &mut findings));
        let broker = findings.errors.or(broker)?;
        let new = std::slice::from_ref(&broker);
        warn_other_name_servers(&self.container, new, &mut findings.warnings);
        warn_unreachable(&self.container, new, &mut findings.warnings);
        Ok((broker, findings.warnings))
    }

    /// Warns whoever is to run these brokers when they register nowhere.
    pub fn warn_unregistered(&self, warnings: &mut Warnings) {
        const REMARK: &str =
            "nobody names a NameServer, nor does NAMESRV_ADDR of the environment: clients do not find the brokers";
        if self.container.namesrv_addrs.is_empty() && !self.brokers.is_empty() {
            warnings.push(&self.container.values.place(NAMESRV_ADDR), NAMESRV_ADDR, REMARK);
        }
    }

    /// Whether `new` can run beside the container's own ports and `running`.
    ///
    /// # Errors
    /// Every clash of identity, port or directory.
    pub fn check_neighbours<'a>(
        &self,
        running: impl IntoIterator<Item = &'a Broker>,
        new: &Broker,
    ) -> Result<(), Errors> {
        let mut errors = Errors::default();
        check_neighbours(self, running, new, &mut errors);
        errors.or(Some(()))
    }
}

/// Properties in the place that a `container.toml` has for them.
pub(super) fn by_owner(table: RawTable) -> Result<Document, Error> {
    let place = table.place.clone();
    Ok(match owner(&table)? {
        Section::Namesrv => Document { namesrv: Some(table), ..Document::default() },
        Section::Controller => Document { controller: Some(table), ..Document::default() },
        Section::Broker => {
            // A broker that has a process to itself says where that listens.
            let is_of_process = |entry: &RawEntry| entry.key == "bindAddress";
            let (process, mut own): (Vec<_>, Vec<_>) = table.entries.into_iter().partition(is_of_process);
            if own.iter().all(|entry| entry.key != "listenPort") {
                // Java's default of a broker that is in no container.
                let value = RawValue::Int(ALONE_PORT);
                own.push(RawEntry { key: "listenPort".to_owned(), value, place: place.clone(), properties: None });
            }
            let container = Some(RawTable { place: place.clone(), entries: process });
            Document { container, single: Some(RawTable { place, entries: own }), ..Document::default() }
        }
        Section::Proxy => Document { proxy: Some(table), ..Document::default() },
        Section::Container | Section::Http => Document { container: Some(table), ..Document::default() },
    })
}

/// None when something that others depend on is wrong; then `findings` says what.
fn build(start: &Place, document: &Document, outside: &Outside, findings: &mut Findings) -> Option<Config> {
    let defaults = document.defaults.as_ref().map_or_else(Vec::new, |table| table.entries.clone());
    let process = build_process(start, document, outside, findings);
    let sources = broker_sources(document, process.as_ref(), outside, findings);
    if sources.is_empty() {
        check_unused_defaults(start, &defaults, outside, findings);
    }
    let mut naming = Naming::new(start, document);
    let brokers: Vec<Broker> = sources
        .iter()
        .filter_map(|source| {
            let broker = build_broker(source, &defaults, outside, findings)?;
            naming.named(&broker.identity, source.naming());
            Some(broker)
        })
        .collect();
    let (mut container, namesrv) = process?;
    if !container.entries.contains_key("namesrvAddr") {
        let value = namesrv_addrs(namesrv.as_ref(), &brokers, outside, &mut findings.errors)?;
        container.entries.insert("namesrvAddr", Entry { value, place: None });
    }
    let controller =
        document.controller.as_ref().and_then(|table| controller::build(table, &container, outside, findings));
    let mut container = Container::from_values(container);
    if document.single.is_some() || document.namesrv.iter().chain(&document.controller).any(is_own_file) {
        container.ports = ContainerPorts { main: 0, fast: 0 };
    }
    warn_other_name_servers(&container, &brokers, &mut findings.warnings);
    let http = build_http(document, findings);
    let proxy = document.proxy.as_ref().and_then(|table| proxy::build(table, &container, outside, findings));
    if proxy::is_alone(document) {
        container.ports = ContainerPorts { main: 0, fast: 0 };
    }
    let current_dir = outside.current_dir.clone();
    let config = Config { container, http, namesrv, controller, proxy, brokers, naming, defaults, current_dir };
    check_process_ports(&config, &mut findings.errors);
    warn_unreachable(&config.container, &config.brokers, &mut findings.warnings);
    for (index, broker) in config.brokers.iter().enumerate() {
        let before = &config.brokers[..index];
        check_neighbours(&config, before, broker, &mut findings.errors);
    }
    let names_brokers = !document.brokers.is_empty()
        || document.single.is_some()
        || !config.container.values.list("brokerConfigPaths").is_empty();
    if !names_brokers && document.proxy.is_none() && config.namesrv.is_none() && document.controller.is_none() {
        let file = start.file.display().to_string();
        let is_javas = document.container.as_ref().is_some_and(is_own_file);
        let missing = if is_javas {
            "name the file of a broker in brokerConfigPaths"
        } else {
            "add a [[broker]], [namesrv], [controller] or [proxy] table"
        };
        findings.errors.push(Error::NothingToRun { file, missing });
    }
    Some(config)
}

/// Whether a table of the process is a properties file.
fn is_own_file(table: &RawTable) -> bool {
    table.entries.iter().any(|entry| entry.properties.is_some())
}

/// Values of `[container]`, perhaps without `namesrvAddr`, and the NameServer inside.
type Process = (Values, Option<Namesrv>);

fn build_process(start: &Place, document: &Document, outside: &Outside, findings: &mut Findings) -> Option<Process> {
    let (place, entries) = match &document.container {
        Some(table) => (&table.place, table.entries.as_slice()),
        None => (start, [].as_slice()),
    };
    let mut values = resolve(Section::Container, place, entries, |key, _| container_default(key, outside), findings)?;
    let namesrv = match &document.namesrv {
        Some(table) => Some(Namesrv::from_values(resolve(
            Section::Namesrv,
            &table.place,
            &table.entries,
            |key, _| namesrv_default(key, &values, outside),
            findings,
        )?)),
        None => None,
    };
    if let Some(Entry { value: Value::Path(path), .. }) = values.entries.get_mut("log.file")
        && let Ok(below) = path.strip_prefix("~")
    {
        // Where Java's logs are, and nobody else fills it in here as a shell would.
        *path = outside.home().join(below);
    }
    Some((values, namesrv))
}

/// The NameServers when `[container]` names none: without one inside those that the brokers' own files name, as in Java; else the environment's,
/// else the one inside.
fn namesrv_addrs(
    inside: Option<&Namesrv>,
    brokers: &[Broker],
    outside: &Outside,
    errors: &mut Errors,
) -> Option<Value> {
    let mut named = brokers.iter().filter_map(|broker| Some((broker, broker.values.entries.get(NAMESRV_ADDR)?)));
    if inside.is_none()
        && let Some((first, entry)) = named.next()
    {
        for (other, _) in named.filter(|(_, other)| other.value != entry.value) {
            let (name, first) = (other.title(), first.title());
            let what = format!(
                "namesrvAddr of {name} is another one than that of {first}: the brokers of one process register at the same \
                 NameServers, name them in [container]"
            );
            errors.push(Error::Contradiction { place: other.values.place(NAMESRV_ADDR), what });
        }
        return Some(entry.value.clone());
    }
    const VARIABLE: &str = "NAMESRV_ADDR";
    if let Some(text) = (outside.var)(VARIABLE).filter(|text| !text.trim().is_empty()) {
        let value = Kind::Addresses.read(&RawValue::Text(text.clone()));
        if value.is_none() {
            errors.push(Error::BadValue {
                place: None,
                key: format!("environment variable {VARIABLE}"),
                value: text,
                expected: Kind::Addresses.describe(),
            });
        }
        return value;
    }
    let addrs = inside.map(|namesrv| {
        let loopback = match namesrv.bind {
            ip if !ip.is_unspecified() => ip,
            std::net::IpAddr::V4(_) => std::net::Ipv4Addr::LOCALHOST.into(),
            std::net::IpAddr::V6(_) => std::net::Ipv6Addr::LOCALHOST.into(),
        };
        std::net::SocketAddr::new(loopback, namesrv.port).to_string()
    });
    Some(Value::List(addrs.into_iter().collect(), ';'))
}

/// What a broker's own file says of NameServers is replaced by what the container says.
fn warn_other_name_servers(container: &Container, brokers: &[Broker], warnings: &mut Warnings) {
    const REMARK: &str = "not used: the NameServers of the container count for all its brokers";
    for broker in brokers.iter().filter(|broker| broker.values.stands(NAMESRV_ADDR)) {
        if broker.values.list(NAMESRV_ADDR) != container.namesrv_addrs {
            warnings.push(&broker.values.place(NAMESRV_ADDR), NAMESRV_ADDR, REMARK);
        }
    }
}

fn build_http(document: &Document, findings: &mut Findings) -> Option<Http> {
    let table = document.http.as_ref()?;
    let none = |_: &str, _: &Values| None;
    let values = resolve(Section::Http, &table.place, &table.entries, none, findings)?;
    Some(Http::from_values(values))
}

/// What one broker is made of, besides the defaults.
struct Source {
    place: Place,
    /// Where the file of the process names it.
    named: Place,
    /// The included file's entries, then the table's own.
    entries: Vec<RawEntry>,
    origin: Option<PathBuf>,
    /// Whether the table itself has any.
    has_own: bool,
}

impl Source {
    fn conf(table: RawTable, named: Place, path: PathBuf) -> Source {
        Source { place: table.place, named, entries: table.entries, origin: Some(path), has_own: false }
    }

    fn naming(&self) -> Named {
        Named { place: self.named.clone(), conf: self.origin.clone(), has_own: self.has_own }
    }
}

fn broker_sources(
    document: &Document,
    process: Option<&Process>,
    outside: &Outside,
    findings: &mut Findings,
) -> Vec<Source> {
    let tables = document.brokers.iter();
    let mut sources: Vec<Source> = tables.filter_map(|table| broker_table(table, outside, findings)).collect();
    if let Some(table) = &document.single {
        sources.push(Source::conf(table.clone(), table.place.clone(), table.place.file.to_path_buf()));
    }
    if let Some((container, _)) = process {
        let place = container.place("brokerConfigPaths");
        for path in container.list("brokerConfigPaths") {
            let path = beside(&place, &path);
            let table = read_conf(&path, Some(&place), outside, &mut findings.errors);
            sources.extend(table.map(|table| Source::conf(table, place.clone(), path)));
        }
    }
    sources
}

/// A `[[broker]]` table with its `include` read; none when that is not possible.
fn broker_table(table: &RawTable, outside: &Outside, findings: &mut Findings) -> Option<Source> {
    let (include, own): (Vec<&RawEntry>, Vec<&RawEntry>) = table.entries.iter().partition(|entry| entry.key == INCLUDE);
    let (place, named) = (table.place.clone(), table.place.clone());
    let mut source = Source { place, named, entries: Vec::new(), origin: None, has_own: !own.is_empty() };
    if let Some(entry) = include.first() {
        let RawValue::Text(path) = &entry.value else {
            findings.errors.push(Error::BadValue {
                place: Some(entry.place.clone()),
                key: entry.key.clone(),
                value: entry.value.to_string(),
                expected: Kind::Path.describe(),
            });
            return None;
        };
        let path = beside(&entry.place, path);
        let conf = read_conf(&path, Some(&entry.place), outside, &mut findings.errors)?;
        source.entries = conf.entries;
        source.origin = Some(path);
    }
    source.entries.extend(own.into_iter().cloned());
    Some(source)
}

/// A path named in a file, relative to that file.
pub(super) fn beside(place: &Place, path: &str) -> PathBuf {
    match place.file.parent() {
        Some(dir) => dir.join(path),
        None => PathBuf::from(path),
    }
}

pub(super) fn read_conf(
    path: &Path,
    named_at: Option<&Place>,
    outside: &Outside,
    errors: &mut Errors,
) -> Option<RawTable> {
    match (outside.read)(path) {
        Ok(content) => Some(read_properties(&path.into(), &properties(&content))),
        Err(error) => {
            errors.push(Error::Unreadable {
                place: named_at.cloned(),
                path: path.to_owned(),
                reason: error.to_string(),
            });
            None
        }
    }
}

fn build_broker(source: &Source, defaults: &[RawEntry], outside: &Outside, findings: &mut Findings) -> Option<Broker> {
    let misplaced = defaults.iter().chain(&source.entries).filter(|entry| entry.key == INCLUDE);
    findings.errors.0.extend(misplaced.map(|entry| Error::WrongForm {
        place: entry.place.clone(),
        name: INCLUDE.to_owned(),
        expected: "a key of a [[broker]] table",
    }));
    let values = resolve(
        Section::Broker,
        &source.place,
        defaults.iter().chain(&source.entries),
        |key, values| broker_default(key, values, outside),
        findings,
    )?;
    check_broker(&values, &mut findings.errors);
    warn_broker(&values, &mut findings.warnings);
    Some(Broker::from_values(values, source.origin.clone()))
}

/// `[defaults]` without a broker is checked as if there were one, so that mistakes show before the first ADD_BROKER.
fn check_unused_defaults(start: &Place, defaults: &[RawEntry], outside: &Outside, findings: &mut Findings) {
    let name = RawEntry {
        key: "brokerName".to_owned(),
        value: RawValue::Text("broker".to_owned()),
        place: start.clone(),
        properties: None,
    };
    let source =
        Source { place: start.clone(), named: start.clone(), entries: vec![name], origin: None, has_own: true };
    drop(build_broker(&source, defaults, outside, findings));
}
