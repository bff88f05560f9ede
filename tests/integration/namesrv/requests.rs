//! Tests of each NameServer request code, sent as admin tools and brokers send it.
//!
//! Expected responses are written as `code | remark | fields | body`, without the empty parts. Code 0 means success.

use mqcontainer_namesrv::{Rules, Settings};
use mqcontainer_protocol::codes::request as code;
use mqcontainer_protocol::command::Command;

use crate::namesrv::harness::{Harness, registration_body, request};

/// The header fields that identify the test's broker.
const BROKER: [(&str, &str); 4] = [("brokerName", "a"), ("brokerAddr", "h:1"), ("clusterName", "c"), ("brokerId", "0")];

/// Builds the broker's registration with the topics `T` and `U`.
fn register() -> Command {
    let mut command = request(code::REGISTER_BROKER, &BROKER);
    command.ext.set("haServerAddr", "h:2");
    Command { body: registration_body(1, &["T", "U"]).encode().into(), ..command }
}

/// Sends the requests in order to a new NameServer and compares each response with the expected text.
async fn check(settings: Settings, exchanges: &[(Command, &str)]) {
    let home = tempfile::tempdir().unwrap();
    let harness = Harness::new();
    let server = harness.start_name_server(home.path(), 0, settings).await;
    let mut responses = Vec::new();
    for (command, _) in exchanges {
        responses.push(harness.call_formatted(&server, command.clone()).await);
    }
    assert_eq!(responses, exchanges.iter().map(|(_, expected)| (*expected).to_owned()).collect::<Vec<_>>());
    server.stop().await;
}

/// The response to a route query for the topic `T` while the test's broker is registered.
const ROUTE: &str = "0 | \
     {\"brokerDatas\":[{\"brokerAddrs\":{\"0\":\"h:1\"},\"brokerName\":\"a\",\"cluster\":\"c\",\"enableActingMaster\":false}],\"filterServerTable\":{},\"queueDatas\":[{\"brokerName\":\"a\",\"perm\":6,\"readQueueNums\":4,\"topicSysFlag\":0,\"writeQueueNums\":4}]}";
const NO_ROUTE: &str = "17 | No topic route info in name server for the topic: T";

#[apply(simulated_test!)]
async fn brokers_register_query_heartbeat_and_unregister() {
    let route = || request(code::GET_ROUTEINFO_BY_TOPIC, &[("topic", "T")]);
    let query_data_version = |counter| Command {
        body: format!("{{\"counter\":{counter},\"stateVersion\":0,\"timestamp\":0}}").into_bytes().into(),
        ..request(code::QUERY_DATA_VERSION, &BROKER)
    };
    let members = request(code::GET_BROKER_MEMBER_GROUP, &[("clusterName", "c"), ("brokerName", "a")]);
    let zone = [("topic", "T"), ("__ZONE_MODE", "true"), ("__ZONE_NAME", "z")];
    let other_zone = request(code::GET_ROUTEINFO_BY_TOPIC, &zone);
    let mut bad_crc = register();
    bad_crc.ext.set("bodyCrc32", 1);
    let mut nameless = register();
    nameless.ext = request(0, &BROKER[1..]).ext;
    check(
        Settings::default(),
        &[
            (route(), NO_ROUTE),
            (query_data_version(1), "0 | changed=true"),
            (register(), "0"),
            (route(), ROUTE),
            (other_zone, "0 | {\"brokerDatas\":[],\"filterServerTable\":{},\"queueDatas\":[]}"),
            (query_data_version(1), "0 | changed=false | {\"counter\":1,\"stateVersion\":0,\"timestamp\":0}"),
            (query_data_version(2), "0 | changed=true | {\"counter\":1,\"stateVersion\":0,\"timestamp\":0}"),
            (request(code::BROKER_HEARTBEAT, &BROKER), "0"),
            (
                members,
                "0 | {\"brokerMemberGroup\":{\"brokerAddrs\":{\"0\":\"h:1\"},\"brokerName\":\"a\",\"cluster\":\"c\"}}",
            ),
            (request(code::UNREGISTER_BROKER, &BROKER), "0"),
            (route(), NO_ROUTE),
            (nameless, "1 | RegisterBrokerRequestHeader: the required field brokerName is missing"),
            (request(99_999, &[]), "3 |  request type 99999 not supported"),
        ],
    )
    .await;
    let crc_error_prefix = "1 | crc32 not match: the header says 1, the body has ";
    let home = tempfile::tempdir().unwrap();
    let harness = Harness::new();
    let server = harness.start_name_server(home.path(), 0, Settings::default()).await;
    let response = harness.call_formatted(&server, bad_crc).await;
    assert!(response.starts_with(crc_error_prefix), "{response}");
    let garbage = Command { body: b"{\"topicConfigSerializeWrapper\":[".to_vec().into(), ..register() };
    let response = harness.call_formatted(&server, garbage).await;
    assert!(response.starts_with("1 | the registration cannot be read"), "{response}");
    server.stop().await;
}

#[apply(simulated_test!)]
async fn tools_list_and_change_topics() {
    let topic_list_response = |list: &str| format!("0 | {{\"topicList\":[{list}]}}");
    let (both, none, one) = (topic_list_response("\"T\",\"U\""), topic_list_response(""), topic_list_response("\"U\""));
    let register_topic = Command {
        body: b"{\"queueDatas\":[{\"brokerName\":\"a\",\"perm\":6,\"readQueueNums\":4,\"writeQueueNums\":4,\"topicSysFlag\":3}]}"
            .to_vec()
            .into(),
        ..request(code::REGISTER_TOPIC_IN_NAMESRV, &[("topic", "S")])
    };
    check(
        Settings::default(),
        &[
            (register(), "0"),
            (request(code::GET_ALL_TOPIC_LIST_FROM_NAMESERVER, &[]), &both),
            (request(code::GET_TOPICS_BY_CLUSTER, &[("cluster", "c")]), &both),
            (request(code::GET_TOPICS_BY_CLUSTER, &[("cluster", "d")]), &none),
            (
                request(code::GET_SYSTEM_TOPIC_LIST_FROM_NS, &[]),
                "0 | {\"brokerAddr\":\"h:1\",\"topicList\":[\"a\",\"c\"]}",
            ),
            (
                request(code::GET_BROKER_CLUSTER_INFO, &[]),
                "0 | \
                 {\"brokerAddrTable\":{\"a\":{\"brokerAddrs\":{\"0\":\"h:1\"},\"brokerName\":\"a\",\"cluster\":\"c\",\"enableActingMaster\":false}},\"clusterAddrTable\":{\"c\":[\"a\"]}}",
            ),
            (request(code::WIPE_WRITE_PERM_OF_BROKER, &[("brokerName", "a")]), "0 | wipeTopicCount=2"),
            (request(code::ADD_WRITE_PERM_OF_BROKER, &[("brokerName", "a")]), "0 | addTopicCount=2"),
            (request(code::DELETE_TOPIC_IN_NAMESRV, &[("topic", "T"), ("clusterName", "c")]), "0"),
            (request(code::GET_ALL_TOPIC_LIST_FROM_NAMESERVER, &[]), &one),
            (register_topic, "0"),
            (request(code::GET_UNIT_TOPIC_LIST, &[]), "0 | {\"topicList\":[\"S\"]}"),
            (request(code::GET_HAS_UNIT_SUB_TOPIC_LIST, &[]), "0 | {\"topicList\":[\"S\"]}"),
            (request(code::GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST, &[]), &none),
        ],
    )
    .await;
}

#[apply(simulated_test!)]
async fn a_new_topic_does_not_inherit_the_order_configuration_of_a_deleted_one() {
    let put = request(code::PUT_KV_CONFIG, &[("namespace", "ORDER_TOPIC_CONFIG"), ("key", "T"), ("value", "a:4")]);
    let delete = request(code::DELETE_TOPIC_IN_NAMESRV, &[("topic", "T")]);
    let list = request(code::GET_KVLIST_BY_NAMESPACE, &[("namespace", "ORDER_TOPIC_CONFIG")]);
    check(Settings::default(), &[(register(), "0"), (put, "0"), (delete, "0"), (list, "0 | {\"table\":{}}")]).await;
}

#[apply(simulated_test!)]
async fn settings_are_read_and_changed() {
    let update = |text: &'static str| Command {
        body: text.as_bytes().to_vec().into(),
        ..request(code::UPDATE_NAMESRV_CONFIG, &[])
    };
    // `shown` is the configuration that the NameServer reports to admin tools.
    let shown = [("listenPort", "9876"), ("orderMessageEnable", "false")];
    let settings = Settings {
        shown: shown.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        black_list: vec!["orderMessage".into()],
        ..Settings::default()
    };
    let put = request(code::PUT_KV_CONFIG, &[("namespace", "ORDER_TOPIC_CONFIG"), ("key", "T"), ("value", "a:4")]);
    let route = || request(code::GET_ROUTEINFO_BY_TOPIC, &[("topic", "T")]);
    let ordered = ROUTE.replace("\"queueDatas\"", "\"orderTopicConf\":\"a:4\",\"queueDatas\"");
    check(
        settings,
        &[
            (register(), "0"),
            (put, "0"),
            (route(), ROUTE),
            (request(code::GET_NAMESRV_CONFIG, &[]), "0 | listenPort=9876\norderMessageEnable=false\n"),
            (update("orderMessageEnable=true\n"), "0"),
            (request(code::GET_NAMESRV_CONFIG, &[]), "0 | listenPort=9876\norderMessageEnable=true\n"),
            (route(), &ordered),
            (update("kvConfigPath=/etc/passwd"), "16 | Can not update config in black list: kvConfigPath"),
            (update("listenPort=1"), "1 | listenPort can only be changed in the configuration file"),
            (update("nonsense=1"), "1 | nonsense is not a key of the NameServer"),
            (update("orderMessageEnable=yes"), "1 | orderMessageEnable: \"yes\" is not true or false"),
            (update("a=\\u1"), "1 | string2Properties error: line 1 is not UTF-8 or has a malformed \\u escape"),
            (register(), "0 | {\"table\":{\"T\":\"a:4\"}}"),
        ],
    )
    .await;
}

#[apply(simulated_test!)]
async fn kv_config_survives_restart_and_corruption_is_reported() {
    let home = tempfile::tempdir().unwrap();
    let harness = Harness::new();
    let put = |key: &str| request(code::PUT_KV_CONFIG, &[("namespace", "n"), ("key", key), ("value", "v")]);
    let get = |key: &str| request(code::GET_KV_CONFIG, &[("namespace", "n"), ("key", key)]);
    let server = harness.start_name_server(home.path(), 0, Settings::default()).await;
    let responses = [
        harness.call_formatted(&server, put("k")).await,
        harness.call_formatted(&server, put("gone")).await,
        harness.call_formatted(&server, request(code::DELETE_KV_CONFIG, &[("namespace", "n"), ("key", "gone")])).await,
        harness.call_formatted(&server, put("")).await,
    ];
    assert_eq!(responses, ["0", "0", "0", "1 | namespace or key is null"]);
    server.stop().await;
    let file = std::path::Path::new("kvConfig.json");
    assert_eq!(std::fs::read_to_string(home.path().join(file)).unwrap(), "{\"configTable\":{\"n\":{\"k\":\"v\"}}}");

    let server = harness.start_name_server(home.path(), 0, Settings::default()).await;
    let responses = [
        harness.call_formatted(&server, get("k")).await,
        harness.call_formatted(&server, get("gone")).await,
        harness.call_formatted(&server, request(code::GET_KVLIST_BY_NAMESPACE, &[("namespace", "n")])).await,
        harness.call_formatted(&server, request(code::GET_KVLIST_BY_NAMESPACE, &[("namespace", "m")])).await,
    ];
    assert_eq!(
        responses,
        [
            "0 | value=v",
            "22 | No config item, Namespace: n Key: gone",
            "0 | {\"table\":{\"k\":\"v\"}}",
            "22 | No config item, Namespace: m",
        ]
    );
    server.stop().await;

    std::fs::write(home.path().join(file), "{\"configTable\":").unwrap();
    let options = mqcontainer_namesrv::Options {
        kv_config: home.path().join(file),
        settings: Settings::default(),
        limits: mqcontainer_namesrv::Limits::default(),
    };
    let error = mqcontainer_namesrv::start(options, &harness.env, &harness.transport).await.err().unwrap().to_string();
    assert!(error.contains("kvConfig.json") && error.contains("repair the file"), "{error}");
}

#[apply(simulated_test!)]
async fn kv_change_that_cannot_be_saved_returns_an_error() {
    let home = tempfile::tempdir().unwrap();
    let harness = Harness::new();
    // A directory at the path of the file makes the write fail.
    let server = harness.start_name_server(home.path(), 0, Settings::default()).await;
    std::fs::create_dir_all(home.path().join("kvConfig.json/in-the-way")).unwrap();
    let put = request(code::PUT_KV_CONFIG, &[("namespace", "n"), ("key", "k"), ("value", "v")]);
    let response = harness.call_formatted(&server, put).await;
    assert!(response.starts_with("1 | the change is in force, but could not be written to "), "{response}");
    server.stop().await;
}

#[apply(simulated_test!)]
async fn name_servers_sharing_a_file_do_not_overwrite_each_other() {
    let home = tempfile::tempdir().unwrap();
    let harness = Harness::new();
    let first = harness.start_name_server(home.path(), 0, Settings::default()).await;
    let second = harness.start_name_server(home.path(), 0, Settings::default()).await;
    let put = |key: &str| request(code::PUT_KV_CONFIG, &[("namespace", "n"), ("key", key), ("value", "v")]);
    assert_eq!(harness.call_formatted(&first, put("k")).await, "0");
    let refused = harness.call_formatted(&second, put("other")).await;
    assert!(refused.starts_with("1 | ") && refused.ends_with("give this one its own with kvConfigPath"), "{refused}");
    first.stop().await;
    // The second NameServer's copy in memory is now older than the file.
    let refused = harness.call_formatted(&second, put("other")).await;
    assert!(refused.contains("has changed this file since this one read it: start this one again"), "{refused}");
    let saved = || std::fs::read_to_string(home.path().join("kvConfig.json")).unwrap();
    assert_eq!(saved(), "{\"configTable\":{\"n\":{\"k\":\"v\"}}}");
    second.stop().await;

    let first = harness.start_name_server(home.path(), 0, Settings::default()).await;
    let second = harness.start_name_server(home.path(), 0, Settings::default()).await;
    first.stop().await;
    assert_eq!(
        harness.call_formatted(&second, put("other")).await,
        "0",
        "the file has not changed since this NameServer started"
    );
    assert_eq!(saved(), "{\"configTable\":{\"n\":{\"k\":\"v\",\"other\":\"v\"}}}");
    second.stop().await;
}

#[apply(simulated_test!)]
async fn name_servers_with_different_files_in_one_directory_both_save() {
    let (home, harness) = (tempfile::tempdir().unwrap(), Harness::new());
    let mut servers = Vec::new();
    for name in ["one", "two"] {
        let file = home.path().join(name);
        let server = harness.start_name_server_with_file(file.clone(), 0, Settings::default()).await;
        let put = request(code::PUT_KV_CONFIG, &[("namespace", "n"), ("key", name), ("value", "v")]);
        assert_eq!(harness.call_formatted(&server, put).await, "0");
        assert!(std::fs::read_to_string(file).unwrap().contains(name));
        servers.push(server);
    }
    for server in servers {
        server.stop().await;
    }
}

#[apply(simulated_test!)]
async fn wiped_write_permission_survives_restart() {
    let (home, harness) = (tempfile::tempdir().unwrap(), Harness::new());
    let wipe = || request(code::WIPE_WRITE_PERM_OF_BROKER, &[("brokerName", "a")]);
    let add = || request(code::ADD_WRITE_PERM_OF_BROKER, &[("brokerName", "a")]);
    let route = || request(code::GET_ROUTEINFO_BY_TOPIC, &[("topic", "T")]);
    let read_only_route = ROUTE.replace("\"perm\":6", "\"perm\":4");
    // In this file, the NameServer saves the names of the brokers whose write permission is wiped.
    let file = home.path().join("kvConfig.json.unwritable");
    // Starts a NameServer, expects `registered` as the response to the broker's registration, sends `changes` and
    // compares the route with `expected`.
    let restart_and_check_route = async |registered: &str, changes: &[(Command, &str)], expected: &str| {
        let server = harness.start_name_server(home.path(), 0, Settings::default()).await;
        assert_eq!(harness.call_formatted(&server, register()).await, registered);
        for (change, response) in changes {
            assert_eq!(harness.call_formatted(&server, change.clone()).await, *response);
        }
        assert_eq!(harness.call_formatted(&server, route()).await, expected);
        server.stop().await;
    };
    restart_and_check_route("0", &[(wipe(), "0 | wipeTopicCount=2")], &read_only_route).await;
    restart_and_check_route("0 | drained=true", &[], &read_only_route).await;
    restart_and_check_route("0 | drained=true", &[(add(), "0 | addTopicCount=2")], ROUTE).await;
    restart_and_check_route("0", &[], ROUTE).await;
    // A corrupt file loses the saved permissions, but the NameServer still starts.
    std::fs::write(&file, "[\"a").unwrap();
    restart_and_check_route("0", &[], ROUTE).await;

    // If the directory cannot be created, the change lasts only until shutdown, as in Java.
    let blocked_dir = home.path().join("nowhere");
    let server = harness.start_name_server(&blocked_dir, 0, Settings::default()).await;
    std::fs::write(&blocked_dir, "a file").unwrap();
    assert_eq!(harness.call_formatted(&server, register()).await, "0");
    assert_eq!(harness.call_formatted(&server, wipe()).await, "0 | wipeTopicCount=2");
    assert_eq!(harness.call_formatted(&server, route()).await, read_only_route);
    server.stop().await;
}

#[apply(simulated_test!)]
async fn members_are_notified_of_min_broker_id_change() {
    let home = tempfile::tempdir().unwrap();
    let harness = Harness::new();
    let rules = Rules { support_acting_master: true, notify_min_broker_id_changed: true, ..Rules::default() };
    let server = harness.start_name_server(home.path(), 0, Settings { rules, ..Settings::default() }).await;
    let slave = FakeSlave::start(&harness);
    let mut master_registration = register();
    master_registration.ext.set("enableActingMaster", true);
    assert_eq!(harness.call_formatted(&server, master_registration).await, "0");
    let mut slave_registration = register();
    slave_registration.ext.set("enableActingMaster", true);
    slave_registration.ext.set("brokerId", 1);
    slave_registration.ext.set("brokerAddr", slave.address);
    assert_eq!(harness.call_formatted(&server, slave_registration).await, "0 | haServerAddr=h:2 masterAddr=h:1");
    assert_eq!(harness.call_formatted(&server, request(code::UNREGISTER_BROKER, &BROKER)).await, "0");
    let push = slave.next().await;
    let fields = ["minBrokerId", "brokerName", "minBrokerAddr", "offlineBrokerAddr", "haBrokerAddr"];
    let values = fields.map(|field| push.ext.get(field).map(str::to_owned));
    let slave_address = Some(slave.address.to_string());
    assert_eq!(
        (push.code, push.is_oneway(), values),
        (
            code::NOTIFY_MIN_BROKER_ID_CHANGE,
            true,
            [Some("1".into()), Some("a".into()), slave_address, Some("h:1".into()), None],
        )
    );
    server.stop().await;
}

/// A fake slave that records the requests it receives.
struct FakeSlave {
    address: std::net::SocketAddr,
    pushes: tokio::sync::Mutex<mqcontainer_env::mailbox::Receiver<Command>>,
}

struct RequestRecorder(mqcontainer_env::mailbox::Sender<Command>);

impl mqcontainer_remoting::Service for RequestRecorder {
    fn request(&self, request: mqcontainer_remoting::Request) {
        self.0.try_send(request.command).unwrap();
    }
    fn closed(&self, _connection: &mqcontainer_remoting::Connection) {}
}

impl FakeSlave {
    fn start(harness: &Harness) -> FakeSlave {
        let (sender, receiver) = mqcontainer_env::mailbox::bounded(16);
        let listener = mqcontainer_remoting::bind(([127, 0, 0, 1], 0).into(), 16).unwrap();
        let address = listener.local_addr();
        listener.serve(
            &"slave".into(),
            std::sync::Arc::new(RequestRecorder(sender)),
            &harness.transport,
            &harness.env.tasks,
        );
        FakeSlave { address, pushes: tokio::sync::Mutex::new(receiver) }
    }

    async fn next(&self) -> Command {
        let mut pushes = self.pushes.lock().await;
        tokio::time::timeout(crate::namesrv::harness::DEADLINE, pushes.recv()).await.unwrap().unwrap()
    }
}
