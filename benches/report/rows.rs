//! What is measured: one row each, with a name that `--rows` selects by.

/// One row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// As many sends as are answered.
    Send { mode: Mode, bytes: u32, connections: u32, sync_flush: bool },
    /// Sends at a fixed rate, open loop.
    Rate { per_s: u32, sync_flush: bool },
    /// A producer at a fixed rate and a consumer at the tail.
    Tail { per_s: u32 },
    /// Reading what is in the page cache. The messages of a queue lie side by side, as a batch leaves them, or mixed with those of
    /// seven others, as producers do that send one by one.
    CatchUp { bytes: u32, mixed: bool },
    /// Reading what is not.
    Cold,
    /// Several brokers in one process and in a process each.
    Brokers { brokers: usize },
    /// One broker saturated, its neighbour with a light load.
    Neighbour { heavy_load: HeavyLoad },
    /// Over so many stored messages.
    Start { millions: u64 },
}

/// What saturates a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HeavyLoad {
    /// As many sends as are answered.
    Producers,
    /// The same, each answered after a sync.
    SyncFlush,
    /// Reading what is not in the page cache.
    ColdReaders,
}

/// How sends follow each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// One in flight on each connection.
    Sync,
    /// About a thousand in flight on all connections together.
    Async,
    /// As `Sync`, but each with many messages.
    Batch,
}

/// In flight of all connections together, in mode async. More makes Java answer SYSTEM_BUSY.
const INFLIGHT: u32 = 1024;
/// Messages of a batch.
pub const BATCH: u32 = 32;
const SIZES: [u32; 3] = [128, 1024, 16 * 1024];
const CONNECTIONS: [u32; 3] = [1, 16, 256];

/// All rows in the order of the page.
pub fn all() -> Vec<Scenario> {
    let mut rows = Vec::new();
    for sync_flush in [false, true] {
        for mode in [Mode::Sync, Mode::Async, Mode::Batch] {
            for bytes in SIZES {
                rows.extend(CONNECTIONS.map(|connections| Scenario::Send { mode, bytes, connections, sync_flush }));
            }
        }
    }
    rows.extend([2_000, 10_000].map(|per_s| Scenario::Rate { per_s, sync_flush: false }));
    rows.extend([500, 2_000].map(|per_s| Scenario::Rate { per_s, sync_flush: true }));
    rows.extend([2_000, 10_000].map(|per_s| Scenario::Tail { per_s }));
    rows.extend(SIZES.map(|bytes| Scenario::CatchUp { bytes, mixed: false }));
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
                format!("send/{}/{}/{}/x{connections}", flush(sync_flush), mode.name(), size(bytes))
            }
            Scenario::Rate { per_s, sync_flush } => format!("rate/{}/{per_s}", flush(sync_flush)),
            Scenario::Tail { per_s } => format!("tail/{per_s}"),
            Scenario::CatchUp { bytes, mixed: false } => format!("catch-up/{}", size(bytes)),
            Scenario::CatchUp { bytes, mixed: true } => format!("catch-up-mixed/{}", size(bytes)),
            Scenario::Cold => "catch-up-cold/1KiB".into(),
            Scenario::Brokers { brokers } => format!("brokers/{brokers}"),
            Scenario::Neighbour { heavy_load } => heavy_load.row().into(),
            Scenario::Start { millions } => format!("start/{millions}M"),
        }
    }

    /// Whether it runs on the three warm servers, and with which flush.
    pub fn single_broker_sync_flush(self) -> Option<bool> {
        match self {
            Scenario::Send { sync_flush, .. } | Scenario::Rate { sync_flush, .. } => Some(sync_flush),
            Scenario::Tail { .. } | Scenario::CatchUp { .. } => Some(false),
            Scenario::Cold | Scenario::Brokers { .. } | Scenario::Neighbour { .. } | Scenario::Start { .. } => None,
        }
    }

    /// Rows that goals are read from.
    pub fn is_goal(self) -> bool {
        match self {
            Scenario::Send { mode, bytes, connections, .. } => {
                mode != Mode::Batch && bytes == 1024 && connections == 16
            }
            Scenario::Rate { .. } | Scenario::Tail { .. } | Scenario::Neighbour { .. } => true,
            _ => false,
        }
    }

    /// Rows that only `--full` measures: what they say can be told from rows beside them, which have the same size, the same
    /// number of connections or the same flush.
    pub fn is_detail(self) -> bool {
        match self {
            Scenario::Send { mode, bytes, connections, sync_flush } => {
                let unusual_connections = connections != 16 && (bytes != 1024 || mode == Mode::Batch);
                unusual_connections || (sync_flush && bytes == 128)
            }
            Scenario::Start { millions } => millions > 10,
            _ => false,
        }
    }

    /// Rows of `--quick`: one of each kind.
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

    /// The row's name.
    pub fn row(self) -> &'static str {
        match self {
            HeavyLoad::Producers => "neighbour/producers",
            HeavyLoad::SyncFlush => "neighbour/sync-flush",
            HeavyLoad::ColdReaders => "neighbour/cold-readers",
        }
    }

    /// Who it is, after "saturated by".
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

    /// As options of `mqcontainer bench send`.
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

fn flush(sync_flush: bool) -> &'static str {
    if sync_flush { "sync-flush" } else { "async-flush" }
}

fn size(bytes: u32) -> String {
    if bytes < 1024 { format!("{bytes}B") } else { format!("{}KiB", bytes / 1024) }
}
