//! Deterministic simulation of the Raft core, with groups of one to five voters plus spare members, under random
//! faults.
//!
//! ```text
//! seed -> options (members, flush, delays, losses, clocks, faults)
//!   event queue, ordered by time --> member: core + abstract log + disk --> messages, links, saves, fsyncs --> queue
//!                                    the invariants check every action
//! phase one: writes, faults, membership changes, leadership transfers
//! phase two: all faults end, and the group must converge
//! ```
//!
//! The Raft core (the pure state machine) is production code, and so are the epochs with which replication finds where
//! two logs diverge. A log is a sequence of records, each with its term and a unique tag. Disks lose data that was not
//! fsynced. Messages are lost, duplicated, delayed and reordered, and network paths fail in one direction. Clocks drift
//! by up to 4%. Processes pause, crash and lose power.
//!
//! `SIM_SEED=n cargo test --test simulation raft::seeds -- --nocapture` repeats one seed and prints its trace.
//! `SIM_SEEDS=n` runs n seeds, starting at `SIM_FROM`. `SIM_BUG=Name` searches those seeds for the first that
//! catches the named bug, one of the deliberate bugs in `bugs.rs`. `invariants/` has one file for each invariant.

mod bugs;
mod coverage;
mod invariants;
mod log;
mod member;
mod network;
mod oracle;
mod scenarios;
mod seeds;
mod world;
