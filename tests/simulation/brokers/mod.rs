//! Leader and followers in a world that is hostile and repeats itself: one thread, one queue of events, all chance from a seed.
//!
//! ```text
//! seed -> options (flush, copies, co-location, joining, delays, faults)
//!   heap of (time, number, event) --> member: machine + links' pure ends --> jobs, files, messages --> heap
//!                                     invariants look at every step
//! phase one: load and faults        phase two: everything heals, the logs must become equal
//! ```
//!
//! The brokers are the product's own: `broker::open`, `Machine` with its turn, `Sender`, `Follower`; only what the actor and the links' tasks
//! do with a runtime is done here (surroundings.rs). Faults: a machine dies with all its brokers, with or without its page cache; one broker dies
//! and its neighbours go on; ways are cut, in one direction too; links break; a disk fails to sync.
//!
//! Members of a DLedger group have a world of their own (dledger/), and so have Controllers with their brokers (controlled/).
//!
//! Messages are delayed too, clocks are set, disks are replaced one after the other, and brokers find the folders of others.
//!
//! In a share of the groups the master joins before it leads: a NameServer names members, they ask each other, and the master follows
//! a slave that has more.
//!
//! `SIM_SEED=n cargo test --test simulation brokers::seeds -- --nocapture` repeats one seed and tells its story; `SIM_SEEDS=n` (from `SIM_FROM`)
//! runs so many; with `SIM_JOINS=1` all groups join, with `SIM_JOINS=0` none. Seeds that once failed are in `seeds.rs`.

mod bugs;
mod controlled;
mod dledger;
mod full_disk;
mod invariants;
mod lite;
mod load;
mod member;
mod network;
mod pops;
mod seeds;
mod timers;
mod turn_effects;
mod world;
