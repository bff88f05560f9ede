//! Asks the NameServers, the Controllers and the other replicas whether a broker name has a log already.
//! `quorum::founding` has the rule, and `supervisor/lifecycle/founding.rs` enforces it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use mqcontainer_admin::AdminClient;
use mqcontainer_auth::trust::DISTRUST_REMARK;
use mqcontainer_config::Broker;
use mqcontainer_config::advice::Advice;
use mqcontainer_env::Tasks;
use mqcontainer_protocol::body::epochs::EpochEntryCache;
use mqcontainer_protocol::body::route::BrokerRecord;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::generation::{CALLER_FIELD, Generation, REPORT_FIELD, ReplicaReport, Stage};
use mqcontainer_protocol::headers::founding::FoundingFields;
use mqcontainer_protocol::ids::BrokerIdentity;
use mqcontainer_protocol::json;
use mqcontainer_quorum::founding::{
    FOUNDING_WAIT, Founder, NameRecord, Obstacle, QUERY_TIMEOUT, Report, Response, Survey,
};
use mqcontainer_remoting::Client;
use mqcontainer_remoting::lookup::Lookup;

use super::CONTAINER_OWNER;
use super::shared::Shared;

/// The connections that the surveys of a container share. They close when the last survey ends.
pub(super) struct SurveyClient {
    client: Client,
    tasks: Tasks,
}

impl SurveyClient {
    fn get_or_create(shared: &Shared) -> Arc<SurveyClient> {
        let mut current = shared.survey_client.lock();
        current.upgrade().unwrap_or_else(|| {
            let (tasks, clock) = (shared.env.tasks.child(), Arc::clone(&shared.env.clock));
            let client = Client::new(&CONTAINER_OWNER.into(), shared.port_table.transport(), clock, &tasks, None);
            let created = Arc::new(SurveyClient { client, tasks });
            *current = Arc::downgrade(&created);
            created
        })
    }
}

impl Drop for SurveyClient {
    fn drop(&mut self) {
        self.tasks.cancel();
    }
}

/// What another replica has responded.
pub(super) struct Answer {
    response: Response,
    /// `None` if the response does not show the generation.
    pub(super) report: Option<ReplicaReport>,
    /// Whether the replica has refused the query, because it does not trust this host.
    pub(super) is_distrustful: bool,
}

impl Answer {
    /// Logs of different generations cannot be compared, and only a master or an empty founder must yield to the other.
    fn for_founder_of(self, generation: Generation) -> Response {
        match self.report.filter(|report| report.generation != generation) {
            Some(ReplicaReport { has_data, stage, .. }) => Response::Running(Report {
                has_held_data: has_data,
                is_master: stage == Stage::Master,
                ..Report::default()
            }),
            None => self.response,
        }
    }
}

/// Runs the queries of one broker's survey.
pub(super) struct Surveyor {
    pub(super) config: Arc<Broker>,
    pub(super) generation: Generation,
    pub(super) shared: Arc<Shared>,
    broker_client: Client,
    namesrv_and_controller_client: Client,
    _connections: Arc<SurveyClient>,
    survey: Survey,
    started_at: Duration,
    has_warned: bool,
}

impl Surveyor {
    pub(super) fn new(shared: &Arc<Shared>, config: &Arc<Broker>, is_restored: bool) -> Surveyor {
        let connections = SurveyClient::get_or_create(shared);
        let (survey_client, security) = (&connections.client, &shared.security);
        // Without a cluster file, only a Controller can name replicas that have never had a role. Raft waits for the
        // members in `dLegerPeers` by itself.
        let expected_replicas = match config.listed_replicas.len() {
            0 if config.controller_mode.is_some() => (config.replication.total as usize).saturating_sub(1),
            listed => listed,
        };
        Surveyor {
            config: Arc::clone(config),
            generation: Generation::FIRST,
            shared: Arc::clone(shared),
            broker_client: survey_client.with_credentials(security.credentials_for_brokers(&config.access)),
            namesrv_and_controller_client: survey_client
                .with_credentials(security.credentials_for_namesrv_and_controller(&config.access)),
            _connections: connections,
            survey: Survey::new(Founder { address: config.client_endpoint(), expected_replicas, is_restored }),
            started_at: shared.env.clock.monotonic(),
            has_warned: false,
        }
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.shared.env.clock.monotonic().saturating_sub(self.started_at)
    }

    pub(super) fn with_generation(self, generation: Generation) -> Surveyor {
        Surveyor { generation, ..self }
    }

    /// Queries all servers once, and returns why this broker, whose state is `own`, must not found its group.
    pub(super) async fn find_obstacle(&mut self, own: Report) -> Option<Obstacle> {
        let name_servers = self.shared.registrar.name_servers()();
        let queries = Vec::from_iter(name_servers.iter().map(|address| self.query_name_server(address)));
        let (records, known_to_controller) = tokio::join!(join_all(queries), self.query_controllers());
        for (name_server, record) in name_servers.into_iter().zip(records) {
            if let Some(record) = record {
                self.survey
                    .on_record(name_server, NameRecord { data_holder: record.data_holder, replicas: record.replicas });
            }
        }
        let addresses = self.survey.addresses(known_to_controller.as_ref().unwrap_or(&self.config.listed_replicas));
        let queries = addresses.iter().map(|address| self.query_replica(address, /* names_caller */ false));
        let answers = join_all(Vec::from_iter(queries)).await;
        for (address, answer) in addresses.into_iter().zip(answers) {
            self.survey.on_response(address, answer.for_founder_of(self.generation));
        }
        match self.survey.obstacle(own, self.elapsed())? {
            Obstacle::RememberedData(holder) if self.is_lone() => {
                if !std::mem::replace(&mut self.has_warned, true) {
                    tracing::warn!(
                        broker = %self.config.log_label(),
                        "this broker starts with an empty store, although its name has held data at {holder}; unless \
                         that is intended, stop it, and check its disk and storePathRootDir"
                    );
                }
                None
            }
            obstacle => Some(obstacle),
        }
    }

    fn is_lone(&self) -> bool {
        let config = &self.config;
        let has_peers = config.dledger.as_ref().is_some_and(|group| group.peers.len() > 1);
        self.survey.is_lone() && config.replication.total <= 1 && !has_peers && config.controller_mode.is_none()
    }

    pub(super) async fn query_name_server(&self, address: &str) -> Option<BrokerRecord> {
        let (client, addresses) = (&self.namesrv_and_controller_client, [address.to_owned()]);
        client.reset_backoff(address);
        Lookup::new(client, &addresses, QUERY_TIMEOUT).broker_record(&self.config.identity.name).await.value
    }

    /// Returns the addresses of the replicas that the Controllers know, unless a cluster file lists them. The Controllers
    /// need no other query, because they elect no empty replica for a name that has a SyncStateSet.
    async fn query_controllers(&self) -> Option<Vec<String>> {
        let mode = self.config.controller_mode.as_ref().filter(|_| self.config.listed_replicas.is_empty())?;
        let (client, name) = (&self.namesrv_and_controller_client, self.config.identity.name.as_str());
        mode.controllers.iter().for_each(|address| client.reset_backoff(address));
        let controller = self.admin(client).controller(&mode.controllers.join(";")).await.ok()?;
        let group = controller.replicas(&[name]).await.ok()?.remove(name)?;
        Some(group.in_sync_replicas.into_iter().chain(group.not_in_sync_replicas).map(|it| it.broker_address).collect())
    }

    /// With `names_caller`, a replica of another generation learns of this one.
    pub(super) async fn query_replica(&self, address: &str, names_caller: bool) -> Answer {
        const SILENT: Answer = Answer { response: Response::Silent, report: None, is_distrustful: false };
        self.broker_client.reset_backoff(address);
        let mut query = Command { code: request::GET_BROKER_EPOCH_CACHE, ..Command::default() };
        self.generation.encode(&mut query.ext);
        query.ext.set_some(CALLER_FIELD, names_caller.then(|| self.config.client_endpoint()));
        let Ok(reply) = self.broker_client.call(address, query, QUERY_TIMEOUT).await else { return SILENT };
        let name = &self.config.identity.name;
        let running = match FoundingFields::decode(&reply.ext) {
            _ if reply.code == response::SYSTEM_BUSY => {
                let report = reply.ext.get(REPORT_FIELD).and_then(|json| serde_json::from_str(json).ok());
                let report = report.filter(|report: &ReplicaReport| report.name == *name);
                let report = report.map(|report| ReplicaReport { address: address.to_owned(), ..report });
                return Answer { response: Response::Starting, report, ..SILENT };
            }
            _ if reply.remark.as_ref().is_some_and(|remark| remark.contains(DISTRUST_REMARK)) => {
                return Answer { is_distrustful: true, ..SILENT };
            }
            Ok(fields) => json::from_java::<EpochEntryCache>(&reply.body.to_bytes())
                .is_ok_and(|body| body.broker_name == *name)
                .then(|| Report::from(fields)),
            Err(_) => self.query_older_replica(address).await,
        };
        let (Some(running), Ok(generation)) = (running, Generation::decode(&reply.ext)) else { return SILENT };
        let report = ReplicaReport {
            name: name.clone(),
            address: address.to_owned(),
            generation,
            stage: if running.is_master { Stage::Master } else { Stage::Joined },
            has_data: running.has_held_data,
        };
        Answer { response: Response::Running(running), report: Some(report), ..SILENT }
    }

    /// Queries a Java broker, for which any record in the log counts as data.
    async fn query_older_replica(&self, address: &str) -> Option<Report> {
        let BrokerIdentity { cluster, name, .. } = self.config.identity.clone();
        let broker = mqcontainer_admin::Broker::new(cluster, name, 0, address.to_owned());
        let admin = self.admin(&self.broker_client);
        let (config, runtime, ha) =
            tokio::join!(admin.broker_config(&broker), admin.runtime_info(&broker), admin.ha_status(&broker));
        let has_held_data = runtime.ok()?.get::<i64>("commitLogMaxOffset")? > 0;
        let report = Report { has_held_data, is_master: ha.is_ok_and(|ha| ha.master), ..Report::default() };
        (config.ok()?.get("brokerName") == Some(&broker.name)).then_some(report)
    }

    fn admin(&self, client: &Client) -> AdminClient {
        AdminClient::over(client.clone(), Vec::new(), Arc::clone(&self.shared.env.clock)).with_timeout(QUERY_TIMEOUT)
    }
}

/// Tells the operator why a broker does not become master, and what to do.
pub(super) fn explain(config: &Broker, obstacle: &Obstacle) -> String {
    let name = &config.identity.name;
    let remedy = if config.uses_elections() {
        "Run all replicas with their stores and the same HA settings".to_owned()
    } else {
        format!(
            "This master has no store in {}: mount its disk, correct storePathRootDir, or create the file give-way \
             there to copy the log of a slave",
            config.store.root.display()
        )
    };
    let afresh = format!("If that data is lost for good, run {}", Advice::start_afresh(name));
    let cause = match obstacle {
        Obstacle::RunningMaster(address) => format!("{name} has a master at {address}. {remedy}"),
        Obstacle::BetterReplica(address) => format!("the replica at {address} has newer data. {remedy}"),
        Obstacle::VanishedReplica(address) => {
            format!(
                "the replica at {address} has stopped, and may have newer data. {remedy}. {afresh}, and restart this \
                 broker"
            )
        }
        Obstacle::RememberedData(address) => format!("{name} has held data at {address}. {remedy}. {afresh}"),
        Obstacle::StartingReplica(address) => format!("the replica at {address} is still starting, and may have data"),
        Obstacle::SilentReplicas => format!("it waits up to {} s for the other replicas", FOUNDING_WAIT.as_secs()),
    };
    format!("this replica does not become master, because {cause}")
}
