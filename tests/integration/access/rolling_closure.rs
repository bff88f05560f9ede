//! Test of the procedure "Close a running cluster without downtime" in docs/security/README.md. To close a cluster is
//! to make it require credentials. The step numbers are those of the procedure.
//!
//! The first container has the NameServer and the master of `a`. The second has the master of `b` and the slave of `a`.

use std::fs;

use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_remoting::TlsClientOptions;
use tempfile::TempDir;

use super::secure_command::{merge, run};
use super::user_admin::{UserAdmin, create_user, grant};
use crate::support::tls::{responds, test_client};
use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, configuration, create_topic_command, free_port, send_command,
    until,
};

/// The topic that exists from the start.
const TOPIC: &str = "orders";

struct Cluster {
    containers: Vec<TestContainer>,
    /// The broker tables of each container.
    tables: [String; 2],
    /// The admin port and the NameServer port of each container. Brokers register only with the first NameServer.
    ports: [(u16, u16); 2],
    /// The address of each container's master.
    masters: [String; 2],
    slave: String,
}

impl Cluster {
    async fn start_open() -> TestResult<Cluster> {
        let [a, b, slave] = [(); 3].map(|()| free_port());
        let slave_table = broker_table("a", slave) + "brokerRole = \"SLAVE\"\nbrokerId = 1\n";
        let mut cluster = Cluster {
            containers: Vec::new(),
            tables: [broker_table("a", a), broker_table("b", b) + &slave_table],
            ports: [(); 2].map(|()| (free_port(), free_port())),
            masters: [a, b].map(|port| format!("127.0.0.1:{port}")),
            slave: format!("127.0.0.1:{slave}"),
        };
        for number in 0..2 {
            cluster.start_container(number, TempDir::new()?, "").await?;
        }
        Ok(cluster)
    }

    async fn start_container(&mut self, number: usize, dir: TempDir, settings: &str) -> TestResult<()> {
        let (admin, namesrv) = self.ports[number];
        let tables = format!("slaveReadEnable = true\n{}", self.tables[number]);
        let settings = format!("[container]\nnamesrvAddr = \"127.0.0.1:{}\"\n{settings}", self.ports[0].1);
        let text = merge(&configuration(dir.path(), admin, namesrv, &tables), &settings)?;
        let running = TestContainer::from_text(dir, &text, (admin, namesrv), |env| env).await?;
        running.container.settled().await;
        self.containers.insert(number, running);
        Ok(())
    }

    /// Restarts one container at a time in a new `stage`, while the other must keep accepting messages.
    async fn enter_stage(&mut self, stage: &str, printed: &str, client: &TestClient) -> TestResult<()> {
        for number in 0..2 {
            let dir = self.containers.remove(number).stop().await;
            client.send(&self.masters[1 - number], TOPIC, "during a restart").await?;
            self.start_container(number, dir, &format!("{printed}stage = {stage:?}")).await?;
            self.check_new_topic(&format!("{stage}-container-{number}"), client).await;
        }
        Ok(())
    }

    /// Uses a new topic, which requires that both masters register and that the slave replicates topics and messages.
    async fn check_new_topic(&self, topic: &str, client: &TestClient) {
        for master in &self.masters {
            until(&format!("{master} accepts a message for {topic}"), || async {
                client.call(master, create_topic_command(topic, "NORMAL", 1)).await.is_ok()
                    && client.send(master, topic, "body").await.is_ok()
            })
            .await;
        }
        until(&format!("both masters have registered {topic}"), || async {
            client.route(&self.containers[0].namesrv, topic).await.is_ok_and(|masters| masters.len() == 2)
        })
        .await;
        until(&format!("the slave serves {topic}"), || async {
            client.pull(&self.slave, topic, QueueOffset(0)).await.is_ok_and(|bodies| !bodies.is_empty())
        })
        .await;
    }
}

#[apply(simulated_test!)]
async fn a_cluster_serves_and_replicates_at_every_step_from_open_to_closed() -> TestResult<()> {
    let (mut cluster, anonymous) = (Cluster::start_open().await?, TestClient::new());
    cluster.check_new_topic(TOPIC, &anonymous).await;

    let dir = TempDir::new()?;
    let (printed, _) = run(dir.path(), &["secure"])?;
    cluster.enter_stage("prepare", &printed, &anonymous).await?;

    // Step 3 gives the client a user and TLS.
    let secret = fs::read_to_string(dir.path().join("secrets/container.secret"))?;
    let admin = UserAdmin::new("container", secret.trim());
    for master in &cluster.masters {
        for change in [create_user("app", "app-secret", "Normal"), grant("app", "Topic:*"), grant("app", "Group:*")] {
            admin.until_acknowledged(master, change).await;
        }
    }
    let mut tls = TlsClientOptions::default();
    tls.trusted = Some(dir.path().join("secrets/ca.crt"));
    let app = test_client(Some(&tls)).signing_as("app", "app-secret");

    for stage in ["servers", "complete"] {
        cluster.enter_stage(stage, &printed, &app).await?;
    }
    for broker in cluster.masters.iter().chain([&cluster.slave]) {
        assert!(!responds(broker, None).await, "{broker} accepts plaintext");
        let unsigned = test_client(Some(&tls)).call_any_code(broker, send_command(TOPIC, None, "body".into())).await?;
        assert_eq!(unsigned.code, response::NO_PERMISSION, "{broker}");
    }
    for running in cluster.containers.into_iter().rev() {
        running.stop().await;
    }
    Ok(())
}
