//! What the Proxy counts, and its part of `/metrics`.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hashbrown::HashMap;

use super::{Shared, locked};
use crate::dispatch::{LATENCY_BOUNDS_MICROS, Latency};
use crate::observe::catalogue as series;
use crate::observe::exposition::{Buckets, Source, count};

#[derive(Default)]
pub(super) struct Metrics {
    /// By method and code. Both are words of this program, so no client adds series.
    calls: Mutex<HashMap<[&'static str; 2], Latency>>,
    pub(super) connections: AtomicUsize,
}

impl Metrics {
    pub(super) fn record(&self, method: &'static str, code: &'static str, took: Duration) {
        locked(&self.calls).entry([method, code]).or_default().record(took);
    }
}

/// Where a scrape gets the Proxy's series.
pub struct Figures(pub(super) Arc<Shared>);

impl Figures {
    /// The series as of now; `is_local` beside brokers.
    #[must_use]
    pub fn source(&self, is_local: bool) -> Source {
        let Figures(shared) = self;
        let sessions = shared.sessions.all();
        let gauges: [(_, &[&str], _); 6] = [
            (&series::PROXY_CONNECTIONS, &[], shared.metrics.connections.load(Relaxed)),
            (&series::PROXY_SESSIONS, &[], sessions.len()),
            (&series::PROXY_LONG_POLLS, &[], shared.options.long_polls - shared.long_polls.available_permits()),
            (&series::PROXY_LEASES, &[], sessions.iter().map(|session| session.leased()).sum()),
            (&series::PROXY_BYTES, &["request"], shared.request_bytes.held()),
            (&series::PROXY_BYTES, &["response"], shared.response_bytes.held()),
        ];
        let seconds = |micros| Duration::from_micros(micros).as_secs_f64();
        let bounds = LATENCY_BOUNDS_MICROS.map(seconds);
        let calls = locked(&shared.metrics.calls);
        let calls: Vec<_> =
            calls.iter().map(|(labels, times)| (*labels, times.counts(), seconds(times.sum_micros()))).collect();
        let (cluster, node) = (shared.options.cluster.clone(), shared.grpc_address.to_string());
        Box::new(move |page| {
            page.add(
                &series::PROXY_UP,
                None,
                &[&cluster, "proxy", &node, if is_local { "local" } else { "cluster" }],
                1.0,
            );
            for (family, labels, value) in gauges {
                page.add(family, None, labels, count(value as u64));
            }
            for (labels, counts, sum) in &calls {
                page.histogram(
                    &series::PROXY_CALL_SECONDS,
                    None,
                    labels,
                    Buckets { bounds: &bounds, counts, sum: *sum },
                );
            }
        })
    }
}
