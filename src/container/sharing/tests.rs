//! Tests of the division of CPU time, and of the rules for exhausted resources.

use mqcontainer_admin::internal::{Exhaustion, Resource};
use mqcontainer_protocol::ids::{BrokerId, BrokerIdentity};

use super::*;

fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn identity(name: &str) -> BrokerIdentity {
    BrokerIdentity { cluster: "c".into(), name: name.into(), id: BrokerId::MASTER }
}

fn two_brokers() -> Sample {
    let broker = |name: &str| (identity(name), BrokerSample { address: format!("{name}:1"), ..Default::default() });
    Sample { brokers: ["noisy", "quiet"].map(broker).into(), ..Sample::default() }
}

fn broker<'a>(sample: &'a mut Sample, name: &str) -> &'a mut BrokerSample {
    sample.brokers.get_mut(&identity(name)).unwrap()
}

/// Returns the sample after one more second.
fn after(earlier: &Sample, work: impl Fn(&mut Sample)) -> Sample {
    let mut sample = Sample { taken_at: earlier.taken_at + SAMPLE_INTERVAL, ..earlier.clone() };
    work(&mut sample);
    sample.divide_cpu_since(earlier);
    sample
}

/// Returns the milliseconds that the two brokers and the rest of the process are charged.
fn charges(work: impl Fn(&mut Sample)) -> [u128; 3] {
    let mut sample = after(&two_brokers(), work);
    [broker(&mut sample, "noisy").cpu, broker(&mut sample, "quiet").cpu, sample.other_cpu].map(|cpu| cpu.as_millis())
}

#[test]
fn time_without_a_core_is_not_charged() {
    for (process_cpu, expected) in [(1_000, [700, 100, 200]), (500, [400, 50, 50])] {
        let charged = charges(|sample| {
            (sample.process_cpu, sample.worker_time, sample.pool.cpu) = (millis(process_cpu), millis(800), millis(100));
            broker(sample, "noisy").polled = millis(600);
            broker(sample, "noisy").io.cpu = millis(100);
            broker(sample, "quiet").polled = millis(100);
        });
        assert_eq!(charged, expected);
    }
}

#[test]
fn a_broker_that_waits_for_its_disk_does_not_lower_the_charge_of_its_neighbor() {
    let charged = charges(|sample| {
        (sample.process_cpu, sample.worker_time) = (millis(505), millis(1_500));
        broker(sample, "noisy").polled = millis(500);
        broker(sample, "quiet").polled = millis(5);
        broker(sample, "quiet").blocked = millis(995);
    });
    assert_eq!(charged, [500, 5, 0]);
}

#[test]
fn the_start_of_a_broker_belongs_to_no_broker() {
    let charged = charges(|sample| {
        (sample.process_cpu, sample.worker_time) = (millis(300), millis(300));
        *broker(sample, "noisy") = BrokerSample { polled: millis(300), ..Default::default() };
    });
    assert_eq!(charged, [0, 0, 300]);
}

/// Returns the findings after `work` has been done in each of 31 seconds, and checks when they begin and end.
fn findings(work: impl Fn(&mut Sample)) -> Vec<String> {
    let sizes = SharedResources { worker_threads: 1, cores: 2, io_threads: 4, ..SharedResources::default() };
    let (mut judge, mut sample, mut report) = (Judge::new(sizes, 3), two_brokers(), ResourceReport::default());
    for _ in 0..31 {
        assert_eq!(report.resources.exhausted, []);
        let next = after(&sample, &work);
        report = judge.report(&sample, &next);
        sample = next;
    }
    for idle_seconds in 1..=10 {
        let next = after(&sample, |_| ());
        let expected = if idle_seconds < 10 { &report.resources.exhausted[..] } else { &[] };
        assert_eq!(judge.report(&sample, &next).resources.exhausted, expected);
        sample = next;
    }
    for resource in Resource::ALL {
        let parts: f64 = report.brokers.values().map(|usage| resource.amount_in(usage)).sum();
        let rest = resource.amount_in(&report.resources.total) - resource.amount_in(&report.resources.other);
        assert!((parts - rest).abs() < 0.01, "{resource:?}: {parts} and {rest}");
    }
    report.resources.findings(&"host a").iter().map(ToString::to_string).collect()
}

fn assert_one_finding(findings: &[String], parts: [&str; 3]) {
    assert!(matches!(findings, [only] if parts.iter().all(|part| only.contains(part))), "{findings:?}");
}

#[test]
fn busy_workers_name_their_largest_user() {
    let load = |polled, waited| {
        findings(move |sample| {
            sample.process_cpu += millis(1_000);
            sample.worker_time += millis(1_000);
            broker(sample, "noisy").polled += millis(polled);
            broker(sample, "quiet").queue_waits.total += millis(waited);
        })
    };
    let user = "noisy (noisy:1) is the largest user, with 80% of the process's CPU time. Set or lower its quota.";
    assert_one_finding(&load(800, 500), ["worker threads of host a", user, "serverWorkerThreads if cores are free"]);
    assert_one_finding(
        &load(100, 500),
        ["worker threads", "90% of the process's CPU time belongs to no broker", "Proxy"],
    );
    assert_eq!(load(800, 0), [""; 0], "nobody waits");
}

#[test]
fn a_short_burst_does_not_change_the_largest_user() {
    let found = findings(|sample| {
        sample.process_cpu += millis(1_000);
        sample.worker_time += millis(1_000);
        // Something else, such as the status page, takes the workers in the last seconds.
        let polled = if sample.taken_at < millis(27_000) { 800 } else { 30 };
        broker(sample, "noisy").polled += millis(polled);
        broker(sample, "quiet").queue_waits.total += millis(500);
    });
    assert_one_finding(&found, ["worker threads", "noisy (noisy:1)", "is the largest user"]);
}

#[test]
fn one_broker_can_exhaust_the_pool_although_it_leaves_a_thread() {
    let load = |busy| {
        findings(move |sample| {
            sample.pool.busy += millis(busy);
            sample.pool.waited += millis(2_000);
            broker(sample, "noisy").io.busy += millis(busy);
        })
    };
    assert_one_finding(&load(3_000), ["I/O pool of host a", "noisy (noisy:1)", "limits.io_threads"]);
    assert_eq!(load(2_000), [""; 0]);
}

#[test]
fn memory_is_exhausted_only_by_refusals_at_the_shared_limit() {
    let load = |for_memory| {
        findings(move |sample| {
            sample.request_bytes = 1_000;
            broker(sample, "noisy").request_bytes = 900;
            broker(sample, "quiet").refused += 1;
            broker(sample, "quiet").refused_for_memory += for_memory;
        })
    };
    assert_one_finding(&load(1), ["request memory of host a", "noisy (noisy:1)", "limits.inbound_bytes"]);
    assert_eq!(load(0), [""; 0]);
}

#[test]
fn another_largest_user_is_no_new_exhaustion() {
    let report = |user: &str, resources: &[Resource]| {
        let exhausted = resources.iter().map(|&resource| Exhaustion {
            resource,
            largest_user: Some(user.to_owned()),
            largest_user_address: Some(format!("{user}:1")),
            largest_ratio: 0.5,
        });
        let resources = SharedResources { exhausted: exhausted.collect(), ..SharedResources::default() };
        ResourceReport { resources, ..ResourceReport::default() }
    };
    let before = report("a", &[Resource::WorkerThreads, Resource::IoPool]);
    let after = report("b", &[Resource::IoPool, Resource::RequestMemory]);
    let only_in = |one: &ResourceReport, other: &ResourceReport| {
        Vec::from_iter(one.exhausted_except_in(other).map(|it| it.resource))
    };
    assert_eq!(only_in(&after, &before), [Resource::RequestMemory]);
    assert_eq!(only_in(&before, &after), [Resource::WorkerThreads]);
}
