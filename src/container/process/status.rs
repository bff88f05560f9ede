//! The state of the whole process that each broker reports to admin tools (GET_PROCESS_STATUS).

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use mqcontainer_admin::internal::BROKER_ADDRESSES_FIELD;
use mqcontainer_env::{Entropy, TlsFiles};
use mqcontainer_observe::build_info;
use mqcontainer_protocol::body::hosts::{LIST_HOSTS_FIELD, ListedHost, RELEASE_FIELD};
use mqcontainer_protocol::body::security::{SECURITY_FIELD, SecurityState};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::container::{
    CLUSTER_FILE_FIELD, CLUSTER_HOST_FIELD, PENDING_CHANGES_FIELD, REBALANCES_FIELD,
};
use mqcontainer_protocol::headers::operations::{ContainerFields, ProcessStatus};
use mqcontainer_protocol::headers::placement::MaintenanceFields;
use mqcontainer_protocol::json;
use mqcontainer_remoting::Transport;
use parking_lot::Mutex;

use super::security_state::SecuritySource;
use crate::cluster::registration::Registrar;
use crate::container::reachability::Reachability;

/// Maximum number of broker addresses that are remembered.
const BROKER_ADDRESSES_MAX: usize = 4_096;

pub(crate) struct ProcessStatusSource {
    transport: Arc<Transport>,
    /// The address to which the brokers' ports bind.
    bind: IpAddr,
    container: ContainerFields,
    tls_files: Mutex<Vec<Arc<TlsFiles>>>,
    security: OnceLock<SecuritySource>,
    /// What the last reload has left pending.
    pending_changes: Mutex<Option<String>>,
    cluster_host: Mutex<Option<mqcontainer_config::ClusterHost>>,
    listed_hosts: Mutex<Vec<ListedHost>>,
    maintenance: Mutex<MaintenanceFields>,
    /// Whether `masters.rebalance_delay` is in effect.
    rebalances: AtomicBool,
    /// The addresses of the brokers that have been started, oldest first. Tools thus know where a stopped one belongs.
    broker_addresses: Mutex<VecDeque<String>>,
    /// What this host reaches of its cluster.
    pub(crate) reachability: Arc<Reachability>,
}

impl ProcessStatusSource {
    pub(crate) fn new(
        transport: &Arc<Transport>,
        config: &mqcontainer_config::Container,
        entropy: &dyn Entropy,
    ) -> Arc<ProcessStatusSource> {
        let container = ContainerFields {
            incarnation: Some(entropy.next_u64().cast_signed()),
            admin_port: config.ports.are_enabled().then_some(config.ports.main.into()),
        };
        Arc::new(ProcessStatusSource {
            transport: Arc::clone(transport),
            bind: config.bind,
            container,
            tls_files: Mutex::default(),
            security: OnceLock::new(),
            pending_changes: Mutex::default(),
            cluster_host: Mutex::default(),
            listed_hosts: Mutex::default(),
            maintenance: Mutex::default(),
            rebalances: AtomicBool::new(config.rebalance_delay.is_some()),
            broker_addresses: Mutex::default(),
            reachability: Arc::default(),
        })
    }

    /// Sets the certificates to report. They are known only once the Proxy has started.
    pub(crate) fn set_tls_files(&self, files: Vec<Arc<TlsFiles>>) {
        *self.tls_files.lock() = files;
    }

    pub(crate) fn tls_files(&self) -> Vec<Arc<TlsFiles>> {
        self.tls_files.lock().clone()
    }

    pub(crate) fn set_security(&self, source: SecuritySource) {
        self.security.get_or_init(|| source);
    }

    pub(crate) fn security(&self) -> Option<SecurityState> {
        let name = self.host_name();
        Some(self.security.get()?.state(name.as_deref(), &self.listed_hosts.lock()))
    }

    pub(crate) fn set_pending_changes(&self, description: Option<String>) {
        *self.pending_changes.lock() = description;
    }

    /// Records the file that the container has started or reloaded with.
    pub(crate) fn set_file(&self, file: &mqcontainer_config::Config) {
        *self.cluster_host.lock() = file.cluster_host.clone();
        self.listed_hosts.lock().clone_from(&file.listed_hosts);
    }

    pub(crate) fn add_broker_address(&self, address: String) {
        let mut addresses = self.broker_addresses.lock();
        addresses.retain(|other| *other != address);
        if addresses.len() == BROKER_ADDRESSES_MAX {
            addresses.pop_front();
        }
        addresses.push_back(address);
    }

    pub(crate) fn listed_hosts(&self) -> Vec<ListedHost> {
        self.listed_hosts.lock().clone()
    }

    /// Returns this host's name in its cluster file.
    pub(crate) fn host_name(&self) -> Option<String> {
        self.cluster_host.lock().as_ref().map(|host| host.name.clone())
    }

    /// Returns the number by which admin tools recognize the brokers of this process.
    pub(crate) fn incarnation(&self) -> i64 {
        self.container.incarnation.unwrap_or_default()
    }

    pub(crate) fn maintenance(&self) -> MaintenanceFields {
        self.maintenance.lock().clone()
    }

    pub(crate) fn set_maintenance(&self, state: MaintenanceFields) {
        *self.maintenance.lock() = state;
    }

    pub(crate) fn set_rebalances(&self, rebalances: bool) {
        self.rebalances.store(rebalances, Ordering::Relaxed);
    }

    pub(crate) fn response(&self, request: &Command, registrar: &Registrar) -> Command {
        let tls_files = self.tls_files.lock();
        let expiry_times = tls_files.iter().flat_map(|files| files.expiry_times());
        let status = ProcessStatus {
            connections: self.transport.open_connections().try_into().unwrap_or(i64::MAX),
            connection_limit: self.transport.connection_limit().limit().try_into().unwrap_or(i64::MAX),
            certificate_expires_at: expiry_times.map(|(_, time)| time).min(),
            name_servers: registrar.addresses().len().try_into().unwrap_or(i32::MAX),
            is_loopback_only: self.bind.is_loopback(),
        };
        let mut response = Command::default();
        status.encode(&mut response.ext);
        self.container.encode(&mut response.ext);
        self.maintenance.lock().encode(&mut response.ext);
        self.reachability.verdict().report.encode(&mut response.ext);
        response.ext.set(RELEASE_FIELD, build_info::VERSION);
        if self.rebalances.load(Ordering::Relaxed) {
            response.ext.set(REBALANCES_FIELD, "true");
        }
        if request.ext.get(LIST_HOSTS_FIELD).is_some() {
            response.body = json::to_java(&*self.listed_hosts.lock()).into();
        } else if request.ext.get(BROKER_ADDRESSES_FIELD).is_some() {
            response.body = json::to_java(&*self.broker_addresses.lock()).into();
        }
        if let Some(host) = &*self.cluster_host.lock() {
            response.ext.set(CLUSTER_HOST_FIELD, &host.name);
            response.ext.set(CLUSTER_FILE_FIELD, &host.file_digest);
        }
        if let Some(security) = self.security().and_then(|state| serde_json::to_string(&state).ok()) {
            response.ext.set(SECURITY_FIELD, security);
        }
        if let Some(description) = &*self.pending_changes.lock() {
            response.ext.set(PENDING_CHANGES_FIELD, description);
        }
        response
    }
}
