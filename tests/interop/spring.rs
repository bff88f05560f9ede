//! A Spring Boot application that uses `rocketmq-spring-boot-starter`.

use std::fs;
use std::process::Command;

use crate::{run, server, toolchain};

#[test]
fn spring_boot_starter_sends_and_consumes() {
    let Some(java) = toolchain::java() else { return };
    let class_path = build();
    let server = server::shared(java);
    let mut command = run::jvm(&class_path);
    command.arg(format!("-Duser.home={}", server.directory().display()));
    command.args(["interop.SpringClient", &server.namesrv]);
    run::assert_passes(command, &server);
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
