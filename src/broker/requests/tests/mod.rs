//! Requests against a core on a real store: what is answered, what changes, what goes out.

mod admin;
mod batches;
mod clients;
mod dead_letters;
mod decisions;
mod figures;
mod filter_work;
mod messages;
mod plain;
mod pulling;
mod recalls;
mod replicas;
mod replies;
mod resending;
mod sending;
mod timers;
mod topic_changes;
mod transactions;
