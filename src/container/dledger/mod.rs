//! The container's part in running a broker as a member of a DLedger group (Java: `DLedgerRoleChangeHandler`).
//!
//! `group_member` connects the broker to the other members while it runs. `peers` works out the effective `dLegerPeers`
//! from the configuration and the group's persisted state.
//!
//! Invariants:
//!
//! - A member does not register with the NameServers until it knows its role, and registers again after each role
//!   change.
//! - The voters are those that the group has agreed on, whatever the configuration files list. Only the leader changes
//!   them.

pub(super) mod group_member;
pub(super) mod peers;
