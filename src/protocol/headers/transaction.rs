//! Transactions: their end (37), the broker's question for it (39), another round of questions (323).

use super::header;
use crate::protocol::ids::{PhysicalOffset, QueueOffset};

header! {
    /// What is to become of a half message (37 END_TRANSACTION); stock clients expect no answer.
    EndTransaction<'a> = "EndTransactionRequestHeader" {
        /// Topic of the message (5.x).
        topic: Option<&'a str> => "topic",
        /// Group of the producer, as in the message's PGROUP.
        producer_group: &'a str => "producerGroup",
        /// Place of the half message in its queue.
        tran_state_table_offset: QueueOffset => "tranStateTableOffset",
        /// Where it lies in the commit log.
        commit_log_offset: PhysicalOffset => "commitLogOffset",
        /// As the transaction bits of `sys_flag`: 8 commits, 12 rolls back, 0 does not know yet.
        commit_or_rollback: i32 => "commitOrRollback",
        /// Whether it answers a check.
        from_transaction_check: bool => "fromTransactionCheck" or false,
        /// `UNIQ_KEY` of the message.
        msg_id: &'a str => "msgId",
        /// From the answer to the send, or from the check.
        transaction_id: Option<&'a str> => "transactionId",
        /// The broker the client means (5.x).
        broker_name: Option<&'a str> => "bname",
    }
}

header! {
    /// A broker asks a producer about a half message (39 CHECK_TRANSACTION_STATE, one-way); the body is its record under its real topic.
    CheckTransactionState<'a> = "CheckTransactionStateRequestHeader" {
        /// Topic of the message (5.x).
        topic: Option<&'a str> => "topic",
        /// Place of the half message in its queue.
        tran_state_table_offset: QueueOffset => "tranStateTableOffset",
        /// Where it lies in the commit log.
        commit_log_offset: PhysicalOffset => "commitLogOffset",
        /// `UNIQ_KEY` of the message.
        msg_id: Option<&'a str> => "msgId",
        /// The same.
        transaction_id: Option<&'a str> => "transactionId",
        /// The id that names its place.
        offset_msg_id: Option<&'a str> => "offsetMsgId",
        /// Who asks (5.x).
        broker_name: Option<&'a str> => "bname",
    }
}

header! {
    /// A half message that was given up is to be checked again (323 RESUME_CHECK_HALF_MESSAGE).
    ResumeCheck<'a> = "ResumeCheckHalfMessageRequestHeader" {
        /// Topic of the message.
        topic: Option<&'a str> => "topic",
        /// The id that names its place.
        msg_id: &'a str => "msgId",
    }
}
