//! Access control benchmark: the cost of signatures and of TLS for a 1 KiB send, in mqcontainer and in Java.
//!
//! ```text
//! cargo bench --bench access                       mqcontainer and Java 5.5.0 (needs java and mvn), about 10 minutes
//! cargo bench --bench access -- --previous FILE    also an earlier release, to show the cost when both are off
//! cargo bench --bench access -- --quick --no-java  smoke test
//! ```
//!
//! Each case has a broker of its own. The cases take turns in each round, while the other brokers are suspended.

#![allow(clippy::disallowed_methods, reason = "a bench starts processes and waits for them")]
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a bench that cannot continue panics")]

#[path = "harness/mod.rs"]
mod harness;

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use clap::Parser;
use serde::Serialize;

use harness::deployment::{Deployment, Group, Kind, Plan};
use harness::generator::{Generator, Load, millis};
use harness::machine::{self, Machine};
use harness::replicated::Settings;
use harness::table::{FAILED, MetricSpec, Table};
use harness::{output, process};

const TOPIC: &str = "bench";
/// The password of both users. The brokers are temporary.
const PASSWORD: &str = "benchmark-password";
/// The command-line options that sign requests as the super user.
const ADMIN_CREDENTIALS_CONFIG: [&str; 4] = ["--access-key", "admin", "--secret-key", PASSWORD];
/// The options that sign the measured sends as an ordinary user, because a super user's requests skip the policies.
const AS_PRODUCER: [&str; 4] = ["--access-key", "producer", "--secret-key", PASSWORD];

/// Measures the cost of access control and of TLS
#[derive(Parser)]
struct Arguments {
    #[command(flatten)]
    settings: Settings,
    /// An earlier release of mqcontainer, measured without access control and TLS
    #[arg(long, value_name = "FILE")]
    previous: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
enum Protection {
    None,
    Acl,
    Tls,
}

/// One column of the results.
#[derive(Clone, Copy, PartialEq, Serialize)]
struct Case {
    server: &'static str,
    protection: Protection,
}

#[derive(Serialize)]
struct Sample {
    case: Case,
    load_average: f64,
    saturated: Load,
    synchronous: Load,
}

const METRICS: [MetricSpec<Sample, f64>; 5] = [
    ("Saturated: CPU", "µs", |sample| sample.saturated.cpu_us_per_message),
    ("Saturated", "messages/s", |sample| sample.saturated.messages_per_s),
    ("Synchronous: CPU", "µs", |sample| sample.synchronous.cpu_us_per_message),
    ("Synchronous", "messages/s", |sample| sample.synchronous.messages_per_s),
    (FAILED, "", |sample| sample.saturated.failed + sample.synchronous.failed),
];

fn main() {
    let Arguments { settings, previous } = Arguments::parse();
    let settings = settings.with_quick_overrides();
    let plan = |kind, java| settings.plan(kind, Group::Masters, 1, String::new(), java);
    let java = (!settings.no_java).then(process::java_class_path);
    let mut servers = vec![("mqcontainer", plan(Kind::OneContainer, None))];
    servers.extend(java.as_deref().map(|java| ("Java", plan(Kind::JavaContainer, Some(java)))));
    let mut brokers = Vec::new();
    if let Some(server) = previous {
        let case = Case { server: "Previous release", protection: Protection::None };
        brokers.push(Broker::start(case, Plan { server, ..plan(Kind::OneContainer, None) }, &settings));
    }
    for (server, plan) in servers {
        for protection in [Protection::None, Protection::Acl, Protection::Tls] {
            brokers.push(Broker::start(Case { server, protection }, plan.clone(), &settings));
        }
    }
    let mut samples = Vec::new();
    for round in 1..=settings.rounds {
        eprintln!("round {round} of {}", settings.rounds);
        samples.extend(brokers.iter_mut().map(Broker::measure));
    }
    let cases: Vec<Case> = brokers.iter().map(|broker| broker.case).collect();
    let table = Table::new(&cases, &samples, |sample| sample.case, &METRICS);
    let machine = Machine::now();
    println!("{}\n{}", table.markdown(|case| format!("{}, {:?}", case.server, case.protection), None), machine.line());
    let report = serde_json::json!({ "command": machine::command("access"), "machine": machine, "samples": samples });
    output::publish(&settings.out("access"), "bench/access.json", &format!("{report:#}\n"));
}

/// The broker of one case. It is suspended between its measurements.
struct Broker<'a> {
    case: Case,
    deployment: Deployment,
    settings: &'a Settings,
}

impl<'a> Broker<'a> {
    fn start(case: Case, plan: Plan, settings: &'a Settings) -> Broker<'a> {
        eprintln!("starting {}, {:?}", case.server, case.protection);
        let conf = if case.protection == Protection::Acl { access_control_keys() } else { String::new() };
        let broker = Broker { case, deployment: Deployment::start(&Plan { conf, ..plan }), settings };
        if case.protection == Protection::Acl {
            broker.create_producer();
        }
        if broker.deployment.kind.is_java() && !settings.quick {
            broker.send(&["--mode", "async", "--warmup", "steady", "--duration", "100ms"]);
        }
        broker.deployment.pause();
        broker
    }

    fn create_producer(&self) {
        let succeeds = |arguments: &[&str], user: &[&str]| {
            let mut command = Command::new(self.settings.generator());
            command.args(arguments).args(user).args(["--namesrv", &self.deployment.namesrv]);
            command.output().unwrap().status.success()
        };
        let password_file = self.deployment.directory().join("password");
        fs::write(&password_file, PASSWORD).unwrap();
        for arguments in [
            &["topic", "create", TOPIC][..],
            &["user", "create", "producer", "--password-file", password_file.to_str().unwrap()],
            &["acl", "create", "producer", &format!("Topic:{TOPIC}"), "Pub"],
        ] {
            assert!(succeeds(arguments, &ADMIN_CREDENTIALS_CONFIG), "{arguments:?} failed");
        }
        assert!(!succeeds(&["send", TOPIC, "text"], &[]), "the broker accepts unsigned sends");
    }

    fn measure(&mut self) -> Sample {
        self.deployment.resume();
        let (warmup, duration) = (millis(self.settings.warmup), millis(self.settings.seconds));
        let times = ["--warmup", &warmup, "--duration", &duration];
        let inflight = self.settings.inflight.to_string();
        let saturated = self.send(&[&times[..], &["--mode", "async", "--inflight", &inflight]].concat());
        let synchronous = self.send(&times);
        self.deployment.pause();
        Sample { case: self.case, load_average: machine::load_average(), saturated, synchronous }
    }

    fn send(&self, load: &[&str]) -> Load {
        let (namesrv, pids) = (&self.deployment.namesrv, self.deployment.pids());
        let target = ["--topic", TOPIC, "--namesrv", namesrv, "--server-pid", &pids];
        let protection: &[&str] = match self.case.protection {
            Protection::None => &[],
            Protection::Acl => &AS_PRODUCER,
            Protection::Tls => &["--tls"],
        };
        let arguments = [&["send", "--size", "1KiB", "--connections", "16"], load, &target, protection].concat();
        let generator = Generator::start(&self.settings.generator(), self.deployment.directory(), "send", &arguments);
        let load = generator.load().expect("the load generator failed");
        self.deployment.discard_full_files();
        load
    }
}

/// Returns the `.conf` lines that switch on ACL 2.0, with Java's default strategies.
fn access_control_keys() -> String {
    const PACKAGE: &str = "org.apache.rocketmq.auth";
    format!(
        "authenticationEnabled=true\nauthorizationEnabled=true\n\
         authenticationMetadataProvider={PACKAGE}.authentication.provider.LocalAuthenticationMetadataProvider\n\
         authorizationMetadataProvider={PACKAGE}.authorization.provider.LocalAuthorizationMetadataProvider\n\
         initAuthenticationUser={{\"username\":\"admin\",\"password\":\"{PASSWORD}\"}}\n"
    )
}
