//! The team `amber` goes to each of its limits, and `violet` must still be served.

use futures_util::future::join_all;
use mqcontainer::Credentials;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::ids::QueueOffset;
use serde_json::json;

use super::setup::{ACL_V2, AccessFixture, CONTAINER, User, password, request_with_body, request_with_fields};
use super::two_teams::{Team, TwoTeams};
use crate::support::raw_connection::RawConnection;
use crate::support::requests::{command_with_body, with_fields};
use crate::support::shell::Shell;
use crate::support::{
    TestClient, TestResult, broker_table, create_topic_command, free_port, pull_command, send_command, until,
};

/// Checks violet's open connection and a new one, and that it can create a topic which clients find.
async fn assert_violet_is_served(TwoTeams { running, violet, .. }: &TwoTeams) -> TestResult<()> {
    violet.assert_served(&violet.client).await?;
    let newcomer = User::new(violet.name, &violet.broker);
    violet.assert_served(&newcomer).await?;
    newcomer.call(create_topic_command("violet-new", "NORMAL", 1)).await?;
    let observer = TestClient::new();
    until("the new topic has a route", || async { observer.route(&running.namesrv, "violet-new").await.is_ok() }).await;
    Ok(())
}

/// Returns the value of the one series of amber's broker that has this name and these labels.
async fn metric_of_amber(teams: &TwoTeams, name: &str, labels: &[&str]) -> f64 {
    metric(teams, name, &[labels, &["node_id=\"amber-broker\""]].concat()).await
}

async fn metric(teams: &TwoTeams, name: &str, labels: &[&str]) -> f64 {
    let (_, metrics) = teams.get(CONTAINER, "/metrics").await;
    let is_selected = |line: &&str| line.starts_with(name) && labels.iter().all(|label| line.contains(label));
    let series = Vec::from_iter(metrics.lines().filter(is_selected));
    assert_eq!(series.len(), 1, "{name} {labels:?}: {series:?}");
    series[0].rsplit(' ').next().unwrap().parse().unwrap()
}

#[apply(simulated_test!)]
async fn a_team_that_fills_its_share_of_the_disk_stops_only_itself() -> TestResult<()> {
    let small = "mappedFileSizeCommitLog = '1MiB'\nmaxMessageSize = '128KiB'\nmaxHashSlotNum = 1000\n\
                 cleanResourceInterval = 100\nlimits.max_store_size = '3MiB'";
    let teams = TwoTeams::start("", small).await?;
    let Team { client, topic, .. } = &teams.amber;
    until("amber's store is full", || async {
        let reply = client.call_any_code(send_command(topic, None, vec![0; 100_000].into())).await.unwrap();
        reply.remark.is_some_and(|remark| remark.contains("limits.max_store_size"))
    })
    .await;
    assert_violet_is_served(&teams).await?;
    assert_ne!(client.send(topic).await, response::SUCCESS);
    assert_eq!(metric_of_amber(&teams, "mqcontainer_store_max_bytes", &[]).await, f64::from(3 << 20));
    for (user, availability) in [("amber", "impaired"), ("violet", "available")] {
        teams.json_when(user, "/api/v1/cluster/overview", |it| it["clients"]["availability"] == availability).await;
    }
    teams.running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_team_that_floods_its_broker_stops_only_itself() -> TestResult<()> {
    let teams = TwoTeams::start("", "quota.user.send_bytes_per_second = 'amber=1000'").await?;
    let Team { client, topic, .. } = &teams.amber;
    // Each message uses up the quota for 100 seconds.
    let send = || client.call_any_code(send_command(topic, None, vec![0; 100_000].into()));
    let flood = async {
        loop {
            join_all((0..16).map(|_| send())).await;
        }
    };
    tokio::select! {
        biased;
        () = flood => unreachable!(),
        result = assert_violet_is_served(&teams) => result?,
    }
    assert_eq!(send().await?.code, response::SYSTEM_BUSY);
    let sends_of = |user| ["direction=\"send\"", "scope=\"user\"", user];
    assert!(metric_of_amber(&teams, "mqcontainer_quota_refused_total", &sends_of("name=\"amber\"")).await > 0.0);
    // A user without a quota is counted too, so that it can be billed.
    assert_eq!(metric(&teams, "mqcontainer_quota_messages_total", &sends_of("name=\"violet\"")).await, 3.0);
    let received = ["direction=\"receive\"", "node_id=\"violet-broker\"", "name=\"violet\""];
    assert_eq!(metric(&teams, "mqcontainer_quota_messages_total", &received).await, 3.0);
    teams.running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_team_that_opens_all_connections_that_it_can_leaves_room_for_another() -> TestResult<()> {
    let teams = TwoTeams::start("limits.connections = 120", "").await?;
    let credentials = Credentials::new("amber", password("amber"));
    let mut heartbeat = request_with_body(request::HEART_BEAT, &[], &json!({ "clientID": "one of many" }));
    credentials.sign(&mut heartbeat);
    let mut connections = Vec::new();
    loop {
        let mut connection = RawConnection::connect(&teams.amber.broker).await?;
        if connection.call(&heartbeat).await?.code == response::SYSTEM_BUSY {
            break;
        }
        connections.push(connection);
        assert!(connections.len() <= 90, "one broker gets at most three quarters");
    }
    assert!(connections.len() > 60, "{}", connections.len());
    assert_violet_is_served(&teams).await?;
    teams.running.stop().await;
    Ok(())
}

/// Returns whether amber's broker has accepted all these topics. Meanwhile, violet sends and reads a message.
async fn create_topics(TwoTeams { amber, violet, .. }: &TwoTeams, numbers: std::ops::Range<usize>) -> TestResult<bool> {
    tokio::try_join!(amber.send_heartbeat(), violet.send_heartbeat())?;
    let topic = |number| json!({ "topicName": format!("amber-{number}"), "readQueueNums": 1, "writeQueueNums": 1 });
    let list = json!({ "topicConfigList": Vec::from_iter(numbers.map(topic)) });
    let creation = amber.client.call_any_code(request_with_body(request::UPDATE_AND_CREATE_TOPIC_LIST, &[], &list));
    let (reply, served) = tokio::join!(creation, violet.assert_served(&violet.client));
    served?;
    let reply = reply?;
    assert!(reply.code == response::SUCCESS || format!("{reply:?}").contains("200000"), "{reply:?}");
    Ok(reply.code == response::SUCCESS)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_a_team_that_creates_topics_up_to_its_limit_stops_only_itself() -> TestResult<()> {
    let teams = TwoTeams::start("", "").await?;
    let mut created = 0;
    for step in [40_000, 13_000, 900, 50, 1] {
        while create_topics(&teams, created..created + step).await? {
            created += step;
        }
    }
    assert!(created > 199_000, "{created}");
    assert_violet_is_served(&teams).await?;
    teams.running.stop().await;
    Ok(())
}

#[apply(simulated_test!)]
async fn a_team_adds_nothing_to_a_broker_that_is_reserved_for_another() -> TestResult<()> {
    let keys = format!("{ACL_V2}enableLmq = true\nenableMultiDispatch = true\ntopics.prefixes = ['violet-']");
    let fixture = AccessFixture::start(&keys, "").await?;
    let own = ["Topic:amber-*", "Group:amber-*", "Topic:%DLQ%amber-*", "Topic:%LMQ%amber-*"].map(|it| (it, "All"));
    let amber = fixture.add_user("amber", &own).await?;
    let subscriptions = ["amber-t", "%RETRY%amber-g"].map(|topic| json!({"topic": topic, "subString": "*"}));
    let consumer = json!({"groupName": "amber-g", "messageModel": "CLUSTERING", "subscriptionDataSet": subscriptions});
    let heartbeat =
        request_with_body(request::HEART_BEAT, &[], &json!({"clientID": "c", "consumerDataSet": [consumer]}));
    let creation =
        request_with_body(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], &json!({"groupName": "amber-g"}));
    let retry = send_command("%RETRY%amber-g", Some("RETRY_TOPIC\u{1}violet-orders\u{2}"), "m".into());
    let retry_topic = request_with_fields(request::GET_TOPIC_CONFIG, &[("topic", "%RETRY%amber-g")]);

    amber.call(heartbeat.clone()).await?;
    for attempt in [
        creation.clone(),
        request_with_fields(request::GET_SUBSCRIPTIONGROUP_CONFIG, &[("group", "amber-g")]),
        with_fields(pull_command("amber-t", QueueOffset(0)), &[("consumerGroup", "amber-g")]),
        with_fields(creation.clone(), &[("outsider", "\t^\t")]),
        retry.clone(),
        send_command("%DLQ%amber-g", None, "m".into()),
        send_command("%LMQ%amber-q", None, "m".into()),
        create_topic_command("%RETRY%amber-g", "NORMAL", 1),
        create_topic_command("%DLQ%amber-g", "NORMAL", 1),
    ] {
        let reply = amber.call_any_code(attempt).await?;
        assert!(reply.remark.as_deref().is_some_and(|it| it.contains("a is reserved for other")), "{reply:?}");
    }
    let groups = fixture.operator.call(request_with_fields(request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, &[])).await?;
    assert!(!String::from_utf8_lossy(&groups.body.to_bytes()).contains("amber"));

    // An operator's group and topic give the team no room for messages.
    fixture.operator.call(creation).await?;
    fixture.operator.call(create_topic_command("%DLQ%amber-g", "NORMAL", 1)).await?;
    amber.call(heartbeat.clone()).await?;
    assert_eq!(amber.send("%DLQ%amber-g").await, response::TOPIC_NOT_EXIST);
    assert_eq!(fixture.operator.call_any_code(retry_topic.clone()).await?.code, response::TOPIC_NOT_EXIST);

    // A consumer of the other team's topic needs its retries there.
    fixture.set_rights("amber", &[("Topic:violet-orders", "Sub")]).await?;
    amber.call(heartbeat).await?;
    fixture.operator.call(retry_topic).await?;
    amber.call(retry).await?;
    fixture.stop().await.map(drop)
}

#[apply(simulated_test!)]
async fn a_team_creates_a_group_without_naming_its_broker() -> TestResult<()> {
    let second = broker_table("b", free_port());
    let keys = format!("{ACL_V2}topics.prefixes = ['violet-']\n{second}{ACL_V2}topics.prefixes = ['amber-']");
    let fixture = AccessFixture::start(&keys, "").await?;
    fixture.shell(CONTAINER, "status --wait 60s --brokers 2").ok();
    let creation =
        format!("user create amber --password-file - --access-key {CONTAINER} --secret-key {}", password(CONTAINER));
    Shell::new(&fixture.running.namesrv).run_with_input(&creation, password("amber").as_bytes()).ok();
    for kind in ["Topic", "Group"] {
        fixture.shell(CONTAINER, &format!("acl create amber {kind}:amber-* All")).ok();
    }
    for line in ["group create amber-g", "group pause amber-g"] {
        fixture.shell("amber", line).ok();
    }
    fixture.shell("amber", "group create amber-g --broker a").expect(2, "a is reserved for other");
    fixture.stop().await.map(drop)
}

#[apply(simulated_test!)]
async fn a_deny_entry_keeps_a_user_of_all_other_topics_off_a_reserved_broker() -> TestResult<()> {
    let fixture = AccessFixture::start(&format!("{ACL_V2}topics.prefixes = ['violet-']"), "").await?;
    fixture.shell(CONTAINER, "status --wait 60s --brokers 1").ok();
    for topic in ["violet-orders", "%DLQ%violet-g"] {
        fixture.operator.call(create_topic_command(topic, "NORMAL", 1)).await?;
    }
    let amber = fixture.add_user("amber", &[("Topic:*", "All"), ("Group:amber-*", "All")]).await?;
    let creation = |group: &str| {
        request_with_body(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], &json!({"groupName": group}))
    };
    amber.call(creation("amber-before")).await?;
    let denial = json!({"resource": "Topic:violet-*", "actions": ["All"], "decision": "Deny"});
    let acl = json!({"subject": "User:amber", "policies": [{"entries": [denial]}]});
    fixture.operator.call(request_with_body(request::AUTH_UPDATE_ACL, &[("subject", "User:amber")], &acl)).await?;
    for attempt in [creation("amber-after"), send_command("%DLQ%amber-before", None, "m".into())] {
        let reply = amber.call_any_code(attempt).await?;
        assert!(reply.remark.as_deref().is_some_and(|it| it.contains("a is reserved for other")), "{reply:?}");
    }

    // A topic from before the reservation counts, also if its name sorts after the prefix.
    let reserve =
        |prefixes| command_with_body(request::UPDATE_BROKER_CONFIG, &[], &format!("topics.prefixes={prefixes}"));
    fixture.operator.call(reserve("violet-;zinc-")).await?;
    fixture.operator.call(create_topic_command("zinc-orders", "NORMAL", 1)).await?;
    fixture.operator.call(reserve("violet-")).await?;
    amber.call(creation("amber-after")).await?;
    fixture.stop().await.map(drop)
}

#[apply(simulated_test!)]
async fn closed_routes_do_not_tell_a_team_which_names_of_another_exist() -> TestResult<()> {
    let security = "namesrv.require_credentials = true\nnamesrv.close_routes = true";
    let fixture = AccessFixture::start(&format!("{ACL_V2}topics.prefixes = ['amber-', 'violet-']"), security).await?;
    fixture.add_user("amber", &[("Topic:amber-t", "Delete"), ("Group:amber-g", "Sub")]).await?;
    let [operator, amber] = [CONTAINER, "amber"].map(|user| User::new(user, &fixture.running.namesrv));
    let route = |topic: &str| request_with_fields(request::GET_ROUTEINFO_BY_TOPIC, &[("topic", topic)]);
    let missing = |topic: &str| request_with_fields(request::GET_BROKER_CLUSTER_INFO, &[("missingWithTopic", topic)]);
    for name in ["TEAM-t", "%RETRY%TEAM-g", "%RETRY%TEAM-g_TEAM-t", "%DLQ%TEAM-g"] {
        let [own, foreign, absent] = ["amber", "violet", "violet-absent"].map(|team| name.replace("TEAM", team));
        for topic in [&own, &foreign] {
            fixture.operator.call(create_topic_command(topic, "NORMAL", 1)).await?;
            until("the topic has a route", || async { operator.call(route(topic)).await.is_ok() }).await;
        }
        amber.call(route(&own)).await?;
        for query in [route(&foreign), route(&absent), missing(&foreign)] {
            assert_eq!(amber.call_any_code(query).await?.code, response::NO_PERMISSION, "{name}");
        }
    }
    let refusal = fixture.shell("amber", "read violet-t");
    assert!(refusal.stderr.contains("NO_PERMISSION") && !refusal.stderr.contains("accepts only"), "{}", refusal.stderr);
    // Other brokers may have the policies for a name that is not reserved.
    assert_eq!(amber.call_any_code(route("common")).await?.code, response::TOPIC_NOT_EXIST);
    fixture.stop().await.map(drop)
}
