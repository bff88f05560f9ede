//! Bodies and headers that some Java release accepts although no Java client writes them.

use mqcontainer_protocol::body::assignment::{QueryAssignmentRequest, SetMessageRequestMode};
use mqcontainer_protocol::body::heartbeat::{ConsumeFromWhere, ConsumeType, ConsumerData, MessageModel};
use mqcontainer_protocol::body::lite::LiteSubscription;
use mqcontainer_protocol::body::topic::{TopicConfig, TopicFilterType};
use mqcontainer_protocol::command::ExtFields;
use mqcontainer_protocol::headers::{
    client, controller, group_admin, namesrv, pop, pull, send, stats_admin, transaction,
};
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::json::{from_java, from_request};

#[test]
fn names_match_in_any_letter_case_but_map_keys_are_kept() {
    let body = br#"{"TopicName":"T","READ_QUEUE_NUMS":3,"topicfiltertype":"multi_tag","Attributes":{"Perm":"x"}}"#;
    let expected = TopicConfig {
        topic_name: "T".into(),
        read_queue_nums: 3,
        topic_filter_type: TopicFilterType::MultiTag,
        attributes: [("Perm".into(), "x".into())].into(),
        ..TopicConfig::default()
    };
    assert_eq!(from_java::<TopicConfig>(body).unwrap(), expected);
}

#[test]
fn two_spellings_of_one_field_are_an_error() {
    let error = from_request::<ConsumerData>(br#"{"groupName":"theirs","GroupName":"mine"}"#).unwrap_err();
    assert!(error.to_string().contains("duplicate field `groupName`"), "{error}");
}

#[test]
fn an_unknown_enum_value_is_the_default_unless_it_selects_an_action() {
    let unknown = br#"{"consumeFromWhere":"","consumeType":99,"messageModel":"ANYCAST"}"#;
    assert_eq!(from_request::<ConsumerData>(unknown).unwrap(), ConsumerData::default());
    let known = br#"{"consumeFromWhere":4,"consumeType":"0","messageModel":"BroadCasting","unitMode":"True"}"#;
    let expected = ConsumerData {
        consume_from_where: ConsumeFromWhere::ConsumeFromFirstOffset,
        consume_type: ConsumeType::ConsumeActively,
        message_model: MessageModel::Broadcasting,
        unit_mode: true,
        ..ConsumerData::default()
    };
    assert_eq!(from_request::<ConsumerData>(known).unwrap(), expected);
    assert!(from_request::<LiteSubscription>(br#"{"action":"PAUSE"}"#).is_err());
    assert!(from_request::<SetMessageRequestMode>(br#"{"mode":"PUSH"}"#).is_err());
    assert!(from_request::<QueryAssignmentRequest>(br#"{"messageModel":"ANYCAST"}"#).is_err());
}

#[test]
fn invalid_text_is_repaired_in_requests_but_not_in_files() {
    for (body, expected) in [(&b"\"a\xff\""[..], "a\u{fffd}"), (b"\"a\0\"", "a\0")] {
        assert_eq!(from_request::<String>(body).unwrap(), expected);
        assert!(from_java::<String>(body).is_err());
    }
    assert_eq!(from_java::<String>(br#""a\ud83d""#).unwrap(), "a?");
}

/// Parses fields of the form `name=value`, separated by spaces.
fn fields(text: &str) -> ExtFields {
    let mut ext = ExtFields::default();
    text.split(' ').filter_map(|field| field.split_once('=')).for_each(|(name, value)| ext.set(name, value));
    ext
}

/// Asserts for each header that the given fields suffice, and that each of them is required.
macro_rules! check_required {
    ($($header:ty => $fields:literal,)*) => {$(
        let all = fields($fields);
        assert_eq!(<$header>::decode(&all).err(), None);
        for (name, _) in all.iter() {
            let mut fewer = all.clone();
            fewer.remove(name);
            assert!(<$header>::decode(&fewer).is_err(), "{} without {name}", stringify!($header));
        }
    )*};
}

#[test]
fn headers_require_only_the_fields_that_java_needs() {
    check_required! {
        send::SendRequest<'_> => "b=t e=0 f=0 g=1 h=0",
        pull::PullRequest<'_> => "consumerGroup=g topic=t queueId=0 queueOffset=0 maxMsgNums=1 sysFlag=0",
        pop::PopRequest<'_> => "consumerGroup=g topic=t",
        pop::PeekRequest<'_> => "consumerGroup=g topic=t",
        pop::NotificationRequest<'_> => "consumerGroup=g topic=t",
        pop::PollingInfoRequest<'_> => "consumerGroup=g topic=t",
        pop::PopResponse<'_> => "",
        client::UnregisterClientRequest<'_> => "",
        client::HeartbeatResponse => "",
        group_admin::ResetOffsetRequest<'_> => "topic=t group=g",
        group_admin::CorrectionOffsetRequest<'_> => "topic=t",
        stats_admin::BrokerConsumeStatsRequest => "",
        stats_admin::ConsumeQueueRequest<'_> => "topic=t",
        transaction::EndTransaction<'_> => "producerGroup=g tranStateTableOffset=0 commitLogOffset=0 commitOrRollback=8",
        namesrv::RegisterBrokerRequest<'_> => "brokerName=a brokerAddr=h:1 clusterName=c brokerId=0",
        namesrv::BrokerMemberGroupRequest<'_> => "brokerName=a",
        controller::GroupName<'_> => "brokerName=a",
    }
}

#[test]
fn a_pull_without_a_commit_offset_commits_nothing() {
    let ext = fields("consumerGroup=g topic=t queueId=0 queueOffset=0 maxMsgNums=1 sysFlag=1 commitOffset=");
    assert_eq!(pull::PullRequest::decode(&ext).unwrap().commit_offset, QueueOffset(-1));
}

#[test]
fn a_group_deletion_accepts_the_remove_offset_field_of_rocketmq_4() {
    assert!(group_admin::DeleteGroupRequest::decode(&fields("groupName=g removeOffset=true")).unwrap().clean_offset);
}
