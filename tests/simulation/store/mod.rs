//! The store on a disk that fails: what was promised survives, what was not promised does not come back.
//!
//! `STORE_SEED=n cargo test --test simulation store::seeds` repeats one seed; `STORE_SEEDS=n` runs so many.

mod aside;
mod cleaning;
mod copies;
mod copy_seeds;
mod damage;
mod deleting;
mod doubts;
mod ends;
mod faults;
mod files;
mod reading;
mod seeds;
mod world;
