//! Tests of `[proxy]` and `rmq-proxy.json`.

use std::path::Path;

use super::{Config, Errors, Warnings, diagnostic_lines, fake_host, load};

fn load_json(text: &str) -> Result<(Config, Warnings), Errors> {
    let host_env =
        fake_host(&[("/mq/conf/broker.conf", "brokerName=a")], &[("NAMESRV_ADDR", "n:9876"), ("ROCKETMQ_HOME", "/mq")]);
    Config::load(Path::new("rmq-proxy.json"), text.as_bytes(), &host_env)
}

#[test]
fn rocketmqs_default_proxy_json_configures_a_standalone_proxy() {
    let (config, warnings) = load_json("{\n  \"rocketMQClusterName\": \"DefaultCluster\"\n}\n").unwrap();
    assert!(warnings.0.is_empty() && config.brokers.is_empty() && !config.container.ports.are_enabled());
    assert_eq!((config.proxy.unwrap().grpc_port, config.container.namesrv_addrs), (8081, vec!["n:9876".to_owned()]));
}

#[test]
fn local_mode_runs_the_broker_too() {
    let (config, _) = load_json(r#"{"proxyMode": "local", "nameSrvAddr": "m:1", "grpcThreadPoolNums": 4}"#).unwrap();
    assert_eq!((&*config.brokers[0].identity.name, config.container.namesrv_addrs), ("a", vec!["m:1".to_owned()]));
}

#[test]
fn keys_of_the_proxy_table_override_the_included_file() {
    let host_env = fake_host(&[("p.json", r#"{"grpcServerPort": 1, "maxMessageSize": 2}"#)], &[]);
    let (config, _) = load("[namesrv]\n[proxy]\ninclude = \"p.json\"\ngrpcServerPort = 3", &host_env).unwrap();
    assert_eq!(config.proxy.map(|proxy| (proxy.grpc_port, proxy.body_bytes)), Some((3, 2)));
}

#[test]
fn invalid_settings_are_rejected_with_their_line() {
    let toml = |text| load(text, &fake_host(&[], &[]));
    for (result, location, reason) in [
        (load_json("{\n\"authorizationEnabled\": true}"), "rmq-proxy.json:2", "without authenticationEnabled"),
        (load_json("{\"authorization_enabled\": \"true\"}"), "rmq-proxy.json:1", "without authenticationEnabled"),
        (load_json("{\n\n\"grpcServerPort\" 1}"), "rmq-proxy.json:3", "expected `:`"),
        (toml("[proxy]"), "container.toml:1", "no NameServer"),
        (toml("[namesrv]\n[proxy]\ngrpcServerPort = 9876"), "container.toml:3", "listenPort of [namesrv]"),
    ] {
        let output = diagnostic_lines(result).concat();
        assert!(output.starts_with(location) && output.contains(reason), "{output}");
    }
}

#[test]
fn a_standalone_proxy_summary_lists_its_name_servers() {
    let (config, _) = load("[proxy]\nnamesrvAddr = \"n:1\"", &fake_host(&[], &[])).unwrap();
    let summary = crate::summary(&config);
    assert!(summary.ends_with("routes      from n:1\n"), "{summary}");
}
