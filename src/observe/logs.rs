//! Logs: one event a line on stderr or in a file, with fields; `broker=` says whose it is.
//!
//! Whoever logs never waits: lines go through a bounded queue to a thread of their own (`env::Output`), which says how many had to go when nobody
//! took them.

use std::fmt::Write as _;
use std::io::{self, IsTerminal, Write};
use std::sync::OnceLock;
use std::time::Duration;

use tracing_subscriber::filter::{ParseError, Targets};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use crate::config::LogFile;
use crate::env::{Output, RotatedFile};

/// What is logged when nobody says.
const DEFAULT_FILTER: &str = "info";
/// The same on a terminal: whoever sits there wants the table of brokers, and to see that they stop.
/// Targets match by prefix, so the submodule `fd_budget` is excluded explicitly.
const TERMINAL_FILTER: &str =
    "warn,mqcontainer::container::process=info,mqcontainer::container::process::fd_budget=warn";

/// How long the end of the process waits for a reader that takes nothing.
const EXIT_FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

/// Why there is no log.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A filter that cannot be read.
    #[error(transparent)]
    Filter(#[from] BadFilter),
    /// No thread to write it.
    #[error("there is no thread to write the log: {0}")]
    Thread(#[from] io::Error),
}

/// A filter that cannot be read.
#[derive(Debug, thiserror::Error)]
#[error(
    "log filter {filter:?}: {reason}; write a level (error, warn, info, debug, trace) or target=level, separated by commas"
)]
pub struct BadFilter {
    filter: String,
    reason: String,
}

/// Where the lines of this process go; set once.
static OUTPUTS: OnceLock<Outputs> = OnceLock::new();

/// Starts logging to stderr for the whole process, by `filter`, else by the environment's RUST_LOG, else at level info, or warn on a terminal.
///
/// # Errors
/// The filter cannot be read, or there is no thread.
pub fn start(filter: Option<&str>, env_filter: Option<&str>) -> Result<(), Error> {
    start_with_file(None, filter, env_filter)
}

/// Like [`start`], to a file if there is one.
///
/// # Errors
/// As [`start`]; a file that cannot be written is no error: stderr says so, and it is tried again with each line.
pub fn start_with_file(file: Option<&LogFile>, filter: Option<&str>, env_filter: Option<&str>) -> Result<(), Error> {
    let on_terminal = file.is_none() && io::stderr().is_terminal();
    let default = if on_terminal { TERMINAL_FILTER } else { DEFAULT_FILTER };
    let filter = filter.or(env_filter).filter(|filter| !filter.is_empty()).unwrap_or(default);
    let parsed = parse_filter(filter)?;
    let stderr = Output::start("stderr", io::stderr(), dropped_lines_notice)?;
    let lines = match file {
        None => stderr.clone(),
        Some(LogFile { path, size, files }) => {
            let mut file = RotatedFile::new(path, *size, *files);
            if let Err(error) = file.open() {
                let path = path.display();
                stderr.write(format!("warning: the log file {path} cannot be written ({error})\n").as_bytes());
            }
            Output::start_file("log", file, dropped_lines_notice)?
        }
    };
    let lines = OUTPUTS.get_or_init(|| Outputs { log: lines, stderr });
    let events = tracing_subscriber::fmt::layer()
        .with_writer(|| EventWriter(&lines.log))
        .with_ansi(on_terminal)
        // They would go to stderr directly, which ends whoever logs when nobody reads it.
        .log_internal_errors(false);
    let started = tracing_subscriber::registry().with(parsed).with(events).try_init();
    // A second call keeps the first one's filter; only tests make one.
    if started.is_ok() {
        std::panic::set_hook(Box::new(log_panic));
    }
    Ok(())
}

/// Spaces and empty parts are nobody's mistake.
fn parse_filter(filter: &str) -> Result<Targets, BadFilter> {
    let parts: Vec<&str> = filter.split(',').map(str::trim).filter(|part| !part.is_empty()).collect();
    parts
        .join(",")
        .parse()
        .map_err(|error: ParseError| BadFilter { filter: filter.to_owned(), reason: error.to_string() })
}

/// Writes a line that is to be seen whatever is logged, on stderr.
pub fn print_stderr(line: &str) {
    let line = format!("{line}\n");
    match OUTPUTS.get() {
        Some(lines) => lines.stderr.write(line.as_bytes()),
        // Nobody else needs this process yet.
        None => drop(io::stderr().write_all(line.as_bytes())),
    }
}

/// Waits until all lines are written, as long as somebody takes them: the process is about to end.
pub fn flush() {
    if let Some(Outputs { log, stderr }) = OUTPUTS.get() {
        log.flush(EXIT_FLUSH_TIMEOUT);
        stderr.flush(EXIT_FLUSH_TIMEOUT);
    }
}

struct Outputs {
    log: Output,
    stderr: Output,
}

/// Takes one event, which comes in one piece.
struct EventWriter(&'static Output);

impl Write for EventWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.write(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// As an event would look.
fn dropped_lines_notice(lines: u64) -> String {
    let mut line = String::new();
    // Without a time it says enough.
    let _untimed = SystemTime.format_time(&mut Writer::new(&mut line));
    let target = module_path!();
    let _whole = writeln!(line, "  WARN {target}: lines are missing here, nobody took them lines={lines}");
    line
}

/// Instead of the library's, which writes to stderr itself and waits for its reader.
fn log_panic(panic: &std::panic::PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let backtrace = std::backtrace::Backtrace::capture();
    let (thread, status) = (thread.name().unwrap_or("unnamed"), backtrace.status());
    match status {
        std::backtrace::BacktraceStatus::Captured => tracing::error!("thread {thread} {panic}\n{backtrace}"),
        _ => tracing::error!("thread {thread} {panic}"),
    }
}

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::*;

    #[test]
    fn filters_are_levels_and_targets() {
        let check = |filter: &str, level, is_logged| {
            let found = parse_filter(filter).unwrap().would_enable("mqcontainer::store::log", &level);
            assert_eq!(found, is_logged, "{filter:?} {level}");
        };
        check("info", Level::INFO, true);
        check("info", Level::DEBUG, false);
        check("warn, mqcontainer::store=debug,", Level::DEBUG, true);
        check("debug,mqcontainer::store=error", Level::WARN, false);
        check(TERMINAL_FILTER, Level::INFO, false);
        let wrong = parse_filter("info=store").unwrap_err().to_string();
        assert!(wrong.starts_with("log filter \"info=store\": "), "{wrong}");
    }
}
