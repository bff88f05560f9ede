//! Ordered messages in a real process: messages that a consumer cannot process, and changes that move keys.

mod bad_messages;
mod key_moves;

use mqcontainer_proxy::api::*;

use crate::support::cluster::{Cluster, Mode};
use crate::support::grpc::*;
use crate::support::proxy_cluster::NO_MINIMUM_TIMEOUTS;
use crate::support::shell::Shell;

/// The number of keys, which is enough to use every queue.
const KEYS: usize = 16;

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Fifo,
    Lite,
}

/// The brokers `x` and `y` and a Proxy, with an ordered [`GROUP`] and four queues of [`TOPIC`] on `x`.
struct Fixture {
    cluster: Cluster,
    shell: Shell,
    client: Client,
    kind: Kind,
}

impl Fixture {
    async fn start(kind: Kind, max_retries: usize) -> Fixture {
        let builder = Cluster::builder(Mode::MasterSlave).hosts(1).brokers(&["x", "y"]).proxies();
        let cluster = builder.settings(&format!("[proxy]\n{NO_MINIMUM_TIMEOUTS}")).start();
        let client = Client::connect_to(cluster.host("a").address("proxy.grpcServerPort").parse().unwrap(), "c").await;
        let fixture = Fixture { shell: cluster.shell(), cluster, client, kind };
        fixture.shell.ok(&format!("{} --broker x", fixture.creation()));
        let binding = if kind == Kind::Lite { format!("'lite.bind.topic' = '{TOPIC}'") } else { String::new() };
        let group = format!(
            "[[group]]\nname = '{GROUP}'\nordered = true\nmax_retries = {max_retries}\nattributes = {{ {binding} }}"
        );
        fixture.shell.run_with_input("definitions apply -", group.as_bytes()).ok();
        fixture
    }

    fn message_type(&self) -> &'static str {
        if self.kind == Kind::Lite { "lite" } else { "fifo" }
    }

    /// Returns the command that creates the topic wherever it is missing.
    fn creation(&self) -> String {
        format!("topic create {TOPIC} --queues 4 --type {}", self.message_type())
    }

    /// Subscribes to the first `count` keys, if they are lite topics.
    async fn subscribe(&self, count: usize) {
        if self.kind == Kind::Lite {
            let request = SyncLiteSubscriptionRequest {
                topic: Some(TOPIC.into()),
                group: Some(GROUP.into()),
                lite_topic_set: (0..count).map(|key| format!("key-{key}")).collect(),
                ..Default::default()
            };
            assert_eq!(self.client.call_for_code("SyncLiteSubscription", &request).await, Code::Ok);
        }
    }

    async fn send(&self, key: usize, body: &str) -> Code {
        let message = message_with(body, |system| match self.kind {
            Kind::Fifo => system.message_group = Some(format!("key-{key}")),
            Kind::Lite => system.lite_topic = Some(format!("key-{key}")),
        });
        self.client.call_for_code("SendMessage", &SendMessageRequest { messages: vec![message] }).await
    }

    /// Sends each key its own number, and returns how many sends were accepted.
    async fn send_to_all_keys(&self) -> usize {
        let mut accepted = 0;
        for key in 0..KEYS {
            accepted += usize::from(self.send(key, &key.to_string()).await == Code::Ok);
        }
        accepted
    }

    /// Polls briefly for a full batch.
    async fn receive(&self, poll: ReceiveMessageRequest) -> Vec<Message> {
        let long_polling_timeout = Some(Duration::from_millis(100));
        self.client.receive(&ReceiveMessageRequest { batch_size: 32, long_polling_timeout, ..poll }).await.1
    }

    /// Receives and acknowledges `count` messages.
    async fn consume(&self, count: usize) {
        let poll = ReceiveMessageRequest { long_polling_timeout: Some(Duration::from_millis(20)), ..simple_poll(HOUR) };
        for _ in 0..count {
            assert_eq!(self.client.ack(&self.client.next_message(&poll).await).await, Code::Ok);
        }
    }
}
