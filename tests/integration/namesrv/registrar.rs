//! Tests of broker registration while brokers and NameServers start and stop.
//!
//! The `Registrar` is the part of a container that registers its brokers with the NameServers.

use std::time::Duration;

use mqcontainer::internal::{ActingMasterOptions, NameServerStatus, Registrar, Registration};
use mqcontainer_broker::Members;
use mqcontainer_namesrv::{RouteCounts, Settings};
use mqcontainer_protocol::codes::request as code;
use mqcontainer_protocol::headers::namesrv::route_query;
use mqcontainer_protocol::ids::{BrokerId, BrokerIdentity};

use crate::namesrv::harness::{DEADLINE, Harness, NameServer, registration_body, request};

fn identity(name: &str) -> BrokerIdentity {
    BrokerIdentity { cluster: "c".into(), name: name.into(), id: BrokerId(0) }
}

fn registration(name: &str, data_version: i64, topics: &[&str]) -> Registration {
    Registration {
        identity: identity(name),
        id: BrokerId(0),
        address: format!("{name}:1"),
        ha_address: format!("{name}:2"),
        network_addresses: Default::default(),
        zone: None,
        acting_master: None,
        uses_elections: false,
        holds_data: false,
        generation: Default::default(),
        period: Duration::from_secs(10),
        timeout: Duration::from_secs(10),
        force_register: true,
        credentials: None,
        body: registration_body(data_version, topics),
    }
}

/// Waits until the given number of brokers is registered with each of the NameServers.
async fn wait_for_registered(registrar: &Registrar, wanted: &[(&NameServer, usize)]) {
    let all_registered = |status: &Vec<NameServerStatus>| {
        wanted.iter().all(|(server, brokers)| {
            let address = server.address.to_string();
            status.iter().any(|status| status.address == address && status.registered.len() == *brokers)
        })
    };
    let waited = tokio::time::timeout(DEADLINE, registrar.wait_for_status(all_registered)).await;
    assert!(waited.is_ok(), "{:?}", registrar.status());
}

/// Returns the NameServer's response to a query for all topics, formatted as `code | body`.
async fn topic_list(harness: &Harness, server: &NameServer) -> String {
    harness.call_formatted(server, request(code::GET_ALL_TOPIC_LIST_FROM_NAMESERVER, &[])).await
}

#[apply(simulated_test!)]
async fn brokers_register_everywhere_despite_an_unreachable_name_server() {
    let home = tempfile::tempdir().unwrap();
    let harness = Harness::new();
    let one = harness.start_name_server(home.path(), 0, Settings::default()).await;
    let two = harness.start_name_server(home.path(), 0, Settings::default()).await;
    // The unreachable NameServer is a port that was bound and released again.
    let unreachable = mqcontainer_remoting::bind(([127, 0, 0, 1], 0).into(), 1).unwrap().local_addr().to_string();
    let list = [one.address.to_string(), unreachable.clone(), two.address.to_string()];
    let registrar = Registrar::start(&list, &harness.env, &harness.transport);

    registrar.update(registration("a", 1, &["T", "U"])).await;
    registrar.update_and_wait(registration("b", 1, &["U", "V"])).await;
    wait_for_registered(&registrar, &[(&one, 2), (&two, 2)]).await;
    let status = registrar.status();
    let unreachable = status.iter().find(|status| status.address == unreachable).unwrap();
    assert_eq!((unreachable.reachable, unreachable.last_success, unreachable.registered.len()), (Some(false), None, 0));
    assert!(unreachable.last_error.is_some());

    // A new topic is registered by the time `update_and_wait` returns.
    registrar.update_and_wait(registration("a", 2, &["T", "U", "W"])).await;
    for server in [&one, &two] {
        assert_eq!(topic_list(&harness, server).await, "0 | {\"topicList\":[\"T\",\"U\",\"V\",\"W\"]}");
    }
    registrar.remove(&identity("a")).await;
    for server in [&one, &two] {
        assert_eq!(topic_list(&harness, server).await, "0 | {\"topicList\":[\"U\",\"V\"]}");
    }
    registrar.stop().await;
    for server in [one, two] {
        assert_eq!(topic_list(&harness, &server).await, "0 | {\"topicList\":[]}");
        assert_eq!(server.handle.route_counts(), RouteCounts { brokers: 0, topics: 0 });
        server.stop().await;
    }
}

#[apply(simulated_test!)]
async fn brokers_register_with_a_restarted_or_added_name_server() {
    let home = tempfile::tempdir().unwrap();
    let harness = Harness::new();
    let first = harness.start_name_server(home.path(), 0, Settings::default()).await;
    let port = first.address.port();
    let registrar = Registrar::start(&[first.address.to_string()], &harness.env, &harness.transport);
    registrar.update_and_wait(registration("a", 1, &["T", "U"])).await;
    wait_for_registered(&registrar, &[(&first, 1)]).await;

    first.stop().await;
    let waited = registrar.wait_for_status(|status| status.iter().all(|status| status.reachable == Some(false)));
    tokio::time::timeout(DEADLINE, waited).await.unwrap();
    let restarted = harness.start_name_server(home.path(), port, Settings::default()).await;
    wait_for_registered(&registrar, &[(&restarted, 1)]).await;

    let added = harness.start_name_server(home.path(), 0, Settings::default()).await;
    registrar.set_name_servers(vec![added.address.to_string()]).await;
    wait_for_registered(&registrar, &[(&added, 1)]).await;
    assert_eq!(registrar.status().len(), 1);
    assert_eq!(topic_list(&harness, &added).await, "0 | {\"topicList\":[\"T\",\"U\"]}");
    registrar.stop().await;
    restarted.stop().await;
    added.stop().await;
}

#[apply(simulated_test!)]
async fn process_exit_removes_its_brokers_from_routes() {
    let home = tempfile::tempdir().unwrap();
    let harness = Harness::new();
    let server = harness.start_name_server(home.path(), 0, Settings::default()).await;
    let container = Harness::new();
    let registrar = Registrar::start(&[server.address.to_string()], &container.env, &container.transport);
    for name in ["a", "b", "c"] {
        registrar.update_and_wait(registration(name, 1, &["T", "U"])).await;
    }
    wait_for_registered(&registrar, &[(&server, 3)]).await;
    // Close the connections without unregistering, as when the process dies.
    container.env.tasks.cancel();
    let gone = async {
        while topic_list(&harness, &server).await != "0 | {\"topicList\":[]}" {
            tokio::task::yield_now().await;
        }
    };
    assert!(tokio::time::timeout(DEADLINE, gone).await.is_ok(), "some brokers are still registered");
    server.stop().await;
}

#[apply(simulated_test!)]
async fn a_leader_that_gets_its_role_back_at_once_replaces_a_successor_that_refuses_queries() {
    let homes = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let harness = Harness::new();
    let server = harness.start_name_server(homes[0].path(), 0, Settings::default()).await;
    // These stand in for two brokers with access control: each responds to the NameServer's queries with an error.
    let first = harness.start_name_server(homes[1].path(), 0, Settings::default()).await;
    let second = harness.start_name_server(homes[2].path(), 0, Settings::default()).await;
    let replica = |number, port: &NameServer, id| Registration {
        identity: BrokerIdentity { id: BrokerId(number), ..identity("a") },
        id: BrokerId(id),
        address: port.address.to_string(),
        ha_address: format!("127.0.0.1:{number}"),
        uses_elections: true,
        ..registration("a", 1, &["T", "U"])
    };
    let registrar = Registrar::start(&[server.address.to_string()], &harness.env, &harness.transport);
    registrar.update_and_wait(replica(1, &first, 0)).await;
    registrar.update_and_wait(replica(2, &second, 2)).await;

    registrar.update(replica(1, &first, 1)).await;
    registrar.update_and_wait(replica(2, &second, 0)).await;
    registrar.update(replica(2, &second, 2)).await;
    registrar.update_and_wait(replica(1, &first, 0)).await;

    let route = harness.call_formatted(&server, route_query("T")).await;
    assert!(route.contains(&format!("\"0\":\"{}\"", first.address)), "{route}");
    registrar.stop().await;
    for server in [server, first, second] {
        server.stop().await;
    }
}

/// Builds the registration of a member of the broker group `a`. It queries the member list only once an hour, unless
/// the test triggers a query. A pre-online member is still catching up with its group and does not register yet. With
/// `old_name_servers`, the member uses only requests that NameServers before 5.0 support.
fn member(id: i64, is_pre_online: bool, old_name_servers: bool) -> Registration {
    let acting_master_options = ActingMasterOptions {
        is_pre_online,
        heartbeat_interval: Duration::from_secs(1),
        not_active_timeout: Duration::from_secs(10),
        member_query_interval: Duration::from_secs(3_600),
        uses_legacy_requests: old_name_servers,
    };
    let topics = ["T", "rmq_sys_SYNC_BROKER_MEMBER_a"];
    Registration {
        identity: BrokerIdentity { id: BrokerId(id), ..identity("a") },
        id: BrokerId(id),
        address: format!("a{id}:1"),
        acting_master: Some(acting_master_options),
        uses_elections: false,
        holds_data: false,
        generation: Default::default(),
        ..registration("a", 1, &topics)
    }
}

/// Queries the member list of `requester` repeatedly until it consists of exactly the broker ids `ids`.
async fn wait_for_members(registrar: &Registrar, requester: &Registration, ids: &[i64]) {
    let mut known = registrar.members();
    let expected = Members(ids.iter().map(|id| (BrokerId(*id), format!("a{id}:1"))).collect());
    let waiting = async {
        loop {
            registrar.query_members(&requester.identity);
            if known.borrow_and_update().get(&requester.identity) == Some(&expected) {
                return;
            }
            tokio::task::yield_now().await;
        }
    };
    let waited = tokio::time::timeout(DEADLINE, waiting).await;
    assert!(waited.is_ok(), "expected members {ids:?}, found {:?}", registrar.members().borrow());
}

#[apply(simulated_test!)]
async fn members_discover_each_other_with_old_and_new_name_servers() {
    for old_name_servers in [false, true] {
        let home = tempfile::tempdir().unwrap();
        let harness = Harness::new();
        // The second NameServer lists a slave as acting master in routes, but must not do so in the member list.
        let mut settings = Settings::default();
        settings.rules.support_acting_master = true;
        let one = harness.start_name_server(home.path(), 0, Settings::default()).await;
        let two = harness.start_name_server(home.path(), 0, settings).await;
        let list = [one.address.to_string(), two.address.to_string()];
        let registrar = Registrar::start(&list, &harness.env, &harness.transport);
        let pre_online_member = |id| member(id, true, old_name_servers);
        let online_member = |id| member(id, false, old_name_servers);

        let slave = pre_online_member(1);
        registrar.update(slave.clone()).await;
        wait_for_members(&registrar, &slave, &[]).await;
        assert_eq!(one.handle.route_counts().brokers, 0);
        registrar.update_and_wait(online_member(1)).await;
        wait_for_members(&registrar, &slave, &[1]).await;
        registrar.update_and_wait(online_member(0)).await;
        wait_for_members(&registrar, &slave, &[0, 1]).await;
        registrar.remove(&online_member(0).identity).await;
        wait_for_members(&registrar, &slave, &[1]).await;

        // The last known member list is kept when no NameServer responds. A pre-online broker sends only member
        // queries, so its registrar reports a NameServer as unreachable once such a query has failed.
        let (observer, observer_registrar) =
            (pre_online_member(2), Registrar::start(&list, &harness.env, &harness.transport));
        observer_registrar.update(observer.clone()).await;
        let wait_until_all_are = async |reachable: bool| {
            let waiting = observer_registrar
                .wait_for_status(|status| status.iter().all(|server| server.reachable == Some(reachable)));
            tokio::time::timeout(DEADLINE, waiting).await.unwrap();
        };
        wait_until_all_are(true).await;
        let expected = Members([(BrokerId(1), "a1:1".to_owned())].into());
        assert_eq!(observer_registrar.members().borrow()[&observer.identity], expected);
        one.stop().await;
        two.stop().await;
        observer_registrar.query_members(&observer.identity);
        wait_until_all_are(false).await;
        assert_eq!(observer_registrar.members().borrow()[&observer.identity], expected);
        observer_registrar.stop().await;
        registrar.stop().await;
    }
}

#[apply(simulated_test!)]
async fn a_registration_that_exceeds_a_frame_is_compressed() {
    let home = tempfile::tempdir().unwrap();
    let harness = Harness::new();
    let server = harness.start_name_server(home.path(), 0, Settings::default()).await;
    let registrar = Registrar::start(&[server.address.to_string()], &harness.env, &harness.transport);
    // Two topics with huge attributes make the registration as large as 92,000 topics would, and are quicker to build.
    let mut large = Registration { timeout: DEADLINE, ..registration("a", 1, &["T", "U"]) };
    for topic in large.body.topic_config_serialize_wrapper.topic_config_table.values_mut() {
        topic.attributes.insert("padding".to_owned(), "x".repeat(mqcontainer_protocol::frame::MAX_FRAME / 2));
    }
    registrar.update(large).await;
    wait_for_registered(&registrar, &[(&server, 1)]).await;
    assert_eq!(topic_list(&harness, &server).await, r#"0 | {"topicList":["T","U"]}"#);
    registrar.stop().await;
    server.stop().await;
}
