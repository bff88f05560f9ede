//! The container's part in running a broker as a member of a DLedger group (Java: `DLedgerRoleChangeHandler`).
//!
//! `group_member.rs` connects a running broker to the other members. `peers.rs` works out the effective `dLegerPeers`
//! from the configuration and the group's persisted state.
//!
//! Invariants:
//!
//! - A member does not register with the NameServers until it knows its role, and registers again after each role
//!   change.
//! - The set of voters is the one that the group has agreed on, even if the configuration files list others. Only the
//!   leader changes that set.

pub(super) mod group_member;
pub(super) mod peers;
