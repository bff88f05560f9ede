//! Who may use the ports of a cluster that requires no credentials. Each machine is a network namespace of the test.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;

use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::forwarded;
use mqcontainer_protocol::headers::namesrv::route_query;
use mqcontainer_protocol::ids::{BrokerId, BrokerIdentity};
use mqcontainer_protocol::raft::GREETING;
use mqcontainer_protocol::topic_name::SELF_TEST;
use mqcontainer_proxy::api::{Code, HeartbeatResponse};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use crate::support::cluster::{Cluster, Host, Mode};
use crate::support::name_service::{DnsCondition, NameService};
use crate::support::namespaces::run_isolated;
use crate::support::network::{self, Network};
use crate::support::raw_connection::RawConnection;
use crate::support::requests::command;
use crate::support::{DEADLINE, TestClient, TestResult, get, grpc, until};

/// The byte with which a replication or Raft port refuses a peer.
const LINK_REFUSAL: u8 = 0xA7;

/// What a Java slave with an empty log sends first.
const SLAVE_HELLO: [u8; 8] = [0; 8];

/// Every optional port, and a broker in each mode with a port of its own.
const ALL_PORTS: &str = "
    container.listenPort = 10811
    controller.listenPort = 9878
    namesrv = { listenPort = 9876, networks.ports = ['outside=19876'] }
    proxy = { grpcServerPort = 8081, remotingListenPort = 8080 }
    [[broker]]
    brokerName = 'a'
    listenPort = 10911
    metricsExporterType = 'PROM'
    metricsPromExporterHost = '0.0.0.0'
    metricsPromExporterPort = 5558
    [[broker]]
    brokerName = 'd'
    listenPort = 20911
    enableControllerMode = false
    enableDLegerCommitLog = true
    raft.election_timeout_millis = '3000;4000'";

#[derive(Clone, Copy, Debug)]
enum Protocol {
    Remoting,
    Grpc,
    Http,
    Replication,
    Raft,
}

/// What each port of [`ALL_PORTS`] speaks.
fn protocols() -> BTreeMap<u16, &'static [Protocol]> {
    use Protocol::*;
    let mut protocols: BTreeMap<u16, &[Protocol]> = BTreeMap::new();
    protocols.extend([10811, 10809, 9876, 19876, 9878, 10911, 10909, 20911, 20909].map(|it| (it, &[Remoting][..])));
    protocols.insert(8080, &[Remoting, Grpc]);
    protocols.insert(8081, &[Grpc]);
    protocols.insert(5557, &[Http]);
    protocols.insert(5558, &[Http]);
    protocols.insert(10912, &[Replication]);
    protocols.insert(20912, &[Replication, Raft]);
    protocols
}

/// Returns the TCP ports on which the kernel listens in the network namespace of `host`.
fn listening_ports(host: &Host) -> BTreeSet<u16> {
    const LISTEN: &str = "0A";
    let tables = ["tcp", "tcp6"].map(|table| fs::read_to_string(format!("/proc/{}/net/{table}", host.pid())));
    let rows =
        tables.iter().flatten().flat_map(|table| table.lines()).map(|row| Vec::from_iter(row.split_whitespace()));
    let port = |address: &str| u16::from_str_radix(address.rsplit(':').next().unwrap(), 16).unwrap();
    rows.filter(|row| row[3] == LISTEN).map(|row| port(row[1])).collect()
}

/// Runs `body` in a thread whose connections come from `machine`.
fn on(network: &Network, machine: network::Host, body: impl AsyncFnOnce() -> TestResult<()> + Send) {
    network.run_on(machine, || {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(body()).unwrap();
    });
}

fn with_network(machines: usize, body: impl FnOnce(&Network) -> TestResult<()>) -> TestResult<()> {
    run_isolated(|| tokio::runtime::Runtime::new()?.block_on(async { body(&Network::create(0, machines)?) }))
}

fn address_of(host: &Host, port: u16) -> SocketAddr {
    SocketAddr::new(host.ip().parse().unwrap(), port)
}

#[track_caller]
fn assert_names_both_remedies(text: &str) {
    assert!(text.contains("trusted_networks") && text.contains("mqcontainer secure"), "{text}");
}

/// Sends a request that reads only.
async fn serves(connection: &mut RawConnection) -> TestResult<bool> {
    let Command { code, remark, .. } = connection.call(&command(request::GET_BROKER_CONFIG, &[])).await?;
    let refusal = remark.filter(|remark| remark.contains("may not use this port"));
    refusal.iter().for_each(|remark| assert_names_both_remedies(remark));
    assert!(refusal.is_none() || code == response::NO_PERMISSION, "{code}");
    Ok(refusal.is_none())
}

async fn serves_grpc(client: &grpc::Client) -> bool {
    let status = client.call::<HeartbeatResponse>("QueryRoute", &grpc::route_request("t")).await.status.unwrap();
    let is_refused = status.code() == Code::Forbidden;
    if is_refused {
        assert_names_both_remedies(&status.message);
    }
    !is_refused
}

/// A port that admits the link responds, or closes it because it has ended or the broker is no master.
async fn serves_link(address: SocketAddr, hello: &[u8]) -> TestResult<bool> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(hello).await?;
    stream.shutdown().await?;
    Ok(timeout(DEADLINE, stream.read_u8()).await?.ok() != Some(LINK_REFUSAL))
}

async fn is_served(address: SocketAddr, protocol: Protocol) -> TestResult<bool> {
    match protocol {
        Protocol::Remoting => serves(&mut RawConnection::connect(&address.to_string()).await?).await,
        Protocol::Grpc => Ok(serves_grpc(&grpc::Client::connect_to(address, "probe").await).await),
        Protocol::Replication => serves_link(address, &SLAVE_HELLO).await,
        Protocol::Raft => serves_link(address, &GREETING.to_be_bytes()).await,
        Protocol::Http => {
            let (status, body) = get(address, "/metrics").await?;
            if status != 200 {
                assert_eq!(status, 403);
                assert_names_both_remedies(&body);
            }
            Ok(status == 200)
        }
    }
}

#[test]
fn every_listener_serves_named_servers_and_trusted_networks_but_no_stranger() -> TestResult<()> {
    with_network(4, |network| {
        let (trusted, stranger) = (network::Host::TEST, network::Host(4));
        let stranger_ip = network.network_host(stranger).ip;
        let mut cluster = Cluster::builder(Mode::Controller).proxies().settings(ALL_PORTS).build();
        cluster.move_into(network);
        cluster.start();
        cluster.await_ready(6);
        for (index, host) in cluster.hosts.iter().enumerate() {
            assert_eq!(listening_ports(host), protocols().into_keys().collect(), "a new port needs a protocol here");
            let (itself, named_server) = (network::Host(1 + index), network::Host(1 + (index + 1) % 3));
            for machine in [stranger, itself, named_server, trusted] {
                on(network, machine, async || {
                    for (port, protocols) in protocols() {
                        for protocol in protocols {
                            let is_served = is_served(address_of(host, port), *protocol).await?;
                            assert_eq!(is_served, machine != stranger, "{protocol:?} on {port} from {machine:?}");
                        }
                    }
                    Ok(())
                });
            }
            on(network, trusted, async || {
                let (_, metrics) = get(host.http().parse()?, "/metrics").await?;
                let counts = metrics.lines().filter(|line| line.starts_with("mqcontainer_untrusted_refusals_total{"));
                let counts = Vec::from_iter(counts.map(|line| line.rsplit(' ').next().unwrap().parse().unwrap()));
                assert!(!counts.contains(&0), "{counts:?}");
                assert_eq!(counts.iter().sum::<usize>(), protocols().values().map(|it| it.len()).sum::<usize>());
                let is_logged = |line: &str| line.contains("not trusted") && line.contains(&stranger_ip.to_string());
                until("the log names the stranger", async || host.log().lines().any(is_logged)).await;
                assert!(host.log().matches("not trusted").count() < counts.iter().sum::<usize>() / 2);
                Ok(())
            });
        }

        let (host, master) = (cluster.host("a"), cluster.hosts[cluster.master()].broker("a"));
        on(network, stranger, async || {
            for probe in ["/livez", "/readyz", "/servingz"] {
                assert_eq!(get(host.http().parse()?, probe).await?.0, 200, "{probe}");
            }
            for port in [10911, 8080] {
                let mut connection = RawConnection::connect(&address_of(host, port).to_string()).await?;
                connection.stream.write_all(b"PROXY TCP4 127.0.0.1 127.0.0.1 4000 10911\r\n").await?;
                assert!(!serves(&mut connection).await?, "{port}");
            }
            Ok(())
        });
        // A replica that relays for a stranger does not lend its standing.
        on(network, network::Host(1), async || {
            let broker = BrokerIdentity { cluster: "DefaultCluster".into(), name: "a".into(), id: BrokerId(1) };
            let mut link = RawConnection::connect(&master).await?;
            let opened = link.call(&forwarded::open_request(&broker, (stranger_ip, 4000).into())).await?;
            assert_eq!(opened.code, response::SUCCESS, "{opened:?}");
            assert!(!serves(&mut link).await?);
            Ok(())
        });
        Ok(())
    })
}

/// Starts a host with one master, as machine 1.
fn start_one_host(network: &Network, settings: &str) -> Cluster {
    let mut cluster = Cluster::builder(Mode::MasterSlave).hosts(1).proxies().settings(settings).build();
    cluster.move_into(network);
    cluster.start();
    cluster.host("a").await_ready();
    cluster
}

fn ha_address(host: &Host) -> SocketAddr {
    address_of(host, host.broker("a").parse::<SocketAddr>().unwrap().port() + 1)
}

async fn assert_closes(connection: &mut RawConnection) {
    let result = connection.next_response().await;
    assert!(result.as_ref().is_err_and(|error| !error.is::<Elapsed>()), "{result:?}");
}

#[test]
fn a_reload_judges_the_open_connections_again() -> TestResult<()> {
    with_network(2, |network| {
        let cluster = start_one_host(network, "security.trusted_networks = []");
        let (host, client) = (cluster.host("a"), network::Host(2));
        let reload = |networks: String, risk: &str| {
            cluster.edit(&format!("security.trusted_networks = '{networks}'"));
            on(network, network::Host(1), async || {
                let output = host.run("reload --yes").ok();
                assert!(output.contains(risk) && !output.contains("pending"), "{output}");
                Ok(())
            });
        };
        on(network, client, async || {
            let mut at_broker = RawConnection::connect(&host.broker("a")).await?;
            let mut at_proxy = grpc::Client::connect_to(host.address("proxy.grpcServerPort").parse()?, "c").await;
            assert!(!serves(&mut at_broker).await? && !serves_grpc(&at_proxy).await);

            reload(network.network_host(client).ip.to_string(), "trusted_networks can open access");
            assert!(serves(&mut at_broker).await? && serves_grpc(&at_proxy).await);
            let mut slave = TcpStream::connect(ha_address(host)).await?;
            slave.write_all(&SLAVE_HELLO).await?;
            assert_ne!(timeout(DEADLINE, slave.read_u8()).await??, LINK_REFUSAL);

            cluster.edit("security.trusted_networks = []");
            host.run("reload --yes").expect(2, "run the command on one of the hosts");
            assert!(serves(&mut at_broker).await?);

            reload(String::new(), "trusted_networks can refuse");
            assert_closes(&mut at_broker).await;
            let _how_it_ended = timeout(DEADLINE, &mut at_proxy.connection).await?;
            // A silent slave would be dropped in the end anyway.
            until("the link is closed", async || host.log().contains("closing a replication or Raft link")).await;
            let _how_it_ended = timeout(DEADLINE, slave.read_to_end(&mut Vec::new())).await?;
            Ok(())
        });
        Ok(())
    })
}

#[test]
fn the_standing_of_a_name_follows_its_address_and_outlasts_a_dns_outage() -> TestResult<()> {
    with_network(3, |network| {
        let [server, old, new] = [1, 2, 3].map(network::Host);
        let mut dns = None;
        on(network, server, async || NameService::start().map(|service| dns = Some(service)));
        let dns = dns.unwrap();
        let publish = |machine| dns.publish("pod.test", &[network.network_host(machine).ip]);
        publish(old);
        let cluster = start_one_host(network, "hosts.pod = { id = 1, address = 'pod.test' }");
        let (host, namesrv) = (cluster.host("a"), cluster.host("a").namesrv().parse()?);
        on(network, old, async || {
            let mut connection = RawConnection::connect(&host.namesrv()).await?;
            assert!(serves(&mut connection).await?);
            publish(new);
            on(network, new, async || {
                until("the new address is served", async || is_served(namesrv, Protocol::Remoting).await.unwrap())
                    .await;
                Ok(())
            });
            assert_closes(&mut connection).await;
            dns.set_condition(DnsCondition::Failing);
            // Each refusal causes a lookup.
            until("a lookup has failed", async || {
                assert!(!is_served(namesrv, Protocol::Remoting).await.unwrap());
                host.log().contains("last known addresses")
            })
            .await;
            Ok(())
        });
        on(network, new, async || {
            assert!(is_served(namesrv, Protocol::Remoting).await?);
            dns.delete("pod.test");
            dns.set_condition(DnsCondition::Working);
            until("the deleted name is refused", async || !is_served(namesrv, Protocol::Remoting).await.unwrap()).await;
            Ok(())
        });
        Ok(())
    })
}

#[test]
fn users_on_a_broker_open_only_its_own_ports_and_the_routes() -> TestResult<()> {
    const USERS: &str = r#"
        security = { access_key = 'container', secret_key = 'container-secret' }
        [defaults]
        authenticationEnabled = true
        authorizationEnabled = true
        initAuthenticationUser = '{"username":"root","password":"root-secret"}'"#;
    with_network(2, |network| {
        let cluster = start_one_host(network, USERS);
        let host = cluster.host("a");
        on(network, network::Host(2), async || {
            let (unsigned, read) = (TestClient::new(), || command(request::GET_BROKER_CONFIG, &[]));
            let user = unsigned.signing_as("root", "root-secret");
            user.call(&host.broker("a"), read()).await?;
            unsigned.call(&host.namesrv(), route_query(SELF_TEST)).await?;
            assert!(!is_served(ha_address(host), Protocol::Replication).await?);
            for address in [host.namesrv(), host.container(), host.address("proxy.remotingListenPort")] {
                for client in [&unsigned, &user, &unsigned.signing_as("container", "wrong-secret")] {
                    assert_names_both_remedies(&client.call_any_code(&address, read()).await?.remark.unwrap());
                }
            }
            unsigned.signing_as("container", "container-secret").call(&host.container(), read()).await?;
            Ok(())
        });
        Ok(())
    })
}
