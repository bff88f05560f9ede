//! Former names and unused items that a release offered. They keep compiling, and nothing in this crate uses them.
//!
//! Each module of `protocol` re-exports the names that it had.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::body::data_version::DataVersion;
use super::codes::own::STEP_DOWN;
use super::codes::version::CURRENT;
use super::ha::{Dialect, FrameError, HELLO_BYTES, Hello, LEADER_INFO_BYTES, TransferHeader, WELCOME_BYTES, Welcome};
use super::headers::lease::{FencingFlag, ReplicaExchangeFields};
use super::headers::pop::ChangeInvisibleResponse;
use super::ids::{Millis, PhysicalOffset};
use super::lite::parent_or_self;
use super::pop::{Handle, Source};
use super::properties::Directives;
use super::properties::key::DELETED_TOPIC;
use super::raft::{ChangeRefused, MemberChange, MemberId, Membership};
use super::record::{RecordFrame, RecordHeader};
use super::requests::{Port, RequestPolicy};
use super::timer::Properties;

pub use super::raft::{ENVELOPES_MAX as LETTERS_MAX, Envelope as Letter, EnvelopeError as LetterError};

/// Former name of [`STEP_DOWN`].
#[deprecated(note = "renamed to `STEP_DOWN`")]
pub const STEP_BACK: i32 = STEP_DOWN;

/// Former name of [`CURRENT`].
#[deprecated(note = "renamed to `CURRENT`")]
pub const OURS: i32 = CURRENT;

/// Former name of [`LEADER_INFO_BYTES`].
#[deprecated(note = "renamed to `LEADER_INFO_BYTES`")]
pub const WELCOME_TERM_BYTES: usize = LEADER_INFO_BYTES;

/// Former name of [`TransferHeader`].
#[deprecated(note = "renamed to `TransferHeader`")]
pub type Head = TransferHeader;

/// Former name of [`FencingFlag`].
#[deprecated(note = "renamed to `FencingFlag`")]
pub type AlterFence = FencingFlag;

/// Former name of [`ReplicaExchangeFields`].
#[deprecated(note = "renamed to `ReplicaExchangeFields`")]
pub type ReplicaGreeting<'a> = ReplicaExchangeFields<'a>;

/// Former name of [`parent_or_self`].
#[deprecated(note = "renamed to `parent_or_self`")]
#[must_use]
pub fn topic_of(queue: &str) -> &str {
    parent_or_self(queue)
}

/// Former name of [`DELETED_TOPIC`].
#[deprecated(note = "renamed to `DELETED_TOPIC`")]
pub const GONE_TOPIC: &str = DELETED_TOPIC;

/// Former name of [`Incarnation`](crate::raft::Incarnation).
pub use super::raft::Incarnation as Life;

/// Former name of [`RecordHeader`].
#[deprecated(note = "renamed to `RecordHeader`")]
pub type RecordHead = RecordHeader;

/// Former name of [`Requirement`](crate::requests::Requirement).
pub use super::requests::Requirement as Needs;

/// Former name of [`RequestPolicy`].
#[deprecated(note = "renamed to `RequestPolicy`")]
pub type Terms = RequestPolicy;

impl Dialect {
    /// Former name of [`Self::header_bytes`].
    #[deprecated(note = "renamed to `header_bytes`")]
    #[must_use]
    pub fn head_bytes(self) -> usize {
        self.header_bytes()
    }
}

impl Hello {
    /// Former name of [`Self::is_learner`].
    #[deprecated(note = "renamed to `is_learner`")]
    #[must_use]
    pub fn is_of_learner(bytes: &[u8; HELLO_BYTES]) -> bool {
        Self::is_learner(bytes)
    }
}

impl Welcome {
    /// Former name of [`Welcome::parse_fixed_part`].
    ///
    /// # Errors
    /// [`FrameError::Version`] or [`FrameError::Greeting`].
    #[deprecated(note = "renamed to `parse_fixed_part`")]
    pub fn epochs_in(bytes: &[u8; WELCOME_BYTES]) -> Result<(usize, bool), FrameError> {
        Welcome::parse_fixed_part(bytes)
    }
}

impl TransferHeader {
    /// Former name of [`TransferHeader::for_confirm_offset`].
    #[deprecated(note = "renamed to `for_confirm_offset`")]
    #[must_use]
    pub fn confirming(end: PhysicalOffset) -> TransferHeader {
        TransferHeader::for_confirm_offset(end)
    }

    /// Former name of [`TransferHeader::confirm_offset`].
    #[deprecated(note = "renamed to `confirm_offset`")]
    #[must_use]
    pub fn confirms(self) -> Option<PhysicalOffset> {
        self.confirm_offset()
    }
}

impl Source {
    /// Former name of [`Self::from_topic`].
    #[deprecated(note = "renamed to `from_topic`")]
    #[must_use]
    pub fn of(storage_topic: &str) -> Source {
        Self::from_topic(storage_topic)
    }
}

impl<'a> Handle<'a> {
    /// Former name of [`Self::after_visibility_change`].
    #[deprecated(note = "renamed to `after_visibility_change`")]
    #[must_use]
    pub fn changed(self, response: &ChangeInvisibleResponse) -> Handle<'a> {
        self.after_visibility_change(response)
    }
}

impl<'p> Directives<'p> {
    /// Former name of [`Self::BROKER_PROPERTIES`].
    #[deprecated(note = "renamed to `BROKER_PROPERTIES`")]
    pub const OF_BROKERS: [&'static str; 4] = Self::BROKER_PROPERTIES;

    /// Former name of [`Self::parse`].
    #[deprecated(note = "renamed to `parse`")]
    #[must_use]
    pub fn of(properties: &'p str) -> Directives<'p> {
        Self::parse(properties)
    }
}

impl Membership {
    /// Former name of [`Self::with_change`].
    #[deprecated(note = "renamed to `with_change`")]
    pub fn changed(&self, change: MemberChange) -> Result<Membership, ChangeRefused> {
        self.with_change(change)
    }

    /// Former name of [`Self::initial`].
    #[deprecated(note = "renamed to `initial`")]
    #[must_use]
    pub fn first(voters: impl IntoIterator<Item = MemberId>) -> Membership {
        Self::initial(voters)
    }

    /// Former name of [`Self::quorum_value`].
    #[deprecated(note = "renamed to `quorum_value`")]
    #[must_use]
    pub fn reached<T: Ord>(&self, value: impl Fn(MemberId) -> T) -> Option<T> {
        self.quorum_value(value)
    }
}

impl<'a> RecordFrame<'a> {
    /// Former name of [`RecordFrame::length_field_offsets`].
    #[deprecated(note = "renamed to `length_field_offsets`")]
    #[must_use]
    pub fn lengths_at(record: &[u8]) -> Vec<usize> {
        RecordFrame::length_field_offsets(record)
    }
}

impl Port {
    /// Former name of [`Self::policy`].
    #[deprecated(note = "renamed to `policy`")]
    #[must_use]
    pub fn terms(self, code: i32) -> Option<RequestPolicy> {
        self.policy(code)
    }
}

impl<'p> Properties<'p> {
    /// Former name of [`Self::parse`].
    #[deprecated(note = "renamed to `parse`")]
    #[must_use]
    pub fn of(encoded: &'p [u8]) -> Properties<'p> {
        Self::parse(encoded)
    }

    /// Former name of [`Self::has_delivery_time`].
    #[deprecated(note = "renamed to `has_delivery_time`")]
    #[must_use]
    pub fn names_time(&self) -> bool {
        self.has_delivery_time()
    }

    /// Former name of [`Self::delivery_time`].
    #[deprecated(note = "renamed to `delivery_time`")]
    #[must_use]
    pub fn time(&self, store_time: Millis) -> Option<Millis> {
        self.delivery_time(store_time)
    }
}

/// A bit of a message's `sysFlag`: the body is a batch that the consumer must split into messages.
#[deprecated(note = "mqcontainer does not use it; define it in your own code")]
pub const NEED_UNWRAP: i32 = 0x40;

/// A bit of a message's `sysFlag`: the record holds a whole batch of messages.
#[deprecated(note = "mqcontainer does not use it; define it in your own code")]
pub const INNER_BATCH: i32 = 0x80;

/// A bit of a pull's `sysFlag`: the subscription filters by a Java class, which is no longer supported.
#[deprecated(note = "mqcontainer does not use it; define it in your own code")]
pub const CLASS_FILTER: i32 = 0x8;

/// A bit of a pull's `sysFlag`: the request comes from a lite pull consumer and is sent as LITE_PULL_MESSAGE (361).
#[deprecated(note = "mqcontainer does not use it; define it in your own code")]
pub const LITE_PULL: i32 = 0x10;

/// Newest version that does not understand [`response::GO_AWAY`](super::codes::response::GO_AWAY).
#[deprecated(note = "mqcontainer does not use it; define it in your own code")]
pub const V5_3_1: i32 = 475;

/// Java: `PROPERTY_FORWARD_QUEUE_ID`.
#[deprecated(note = "mqcontainer does not use it; define it in your own code")]
pub const FORWARD_QUEUE_ID: &str = "PROPERTY_FORWARD_QUEUE_ID";

/// Java: `PROPERTY_TRANSIENT_PREFIX`.
#[deprecated(note = "mqcontainer does not use it; define it in your own code")]
pub const TRANSIENT_PREFIX: &str = "__RMQ.TRANSIENT.";

/// Java: `PROPERTY_TRANSIENT_TOPIC_CONFIG`.
#[deprecated(note = "mqcontainer does not use it; define it in your own code")]
pub const TRANSIENT_TOPIC_CONFIG: &str = "__RMQ.TRANSIENT.TOPIC_SYS_FLAG";

/// Java: `PROPERTY_TRANSIENT_GROUP_CONFIG`.
#[deprecated(note = "mqcontainer does not use it; define it in your own code")]
pub const TRANSIENT_GROUP_CONFIG: &str = "__RMQ.TRANSIENT.GROUP_SYS_FLAG";

/// Prefix of the virtual broker names that clients use for static topics.
#[deprecated(note = "mqcontainer does not use it; define it in your own code")]
pub const LOGICAL_BROKER_PREFIX: &str = "__syslo__";

/// Java: `DelayOffsetSerializeWrapper` (45 GET_ALL_DELAY_OFFSET), the content of `delayOffset.json`.
#[deprecated(note = "mqcontainer does not use it; define it in your own code")]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DelayOffsetTable {
    /// Version of the table.
    pub data_version: DataVersion,
    /// Maps each delay level (counted from 1) to the queue offset of its next message to deliver.
    pub offset_table: BTreeMap<i32, i64>,
}

#[expect(deprecated, reason = "`header!` implements methods for these types")]
pub(super) mod headers {
    use crate::headers::header;
    use crate::ids::Millis;

    header! {
        /// Instructs a consumer to continue at the offsets in the body (220 RESET_CONSUMER_CLIENT_OFFSET).
        #[deprecated(note = "mqcontainer does not use it; define it in your own code")]
        ResetClientOffsetRequest<'a> = "ResetOffsetRequestHeader" {
            /// Topic.
            topic: &'a str => "topic",
            /// Consumer group.
            group: &'a str => "group",
            /// The time to which the offsets are reset.
            timestamp: Millis => "timestamp" or Millis(0),
            /// Whether offsets may also move forwards. Without it, a reset only moves them back.
            is_force: bool => "isForce" or false,
        }
    }

    header! {
        /// Fields any request may carry besides its own.
        #[deprecated(note = "mqcontainer does not use it; define it in your own code")]
        RequestContext<'a> = "RpcRequestHeader, TopicRequestHeader" {
            /// The client's namespace (Java: `namespaceV2`).
            namespace: Option<&'a str> => "ns",
            /// Whether resource names already carry the namespace.
            namespaced: Option<bool> => "nsd",
            /// The name of the broker that the client is addressing.
            broker_name: Option<&'a str> => "bname",
            /// Whether the queue ids and offsets of a static topic are logical and still have to be mapped to physical
            /// ones. `Some(false)` marks a request forwarded by another broker.
            logical: Option<bool> => "lo",
        }
    }
}
