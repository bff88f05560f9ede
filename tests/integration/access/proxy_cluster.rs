//! Brokers with users, and Proxies in front of them, for the tests of the Proxy's access control.

use mqcontainer::{Container, Credentials};
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use serde_json::{Value, json};

use crate::container::proxy::client::Client;
use crate::container::proxy::{GROUP, NO_MINIMUM_TIMEOUTS, TOPIC};
use crate::support::{TestClient, TestContainer, broker_table, create_topic_command, free_port, launch, until};

/// The settings that close a broker or a Proxy, so that it requires credentials.
pub const CLOSED: &str = "authenticationEnabled = true\nauthorizationEnabled = true\n";

/// The credentials of the super user `admin`, for a Proxy in another process.
pub const ADMIN_CREDENTIALS_CONFIG: &str =
    "innerClientAuthenticationCredentials = '{\"accessKey\":\"admin\",\"secretKey\":\"secret-of-admin\"}'\n";

/// A topic on which no normal user has a right.
pub const FOREIGN_TOPIC: &str = "salaries";

/// The normal users that [`Cluster::with_users`] creates, each with its actions on [`TOPIC`] and on [`GROUP`].
pub const USERS: [(&str, &[&str], &[&str]); 6] = [
    ("nobody", &[], &[]),
    ("sender", &["Pub"], &[]),
    ("reader", &["Sub"], &["Sub"]),
    ("topic-only", &["Sub"], &[]),
    ("group-only", &[], &["Sub"]),
    ("viewer", &["Get"], &["Get"]),
];

pub fn credentials(user: &str) -> Credentials {
    Credentials::new(user, format!("secret-of-{user}"))
}

/// The ports of a Proxy. `_container` is set if it has a container of its own.
pub struct Proxy {
    grpc: u16,
    pub remoting: String,
    _container: Option<Container>,
}

impl Proxy {
    /// Returns a Proxy on free ports that has yet to be started, and its `[proxy]` table, which includes `keys`.
    pub fn new(keys: &str) -> (Proxy, String) {
        let (grpc, remoting) = (free_port(), free_port());
        let table = format!(
            "[proxy]\nbindAddress = \"127.0.0.1\"\ngrpcServerPort = {grpc}\nremotingListenPort = {remoting}\n\
             {NO_MINIMUM_TIMEOUTS}{keys}\n"
        );
        (Proxy { grpc, remoting: format!("127.0.0.1:{remoting}"), _container: None }, table)
    }

    /// Connects a gRPC client. All clients that this returns have the same client id.
    pub async fn client_with(&self, credentials: Option<Credentials>) -> Client {
        const DATE: &str = "20260101T000000Z";
        let mut client = Client::connect_to(([127, 0, 0, 1], self.grpc).into(), "client").await;
        client.headers.push(("x-mq-date-time", DATE.to_owned()));
        client.headers.extend(credentials.map(|credentials| ("authorization", credentials.grpc_authorization(DATE))));
        client
    }

    pub async fn client(&self, user: &str) -> Client {
        self.client_with(Some(credentials(user))).await
    }
}

/// A container with a NameServer, the brokers `b0`, `b1` and so on, and a Proxy.
pub struct Cluster {
    pub running: TestContainer,
    pub brokers: Vec<String>,
    pub proxy: Proxy,
    pub admin: TestClient,
}

impl Cluster {
    /// Starts one broker for each entry of `broker_keys`, which holds its extra configuration lines. Each has the super
    /// user `admin`. `proxy_keys` holds the extra lines of the `[proxy]` table. They end the configuration, so they may
    /// include further TOML tables.
    pub async fn start(broker_keys: &[&str], proxy_keys: &str) -> Cluster {
        let (mut brokers, mut text) = (Vec::new(), String::new());
        text += "initAuthenticationUser = '{\"username\":\"admin\",\"password\":\"secret-of-admin\"}'\n";
        for (number, keys) in broker_keys.iter().enumerate() {
            let port = free_port();
            brokers.push(format!("127.0.0.1:{port}"));
            text += &format!(
                "{}recallMessageEnable = true\nenableMixedMessageType = true\n{keys}\n",
                broker_table(&format!("b{number}"), port)
            );
        }
        let (proxy, table) = Proxy::new(proxy_keys);
        let running = TestContainer::start(&(text + &table)).await.unwrap();
        Cluster { running, brokers, proxy, admin: TestClient::with_credentials(Some(credentials("admin"))) }
    }

    /// Starts one broker that has [`TOPIC`], [`FOREIGN_TOPIC`] and [`USERS`].
    pub async fn with_users(broker_keys: &str, proxy_keys: &str) -> Cluster {
        let cluster = Cluster::start(&[broker_keys], proxy_keys).await;
        for topic in [TOPIC, FOREIGN_TOPIC] {
            cluster.create_topic(0, topic).await;
        }
        for (user, on_topic, on_group) in USERS {
            cluster.create_user(0, &credentials(user)).await;
            for (resource, actions) in [(format!("Topic:{TOPIC}"), on_topic), (format!("Group:{GROUP}"), on_group)] {
                if !actions.is_empty() {
                    cluster.put_policy_entry(0, user, json!({ "resource": resource, "actions": actions })).await;
                }
            }
        }
        cluster
    }

    /// Starts a Proxy in a container of its own, which reaches the brokers over sockets.
    pub async fn remote_proxy(&self, keys: &str) -> Proxy {
        let (proxy, table) = Proxy::new(&format!("namesrvAddr = \"{}\"\n{keys}", self.running.namesrv));
        let container = launch(&table).await.unwrap();
        Proxy { _container: Some(container), ..proxy }
    }

    pub async fn create_topic(&self, broker: usize, topic: &str) {
        self.admin.call(&self.brokers[broker], create_topic_command(topic, "MIXED", 1)).await.unwrap();
        until("the topic has a route", || async { self.admin.route(&self.running.namesrv, topic).await.is_ok() }).await;
    }

    pub async fn create_user(&self, broker: usize, Credentials { access_key, secret_key }: &Credentials) {
        let body = json!({ "username": access_key, "password": secret_key.expose() });
        self.administer(broker, command(request::AUTH_CREATE_USER, &[("username", access_key)], &body)).await;
    }

    /// Adds or replaces a policy entry. If `entry` has no `decision` field, the decision is `Allow`.
    pub async fn put_policy_entry(&self, broker: usize, user: &str, mut entry: Value) {
        entry.as_object_mut().unwrap().entry("decision").or_insert("Allow".into());
        let subject = format!("User:{user}");
        let body = json!({ "subject": subject, "policies": [{ "entries": [entry] }] });
        self.administer(broker, command(request::AUTH_CREATE_ACL, &[("subject", &subject)], &body)).await;
    }

    /// Takes away a user's rights on [`TOPIC`].
    pub async fn revoke(&self, user: &str) {
        let entry = json!({ "resource": format!("Topic:{TOPIC}"), "actions": ["All"], "decision": "Deny" });
        self.put_policy_entry(0, user, entry).await;
    }

    /// Sends a request as `admin` to the broker with this index, and returns the response body.
    pub async fn administer(&self, broker: usize, command: Command) -> String {
        let response = self.admin.call(&self.brokers[broker], command).await.unwrap();
        String::from_utf8_lossy(&response.body.to_bytes()).into_owned()
    }

    /// Returns the sum of all series whose line in `/metrics` contains every one of `parts`.
    pub async fn metric(&self, parts: &[&str]) -> f64 {
        let (_, metrics) = self.running.http_get("/metrics").await.unwrap();
        let lines = metrics.lines().filter(|line| !line.starts_with('#') && parts.iter().all(|it| line.contains(it)));
        lines.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
    }
}

/// Builds a request. A `body` of null is left out.
pub fn command(code: i32, fields: &[(&str, &str)], body: &Value) -> Command {
    let mut command = Command { code, ..Command::default() };
    if !body.is_null() {
        command.body = body.to_string().into_bytes().into();
    }
    fields.iter().for_each(|(name, value)| command.ext.set(name, value));
    command
}
