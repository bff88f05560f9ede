//! Tests of the keys of access control, secrets and quotas.

use std::path::Path;

use mqcontainer_auth::Credentials;
use mqcontainer_auth::quota::Rate;

use super::{diagnostic_lines, fake_host, load};
use crate::keys::{Kind, Section};
use crate::{Config, Errors, HostEnv, Warnings, summary};

const BROKER: &str = "[[broker]]\nbrokerName = \"a\"\n";
const CREDENTIALS: &str = "[security]\naccess_key = \"node\"\nsecret_key = \"s3cr3t\"\n";

fn test_host() -> HostEnv {
    let files = [
        ("secret", "s3cr3t-file\n"),
        ("empty", "\n"),
        ("a.json", r#"{"username":"root","password":"s3cr3t-a"}"#),
        ("/mq/conf/tools.yml", "# for mqadmin\naccessKey: tools\nsecretKey: 012345678\n"),
        ("stray.conf", "brokerName=b\nsecurity.require_credentials=true\n"),
    ];
    fake_host(&files, &[("SECRET", "s3cr3t-env"), ("ROCKETMQ_HOME", "/mq"), ("NAMESRV_ADDR", "n:9876")])
}

fn load_file(name: &str, text: &str) -> Result<(Config, Warnings), Errors> {
    Config::load(Path::new(name), text.as_bytes(), &test_host())
}

/// Asserts that loading gives exactly one error or warning, which contains `expected` and no secret.
#[track_caller]
fn assert_diagnostic(text: &str, expected: &str) {
    let lines = diagnostic_lines(load(text, &test_host()));
    assert!(matches!(lines.as_slice(), [line] if line.contains(expected) && !line.contains("s3cr3t")), "{lines:?}");
}

#[test]
fn two_passwords_for_one_user_are_reported() {
    let file = |user: &str, password: &str| {
        format!(
            "{BROKER}authenticationEnabled = true\nauthorizationEnabled = true\n\
             initAuthenticationUser = '{{\"username\":\"root\",\"password\":\"s3cr3t-of-sixteen\"}}'\n\
             innerClientAuthenticationCredentials = '{{\"accessKey\":\"{user}\",\"secretKey\":\"{password}\"}}'\n"
        )
    };
    let is_reported = |text: String| {
        let lines = diagnostic_lines(load(&text, &test_host()));
        lines.iter().any(|line| line.contains("with another password") && !line.contains("s3cr3t"))
    };
    assert!(is_reported(file("root", "s3cr3t-of-another")));
    assert!(!is_reported(file("root", "s3cr3t-of-sixteen")));
    assert!(!is_reported(file("inner", "s3cr3t-of-another")));
}

#[test]
fn a_mistyped_reference_to_a_secret_is_reported() {
    for secret in ["File:secret", "/mq/conf/tools.yml"] {
        // Only the lower-case prefix `file:` refers to a file, so each of these values would be taken as the secret
        // itself.
        assert_diagnostic(&format!("{BROKER}{}", CREDENTIALS.replace("s3cr3t", secret)), "looks like a reference");
    }
}

#[test]
fn a_java_broker_file_with_acl_loads_without_warnings() {
    let text = r#"brokerName=a
authenticationEnabled=true
authorizationEnabled=true
authenticationProvider=org.apache.rocketmq.auth.authentication.provider.DefaultAuthenticationProvider
authenticationMetadataProvider=org.apache.rocketmq.auth.authentication.provider.LocalAuthenticationMetadataProvider
authorizationStrategy=org.apache.rocketmq.auth.authorization.strategy.StatefulAuthorizationStrategy
authenticationWhitelist=34, apache.rocketmq.v2.HeartbeatRequest
initAuthenticationUser={"username":"root","password":12345678}
innerClientAuthenticationCredentials={"accessKey":"inner","secretKey":"a{b}"}
security.access_key=node
security.secret_key=env:SECRET
security.ha.require_credentials=true
security.ha.unsigned_addresses=10.0.0.0/8;::1
"#;
    let (config, warnings) = load_file("broker.conf", text).unwrap();
    assert_eq!(warnings, Warnings::default());
    let (access, security) = (&config.brokers[0].access, &config.security);
    assert!(access.authenticates && access.authorizes && !access.uses_acl_v1);
    // 34 is the request code HEART_BEAT, which the file lists, and 3 is a code that it does not list.
    let whitelist = &access.authentication_whitelist;
    assert!(
        whitelist.has_code(34) && !whitelist.has_code(3) && whitelist.has_name("apache.rocketmq.v2.HeartbeatRequest")
    );
    assert_eq!(access.initial_user, Some(Credentials::new("root", "12345678")));
    assert_eq!(access.acl_file, Path::new("/mq/conf/plain_acl.yml"));
    assert_eq!(security.credentials_for_brokers(access), Some(Credentials::new("inner", "a{b}")));
    assert_eq!(security.credentials_for_namesrv_and_controller(access), Some(Credentials::new("node", "s3cr3t-env")));
    assert!(security.ha.requires_credentials && !security.raft.requires_credentials);
    assert!(security.ha.unsigned_addresses.contains([10, 1, 2, 3].into()));
}

#[test]
fn a_java_proxy_file_takes_acl_and_security_keys() {
    let text = r#"{"enableAcl": true, "enableAclRpcHookForClusterMode": true, "security.trusted_proxies": "10.0.0.1"}"#;
    let (config, _) = load_file("rmq-proxy.json", text).unwrap();
    let access = config.proxy.unwrap().access;
    assert!(access.uses_acl_v1 && !config.security.trusted_proxies.is_empty());
    assert_eq!(access.inner_credentials, Some(Credentials::new("tools", "012345678")));
    let text = r#"{"innerClientAuthenticationCredentials": {"accessKey": "a", "secretKey": "b"}}"#;
    let (config, _) = load_file("rmq-proxy.json", text).unwrap();
    assert_eq!(config.proxy.unwrap().access.inner_credentials, Some(Credentials::new("a", "b")));
}

#[test]
fn settings_that_would_protect_less_than_they_seem_to_are_errors() {
    let with_broker_keys = |lines: &str| format!("{BROKER}{lines}");
    assert_diagnostic(
        &with_broker_keys("authorizationEnabled = true"),
        ":3: authorizationEnabled without authenticationEnabled",
    );
    assert_diagnostic(&with_broker_keys("aclEnable = true\nauthenticationEnabled = true"), "cannot be combined");
    assert_diagnostic(
        &with_broker_keys(
            "authenticationEnabled = true\nauthorizationEnabled = true\nauthenticationProvider = \"com.x.Ldap\"",
        ),
        "plug-ins cannot be loaded",
    );
    assert_diagnostic(
        &with_broker_keys(
            "authenticationEnabled = true\nauthorizationEnabled = true\ninitAuthenticationUser = \"{s3cr3t\"",
        ),
        "must be JSON",
    );
    assert_diagnostic(
        "[[broker]]\ninclude = \"stray.conf\"",
        "stray.conf:2: security.require_credentials is not read here",
    );
    let with_security_keys = |lines: &str| format!("{BROKER}[security]\n{lines}");
    assert_diagnostic(&with_security_keys("require_credentials = true"), ":4: require_credentials without access_key");
    assert_diagnostic(&with_security_keys("secret_key = \"s3cr3t\""), "secret_key without access_key");
    assert_diagnostic(&with_security_keys("access_key = \"a:b\"\nsecret_key = \"s3cr3t\""), "without spaces, colons");
    assert_diagnostic(
        &with_security_keys("ha.unsigned_addresses = [\"slave.example\"]"),
        "expected list of IP addresses",
    );
    assert_diagnostic(
        &format!("{BROKER}{CREDENTIALS}http.user = \"node\"\nhttp.password = \"x\""),
        "same as access_key",
    );
    assert_diagnostic(
        &format!("{BROKER}{CREDENTIALS}namesrv.close_routes = true"),
        "without namesrv.require_credentials",
    );
    let misspelled = diagnostic_lines(load_file("broker.conf", "brokerName=a\nsecurity.require_credential=true"));
    assert!(misspelled[0].starts_with("broker.conf:2: unknown key require_credential"), "{misspelled:?}");
}

#[test]
fn authentication_needs_a_decision_on_policies() {
    const EXPECTED: &str = "authenticationEnabled also needs authorizationEnabled";
    for table in [BROKER, "[namesrv]\n[proxy]\n"] {
        let text = format!("{table}authenticationEnabled = true\n");
        assert!(load_file("container.toml", &text).unwrap_err().to_string().contains(EXPECTED), "{table}");
        for authorizes in [false, true] {
            let (config, _) =
                load_file("container.toml", &format!("{text}authorizationEnabled = {authorizes}")).unwrap();
            let access = config.proxy.as_ref().map_or_else(|| &config.brokers[0].access, |proxy| &proxy.access);
            assert_eq!((access.authenticates, access.authorizes), (true, authorizes), "{table}");
        }
    }
    for (name, text) in [
        ("broker.conf", "brokerName=a\nauthenticationEnabled=true"),
        ("rmq-proxy.json", r#"{"authenticationEnabled": true}"#),
        ("container.toml", &format!("[defaults]\nauthenticationEnabled = true\n{BROKER}")),
    ] {
        assert!(load_file(name, text).unwrap_err().to_string().contains(EXPECTED), "{name}");
    }
}

#[test]
fn unusable_values_are_only_warnings_while_access_control_is_off() {
    assert_diagnostic(&format!("{BROKER}authenticationProvider = \"com.x.Ldap\""), "warning: ");
    assert_diagnostic(&format!("{BROKER}initAuthenticationUser = \"s3cr3t\""), "warning: ");
    assert_diagnostic(
        &format!("{BROKER}quota.user.send_bytes_per_second = 1"),
        "warning: container.toml:1: quota.user: has no",
    );
    assert_diagnostic(
        &format!("{BROKER}aclEnable = true\nauthenticationEnabled = true\nauthorizationEnabled = true"),
        "warning: ",
    );
}

#[test]
fn secrets_come_from_files_and_the_environment_and_are_never_shown() {
    let text = format!(
        "[security]\naccess_key = \"node\"\nsecret_key = \"file:secret\"\nalternate_access_key = \"old\"\n\
         alternate_secret_key = \"env:SECRET\"\n[proxy]\n[defaults]\n\
         innerClientAuthenticationCredentials = '{{\"accessKey\":\"inner\",\"secretKey\":\"s3cr3t\"}}'\n\
         initAuthenticationUser = \"file:${{brokerName}}.json\"\n{BROKER}"
    );
    let (config, _) = load(&text, &test_host()).unwrap();
    let accepted: Vec<_> = config.security.accepted_credentials().cloned().collect();
    assert_eq!(accepted, [Credentials::new("node", "s3cr3t-file"), Credentials::new("old", "s3cr3t-env")]);
    assert_eq!(config.brokers[0].access.initial_user, Some(Credentials::new("root", "s3cr3t-a")));
    let shown = format!("{config:?} {} {:?}", summary(&config), config.brokers[0].effective());
    assert!(!shown.contains("s3cr3t"), "{shown}");

    let with_secret = |value: &str| format!("{BROKER}[security]\naccess_key = \"a\"\nsecret_key = {value}");
    assert_diagnostic(&with_secret("\"file:missing\""), ":5: missing: no such file");
    assert_diagnostic(&with_secret("\"file:empty\""), "file:empty is empty");
    assert_diagnostic(&with_secret("\"env:MISSING\""), "the environment variable MISSING is not set");
    assert_diagnostic(&with_secret("[\"s3cr3t\"]"), "secret_key = <hidden>: expected");
}

#[test]
fn paths_secrets_and_access_control_settings_cannot_change_at_run_time() {
    let is_access_control_key = |name: &str| {
        let name = name.to_lowercase();
        ["auth", "acl", "quota."].iter().any(|part| name.contains(part))
    };
    for section in Section::ALL {
        for key in section.keys().filter(|key| key.reloadable) {
            let is_protected = matches!(key.kind, Kind::Path | Kind::Secret) || is_access_control_key(key.name);
            assert!(!is_protected && section != Section::Security, "{} of {}", key.name, section.title());
        }
    }
    // An update is refused even if it repeats the current value, so the response cannot confirm a guessed secret.
    let (config, _) = load(&format!("{BROKER}initAuthenticationUser = \"right\""), &test_host()).unwrap();
    for guess in ["right", "wrong"] {
        assert!(config.brokers[0].update(&format!("initAuthenticationUser={guess}")).unwrap_err().is_black_listed());
    }
}

#[test]
fn a_quota_has_a_default_rate_and_per_topic_overrides() {
    let text = format!(
        "{BROKER}quota.topic.send_messages_per_second = [100, \"orders=0\"]\n\
         quota.topic.send_bytes_per_second = \"1MiB; logs=2MiB\"\nquota.topic.receive_bytes_per_second = 7"
    );
    let quotas = load(&text, &test_host()).unwrap().0.brokers.remove(0).access.quotas;
    // A rate of 0 means no limit.
    let topics = &quotas.send.topics;
    assert_eq!(topics.default, Rate { messages: 100, bytes: 1 << 20 });
    assert_eq!(topics.named["orders"], Rate { messages: 0, bytes: 1 << 20 });
    assert_eq!(topics.named["logs"], Rate { messages: 100, bytes: 2 << 20 });
    assert_eq!(quotas.receive.topics.default, Rate { messages: 0, bytes: 7 });
    assert!(quotas.send.users.is_unlimited());
    assert_diagnostic(&format!("{BROKER}quota.topic.send_bytes_per_second = \"orders=fast\""), "expected a rate");
}

#[test]
fn authentication_in_a_container_file_gives_its_brokers_no_users() {
    let host_env = fake_host(&[("a.conf", "brokerName=a\nbrokerIP1=10.0.0.7\n")], &[]);
    let text = b"brokerConfigPaths=a.conf\nauthenticationEnabled=true\n";
    let (config, warnings) = Config::load(Path::new("x.conf"), text, &host_env).unwrap();
    let error = config.check_exposure().unwrap_err().to_string();
    assert!(error.starts_with("a.conf:2: this server is meant for other machines"), "{error}");
    let lines = diagnostic_lines(Ok((config, warnings))).join("\n");
    assert!(lines.contains("x.conf:2: authenticationEnabled: has no effect in a container's file"), "{lines}");
}
