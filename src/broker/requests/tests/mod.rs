//! Requests against a core on a real store: what is answered, what changes, what goes out.

mod admin;
mod clients;
mod figures;
mod plain;
mod pulling;
mod replicas;
mod replies;
mod sending;
mod timers;
mod transactions;
