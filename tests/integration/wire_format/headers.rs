//! Checks of recorded headers: maps each request code to its header type, and verifies that the type keeps everything
//! that Java sent.

use mqcontainer_protocol::codes::request as code;
use mqcontainer_protocol::command::{Command, ExtFields};
use mqcontainer_protocol::headers::{
    client, group_admin, namesrv, offset, pull, query, send, stats_admin, topic_admin,
};

use crate::wire_format::golden::GoldenFrame;

/// Fields that belong to no header struct: those set by RPC hooks, and those that a broker adds to every send response.
const UNTYPED_FIELDS: [&str; 5] = ["ReqT", "bname", "lo", "MSG_REGION", "TRACE_ON"];

/// Decodes a typed header and returns it encoded again. Asserts that the encoded fields decode to the same header.
macro_rules! round_trip {
    ($header:ty, $ext:expr) => {{
        let header = <$header>::decode($ext).map_err(|error| error.to_string());
        header.map(|header| {
            let mut encoded = ExtFields::default();
            header.encode(&mut encoded);
            assert_eq!(<$header>::decode(&encoded), Ok(header));
            encoded
        })
    }};
}

/// Checks the header of `command`, which was decoded from `golden`, a frame recorded from Java RocketMQ.
pub(crate) fn check(golden: &GoldenFrame, command: &Command) {
    let name = &golden.name;
    let encoded = match golden.response {
        None => round_trip_request(golden.request, &command.ext),
        Some(0) => round_trip_response(golden.request, &command.ext),
        // Among the unsuccessful responses, only `PULL_NOT_FOUND` (19), `PULL_RETRY_IMMEDIATELY` (20) and
        // `PULL_OFFSET_MOVED` (21) carry a header.
        Some(19..=21) => round_trip_response(golden.request, &command.ext),
        Some(_) => return,
    };
    let encoded = encoded.unwrap_or_else(|error| panic!("{name}: {error}"));
    for (field, value) in command.ext.iter() {
        if !UNTYPED_FIELDS.contains(&field) {
            assert_eq!(encoded.get(field), Some(value), "{name}: {field}");
        }
    }
}

fn round_trip_request(request_code: i32, ext: &ExtFields) -> Result<ExtFields, String> {
    match request_code {
        code::SEND_MESSAGE_V2 | code::SEND_BATCH_MESSAGE => round_trip_send_v2(ext),
        code::CONSUMER_SEND_MSG_BACK => round_trip!(send::SendBackRequest<'_>, ext),
        code::PULL_MESSAGE | code::LITE_PULL_MESSAGE => round_trip!(pull::PullRequest<'_>, ext),
        code::QUERY_MESSAGE => round_trip!(query::QueryMessageRequest<'_>, ext),
        code::VIEW_MESSAGE_BY_ID => round_trip!(query::ViewMessageRequest<'_>, ext),
        code::QUERY_CONSUMER_OFFSET => round_trip!(offset::QueryConsumerOffsetRequest<'_>, ext),
        code::UPDATE_CONSUMER_OFFSET => round_trip!(offset::UpdateConsumerOffsetRequest<'_>, ext),
        code::SEARCH_OFFSET_BY_TIMESTAMP => round_trip!(offset::SearchOffsetRequest<'_>, ext),
        code::GET_MAX_OFFSET => round_trip!(offset::MaxOffsetRequest<'_>, ext),
        code::GET_MIN_OFFSET | code::GET_EARLIEST_MSG_STORETIME => round_trip!(offset::QueueRequest<'_>, ext),
        code::UNREGISTER_CLIENT => round_trip!(client::UnregisterClientRequest<'_>, ext),
        code::GET_CONSUMER_LIST_BY_GROUP | code::NOTIFY_CONSUMER_IDS_CHANGED | code::GET_CONSUMER_CONNECTION_LIST => {
            round_trip!(client::ConsumerGroupRequest<'_>, ext)
        }
        code::GET_CONSUMER_RUNNING_INFO => round_trip!(client::ConsumerRunningInfoRequest<'_>, ext),
        code::CONSUME_MESSAGE_DIRECTLY => round_trip!(client::ConsumeDirectlyRequest<'_>, ext),
        code::UPDATE_AND_CREATE_TOPIC => round_trip!(topic_admin::CreateTopicRequest<'_>, ext),
        code::GET_TOPIC_STATS_INFO | code::DELETE_TOPIC_IN_BROKER | code::QUERY_TOPIC_CONSUME_BY_WHO => {
            round_trip!(topic_admin::TopicRequest<'_>, ext)
        }
        code::GET_TOPIC_CONFIG => round_trip!(topic_admin::TopicConfigRequest<'_>, ext),
        _ => round_trip_admin_request(request_code, ext),
    }
}

fn round_trip_admin_request(request_code: i32, ext: &ExtFields) -> Result<ExtFields, String> {
    match request_code {
        code::DELETE_SUBSCRIPTIONGROUP => round_trip!(group_admin::DeleteGroupRequest<'_>, ext),
        code::GET_CONSUME_STATS => round_trip!(group_admin::ConsumeStatsRequest<'_>, ext),
        code::GET_PRODUCER_CONNECTION_LIST => round_trip!(group_admin::ProducerGroupRequest<'_>, ext),
        code::INVOKE_BROKER_TO_RESET_OFFSET => round_trip!(group_admin::ResetOffsetRequest<'_>, ext),
        code::VIEW_BROKER_STATS_DATA => round_trip!(stats_admin::BrokerStatsRequest<'_>, ext),
        code::GET_BROKER_CONSUME_STATS => round_trip!(stats_admin::BrokerConsumeStatsRequest, ext),
        code::GET_ROUTEINFO_BY_TOPIC => round_trip!(namesrv::RouteRequest<'_>, ext),
        code::REGISTER_BROKER => round_trip!(namesrv::RegisterBrokerRequest<'_>, ext),
        code::UNREGISTER_BROKER => round_trip!(namesrv::BrokerRequest<'_>, ext),
        code::DELETE_TOPIC_IN_NAMESRV => round_trip!(namesrv::DeleteTopicRequest<'_>, ext),
        code::WIPE_WRITE_PERM_OF_BROKER | code::ADD_WRITE_PERM_OF_BROKER => {
            round_trip!(namesrv::BrokerNameRequest<'_>, ext)
        }
        code::PUT_KV_CONFIG => round_trip!(namesrv::PutKvRequest<'_>, ext),
        code::GET_KV_CONFIG | code::DELETE_KV_CONFIG => round_trip!(namesrv::KvRequest<'_>, ext),
        _ => Ok(ExtFields::default()),
    }
}

fn round_trip_response(request_code: i32, ext: &ExtFields) -> Result<ExtFields, String> {
    match request_code {
        code::SEND_MESSAGE_V2 | code::SEND_BATCH_MESSAGE => round_trip!(send::SendResponse<'_>, ext),
        code::PULL_MESSAGE | code::LITE_PULL_MESSAGE => round_trip!(pull::PullResponse, ext),
        code::QUERY_MESSAGE => round_trip!(query::QueryMessageResponse, ext),
        code::QUERY_CONSUMER_OFFSET
        | code::SEARCH_OFFSET_BY_TIMESTAMP
        | code::GET_MAX_OFFSET
        | code::GET_MIN_OFFSET => round_trip!(offset::OffsetResponse, ext),
        code::GET_EARLIEST_MSG_STORETIME => round_trip!(offset::EarliestStoreTimeResponse, ext),
        code::HEART_BEAT => round_trip!(client::HeartbeatResponse, ext),
        code::REGISTER_BROKER => round_trip!(namesrv::RegisterBrokerResponse<'_>, ext),
        code::WIPE_WRITE_PERM_OF_BROKER => round_trip!(namesrv::WipeWritePermResponse, ext),
        code::ADD_WRITE_PERM_OF_BROKER => round_trip!(namesrv::AddWritePermResponse, ext),
        code::GET_KV_CONFIG => round_trip!(namesrv::KvResponse<'_>, ext),
        _ => Ok(ExtFields::default()),
    }
}

/// Round-trips a send header with the short V2 field names, which [`send::SendRequest::encode`] does not write.
fn round_trip_send_v2(ext: &ExtFields) -> Result<ExtFields, String> {
    let header = send::SendRequest::decode(ext).map_err(|error| error.to_string())?;
    let mut encoded = ExtFields::default();
    header.encode_v2(&mut encoded);
    assert_eq!(send::SendRequest::decode(&encoded), Ok(header));
    Ok(encoded)
}
