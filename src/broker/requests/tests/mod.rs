//! Requests against a core on a real store: what is answered, what changes, what goes out.

mod admin;
mod clients;
mod dead_letters;
mod figures;
mod messages;
mod plain;
mod pulling;
mod replicas;
mod replies;
mod sending;
mod timers;
mod transactions;
