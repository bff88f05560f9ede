//! Brokers that `topics.prefixes` reserves, as tools, stock producers and the Proxy meet them.

use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::send::SendResponse;
use mqcontainer_protocol::headers::transaction::EndTransaction;
use mqcontainer_protocol::{message_id, sys_flag};
use mqcontainer_proxy::api::Code;

use crate::support::grpc::{Client, route_request};
use crate::support::proxy_cluster::proxy_table;
use crate::support::requests::{command_with_body, with_fields};
use crate::support::shell::Shell;
use crate::support::{
    TestClient, TestContainer, TestResult, broker_table, create_topic_command, free_port, only_on_master, send_command,
};

/// A container with a Proxy and the brokers `common`, `eu` (`shop-eu-`) and `shop` (`shop-`).
struct Fixture {
    running: TestContainer,
    client: TestClient,
    shell: Shell,
    common: String,
    eu: String,
    shop: String,
}

impl Fixture {
    async fn start(eu_settings: &str) -> TestResult<Fixture> {
        let ports = [free_port(), free_port(), free_port()];
        let tables = [
            broker_table("common", ports[0]),
            broker_table("eu", ports[1]) + "topics.prefixes = ['shop-eu-']\n" + eu_settings,
            broker_table("shop", ports[2]) + "topics.prefixes = ['shop-']\n",
            proxy_table("topics.auto_create = true"),
        ];
        let running = TestContainer::start(&tables.join("\n")).await?;
        let shell = Shell::new(&running.namesrv);
        shell.ok("status --wait 60s --brokers 3");
        let [common, eu, shop] = ports.map(|port| format!("127.0.0.1:{port}"));
        Ok(Fixture { running, client: TestClient::new(), shell, common, eu, shop })
    }

    async fn brokers_of(&self, topic: &str) -> TestResult<Vec<String>> {
        Ok(self.client.route(&self.running.namesrv, topic).await?.into_iter().map(|(name, _)| name).collect())
    }

    async fn stop(self) -> TestResult<()> {
        self.running.stop().await;
        Ok(())
    }
}

fn assert_refused(refusal: &Command, code: i32, text: &str) {
    assert!(refusal.code == code && refusal.remark.as_ref().is_some_and(|it| it.contains(text)), "{refusal:?}");
}

#[apply(simulated_test!)]
async fn commands_definitions_and_the_proxy_place_a_topic_alike() -> TestResult<()> {
    let fixture = Fixture::start("").await?;
    let grpc = Client::connect(&fixture.running.container, "c").await;
    for (prefix, broker) in [("", "common"), ("shop-", "shop"), ("shop-eu-", "eu")] {
        fixture.shell.ok(&format!("topic create {prefix}created"));
        let file = format!("[[topic]]\nname = '{prefix}defined'");
        fixture.shell.run_with_input("definitions apply -", file.as_bytes()).ok();
        fixture.shell.run_with_input("definitions diff -", file.as_bytes()).ok();
        fixture.shell.ok(&format!("send {prefix}sent hello"));
        assert_eq!(grpc.call_for_code("QueryRoute", &route_request(&format!("{prefix}queried"))).await, Code::Ok);
        for way in ["created", "defined", "sent", "queried"] {
            assert_eq!(fixture.brokers_of(&format!("{prefix}{way}")).await?, [broker], "{prefix}{way}");
        }
    }
    fixture.stop().await
}

#[apply(simulated_test!)]
async fn a_broker_refuses_a_misplaced_topic_and_names_the_right_one_even_if_that_is_gone() -> TestResult<()> {
    let fixture = Fixture::start("autoCreateTopicEnable = false").await?;
    let Fixture { client, common, shop, .. } = &fixture;
    client.remove_broker(&fixture.running.admin, "eu").await?;
    for (broker, topic, text) in [
        (common, "shop-a", "belongs on shop "),
        (shop, "shop-eu-a", "belongs on eu "),
        (shop, "plain", "belongs on a broker without topics.prefixes"),
    ] {
        let refusal = client.call_any_code(broker, create_topic_command(topic, "NORMAL", 1)).await?;
        assert_refused(&refusal, response::INVALID_PARAMETER, text);
    }
    let refusal = client.call_any_code(common, send_command("shop-eu-a", None, "m".into())).await?;
    assert_refused(&refusal, response::TOPIC_NOT_EXIST, "belongs on eu ");
    let passed_before = only_on_master(send_command("shop-a", None, "m".into()));
    assert_refused(&client.call_any_code(common, passed_before).await?, response::TOPIC_NOT_EXIST, "belongs on shop ");
    let grpc = Client::connect(&fixture.running.container, "c").await;
    assert_eq!(grpc.call_for_code("QueryRoute", &route_request("shop-eu-a")).await, Code::TopicNotFound);
    fixture.stop().await
}

#[apply(simulated_test!)]
async fn a_first_send_succeeds_at_every_broker_and_a_retry_stays() -> TestResult<()> {
    let fixture = Fixture::start("").await?;
    let Fixture { client, common, eu, shop, .. } = &fixture;
    for (topic, home, name) in [("shop-new", shop, "shop"), ("plain", common, "common")] {
        for broker in [eu, common, shop] {
            client.send(broker, topic, broker).await?;
        }
        assert_eq!(client.pull_all(home, topic, 3).await?, [eu, common, shop].map(String::as_str));
        fixture.shell.await_messages(topic, 3);
        assert_eq!(fixture.brokers_of(topic).await?, [name]);
    }
    for topic in ["%RETRY%shop-billing", "%DLQ%other"] {
        client.send(eu, topic, "again").await?;
        assert_eq!(client.own_offsets(eu, topic).await?.min_offset, 0);
    }
    fixture.stop().await
}

#[apply(simulated_test!)]
async fn the_end_of_a_first_transaction_follows_its_half_message() -> TestResult<()> {
    let fixture = Fixture::start("").await?;
    let Fixture { client, common, shop, .. } = &fixture;
    let properties = "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}examples\u{2}UNIQ_KEY\u{1}id\u{2}";
    let half = with_fields(send_command("shop-tx", Some(properties), "paid".into()), &[("f", "4")]);
    let stored = client.call(common, half).await?;
    let stored = SendResponse::decode(&stored.ext)?;
    let mut commit = Command { code: request::END_TRANSACTION, ..Command::default() };
    EndTransaction {
        topic: Some("shop-tx"),
        producer_group: "examples",
        msg_id: "id",
        tran_state_table_offset: stored.queue_offset,
        commit_log_offset: message_id::decode(stored.msg_id).unwrap().1,
        commit_or_rollback: sys_flag::TRANSACTION_COMMIT,
        ..Default::default()
    }
    .encode(&mut commit.ext);
    client.call(common, commit).await?;
    assert_eq!(client.pull_all(shop, "shop-tx", 1).await?, ["paid"]);
    fixture.stop().await
}

#[apply(simulated_test!)]
async fn an_existing_topic_stays_and_doctor_lists_it() -> TestResult<()> {
    let fixture = Fixture::start("").await?;
    let Fixture { client, shell, common, shop, .. } = &fixture;
    shell.ok("topic create old-orders");
    assert!(!shell.run("doctor --skip clock").stdout.contains("[prefixes]"));
    client.call(shop, command_with_body(request::UPDATE_BROKER_CONFIG, &[], "topics.prefixes=shop-;old-")).await?;
    client.send(common, "old-orders", "still here").await?;
    shell.ok("topic update old-orders --queues 9");
    assert_eq!(fixture.brokers_of("old-orders").await?, ["common"]);
    let report = shell.run("doctor --skip clock").stdout;
    assert!(report.contains("topic old-orders belongs on shop (topics.prefixes old-), not on common"), "{report}");
    assert!(report.contains("does not know that shop has the prefix old-"), "{report}");
    // The commands ask every broker, so it is enough that one knows.
    shell.ok("topic create old-refunds");
    assert_eq!(fixture.brokers_of("old-refunds").await?, ["shop"]);

    let next_step = report.lines().find(|line| line.contains("To move it")).unwrap();
    for command in next_step.split('"').filter_map(|part| part.strip_prefix("mqcontainer ")) {
        shell.ok(command);
    }
    let report = shell.run("doctor --skip clock").stdout;
    assert!(!report.contains("old-orders belongs"), "{report}");
    assert_eq!(shell.json("send old-orders moved")["broker"], "shop");
    assert_eq!(client.pull_all(common, "old-orders", 1).await?, ["still here"]);
    fixture.stop().await
}
