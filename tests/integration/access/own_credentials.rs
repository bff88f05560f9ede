//! When a server refuses the Proxy's own credentials, the client is told that the fault is the Proxy's.

use mqcontainer_protocol::codes::response;
use mqcontainer_proxy::api::{Code, HeartbeatResponse, SendMessageRequest};

use super::proxy_cluster::{ADMIN_CREDENTIALS_CONFIG, CLOSED, Cluster, FOREIGN_TOPIC, Proxy, credentials};
use crate::container::proxy::TOPIC;
use crate::container::proxy::client::{message, route_request};
use crate::support::{TestClient, send_command};

const SIGNS_FOR_CLIENTS: &str = "enableAclRpcHookForClusterMode = true\n";

#[track_caller]
fn assert_blames_the_proxy(text: &str) {
    assert!(text.contains("the Proxy's own credentials") && !text.contains("in the client"), "{text}");
}

async fn remoting_refusal(proxy: &Proxy, topic: &str) -> String {
    let client = TestClient::with_credentials(Some(credentials("sender")));
    let refusal = client.call_any_code(&proxy.remoting, send_command(topic, None, "m".into())).await.unwrap();
    assert_ne!(refusal.code, response::SUCCESS);
    refusal.remark.unwrap()
}

#[apply(simulated_test!)]
async fn a_broker_refuses_the_proxy() {
    let cluster = Cluster::with_users(CLOSED, "").await;
    let unknown = ADMIN_CREDENTIALS_CONFIG.replace("admin", "stranger") + SIGNS_FOR_CLIENTS;
    let without_rights = ADMIN_CREDENTIALS_CONFIG.replace("admin", "nobody") + SIGNS_FOR_CLIENTS;
    for keys in ["", &unknown, &without_rights] {
        let proxy = cluster.remote_proxy(keys).await;
        let request = SendMessageRequest { messages: vec![message("m")] };
        let response: HeartbeatResponse = proxy.client("sender").await.call("SendMessage", &request).await;
        let status = response.status.unwrap();
        assert_eq!(status.code(), Code::Forbidden);
        assert_blames_the_proxy(&status.message);
        if keys.is_empty() {
            // This Proxy passes on a remoting client's signature, so the refusal is the client's.
            assert!(remoting_refusal(&proxy, FOREIGN_TOPIC).await.starts_with("User:sender has no permission"));
        } else {
            assert_blames_the_proxy(&remoting_refusal(&proxy, TOPIC).await);
        }
    }
}

#[apply(simulated_test!)]
async fn a_name_server_refuses_the_proxy() {
    let security = "[security]\naccess_key = \"container\"\nsecret_key = \"secret-of-container\"\n\
                    require_credentials = true\nnamesrv.close_routes = true\nhttp.require_credentials = false\n";
    let cluster = Cluster::start(&[CLOSED], security).await;
    let proxy = cluster.remote_proxy("").await;
    assert_blames_the_proxy(&remoting_refusal(&proxy, TOPIC).await);
    let response: HeartbeatResponse = proxy.client("sender").await.call("QueryRoute", &route_request(TOPIC)).await;
    assert_blames_the_proxy(&response.status.unwrap().message);
}
