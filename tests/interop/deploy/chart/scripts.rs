//! The scripts of the chart's pods and Jobs. Listeners on loopback stand in for the Services that show readiness.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::CHART;
use super::pod::{FIRST_POD_HOST, Pod};
use super::release::Release;
use crate::deploy::{repository_path, run};
use crate::support::namespaces::run_isolated;
use crate::support::shell::{Exited, Shell};
use crate::support::{TestResult, free_port, minio};
use crate::toolchain::is_installed;

const ADMIN: &str = r#"{"username":"admin","password":"admin-password"}"#;

/// Addresses that accept connections for the pods that are ready.
struct ReadyServices {
    addresses: String,
    _listeners: Vec<TcpListener>,
}

impl ReadyServices {
    /// `state` has an R or N for each pod, as in the scripts.
    fn new(state: &str) -> ReadyServices {
        let addresses: Vec<String> = state.chars().map(|_| format!("127.0.0.1:{}", free_port())).collect();
        let ready = addresses.iter().zip(state.chars()).filter(|(_, letter)| *letter == 'R');
        let listeners = ready.map(|(address, _)| TcpListener::bind(address.as_str()).unwrap()).collect();
        ReadyServices { addresses: addresses.join(" "), _listeners: listeners }
    }
}

fn exit_of(command: &mut Command) -> Exited {
    Exited::run(command, b"")
}

/// Returns a directory in which `mqcontainer` is this shell script.
fn stand_in_program(script: &str) -> TempDir {
    let bin = tempfile::tempdir().unwrap();
    let program = bin.path().join("mqcontainer");
    fs::write(&program, format!("#!/bin/sh\n{script}\n")).unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    bin
}

fn duration_of(command: &mut Command) -> Duration {
    let started_at = Instant::now();
    run(command);
    started_at.elapsed()
}

#[test]
fn slow_the_check_passes_while_the_bucket_is_down() {
    if !is_installed("helm", "version") {
        return;
    }
    let endpoint = format!("http://127.0.0.1:{}", free_port());
    let release = Release::render(&format!("config.archive.url=s3://b,config.archive.endpoint={endpoint}"));
    let pod = Pod::new();
    let mut check = pod.job(&release, "check");
    check.env("AWS_ACCESS_KEY_ID", minio::ACCESS_KEY).env("AWS_SECRET_ACCESS_KEY", minio::SECRET_KEY);
    run(&mut check);
    let mut with_bucket =
        pod.command(&json!({ "env": [] }), &json!(["mqcontainer", "check", "-c", "$(POD_NAME).toml"]));
    with_bucket.envs(check.get_envs().filter_map(|(name, value)| Some((name, value?))));
    exit_of(&mut with_bucket).expect(1, "cannot reach");
}

#[test]
fn slow_the_check_refuses_a_release_that_no_client_could_use() {
    if !is_installed("helm", "version") {
        return;
    }
    let check = |values: &Value| {
        let release = Release::of_chart(&repository_path(CHART), values);
        exit_of(&mut Pod::new().job(&release, "check"))
    };
    check(&json!({})).expect(1, "set security.trustedNetworks");
    check(&json!({ "security": { "trustedNetworks": ["10.244.0.0/16", "fd00::/8"] } })).ok();
}

#[test]
fn slow_the_check_and_the_pods_refuse_an_image_without_the_safe_defaults() {
    if !is_installed("helm", "version") {
        return;
    }
    let (release, pod) = (Release::render("topology=colocated"), Pod::new());
    let bin = stand_in_program("echo 'mqcontainer 0.1.5 (revision 3b15a70b, store format 7)'");
    let path = format!("{}:/usr/bin:/bin", bin.path().display());
    exit_of(pod.job(&release, "check").env("PATH", &path)).expect(1, "Set image.tag");
    exit_of(pod.prepare(&release).env("PATH", &path)).expect(1, "this pod does not start");
}

#[test]
fn slow_the_check_refuses_a_change_of_the_name() {
    if !is_installed("helm", "version") {
        return;
    }
    let installed = Release::render("fullnameOverride=queue");
    let pod = Pod::new();
    pod.mount("installed-name", &installed.named("ConfigMap", "mq-mqcontainer-name")["data"]);
    run(&mut pod.job(&installed, "check"));
    for values in ["topology=single", "fullnameOverride=other"] {
        exit_of(&mut pod.job(&Release::render(values), "check")).expect(1, "fullnameOverride=queue");
    }
}

#[test]
fn slow_the_check_lets_the_cluster_id_be_added_and_removed_but_not_replaced() {
    if !is_installed("helm", "version") {
        return;
    }
    let render = |id: &str| Release::render(&format!("topology=colocated,clusterId={id}"));
    let check = |installed: &str, id: &str| {
        let pod = Pod::new();
        pod.mount("installed", render(installed).server_files());
        exit_of(pod.job(&render(id), "check").env("READY_ADDRESSES", ""))
    };
    for (installed, id) in [("", "auto"), ("auto", ""), ("auto", "mq-mqcontainer.default")] {
        check(installed, id).ok();
    }
    check("auto", "other").expect(1, "the cluster id mq-mqcontainer.default would refuse those with other");
}

#[test]
fn slow_the_check_refuses_new_pods_while_a_ready_pod_comes_after_an_unready_one() {
    if !is_installed("helm", "version") {
        return;
    }
    let installed = Release::render("topology=colocated");
    let changed = Release::render("topology=colocated,config.defaults.fileReservedTime=100h");
    let pod = Pod::new();
    let check = |release: &Release, state: &str| {
        let services = ReadyServices::new(state);
        let mut command = pod.job(release, "check");
        command.env("READY_ADDRESSES", &services.addresses).env("MAINTENANCE_SECONDS", "0");
        exit_of(command.env("STEADY_SECONDS", "0").env("ROLLOUT_TIMEOUT_SECONDS", "0"))
    };
    // Nothing is installed yet.
    check(&changed, "RNR").ok();
    pod.mount("installed", installed.server_files());
    for state in ["RRR", "RRN", "RNN", "NNN"] {
        assert!(check(&changed, state).ok().contains(state));
    }
    for state in ["RNR", "NRR", "NRN", "NNR"] {
        check(&changed, state).expect(1, "A pod is stuck");
    }
    // The pods that a change adds are not checked.
    assert!(check(&Release::render("topology=colocated,pods=5"), "RRRNN").ok().ends_with(" RRR\n"));
    // This change replaces no pod.
    check(&Release::render("topology=colocated,proxyService.type=NodePort"), "RNR").ok();

    let services = ReadyServices::new("RRR");
    let mut command = pod.job(&changed, "check");
    command.env("READY_ADDRESSES", &services.addresses).env("STEADY_SECONDS", "1").env("MAINTENANCE_SECONDS", "4");
    // The shell counts whole seconds.
    assert!(duration_of(&mut command) >= Duration::from_secs(4));

    // No rollout goes on while pod 2 is not ready.
    let services = ReadyServices::new("RRN");
    command.env("READY_ADDRESSES", &services.addresses).env("MAINTENANCE_SECONDS", "600");
    assert!(duration_of(&mut command) < Duration::from_secs(599));
}

#[test]
fn slow_the_check_lets_an_upgrade_replace_only_one_unready_pod_at_once() {
    if !is_installed("helm", "version") {
        return;
    }
    let pod = Pod::new();
    pod.mount("installed", Release::render("topology=colocated").server_files());
    let check = |version: &str, partition: u32, state: &str| {
        let values = format!("topology=colocated,config.defaults.fileReservedTime=100h,rollout.partition={partition}");
        let release = Release::on_kubernetes(version, &values);
        let strategy = &release.named("StatefulSet", "mq-mqcontainer")["spec"]["updateStrategy"];
        assert_eq!(strategy["rollingUpdate"]["partition"], json!((partition > 0).then_some(partition)));
        let services = ReadyServices::new(state);
        let mut command = pod.job(&release, "check");
        command.env("READY_ADDRESSES", &services.addresses).env("MAINTENANCE_SECONDS", "0");
        exit_of(command.env("STEADY_SECONDS", "0").env("ROLLOUT_TIMEOUT_SECONDS", "0"))
    };
    for (partition, state) in [(0, "RNN"), (0, "NNN"), (1, "NNN")] {
        check("1.37.0", partition, state).expect(1, "rollout.partition=2");
    }
    for (version, partition, state) in [("1.37.0", 0, "RRN"), ("1.37.0", 2, "NNN"), ("1.36.0", 0, "NNN")] {
        check(version, partition, state).ok();
    }
    // The Job of a rollback belongs to an earlier revision.
    pod.mount("last-upgrade", &json!({ "revision": "2" }));
    check("1.37.0", 0, "NNN").ok();
}

#[test]
fn slow_a_stopping_pod_waits_only_while_exactly_one_other_is_ready() {
    if !is_installed("helm", "version") {
        return;
    }
    let release =
        Release::render("topology=colocated,pods=5,extraBrokers.broker-d={3,1,0},extraBrokers.broker-e={4,3,2}");
    let pod = Pod::new();
    pod.mount("config", release.server_files());
    let container = &release.server_pod()["spec"]["containers"][0];
    // No server runs, so a program that records its arguments and fails stands in for a refused maintenance.
    let bin = stand_in_program("echo \"$@\" >\"$0.arguments\"\nexit 2");
    let stop_second_pod = |state: &str, limit_seconds: u32| {
        let services = ReadyServices::new(state);
        let mut command = pod.command(container, &container["lifecycle"]["preStop"]["exec"]["command"]);
        command.env("POD_NAME", "mq-mqcontainer-1").env("READY_ADDRESSES", &services.addresses);
        command.env("PATH", format!("{}:/usr/bin:/bin", bin.path().display()));
        duration_of(command.env("STOP_DELAY_SECONDS", limit_seconds.to_string()))
    };
    for state in ["RRNRR", "RRRNR"] {
        assert!(stop_second_pod(state, 9) >= Duration::from_secs(8), "{state}");
    }
    // Pod 4 shares no broker with this one.
    for state in ["RNRRN", "NRNNN"] {
        assert!(stop_second_pod(state, 600) < Duration::from_secs(599), "{state}");
    }
    let arguments = fs::read_to_string(bin.path().join("mqcontainer.arguments")).unwrap();
    assert!(arguments.starts_with("maintenance on --until-restart --yes"), "{arguments}");
}

#[test]
fn slow_the_check_and_the_pods_refuse_to_abandon_a_broker() {
    if !is_installed("helm", "version") {
        return;
    }
    let render = |values: &str| Release::render(&format!("topology=colocated,{values}"));
    let installed = render("pods=5,extraBrokers.broker-d={3,4,0}");
    let check = |release: &Release| {
        let job = Pod::new();
        job.mount("installed", installed.server_files());
        job.mount("installed-name", &installed.named("ConfigMap", "mq-mqcontainer-name")["data"]);
        exit_of(job.job(release, "check").env("READY_ADDRESSES", ""))
    };
    let pod = Pod::new();
    run(&mut pod.prepare(&installed));
    for release in ["pods=3", "pods=5", "pods=5,extraBrokers.broker-d={3,4,1}"].map(render) {
        check(&release).expect(1, "abandon the messages of broker-d in the pods 0,3,4");
        exit_of(&mut pod.prepare(&release)).expect(1, "abandon the messages of broker-d");
    }
    let reordered = render("pods=6,extraBrokers.broker-d={0,4,3}");
    check(&reordered).ok();
    run(&mut pod.prepare(&reordered));

    check(&render("pods=3,brokerRemoval.names={broker-d}")).expect(1, "Use two upgrades");
    run(&mut pod.prepare(&render("pods=5,brokerRemoval.names={broker-d}")));
    run(&mut pod.prepare(&render("pods=3")));
}

#[test]
fn slow_a_secured_store_opens_only_with_permission() {
    if !is_installed("helm", "version") {
        return;
    }
    let open = Release::render("topology=single");
    let secured = Release::render("security.secretName=keys");
    let open_brokers = "security.secretName=keys,config.defaults.authenticationEnabled=false";
    let only_proxy = Release::render(open_brokers);
    let open_servers = "config.security.require_credentials=false";
    let prepared = Release::render(&format!("{open_brokers},{open_servers},config.proxy.authenticationEnabled=false"));
    let pod = Pod::new();
    // A running cluster is closed in stages, the first of which requires nothing.
    for release in [&open, &prepared, &open, &prepared, &only_proxy, &secured, &secured] {
        run(&mut pod.prepare(release));
    }
    exit_of(&mut pod.prepare(&open)).expect(1, "(brokers broker_policies proxy proxy_policies servers)");
    exit_of(&mut pod.prepare(&only_proxy)).expect(1, "(brokers broker_policies)");
    for (value, part) in [(open_servers, "(servers)"), ("config.proxy.authorizationEnabled=false", "(proxy_policies)")]
    {
        exit_of(&mut pod.prepare(&Release::render(&format!("security.secretName=keys,{value}")))).expect(1, part);
    }

    let job = Pod::new();
    job.mount("installed", secured.server_files());
    exit_of(&mut job.job(&open, "check")).expect(1, "would turn off access control");
    // Older charts have no list of the secured parts.
    fs::remove_file(job.path("etc/mqcontainer/installed/secured")).unwrap();
    exit_of(&mut job.job(&open, "check")).expect(1, "(brokers broker_policies proxy proxy_policies servers)");

    let allowed = Release::render("security.allowTurningOff=true");
    run(&mut job.job(&allowed, "check"));
    run(&mut pod.prepare(&allowed));
    run(&mut pod.prepare(&open));
}

#[test]
fn slow_the_stage_of_a_security_directory_says_what_is_secured() {
    if !is_installed("helm", "version") {
        return;
    }
    let all_parts = "brokers broker_policies proxy proxy_policies servers";
    for (stage, parts) in [("prepare", ""), ("servers", "proxy proxy_policies servers"), ("complete", all_parts)] {
        let release = Release::render(&format!("config.security.directory=/keys,config.security.stage={stage}"));
        assert_eq!(release.server_files()["secured"], parts);
    }
}

/// Returns values for an open pod whose configuration creates the super user `admin`.
fn with_admin(definitions: &Value) -> Value {
    let defaults = json!({ "initAuthenticationUser": ADMIN, "mappedFileSizeCommitLog": "16MiB" });
    json!({ "config": { "defaults": defaults }, "definitions": definitions })
}

#[test]
fn slow_a_store_without_a_marker_counts_as_secured_by_its_configured_user() -> TestResult<()> {
    if !is_installed("helm", "version") {
        return Ok(());
    }
    run_isolated(|| {
        let open = Release::render("config.defaults.mappedFileSizeCommitLog=16MiB");
        let with_initial_user = Release::with_values(&with_admin(&json!({})));
        let pod = Pod::new();
        pod.start_server(&with_initial_user, "192.0.2.2")?.stop()?;
        exit_of(&mut pod.prepare(&open)).expect(1, "security.allowTurningOff");
        run(&mut pod.prepare(&with_initial_user));
        // This is also the store after a restore, in a recovery with open values.
        run(&mut pod.prepare(&Release::render("recovery=true")));
        exit_of(&mut pod.prepare(&open)).expect(1, "security.allowTurningOff");

        // An open cluster can have users too.
        let other_pod = Pod::new();
        let server = other_pod.start_server(&open, "192.0.2.3")?;
        let shell = Shell::new(&format!("{FIRST_POD_HOST}:9876"));
        shell.ok("status --wait 1m --brokers 1");
        shell.ok("user create shipping");
        server.stop()?;
        run(&mut other_pod.prepare(&open));
        Ok(())
    })
}

#[test]
fn slow_the_jobs_read_passwords_from_secrets_and_spare_a_rollback() -> TestResult<()> {
    if !is_installed("helm", "version") {
        return Ok(());
    }
    run_isolated(|| {
        let as_yaml = json!({ "user": [{ "name": "shipping", "password_secret": "shipping/password" }] });
        let as_toml =
            "# password_secret = 'gone/key'\nuser = [{ name = 'shipping', password_secret = 'shipping/password' }]";
        let careful = Release::with_values(&with_admin(&json!({ "document": as_yaml })));
        let risky = Release::with_values(&with_admin(&json!({ "document": as_toml, "allowRisky": true })));
        let pod = Pod::new();
        let _server = pod.start_server(&careful, "192.0.2.2")?;
        pod.mount("installed", careful.server_files());
        let run_job = |release: &Release, component: &str| {
            let mut command = pod.job(release, component);
            exit_of(command.env("MQCONTAINER_ACCESS_KEY", "admin").env("MQCONTAINER_SECRET_KEY", "admin-password"))
        };
        let stored_password = || {
            let export = "definitions export --with-passwords --access-key admin --secret-key admin-password";
            let document = Shell::new(&format!("{FIRST_POD_HOST}:9876")).json(export);
            let users = document["user"].as_array().unwrap();
            users.iter().find(|user| user["name"] == "shipping").unwrap()["password"].clone()
        };

        run_job(&careful, "check").expect(1, "the key password of the Secret shipping");
        let password = r#"a "quoted" \ & $HOME * ü"#;
        pod.mount("passwords/shipping", &json!({ "password": format!("{password}\n") }));
        run_job(&careful, "apply").ok();
        assert_eq!(stored_password(), password);

        pod.mount("passwords/shipping", &json!({ "password": "second" }));
        run_job(&careful, "check").expect(1, "definitions.allowRisky");
        let first_attempt = |release: &Release| {
            let mut command = pod.job(release, "apply");
            command.env("MQCONTAINER_ACCESS_KEY", "admin").env("MQCONTAINER_SECRET_KEY", "admin-password");
            exit_of(command.env("TIME_LIMIT_SECONDS", "0")).expect(1, "timed out")
        };
        assert!(first_attempt(&careful).contains("definitions.allowRisky"));
        let misspelled = "policy = [{ user = 'shiping', resource = 'Group:*', entries = [{ actions = ['Sub'] }] }]";
        let log = first_attempt(&Release::with_values(&with_admin(&json!({ "document": misspelled }))));
        assert!(log.contains("its user does not exist") && !log.contains("allowRisky"), "{log}");

        // `helm template` renders revision 1, so the Jobs take this for a rollback.
        pod.mount("last-upgrade", &json!({ "revision": "2" }));
        run_job(&careful, "check").ok();
        run_job(&risky, "apply").ok();
        assert_eq!(stored_password(), password);

        fs::remove_dir_all(pod.path("etc/mqcontainer/last-upgrade"))?;
        run_job(&risky, "check").ok();
        run_job(&risky, "apply").ok();
        assert_eq!(stored_password(), "second");
        Ok(())
    })
}
