//! Decides which of the container's replicas should be masters.
//!
//! ```text
//! maintenance.rs, marker.rs: the container is out of service --.
//! a reload: these brokers are about to restart ----------------+--> the Placement of each broker
//! successors.rs: who follows each DLedger leader --------------'
//! rebalance.rs: handovers that make the spread even
//! ```
//!
//! A placement is only a preference. The DLedger leader or the Controller decides whether and when a master moves.

mod maintenance;
mod marker;
mod rebalance;
mod successors;

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use mqcontainer_admin::AdminClient;
use mqcontainer_auth::Credentials;
use mqcontainer_env::TaskKind;
use mqcontainer_protocol::ids::BrokerIdentity;
use mqcontainer_raft::Placement;
use parking_lot::Mutex;

use super::admin::CurrentConfig;
use super::shared::Shared;
use super::{CONTAINER_OWNER, State, Supervisor};
use marker::Markers;

/// The shortest time between two rounds of placements, so that the elections of many groups share one.
const PLACEMENT_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Masters {
    shared: Arc<Shared>,
    supervisor: Supervisor,
    current_config: Arc<Mutex<CurrentConfig>>,
    controller: OnceLock<mqcontainer_controller::Handle>,
    /// Locked while the maintenance begins or ends.
    markers: tokio::sync::Mutex<Markers>,
    /// The brokers that a reload treats as being in maintenance.
    vacated: Mutex<BTreeSet<BrokerIdentity>>,
}

impl Masters {
    pub(super) fn new(
        shared: Arc<Shared>,
        supervisor: Supervisor,
        current_config: Arc<Mutex<CurrentConfig>>,
    ) -> Masters {
        let markers = tokio::sync::Mutex::new(Markers::new(&shared.env));
        Masters { shared, supervisor, current_config, controller: OnceLock::new(), markers, vacated: Mutex::default() }
    }

    /// Restores a maintenance, and starts the task that places and rebalances the masters.
    pub(super) async fn start(self: &Arc<Self>, controller: Option<mqcontainer_controller::Handle>) {
        if let Some(controller) = controller {
            self.controller.get_or_init(|| controller);
        }
        let has_marker = self.markers.lock().await.exist(self.all_store_dirs()).await;
        if let Some(state) = marker::maintenance_at_start(has_marker) {
            self.enter(state);
        }
        let masters = Arc::clone(self);
        drop(self.shared.env.tasks.spawn(TaskKind::Placement, &CONTAINER_OWNER.into(), async move {
            tokio::select! {
                () = masters.shared.env.tasks.cancelled() => {}
                () = masters.keep_placing() => {}
                () = masters.keep_rebalancing() => {}
            }
        }));
    }

    /// Replaces the set of brokers that give up the master role for a reload.
    pub(super) fn vacate(&self, brokers: BTreeSet<BrokerIdentity>) {
        *self.vacated.lock() = brokers;
        self.place();
    }

    async fn keep_placing(&self) {
        loop {
            self.shared.placement_changed.notified().await;
            // Brokers that stop together keep the successors that were chosen for them together.
            if self.supervisor.is_stopping() {
                return;
            }
            self.place();
            tokio::time::sleep(PLACEMENT_INTERVAL).await;
        }
    }

    /// Sends each elected broker its placement.
    fn place(&self) {
        // The lock also keeps an older round from overtaking a newer one.
        let vacated = self.vacated.lock();
        let is_on = self.shared.process_status.maintenance().is_on;
        let brokers = self.supervisor.elected_brokers();
        let groups = brokers.iter().filter_map(|broker| {
            let config = self.supervisor.last_config(&broker.identity)?.dledger.clone()?;
            let leader = broker.raft_status().and_then(|status| status.leader);
            Some((broker.identity.name.as_str(), successors::Group { config, leader }))
        });
        let successors = successors::choose(&groups.collect());
        for broker in &brokers {
            let State::Serving(serving) = &broker.state else { continue };
            let placement = Placement {
                is_in_maintenance: is_on || vacated.contains(&broker.identity),
                successor: successors.get(broker.identity.name.as_str()).copied(),
            };
            if !serving.handle.try_set_placement(placement) {
                self.shared.placement_changed.notify_one();
            }
        }
    }

    fn is_elected(&self, identity: &BrokerIdentity) -> bool {
        self.supervisor.last_config(identity).is_some_and(|config| config.uses_elections())
    }

    /// Returns a client for the other replicas of this container's brokers, and for its Controllers. It signs with the
    /// container's credentials or, if there are none, with those of a broker.
    fn client_for_replicas(&self) -> AdminClient {
        let security = &self.shared.security;
        self.client_with(security.credentials.clone().or_else(|| {
            let brokers = self.supervisor.brokers();
            let mut configs = brokers.iter().filter_map(|broker| self.supervisor.last_config(&broker.identity));
            configs.find_map(|config| security.credentials_for_brokers(&config.access))
        }))
    }

    /// Returns a client for all registered brokers. It signs only if not everybody can register one.
    fn client_for_cluster(&self) -> AdminClient {
        let security = &self.shared.security;
        self.client_with(security.credentials_for_registered_brokers(&security.namesrv))
    }

    fn client_with(&self, credentials: Option<Credentials>) -> AdminClient {
        let Shared { client, registrar, env, .. } = &*self.shared;
        let namesrvs = registrar.addresses();
        AdminClient::over(client.with_credentials(credentials), namesrvs, Arc::clone(&env.clock))
    }
}
