//! Three pods of a StatefulSet that know each other only by name. Each has a NameServer, a Controller, a member of the
//! DLedger group `raft` and a replica of the Controller-mode group `elected`.

use mqcontainer_protocol::body::route::ClusterInfo;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::json;

use super::{DEFAULTS, start_on};
use crate::support::namespaces::{HostsFile, run_isolated};
use crate::support::network::{Host, LinkCondition, Network};
use crate::support::{TestClient, TestResult, until};

/// The name and `listenPort` of each group.
const GROUPS: [(&str, u16); 2] = [("raft", 10_911), ("elected", 10_921)];

#[test]
fn pods_find_each_other_after_their_names_appear_and_change() -> TestResult<()> {
    run_isolated(|| tokio::runtime::Runtime::new()?.block_on(start_and_replace_a_pod()))
}

async fn start_and_replace_a_pod() -> TestResult<()> {
    let (network, dir) = (Network::create(0, 4)?, tempfile::tempdir()?);
    let names = HostsFile::mount(dir.path())?;
    let ips = |hosts: [Host; 3]| hosts.map(|host| network.network_host(host).ip.to_string());
    // Updates the hosts file. `mq-<pod>.mq` resolves to one pod, and `mq` to all of them, like a headless service.
    let publish = |ips: &[String; 3]| {
        names.set(&ips.iter().enumerate().map(|(pod, ip)| format!("{ip} mq-{pod}.mq mq\n")).collect::<String>())
    };
    let start = |pod: usize, host| start_on(&network, host, &dir.path().join(format!("mq-{pod}")), &configuration(pod));

    // `start` waits for a pod's startup banner, which takes some seconds while the pod cannot reach its peers. The
    // three pods therefore start in parallel.
    let mut pods = std::thread::scope(|scope| {
        let starting = [0, 1, 2].map(|pod| scope.spawn(move || start(pod, Host(pod + 1)).unwrap()));
        Vec::from(starting.map(|thread| thread.join().unwrap()))
    });
    let first = ips([Host(1), Host(2), Host(3)]);
    publish(&first)?;
    check_cluster(&first, "before").await;

    // The pod's host vanishes without closing its connections, and the pod returns elsewhere with its volume.
    for other in [Host::TEST, Host(1), Host(2), Host(4)] {
        network.set_link(Host(3), other, LinkCondition::BLOCKED);
    }
    pods.pop().unwrap().kill()?;
    pods.push(start(2, Host(4))?);
    let second = ips([Host(1), Host(2), Host(4)]);
    publish(&second)?;
    check_cluster(&second, "after").await;
    Ok(())
}

/// Waits until every NameServer lists all six brokers under their names, and until a message that is sent to `topic` in
/// each group has reached all its replicas.
async fn check_cluster(ips: &[String; 3], topic: &str) {
    let peer = TestClient::new();
    let members = async |ip: &str, group: &str| {
        let query = Command { code: request::GET_BROKER_CLUSTER_INFO, ..Command::default() };
        let response = peer.call(&format!("{ip}:9876"), query).await.ok()?;
        let mut cluster: ClusterInfo = json::from_java(&response.body.to_bytes()).ok()?;
        Some(cluster.broker_addr_table.remove(group)?.broker_addrs)
    };
    for (group, port) in GROUPS {
        let expected = [0, 1, 2].map(|pod| format!("mq-{pod}.mq:{port}"));
        for ip in ips {
            let lists_all = async || {
                members(ip, group)
                    .await
                    .is_some_and(|listed| expected.iter().all(|name| listed.values().any(|at| at == name)))
            };
            until(&format!("the NameServer at {ip} lists {group}"), lists_all).await;
        }
        let try_send = async || {
            let master = members(&ips[0], group).await.and_then(|mut listed| listed.remove(&0));
            let Some(pod) = expected.iter().position(|name| Some(name) == master.as_ref()) else { return false };
            peer.send(&format!("{}:{port}", ips[pod]), topic, "x").await.is_ok()
        };
        until(&format!("the master of {group} accepts a message"), try_send).await;
        for ip in ips {
            let replica = format!("{ip}:{port}");
            let has_message = async || peer.own_offsets(&replica, topic).await.is_ok_and(|own| own.max_offset > 0);
            until(&format!("{replica} has the message"), has_message).await;
        }
    }
}

fn configuration(pod: usize) -> String {
    let list = |entry: &dyn Fn(usize) -> String| [0, 1, 2].map(entry).join(";");
    format!(
        "[container]\nnamesrvAddr = \"mq:9876\"\nfetchNameSrvAddrByDnsLookup = true\nfetchNamesrvAddrInterval = 100\n\
         [namesrv]\n\
         [controller]\ncontrollerDLegerGroup = \"c\"\ncontrollerDLegerPeers = \"{}\"\ncontrollerDLegerSelfId = \"n{pod}\"\n\
         controllerStorePath = \"controller\"\n\
         {DEFAULTS}brokerIP1 = \"mq-{pod}.mq\"\n\
         [[broker]]\nbrokerName = \"raft\"\nlistenPort = 10911\nenableDLegerCommitLog = true\ndLegerPeers = \"{}\"\n\
         dLegerSelfId = \"n{pod}\"\n\
         [[broker]]\nbrokerName = \"elected\"\nlistenPort = 10921\nenableControllerMode = true\ncontrollerAddr = \"{}\"\n\
         controllerHeartBeatTimeoutMills = 2000\n",
        list(&|pod| format!("n{pod}-mq-{pod}.mq:9878")),
        list(&|pod| format!("n{pod}-mq-{pod}.mq:10912")),
        list(&|pod| format!("mq-{pod}.mq:9878")),
    )
}
