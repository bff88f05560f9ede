//! What applications with stock clients see when masters move between three containers.

mod cluster;
mod rolling_restart;
