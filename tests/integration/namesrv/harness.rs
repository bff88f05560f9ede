//! Test harness: a NameServer on a free port, and a client for it.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_env::{Env, IoPool, SystemClock, SystemDisk, SystemEntropy, Tasks};
use mqcontainer_namesrv::{self as namesrv, Handle, Options, Settings};
use mqcontainer_protocol::body::register::RegisterBrokerBody;
use mqcontainer_protocol::body::topic::TopicConfig;
use mqcontainer_protocol::command::Command;
use mqcontainer_remoting::{self as remoting, Client, Limits, Transport};

use crate::support::simulation;

/// Upper bound on any wait for something that must happen. It detects hangs and does not measure speed.
pub const DEADLINE: Duration = Duration::from_secs(60);

pub struct Harness {
    pub env: Env,
    pub transport: Arc<Transport>,
    pub client: Client,
}

pub struct NameServer {
    pub address: SocketAddr,
    pub handle: Handle,
    listener_tasks: Tasks,
}

impl Harness {
    pub fn new() -> Harness {
        let env = simulation::join(Env {
            clock: Arc::new(SystemClock::new()),
            disk: Arc::new(SystemDisk),
            entropy: Arc::new(SystemEntropy),
            memory: Arc::default(),
            pool: IoPool::start(1, 16).unwrap(),
            tasks: Tasks::new(),
        });
        let transport = Transport::new(Limits::default());
        let client = Client::new(&"test".into(), &transport, Arc::clone(&env.clock), &env.tasks, None);
        Harness { env, transport, client }
    }

    /// Starts a NameServer with its files in `home`. Port 0 selects a free port.
    pub async fn start_name_server(&self, home: &Path, port: u16, settings: Settings) -> NameServer {
        self.start_name_server_with_file(home.join("kvConfig.json"), port, settings).await
    }

    /// Starts a NameServer whose `kvConfigPath` is `kv_config`.
    pub async fn start_name_server_with_file(&self, kv_config: PathBuf, port: u16, settings: Settings) -> NameServer {
        let options = Options { kv_config, settings, limits: namesrv::Limits::default() };
        let handle = namesrv::start(options, &self.env, &self.transport).await.unwrap();
        let listener = remoting::bind(([127, 0, 0, 1], port).into(), remoting::BACKLOG).unwrap();
        let address = listener.local_addr();
        let listener_tasks = self.env.tasks.child();
        listener.serve(&"namesrv".into(), Arc::new(handle.clone()), &self.transport, &listener_tasks);
        NameServer { address, handle, listener_tasks }
    }

    /// Sends a request and waits for its response.
    pub async fn call(&self, server: &NameServer, command: Command) -> Command {
        self.client.call(&server.address.to_string(), command, DEADLINE).await.unwrap()
    }

    /// Sends a request and returns the response's code, remark, fields and body as one string.
    pub async fn call_formatted(&self, server: &NameServer, command: Command) -> String {
        format_response(&self.call(server, command).await)
    }
}

impl NameServer {
    pub async fn stop(self) {
        self.handle.prepare_to_stop();
        self.listener_tasks.cancel();
        self.listener_tasks.ended().await;
        self.handle.stop().await;
    }
}

/// Builds a request with the given header fields and no body.
pub fn request(code: i32, fields: &[(&str, &str)]) -> Command {
    let mut command = Command { code, ..Command::default() };
    for (name, value) in fields {
        command.ext.set(name, value);
    }
    command
}

/// Formats a response as `code | remark | fields | body`, omitting empty parts. Only the remark's first line is
/// included.
pub fn format_response(response: &Command) -> String {
    let mut fields: Vec<String> = response.ext.iter().map(|(name, value)| format!("{name}={value}")).collect();
    fields.sort();
    let body = response.body.to_bytes();
    let parts = [
        Some(response.code.to_string()),
        response.remark.as_deref().map(|remark| remark.lines().next().unwrap_or_default().to_owned()),
        (!fields.is_empty()).then(|| fields.join(" ")),
        (!body.is_empty()).then(|| String::from_utf8_lossy(&body).into_owned()),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(" | ")
}

/// Builds the body of a broker registration with the topics `topics` and the data version `version`.
pub fn registration_body(version: i64, topics: &[&str]) -> RegisterBrokerBody {
    let mut body = RegisterBrokerBody::default();
    let wrapper = &mut body.topic_config_serialize_wrapper;
    wrapper.data_version.counter = version;
    for name in topics {
        let config = TopicConfig {
            topic_name: (*name).to_owned(),
            read_queue_nums: 4,
            write_queue_nums: 4,
            ..TopicConfig::default()
        };
        wrapper.topic_config_table.insert((*name).to_owned(), config);
    }
    body
}
