//! The brokers of every host of a file, for a command that neither runs them nor connects to them.

use super::checked::Config;
use super::cluster_file::{self, HostChoice};
use super::error::Errors;
use super::host_env::HostEnv;
use super::keys::{Kind, Section};
use super::load::build;
use super::main_file::MainFile;
use super::raw::Document;
use super::resolve::Diagnostics;

impl MainFile {
    /// Returns a configuration for each host of a cluster file, or a single one for another file. It omits the tables
    /// and keys that name secrets, certificates or a bucket, which this machine or this user may lack, so it must not
    /// be used to start a server.
    ///
    /// # Errors
    /// Returns the problems of the first host that has any.
    pub fn load_brokers_by_host(&self, host_env: &HostEnv) -> Result<Vec<Config>, Errors> {
        let load = |host: HostChoice<'_>| {
            let mut diagnostics = Diagnostics::default();
            let config = self
                .document(host_env, &mut diagnostics.errors)
                .and_then(|document| cluster_file::expand(document, host, host_env, &mut diagnostics))
                .and_then(|document| build(&self.start(), &without_secrets(document), host_env, &mut diagnostics));
            diagnostics.errors.into_result(config)
        };
        match self.cluster(host_env) {
            Some(cluster) => cluster.host_names().map(|name| load(HostChoice::Named(name))).collect(),
            None => Ok(vec![load(HostChoice::Any)?]),
        }
    }
}

fn without_secrets(mut document: Document) -> Document {
    for table in document.defaults.iter_mut().chain(&mut document.brokers) {
        table.entries.retain(|entry| Section::Broker.key(&entry.key).is_none_or(|key| key.kind != Kind::Secret));
    }
    Document { security: None, tls: None, archive: None, proxy: None, ..document }
}
