//! Logging: one event per line, with fields, on stderr or in a file. The `broker=` field names the broker concerned.
//!
//! Logging never blocks. Lines pass through a bounded queue to a dedicated thread (`env::Output`), which writes them.
//! If the log's destination blocks (for example a pipe whose reader has stalled), lines are dropped and their number is
//! reported.

use std::borrow::Cow;
use std::fmt::{Display, Write as _};
use std::io::{self, IsTerminal, Write};
use std::sync::{LazyLock, OnceLock};
use std::time::Duration;

use mqcontainer_config::LogFile;
use mqcontainer_env::{Output, RotatedFile, is_stderr_journal, with_write_access_hint};
use tracing::{Level, Metadata};
use tracing_subscriber::filter::{LevelFilter, ParseError, Targets};
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use super::crate_targets::{with_crate_targets, with_library_target};
use super::former_targets::with_current_targets;

/// The filter used when none is specified.
const DEFAULT_FILTER: &str = "info";
/// The default filter on a terminal, where the user needs only warnings, the table of brokers and the shutdown
/// messages. The table and the shutdown messages are info lines of `container::process`. Targets match by prefix, so
/// the submodule `fd_budget`, which logs about the file descriptor limit, is set back to warn.
const TERMINAL_FILTER: &str =
    "warn,mqcontainer::container::process=info,mqcontainer::container::process::fd_budget=warn";

/// Maximum time that the process waits at exit for a log destination that has stopped accepting lines.
const EXIT_FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

/// The reason why logging could not start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The log filter is invalid.
    #[error(transparent)]
    Filter(#[from] BadFilter),
    /// The writer thread could not be started.
    #[error("cannot start the thread that writes the log: {0}")]
    Thread(#[from] io::Error),
}

/// A log filter that cannot be parsed.
#[derive(Debug, thiserror::Error)]
#[error(
    "log filter {filter:?}: {reason}; write a level (error, warn, info, debug, trace) or target=level, separated by \
     commas"
)]
pub struct BadFilter {
    filter: String,
    reason: String,
}

/// The log and stderr outputs of this process, set once.
static OUTPUTS: OnceLock<Outputs> = OnceLock::new();

/// Starts logging to stderr for the whole process. The log filter is `filter` if given, or else `env_filter`
/// (`RUST_LOG`). Without either, the level is info, or warn if stderr is a terminal.
///
/// # Errors
/// Returns an error if the filter is invalid or the writer thread cannot be started.
pub fn start(filter: Option<&str>, env_filter: Option<&str>) -> Result<(), Error> {
    start_with_optional_file(None, filter, env_filter)
}

/// Starts logging like [`start`], but to `file` if one is given.
///
/// # Errors
/// The same as for [`start`]. An unwritable file is not an error: a warning goes to stderr, and the writer
/// tries to open the file again for each line.
pub fn start_with_optional_file(
    file: Option<&LogFile>,
    filter: Option<&str>,
    env_filter: Option<&str>,
) -> Result<(), Error> {
    start_outputs(file, None, filter, env_filter)
}

/// Starts logging like [`start`], and also writes every line to the file `copy` if that can be opened.
///
/// # Errors
/// The same as for [`start`].
pub fn start_with_copy(copy: &LogFile, filter: Option<&str>, env_filter: Option<&str>) -> Result<(), Error> {
    let mut file = RotatedFile::new(&copy.path, copy.size, copy.files);
    let open_result = file.open();
    let output = open_result.is_ok().then(|| Output::start_file("log", file, dropped_lines_notice)).transpose()?;
    start_outputs(None, output, filter, env_filter)?;
    if let Err(error) = open_result {
        tracing::warn!(path = %copy.path.display(), %error, "the log file cannot be written; logging to stderr only");
    }
    Ok(())
}

/// Starts the writer threads and installs the global subscriber. With `file`, log events go only to that file. With
/// `copy`, they go both to stderr and to `copy`. At most one of the two is given.
fn start_outputs(
    file: Option<&LogFile>,
    copy: Option<Output>,
    filter: Option<&str>,
    env_filter: Option<&str>,
) -> Result<(), Error> {
    let has_copy = copy.is_some();
    let on_terminal = file.is_none() && !has_copy && io::stderr().is_terminal();
    let default = if on_terminal { TERMINAL_FILTER } else { DEFAULT_FILTER };
    let filter = filter.or(env_filter).filter(|filter| !filter.is_empty()).unwrap_or(default);
    let mut targets = parse_filter(filter)?;
    // This is no error, because `RUST_LOG` may be meant for another program.
    if let Some(name) = misspelled_directive(filter) {
        print_warning(&format_args!(
            "log filter {filter:?}: {name:?} is neither a level nor a part of mqcontainer, so the default level applies; \
             write error, warn, info, debug or trace, or a target as in mqcontainer::store=debug"
        ));
        targets = parse_filter(&format!("{default},{filter}"))?;
    }
    let stderr = Output::start("stderr", io::stderr(), |lines| {
        for_stderr(Level::WARN, &dropped_lines_notice(lines)).into_owned()
    })?;
    let file = match file {
        None => copy,
        Some(LogFile { path, size, files }) => {
            let mut file = RotatedFile::new(path, *size, *files);
            if let Err(error) = file.open() {
                let warning = format!("warning: the log file {} cannot be written ({error})", path.display());
                let warning = with_write_access_hint(warning, path.parent().as_slice()) + "\n";
                stderr.write(for_stderr(Level::WARN, &warning).as_bytes());
            }
            Some(Output::start_file("log", file, dropped_lines_notice)?)
        }
    };
    let logs_to_stderr = has_copy || file.is_none();
    let outputs = OUTPUTS.get_or_init(|| Outputs { file, stderr, logs_to_stderr });
    let event_layer = tracing_subscriber::fmt::layer()
        .with_writer(outputs)
        .with_ansi(on_terminal)
        // Turn off the subscriber's reports of its own errors. It writes them directly to stderr, which panics in the
        // thread that logs the event if stderr is closed.
        .log_internal_errors(false);
    let init_result = tracing_subscriber::registry().with(targets).with(event_layer).try_init();
    // Only tests call this twice. The second call keeps the first filter.
    if init_result.is_ok() {
        std::panic::set_hook(Box::new(log_panic));
    }
    Ok(())
}

/// Parses a log filter, ignoring whitespace and empty parts.
fn parse_filter(filter: &str) -> Result<Targets, BadFilter> {
    let directives = filter.split(',').map(str::trim).filter(|part| !part.is_empty());
    with_crate_targets(&with_current_targets(directives))
        .parse()
        .map_err(|error: ParseError| BadFilter { filter: filter.to_owned(), reason: error.to_string() })
}

/// Returns the unknown word of a filter that has no general level, and would therefore hide even errors. The filter's
/// syntax takes any such word for a target.
fn misspelled_directive(filter: &str) -> Option<&str> {
    let directives = || filter.split(',').map(str::trim).filter(|part| !part.is_empty());
    if directives().any(|directive| directive.parse::<LevelFilter>().is_ok()) {
        return None;
    }
    let is_own = |directive: &str| directive.starts_with("mqcontainer");
    // Next to one of our targets, `h2=debug` deliberately selects a library.
    let has_own = directives().any(is_own);
    directives().find(|directive| !(is_own(directive) || has_own && directive.contains('=')))
}

/// Writes a line to stderr regardless of the log filter.
pub fn print_stderr(line: &str) {
    write_stderr(Level::INFO, &format!("{line}\n"));
}

/// Writes an error to stderr regardless of the log filter.
pub fn print_error(error: &dyn Display) {
    write_stderr(Level::ERROR, &format!("error: {error}\n"));
}

/// Writes a warning to stderr regardless of the log filter.
pub fn print_warning(warning: &dyn Display) {
    write_stderr(Level::WARN, &format!("warning: {warning}\n"));
}

fn write_stderr(level: Level, line: &str) {
    let line = for_stderr(level, line);
    match OUTPUTS.get() {
        Some(outputs) => outputs.stderr.write(line.as_bytes()),
        // Logging has not started, so nothing is being served yet and a blocking write is harmless.
        None => drop(io::stderr().write_all(line.as_bytes())),
    }
}

/// Returns `lines` as they are written to stderr, which is with their priority if stderr is the journal.
fn for_stderr(level: Level, lines: &str) -> Cow<'_, str> {
    static IS_JOURNAL: LazyLock<bool> = LazyLock::new(is_stderr_journal);
    if *IS_JOURNAL { with_priority(level, lines).into() } else { lines.into() }
}

/// Prefixes each line with the syslog priority of `level`, which the journal reads and removes (see sd-daemon(3)).
fn with_priority(level: Level, lines: &str) -> String {
    let prefix = match level {
        Level::ERROR => "<3>",
        Level::WARN => "<4>",
        Level::INFO => "<6>",
        _ => "<7>",
    };
    lines.split_inclusive('\n').flat_map(|line| [prefix, line]).collect()
}

/// Writes complete lines to the log file, if there is one, regardless of the log filter.
pub fn write_to_file(lines: &str) {
    if let Some(Outputs { file: Some(file), .. }) = OUTPUTS.get().filter(|_| !lines.is_empty()) {
        file.write(lines.as_bytes());
    }
}

/// Waits before exit until all queued lines are written, or until their destination stops accepting them.
pub fn flush() {
    if let Some(Outputs { file, stderr, .. }) = OUTPUTS.get() {
        file.iter().chain([stderr]).for_each(|output| output.flush(EXIT_FLUSH_TIMEOUT));
    }
}

/// The destinations of log lines. Each has its own queue and writer thread.
struct Outputs {
    file: Option<Output>,
    stderr: Output,
    /// Whether log events go to stderr, and not only to the file.
    logs_to_stderr: bool,
}

impl MakeWriter<'_> for &'static Outputs {
    type Writer = EventWriter;

    fn make_writer(&self) -> EventWriter {
        EventWriter { outputs: self, level: Level::INFO, target: String::new() }
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> EventWriter {
        EventWriter { outputs: self, level: *event.level(), target: event.target().to_owned() }
    }
}

/// Writer for one log event, which arrives in a single `write` call.
struct EventWriter {
    outputs: &'static Outputs,
    level: Level,
    target: String,
}

impl Write for EventWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let Outputs { file, stderr, logs_to_stderr } = self.outputs;
        let text = String::from_utf8_lossy(line);
        let text = with_library_target(&text, &self.target);
        if let Some(file) = file {
            file.write(text.as_bytes());
        }
        if *logs_to_stderr {
            stderr.write(for_stderr(self.level, &text).as_bytes());
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Formats the notice about dropped lines like a normal log event.
fn dropped_lines_notice(lines: u64) -> String {
    let mut line = String::new();
    // The notice is still useful if the timestamp cannot be formatted.
    let _timestamp_result = SystemTime.format_time(&mut Writer::new(&mut line));
    let target = module_path!();
    let _write_result =
        writeln!(line, "  WARN {target}: lines are missing here because the log's reader was too slow lines={lines}");
    with_library_target(&line, target).into_owned()
}

/// Logs a panic. It replaces the default hook, which writes directly to stderr and can block.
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
    use super::*;

    #[test]
    fn every_line_of_an_event_gets_its_priority() {
        assert_eq!(with_priority(Level::ERROR, "panic\n<0>backtrace\n"), "<3>panic\n<3><0>backtrace\n");
        assert_eq!(with_priority(Level::TRACE, "detail\n"), "<7>detail\n");
    }

    #[test]
    fn a_former_broker_target_selects_the_code_that_moved() {
        let is_logged = |directives: &str, module: &str| {
            let filter = format!("info,{directives}").replace(',', ",mqcontainer::broker::");
            parse_filter(&filter).unwrap().would_enable(&format!("mqcontainer_broker::{module}"), &Level::DEBUG)
        };
        assert!(is_logged("pop=debug", "features::pop::revive"));
        assert!(is_logged("pop", "handlers::pop"));
        assert!(is_logged("filter::sql=debug", "tables::filter::sql"));
        assert!(is_logged("requests=debug", "engine::requests"));
        assert!(is_logged("ha=debug", "runtime::slave_sync"));
        assert!(is_logged("ha::dledger::handler=debug", "engine::ha::dledger"));
        assert!(is_logged("access::handler::role=debug", "runtime::access::role"));
        assert!(is_logged("retry::handler=debug", "features::retry::send_back"));
        assert!(is_logged("handlers::pop=debug", "handlers::pop"));

        assert!(!is_logged("pop=debug", "handlers::pull"));
        assert!(!is_logged("ha=debug", "handlers::pop"));
        assert!(!is_logged("pop::handler=debug", "features::pop::revive"));
        assert!(!is_logged("pop::handler=warn,pop=debug", "handlers::pop"));
    }

    #[test]
    fn a_filter_selects_events_by_level_and_target() {
        let check = |filter: &str, level, is_logged| {
            let found = parse_filter(filter).unwrap().would_enable("mqcontainer_store::log", &level);
            assert_eq!(found, is_logged, "{filter:?} {level}");
        };
        check("info", Level::INFO, true);
        check("info", Level::DEBUG, false);
        check("warn, mqcontainer::store=debug,", Level::DEBUG, true);
        check("debug,mqcontainer::store=error", Level::WARN, false);
        check("warn,mqcontainer=debug", Level::DEBUG, true);
        check("mqcontainer::store::log=warn,mqcontainer::store=debug,mqcontainer=trace", Level::INFO, false);
        check("warn,mqcontainer::container=debug", Level::DEBUG, false);
        check(TERMINAL_FILTER, Level::INFO, false);
        let error = parse_filter("info=store").unwrap_err().to_string();
        assert!(error.starts_with("log filter \"info=store\": "), "{error}");
    }
}
