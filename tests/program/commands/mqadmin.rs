//! Tests of `mqadmin`. `tests/interop/built_in_mqadmin.rs` compares its output with that of Java's tool.
//!
//! `shell` runs the `mqcontainer` binary. `ok` and `json` require success and return stdout. `expect(code, text)`
//! asserts the exit code and a part of stderr, and returns stdout.

use std::fs;

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;

use super::failures::register_dead_broker;
use super::{FAILED, INCOMPLETE, one_master, two_masters};
use crate::support::consumer::Consumer;
use crate::support::shell::{Exited, Shell};
use crate::support::{TestClient, TestContainer, TestResult, broker_table, free_port};

/// Splits each line of a table into its cells, without the header.
fn rows(table: &str) -> Vec<Vec<&str>> {
    table.lines().skip(1).map(|line| line.split_whitespace().collect()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_is_created_used_and_deleted() -> TestResult<()> {
    let (_running, shell) = two_masters().await?;
    let created = shell.ok("mqadmin updatetopic -c DefaultCluster -t t -r 2 --writeQueueNums=2");
    assert_eq!(created.matches("create topic to 127.0.0.1:").count(), 2, "{created}");
    let route = shell.ok("mqadmin TOPICROUTE -topic t");
    for on_each_broker in ["\t\"writeQueueNums\":2\n", "\t0:\"127.0.0.1:"] {
        assert_eq!(route.matches(on_each_broker).count(), 2, "{route}");
    }
    assert_eq!(rows(&shell.ok("mqadmin topicRoute -t t -l"))[3], ["Total:", "2", "4", "4"]);

    let receipt = shell.ok("mqadmin sendMessage -t t -p -1 -k key -c tag -b b -i 1");
    assert_eq!(rows(&receipt)[0][..3], ["b", "1", "SEND_OK"]);
    shell.await_messages("t", 1);
    assert_eq!(shell.ok("read t --key key --tag tag"), "-1\n");
    assert_eq!(rows(&shell.ok("mqadmin topicStatus -t t"))[3][..4], ["b", "1", "0", "1"]);
    shell.run("mqadmin sendMessage -t t -p x -b b -i 2").expect(FAILED, "no writable queue 2 on b");

    assert!(shell.ok("mqadmin topicList").lines().any(|topic| topic == "t"));
    for _ in 0..2 {
        assert!(shell.ok("mqadmin deleteTopic -c DefaultCluster -t t").ends_with("from NameServer success.\n"));
    }
    shell.run("mqadmin topicRoute -t t").expect(FAILED, "topic t does not exist");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_and_brokers_are_configured_and_shown() -> TestResult<()> {
    let (_running, shell, broker) = one_master("").await?;
    shell.ok(&format!("mqadmin updateTopic -b {broker} -t t -r 1 -w 1"));
    shell.ok("mqadmin updateSubGroup -c DefaultCluster -g g -r 3");
    assert_eq!(shell.json("group show g")["max_retries"], 3);
    shell.run("mqadmin consumerProgress -g g").expect(FAILED, "no consumer is connected");
    shell.ok("send t x --count 5");
    shell.await_messages("t", 5);
    let consumer = Consumer::new(&broker, "g");
    consumer.subscribe("10.0.0.7\u{1b}@42", &["t"]).await;
    consumer.commit("t", 2).await;
    let progress = shell.ok("mqadmin consumerProgress -g g -t t -s true");
    assert_eq!(rows(&progress)[0][..7], ["t", "a", "0", "5", "2", r"10.0.0.7\u{1b}", "3"]);
    assert!(progress.contains("\nConsume Diff Total: 3\n"), "{progress}");

    let updated = shell.ok("mqadmin updateBrokerConfig -c DefaultCluster -k fileReservedTime -v 100");
    assert_eq!(updated, format!("update broker config success, {broker}\n"));
    shell
        .run(&format!("mqadmin updateBrokerConfig -b {broker} -k sendMessageThreadPoolNums -v 7"))
        .expect(0, "sendMessageThreadPoolNums");
    let config = shell.ok(&format!("mqadmin getBrokerConfig -b {broker}"));
    assert!(rows(&config).contains(&vec!["fileReservedTime", "=", "100"]), "{config}");
    assert_eq!(rows(&shell.ok("mqadmin clusterList"))[0][..4], ["DefaultCluster", "a", "0", &broker]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_failure_has_a_non_zero_exit_code() -> TestResult<()> {
    let (running, shell, broker) = one_master("").await?;
    for (line, reason) in [
        ("updateTopic -c Typo -t t", "cluster Typo does not exist"),
        ("clusterList -c Typo", "cluster Typo does not exist"),
        ("updateTopic -t t", "--clusterName"),
        ("updateTopic -c DefaultCluster -t t -x", "unexpected argument"),
        ("updateTopic -c DefaultCluster -t a/b", "rejected UPDATE_AND_CREATE_TOPIC"),
        ("updateSubGroup -c DefaultCluster -g g -s yes", "expected true or false"),
        ("sendMessage -t t -p x -i 0", "--broker"),
        ("topicStatus -t t", "topic t does not exist"),
        (&format!("updateBrokerConfig -b {broker} -k fileReservedTime -v soon"), "fileReservedTime"),
        (&format!("topicList -n 127.0.0.1:{}", free_port()), "no NameServer is reachable"),
        ("deletesubgroup -g g", "use \"mqcontainer group delete GROUP\""),
        ("getBrokerEpoch", "use the mqadmin of an Apache RocketMQ 5 distribution"),
        ("updateStaticTopic", "does not support static topics"),
        ("typo", "The sub command typo not exist."),
    ] {
        assert_eq!(shell.run(&format!("mqadmin {line}")).expect(FAILED, reason), "", "{line}");
    }
    for line in ["--help", "help updatetopic", "updateTopic -h"] {
        assert!(shell.ok(&format!("mqadmin {line}")).contains("Create a topic"), "{line}");
    }

    let peer = TestClient::new();
    register_dead_broker(&peer, &running.namesrv).await?;
    let run = |line: &str| shell.run(&format!("mqadmin {line}")).expect(INCOMPLETE, "b (127.0.0.1:");
    assert!(
        run("updateTopic -c DefaultCluster -t t").starts_with(&format!("create topic to {broker} success.\nTopic"))
    );
    assert_eq!(rows(&run("clusterList")).len(), 2);
    assert_eq!(run("deleteTopic -c DefaultCluster -t t"), "");
    for line in ["updateSubGroup -c DefaultCluster -g g", "getBrokerConfig -c DefaultCluster", "topicList -c"] {
        run(line);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn address_credentials_and_tls_come_from_java_s_environment() -> TestResult<()> {
    let home = tempfile::tempdir()?;
    let dir = home.path().display();
    for name in ["server", "other"] {
        let generated = rcgen::generate_simple_self_signed([name.to_owned()])?;
        fs::write(home.path().join(format!("{name}.crt")), generated.cert.pem())?;
        fs::write(home.path().join(format!("{name}.key")), generated.signing_key.serialize_pem())?;
    }
    let running = TestContainer::start(&format!(
        "{}authenticationEnabled = true\nauthorizationEnabled = true\n\
         initAuthenticationUser = '{{\"username\":\"root\",\"password\":\"012345678\"}}'\n\
         [tls]\nenable = true\nclient.authServer = false\nserver.mode = \"enforcing\"\n\
         server.certPath = \"{dir}/server.crt\"\nserver.keyPath = \"{dir}/server.key\"\n",
        broker_table("a", free_port())
    ))
    .await?;
    Shell::new(&running.namesrv)
        .ok("status --wait 60s --brokers 1 --tls-accept-any-server --access-key root --secret-key 012345678");
    // This shell's NAMESRV_ADDR names an unused port, so the commands work only if `-Drocketmq.namesrv.addr` overrides
    // it. Likewise, `-Dtls.enable` in JAVA_OPT_EXT must override the one in JAVA_OPT.
    let shell = Shell::new(&format!("127.0.0.1:{}", free_port()));
    let run = |options: &str| {
        let mut command = shell.command("mqadmin updateSubGroup -c DefaultCluster -g g");
        command.env("JAVA_OPT", format!("-Xmx1g -Dtls.enable=false -Drocketmq.namesrv.addr={}", running.namesrv));
        Exited::run(command.env("JAVA_OPT_EXT", options).env("ROCKETMQ_HOME", home.path()), b"")
    };
    const ANY_SERVER: &str = "-Dtls.enable=true -Dtls.test.mode.enable=true";
    run("").expect(FAILED, "no NameServer is reachable");
    run(ANY_SERVER).expect(FAILED, "NO_PERMISSION");
    let tools_file = home.path().join("conf/tools.yml");
    fs::create_dir(home.path().join("conf"))?;
    for without_credentials in ["", "# A comment\n", "accessKey:\nsecretKey:\n", "accessKey: root\nsecretKey: ''\n"] {
        fs::write(&tools_file, without_credentials)?;
        run(ANY_SERVER).expect(FAILED, "NO_PERMISSION");
    }
    // As in Java, the file may be in UTF-16, and the last occurrence of a key counts.
    let repeated_keys = "\u{feff}accessKey: sample\nsecretKey: sample\naccessKey: root\nsecretKey: 012345678\n";
    fs::write(&tools_file, repeated_keys.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>())?;
    run(ANY_SERVER).ok();
    run(&format!("{ANY_SERVER} -Dcom.rocketmq.socks.proxy.config={{}}")).expect(0, "SOCKS proxies are not supported");
    run(&format!("{ANY_SERVER} -Drocketmq.home.dir={dir}/missing")).expect(FAILED, "NO_PERMISSION");
    let trusting = |name| format!("-Dtls.enable=true -Dtls.client.trustCertPath={dir}/{name}.crt");
    run(&trusting("server")).ok();
    run(&trusting("other")).expect(FAILED, "no NameServer is reachable");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_for_unsupported_topic_and_store_types_say_what_to_do() -> TestResult<()> {
    let (_running, shell, broker) = one_master("").await?;
    shell
        .run(&format!("mqadmin updateTopic -b {broker} -t t -a +cleanup.policy=COMPACTION"))
        .expect(FAILED, "keep the topic on a Java broker");
    for (code, advice) in [
        (request::UPDATE_AND_CREATE_STATIC_TOPIC, "create each shuffle topic with 8 queues"),
        (request::EXPORT_ROCKSDB_CONFIG_TO_JSON, "skip this step"),
    ] {
        let response = TestClient::new().call_any_code(&broker, Command { code, ..Command::default() }).await?;
        assert!(response.remark.as_ref().is_some_and(|remark| remark.contains(advice)), "{response:?}");
    }
    Ok(())
}
