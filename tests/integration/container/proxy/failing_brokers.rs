//! A topic on the healthy broker `b0` and on a broker `a` that refuses or hangs.

use std::net::TcpListener;

use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::headers::namesrv::RegisterBrokerRequest;
use mqcontainer_proxy::api::{Code, SendMessageRequest};
use serde_json::json;

use super::client::*;
use super::*;
use crate::support::raw_connection::RawConnection;
use crate::support::remoting::Server;
use crate::support::send_command;

/// Registers `address` as the master of `a`.
async fn register_master(cluster: &Cluster, address: &str) {
    let topic = json!({ "topicName": TOPIC, "readQueueNums": 8, "writeQueueNums": 8, "perm": READ_WRITE });
    // A first registration must have several topics.
    let topics = json!({ TOPIC: topic, "other": { "topicName": "other" } });
    let body = json!({ "topicConfigSerializeWrapper": { "topicConfigTable": topics } });
    let mut command = with_body(request::REGISTER_BROKER, &body);
    let header = RegisterBrokerRequest {
        broker_name: "a",
        cluster_name: "DefaultCluster",
        broker_address: address,
        // With another HA address, the NameServer would refuse the successor as a second master.
        ha_server_address: &cluster.brokers[0],
        ..Default::default()
    };
    header.encode(&mut command.ext);
    cluster.admin.call(&cluster.running.namesrv, command).await.unwrap();
}

fn with_body(code: i32, body: &Value) -> Command {
    Command { code, body: body.to_string().into_bytes().into(), ..Command::default() }
}

/// Responds to the next send that `server` receives.
async fn respond_to_send(server: &Server, code: i32) {
    until("a send arrives", || async { server.service.held() > 0 }).await;
    server.service.held.lock().unwrap().remove(0).reply.respond(Command { code, ..Command::default() });
}

#[apply(simulated_test!)]
async fn the_retries_of_a_refused_send_go_to_another_broker() {
    let cluster = Cluster::with_topic("NORMAL", "").await;
    let refusing = Server::start(Default::default());
    register_master(&cluster, &refusing.address().to_string()).await;
    let client = cluster.client("c").await;
    let send = SendMessageRequest { messages: vec![message("m")] };
    tokio::join!(
        until("a send is refused", || async { client.call_for_code("SendMessage", &send).await != Code::Ok }),
        respond_to_send(&refusing, response::SYSTEM_ERROR)
    );
    for _ in 0..2 {
        client.send(message("retry")).await;
    }
}

#[apply(simulated_test!)]
async fn a_remoting_client_works_around_a_hung_master_and_reaches_its_successor() {
    let cluster = Cluster::with_topic("NORMAL", "").await;
    let hung = TcpListener::bind("127.0.0.1:0").unwrap();
    register_master(&cluster, &hung.local_addr().unwrap().to_string()).await;
    let port = free_port();
    let table = proxy_table(&format!("namesrvAddr = \"{}\"", cluster.running.namesrv))
        .replace("remotingListenPort = 0", &format!("remotingListenPort = {port}"));
    let _proxy = launch(&table).await.unwrap();
    let mut client = RawConnection::connect(&format!("127.0.0.1:{port}")).await.unwrap();
    let consumer = json!({ "groupName": GROUP, "subscriptionDataSet": [{ "topic": TOPIC, "subString": "*" }] });
    let heartbeat = json!({ "clientID": "app@1", "consumerDataSet": [consumer] });
    client.call(&with_body(request::HEART_BEAT, &heartbeat)).await.unwrap();

    // The send waits behind the heartbeat, to which `a` does not respond. The query overtakes both.
    let mut send = send_command(TOPIC, None, "m".into());
    send.ext.set("n", "a");
    client.write(&send, 1).await.unwrap();
    let mut query = Command { code: request::GET_CONSUMER_LIST_BY_GROUP, ..Command::default() };
    query.ext.set("consumerGroup", GROUP);
    let members = client.call(&query).await.unwrap();
    assert!(String::from_utf8_lossy(&members.body.to_bytes()).contains("app@1"), "{members:?}");

    let successor = Server::start(Default::default());
    register_master(&cluster, &successor.address().to_string()).await;
    let remark = client.next_response().await.unwrap().remark.unwrap();
    assert!(remark.contains("has been replaced"), "{remark}");
    let (sent, ()) = tokio::join!(client.call(&send), respond_to_send(&successor, response::SUCCESS));
    assert_eq!(sent.unwrap().code, response::SUCCESS);
}
