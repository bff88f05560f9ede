//! Tests of the encoding of Raft messages and of parcels, which add the group, sender and recipient to a message.

use proptest::prelude::*;

use super::*;
use crate::ids::Moment;

fn membership() -> impl Strategy<Value = Membership> {
    let members = proptest::collection::btree_set(any::<u32>().prop_map(MemberId), 0..=MEMBERS_MAX);
    (0..i32::MAX, any::<u64>(), members, any::<u32>()).prop_map(|(term, version, members, voter_bits)| {
        let is_voter = |index: usize| voter_bits >> (index % 32) & 1 == 1;
        let (voters, learners): (Vec<_>, Vec<_>) =
            members.into_iter().enumerate().partition(|(index, _)| is_voter(*index));
        let to_member_set = |list: Vec<(usize, MemberId)>| list.into_iter().map(|(_, member)| member).collect();
        let id = MembershipId { term: Term(term), version };
        Membership { id, voters: to_member_set(voters), learners: to_member_set(learners) }
    })
}

fn log_end() -> impl Strategy<Value = LogEnd> {
    (0..i32::MAX, 0..i64::MAX).prop_map(|(epoch, end)| LogEnd { epoch: Term(epoch), end: PhysicalOffset(end) })
}

/// Generates any Raft message. `takes_over` marks a leadership transfer, `sent` is the time at which a heartbeat was
/// sent, and `has_room` says whether the follower has disk space.
fn message() -> impl Strategy<Value = Message> {
    let term = || (0..=i32::MAX).prop_map(Term);
    let membership = || membership();
    prop_oneof![
        (term(), log_end(), membership()).prop_map(|(term, log, membership)| Message::PreVote {
            term,
            log,
            membership
        }),
        (term(), term(), any::<bool>(), membership()).prop_map(|(term, requested_term, granted, membership)| {
            Message::PreVoteAnswer { term, asked: requested_term, granted, membership }
        }),
        (term(), log_end(), membership(), any::<bool>())
            .prop_map(|(term, log, membership, takes_over)| Message::Vote { term, log, membership, takes_over }),
        (term(), any::<bool>()).prop_map(|(term, granted)| Message::VoteAnswer { term, granted }),
        (term(), any::<i64>(), 0..i64::MAX, membership()).prop_map(|(term, sent, committed, membership)| {
            Message::Heartbeat { term, sent: Moment(sent), committed: PhysicalOffset(committed), membership }
        }),
        (term(), any::<i64>(), term(), any::<u64>(), any::<bool>()).prop_map(
            |(term, sent, membership_term, version, has_room)| {
                let membership = MembershipId { term: membership_term, version };
                Message::HeartbeatAnswer { term, sent: Moment(sent), membership, has_room }
            }
        ),
        term().prop_map(|term| Message::TakeOver { term }),
    ]
}

fn parcel() -> impl Strategy<Value = Parcel> {
    ("[a-zé]{1,40}", any::<u32>(), any::<u32>(), message()).prop_map(|(group, from, to, message)| Parcel {
        group: group.into(),
        from: MemberId(from),
        to: MemberId(to),
        content: Content::Message { message, gossip: None },
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..Default::default() })]
    #[test]
    fn messages_round_trip_and_truncated_ones_are_rejected(message in message()) {
        let mut bytes = Vec::new();
        message.encode(&mut bytes);
        prop_assert_eq!(Message::decode(&bytes), Ok(message));
        for end in 0..bytes.len() {
            prop_assert!(Message::decode(&bytes[..end]).is_err());
        }
        bytes.push(0);
        // `Long(1)` reports one trailing byte.
        prop_assert_eq!(Message::decode(&bytes), Err(MessageError::Long(1)));
    }

    #[test]
    fn any_decodable_bytes_encode_identically(bytes in proptest::collection::vec(any::<u8>(), 0..80), kind in 0..9_u8) {
        let bytes = [&[kind], &bytes[..]].concat();
        if let Ok(message) = Message::decode(&bytes) {
            let mut reencoded = Vec::new();
            message.encode(&mut reencoded);
            prop_assert_eq!(reencoded, bytes);
        }
    }

    #[test]
    fn parcels_round_trip(parcels in proptest::collection::vec(parcel(), 1..8)) {
        let mut bytes = Vec::new();
        Parcel::encode_frames(&parcels, &mut bytes);
        prop_assert_eq!(frame_length(&bytes), Ok(Some(bytes.len())));
        for end in 4..bytes.len() {
            prop_assert!(Frame::decode(&bytes[..end]).is_err());
        }
        prop_assert_eq!(Frame::decode(&bytes), Ok(Frame::Parcels(parcels)));
    }

    #[test]
    fn a_flipped_bit_never_decodes_to_the_same_parcels(parcels in proptest::collection::vec(parcel(), 1..4), at in any::<u16>(), bit in 0..8) {
        let mut bytes = Vec::new();
        Parcel::encode_frames(&parcels, &mut bytes);
        let at = usize::from(at) % bytes.len();
        bytes[at] ^= 1_u8 << bit;
        prop_assert_ne!(Frame::decode(&bytes), Ok(Frame::Parcels(parcels)));
    }
}

#[test]
fn a_parcel_with_an_invalid_group_name_is_left_out() {
    let parcel =
        |group: &str| Parcel { group: group.into(), from: MemberId(0), to: MemberId(1), content: Content::Refusal };
    let mut bytes = Vec::new();
    Parcel::encode_frames(&[parcel(""), parcel("g"), parcel(&"g".repeat(256))], &mut bytes);
    assert_eq!(Frame::decode(&bytes), Ok(Frame::Parcels(vec![parcel("g")])));
}

#[test]
fn only_an_empty_frame_of_kind_0_is_a_keepalive() {
    assert_eq!(Frame::decode(&KEEPALIVE), Ok(Frame::KeepAlive));
    assert_eq!(Frame::decode(&[0, 0, 0, 2, 0, 1]), Err(FramingError::Kind(1)));
    assert_eq!(Frame::decode(&[0, 0, 0, 3, 0, 0, 0]), Err(MessageError::Long(1).into()));
}

#[test]
fn encoding_matches_the_documented_layout() {
    let assert_encoding = |message: Message, expected: &[u8]| {
        let mut bytes = Vec::new();
        message.encode(&mut bytes);
        assert_eq!(bytes, expected);
    };
    assert_encoding(Message::TakeOver { term: Term(0x0102_0304) }, &[7, 1, 2, 3, 4]);
    let mut membership = Membership::initial([MemberId(1), MemberId(2)]);
    membership.learners.insert(MemberId(5));
    let log = LogEnd { epoch: Term(3), end: PhysicalOffset(0x0A0B) };
    // First row: kind, term, the log's epoch and end, and `takes_over`. Second row: the membership's term and version,
    // the numbers of voters and learners, and their ids.
    let expected = [
        &[3, 0, 0, 0, 4, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0x0A, 0x0B, 1][..],
        &[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 2, 1, 0, 0, 0, 1, 0, 0, 0, 2, 0, 0, 0, 5],
    ];
    assert_encoding(Message::Vote { term: Term(4), log, membership, takes_over: true }, &expected.concat());
}

#[test]
fn invalid_fields_member_lists_and_frame_lengths_are_rejected() {
    // A message starts with its kind and a 4-byte term. Kind 4 is `VoteAnswer`, which ends with a boolean.
    // `MessageError::Truth` reports a boolean byte that is neither 0 nor 1.
    assert_eq!(Message::decode(&[4, 0xFF, 0, 0, 0, 0]), Err(MessageError::Negative));
    assert_eq!(Message::decode(&[4, 0, 0, 0, 0, 2]), Err(MessageError::Truth(2)));
    assert_eq!(Message::decode(&[9, 0, 0, 0, 0]), Err(MessageError::Kind(9)));
    // Kind 1 is `PreVote`. `members` is the number of voters, the number of learners, and a 4-byte id for each. The
    // cases are too many members, a duplicate voter, and a voter that is also a learner.
    let pre_vote = |members: &[u8]| Message::decode(&[&[1][..], &[0; 28], members].concat());
    assert_eq!(pre_vote(&[33, 0]), Err(MessageError::Members));
    assert_eq!(pre_vote(&[2, 0, 0, 0, 0, 2, 0, 0, 0, 2]), Err(MessageError::Members));
    assert_eq!(pre_vote(&[1, 1, 0, 0, 0, 2, 0, 0, 0, 2]), Err(MessageError::Members));
    assert_eq!(frame_length(&[0, 0x10, 0, 0]), Err(FramingError::Length(1 << 20)));
    assert_eq!(frame_length(&[0, 0, 0, 1]), Err(FramingError::Length(1)));
    assert_eq!((frame_length(&[0, 0, 0]), frame_length(&[0, 0, 0, 2])), (Ok(None), Ok(Some(6))));
}

#[test]
fn greetings_round_trip() {
    // A greeting opens a stream. `container` identifies the sender's container.
    let greeting = Greeting { container: 0x0102 << 100 };
    let bytes = greeting.encode();
    assert_eq!(Greeting::decode(&bytes), Ok(greeting));
    assert_eq!(bytes[6..8], [0, 3], "the last release sends parcels only to a peer with these flags");
    for flags in [0, 1] {
        let mut outdated = bytes;
        outdated[7] = flags;
        assert_eq!(Greeting::decode(&outdated), Err(FramingError::Outdated));
    }
    let mut newer_version = bytes;
    newer_version[5] = 2;
    assert_eq!(Greeting::decode(&newer_version), Err(FramingError::Version(2)));
    assert_eq!(Greeting::decode(&[0; GREETING_BYTES]), Err(FramingError::Greeting));
    assert_ne!(GREETING, crate::ha::GREETING);
}
