//! The commands while a broker that the file lists is not registered.

use serde_json::Value;

use crate::support::cluster::{Cluster, Mode};
use crate::support::consumer::Consumer;
use crate::support::free_port;
use crate::support::shell::Shell;

const INCOMPLETE: i32 = 4;

#[tokio::test(flavor = "multi_thread")]
async fn sums_and_searches_are_incomplete_while_the_file_lists_a_removed_broker() {
    let cluster = Cluster::builder(Mode::MasterSlave).hosts(1).brokers(&["a", "b"]).start();
    let (shell, host) = (cluster.shell(), cluster.host("a"));
    for line in ["topic create orders --queues 1", "group create billing", "send orders m --key k --count 4"] {
        shell.ok(line);
    }
    shell.await_messages("orders", 4);
    let consumer = Consumer::new(&host.broker("a"), "billing");
    consumer.commit("orders", 0).await;
    consumer.send_to_dead_letter_queue(&consumer.pull("orders").await[0]).await;
    shell.await_messages("%DLQ%billing", 1);
    let sums =
        ["group show billing", "group list", "topic show orders", "topic list", "dlq list", "top groups", "top topics"];
    let assert_complete = || {
        for line in sums {
            assert!(!(shell.ok(line) + &shell.ok(&format!("{line} --json"))).contains("incomplete"), "{line}");
        }
    };
    assert_complete();

    let remove = format!("broker remove b --yes --container {}", host.container());
    shell.ok(&remove);
    for line in sums {
        let text = shell.run(line).expect(INCOMPLETE, "the result is incomplete: b is missing");
        assert!(text.contains(" (incomplete)"), "{line}: {text}");
        let json = shell.run(&format!("{line} --json")).expect(INCOMPLETE, "b is missing");
        let value: Value = serde_json::from_str(&json).unwrap();
        assert_eq!(value.get(0).unwrap_or(&value)["is_incomplete"], true, "{line}: {value}");
    }
    let searches = ["read orders", "read orders --key k", "read orders --broker b", "trace orders --key k"];
    for line in searches.into_iter().chain(["dlq show billing", "top clients", "broker list"]) {
        shell.run(line).expect(INCOMPLETE, "b is missing");
    }
    shell.run("definitions export").expect(2, "nothing was exported: b is missing");
    shell.ok("read orders --broker a");

    host.run("reload --yes --timeout 60s").ok();
    shell.await_messages("orders", 4);
    assert_complete();

    shell.ok(&remove);
    let address = host.broker("a");
    host.file.edit(&format!("[[broker]]\nbrokerName = 'a'\nlistenPort = {}", address.rsplit_once(':').unwrap().1));
    host.run("reload --yes --timeout 60s").ok();
    shell.json_when("topic list", |_| true);
    assert_complete();
}

#[test]
fn a_listed_broker_that_is_down_leaves_the_topics_complete_that_it_does_not_have() {
    let mut cluster = Cluster::builder(Mode::MasterSlave).hosts(1).build();
    cluster.add_host("b", 1);
    let table = |name| format!("[[broker]]\nbrokerName = '{name}'\nhosts = ['{name}']\nlistenPort = {}\n", free_port());
    cluster.edit(&["a", "b"].map(table).concat());
    cluster.start();
    let shell = Shell::new(&cluster.host("a").namesrv());
    for line in ["status --wait 60s --brokers 2", "topic create both", "topic create on-a --broker a"] {
        shell.ok(line);
    }
    cluster.host_mut("b").stop();
    shell.run("topic show both").expect(INCOMPLETE, "b is missing");
    shell.ok("topic show on-a");

    // Without its memory, the NameServer cannot tell which topics the broker has.
    shell.ok("broker forget b --yes");
    shell.run("topic show on-a").expect(INCOMPLETE, "b is missing");
}
