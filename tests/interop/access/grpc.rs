//! Access control for the stock gRPC clients of five languages. The clients sign their requests with access keys, which
//! the Proxy and the brokers require.
//!
//! Each language has a user whose rights cover only the topics and groups that start with the language's name.

use std::path::Path;
use std::thread;

use mqcontainer::Credentials;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_remoting::{Limits, TlsClient, TlsClientOptions, Transport};
use serde_json::json;
use tokio::runtime::Runtime;

use super::closed_cluster::generate_certificate;
use crate::grpc::client::{ClientProcess, LONG_INVISIBLE_SECS};
use crate::grpc::deployment::{AccessSettings, Deployment, Layout, eventually};
use crate::grpc::is_chosen;
use crate::grpc::language::Language;
use crate::grpc::scenarios::{SCENARIOS, ScenarioContext};
use crate::support::{TestClient, until};

/// The admin's access key and secret key.
const ADMIN: (&str, &str) = ("admin", "secret-of-admin");
const SECRET: &str = "secret-of-the-client";

/// The scenarios of `tests/interop/grpc` that run again here, with access keys. Together they use every gRPC method.
const GENERAL_SCENARIOS: [&str; 6] = ["fields", "transactions", "recall", "change", "retries", "lite_push"];

type Scenario = fn(&ScenarioContext);

const REFUSAL_SCENARIOS: [(&str, Scenario); 3] =
    [("wrong_key", wrong_key), ("wrong_topic", wrong_topic), ("revoked", revoked)];

#[test]
fn slow_in_plaintext_with_colocated_and_remote_brokers() {
    let uses_tls = false;
    run(Layout::Colocated, uses_tls);
}

#[test]
fn slow_over_tls_with_a_java_broker() {
    let uses_tls = true;
    run(Layout::StandaloneWithJava, uses_tls);
}

fn run(layout: Layout, uses_tls: bool) {
    // The Rust library cannot use TLS.
    let languages = Language::ALL.into_iter().filter(|language| !uses_tls || *language != Language::Rust);
    let languages = languages.filter(|language| is_chosen("INTEROP_LANGUAGES", &format!("{language:?}")));
    let commands: Vec<_> = languages.filter_map(|language| Some((language, language.command()?))).collect();
    let certificates = tempfile::tempdir().unwrap();
    let tls_config = if uses_tls { tls_config(certificates.path()) } else { "tls.mode = \"disabled\"".to_owned() };
    let Some(deployment) = &Deployment::start_with(layout, access_settings(&tls_config)) else { return };
    let start = |(language, mut command): (Language, std::process::Command)| {
        let user = format!("{language:?}");
        create_user(deployment, &user);
        // Make the Proxy's certificate trusted, because the Python and Node libraries verify it.
        command.env("GRPC_DEFAULT_SSL_ROOTS_FILE_PATH", certificates.path().join("secrets/ca.crt"));
        let mut endpoint = deployment.endpoint();
        if uses_tls && language == Language::Node {
            // The library passes the host as the TLS server name, and Node.js refuses an IP address there.
            endpoint = endpoint.replace("127.0.0.1", "localhost");
        }
        let defaults = [("endpoint", &*endpoint), ("user", &user), ("secret", SECRET), ("tls", &uses_tls.to_string())];
        ClientProcess::start(language, command, deployment).with_defaults(&defaults)
    };
    let programs: Vec<ClientProcess> = commands.into_iter().map(start).collect();
    thread::scope(|scope| {
        for program in &programs {
            let general = SCENARIOS
                .iter()
                .filter(|(name, languages, _)| {
                    GENERAL_SCENARIOS.contains(name) && languages.contains(&program.language)
                })
                .map(|(name, _, scenario)| (*name, *scenario));
            for (name, scenario) in
                general.chain(REFUSAL_SCENARIOS).filter(|(name, _)| is_chosen("INTEROP_SCENARIOS", name))
            {
                let context = ScenarioContext::new(deployment, program, name);
                let thread = thread::Builder::new().name(context.name.clone());
                thread.spawn_scoped(scope, move || context.run(scenario)).unwrap();
            }
        }
    });
    if uses_tls && is_chosen("INTEROP_SCENARIOS", "renewed") {
        // The languages run one after another, because they share the certificate.
        for program in &programs {
            ScenarioContext::new(deployment, program, "renewed").run(|context| renewed(context, certificates.path()));
        }
    }
}

/// Returns the access control settings of the brokers and the Proxy, written as in the Java RocketMQ manual.
fn access_settings(tls_config: &str) -> AccessSettings {
    const PACKAGE: &str = "org.apache.rocketmq.auth";
    let (name, secret) = ADMIN;
    let inner_credentials = json!({ "accessKey": name, "secretKey": secret });
    let broker_config = format!(
        "authenticationEnabled=true\nauthorizationEnabled=true\ninnerClientAuthenticationCredentials={inner_credentials}\n\
         authenticationMetadataProvider={PACKAGE}.authentication.provider.LocalAuthenticationMetadataProvider\n\
         authorizationMetadataProvider={PACKAGE}.authorization.provider.LocalAuthorizationMetadataProvider"
    );
    let proxy_config = format!(
        "authenticationEnabled = true\nauthorizationEnabled = true\nenableAclRpcHookForClusterMode = true\n\
         innerClientAuthenticationCredentials = '{inner_credentials}'\n{tls_config}"
    );
    AccessSettings { broker_config, proxy_config, admin: Some(Credentials::new(name, secret)) }
}

/// Writes a certificate for 127.0.0.1 into `dir`, and returns the settings of a Proxy that accepts only TLS.
fn tls_config(dir: &Path) -> String {
    generate_certificate(dir);
    let (chain, key) = (dir.join("secrets/server.crt"), dir.join("secrets/server.key"));
    format!(
        "tls.mode = \"enforcing\"\ntlsTestModeEnable = false\ntlsCertPath = {chain:?}\ntlsKeyPath = {key:?}\n\
         tlsCertWatchIntervalMs = 100"
    )
}

fn send_admin_request(deployment: &Deployment, code: i32, field: (&str, &str), body: &serde_json::Value) {
    let mut command = Command { code, body: body.to_string().into_bytes().into(), ..Command::default() };
    command.ext.set(field.0, field.1);
    deployment.call_brokers(&deployment.brokers, &command);
}

/// Creates a user who may send to and consume the topics whose names start with the user's name.
fn create_user(deployment: &Deployment, user: &str) {
    let body = json!({ "username": user, "password": SECRET, "userType": "Normal" });
    send_admin_request(deployment, request::AUTH_CREATE_USER, ("username", user), &body);
    set_policy(deployment, user, &format!("Topic:{user}*"), "Allow");
    set_policy(deployment, user, &format!("Group:{user}*"), "Allow");
}

fn set_policy(deployment: &Deployment, user: &str, resource: &str, decision: &str) {
    let (subject, entry) =
        (format!("User:{user}"), json!({ "resource": resource, "actions": ["Pub", "Sub"], "decision": decision }));
    let body = json!({ "subject": subject, "policies": [{ "policyType": "Custom", "entries": [entry] }] });
    send_admin_request(deployment, request::AUTH_CREATE_ACL, ("subject", &subject), &body);
}

/// Asserts that a producer cannot send. The libraries differ in whether the start or the send fails.
#[track_caller]
fn assert_cannot_send(context: &ScenarioContext, topic: &str, secret: &str, reason: &str) {
    let producer = context.program.try_client("producer", topic, &[("secret", secret)]);
    let sent = producer.and_then(|producer| producer.try_run("send", &[("body", "refused")]));
    // These two libraries report only that the route query has failed.
    let hides_reason = matches!(context.program.language, Language::Python | Language::Node);
    assert_contains(&sent.err().expect("the send was accepted"), if hides_reason { "to fetch topic" } else { reason });
}

#[track_caller]
fn assert_contains(error: &str, expected: &str) {
    assert!(error.contains(expected), "{error}");
}

fn wrong_key(context: &ScenarioContext) {
    let (producer, consumer) = (context.producer("NORMAL"), context.consumer("simple", "simple", &[]));
    assert_cannot_send(context, &context.name, "another-secret", "signature");
    producer.send("accepted", &[]);
    assert_eq!(&consumer.consume(1)[0]["body"], "accepted");
}

fn wrong_topic(context: &ScenarioContext) {
    let topic = format!("not-for-{}", context.name);
    context.deployment.create_topic(&topic, "NORMAL", &context.deployment.brokers[..1]);
    assert_cannot_send(context, &topic, SECRET, "no permission");
}

fn revoked(context: &ScenarioContext) {
    let (producer, consumer) = (context.producer("NORMAL"), context.consumer("simple", "simple", &[]));
    producer.send("before", &[]);
    assert_eq!(&consumer.consume(1)[0]["body"], "before");
    let user = format!("{:?}", context.program.language);
    set_policy(context.deployment, &user, &format!("Topic:{}", context.name), "Deny");
    let receive = || consumer.try_run("receive", &[("invisible", LONG_INVISIBLE_SECS)]).err();
    assert_contains(&eventually("a refused receive", receive), "no permission");
    assert_contains(&producer.try_run("send", &[("body", "after")]).err().expect("a refused send"), "no permission");
}

/// Renews the certificate in `dir`. Connected clients must continue, and a new client must be able to send.
fn renewed(context: &ScenarioContext, dir: &Path) {
    let (producer, consumer) = (context.producer("NORMAL"), context.consumer("simple", "simple", &[]));
    producer.send("before", &[]);
    assert_eq!(&consumer.consume(1)[0]["body"], "before");

    generate_certificate(dir);
    // This client trusts only the new certificate, and not its issuer.
    let mut options = TlsClientOptions::default();
    options.trusted = Some(dir.join("secrets/server.crt"));
    Runtime::new().unwrap().block_on(until("the new certificate is served", || async {
        let client = TestClient::over(&Transport::with_tls(Limits::default(), Some(TlsClient::new(&options).unwrap())));
        client.call_any_code(&context.deployment.remoting, Command::default()).await.is_ok()
    }));

    let new_producer = context.program.client("producer", &context.name, &[]);
    for (sender, body) in [(&producer, "connected"), (&new_producer, "new")] {
        sender.send(body, &[]);
        assert_eq!(&consumer.consume(1)[0]["body"], body);
    }
}
