//! Set-up that the tests of access control share: a container with credentials, and clients that sign their requests.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use mqcontainer::Credentials;
use mqcontainer_env::Tasks;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_remoting::{CallError, Client, Connection, Limits, Service, Transport};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::shell::{Exited, Shell};
use crate::support::{DEADLINE, TestContainer, TestResult, broker_table, clock, free_port, send_command, until};

/// The broker settings that switch ACL 2.0 on.
pub const ACL_V2: &str = "authenticationEnabled = true\nauthorizationEnabled = true\n";

/// The access key of the container's credentials.
pub const CONTAINER: &str = "container";

/// Returns the password of every test user, which follows from the name.
pub fn password(user: &str) -> String {
    format!("secret-of-{user}")
}

/// A container with credentials, an audit log and one broker, `a`.
pub struct AccessFixture {
    pub running: TestContainer,
    /// The address of broker `a`.
    pub broker: String,
    /// A client of broker `a` with the container's credentials.
    pub operator: User,
}

impl AccessFixture {
    /// Starts the container. The lines in `broker` are appended to the table of broker `a` and may add further tables.
    /// Those in `security` are appended to `[security]`.
    pub async fn start(broker: &str, security: &str) -> TestResult<AccessFixture> {
        AccessFixture::start_in(tempfile::tempdir()?, broker, security).await
    }

    pub async fn start_in(dir: TempDir, broker: &str, security: &str) -> TestResult<AccessFixture> {
        let port = free_port();
        let tables = fixture_tables(dir.path(), port, broker, security);
        let (running, broker) = (TestContainer::start_in(dir, &tables, |env| env).await?, format!("127.0.0.1:{port}"));
        Ok(AccessFixture { operator: User::new(CONTAINER, &broker), running, broker })
    }

    /// Creates a user with these actions on these resources, and returns its client.
    pub async fn add_user(&self, name: &str, rights: &[(&str, &str)]) -> TestResult<User> {
        let user = json!({"username": name, "password": password(name)});
        self.operator.call(request_with_body(request::AUTH_CREATE_USER, &[("username", name)], &user)).await?;
        if !rights.is_empty() {
            self.set_rights(name, rights).await?;
        }
        Ok(User::new(name, &self.broker))
    }

    /// Allows the user `name` each list of actions, such as `Pub,Sub`, on the resource paired with it. An earlier
    /// policy entry for that resource is replaced.
    pub async fn set_rights(&self, name: &str, rights: &[(&str, &str)]) -> TestResult<()> {
        let entry = |(resource, actions): &(&str, &str)| json!({"resource": resource, "actions": actions.split(',').collect::<Vec<_>>(), "decision": "Allow"});
        let subject = format!("User:{name}");
        let acl = json!({"subject": subject, "policies": [{"entries": rights.iter().map(entry).collect::<Vec<_>>()}]});
        self.operator.call(request_with_body(request::AUTH_UPDATE_ACL, &[("subject", &subject)], &acl)).await.map(drop)
    }

    /// Runs a shell command as `user`.
    pub fn shell(&self, user: &str, line: &str) -> Exited {
        Shell::new(&self.running.namesrv).run(&format!("{line} --access-key {user} --secret-key {}", password(user)))
    }

    /// Returns the sum of the series of a metric that have all these labels.
    pub async fn metric(&self, name: &str, labels: &[&str]) -> u64 {
        let (_, metrics) = self.running.http_get("/metrics").await.unwrap();
        let series = metrics.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix('{')?.rsplit_once("} "));
        let selected = series.filter(|(series_labels, _)| labels.iter().all(|label| series_labels.contains(label)));
        selected.map(|(_, value)| value.parse::<u64>().unwrap()).sum()
    }

    pub async fn until_metric_is(&self, name: &str, labels: &[&str], value: u64) {
        until(&format!("{name} {labels:?} is {value}"), || async { self.metric(name, labels).await == value }).await;
    }

    /// Stops the container and returns the lines of its audit log.
    pub async fn stop(self) -> TestResult<Vec<Value>> {
        let log = fs::read_to_string(self.running.stop().await.path().join("audit.log"))?;
        assert!(!log.contains("secret-of-"), "{log}");
        Ok(log.lines().map(serde_json::from_str).collect::<Result<_, _>>()?)
    }
}

/// Returns the part of an [`AccessFixture`]'s configuration that follows `[defaults]`.
pub fn fixture_tables(dir: &Path, port: u16, broker: &str, security: &str) -> String {
    format!(
        "{}{broker}\n[security]\naccess_key = \"{CONTAINER}\"\nsecret_key = \"{}\"\n\
         audit.file = {:?}\n{security}\n",
        broker_table("a", port),
        password(CONTAINER),
        dir.join("audit.log")
    )
}

/// A client of one server that signs as one user, or not at all. Each has a connection of its own.
pub struct User {
    client: Client,
    server: String,
}

impl User {
    pub fn new(name: &str, server: &str) -> User {
        User::with(Some(Credentials::new(name, password(name))), server, None)
    }

    pub fn unsigned(server: &str) -> User {
        User::with(None, server, None)
    }

    /// Creates a client that signs with `credentials`, if any. `service` receives the requests that the server sends.
    pub fn with(credentials: Option<Credentials>, server: &str, service: Option<Arc<dyn Service>>) -> User {
        let transport = Transport::new(Limits::default());
        let client = Client::new(&"user".into(), &transport, clock::current(), &Tasks::new(), service);
        User { client: client.with_credentials(credentials), server: server.to_owned() }
    }

    /// Returns the current connection, connecting first if there is none.
    pub async fn connection(&self) -> Connection {
        self.client.connect(&self.server).await.unwrap()
    }

    /// Returns the response, whatever its code.
    pub async fn call_any_code(&self, command: Command) -> Result<Command, CallError> {
        self.client.call(&self.server, command, DEADLINE).await
    }

    /// Returns the response if its code is `SUCCESS`.
    pub async fn call(&self, command: Command) -> TestResult<Command> {
        let (code, response) = (command.code, self.call_any_code(command).await?);
        if response.code != response::SUCCESS {
            return Err(format!("request {code} got code {}: {:?}", response.code, response.remark).into());
        }
        Ok(response)
    }

    /// Sends a message and returns the response code.
    pub async fn send(&self, topic: &str) -> i32 {
        self.call_any_code(send_command(topic, None, "body".into())).await.unwrap().code
    }
}

/// Builds a request with these header fields.
pub fn request_with_fields(code: i32, fields: &[(&str, &str)]) -> Command {
    let mut command = Command { code, ..Command::default() };
    fields.iter().for_each(|(name, value)| command.ext.set_text(name, value));
    command
}

/// Builds a request with these header fields and a JSON body.
pub fn request_with_body(code: i32, fields: &[(&str, &str)], body: &Value) -> Command {
    Command { body: body.to_string().into_bytes().into(), ..request_with_fields(code, fields) }
}
