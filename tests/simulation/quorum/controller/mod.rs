//! Whole Controllers in simulated time, with brokers that are no more than their requests. `tests/simulation/brokers` has them with whole brokers.

mod disks;
mod elections;
mod requests;
mod seeds;
mod world;
