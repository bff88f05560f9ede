//! Java's scenarios with the library 5.2.2. Unlike 5.2.0, it has a lite simple consumer, keeps its attempt id until it
//! has received messages, and reconnects after failed heartbeats.

use super::deployment::Layout;
use super::language::{Language, java};
use super::run_programs;
use super::scenarios::JAVA_5_2_2_SCENARIOS;

#[test]
fn slow_with_a_proxy_colocated_with_brokers() {
    run(Layout::Colocated);
}

#[test]
fn slow_with_a_standalone_proxy_and_native_brokers() {
    run(Layout::StandaloneWithNative);
}

#[test]
fn slow_with_a_standalone_proxy_and_a_java_broker() {
    run(Layout::StandaloneWithJava);
}

fn run(layout: Layout) {
    let Some(command) = java("5.2.2") else { return };
    run_programs(layout, vec![(Language::Java, command)], JAVA_5_2_2_SCENARIOS);
}
