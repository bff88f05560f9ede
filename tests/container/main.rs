//! A container as operators and neighbours see it: real ports, real files, everything in one process.
#![allow(clippy::disallowed_methods, reason = "tests stand outside of the program")]
#![allow(clippy::unwrap_used, reason = "a test ends there")]

#[path = "../../examples/support/mod.rs"]
mod support;

mod acting;
mod admin;
mod alerts;
mod application;
mod child;
mod clock;
mod containment;
mod controlled;
mod controllers;
mod copies;
mod dledger;
mod faulty;
mod fleet;
mod folders;
mod group;
mod metrics;
mod operators;
mod pages;
mod pops;
mod proxy;
mod proxy_ports;
mod quiet;
mod ready;
mod requests;
mod rivals;
mod rules;
mod shutdown;
mod slaves;
mod tables;
mod titles;
mod transactions;
mod waiting;
