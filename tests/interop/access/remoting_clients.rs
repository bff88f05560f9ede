//! Access control for the stock remoting clients. They sign their requests with access keys, and their users have only
//! the rights that docs/security/users.md lists.

use std::process::Command;

use super::closed_cluster::{Cluster, java_client, run_scenarios};
use crate::server::skip_with_java_peer;
use crate::toolchain;

/// The scenarios that run with every client library. Each name selects a test case in `WithKeys.java` or `keys.go`.
const COMMON: [&str; 9] =
    ["revoked", "trace", "dead_letter", "quota", "transaction", "pull", "push", "wrong_key", "wrong_topic"];

const JAVA_ONLY: [&str; 2] = ["lite_pull", "orderly"];

/// The scenario `renewed` replaces the server's certificate while clients are connected.
#[test]
fn java_5_5_0_with_and_without_tls() {
    let Some(java) = toolchain::java().filter(|_| !skip_with_java_peer()) else { return };
    let scenarios = [&["pop"][..], &COMMON, &JAVA_ONLY].concat();
    let tls = Cluster::start("tls", &[&scenarios[..], &["renewed"]].concat());
    run_java(&java.client_5_5_0, vec![Cluster::start("plaintext", &scenarios), tls]);
}

#[test]
fn slow_java_4_9_8_with_and_without_tls_and_with_acl_v1() {
    let Some(java) = toolchain::java().filter(|_| !skip_with_java_peer()) else { return };
    let scenarios = [&COMMON[..], &JAVA_ONLY].concat();
    let tls = Cluster::start("tls", &[&scenarios[..], &["renewed"]].concat());
    let clusters = vec![Cluster::start("plaintext", &scenarios), tls, Cluster::start("acl_v1", &scenarios)];
    run_java(&java.client_4_9_8, clusters);
}

/// The Go library 2.1.2 has neither TLS nor POP.
#[test]
fn slow_go_in_plaintext() {
    let Some(go) = toolchain::go().filter(|_| !skip_with_java_peer()) else { return };
    let cluster = Cluster::start("plaintext", &COMMON);
    let mut command = Command::new(go);
    command.arg("keys").env("HOME", cluster.server.directory());
    run_scenarios(command, &[&cluster]);
    cluster.expect_only_provoked_refusals();
}

fn run_java(class_path: &str, clusters: Vec<Cluster>) {
    let all: Vec<&Cluster> = clusters.iter().collect();
    run_scenarios(java_client(class_path, &all), &all);
    clusters.into_iter().for_each(Cluster::expect_only_provoked_refusals);
}
