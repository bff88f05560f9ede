//! The HTTP endpoint.

mod broker_metrics;
pub(super) mod routes;
pub(super) mod scrape;
