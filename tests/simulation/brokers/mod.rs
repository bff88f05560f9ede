//! Deterministic simulation of a master and its slaves (here: leader and followers) under faults. It runs on one thread
//! with one event queue, and all randomness comes from a seed.
//!
//! ```text
//! seed -> options (flush mode, replicas, co-location, pre-online, delays, faults)
//!   queue of (time, id, event) --> member: Machine + replication state --> jobs, files, messages --> queue
//!                                  invariants are checked at every step
//! phase one: load and faults       phase two: all faults heal, and the logs must converge
//! ```
//!
//! The brokers run production code: `broker::open`, `Machine` (a broker's state machine and store, which handles its
//! inputs in batches called turns), and the two ends of replication, `Sender` and `Follower`. The simulator replaces
//! only what the broker's main task and its replication tasks do with an async runtime (see `turn_effects.rs` and
//! `world/`).
//!
//! Faults: a host crashes with all its brokers, with or without losing its page cache; one broker crashes while the
//! others on its host continue; the network is partitioned, possibly in one direction only; links break; fsync fails.
//! Runs also include delayed messages, wall clock steps, rolling disk replacements, and brokers started on another
//! broker's store.
//!
//! In some runs the master goes through the pre-online phase, in which it catches up with its group before it leads: a
//! NameServer lists the members, they query each other, and the master replicates from a slave that has a longer log.
//!
//! DLedger groups have their own simulation in `dledger/`, and Controllers with their brokers in `controlled/`.
//!
//! `SIM_SEED=n cargo test --test simulation brokers::seeds -- --nocapture` replays one seed and prints its trace.
//! `SIM_SEEDS=n` runs n seeds, starting at `SIM_FROM`. With `SIM_JOINS=1` all runs use the pre-online phase, and with
//! `SIM_JOINS=0` none do. Regression seeds are in `world/regressions.rs`.

mod archive;
mod bugs;
mod controlled;
mod damage;
mod dledger;
mod full_disk;
mod interrupted_start;
mod invariants;
mod lite;
mod load;
mod member;
mod moves;
mod network;
mod older_tables;
mod pops;
mod seeds;
mod timers;
mod turn_effects;
mod world;
mod wrong_clock;
