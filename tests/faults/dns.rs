//! Clusters whose hosts know each other only by name, while DNS is slow or down, or denies their names.

use std::net::TcpListener;
use std::time::Duration;

use mqcontainer_env::Resolver;

use crate::support::cluster::{Cluster, Host, Mode};
use crate::support::name_service::{DnsCondition, NameService};
use crate::support::namespaces::run_isolated;
use crate::support::{TestClient, TestResult, get, until};

/// A send then succeeds only after the remaining slave has connected to the new master.
const TWO_COPIES: &str = "[defaults]\ninSyncReplicas = 2\nminInSyncReplicas = 2";

fn with_dns(body: impl AsyncFnOnce(NameService) -> TestResult<()>) -> TestResult<()> {
    run_isolated(|| tokio::runtime::Runtime::new()?.block_on(body(NameService::start()?)))
}

#[test]
fn controller_mode_fails_over_while_lookups_fail() -> TestResult<()> {
    with_dns(async |dns| {
        let cluster = Cluster::builder(Mode::Controller).host_names(&dns).proxies().settings(TWO_COPIES).start();
        fail_over_and_move(cluster, &dns, DnsCondition::Failing).await
    })
}

#[test]
fn dledger_fails_over_while_lookups_hang() -> TestResult<()> {
    with_dns(async |dns| {
        let cluster = Cluster::builder(Mode::Dledger).host_names(&dns).proxies().start();
        fail_over_and_move(cluster, &dns, DnsCondition::Silent).await
    })
}

#[test]
fn controller_mode_fails_over_while_all_names_are_denied() -> TestResult<()> {
    with_dns(async |dns| {
        let cluster = Cluster::builder(Mode::Controller).host_names(&dns).proxies().settings(TWO_COPIES).start();
        fail_over_and_move(cluster, &dns, DnsCondition::Denying).await
    })
}

/// glibc reports only the result of the last source.
#[test]
fn an_outage_is_no_denial_although_another_source_follows_dns() -> TestResult<()> {
    with_dns(async |dns| {
        dns.set_sources("dns files")?;
        let resolver = Resolver::system();
        dns.set_condition(DnsCondition::Failing);
        assert!(resolver.resolve("during-outage.test:1").await.is_err());
        assert!(!resolver.is_denied("during-outage.test:1"));
        dns.set_condition(DnsCondition::Working);
        assert!(resolver.resolve("deleted.test:1").await.is_err());
        assert!(resolver.is_denied("deleted.test:1"));
        Ok(())
    })
}

/// Kubernetes deletes the name of a pod that has stopped, and gives its address to another pod.
#[test]
fn a_deleted_name_does_not_lead_to_the_next_owner_of_its_address() -> TestResult<()> {
    with_dns(async |dns| {
        let mut cluster = Cluster::builder(Mode::MasterSlave).hosts(2).host_names(&dns).start();
        cluster.host_mut("b").stop();
        dns.delete("b.mq.test");
        let (survivor, namesrv) = (cluster.host("a"), cluster.host("b").namesrv());
        let named = namesrv.replace(&cluster.host("b").ip(), "b.mq.test");
        let gives_up = |line: &str| line.contains("no longer exists") && line.contains(&named);
        until("the address is given up", || async { survivor.log().lines().any(gives_up) }).await;

        let stranger = TcpListener::bind(&namesrv)?;
        stranger.set_nonblocking(true)?;
        // Each attempt to connect looks the name up.
        let before = failed_lookups(survivor).await?;
        until("further attempts are made", || async {
            failed_lookups(survivor).await.is_ok_and(|now| now >= before + 5)
        })
        .await;
        assert!(stranger.accept().is_err(), "the survivor has connected to a stranger");

        dns.publish("b.mq.test", &[cluster.host("b").ip().parse()?]);
        until("the name is used again", || async { stranger.accept().is_ok() }).await;
        Ok(())
    })
}

async fn failed_lookups(host: &Host) -> TestResult<u64> {
    let (_, metrics) = get(host.http().parse()?, "/metrics").await?;
    let sample = metrics.lines().find(|line| line.starts_with("mqcontainer_dns_lookup_failures_total"));
    Ok(sample.and_then(|line| line.rsplit(' ').next()).ok_or("the metric is missing")?.parse()?)
}

/// Kills the master during an outage of DNS, and afterwards starts it at another address.
async fn fail_over_and_move(mut cluster: Cluster, dns: &NameService, outage: DnsCondition) -> TestResult<()> {
    cluster.shell().ok("topic create orders");
    let master = cluster.master();
    let lost = cluster.hosts[master].name.clone();
    dns.set_condition(outage);
    cluster.host_mut(&lost).kill();
    for survivor in cluster.hosts.iter().filter(|host| host.name != lost) {
        await_send(&[survivor.address("proxy.remotingListenPort")]).await;
        await_warning(survivor, &format!("{lost}.mq.test")).await;
        let (_, metrics) = get(survivor.http().parse()?, "/metrics").await?;
        for name in ["mqcontainer_dns_lookup_failures_total", "mqcontainer_dns_failing_names"] {
            let sample = metrics.lines().find(|line| line.starts_with(name)).expect(name);
            assert!(!sample.ends_with(" 0"), "{sample}");
        }
    }

    cluster.publish_host(dns, &lost, "127.0.0.9");
    dns.set_condition(DnsCondition::Working);
    cluster.host_mut(&lost).start();
    let (client, moved_namesrv) = (TestClient::new(), cluster.host(&lost).namesrv());
    until("all replicas have registered at the new address", || async {
        let route = client.route_data(&moved_namesrv, "orders").await;
        route.is_ok_and(|route| route.broker_datas.iter().any(|group| group.broker_addrs.len() == 3))
    })
    .await;
    Ok(())
}

/// The NameServer and the Controller have a host of their own, so no replica's configuration names another replica.
#[test]
fn replicas_resolve_each_other_before_they_need_to() -> TestResult<()> {
    with_dns(async |dns| {
        let mut cluster = Cluster::builder(Mode::Controller).hosts(4).host_names(&dns).settings(TWO_COPIES).build();
        cluster.edit("namesrv.hosts = ['d']\ncontroller.hosts = ['d']\ndefaults.hosts = ['a', 'b', 'c']");
        cluster.edit(&format!("defaults.controllerAddr = '{}'", cluster.host("d").address("controller.listenPort")));
        for host in &cluster.hosts[..3] {
            dns.publish(&format!("{}.ha.test", host.name), &[host.ip().parse()?]);
            cluster.edit(&format!("defaults.on.{0}.brokerIP2 = '{0}.ha.test'", host.name));
        }
        cluster.start();
        cluster.await_ready(3);
        cluster.shell().ok("topic create orders");
        let master = cluster.master();
        let slaves = [1, 2].map(|step| &cluster.hosts[(master + step) % 3]);

        // The warning about a slow answer shows that a host has the address.
        dns.set_condition(DnsCondition::Slow(Duration::from_millis(1200)));
        for (host, other) in [(slaves[0], slaves[1]), (slaves[1], slaves[0])] {
            await_warning(host, &format!("{}.mq.test", other.name)).await;
            await_warning(host, &format!("{}.ha.test", other.name)).await;
        }
        let survivors = slaves.map(|host| host.broker("a"));
        dns.set_condition(DnsCondition::Failing);
        cluster.hosts[master].kill();
        await_send(&survivors).await;
        Ok(())
    })
}

#[test]
fn a_command_waits_for_a_slow_lookup_and_names_a_failed_one() -> TestResult<()> {
    with_dns(async |dns| {
        let cluster = Cluster::builder(Mode::MasterSlave).hosts(1).host_names(&dns).start();
        // This is longer than the timeout of a connection.
        dns.set_condition(DnsCondition::Slow(Duration::from_millis(3100)));
        cluster.shell().ok("topic create orders");
        for (condition, line, cause) in [
            (DnsCondition::Failing, "topic list", "cannot resolve a.mq.test"),
            (DnsCondition::Silent, "topic list --timeout 100ms", "no answer from DNS"),
        ] {
            dns.set_condition(condition);
            let exited = cluster.shell().run(line);
            assert!(exited.code != 0 && exited.stderr.contains(cause), "{exited:?}");
        }
        Ok(())
    })
}

async fn await_send(addresses: &[String]) {
    let client = TestClient::new();
    until("a send is acknowledged", || async {
        let sends = addresses.iter().map(|address| client.send(address, "orders", "x"));
        futures_util::future::join_all(sends).await.iter().any(Result::is_ok)
    })
    .await;
}

async fn await_warning(host: &Host, name: &str) {
    let is_warning = |line: &str| line.contains("lookups of a host name fail or are slow") && line.contains(name);
    until(&format!("{} warns about {name}", host.name), || async { host.log().lines().any(is_warning) }).await;
}
