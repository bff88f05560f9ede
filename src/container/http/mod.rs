//! The HTTP endpoint.

pub(super) mod broker_metrics;
pub(super) mod routes;
pub(super) mod scrape;
