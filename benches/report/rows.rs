//! Benchmark scenarios. Each is one row of the report and has a name that `--rows` can select.

/// A measurement that fills one row of the report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// Sends as fast as the broker responds (closed loop).
    Send { mode: Mode, bytes: u32, connections: u32, sync_flush: bool },
    /// Sends at a fixed rate, without waiting for responses (open loop).
    Rate { per_s: u32, sync_flush: bool },
    /// A producer at a fixed rate and a consumer that reads each message as it arrives.
    Tail { per_s: u32 },
    /// Reading a backlog from the page cache. A queue's messages are either adjacent in the commit log, as batches
    /// leave them, or `mixed` with those of seven other queues, as single sends leave them.
    CatchUp { bytes: u32, mixed: bool },
    /// Reading a backlog that is not in the page cache.
    Cold,
    /// Several brokers in one process and in separate processes.
    Brokers { brokers: usize },
    /// A broker with a light load, while another broker of the same deployment is saturated.
    Neighbour { heavy_load: HeavyLoad },
    /// Startup and shutdown with this many million stored messages.
    Start { millions: u64 },
}

/// What saturates a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HeavyLoad {
    /// Producers that send as fast as the broker responds.
    Producers,
    /// Producers that send as fast as a SYNC_FLUSH broker responds.
    SyncFlush,
    /// Consumers that read a backlog that is not in the page cache.
    ColdReaders,
}

/// Send mode of the producers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// One send in flight on each connection.
    Sync,
    /// About a thousand sends in flight over all connections.
    Async,
    /// One batch of messages in flight on each connection.
    Batch,
}

/// Total sends in flight in async mode. With more, the Java broker returns SYSTEM_BUSY.
const INFLIGHT: u32 = 1024;
/// Number of messages per batch.
pub const BATCH: u32 = 32;
const BODY_SIZES: [u32; 3] = [128, 1024, 16 * 1024];
const CONNECTIONS: [u32; 3] = [1, 16, 256];

/// Returns all scenarios in report order.
pub fn all() -> Vec<Scenario> {
    let mut rows = Vec::new();
    for sync_flush in [false, true] {
        for mode in [Mode::Sync, Mode::Async, Mode::Batch] {
            for bytes in BODY_SIZES {
                rows.extend(CONNECTIONS.map(|connections| Scenario::Send { mode, bytes, connections, sync_flush }));
            }
        }
    }
    rows.extend([2_000, 10_000].map(|per_s| Scenario::Rate { per_s, sync_flush: false }));
    rows.extend([500, 2_000].map(|per_s| Scenario::Rate { per_s, sync_flush: true }));
    rows.extend([2_000, 10_000].map(|per_s| Scenario::Tail { per_s }));
    rows.extend(BODY_SIZES.map(|bytes| Scenario::CatchUp { bytes, mixed: false }));
    rows.push(Scenario::CatchUp { bytes: 1024, mixed: true });
    rows.push(Scenario::Cold);
    rows.extend([1, 4, 8].map(|brokers| Scenario::Brokers { brokers }));
    rows.extend(HeavyLoad::ALL.map(|heavy_load| Scenario::Neighbour { heavy_load }));
    rows.extend([1, 10, 50].map(|millions| Scenario::Start { millions }));
    rows
}

impl Scenario {
    pub fn name(self) -> String {
        match self {
            Scenario::Send { mode, bytes, connections, sync_flush } => {
                format!("send/{}/{}/{}/x{connections}", flush_name(sync_flush), mode.name(), size_name(bytes))
            }
            Scenario::Rate { per_s, sync_flush } => format!("rate/{}/{per_s}", flush_name(sync_flush)),
            Scenario::Tail { per_s } => format!("tail/{per_s}"),
            Scenario::CatchUp { bytes, mixed: false } => format!("catch-up/{}", size_name(bytes)),
            Scenario::CatchUp { bytes, mixed: true } => format!("catch-up-mixed/{}", size_name(bytes)),
            Scenario::Cold => "catch-up-cold/1KiB".into(),
            Scenario::Brokers { brokers } => format!("brokers/{brokers}"),
            Scenario::Neighbour { heavy_load } => heavy_load.row().into(),
            Scenario::Start { millions } => format!("start/{millions}M"),
        }
    }

    /// Returns whether the scenario runs on the SYNC_FLUSH broker, or `None` if it starts brokers of its own. Most
    /// scenarios reuse one warmed-up broker per flush mode.
    pub fn single_broker_sync_flush(self) -> Option<bool> {
        match self {
            Scenario::Send { sync_flush, .. } | Scenario::Rate { sync_flush, .. } => Some(sync_flush),
            Scenario::Tail { .. } | Scenario::CatchUp { .. } => Some(false),
            Scenario::Cold | Scenario::Brokers { .. } | Scenario::Neighbour { .. } | Scenario::Start { .. } => None,
        }
    }

    /// Returns whether this is a headline scenario, which is measured three times as long.
    pub fn is_headline(self) -> bool {
        match self {
            Scenario::Send { mode, bytes, connections, .. } => {
                mode != Mode::Batch && bytes == 1024 && connections == 16
            }
            Scenario::Rate { .. } | Scenario::Tail { .. } | Scenario::Neighbour { .. } => true,
            _ => false,
        }
    }

    /// Returns whether only `--full` measures this scenario. Its result can be inferred from scenarios with the same
    /// size, connection count or flush mode.
    pub fn is_only_in_full_run(self) -> bool {
        match self {
            Scenario::Send { mode, bytes, connections, sync_flush } => {
                let unusual_connections = connections != 16 && (bytes != 1024 || mode == Mode::Batch);
                unusual_connections || (sync_flush && bytes == 128)
            }
            Scenario::Start { millions } => millions > 10,
            _ => false,
        }
    }

    /// Returns whether `--quick` includes this scenario. It runs a sample of each kind.
    pub fn is_quick(self) -> bool {
        match self {
            Scenario::Send { bytes, connections, .. } => bytes == 1024 && connections == 16,
            Scenario::Rate { per_s, .. } | Scenario::Tail { per_s } => per_s == 2_000,
            Scenario::CatchUp { bytes, .. } => bytes == 1024,
            Scenario::Cold | Scenario::Neighbour { .. } => true,
            Scenario::Brokers { brokers } => brokers == 8,
            Scenario::Start { millions } => millions == 1,
        }
    }
}

impl HeavyLoad {
    pub const ALL: [HeavyLoad; 3] = [HeavyLoad::Producers, HeavyLoad::SyncFlush, HeavyLoad::ColdReaders];

    /// Returns the name of this load's row in the report.
    pub fn row(self) -> &'static str {
        match self {
            HeavyLoad::Producers => "neighbour/producers",
            HeavyLoad::SyncFlush => "neighbour/sync-flush",
            HeavyLoad::ColdReaders => "neighbour/cold-readers",
        }
    }

    /// Returns the description that follows "saturated by" in the report.
    pub fn name(self) -> &'static str {
        match self {
            HeavyLoad::Producers => "producers",
            HeavyLoad::SyncFlush => "SYNC_FLUSH producers",
            HeavyLoad::ColdReaders => "readers of what is not in the page cache",
        }
    }
}

impl Mode {
    pub fn name(self) -> &'static str {
        match self {
            Mode::Sync => "sync",
            Mode::Async => "async",
            Mode::Batch => "batch",
        }
    }

    /// Returns the options of `mqcontainer bench send` for this mode.
    pub fn options(self, connections: u32) -> Vec<String> {
        match self {
            Mode::Sync => Vec::new(),
            Mode::Async => {
                ["--mode", "async", "--inflight", &(INFLIGHT / connections).to_string()].map(str::to_owned).into()
            }
            Mode::Batch => ["--batch", &BATCH.to_string()].map(str::to_owned).into(),
        }
    }
}

fn flush_name(sync_flush: bool) -> &'static str {
    if sync_flush { "sync-flush" } else { "async-flush" }
}

fn size_name(bytes: u32) -> String {
    if bytes < 1024 { format!("{bytes}B") } else { format!("{}KiB", bytes / 1024) }
}
