//! Tests of `${env:NAME}`, and of the warnings about shell syntax that is not expanded.

use std::path::Path;

use mqcontainer_auth::Credentials;

use super::{diagnostic_lines, fake_host, load};
use crate::{Config, HostEnv};

const BROKER: &str = "[namesrv]\n[[broker]]\nbrokerName = 'a'\n";

fn host() -> HostEnv {
    let files = [("/mq/b.conf", "listenPort=${env:PORT}\nunknownKey=${env:UNSET}"), ("/mq/secret", "pa$word")];
    fake_host(&files, &[("POD_IP", "10.1.2.3"), ("POD", "b"), ("PORT", "7000"), ("DIR", "/mq"), ("EMPTY", "")])
}

#[test]
fn variables_are_expanded_in_every_file_format() {
    let text = "[container]\nnamesrvAddr = ['${env:POD_IP}:9876']\n\
                [security]\naccess_key = '${env:POD}'\nsecret_key = 'file:${env:DIR}/secret'\n\
                [[broker]]\ninclude = '${env:DIR}/${env:POD}.conf'\nbrokerName = '${env:POD}'\n\
                storePathRootDir = '${env:DIR}/${brokerName}'";
    let (config, warnings) = load(text, &host()).unwrap();
    assert_eq!(config.container.values.list("namesrvAddr"), ["10.1.2.3:9876"]);
    assert_eq!(config.security.credentials, Some(Credentials::new("b", "pa$word")));
    assert_eq!(config.brokers[0].store.root, Path::new("/mq/b"));
    assert_eq!(config.brokers[0].ports.main, 7000);
    assert!(warnings.0.iter().all(|warning| warning.key == "unknownKey"), "{warnings:?}");

    let load_file = |name: &str, text: &str| Config::load(Path::new(name), text.as_bytes(), &host()).unwrap().0;
    assert_eq!(load_file("b.conf", "brokerName=b\nlistenPort=${env:PORT}").brokers[0].ports.main, 7000);
    let json = r#"{"namesrvAddr": "n:1", "grpcServerPort": "${env:PORT}"}"#;
    assert_eq!(load_file("proxy.json", json).proxy.unwrap().grpc_port, 7000);
}

#[test]
fn other_shell_syntax_is_refused_or_gets_a_warning() {
    for (setting, expected) in [
        ("storePathRootDir = '${env:EMPTY}/s'", "variable EMPTY is unset or empty"),
        ("configBlackList = ['${env:UNSET}']", "variable UNSET is unset or empty"),
        ("storePathRootDir = '${DIR}'", "only ${env:NAME}"),
        ("storePathRootDir = '${env:DIR'", "only ${env:NAME}"),
        ("storePathRootDir = '$DIR/s'", "warning: container.toml:4: storePathRootDir: contains shell syntax"),
        ("storePathRootDir = '/s/$(hostname)'", "contains shell syntax"),
        ("storePathRootDir = '/s/`hostname`'", "contains shell syntax"),
        ("configBlackList = ['${DIR}']", "contains shell syntax"),
        ("storePathRootDir = '~/s'", "~ is not expanded"),
        ("storePathRootDir = '/disk*/s'", "wildcards"),
        ("storePathRootDir = 'env:DIR'", "only secrets take"),
    ] {
        let lines = diagnostic_lines(load(&format!("{BROKER}{setting}"), &host()));
        assert!(matches!(&lines[..], [line] if line.contains(expected)), "{setting}: {lines:?}");
    }
    assert_eq!(diagnostic_lines(load(&format!("{BROKER}[container]\nlog.file = '~/log'"), &host())), [""; 0]);
}

#[test]
fn a_placeholder_in_a_secret_stays_and_gets_a_warning_that_does_not_show_it() {
    for secret in ["${POD}", "${env:POD}", "a$POD", "~/POD"] {
        let toml = format!("{BROKER}[security]\naccess_key = 'a'\nsecret_key = '{secret}'");
        let conf = format!("brokerName=a\nsecurity.access_key=a\nsecurity.secret_key={secret}");
        for (name, text) in [("a.toml", toml), ("a.conf", conf)] {
            let (config, warnings) = Config::load(Path::new(name), text.as_bytes(), &host()).unwrap();
            assert_eq!(config.security.credentials, Some(Credentials::new("a", secret)));
            let warning = warnings.0.iter().find(|warning| warning.key == "secret_key").unwrap().to_string();
            assert!(warning.contains("env:NAME") && !warning.contains("POD"), "{warning}");
        }
    }
}

#[test]
fn a_request_can_neither_expand_nor_save_a_variable() {
    let (config, _) = Config::load(Path::new("b.conf"), b"brokerName=b", &host()).unwrap();
    for request in ["brokerIP1=${env:POD_IP}", "regionId=${env:POD_IP}", r"regionId=\u0024{env:POD_IP}"] {
        let error = config.brokers[0].plan_update(request).unwrap_err().to_string();
        assert!(error.contains("${env:POD_IP}") && !error.contains("10.1.2.3"), "{error}");
    }
}

#[test]
fn a_request_cannot_expand_the_variables_in_a_log_by_adding_it_as_a_broker() {
    const TEXT: &str = "brokerName=b\nlistenPort=${env:PORT}";
    let host_env = fake_host(&[("/mq/b.conf", TEXT), ("/mq/b.log", TEXT)], &[("PORT", "7000")]);
    let (config, _) = load(BROKER, &host_env).unwrap();
    assert_eq!(config.broker_from_conf(Path::new("/mq/b.conf"), &host_env).unwrap().0.ports.main, 7000);
    let error = config.broker_from_conf(Path::new("/mq/b.log"), &host_env).unwrap_err().to_string();
    assert!(error.contains("outside a configuration file") && !error.contains("7000"), "{error}");
}
