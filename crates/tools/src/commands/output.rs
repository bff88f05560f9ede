//! Everything that a command prints: data on stdout, and notes, warnings, questions and progress on stderr.

use std::fmt::Display;
use std::io::{self, BufWriter, IsTerminal, StdoutLock, Write};
use std::os::fd::AsFd;

use comfy_table::{CellAlignment, presets};
use mqcontainer_admin::Partial;
use mqcontainer_protocol::headers::container::WARNING_SEPARATOR;
use mqcontainer_protocol::safe_text::SafeJson;
use rustix::fs::FileType;
use serde::Serialize;
use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;

use super::escape::escape;
use super::{Error, Outcome};
use crate::progress::Progress;

/// The output of one command.
pub(crate) struct Output {
    stdout: BufWriter<StdoutLock<'static>>,
    is_json: bool,
    outcome: Outcome,
    progress: Progress,
    /// What the command changes, as confirmations name it.
    target: String,
}

/// Rows of text under a header. A column whose title starts with `>` is aligned to the right.
pub(crate) struct Table(comfy_table::Table);

impl Table {
    /// The number of spaces between two columns.
    pub const COLUMN_GAP: u16 = 2;

    pub fn new(titles: &[&str]) -> Table {
        let mut table = comfy_table::Table::new();
        table.load_style(presets::NOTHING).set_header(titles.iter().map(|title| title.trim_start_matches('>')));
        for (column, title) in table.column_iter_mut().zip(titles) {
            column.set_padding((0, Table::COLUMN_GAP));
            if title.starts_with('>') {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        Table(table)
    }

    pub fn row(&mut self, cells: &[&dyn Display]) {
        self.0.add_row(cells.iter().map(|cell| escape(&cell.to_string()).into_owned()));
    }

    pub fn column_widths(&self) -> Vec<u16> {
        self.0.column_max_content_widths()
    }

    /// Returns the aligned lines, starting with the header.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        self.0.lines().map(|line| line.trim_end().to_owned())
    }
}

fn ignore_closed_pipe(result: Result<(), Error>) -> Result<(), Error> {
    match result {
        Err(Error::Output(error)) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        result => result,
    }
}

/// Completes with a broken pipe error once stdout is a pipe whose reading end has been closed. For any other output, it
/// never completes.
pub(super) async fn pipe_closed() -> Error {
    let stdout = io::stdout();
    let is_pipe = rustix::fs::fstat(&stdout).is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::Fifo);
    // Use the unchecked constructor, because `Sender::from_owned_fd` would make the pipe non-blocking, which would also
    // affect the writes to stdout.
    if is_pipe
        && let Ok(pipe) = stdout.as_fd().try_clone_to_owned().and_then(Sender::from_owned_fd_unchecked)
        && pipe.ready(Interest::ERROR).await.is_ok()
    {
        return Error::Output(io::ErrorKind::BrokenPipe.into());
    }
    std::future::pending().await
}

impl Output {
    /// Runs `command` with the process's output. A closed pipe ends the command without an error.
    pub fn run_command(
        is_json: bool,
        command: impl FnOnce(&mut Output) -> Result<(), Error>,
    ) -> Result<Outcome, Error> {
        let stdout = BufWriter::with_capacity(64 << 10, io::stdout().lock());
        let target = "this machine".to_owned();
        let mut out = Output { stdout, is_json, outcome: Outcome::Complete, progress: Progress::hidden(), target };
        let result = command(&mut out);
        ignore_closed_pipe(result.and(out.flush())).map(|()| out.outcome)
    }

    pub fn set_target(&mut self, target: String) {
        self.target = target;
    }

    pub fn is_json(&self) -> bool {
        self.is_json
    }

    pub fn is_terminal(&self) -> bool {
        self.stdout.get_ref().is_terminal()
    }

    /// Returns whether stdout is a regular file. Only then is it safe to show a progress bar on stderr while data is
    /// printed. A pipe is not safe, because its reader may print the data to the terminal and garble the bar.
    pub fn is_file(&self) -> bool {
        rustix::fs::fstat(self.stdout.get_ref()).is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode).is_file())
    }

    /// Prints `value` as JSON if that was requested, and otherwise as the text that `render` prints.
    pub fn show<T: Serialize + ?Sized>(
        &mut self,
        value: &T,
        render: impl FnOnce(&mut Output) -> Result<(), Error>,
    ) -> Result<(), Error> {
        if self.is_json { self.json(value) } else { render(self) }
    }

    /// Prints one line of JSON.
    pub fn json<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        let mut serializer = serde_json::Serializer::with_formatter(&mut self.stdout, SafeJson);
        value.serialize(&mut serializer).map_err(|error| Error::Output(error.into()))?;
        self.raw(b"\n")
    }

    /// Prints and flushes one line of JSON for an action that a command has just performed, such as a sent message. A
    /// closed pipe is ignored, so that the command still performs its remaining actions.
    pub fn print_action_as_json(&mut self, action: &impl Serialize) -> Result<(), Error> {
        ignore_closed_pipe(self.json(action).and_then(|()| self.flush()))
    }

    /// Prints one line of text, with control characters escaped.
    pub fn line(&mut self, text: impl AsRef<[u8]>) -> Result<(), Error> {
        self.raw(escape(&text).as_bytes())?;
        self.raw(b"\n")
    }

    /// Prints one line of fields that are separated by tabs. Control characters within a field are escaped.
    pub fn tab_separated(&mut self, fields: &[&dyn Display]) -> Result<(), Error> {
        let fields: Vec<String> = fields.iter().map(|field| escape(&field.to_string()).into_owned()).collect();
        self.raw(format!("{}\n", fields.join("\t")).as_bytes())
    }

    pub fn table(&mut self, table: &Table) -> Result<(), Error> {
        table.lines().try_for_each(|line| self.line(line))
    }

    /// Prints a table after an empty line, unless it has no rows.
    pub fn section(&mut self, table: &Table) -> Result<(), Error> {
        if table.0.is_empty() { Ok(()) } else { self.line("").and_then(|()| self.table(table)) }
    }

    /// Prints bytes without escaping them.
    pub fn raw(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.stdout.write_all(bytes).map_err(Error::Output)
    }

    pub fn flush(&mut self) -> Result<(), Error> {
        self.stdout.flush().map_err(Error::Output)
    }

    /// Prints a line on stderr.
    pub fn note(&mut self, text: impl Display) {
        // Flushing keeps the order of the two streams. A failure is reported by the next write or the final flush.
        let _flush_result = self.stdout.flush();
        let line = format!("{}\n", escape(&text.to_string()));
        self.progress.suspend(|| drop(io::stderr().write_all(line.as_bytes())));
    }

    /// Prints the remark of a successful response on stderr, if it has one, with each of its warnings on a line of its
    /// own.
    pub fn note_remark(&mut self, remark: Option<String>) {
        if let Some(remark) = remark.filter(|remark| !remark.is_empty()) {
            for (index, text) in remark.split(WARNING_SEPARATOR).enumerate() {
                self.note(format_args!("{}: {text}", if index == 0 { "note" } else { "warning" }));
            }
        }
    }

    /// Reports something that the command could not do, which makes its outcome incomplete.
    pub fn warn_incomplete(&mut self, problem: impl Display) {
        self.note(format_args!("warning: {problem}"));
        if self.outcome == Outcome::Complete {
            self.outcome = Outcome::Incomplete;
        }
    }

    /// Unwraps a result that was collected from several brokers, and prints a warning for each broker that failed.
    pub fn warn_and_take_value<T>(&mut self, partial: Partial<T>) -> T {
        for error in partial.errors {
            self.warn_incomplete(format_args!("the result is incomplete: {error}"));
        }
        partial.value
    }

    /// Like `warn_and_take_value`, for a command that continues with an empty list if the whole query has failed.
    pub fn warn_and_take_or_empty<T>(&mut self, result: Result<Partial<Vec<T>>, mqcontainer_admin::Error>) -> Vec<T> {
        self.warn_and_take_value(result.unwrap_or_else(|error| Partial { value: Vec::new(), errors: vec![error] }))
    }

    pub fn is_incomplete(&self) -> bool {
        self.outcome == Outcome::Incomplete
    }

    /// Records that the command found a problem in the cluster, which leads to a non-zero exit code.
    pub fn set_failure_exit_code(&mut self) {
        self.outcome = Outcome::Unhealthy;
    }

    /// Replaces the progress bar.
    pub fn set_progress(&mut self, progress: Progress) {
        self.progress = progress;
    }

    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Asks whether to carry out `action`, a phrase such as "delete topic orders", unless `is_confirmed` says that
    /// `--yes` was given.
    ///
    /// # Errors
    /// The answer is not yes, or there is no terminal on which to ask.
    pub fn confirm(&mut self, is_confirmed: bool, action: impl Display) -> Result<(), Error> {
        if is_confirmed {
            return Ok(());
        }
        if !io::stdin().is_terminal() {
            return Err(Error::Failed(format!("on {}, this would {action}; add --yes to confirm", self.target)));
        }
        let mut answer = String::new();
        let question = format!("On {}, this will {action}. Continue? [y/N] ", self.target);
        let prompt_result = write!(io::stderr(), "{}", escape(&question));
        match prompt_result.and_then(|()| io::stdin().read_line(&mut answer)) {
            Ok(_) if matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") => Ok(()),
            _ => Err(Error::Failed("cancelled; nothing was changed".to_owned())),
        }
    }
}
