//! Headers for transactions: commit or rollback (request code 37), check-back (39) and resuming check-backs (323).

use super::header;
use crate::ids::{PhysicalOffset, QueueOffset};

header! {
    /// Commits or rolls back a half message (37 END_TRANSACTION). The official clients send it one-way.
    EndTransaction<'a> = "EndTransactionRequestHeader" {
        /// The topic of the message; sent from RocketMQ 5.0 on.
        topic: Option<&'a str> => "topic",
        /// The producer group, which must equal the half message's `PGROUP` property.
        producer_group: &'a str => "producerGroup",
        /// The queue offset of the half message.
        tran_state_table_offset: QueueOffset => "tranStateTableOffset",
        /// The commit log offset of the half message.
        commit_log_offset: PhysicalOffset => "commitLogOffset",
        /// The outcome, encoded like the transaction bits of `sys_flag`: 8 commit, 12 rollback, 0 unknown.
        commit_or_rollback: i32 => "commitOrRollback",
        /// Whether the request results from a check-back.
        from_transaction_check: bool => "fromTransactionCheck" or false,
        /// `UNIQ_KEY` of the message.
        msg_id: &'a str => "msgId" or "",
        /// The transaction id from the send response or the check-back.
        transaction_id: Option<&'a str> => "transactionId",
        /// The name of the broker that the client is addressing; sent by 5.x clients.
        broker_name: Option<&'a str> => "bname",
    }
}

header! {
    /// A broker asks a producer about a half message (39 CHECK_TRANSACTION_STATE, one-way); the body is the half
    /// message's record, with its original topic restored.
    CheckTransactionState<'a> = "CheckTransactionStateRequestHeader" {
        /// The topic of the message; sent from RocketMQ 5.0 on.
        topic: Option<&'a str> => "topic",
        /// The queue offset of the half message.
        tran_state_table_offset: QueueOffset => "tranStateTableOffset",
        /// The commit log offset of the half message.
        commit_log_offset: PhysicalOffset => "commitLogOffset",
        /// `UNIQ_KEY` of the message.
        msg_id: Option<&'a str> => "msgId",
        /// The transaction id, which is also the `UNIQ_KEY`.
        transaction_id: Option<&'a str> => "transactionId",
        /// The id that encodes the half message's storage location.
        offset_msg_id: Option<&'a str> => "offsetMsgId",
        /// The name of the broker that sends the check-back; sent from RocketMQ 5.0 on.
        broker_name: Option<&'a str> => "bname",
    }
}

header! {
    /// Resumes check-backs for a half message that reached the check limit (323 RESUME_CHECK_HALF_MESSAGE).
    ResumeCheck<'a> = "ResumeCheckHalfMessageRequestHeader" {
        /// Topic of the message.
        topic: Option<&'a str> => "topic",
        /// The `offsetMsgId` of the half message.
        msg_id: &'a str => "msgId",
    }
}
