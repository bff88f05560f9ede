//! Tests of the stock gRPC clients of five languages against the mqcontainer Proxy.
//!
//! ```text
//!   test scenario  --commands on stdin-->  one small program per client library  --gRPC-->  Proxy and brokers
//! ```
//!
//! Each scenario is written once and runs in every language whose library supports it. The libraries use their
//! defaults: TLS for Java and Go, and plaintext for the others. `INTEROP_LANGUAGES=Go,Node` and
//! `INTEROP_SCENARIOS=recall,restart` select a subset.

pub mod client;
pub mod deployment;
mod dev_examples;
mod java_5_2_2;
pub mod language;
mod proxy_failover;
mod restart;
pub mod scenarios;

use std::process::Command;
use std::thread;

use client::ClientProcess;
use deployment::{Deployment, Layout};
use language::Language;
use scenarios::{JAVA_BROKER_SCENARIOS, NATIVE_BROKER_SCENARIOS, SCENARIOS, Scenario, ScenarioContext};

#[test]
fn with_a_proxy_colocated_with_brokers() {
    run(Layout::Colocated);
}

/// "Native" brokers are mqcontainer brokers.
#[test]
fn slow_with_a_standalone_proxy_and_native_brokers() {
    run(Layout::StandaloneWithNative);
}

#[test]
fn slow_with_a_standalone_proxy_and_a_java_broker() {
    run(Layout::StandaloneWithJava);
}

fn run(layout: Layout) {
    let languages =
        Language::ALL.into_iter().filter(|language| is_chosen("INTEROP_LANGUAGES", &format!("{language:?}")));
    run_programs(layout, languages.filter_map(|language| Some((language, language.command()?))).collect(), &[]);
}

/// Runs the scenarios of all programs concurrently, because they spend most of their time waiting.
fn run_programs(layout: Layout, commands: Vec<(Language, Command)>, extra_scenarios: &[(&str, &[Language], Scenario)]) {
    let Some(deployment) = &Deployment::start(layout) else { return };
    let start = |(language, command)| ClientProcess::start(language, command, deployment);
    let programs: Vec<ClientProcess> = commands.into_iter().map(start).collect();
    let layout_scenarios =
        if layout == Layout::StandaloneWithJava { JAVA_BROKER_SCENARIOS } else { NATIVE_BROKER_SCENARIOS };
    thread::scope(|scope| {
        for program in &programs {
            for (name, languages, scenario) in SCENARIOS.iter().chain(layout_scenarios).chain(extra_scenarios) {
                if languages.contains(&program.language) && is_chosen("INTEROP_SCENARIOS", name) {
                    let context = ScenarioContext::new(deployment, program, name);
                    let thread = thread::Builder::new().name(context.name.clone());
                    thread.spawn_scoped(scope, move || context.run(*scenario)).unwrap();
                }
            }
        }
        if is_chosen("INTEROP_SCENARIOS", "everybody") {
            scenarios::every_language_reads_every_other(deployment, &programs);
        }
    });
    if is_chosen("INTEROP_SCENARIOS", "restart") {
        restart::under_load(deployment, &programs);
    }
}

/// Returns whether the environment variable `variable` is unset or has `name` in its comma-separated list.
pub fn is_chosen(variable: &str, name: &str) -> bool {
    std::env::var(variable).map_or(true, |chosen| chosen.split(',').any(|entry| entry == name))
}
