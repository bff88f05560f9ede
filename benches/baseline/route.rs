//! Responses of the baseline server (a minimal stand-in for a broker and its NameServer) to requests other than sends.
//! Every topic routes to this server, and all other requests succeed.

use bytes::BytesMut;
use mqcontainer::protocol::body::route::{BrokerData, ClusterInfo, QueueData, TopicRouteData};
use mqcontainer::protocol::codes::request;
use mqcontainer::protocol::command::{Command, FLAG_RESPONSE};
use mqcontainer::protocol::{frame, json};

/// The baseline server is also called the floor, because its cost is a lower bound for any broker.
const BROKER_NAME: &str = "floor";
const CLUSTER: &str = "DefaultCluster";
const QUEUES: i32 = 8;

/// Responds to every request other than a send. It holds the encoded bodies of the responses to a route query (`topic`)
/// and to a cluster query (`cluster`). All other responses have no body.
pub struct Route {
    topic: Vec<u8>,
    cluster: Vec<u8>,
}

impl Route {
    pub fn new(port: u16) -> Route {
        let broker = BrokerData {
            broker_addrs: [(0, format!("127.0.0.1:{port}"))].into(),
            broker_name: BROKER_NAME.into(),
            cluster: CLUSTER.into(),
            ..BrokerData::default()
        };
        let queues = QueueData {
            broker_name: BROKER_NAME.into(),
            perm: 6, // Readable and writable.
            read_queue_nums: QUEUES,
            write_queue_nums: QUEUES,
            topic_sys_flag: 0,
        };
        let topic = TopicRouteData {
            broker_datas: vec![broker.clone()],
            queue_datas: vec![queues],
            ..TopicRouteData::default()
        };
        let cluster = ClusterInfo {
            broker_addr_table: [(BROKER_NAME.to_owned(), broker)].into(),
            cluster_addr_table: [(CLUSTER.to_owned(), [BROKER_NAME.to_owned()].into())].into(),
        };
        Route { topic: json::to_java(&topic), cluster: json::to_java(&cluster) }
    }

    /// Returns the encoded response, or no bytes for a one-way request.
    #[cold]
    pub fn respond(&self, request: &[u8]) -> Vec<u8> {
        let command = frame::decode(&mut BytesMut::from(request)).unwrap().unwrap();
        if command.is_oneway() {
            return Vec::new();
        }
        let body = match command.code {
            request::GET_ROUTEINFO_BY_TOPIC => self.topic.clone(),
            request::GET_BROKER_CLUSTER_INFO => self.cluster.clone(),
            _ => Vec::new(),
        };
        let Command { opaque, language, version, serialization, .. } = command;
        let flag = FLAG_RESPONSE;
        let body = body.into();
        let response = Command { opaque, language, version, serialization, flag, body, ..Command::default() };
        frame::encode_to_bytes(&response).to_vec()
    }
}
