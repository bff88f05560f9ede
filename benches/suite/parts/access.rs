//! What do access control and TLS cost?

use std::process::Command;

use crate::Result;
use crate::harness::cluster::{Cluster, Plan};
use crate::harness::process::output;
use crate::harness::{Contender, Load};
use crate::results::{CPU, THROUGHPUT};
use crate::suite::{JAVA, MQCONTAINER, Suite};

/// The password of both users. The brokers are temporary.
const PASSWORD: &str = "benchmark-password";
const AS_ADMIN: [&str; 4] = ["--access-key", "admin", "--secret-key", PASSWORD];
/// An ordinary user, because a super user's requests skip the policies.
const AS_PRODUCER: [&str; 4] = ["--access-key", "producer", "--secret-key", PASSWORD];

/// The protection of the baseline. A workload's name is a protection and a load.
const UNPROTECTED: &str = "Neither";

/// Returns the workload that applies the same load without protection.
pub fn baseline(workload: &str) -> Option<String> {
    workload.split_once(", ").map(|(_, load)| format!("{UNPROTECTED}, {load}"))
}

pub fn run(suite: &Suite) -> Result {
    let without_acl = suite.ok_or_report(MQCONTAINER, suite.plan(MQCONTAINER).start()).inspect(Cluster::suspend);
    let java = suite.java();
    if let Some(java) = java {
        let load = |seconds| java.send_with(Load::Saturated, seconds, "--tls-accept-any-server");
        java.while_running(&mut || suite.warm_up("Java's TLS", 300_000, load))?;
    }
    let with_acl = suite.ok_or_report(MQCONTAINER, start_with_acl(suite.plan(MQCONTAINER))).inspect(Cluster::suspend);
    let java_with_acl = suite.java_plan().and_then(|plan| {
        suite.ok_or_report(JAVA, start_with_acl(plan).and_then(|java| suite.warm_up_with_sends(java)))
    });
    suite.measure_in_rounds(
        without_acl.iter().chain(java).chain(&with_acl).chain(&java_with_acl),
        |cluster, column| {
            // By default, a broker accepts both TLS and plaintext.
            let has_acl = cluster.plan.generator_options == AS_PRODUCER;
            let cases: &[(&str, &str)] =
                if has_acl { &[("ACL", "")] } else { &[(UNPROTECTED, ""), ("TLS", "--tls-accept-any-server")] };
            for (protection, options) in cases {
                for (name, load) in [("synchronous", Load::Synchronous), ("saturated", Load::Saturated)] {
                    let measured = cluster.send_with(load, suite.options.seconds, options)?;
                    column.record_load(&format!("{protection}, {name}"), &[CPU, THROUGHPUT], &measured);
                }
            }
            Ok(())
        },
    );
    Ok(())
}

/// Starts a broker with ACL 2.0 and Java's default strategies, and a user that may send to the topic.
fn start_with_acl(mut plan: Plan) -> Result<Cluster> {
    const PACKAGE: &str = "org.apache.rocketmq.auth";
    plan.generator_options = AS_PRODUCER.into();
    plan.broker_conf = format!(
        "authenticationEnabled=true\nauthorizationEnabled=true\n\
         authenticationMetadataProvider={PACKAGE}.authentication.provider.LocalAuthenticationMetadataProvider\n\
         authorizationMetadataProvider={PACKAGE}.authorization.provider.LocalAuthorizationMetadataProvider\n\
         initAuthenticationUser={{\"username\":\"admin\",\"password\":\"{PASSWORD}\"}}\n"
    );
    let cluster = plan.start()?;
    let run = |arguments: &str, user: &[&str]| {
        let mut command = Command::new(&plan.generator);
        command.current_dir(cluster.dir.path()).args(arguments.split(' ')).args(user);
        output(command.args(["--namesrv", &cluster.namesrv]))
    };
    cluster.write("password", PASSWORD)?;
    run("topic create bench", &AS_ADMIN)?;
    run("user create producer --password-file password", &AS_ADMIN)?;
    run("acl create producer Topic:bench Pub", &AS_ADMIN)?;
    cluster.await_route("bench")?;
    run("send bench text", &AS_PRODUCER)?;
    if run("send bench text", &[]).is_ok() {
        return Err("the broker accepts unsigned sends".into());
    }
    Ok(cluster)
}
