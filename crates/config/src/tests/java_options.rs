//! Tests of the JVM options for access control, TLS and paths, and of irregular files that Java loads.

use std::path::Path;

use mqcontainer_env::{ClientAuth, SystemDisk, TlsMode};

use super::{diagnostic_lines, fake_host, load};
use crate::{Config, Errors, Warnings};

const ENFORCING: &str = "-Dtls.server.mode=enforcing";

/// Loads a broker's file that has `keys`, with `options` in JAVA_OPT.
fn load_broker(keys: &str, options: &str) -> Result<(Config, Warnings), Errors> {
    let host_env = fake_host(&[], &[("ROCKETMQ_HOME", "/mq"), ("JAVA_OPT", options)]);
    Config::load(Path::new("broker.conf"), format!("brokerName=a\n{keys}").as_bytes(), &host_env)
}

fn load_proxy(text: &str) -> Result<(Config, Warnings), Errors> {
    let tools_file = "accessKey: sample\nsecretKey: sample\naccessKey: tools\nsecretKey: 12345678\n";
    let files = [("/mq/conf/broker.conf", "brokerName=a"), ("/mq/conf/tools.yml", tools_file)];
    let host_env = fake_host(&files, &[("NAMESRV_ADDR", "n:9876"), ("ROCKETMQ_HOME", "/mq")]);
    Config::load(Path::new("rmq-proxy.json"), text.as_bytes(), &host_env)
}

#[test]
fn the_acl_file_option_names_a_file_below_rocketmq_home() {
    let acl_file = |keys, file: &str| {
        let (mut config, _) = load_broker(keys, &format!("-Drocketmq.acl.plain.file={file}")).unwrap();
        config.brokers.remove(0).access.acl_file
    };
    for file in ["conf/site.yml", "/conf/site.yml", "//bin/../conf/site.yml"] {
        assert_eq!(acl_file("", file), Path::new("/mq/conf/site.yml"), "{file}");
    }
    assert_eq!(acl_file("acl.file=/own.yml", "conf/site.yml"), Path::new("/own.yml"));
}

#[test]
fn outgoing_tls_follows_use_tls_then_the_enable_option_then_the_mode_option() {
    for (keys, options, expected) in [
        ("", ENFORCING, true),
        ("", "-Dtls.server.mode=permissive", false),
        ("", &format!("{ENFORCING} -Dtls.enable=false"), false),
        ("useTLS=false", ENFORCING, false),
        ("useTLS=false", "-Dtls.enable=true", false),
        ("useTLS=true", "-Dtls.enable=false", true),
        // Java does not read these keys from the file, and there each means only itself, as in `[tls]`.
        ("tls.server.mode=enforcing", "", false),
        ("useTLS=false\ntls.enable=true", "", true),
    ] {
        let (config, _) = load_broker(keys, &format!("{options} -Dtls.client.authServer=false")).unwrap();
        assert_eq!(config.tls.is_enabled, expected, "{keys} {options}");
    }
    assert!(
        diagnostic_lines(load_broker("useTLS=false", "-Dtls.enable=true")).concat().contains("overridden by useTLS")
    );
}

#[test]
fn tls_options_may_be_blank_or_in_capitals() {
    let options = "-Dtls.server.need.client.auth=Require -Dtls.server.certPath=a.crt -Dtls.server.certPath=";
    let server = load_broker("", options).unwrap().0.tls.server;
    assert_eq!((server.client_auth, server.identity), (ClientAuth::Require, None));
}

#[test]
fn the_variables_that_the_jvm_reads_apply_in_its_order() {
    let variables = ["JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS", "JAVA_OPT", "JAVA_OPT_EXT", "_JAVA_OPTIONS"];
    let text = b"brokerName=a\ntls.client.authServer=false";
    let load = |vars: &[(&str, &str)]| Config::load(Path::new("a.conf"), text, &fake_host(&[], vars)).unwrap().0;
    for pair in variables.windows(2) {
        let config = load(&[(pair[0], "-Dtls.server.mode=disabled"), (pair[1], ENFORCING)]);
        assert_eq!(config.tls.mode, TlsMode::Enforcing, "{pair:?}");
    }
    let config = load(&[("JAVA_TOOL_OPTIONS", "-Xss1m -Drocketmq.acl.plain.file='my \"site\".yml' -Da=b")]);
    assert_eq!(config.brokers[0].access.acl_file, Path::new("my \"site\".yml"));
}

#[test]
fn a_commit_log_in_several_directories_is_refused_with_any_separator() {
    let result = load_broker("storePathCommitLog=/a;/b", "-Drocketmq.broker.multiPathSplitter=;");
    assert!(result.unwrap_err().to_string().contains("several directories"));
}

#[test]
fn a_wildcard_broker_address_is_accepted_only_from_a_java_file() {
    let result = load_broker("brokerIP1=0.0.0.0", "");
    let broker = result.as_ref().unwrap().0.brokers[0].clone();
    assert_eq!(broker.client_endpoint(), "0.0.0.0:10911");
    assert!(matches!(&diagnostic_lines(result)[..], [line] if line.contains("on this machine")));
    assert!(broker.plan_update("brokerPermission=4").is_ok());

    let broker = load_broker("", "").unwrap().0.brokers.remove(0);
    for request in ["brokerIP1=0.0.0.0", "brokerIP2=::"] {
        assert!(broker.plan_update(request).is_err_and(|it| it.to_string().contains("cannot connect")), "{request}");
    }
}

#[test]
fn the_proxy_file_may_use_the_syntax_of_fastjson() {
    for text in [
        "/* a\n*/ { // it's \"b\"\n\"grpcServerPort\": /**/ 7, \"tlsCertPath\": \"//c/*\\\"\" } // d",
        "{'grpcServerPort': '7', 'tlsCertPath': '//c/*\"',}",
        r#"{"grpcServerPort": 7.0, "tlsCertPath": "//c/*\"", "tlsKeyPassword": 123456, "proxyMode": "Cluster"}"#,
    ] {
        let values = load_proxy(text).unwrap().0.proxy.unwrap().effective();
        assert_eq!([&values["grpcServerPort"], &values["tlsCertPath"]], ["7", "//c/*\""], "{text}");
    }
    for (text, expected) in [("/*\n*/{\n\"grpcServerPort\": -1}", "rmq-proxy.json:3"), ("{}\n/*", "rmq-proxy.json:2")] {
        let error = load_proxy(text).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn the_proxy_file_switches_authentication_on_as_in_java() {
    for members in
        [r#""authenticationEnabled": true, "authentication_enabled": false"#, r#""authenticationEnabled": 1"#]
    {
        let proxy = load_proxy(&format!(r#"{{{members}, "authorizationEnabled": true}}"#)).unwrap().0.proxy.unwrap();
        assert_eq!(proxy.effective()["authenticationEnabled"], "true", "{members}");
    }
}

#[test]
fn the_proxy_takes_the_last_credentials_of_the_tools_file() {
    let proxy = load_proxy(r#"{"enableAclRpcHookForClusterMode": true}"#).unwrap().0.proxy.unwrap();
    let credentials = crate::access::INNER_CREDENTIALS.read(&proxy.values);
    assert_eq!(credentials.map(|it| it.access_key).as_deref(), Some("tools"));
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the test needs real symbolic links")]
fn acl_files_are_found_through_links_and_may_be_in_utf_16() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    for name in ["acl", "team"] {
        std::fs::create_dir_all(path(name)).unwrap();
    }
    std::os::unix::fs::symlink(path("team"), path("acl/link")).unwrap();
    std::fs::write(path("acl/notes.txt"), "").unwrap();
    std::fs::write(path("team/a.yml"), b"\xff\xfea\0:\0").unwrap();
    std::fs::write(path("main.yml"), b"\xef\xbb\xbfb: \xc3\xa9 # \xd6").unwrap();
    let text =
        format!("[[broker]]\nbrokerName = 'a'\nacl.directory = {:?}\nacl.file = {:?}", path("acl"), path("main.yml"));
    let (config, _) = load(&text, &fake_host(&[], &[])).unwrap();
    let files = config.brokers[0].access.read_acl_files(&SystemDisk).unwrap();
    assert_eq!(files.iter().map(|(_, content)| content).collect::<Vec<_>>(), ["a:", "b: \u{e9} # \u{fffd}"]);
}
