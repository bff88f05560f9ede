//! What applications with stock clients see when masters move between three containers.

mod changing_hosts;
mod consumer_pauses;
mod keyed_sends;
mod outage;
mod partitions;
mod rolling_restart;
mod rollout;
