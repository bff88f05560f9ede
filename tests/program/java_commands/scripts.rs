//! Tests of the scripts that have Java's command names, such as `mqbroker`, and of commands that end without starting a
//! server.
//!
//! A "mount" is a directory beside ROCKETMQ_HOME that is named after another RocketMQ version, and into whose `conf` a
//! deployment mounts its files. Those files take precedence over the ones in ROCKETMQ_HOME.

use std::fs;

use super::{SCRIPTS, on_new_host};
use crate::support::TestResult;
use crate::support::shell::Exited;

#[test]
fn scripts_find_the_binary_and_pass_their_arguments_unchanged() -> TestResult<()> {
    on_new_host(|host| {
        fs::remove_file(host.bin().join("mqcontainer"))?;
        let install = |dir: &str| {
            host.write(
                &format!("{dir}/mqcontainer"),
                &format!("#!/bin/sh\nprintf '%s|' {dir} \"$ROCKETMQ_HOME\" \"$@\""),
            );
            host.run(&format!("chmod +x ~/{dir}/mqcontainer")).ok();
        };
        let home = host.path("rocketmq-5.5.0").canonicalize()?.display().to_string();
        install("path");
        for entry in fs::read_dir(SCRIPTS)? {
            let name = entry?.file_name().into_string().unwrap();
            let output = host.run(&format!("PATH=$PATH:~/path ./{name} -n 'a:1;b:2' '' '* x'")).ok();
            assert_eq!(output, format!("path|{home}|{name}|-n|a:1;b:2||* x|"));
        }
        install("rocketmq-5.5.0/bin");
        let through_link = "ln -s \"$PWD/mqbroker\" ~/path/link && cd / && PATH=$PATH:~/path ~/path/link";
        assert_eq!(host.run(through_link).ok(), format!("rocketmq-5.5.0/bin|{home}|mqbroker|"));
        install("chosen");
        let output = host.run("MQCONTAINER=~/chosen/mqcontainer ROCKETMQ_HOME=/other sh mqbroker").ok();
        assert_eq!(output, "chosen|/other|mqbroker|");
        Ok(())
    })
}

#[test]
fn commands_print_their_configuration_or_a_clear_error() -> TestResult<()> {
    on_new_host(|host| {
        let has_line = |result: Exited, line: &str| result.ok().lines().any(|printed| printed == line);
        host.write("b.conf", "brokerName=b\nnamesrvAddr=localhost:1\n");
        assert!(has_line(host.run("sh mqbroker -c ~/b.conf -n localhost:2 -m"), "namesrvAddr=localhost:2"));
        assert!(has_line(host.run("sh mqbroker -c ~/b.conf -p"), "maxMessageSize=4194304"));
        assert!(!has_line(host.run("sh mqbroker -c ~/b.conf -m"), "maxMessageSize=4194304"));
        let host_name = host.run("uname -n").ok();
        assert!(has_line(host.run("sh mqbroker -m"), &format!("brokerName={}", host_name.trim())));
        assert!(has_line(host.run("sh mqnamesrv -p"), "listenPort=9876"));
        assert!(has_line(host.run("sh mqcontroller -p"), "controllerDLegerSelfId=n0"));
        assert!(has_line(host.run("sh mqbrokercontainer -m"), "listenPort=10811"));
        assert!(host.run("sh mqproxy -h").ok().contains("-pc, --proxyConfigPath"));

        host.run("sh mqbroker -x").expect(1, "unknown option \"-x\"");
        host.run("sh mqbroker -c missing.conf").expect(1, "missing.conf: No such file");
        host.run("sh mqbroker -n nonsense").expect(1, "-n:1");
        host.run("sh mqproxy -n localhost:1 -pm sideways").expect(1, "proxyMode");
        host.run("sh mqshutdown").expect(1, "broker | namesrv");
        assert!(!host.path("store").exists() && !host.path("logs").exists());
        Ok(())
    })
}

#[test]
fn mounts_apply_to_mqadmin_and_are_ignored_in_a_world_writable_directory() -> TestResult<()> {
    on_new_host(|host| {
        host.write("rocketmq-5.5.0/conf/broker.conf", "brokerName=stock\n");
        host.write("rocketmq-5.3.1/conf/broker.conf", "brokerName=mounted\n");
        host.write("rocketmq-5.3.1/conf/tools.yml", "accessKey: [");
        let print_config = || host.run("sh mqbroker -c ../conf/broker.conf -m").ok();
        assert!(print_config().contains("brokerName=mounted"));
        host.run("sh mqadmin topicList -n localhost:1").expect(2, "rocketmq-5.3.1/conf/tools.yml");

        host.run("chmod 1777 ~").ok();
        assert!(print_config().contains("brokerName=stock"));
        Ok(())
    })
}
