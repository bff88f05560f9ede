//! DLedger group membership.

pub(super) mod group_member;
pub(super) mod peers;
