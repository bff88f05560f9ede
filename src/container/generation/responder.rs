//! Answers for a replica of an elected group in front of its broker: other replicas about its generation, and `status`
//! and `broker resync` while its store stays closed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mqcontainer_broker::AccessContext;
use mqcontainer_config::{Broker, properties_text};
use mqcontainer_env::{Disk, Env, TaskKind};
use mqcontainer_protocol::body::resync::{LogStanding, Place, ResyncRequest, Standing, StandingRequest};
use mqcontainer_protocol::body::stats::KvTable;
use mqcontainer_protocol::codes::{own, request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::generation::{CALLER_FIELD, GENERATION_FIELD, Generation, REPORT_FIELD, ReplicaReport};
use mqcontainer_protocol::headers::operations::runtime_key;
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::json;
use mqcontainer_remoting::Request;
use mqcontainer_replication::generation_file::{GenerationFile, electors, is_learner, request_resync};
use mqcontainer_store::{Checkpoint, durable_offset};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::container::secured_stores::on_pool;

/// The most addresses of callers that wait to be asked. Further ones call again.
const CALLERS_MAX: usize = 64;

/// The longest address of a caller.
const ADDRESS_BYTES_MAX: usize = 300;

/// What one start of a replica says about its generation.
pub(in crate::container) struct Responder {
    config: Arc<Broker>,
    env: Env,
    access: AccessContext,
    state: Mutex<State>,
    /// Wakes the task that asks the other replicas.
    pub(in crate::container) news: Notify,
}

struct State {
    report: ReplicaReport,
    /// Why the replica stays out.
    reason: String,
    /// The replicas that have responded in the last round.
    replicas: Vec<String>,
    /// The replicas of other generations that have asked since.
    callers: BTreeSet<String>,
}

impl Responder {
    pub(in crate::container) fn new(
        config: &Arc<Broker>,
        env: &Env,
        access: AccessContext,
        report: ReplicaReport,
    ) -> Arc<Responder> {
        let state = Mutex::new(State { report, reason: String::new(), replicas: Vec::new(), callers: BTreeSet::new() });
        Arc::new(Responder { config: Arc::clone(config), env: env.clone(), access, state, news: Notify::new() })
    }

    pub(in crate::container) fn generation(&self) -> Generation {
        self.state.lock().report.generation
    }

    pub(in crate::container) fn set_report(&self, report: ReplicaReport, reason: String) {
        let mut state = self.state.lock();
        (state.report, state.reason) = (report, reason);
    }

    /// Remembers whom to ask in the next round, which is nobody unless two generations run.
    pub(in crate::container) fn remember(&self, reports: &[ReplicaReport]) {
        let mut state = self.state.lock();
        let has_conflict =
            state.report.stage.is_out() || reports.iter().any(|report| report.generation != state.report.generation);
        state.replicas = reports.iter().filter(|_| has_conflict).map(|report| report.address.clone()).collect();
    }

    /// Returns the addresses to ask besides those of the file and the NameServers.
    pub(in crate::container) fn take_addresses(&self) -> Vec<String> {
        let mut state = self.state.lock();
        let callers = std::mem::take(&mut state.callers);
        state.replicas.iter().cloned().chain(callers).collect()
    }

    /// Notes a replica of another generation that asks for this one's. It will get signed requests, so only a super user
    /// may name its address.
    pub(in crate::container) fn note_caller(&self, query: &Command) {
        let Some(address) = query.ext.get(CALLER_FIELD).filter(|address| address.len() <= ADDRESS_BYTES_MAX) else {
            return;
        };
        let uses_authentication = self.config.access.authenticates || self.access.credentials.is_some();
        if uses_authentication && !self.access.is_from_super_user(query) {
            return;
        }
        let mut state = self.state.lock();
        let is_new = Generation::decode(&query.ext) != Ok(state.report.generation)
            && !state.replicas.iter().any(|known| known == address);
        if is_new && state.callers.len() < CALLERS_MAX && state.callers.insert(address.to_owned()) {
            self.news.notify_one();
        }
    }

    /// Responds to a request that arrives before the broker runs. `busy` is the ordinary response at that time.
    pub(in crate::container) fn respond(self: &Arc<Self>, request: Request, mut busy: Command) {
        let (report, reason) = {
            let state = self.state.lock();
            (state.report.clone(), state.reason.clone())
        };
        let is_out = report.stage.is_out();
        if is_out {
            busy.remark = Some(format!("broker {} {reason}", self.config.identity));
        }
        let response = match request.command.code {
            request::GET_BROKER_EPOCH_CACHE => {
                // The first generation names no generation, unless one of the two knows of a later one.
                let is_asked =
                    [CALLER_FIELD, GENERATION_FIELD].iter().any(|name| request.command.ext.get(name).is_some());
                let is_shown = is_asked || is_out || !report.generation.is_first();
                busy.ext.set_some(REPORT_FIELD, serde_json::to_string(&report).ok().filter(|_| is_shown));
                busy
            }
            request::GET_BROKER_RUNTIME_INFO if is_out => ok_with(json::to_java(&KvTable {
                table: BTreeMap::from([(runtime_key::WAITS_FOR.to_owned(), reason)]),
            })),
            request::GET_BROKER_CONFIG if is_out => ok_with(properties_text(&self.config.effective()).into_bytes()),
            own::GET_LOG_STANDING | own::RESYNC if is_out => return self.spawn_operation(request),
            _ => busy,
        };
        request.reply.respond(response);
    }

    /// Admission control limits the number of these tasks.
    fn spawn_operation(self: &Arc<Self>, Request { command, reply, .. }: Request) {
        if self.config.access.authenticates && !self.access.is_from_super_user(&command) {
            let remark = "while this replica stays out, only the user of the containers may resync it".to_owned();
            return reply.respond(failure(response::NO_PERMISSION, remark));
        }
        let responder = Arc::clone(self);
        drop(self.env.tasks.spawn(TaskKind::Supervisor, &self.config.log_label().into(), async move {
            let on_disk = Arc::clone(&responder);
            let result = on_pool(&responder.env, move |disk| Ok(on_disk.operate(disk, &command))).await;
            reply.respond(
                result.and_then(|result| result).unwrap_or_else(|reason| failure(response::SYSTEM_ERROR, reason)),
            );
        }));
    }

    /// Handles RESYNC or GET_LOG_STANDING. Blocks on I/O.
    fn operate(&self, disk: &dyn Disk, command: &Command) -> Result<Command, String> {
        let (config, body) = (&*self.config, command.body.to_bytes());
        if command.code == own::RESYNC {
            let request: ResyncRequest = json::from_request(&body).map_err(|error| error.to_string())?;
            self.check_name(&request.broker_name)?;
            if request.only_if_unused {
                return Err("this replica has received data, and keeps its log".to_owned());
            }
            request_resync(disk, config).map_err(|error| error.to_string())?;
            self.news.notify_one();
            return Ok(Command::default());
        }
        let request: StandingRequest = json::from_request(&body).map_err(|error| error.to_string())?;
        self.check_name(&request.broker_name)?;
        if request.is_chosen {
            let file = GenerationFile::load(disk, config).map_err(|error| error.to_string())?;
            GenerationFile { superseded_by: None, ..file }.save(disk, config).map_err(|error| error.to_string())?;
            self.news.notify_one();
        }
        // The store stays closed, so these saved positions give only a lower bound.
        let durable = durable_offset::load(disk, &durable_offset::path(&config.store)).unwrap_or_default();
        let checkpoint = Checkpoint::load(disk, &config.store.checkpoint()).unwrap_or_default();
        let log_end = durable.max(checkpoint.queues_flushed_up_to).max(PhysicalOffset(checkpoint.confirm_offset));
        Ok(ok_with(json::to_java(&self.standing(log_end))))
    }

    fn standing(&self, log_end: PhysicalOffset) -> LogStanding {
        let (config, state) = (&*self.config, self.state.lock());
        LogStanding {
            cluster_name: config.identity.cluster.clone(),
            address: config.client_endpoint(),
            standing: Standing::Diverged,
            log_end,
            controllers: config.controller_mode.iter().flat_map(|mode| mode.controllers.clone()).collect(),
            generation: state.report.generation,
            place: Place {
                replicas: state.replicas.clone(),
                electors: electors(config),
                is_learner: is_learner(config),
                is_out: true,
            },
            ..LogStanding::default()
        }
    }

    fn check_name(&self, name: &str) -> Result<(), String> {
        let own = &self.config.identity.name;
        if name == own { Ok(()) } else { Err(format!("this is a replica of {own}")) }
    }
}

fn ok_with(body: Vec<u8>) -> Command {
    Command { body: body.into(), ..Command::default() }
}

fn failure(code: i32, remark: String) -> Command {
    Command { code, remark: Some(remark), ..Command::default() }
}
