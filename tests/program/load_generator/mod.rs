//! Tests of the load generator. They run the binary as a user would and check its output.

mod colocated;
mod colocated_file;
mod load;
