//! The `mqadmin` commands for users and policies in a mixed cluster: `broker-a` has a Java master and an mqcontainer
//! slave, and `broker-b` has an mqcontainer master and slave.

use std::fs;
use std::time::{Duration, Instant};

use crate::run::{ClientProgram, jvm};
use crate::server::{Broker, Implementation, Server, skip_with_java_peer};
use crate::toolchain::{self, Java};

/// Broker settings that enable ACL 2.0 with the initial user `admin`.
pub const ACCESS: &str = r#"authenticationEnabled=true
authorizationEnabled=true
authenticationMetadataProvider=org.apache.rocketmq.auth.authentication.provider.LocalAuthenticationMetadataProvider
authorizationMetadataProvider=org.apache.rocketmq.auth.authorization.provider.LocalAuthorizationMetadataProvider
initAuthenticationUser={"username":"admin","password":"admin-secret"}
innerClientAuthenticationCredentials={"accessKey":"inner","secretKey":"inner-secret"}
"#;

/// A limit that only detects a hang.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(300);

struct MqAdmin<'a> {
    java: &'a Java,
    server: &'a Server,
}

impl MqAdmin<'_> {
    /// Runs commands as `admin` and returns the output of each, or all output if one reports an exception.
    fn run<'l>(&self, lines: impl Iterator<Item = &'l str>) -> Result<Vec<String>, String> {
        let home = self.server.directory();
        let mut command = jvm(&self.java.client_5_5_0);
        command
            .arg(format!("-Duser.home={}", home.display()))
            .arg(format!("-Drocketmq.home.dir={}", home.display()))
            .arg("AdminCommands")
            .args(lines.map(|line| format!("{line} -n {}", self.server.namesrv)));
        let output = ClientProgram::start(command, self.server).expect_success(&[self.server]);
        if output.contains("Exception") {
            return Err(output);
        }
        Ok(output.split("END OF COMMAND").map(str::to_owned).collect())
    }

    /// Runs one paragraph of `users.script`, and returns the first expectation that is not met. In the script, an
    /// indented line `COUNT TEXT` expects that the output of the command above it contains the text that many times.
    fn first_mismatch(&self, paragraph: &str) -> Option<String> {
        let mut outputs = match self.run(paragraph.lines().filter(|line| !line.starts_with(' '))) {
            Ok(outputs) => outputs.into_iter(),
            Err(output) => return Some(output),
        };
        let (mut command, mut output) = ("", String::new());
        for line in paragraph.lines() {
            match line.strip_prefix("  ").and_then(|expectation| expectation.split_once(' ')) {
                None => (command, output) = (line, outputs.next().unwrap()),
                Some((count, text)) if output.matches(text).count() == count.parse::<usize>().unwrap() => {}
                Some(_) => return Some(format!("{command}\n{line}\n{output}")),
            }
        }
        None
    }
}

#[test]
fn slow_mqadmin_manages_the_users_of_a_mixed_cluster() {
    if skip_with_java_peer() {
        return;
    }
    let Some(java) = toolchain::java() else { return };
    let (directory, slave_directory) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let dir = directory.path();
    fs::create_dir(dir.join("conf")).unwrap();
    fs::write(dir.join("conf/tools.yml"), "accessKey: admin\nsecretKey: admin-secret\n").unwrap();
    let broker = |name, id| {
        let role = if id == 0 { "ASYNC_MASTER" } else { "SLAVE" };
        Broker::replica(name, id, &format!("brokerRole={role}\n{ACCESS}"), dir)
    };
    let brokers = [broker("broker-a", 0), broker("broker-a", 1), broker("broker-b", 0), broker("broker-b", 1)];
    let [java_master, slave_of_java, master, slave] = brokers.each_ref().map(Broker::address);
    let mut server = Server::native(dir, brokers[2..].to_vec(), None);
    server.add_java_brokers(java, brokers[..1].to_vec());
    let _slave = Server::single_broker(java, Implementation::Native, slave_directory.path(), &brokers[1], &server);
    let mqadmin = MqAdmin { java, server: &server };

    let script = include_str!("users.script")
        .replace("$JAVA_MASTER", &java_master)
        .replace("$SLAVE_OF_JAVA", &slave_of_java)
        .replace("$MASTER", &master)
        .replace("$SLAVE", &slave);
    for paragraph in script.split("\n\n").filter(|paragraph| !paragraph.starts_with('#')) {
        // A paragraph of queries is repeated until it passes, because slaves receive changes with a delay.
        let is_query = paragraph.starts_with("get") || paragraph.starts_with("list");
        let deadline = Instant::now() + REPLICATION_TIMEOUT;
        while let Some(mismatch) = mqadmin.first_mismatch(paragraph) {
            assert!(is_query && Instant::now() < deadline, "{mismatch}\n{}", server.logs());
        }
    }
}
