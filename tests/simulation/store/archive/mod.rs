//! Simulation of the archive on a leader and its followers, with a directory or a bucket as the backend.
//!
//! ```text
//! seed -> scenario (members, backend, frequency of faults)
//!   world.rs     sends, floors, deletions, replication and elections
//!   faults.rs    the random choice of the next action or fault
//!   mistakes.rs  wrong clocks, copies on the same bucket, moved stores and missing directories
//!   bugs.rs      injected bugs, which the checks must notice
//!   member.rs    one store and its jobs
//!   network.rs   the bucket and the requests between replicas
//!   history.rs   the model: what each replica must and must not serve
//!   reads.rs     compares every kind of read with the model
//!   healing.rs   ends the faults, and checks that the group finishes its work
//! ```
//!
//! A step of the archive blocks, so the simulator runs it without the world's lock. Each of its requests may then run
//! further actions of all members before it returns, including their steps.
//!
//! The stores run as in Controller mode, where a failover can truncate dispatched and archived messages.
//!
//! The model allows these exceptions. Messages below a floor that a failover has removed may stay hidden. A new replica
//! that has not reached another may skip the archived messages of a topic that has lost its retention. If no topic has
//! a retention, it may become master before it learns of the archive, which the group then no longer serves. An unknown
//! object may remain if it arrived late, if its writer was wiped, or if its copy or move was interrupted. Failovers
//! before the first upload can leave a second, outdated archive in the bucket.

mod bugs;
pub mod coverage;
mod damage;
mod faults;
mod healing;
mod history;
mod member;
mod mistakes;
pub mod network;
mod purges;
mod reads;
mod rules;
mod seeds;
mod stories;
mod world;
