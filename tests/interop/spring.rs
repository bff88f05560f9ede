//! A Spring Boot application that uses `rocketmq-spring-boot-starter`.

use std::fs;
use std::process::Command;

use mqcontainer_env::ChildProcess;

use crate::support::shell::{Exited, Shell};
use crate::support::until;
use crate::{run, server, toolchain};

#[test]
fn slow_spring_boot_starter_sends_and_consumes() {
    let Some(java) = toolchain::java() else { return };
    let class_path = build();
    let server = server::shared(java);
    let mut command = run::jvm(&class_path);
    command.arg(format!("-Duser.home={}", server.directory().display()));
    command.args(["interop.SpringClient", &server.namesrv]);
    run::assert_passes(command, &server);
}

/// Returns the code block in `language` of the manual's page.
fn block_of_page(language: &str) -> &'static str {
    let page = include_str!("../../docs/getting-started/spring-boot.md");
    page.split("```").find_map(|block| block.strip_prefix(language)).expect("the page has such a block").trim()
}

#[tokio::test]
async fn slow_the_application_of_the_manual_receives_its_message() {
    if server::skip_with_java_peer() || toolchain::java().is_none() {
        return;
    }
    let pom = include_str!("spring/pom.xml");
    assert!(block_of_page("xml").lines().all(|line| pom.contains(line)), "the page names another starter");
    let class_path = format!("{}:classes", build());
    let server = server::Server::with_built_in_config();
    let dir = server.directory();
    fs::write(dir.join("Shop.java"), block_of_page("java")).unwrap();
    let properties = block_of_page("properties").replace("127.0.0.1:9876", &server.namesrv);
    fs::write(dir.join("application.properties"), properties).unwrap();
    let mut javac = Command::new("javac");
    javac.args(["-proc:none", "-cp", &class_path, "-d", "classes", "Shop.java"]);
    Exited::run(javac.current_dir(dir), b"").ok();

    let shell = Shell::new(&server.namesrv);
    shell.ok("status --wait 10m --brokers 5");
    shell.ok(block_of_page("console").trim_start_matches("$ mqcontainer "));
    let mut command = run::jvm(&class_path);
    command.current_dir(dir).arg(format!("-Duser.home={}", dir.display()));
    command.args(["shop.Shop", "--rocketmq.producer.send-message-timeout=60000"]);
    let mut shop = ChildProcess::start(&mut command, &dir.join("shop.log")).unwrap();
    until("the application receives its message or fails", || {
        let has_result = ["received tea", "Exception in thread"].iter().any(|text| shop.output().contains(*text));
        std::future::ready(has_result || shop.has_exited())
    })
    .await;
    assert!(shop.output().contains("received tea"), "{}", shop.output());
}

/// Builds the application and returns its class path.
fn build() -> String {
    let _lock = toolchain::lock_maven();
    let build = toolchain::build_cached("spring", |source, build| {
        let mut mvn = Command::new("mvn");
        mvn.args(["-B", "-q", "process-classes"]).arg(format!("-Dinterop.build={}", build.display()));
        mvn.current_dir(source);
        mvn
    });
    let jars = fs::read_to_string(build.join("spring/classpath")).expect("Maven wrote the class path");
    format!("{}:{}", build.join("spring/classes").display(), jars.trim())
}
