//! The store on a disk that fails: what was promised survives, what was not promised does not come back.
//!
//! `STORE_SEED=n cargo test --test simulation store::seeds` repeats one seed; `STORE_SEEDS=n` runs so many.

mod copy_seeds;
mod corruption;
mod end_offsets;
mod faults;
mod files;
mod log_loss;
mod quarantine;
mod reading;
mod replication;
mod retention;
mod seeds;
mod topic_deletion;
mod world;
