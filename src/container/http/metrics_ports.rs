//! The brokers' own metrics ports (`metricsPromExporterPort`), which are the scrape targets of a Java container.
//!
//! A port is open while a broker in the supervisor's table names it, so it also reports a broker that has failed. A port
//! that cannot be bound does not stop its broker.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_config::MetricsAddress;
use mqcontainer_env::{Resolver, TaskKind, Tasks, sleep_or_pending};
use mqcontainer_observe::http::{BoundListener, HttpRequest, HttpResponse, ResponseFuture, Routes};

use super::routes::ContainerRoutes;

/// Maximum number of open connections to one port. They use the file descriptors that are reserved for its broker.
const CONNECTIONS_MAX: u64 = 4;

/// Interval between attempts to bind a port.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Starts the task that opens and closes the ports.
pub(in crate::container) fn start(routes: &Arc<ContainerRoutes>, tasks: &Tasks) {
    let mut ports = MetricsPorts {
        routes: Arc::clone(routes),
        tasks: tasks.clone(),
        open: BTreeMap::new(),
        failed: BTreeSet::new(),
    };
    let parent = tasks.clone();
    drop(tasks.spawn(TaskKind::Http, &"metrics".into(), async move {
        tokio::select! {
            () = parent.cancelled() => {}
            () = ports.follow_brokers() => {}
        }
        ports.close_all_except(&BTreeSet::new()).await;
    }));
}

struct MetricsPorts {
    routes: Arc<ContainerRoutes>,
    tasks: Tasks,
    /// The tasks that serve each open port.
    open: BTreeMap<MetricsAddress, Tasks>,
    /// The ports that could not be bound at the last attempt.
    failed: BTreeSet<MetricsAddress>,
}

impl MetricsPorts {
    async fn follow_brokers(&mut self) {
        let supervisor = self.routes.scraper.supervisor.clone();
        loop {
            let wanted = supervisor.metrics_addresses();
            self.close_all_except(&wanted).await;
            self.open_missing(wanted).await;
            tokio::select! {
                () = supervisor.table_changed() => {}
                () = sleep_or_pending((!self.failed.is_empty()).then_some(RETRY_INTERVAL)) => {}
            }
        }
    }

    async fn close_all_except(&mut self, wanted: &BTreeSet<MetricsAddress>) {
        for (address, tasks) in &self.open {
            if !wanted.contains(address) {
                tasks.cancel();
                tasks.ended().await;
            }
        }
        self.open.retain(|address, _| wanted.contains(address));
    }

    async fn open_missing(&mut self, mut wanted: BTreeSet<MetricsAddress>) {
        wanted.retain(|address| !self.open.contains_key(address));
        let already_logged = std::mem::take(&mut self.failed);
        for address in wanted {
            match self.serve(&address).await {
                Ok(tasks) => drop(self.open.insert(address, tasks)),
                Err(error) => {
                    if !already_logged.contains(&address) {
                        tracing::warn!(
                            host = %address.host, port = address.port, %error,
                            "cannot open a broker's metrics port and will keep trying; free the port, or correct \
                             metricsPromExporterHost and metricsPromExporterPort"
                        );
                    }
                    self.failed.insert(address);
                }
            }
        }
    }

    /// Binds a port, and returns the tasks that serve it.
    async fn serve(&self, address: &MetricsAddress) -> io::Result<Tasks> {
        let addresses = Resolver::system().resolve(&format!("{}:{}", address.host, address.port)).await?;
        // Like Java, prefer IPv4.
        let resolved = addresses.into_iter().min_by_key(SocketAddr::is_ipv6);
        let scraper = &self.routes.scraper;
        let listener = BoundListener::bind(resolved.ok_or(io::ErrorKind::AddrNotAvailable)?)?
            .with_tls(scraper.config.tls.http_mode, scraper.tls.http_server.clone())
            .with_connection_limit(CONNECTIONS_MAX);
        let routes = PortRoutes { container: Arc::clone(&self.routes), address: address.clone() };
        let tasks = self.tasks.child();
        let _server = listener.serve(Arc::new(routes), &tasks);
        Ok(tasks)
    }
}

struct PortRoutes {
    container: Arc<ContainerRoutes>,
    address: MetricsAddress,
}

impl Routes for PortRoutes {
    fn handle<'a>(&'a self, request: HttpRequest<'a>) -> ResponseFuture<'a> {
        Box::pin(async move {
            if matches!(request.path, "/" | "/metrics") {
                return Some(self.container.metrics_of_port(&self.address, request).await);
            }
            let text = "this port serves only /metrics; the probes and the status page need [http]\n";
            Some(HttpResponse { status: 404, content_type: HttpResponse::TEXT, body: text.to_owned().into() })
        })
    }
}
