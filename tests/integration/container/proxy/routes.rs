//! Routes, assignments and settings, which a client fetches when it starts.

use mqcontainer_proxy::api::*;

use super::client::*;
use super::*;

fn endpoints(scheme: AddressScheme, host: &str, port: u16) -> Option<Endpoints> {
    Some(Endpoints { scheme: scheme.into(), addresses: vec![Address { host: host.into(), port: port.into() }] })
}

/// Returns the queues in the route of `TOPIC`. `endpoints` is the Proxy's address as the client knows it.
async fn queues(client: &Client, endpoints: Option<Endpoints>) -> Vec<MessageQueue> {
    client
        .call::<QueryRouteResponse>("QueryRoute", &QueryRouteRequest { endpoints, ..route_request(TOPIC) })
        .await
        .message_queues
}

#[apply(simulated_test!)]
async fn a_route_names_the_proxy_as_the_client_reaches_it() {
    let cluster = Cluster::start(2, "", "").await;
    cluster.create_topic(TOPIC, "UNSPECIFIED", 2, READ_WRITE).await;
    let (client, external_endpoints) =
        (cluster.client("c").await, endpoints(AddressScheme::DomainName, "mq.example", 31_081));
    let queue = |(name, id): (&str, i32)| MessageQueue {
        topic: Some(TOPIC.into()),
        id,
        permission: Permission::ReadWrite.into(),
        broker: Some(Broker { name: name.into(), id: 0, endpoints: external_endpoints.clone() }),
        accept_message_types: vec![MessageType::Normal.into()],
    };
    assert_eq!(
        queues(&client, external_endpoints.clone()).await,
        [("b0", 0), ("b0", 1), ("b1", 0), ("b1", 1)].map(queue)
    );

    let advertised =
        async |client: &Client, requested| queues(client, requested).await.remove(0).broker.unwrap().endpoints;
    assert_eq!(advertised(&client, None).await, endpoints(AddressScheme::IPv4, "127.0.0.1", client.address.port()));
    let advertising_proxy = cluster.start_proxy("grpc.advertised_address = \"[2001:db8::1]:443\"").await;
    let client = Client::connect(&advertising_proxy, "c").await;
    assert_eq!(
        advertised(&client, external_endpoints.clone()).await,
        endpoints(AddressScheme::IPv6, "2001:db8::1", 443)
    );
    let own_port_proxy = cluster.start_proxy("useEndpointPortFromRequest = false").await;
    let client = Client::connect(&own_port_proxy, "c").await;
    assert_eq!(
        advertised(&client, external_endpoints).await,
        endpoints(AddressScheme::DomainName, "mq.example", client.address.port())
    );
}

#[apply(simulated_test!)]
async fn a_topic_is_auto_created_only_when_enabled() {
    let cluster = Cluster::start(1, "", "").await;
    cluster.until_routed("TBW102").await;
    let client = cluster.client("c").await;
    assert_eq!(client.call_for_code("QueryRoute", &route_request(TOPIC)).await, Code::TopicNotFound);
    let auto_creating_proxy = cluster.start_proxy("topics.auto_create = true").await;
    let auto_creating_client = Client::connect(&auto_creating_proxy, "c").await;
    until("the topic is created with four queues", || async { queues(&auto_creating_client, None).await.len() == 4 })
        .await;
    client.send(message("m")).await;
}

#[apply(simulated_test!)]
async fn settings_and_assignments_come_from_the_group() {
    let cluster = Cluster::start(1, "", "").await;
    cluster.create_topic(TOPIC, "FIFO", 2, READ_WRITE).await;
    let client = cluster.client("c").await;
    let fetch_settings = || async {
        let settings = client.open_telemetry(consumer_settings(ClientType::PushConsumer)).await.1.unwrap();
        let Some(settings::PubSub::Subscription(subscription)) = settings.pub_sub else { panic!("no subscription") };
        assert_eq!((subscription.receive_batch_size(), settings.metric), (32, Some(Metric::default())));
        let request = QueryAssignmentRequest { topic: Some(TOPIC.into()), group: Some(GROUP.into()), endpoints: None };
        let assigned = client.call::<QueryAssignmentResponse>("QueryAssignment", &request).await.assignments;
        let queue_ids: Vec<i32> = assigned.into_iter().map(|assigned| assigned.message_queue.unwrap().id).collect();
        (subscription.fifo(), queue_ids, settings.backoff_policy.unwrap())
    };
    let (is_fifo, queue_ids, policy) = fetch_settings().await;
    // By default, a group is unordered, is assigned queue id -1 (all queues) and has 16 retries.
    assert_eq!((is_fifo, queue_ids, policy.max_attempts), (false, vec![-1], 17));
    assert!(
        matches!(policy.strategy, Some(retry_policy::Strategy::CustomizedBackoff(backoff)) if backoff.next.len() == 18)
    );

    let policy = serde_json::json!({ "type": "EXPONENTIAL", "exponentialRetryPolicy": { "initial": 7, "max": 9, "multiplier": 3 } });
    cluster
        .create_group(
            serde_json::json!({ "consumeMessageOrderly": true, "retryMaxTimes": 2, "groupRetryPolicy": policy }),
        )
        .await;
    let backoff = ExponentialBackoff {
        initial: Some(Duration::from_millis(7)),
        max: Some(Duration::from_millis(9)),
        multiplier: 3.0,
    };
    let policy = RetryPolicy { max_attempts: 3, strategy: Some(retry_policy::Strategy::ExponentialBackoff(backoff)) };
    until("the Proxy returns the new settings", || async {
        fetch_settings().await == (true, vec![0, 1], policy.clone())
    })
    .await;
}

#[apply(simulated_test!)]
async fn admin_tools_can_list_and_query_a_grpc_consumer() {
    let cluster = Cluster::with_topic("NORMAL", "").await;
    let client = cluster.client("worker-7").await;
    let (mut telemetry, _) = client.open_telemetry(consumer_settings(ClientType::PushConsumer)).await;
    let fields = [("consumerGroup", GROUP), ("clientId", "worker-7"), ("jstackEnable", "true")];
    let is_listed = || async {
        cluster.query_first_broker(request::GET_CONSUMER_CONNECTION_LIST, &fields).await.contains("worker-7")
    };
    until("the broker lists the consumer", is_listed).await;
    let (info, ()) = tokio::join!(cluster.query_first_broker(request::GET_CONSUMER_RUNNING_INFO, &fields), async {
        let Some(telemetry_command::Command::PrintThreadStackTraceCommand(stack_trace_request)) =
            telemetry.next_command().await
        else {
            panic!("expected a request for the thread stack trace")
        };
        telemetry.send_command(telemetry_command::Command::ThreadStackTrace(ThreadStackTrace {
            nonce: stack_trace_request.nonce,
            thread_stack_trace: Some("at work".into()),
        }));
    });
    assert!(info.contains("at work") && info.contains(TOPIC), "{info}");
    drop(client);
    until("the broker no longer lists the consumer", || async { !is_listed().await }).await;
}
