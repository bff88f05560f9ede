//! Adds and removes a team of `examples/teams.toml`, each time with one edit and one command.

use std::fs;

use toml::{Table, Value};

use crate::support::cluster::Cluster;
use crate::support::shell::Exited;

/// Returns the example's brokers, users and policies, except those of the team `absent`.
fn tables_without(example: &Table, absent: &str) -> String {
    let is_kept = |entry: &&Value| {
        ["brokerName", "name", "user"].iter().all(|key| entry.get(*key).and_then(Value::as_str) != Some(absent))
    };
    let kept = |kind: &str| Vec::from_iter(example[kind].as_array().unwrap().iter().filter(is_kept).cloned());
    Table::from_iter(["broker", "user", "policy"].map(|kind| (kind.to_owned(), Value::Array(kept(kind))))).to_string()
}

/// Returns the only password in the output of a reload, which must be that of `user`.
fn only_password(output: &str, user: &str) -> String {
    let lines = Vec::from_iter(output.lines().filter_map(|line| line.strip_prefix("Password of ")));
    assert_eq!(lines.len(), 1, "{output}");
    lines[0].strip_prefix(&format!("{user}: ")).unwrap().to_owned()
}

fn run_as(cluster: &Cluster, user: &str, password: &str, line: &str) -> Exited {
    cluster.shell().run(&format!("{line} --access-key {user} --secret-key {password}"))
}

/// Starts the example without the team search. Also returns the example's tables without and with that team, and the
/// password of shop.
fn start_with_shop() -> (Cluster, String, String, String) {
    let mut cluster = Cluster::from_example("teams");
    cluster.secure();
    let example: Table = fs::read_to_string(cluster.dir().join("operator.toml")).unwrap().parse().unwrap();
    let (without_search, with_both) = (tables_without(&example, "search"), tables_without(&example, ""));
    cluster.edit(&without_search);
    cluster.start();
    cluster.await_health(6);
    let shop = only_password(&cluster.shell().ok("reload --all"), "shop");
    (cluster, without_search, with_both, shop)
}

#[test]
fn a_team_with_a_nested_prefix_is_kept_apart_and_loses_its_access_when_it_leaves() {
    let (cluster, without_search, with_both, shop) = start_with_shop();
    let shell = cluster.shell();
    let nested = with_both.replace("search-", "shop-eu-");
    cluster.edit(&nested);
    let refusal = shell.run("reload --all --yes");
    assert!(refusal.stderr.contains("also covers Group:shop-eu-* of the team search"), "{}", refusal.stderr);
    cluster.edit(&(nested + &refusal.stderr[refusal.stderr.find("\n[[policy]]").unwrap()..]));
    let search = only_password(&shell.ok("reload --all"), "search");
    for (user, password, prefix) in [("search", &search, "shop-eu-"), ("shop", &shop, "shop-")] {
        run_as(&cluster, user, password, &format!("topic create {prefix}pay")).ok();
        run_as(&cluster, user, password, &format!("group create {prefix}billing --max-retries 1")).ok();
        run_as(&cluster, user, password, &format!("send {prefix}pay secret")).ok();
    }
    for line in ["read shop-eu-pay", "topic delete shop-eu-pay --yes", "group show shop-eu-billing"] {
        run_as(&cluster, "shop", &shop, line).expect(2, "NO_PERMISSION");
    }
    for line in ["topic list", "group list"] {
        let list = run_as(&cluster, "shop", &shop, line).ok();
        assert!(list.contains("shop-") && !list.contains("shop-eu-"), "{list}");
    }

    shell.ok("user create analyst");
    shell.ok("acl create analyst Topic:shop-eu-pay Sub");
    shell.ok("acl create analyst Topic:shop-pay Sub");
    cluster.edit(&without_search);
    let output = shell.ok("reload --all --yes");
    assert!(output.contains("delete user search") && output.contains("keep user analyst"), "{output}");
    let users = shell.ok("user list");
    assert!(users.contains("analyst") && !users.contains("search"), "{users}");
}

#[test]
fn a_team_comes_and_goes_with_one_edit_and_one_command() {
    let (cluster, without_search, with_both, shop) = start_with_shop();
    let (shell, file) = (cluster.shell(), cluster.dir().join("operator.toml"));
    shell.ok("user create app");

    cluster.edit(&format!("{with_both}\n[[topic]]\nname = 'search-pages'"));
    let preview = shell.ok("reload --all --dry-run");
    assert!(preview.contains("create user search") && !preview.contains("Password"), "{preview}");
    let search = only_password(&shell.ok("reload --all"), "search");
    assert!(!fs::read_to_string(&file).unwrap().contains(&search));
    assert_eq!(shell.ok("reload --all").lines().last(), Some("Applied 0 changes."));
    let status = shell.run("status").stdout;
    assert!(status.contains("search") && !status.contains("user app"), "{status}");
    let brokers = shell.json("topic show search-pages")["brokers"].clone();
    assert!(brokers[0]["broker"] == "search" && brokers[1].is_null(), "{brokers}");
    run_as(&cluster, "search", &search, "send search-pages hello").ok();
    run_as(&cluster, "shop", &shop, "send search-pages intrusion").expect(2, "NO_PERMISSION");
    shell.run("topic create search-more --broker shop").expect(2, "belongs on search");
    run_as(&cluster, "search", &search, "group create search-indexer --max-retries 1").ok();
    let bench = "bench send --topic shop-bench --rate 20 --duration 1s --warmup 0s";
    Exited::run(cluster.command().args(bench.split(' ')), b"").ok();

    cluster.edit(&without_search);
    cluster.remove("topic");
    let preview = shell.run("reload --all");
    for line in ["topic search-pages: 1 stored", "its store stays", "delete user search"] {
        assert!(preview.stdout.contains(line), "{}", preview.stdout);
    }
    preview.expect(2, "add --yes");
    shell.ok("reload --all --yes");
    let users = shell.ok("user list");
    assert!(users.contains("shop") && !users.contains("search"), "{users}");
    let report = shell.run("doctor").stdout;
    assert!(report.contains("group delete search-indexer"), "{report}");

    cluster.edit(&with_both);
    assert_ne!(only_password(&shell.ok("reload --all"), "search"), search);
    assert_eq!(shell.ok("read search-pages --follow --count 1"), "hello\n");

    cluster.edit_broker("shop", "topics.prefixes = ['shop-', 'cart-']");
    shell.ok("reload --all");
    shell.run("topic create cart-items --broker common").expect(2, "belongs on shop");
}
