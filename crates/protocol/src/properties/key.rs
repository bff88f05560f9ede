//! Names of properties with a meaning to brokers and clients (Java 5.5.0's `MessageConst`). Most constants have Java's
//! names without the prefix `PROPERTY_`.

/// The keys under which the message is indexed, separated by spaces.
pub const KEYS: &str = "KEYS";
/// The tag consumers filter by.
pub const TAGS: &str = "TAGS";
/// If "false", the broker responds without waiting for the message to be flushed or for a SYNC_MASTER's slaves.
pub const WAIT_STORE_MSG_OK: &str = "WAIT";
/// The delay level, counted from 1. By default, a broker has 18 levels.
pub const DELAY_TIME_LEVEL: &str = "DELAY";
/// On a retry message, the id of the queue in which the message was first stored. It lets an offset reset of one queue
/// find that queue's retries. Only mqcontainer sets it.
pub const ORIGIN_QUEUE_ID: &str = "ORIGIN_QUEUE_ID";
/// On a retry message, the topic to which the message was first sent. Java: `PROPERTY_RETRY_TOPIC`.
pub const RETRY_TOPIC: &str = "RETRY_TOPIC";
/// On a POP retry message, the consumer group that popped the message. Java: `PROPERTY_ORIGIN_GROUP`.
pub const ORIGIN_GROUP: &str = "ORIGIN_GROUP";
/// On a dead letter that was resent to its lite topic, the only group that receives it. Only mqcontainer sets it.
pub const RESENT_TO_GROUP: &str = "MQC_RESENT_TO";
/// The final topic of a delayed or half message.
pub const REAL_TOPIC: &str = "REAL_TOPIC";
/// Queue within [`REAL_TOPIC`].
pub const REAL_QUEUE_ID: &str = "REAL_QID";
/// The name of a deleted topic. mqcontainer sets it on the commit log record that replicates the deletion within a
/// DLedger group; Java does not have it.
pub const DELETED_TOPIC: &str = "MQC_GONE_TOPIC";

/// If "true", the message is the half message of a transaction.
pub const TRANSACTION_PREPARED: &str = "TRAN_MSG";
/// The producer group to contact for a transaction check-back.
pub const PRODUCER_GROUP: &str = "PGROUP";
/// The queue's min offset at the time of the pull; set by the client. Java: `PROPERTY_MIN_OFFSET`.
pub const MIN_OFFSET: &str = "MIN_OFFSET";
/// The queue's max offset at the time of the pull; set by the client. Java: `PROPERTY_MAX_OFFSET`.
pub const MAX_OFFSET: &str = "MAX_OFFSET";
/// A legacy, application-defined id. Java: `PROPERTY_BUYER_ID`.
pub const BUYER_ID: &str = "BUYER_ID";
/// On a retry message, the id of the original message. Java: `PROPERTY_ORIGIN_MESSAGE_ID`.
pub const ORIGIN_MESSAGE_ID: &str = "ORIGIN_MESSAGE_ID";
/// A legacy flag, which is only reserved as a system property. Java: `PROPERTY_TRANSFER_FLAG`.
pub const TRANSFER_FLAG: &str = "TRANSFER_FLAG";
/// A legacy flag, which is only reserved as a system property. Java: `PROPERTY_CORRECTION_FLAG`.
pub const CORRECTION_FLAG: &str = "CORRECTION_FLAG";
/// A legacy flag, which is only reserved as a system property. Java: `PROPERTY_MQ2_FLAG`.
pub const MQ2_FLAG: &str = "MQ2_FLAG";
/// The number of consumption retries so far; despite the name, it is not a time. Java: `PROPERTY_RECONSUME_TIME`.
pub const RECONSUME_TIME: &str = "RECONSUME_TIME";
/// The broker's `regionId`. Java: `PROPERTY_MSG_REGION`.
pub const MSG_REGION: &str = "MSG_REGION";
/// Whether message tracing is enabled on the broker. Java: `PROPERTY_TRACE_SWITCH`.
pub const TRACE_SWITCH: &str = "TRACE_ON";
/// The unique message id that the client generates.
pub const UNIQ_KEY: &str = "UNIQ_KEY";
/// A half message's commit log offset, in Java's RocksDB transaction store. Java: `PROPERTY_TRANS_OFFSET`.
pub const TRANS_OFFSET: &str = "TRANS_OFFSET";
/// Java: `PROPERTY_EXTEND_UNIQ_INFO`.
pub const EXTEND_UNIQ_INFO: &str = "EXTEND_UNIQ_INFO";
/// The number of retries after which the message goes to the dead letter queue. Java: `PROPERTY_MAX_RECONSUME_TIMES`.
pub const MAX_RECONSUME_TIMES: &str = "MAX_RECONSUME_TIMES";
/// When the consumer began to process the message; set by the client. Java: `PROPERTY_CONSUME_START_TIMESTAMP`.
pub const CONSUME_START_TIMESTAMP: &str = "CONSUME_START_TIME";
/// The message's priority in a priority topic. Java: `PROPERTY_PRIORITY`.
pub const PRIORITY: &str = "_SYS_MSG_PRIORITY_";
/// The number of messages in a batch that is stored as one record. Java: `PROPERTY_INNER_NUM`.
pub const INNER_NUM: &str = "INNER_NUM";
/// The queue offset of the first message in a batch that is stored as one record. Java: `PROPERTY_INNER_BASE`.
pub const INNER_BASE: &str = "INNER_BASE";
/// Bookkeeping of Java's `duplicationEnable` mode. Java: `DUP_INFO`.
pub const DUP_INFO: &str = "DUP_INFO";
/// The minimum time before the first check-back of a transaction. Java: `PROPERTY_CHECK_IMMUNITY_TIME_IN_SECONDS`.
pub const CHECK_IMMUNITY_TIME_IN_SECONDS: &str = "CHECK_IMMUNITY_TIME_IN_SECONDS";
/// On a copy of a half message, the queue offset of the half message that was copied. Java:
/// `PROPERTY_TRANSACTION_PREPARED_QUEUE_OFFSET`.
pub const TRANSACTION_PREPARED_QUEUE_OFFSET: &str = "TRAN_PREPARED_QUEUE_OFFSET";
/// The id of the transaction to which the message belongs. Java: `PROPERTY_TRANSACTION_ID`.
pub const TRANSACTION_ID: &str = "__transactionId__";
/// The number of transaction check-backs so far. Java: `PROPERTY_TRANSACTION_CHECK_TIMES`.
pub const TRANSACTION_CHECK_TIMES: &str = "TRANSACTION_CHECK_TIMES";
/// Java: `PROPERTY_INSTANCE_ID`.
pub const INSTANCE_ID: &str = "INSTANCE_ID";
/// The id that links a reply message to its request. Java: `PROPERTY_CORRELATION_ID`.
pub const CORRELATION_ID: &str = "CORRELATION_ID";
/// The id of the client that waits for the reply to a request message. Java: `PROPERTY_MESSAGE_REPLY_TO_CLIENT`.
pub const MESSAGE_REPLY_TO_CLIENT: &str = "REPLY_TO_CLIENT";
/// How long the sender of a request message waits for the reply, in milliseconds. Java: `PROPERTY_MESSAGE_TTL`.
pub const MESSAGE_TTL: &str = "TTL";
/// When a reply message reached the requesting client. Java: `PROPERTY_REPLY_MESSAGE_ARRIVE_TIME`.
pub const REPLY_MESSAGE_ARRIVE_TIME: &str = "ARRIVE_TIME";
/// When the broker pushed a reply message to the requesting client. Java: `PROPERTY_PUSH_REPLY_TIME`.
pub const PUSH_REPLY_TIME: &str = "PUSH_REPLY_TIME";
/// The cluster of the broker that stored the message. Java: `PROPERTY_CLUSTER`.
pub const CLUSTER: &str = "CLUSTER";
/// The value "reply" marks a reply message. Java: `PROPERTY_MESSAGE_TYPE`.
pub const MESSAGE_TYPE: &str = "MSG_TYPE";
/// The receipt handle of a popped message; CK stands for checkpoint. Java: `PROPERTY_POP_CK`.
pub const POP_CK: &str = "POP_CK";
/// Java: `PROPERTY_POP_CK_OFFSET`.
pub const POP_CK_OFFSET: &str = "POP_CK_OFFSET";
/// On a POP retry message, when the original message was first popped. Java: `PROPERTY_FIRST_POP_TIME`.
pub const FIRST_POP_TIME: &str = "1ST_POP_TIME";
/// The message group of an ordered message. Java: `PROPERTY_SHARDING_KEY`.
pub const SHARDING_KEY: &str = "__SHARDINGKEY";
/// The lite topic (a lightweight topic under the message's topic) that the message is sent to. Java:
/// `PROPERTY_LITE_TOPIC`.
pub const LITE_TOPIC: &str = "__LITE_TOPIC";
/// Java: `PROPERTY_REDIRECT`.
pub const REDIRECT: &str = "REDIRECT";
/// The light message queues to which the message is also dispatched. Java: `PROPERTY_INNER_MULTI_DISPATCH`.
pub const INNER_MULTI_DISPATCH: &str = "INNER_MULTI_DISPATCH";
/// The message's offsets in the queues that `INNER_MULTI_DISPATCH` lists. Java: `PROPERTY_INNER_MULTI_QUEUE_OFFSET`.
pub const INNER_MULTI_QUEUE_OFFSET: &str = "INNER_MULTI_QUEUE_OFFSET";
/// The distributed tracing context that a gRPC producer attached. Java: `PROPERTY_TRACE_CONTEXT`.
pub const TRACE_CONTEXT: &str = "TRACE_CONTEXT";
/// A timer message's delay in seconds. Java: `PROPERTY_TIMER_DELAY_SEC`.
pub const TIMER_DELAY_SEC: &str = "TIMER_DELAY_SEC";
/// A timer message's delivery time, in milliseconds since the Unix epoch. Java: `PROPERTY_TIMER_DELIVER_MS`.
pub const TIMER_DELIVER_MS: &str = "TIMER_DELIVER_MS";
/// The host that a gRPC producer reported as its own. Java: `PROPERTY_BORN_HOST`.
pub const BORN_HOST: &str = "__BORNHOST";
/// When a gRPC producer created the message. Java: `PROPERTY_BORN_TIMESTAMP`.
pub const BORN_TIMESTAMP: &str = "BORN_TIMESTAMP";
/// When a timer message was stored in the timer topic. Java: `PROPERTY_TIMER_ENQUEUE_MS`.
pub const TIMER_ENQUEUE_MS: &str = "TIMER_ENQUEUE_MS";
/// When a timer message was taken from the timer wheel. Java: `PROPERTY_TIMER_DEQUEUE_MS`.
pub const TIMER_DEQUEUE_MS: &str = "TIMER_DEQUEUE_MS";
/// How often a timer message was stored again ("rolled") because its delivery time was beyond the range of the timer
/// wheel. Java: `PROPERTY_TIMER_ROLL_TIMES`.
pub const TIMER_ROLL_TIMES: &str = "TIMER_ROLL_TIMES";
/// The time slot at which a timer message is delivered. Java: `PROPERTY_TIMER_OUT_MS`.
pub const TIMER_OUT_MS: &str = "TIMER_OUT_MS";
/// On a recall record, the key of the timer message to cancel. Java: `PROPERTY_TIMER_DEL_UNIQKEY`.
pub const TIMER_DEL_UNIQKEY: &str = "TIMER_DEL_UNIQKEY";
/// Marks a message that Java's RocksDB timer store has rolled (stored again). Java: `PROPERTY_TIMER_ROLL_LABEL`.
pub const TIMER_ROLL_LABEL: &str = "TIMER_ROLL_LABEL";
/// Java: `PROPERTY_TIMER_DELAY_LEVEL`.
pub const TIMER_DELAY_LEVEL: &str = "TIMER_DELAY_LEVEL";
/// A timer message's delay in milliseconds. Java: `PROPERTY_TIMER_DELAY_MS`.
pub const TIMER_DELAY_MS: &str = "TIMER_DELAY_MS";
/// The CRC-32 of the record, written as decimal digits with the least significant first.
pub const CRC32: &str = "__CRC32#";
/// On a dead letter, the topic of the original message. Java: `PROPERTY_DLQ_ORIGIN_TOPIC`.
pub const DLQ_ORIGIN_TOPIC: &str = "DLQ_ORIGIN_TOPIC";
/// On a dead letter, the id of the original message. Java: `PROPERTY_DLQ_ORIGIN_MESSAGE_ID`.
pub const DLQ_ORIGIN_MESSAGE_ID: &str = "DLQ_ORIGIN_MESSAGE_ID";
/// The separator between the keys in [`KEYS`].
pub const KEY_SEPARATOR: char = ' ';

/// The properties that make a message a timer message.
pub const TIMERS: [&str; 3] = [TIMER_DELAY_SEC, TIMER_DELAY_MS, TIMER_DELIVER_MS];
/// The properties with which a producer delays a message: the delay level and [`TIMERS`].
pub const DELAYS: [&str; 4] = [DELAY_TIME_LEVEL, TIMER_DELAY_SEC, TIMER_DELAY_MS, TIMER_DELIVER_MS];
