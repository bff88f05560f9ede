//! A cluster file in a command that runs on a machine other than the chosen host.

use super::{ClusterFile, HostChoice, expand, hosts};
use crate::checked::{Broker, Config};
use crate::error::{Error, Errors, SourceLocation, Warnings};
use crate::host_env::HostEnv;
use crate::load::build;
use crate::main_file::MainFile;
use crate::raw::{Document, RawTable};
use crate::resolve::Diagnostics;
use crate::{security_directory, variables};

/// Keys that say how to reach the cluster, and may be in `[container]` or `[defaults]`.
const CLUSTER_KEYS: [&str; 2] = ["namesrvAddr", "useTLS"];

/// What a command needs in order to reach a host and its cluster.
pub struct RemoteConfig {
    /// It has at least the admin port, the NameServers and the TLS settings.
    pub config: Config,
    /// The warnings about those settings and about the choice of the host.
    pub warnings: Warnings,
    /// Why `config` lacks the credentials that the file names.
    pub credentials_error: Option<String>,
}

impl RemoteConfig {
    /// Loads that part of a cluster file, after loading all of it has failed with `errors`. Returns `None` unless they
    /// all come from files or variables that only the hosts need to have.
    pub fn load(file: &MainFile, choice: HostChoice<'_>, errors: &Errors, host_env: &HostEnv) -> Option<RemoteConfig> {
        if !file.has_hosts() || !errors.0.iter().all(|error| error.depends_on_machine(file, host_env)) {
            return None;
        }
        let file_start = file.start();
        let mut diagnostics = Diagnostics::default();
        let document = file.document(host_env, &mut diagnostics.errors)?;
        let document = Document { brokers: Vec::new(), controller: None, ..document };
        let document = expand(document, choice, host_env, &mut diagnostics)?;
        let document = connection_keys(security_directory::expand(&document, host_env, &mut diagnostics.warnings))?;
        let (config, credentials_error) = match validate(&file_start, &document, host_env) {
            Ok(config) => (config, None),
            Err(errors) => {
                let config = validate(&file_start, &Document { security: None, ..document }, host_env).ok()?;
                (config, errors.0.first().map(Error::to_string))
            }
        };
        // Without NameServers, the command would fall back to a cluster on this machine.
        let has_namesrvs = !config.container.namesrv_addrs.is_empty();
        has_namesrvs.then_some(RemoteConfig { config, warnings: diagnostics.warnings, credentials_error })
    }
}

impl Error {
    /// Returns whether the cause may be a file or a variable that another machine has.
    #[doc(hidden)]
    #[must_use]
    pub fn depends_on_machine(&self, file: &MainFile, host_env: &HostEnv) -> bool {
        match self {
            Error::Unreadable { .. } => true,
            Error::Contradiction { place, .. } => variables::is_used_at(place, file, host_env),
            _ => false,
        }
    }
}

/// Drops the keys of a host's document that only its servers use.
fn connection_keys(document: Document) -> Option<Document> {
    let Document { container, defaults, security, tls, listed_hosts, cluster_host, .. } = document;
    let select = |mut table: RawTable, is_wanted: fn(&str) -> bool| {
        table.entries.retain(|entry| is_wanted(&entry.key));
        table
    };
    let mut container =
        select(container?, |key| CLUSTER_KEYS.contains(&key) || ["listenPort", "bindAddress"].contains(&key));
    container.entries.retain(|entry| entry.key != "bindAddress" || variables::first_unexpanded(&entry.value).is_none());
    container.entries.splice(..0, select(defaults?, |key| CLUSTER_KEYS.contains(&key)).entries);
    Some(Document {
        container: Some(container),
        security: security.map(|table| select(table, |key| ["access_key", "secret_key"].contains(&key))),
        tls: tls.map(|table| select(table, |key| key != "server.keyPassword")),
        listed_hosts,
        cluster_host,
        ..Document::default()
    })
}

fn validate(file_start: &SourceLocation, document: &Document, host_env: &HostEnv) -> Result<Config, Errors> {
    let mut diagnostics = Diagnostics::default();
    let config = build(file_start, document, host_env, &mut diagnostics);
    diagnostics.errors.into_result(config)
}

impl ClusterFile {
    /// Checks that a command for the host of `config` would not open the stores of another host.
    ///
    /// # Errors
    /// By its name or its address, this machine is another host, which has a store at the same path.
    pub fn check_stores_are_local(&self, config: &Config, host_env: &HostEnv) -> Result<(), Errors> {
        let local = match hosts::local_name(&self.hosts, host_env) {
            Some(name) => hosts::find(&self.hosts, &name).ok(),
            None => self.hosts.iter().find(|host| !host.is_loopback() && host.ip() == Some(host_env.local_address)),
        };
        let Some((local, named)) =
            local.zip(config.cluster_host.as_ref()).filter(|(one, other)| one.name != other.name)
        else {
            return Ok(());
        };
        let own = validate(&self.location, &self.document_of(local, host_env), host_env)?;
        let is_own = |broker: &&Broker| own.brokers.iter().any(|it| it.store.root == broker.store.root);
        let Some(broker) = config.brokers.iter().find(is_own) else { return Ok(()) };
        let what = format!(
            "this machine is host {}, and {} is its own store; run this command on host {}",
            local.name,
            broker.store.root.display(),
            named.name
        );
        Err(Errors(vec![Error::Contradiction { place: local.location.clone(), what }]))
    }
}
