//! Clusters that require credentials on every port ("closed" clusters), for the client programs `WithKeys.java` and
//! `keys.go`.
//!
//! A scenario is one named test case of those programs. Its topic has the same name, and its users have only the rights
//! that docs/security/users.md lists. A user's consumer group has the same name as the user.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command as Process;

use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_remoting::{Limits, TlsClient, Transport};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::run::{ClientProgram, jvm};
use crate::server::{Broker, Server, free_ports};
use crate::support::requests::command_with_body;
use crate::support::tls::any_server;
use crate::support::{TestClient, create_topic_command, until};

/// The access key of the container's credentials, which Java brokers also use for their own requests
/// (`innerClientAuthenticationCredentials`).
pub const CONTAINER: &str = "container";

/// The broker settings that enable ACL 2.0.
pub const ACL_V2: &str = "authenticationEnabled=true\nauthorizationEnabled=true\n";

const BROKER_CONFIG: &str = "traceTopicEnable=true\nautoCreateTopicEnable=false\nbrokerFastFailureEnable=false\n\
                             transactionTimeOut=1000\ntransactionCheckInterval=1000\ntransactionCheckMax=1000\n";

const TRACE_TOPIC: &str = "RMQ_SYS_TRACE_TOPIC";

/// The scenarios in which requests must be refused. In all other scenarios, no request may be refused.
const REFUSAL_SCENARIOS: [&str; 3] = ["wrong_key", "wrong_topic", "revoked"];

pub fn password(user: &str) -> String {
    format!("secret-of-{user}")
}

/// A user and the actions that it may perform on each topic. A user with `Sub` on a topic also has `Sub` on its
/// consumer group.
struct User {
    name: String,
    topics: Vec<(String, &'static [&'static str])>,
}

impl User {
    fn consumes(&self) -> bool {
        self.topics.iter().any(|(_, actions)| actions.contains(&"Sub"))
    }
}

fn scenario_users(scenario: &str) -> Vec<User> {
    let user = |role: &str, topics: &[(&str, &'static [&'static str])]| User {
        name: format!("{scenario}-{role}"),
        topics: topics.iter().map(|(topic, actions)| ((*topic).to_owned(), *actions)).collect(),
    };
    let mut users = vec![user("sender", &[(scenario, &["Pub"])]), user("reader", &[(scenario, &["Sub"])])];
    match scenario {
        "trace" => {
            users.iter_mut().for_each(|user| user.topics.push((TRACE_TOPIC.to_owned(), &["Pub"])));
            users.push(user("inspector", &[(TRACE_TOPIC, &["Sub"])]));
        }
        "dead_letter" => users.push(user("inspector", &[("%DLQ%dead_letter-reader", &["Sub"])])),
        "revoked" => users.push(user("inspector", &[(scenario, &["Pub", "Sub"])])),
        _ => {}
    }
    users
}

/// A container with a NameServer and one master. All its ports require credentials.
pub struct Cluster {
    /// The cluster's name, which also selects its mode: `tls` means TLS, and `acl_v1` means ACL 1.0. Any other name
    /// means ACL 2.0 in plaintext.
    pub name: &'static str,
    pub server: Server,
    pub master: Broker,
    /// The address that clients use as their NameServer: the NameServer itself or a Proxy.
    pub entry: String,
    /// The code with which `entry` and the brokers behind it refuse a request.
    pub refusal_code: i32,
    pub scenarios: Vec<&'static str>,
    /// An admin client that signs its requests with the container's credentials.
    pub operator: TestClient,
    pub runtime: Runtime,
    _dir: TempDir,
}

impl Cluster {
    /// Starts a cluster with ACL 2.0 that refuses TLS, or with the name `tls` one that refuses plaintext. With the name
    /// `acl_v1` it uses ACL 1.0.
    pub fn start(name: &'static str, scenarios: &[&'static str]) -> Cluster {
        let dir = tempfile::tempdir().unwrap();
        let access = if name == "acl_v1" { "aclEnable=true\n" } else { ACL_V2 };
        let quotas =
            "quota.user.send_bytes_per_second=quota-sender=2000\nquota.user.receive_bytes_per_second=quota-reader=2000";
        let master = broker(0, &format!("{access}{quotas}"), dir.path());
        let tls = if name == "tls" {
            generate_certificate(dir.path());
            "[tls]\nserver.mode = \"enforcing\"\nenable = true\nserver.certPath = \"secrets/server.crt\"\n\
             server.keyPath = \"secrets/server.key\"\nclient.trustCertPath = \"secrets/ca.crt\"\n"
        } else {
            "[tls]\nserver.mode = \"disabled\"\n"
        };
        if name == "acl_v1" {
            write_accounts(dir.path(), &[]);
        }
        let cluster = Cluster::start_container(name, dir, master.clone(), &master, tls).with_scenarios(scenarios);
        cluster.create_topics();
        cluster.create_users();
        cluster
    }

    /// Starts a container that hosts the broker `hosted`, which need not be the master. `extra_toml` is appended to the
    /// configuration, whose last table is `[security]`.
    pub fn start_container(
        name: &'static str,
        dir: TempDir,
        master: Broker,
        hosted: &Broker,
        extra_toml: &str,
    ) -> Cluster {
        let [admin, namesrv_port, http] = [(); 3].map(|()| free_ports(&[-2, 0]));
        let namesrv = format!("127.0.0.1:{namesrv_port}");
        fs::write(dir.path().join("broker.conf"), hosted.properties(&namesrv)).unwrap();
        let toml = format!(
            "[container]\nlistenPort = {admin}\nbindAddress = \"127.0.0.1\"\nnamesrvAddr = \"{namesrv}\"\n\
             [http]\nlisten = \"127.0.0.1:{http}\"\n[namesrv]\nlistenPort = {namesrv_port}\nkvConfigPath = \"kv.json\"\n\
             [[broker]]\ninclude = \"broker.conf\"\n\
             [security]\naccess_key = \"{CONTAINER}\"\nsecret_key = \"{}\"\nrequire_credentials = true\n\
             audit.file = \"audit.log\"\n{extra_toml}",
            password(CONTAINER)
        );
        let program = Path::new(env!("CARGO_BIN_EXE_mqcontainer"));
        let server = Server::container(program, dir.path(), &toml, http, (&namesrv, Vec::new()));
        let runtime = Runtime::new().unwrap();
        let tls = (name == "tls").then(|| TlsClient::new(&any_server()).unwrap());
        let operator = runtime.block_on(async { TestClient::over(&Transport::with_tls(Limits::default(), tls)) });
        Cluster {
            name,
            server,
            master,
            entry: namesrv,
            refusal_code: if name == "acl_v1" { response::SYSTEM_ERROR } else { response::NO_PERMISSION },
            scenarios: Vec::new(),
            operator: operator.signing_as(CONTAINER, &password(CONTAINER)),
            runtime,
            _dir: dir,
        }
    }

    pub fn with_scenarios(self, scenarios: &[&'static str]) -> Cluster {
        Cluster { scenarios: scenarios.to_vec(), ..self }
    }

    /// Creates the topics of the scenarios on the master, and one named `foreign` on which no user has a right.
    pub fn create_topics(&self) {
        for topic in self.scenarios.iter().chain(&["foreign"]) {
            let kind = if *topic == "transaction" { "TRANSACTION" } else { "NORMAL" };
            self.call(&self.master, create_topic_command(topic, kind, 1));
            let has_route = || async { self.operator.route(&self.server.namesrv, topic).await.is_ok() };
            self.runtime.block_on(until("the topic has a route", has_route));
        }
        if self.scenarios.contains(&"pop") {
            let mode = json!({"topic": "pop", "consumerGroup": "pop-reader", "mode": "POP", "popShareQueueNum": 0});
            self.call(&self.master, command_with_body(request::SET_MESSAGE_REQUEST_MODE, &[], &mode));
        }
    }

    pub fn create_users(&self) {
        if self.name == "acl_v1" {
            // With ACL 1.0, `set_revoked` rewrites the accounts file with all users, which also creates them.
            return self.set_revoked(false);
        }
        for scenario in &self.scenarios {
            self.create_users_on(&self.master, scenario);
        }
    }

    pub fn create_users_on(&self, broker: &Broker, scenario: &str) {
        for user in scenario_users(scenario) {
            let body = json!({"username": user.name, "password": password(&user.name), "userType": "Normal"});
            self.call(broker, command_with_body(request::AUTH_CREATE_USER, &[("username", &user.name)], &body));
            self.grant(broker, &user);
        }
    }

    fn grant(&self, broker: &Broker, user: &User) {
        let entry = |resource, actions: &[&str]| json!({"resource": resource, "actions": actions, "decision": "Allow"});
        let topics = user.topics.iter().map(|(topic, actions)| entry(format!("Topic:{topic}"), actions));
        let group = user.consumes().then(|| entry(format!("Group:{}", user.name), &["Sub"]));
        let (subject, entries) = (format!("User:{}", user.name), topics.chain(group).collect::<Vec<_>>());
        let body = json!({"subject": subject, "policies": [{"policyType": "Custom", "entries": entries}]});
        self.call(broker, command_with_body(request::AUTH_CREATE_ACL, &[("subject", &subject)], &body));
    }

    /// Revokes or restores the topic permission of the sender and the reader of the scenario `revoked`.
    fn set_revoked(&self, is_revoked: bool) {
        let is_affected = |user: &User| ["revoked-sender", "revoked-reader"].contains(&user.name.as_str());
        let mut users: Vec<User> = self.scenarios.iter().flat_map(|scenario| scenario_users(scenario)).collect();
        if self.name == "acl_v1" {
            users.iter_mut().filter(|user| is_revoked && is_affected(user)).for_each(|user| user.topics.clear());
            write_accounts(self.server.directory(), &users);
            return self.await_account_reload(!is_revoked);
        }
        for user in users.iter().filter(|user| is_affected(user)) {
            if is_revoked {
                let fields = [("subject", &*format!("User:{}", user.name)), ("resource", "Topic:revoked")];
                self.call(&self.master, command_with_body(request::AUTH_DELETE_ACL, &fields, &json!({})));
            } else {
                self.grant(&self.master, user);
            }
        }
    }

    /// Waits until the broker has reloaded its accounts, so that it reports `is_allowed` for a send by
    /// `revoked-sender`.
    fn await_account_reload(&self, is_allowed: bool) {
        // mqcontainer's own request that asks whether a user has a right.
        const EXPLAIN_ACCESS: i32 = 990_401;
        let fields = [("username", "revoked-sender"), ("resource", "Topic:revoked"), ("action", "Pub")];
        let is_reloaded = || async {
            let response = self
                .operator
                .call(&self.master.address(), command_with_body(EXPLAIN_ACCESS, &fields, &json!({})))
                .await;
            response.unwrap().ext.get("allowed") == Some(&is_allowed.to_string())
        };
        self.runtime.block_on(until("the accounts are reloaded", is_reloaded));
    }

    pub fn call(&self, broker: &Broker, command: Command) {
        let code = command.code;
        if let Err(error) = self.runtime.block_on(self.operator.call(&broker.address(), command)) {
            panic!("request {code}: {error}\n{}", self.server.logs());
        }
    }

    /// Returns the path of the CA certificate. Only the cluster `tls` has one.
    pub fn ca_certificate(&self) -> PathBuf {
        self.server.directory().join("secrets/ca.crt")
    }

    /// Stops the container and returns the refusals in its audit log.
    pub fn stop(self) -> Vec<Value> {
        let file = self.server.directory().join("audit.log");
        self.server.stop();
        let log = fs::read_to_string(file).unwrap();
        let records = log.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        records.filter(|record| record["verdict"] == "refused").collect()
    }

    /// Stops the container and checks in its audit log that it refused requests in exactly the scenarios that provoke
    /// refusals. The log is needed because clients hide many refusals, for example of heartbeats, acknowledgements and
    /// offset commits.
    pub fn expect_only_provoked_refusals(self) {
        let name = self.name;
        let provoking: Vec<&str> =
            REFUSAL_SCENARIOS.into_iter().filter(|scenario| self.scenarios.contains(scenario)).collect();
        let mut refusals = self.stop();
        for scenario in provoking {
            let count = refusals.len();
            // Only `wrong_key` has a client without keys.
            let is_keyless = |record: &Value| scenario == "wrong_key" && record["user"].is_null();
            let is_scenario_user =
                |record: &Value| record["user"].as_str().is_some_and(|user| user.starts_with(scenario));
            refusals.retain(|record| !is_scenario_user(record) && !is_keyless(record));
            assert!(refusals.len() < count, "{name}: the audit log has no refusal of {scenario}");
        }
        assert!(refusals.is_empty(), "{name}: unexpected refusals: {refusals:#?}");
    }
}

/// Returns a member of `broker-a`, with `config` appended to the settings that the scenarios need.
pub fn broker(id: u32, config: &str, dir: &Path) -> Broker {
    let role = if id == 0 { "ASYNC_MASTER" } else { "SLAVE" };
    Broker::replica("broker-a", id, &format!("brokerRole={role}\n{BROKER_CONFIG}{config}"), dir)
}

/// Replaces `conf/plain_acl.yml` atomically.
fn write_accounts(dir: &Path, users: &[User]) {
    let mut yaml = String::from(if users.is_empty() { "accounts: []\n" } else { "accounts:\n" });
    for user @ User { name, topics } in users {
        let permission = |(topic, actions): &(String, &[&str])| format!("{topic}={}", actions.join("|").to_uppercase());
        let mut topics: Vec<String> = topics.iter().map(permission).collect();
        // Omit the permission to send traces, which ACL 1.0 gives every account anyway.
        topics.retain(|permission| *permission != format!("{TRACE_TOPIC}=PUB"));
        let groups: Vec<String> = user.consumes().then(|| format!("{name}=SUB")).into_iter().collect();
        let secret = password(name);
        writeln!(yaml, "- {{accessKey: {name}, secretKey: {secret}, topicPerms: {topics:?}, groupPerms: {groups:?}}}")
            .unwrap();
    }
    fs::create_dir_all(dir.join("conf")).unwrap();
    fs::write(dir.join("accounts.new"), yaml).unwrap();
    fs::rename(dir.join("accounts.new"), dir.join("conf/plain_acl.yml")).unwrap();
}

/// Creates or renews the certificate in the way that docs/security/README.md describes.
pub fn generate_certificate(dir: &Path) {
    for file in ["secrets/server.crt", "secrets/server.key"].map(|file| dir.join(file)) {
        if file.exists() {
            fs::remove_file(file).unwrap();
        }
    }
    let mut secure = Process::new(env!("CARGO_BIN_EXE_mqcontainer"));
    let output = secure.args(["secure", "--host", "127.0.0.1"]).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Returns the command for `WithKeys.java`. Its clients verify the certificate of the cluster `tls`.
pub fn java_client(class_path: &str, clusters: &[&Cluster]) -> Process {
    let mut command = jvm(class_path);
    command.arg(format!("-Duser.home={}", clusters[0].server.directory().display())).args([
        "-Drocketmq.client.rebalance.waitInterval=1000",
        "-Drocketmq.client.rebalance.lockInterval=1000",
        "-Dcom.rocketmq.remoting.client.connect.timeout=60000",
    ]);
    if let Some(cluster) = clusters.iter().find(|cluster| cluster.name == "tls") {
        command.args(["-Dtls.test.mode.enable=false", "-Dtls.client.authServer=true"]);
        command.arg(format!("-Dtls.client.trustCertPath={}", cluster.ca_certificate().display()));
    }
    command.arg("WithKeys");
    command
}

/// Runs the scenarios of all clusters in one client process. The process prints `WANT <step> <cluster>` when it needs a
/// right revoked or restored, or the certificate renewed, and this function performs that step.
pub fn run_scenarios(mut command: Process, clusters: &[&Cluster]) {
    let mut runs: Vec<(usize, &str, &Cluster)> = Vec::new();
    for cluster in clusters {
        runs.extend(cluster.scenarios.iter().enumerate().map(|(position, scenario)| (position, *scenario, *cluster)));
    }
    // Interleave the clusters' scenario lists. Each list starts with its slowest scenarios, so those then start first.
    runs.sort_by_key(|(position, ..)| *position);
    for (_, scenario, cluster) in &runs {
        command.arg(format!("{scenario},{},{},{}", cluster.name, cluster.entry, cluster.refusal_code));
    }
    let servers: Vec<&Server> = clusters.iter().map(|cluster| &cluster.server).collect();
    let mut program = ClientProgram::start(command, servers[0]);
    let count = |name: &str| runs.iter().filter(|(_, scenario, _)| *scenario == name).count();
    for index in 0..2 * count("revoked") + count("renewed") {
        let requested_step = |output: &str| {
            let mut steps = output.split_inclusive('\n').filter_map(|line| line.strip_prefix("WANT "));
            steps.nth(index)?.strip_suffix('\n').map(str::to_owned)
        };
        let line =
            requested_step(&program.await_output("its next step", &servers, |text| requested_step(text).is_some()))
                .unwrap();
        let (step, name) = line.split_once(' ').unwrap();
        let cluster = clusters.iter().find(|cluster| cluster.name == name).unwrap();
        match step {
            "revoke" => cluster.set_revoked(true),
            "restore" => cluster.set_revoked(false),
            "renew" => generate_certificate(cluster.server.directory()),
            _ => panic!("unknown step: {line}"),
        }
        program.confirm_step();
    }
    program.expect_pass(&servers);
}
