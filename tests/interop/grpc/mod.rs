//! The stock gRPC clients of five languages through our Proxy.
//!
//! ```text
//!   scenarios, restart  --lines-->  client: a thin program on each library  --gRPC-->  deployment: Proxy, brokers
//! ```
//!
//! A scenario is written once and runs with every language whose library offers what it needs. Java and Go use TLS, the others plaintext, as they
//! come. `INTEROP_LANGUAGES=Go,Node` and `INTEROP_SCENARIOS=recall,restart` choose some.

mod client;
pub mod deployment;
mod language;
mod moving;
mod restart;
mod scenarios;

use std::thread;

use client::Program;
use deployment::{Deployment, Layout};
use language::Language;
use scenarios::{BEFORE_JAVA, SCENARIOS, Scene};

#[test]
fn with_the_proxy_beside_brokers() {
    run(Layout::Beside);
}

#[test]
fn with_the_proxy_alone_before_our_brokers() {
    run(Layout::BeforeOurs);
}

#[test]
fn with_the_proxy_alone_before_a_java_broker() {
    run(Layout::BeforeJava);
}

/// Everything at once, for scenarios mostly wait.
fn run(layout: Layout) {
    let languages =
        Language::ALL.into_iter().filter(|language| is_chosen("INTEROP_LANGUAGES", &format!("{language:?}")));
    let commands: Vec<_> = languages.filter_map(|language| Some((language, language.command()?))).collect();
    let Some(deployment) = &Deployment::start(layout) else { return };
    let start = |(language, command)| Program::start(language, command, deployment);
    let programs: Vec<Program> = commands.into_iter().map(start).collect();
    let more = if layout == Layout::BeforeJava { BEFORE_JAVA } else { &[] };
    thread::scope(|scope| {
        for program in &programs {
            for (name, languages, scenario) in SCENARIOS.iter().chain(more) {
                if languages.contains(&program.language) && is_chosen("INTEROP_SCENARIOS", name) {
                    let scene = Scene::new(deployment, program, name);
                    let thread = thread::Builder::new().name(scene.name.clone());
                    thread.spawn_scoped(scope, move || scene.play(*scenario)).unwrap();
                }
            }
        }
        if is_chosen("INTEROP_SCENARIOS", "everybody") {
            scenarios::everybody_reads_everybody(deployment, &programs);
        }
    });
    if is_chosen("INTEROP_SCENARIOS", "restart") {
        restart::under_load(deployment, &programs);
    }
}

fn is_chosen(variable: &str, name: &str) -> bool {
    std::env::var(variable).map_or(true, |chosen| chosen.split(',').any(|one| one == name))
}
