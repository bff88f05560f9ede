//! The TLS certificate of the Proxy's ports. It is either self-signed at startup, or loaded from files and reloaded
//! periodically.

use std::path::Path;
use std::sync::Arc;

use super::{Error, Shared};
use crate::config;
use crate::env::{Certificate, Disk};

/// Generates or loads the certificate, as configured.
pub(crate) fn load(options: &config::Proxy, disk: &dyn Disk) -> Result<Certificate, Error> {
    if options.is_self_signed {
        return Certificate::self_signed().map_err(|error| Error::Certificate(error.to_string()));
    }
    let (chain, key) = (&options.certificate_file, &options.key_file);
    let read = |name: &str, path: &Path| {
        disk.read(path).map_err(|error| Error::Certificate(format!("{name} {}: {error}", path.display())))
    };
    Certificate::from_pem(&read("tlsCertPath", chain)?, &read("tlsKeyPath", key)?).map_err(|error| {
        Error::Certificate(format!("tlsCertPath {}, tlsKeyPath {}: {error}", chain.display(), key.display()))
    })
}

/// Reloads the certificate files periodically until the Proxy stops. If the files are corrupt or only partly replaced,
/// the current certificate stays in use.
pub(super) async fn reload_periodically(shared: Arc<Shared>) {
    let pool = shared.env.pool.share(1, 1);
    while tokio::time::timeout(shared.options.certificate_interval, shared.env.tasks.cancelled()).await.is_err() {
        let task_shared = Arc::clone(&shared);
        match pool.run(move || load(&task_shared.options, &*task_shared.env.disk)).await {
            Ok(Ok(certificate)) => shared.tls.replace(certificate),
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot reload the TLS certificate; the Proxy keeps using the current one")
            }
            Err(_full) => {}
        }
    }
}
