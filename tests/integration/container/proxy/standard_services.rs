//! Standard features of a gRPC server: health checks, reflection and metrics.

use mqcontainer_proxy::api::*;

use super::client::*;
use super::*;

#[apply(simulated_test!)]
async fn the_health_service_reports_serving_only_while_a_broker_serves() {
    use health::{HealthCheckRequest, HealthCheckResponse, health_check_response::ServingStatus};
    let cluster = Cluster::with_topic("NORMAL", "").await;
    let (client, health_request) =
        (cluster.client("").await, |service: &str| HealthCheckRequest { service: service.into() });
    for service in ["", "apache.rocketmq.v2.MessagingService"] {
        let response: HealthCheckResponse = client.call("grpc.health.v1.Health/Check", &health_request(service)).await;
        assert_eq!(response.status(), ServingStatus::Serving);
    }
    // An unknown service gets gRPC status 5 (`NOT_FOUND`).
    assert_eq!(client.start("grpc.health.v1.Health/Check", &health_request("other")).await.status().await, "5");
    let mut watch = client.start("grpc.health.v1.Health/Watch", &health_request("")).await;
    assert_eq!(watch.next::<HealthCheckResponse>().await.unwrap().status(), ServingStatus::Serving);
    cluster.admin.remove_broker(&cluster.running.admin, "b0").await.unwrap();
    assert_eq!(watch.next::<HealthCheckResponse>().await.unwrap().status(), ServingStatus::NotServing);
}

#[apply(simulated_test!)]
async fn reflection_has_every_service_with_its_imports() {
    use mqcontainer_proxy::grpc::frames::{encode_frame, length_delimited_fields};
    use reflection::{
        server_reflection_request::MessageRequest as ReflectionRequest,
        server_reflection_response::MessageResponse as ReflectionResponse, *,
    };
    let cluster = Cluster::start(0, "", "").await;
    let client = cluster.client("").await;
    for version in ["v1", "v1alpha"] {
        let mut call = client.open(&format!("grpc.reflection.{version}.ServerReflection/ServerReflectionInfo")).await;
        let mut reflect = async |query| {
            call.write(
                encode_frame(&ServerReflectionRequest { host: String::new(), message_request: Some(query) }),
                false,
            );
            call.next::<ServerReflectionResponse>().await.unwrap().message_response.unwrap()
        };
        let ReflectionResponse::ListServicesResponse(list) =
            reflect(ReflectionRequest::ListServices(String::new())).await
        else {
            panic!("expected a list of services")
        };
        let mut file_names = Vec::new();
        for service in list.service {
            let ReflectionResponse::FileDescriptorResponse(files) =
                reflect(ReflectionRequest::FileContainingSymbol(service.name)).await
            else {
                panic!("expected a file descriptor")
            };
            // Field 1 of a `FileDescriptorProto` is the path of the file.
            let paths = files.file_descriptor_proto.iter().flat_map(|file| length_delimited_fields(file, 1));
            file_names
                .extend(paths.map(|path| str::from_utf8(path).unwrap().rsplit(['/', '.']).nth(1).unwrap().to_owned()));
        }
        assert_eq!(file_names, ["service", "duration", "timestamp", "definition", "health", "reflection"]);
        assert!(matches!(
            reflect(ReflectionRequest::FileContainingSymbol("apache.rocketmq.v2.None".into())).await,
            ReflectionResponse::ErrorResponse(_)
        ));
    }
}

#[apply(simulated_test!)]
async fn calls_are_counted_by_method_and_code() {
    let cluster = Cluster::with_topic("NORMAL", "").await;
    let client = cluster.client("c").await;
    for topic in [TOPIC, TOPIC, "unknown"] {
        client.call_for_code("QueryRoute", &route_request(topic)).await;
    }
    client.open("MadeUp").await.status().await;
    for (method, code, count) in
        [("QueryRoute", "OK", 2.0), ("QueryRoute", "TOPIC_NOT_FOUND", 1.0), ("unknown", "UNIMPLEMENTED", 1.0)]
    {
        assert_eq!(cluster.metric(&["mqcontainer_proxy_call_seconds_count", method, code]).await, count, "{code}");
    }
    assert_eq!(cluster.metric(&["rocketmq_proxy_up", "proxy_mode=\"local\""]).await, 1.0);
    assert_eq!(cluster.metric(&["mqcontainer_proxy_connections"]).await, 1.0);
}
