//! `[proxy]` and `rmq-proxy.json`.

use std::path::Path;

use super::{Config, Errors, Warnings, lines, load, machine};

fn json(text: &str) -> Result<(Config, Warnings), Errors> {
    let outside =
        machine(&[("/mq/conf/broker.conf", "brokerName=a")], &[("NAMESRV_ADDR", "n:9876"), ("ROCKETMQ_HOME", "/mq")]);
    Config::load(Path::new("rmq-proxy.json"), text.as_bytes(), &outside)
}

#[test]
fn the_stock_file_is_a_proxy_alone() {
    let (config, warnings) = json("{\n  \"rocketMQClusterName\": \"DefaultCluster\"\n}\n").unwrap();
    assert!(warnings.0.is_empty() && config.brokers.is_empty() && !config.container.ports.are_open());
    assert_eq!((config.proxy.unwrap().grpc_port, config.container.namesrv_addrs), (8081, vec!["n:9876".to_owned()]));
}

#[test]
fn local_mode_runs_the_broker_too() {
    let (config, _) = json(r#"{"proxyMode": "local", "nameSrvAddr": "m:1", "grpcThreadPoolNums": 4}"#).unwrap();
    assert_eq!((&*config.brokers[0].identity.name, config.container.namesrv_addrs), ("a", vec!["m:1".to_owned()]));
}

#[test]
fn the_table_wins_over_the_file_that_it_includes() {
    let outside = machine(&[("p.json", r#"{"grpcServerPort": 1, "maxMessageSize": 2}"#)], &[]);
    let (config, _) = load("[namesrv]\n[proxy]\ninclude = \"p.json\"\ngrpcServerPort = 3", &outside).unwrap();
    assert_eq!(config.proxy.map(|proxy| (proxy.grpc_port, proxy.body_bytes)), Some((3, 2)));
}

#[test]
fn what_cannot_run_stops_the_start_with_its_line() {
    let toml = |text| load(text, &machine(&[], &[]));
    for (result, place, reason) in [
        (json("{\n\"authenticationEnabled\": true}"), "rmq-proxy.json:2", "open to everybody"),
        (json("{\"authorization_enabled\": \"true\"}"), "rmq-proxy.json:1", "open to everybody"),
        (json("{\n\n\"grpcServerPort\" 1}"), "rmq-proxy.json:3", "expected `:`"),
        (toml("[proxy]"), "container.toml:1", "no NameServer"),
        (toml("[namesrv]\n[proxy]\ngrpcServerPort = 9876"), "container.toml:3", "listenPort of [namesrv]"),
    ] {
        let said = lines(result).concat();
        assert!(said.starts_with(place) && said.contains(reason), "{said}");
    }
}

#[test]
fn a_proxy_alone_is_shown_with_whom_it_asks() {
    let (config, _) = load("[proxy]\nnamesrvAddr = \"n:1\"", &machine(&[], &[])).unwrap();
    let shown = crate::config::summary(&config);
    assert!(shown.ends_with("routes      from n:1\n"), "{shown}");
}
