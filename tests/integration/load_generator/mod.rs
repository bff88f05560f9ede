//! The load generator as a user calls it: processes of the program, whose output is read.

mod colocated;
mod load;
