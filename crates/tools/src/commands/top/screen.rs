//! The interactive screen of `mqcontainer top`: key handling, layout, and restoring the terminal on exit.

use std::io;
use std::time::Duration;

use comfy_table::{ContentArrangement, presets};
use crossterm::event::{self, Event, KeyCode, KeyEvent, KeyModifiers};
use mqcontainer_admin::Partial;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Style, Stylize};
use ratatui::text::Line;
use ratatui::widgets::{Paragraph, Tabs};
use ratatui::{DefaultTerminal, Frame};
use tokio::signal::unix::{SignalKind, signal};

use super::{Arguments, Cluster, Snapshot, View, query};
use crate::commands::output::Table;
use crate::commands::{escape, format};

const VIEWS: [View; 5] = [View::Brokers, View::Topics, View::Groups, View::Clients, View::Sharing];
const TITLES: [&str; 5] = ["1 Brokers", "2 Topics", "3 Groups", "4 Clients", "5 Sharing"];

/// The interval at which the terminal is checked for keys and for a new size.
const INPUT_INTERVAL: Duration = Duration::from_millis(40);
/// The time allowed for one such check. With a timeout of zero, crossterm does not read the terminal at all.
const INPUT_TIMEOUT: Duration = Duration::from_micros(100);
/// Maximum number of warnings and errors that are listed above the table.
const PROBLEMS_MAX: usize = 3;

/// What the terminal shows. Control characters in all of its text are escaped.
#[derive(Default)]
struct Screen {
    /// The index of the selected tab in `VIEWS`.
    view: usize,
    header: String,
    rows: Vec<String>,
    problems: Vec<String>,
    /// The time at which the rows were fetched, in milliseconds since the Unix epoch, or `None` while they are loading.
    updated_at: Option<i64>,
    /// The vertical scroll position.
    first_row: usize,
    /// The width of each column, without the gap after it.
    column_widths: Vec<u16>,
    /// The horizontal scroll position, in columns.
    first_column: usize,
    /// Whether there are columns to the right of the screen.
    has_more_columns: bool,
    /// The number of rows that fit on the screen.
    page_rows: usize,
}

/// Shows `initial_snapshot` and refreshes it periodically, until the user quits or SIGTERM, SIGINT or SIGQUIT arrives.
pub(super) async fn run(
    cluster: &Cluster<'_>,
    arguments: &Arguments,
    initial_snapshot: Partial<Snapshot>,
) -> io::Result<()> {
    let mut screen = Screen { view: arguments.view as usize, ..Screen::default() };
    screen.update(Ok(initial_snapshot), cluster.admin.now().0);
    // The handlers are installed first, so that none of these signals can leave the terminal in raw mode.
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let mut quit = signal(SignalKind::quit())?;
    let session = async { interact(&mut ratatui::try_init()?, screen, cluster, arguments.interval).await };
    let result = tokio::select! {
        result = session => result,
        _ = terminate.recv() => Ok(()),
        _ = interrupt.recv() => Ok(()),
        _ = quit.recv() => Ok(()),
    };
    result.and(ratatui::try_restore())
}

async fn interact(
    terminal: &mut DefaultTerminal,
    mut screen: Screen,
    cluster: &Cluster<'_>,
    interval: Duration,
) -> io::Result<()> {
    let query_after = |pause, view: usize| async move {
        tokio::time::sleep(pause).await;
        query(cluster, VIEWS[view]).await
    };
    let mut next_query = Box::pin(query_after(interval, screen.view));
    loop {
        terminal.draw(|frame| screen.draw(frame))?;
        tokio::select! {
            result = &mut next_query => {
                screen.update(result, cluster.admin.now().0);
                next_query.set(query_after(interval, screen.view));
            }
            event = next_event() => {
                let Some(key) = event?.as_key_press_event() else { continue };
                if is_quit(key) {
                    return Ok(());
                }
                let view = screen.view;
                screen.handle_key(key.code);
                if screen.view != view {
                    screen = Screen { view: screen.view, ..Screen::default() };
                    next_query.set(query_after(Duration::ZERO, screen.view));
                }
            }
        }
    }
}

/// Waits for a key or a resize without blocking, so that a slow broker never delays the reaction to a key.
async fn next_event() -> io::Result<Event> {
    while !event::poll(INPUT_TIMEOUT)? {
        tokio::time::sleep(INPUT_INTERVAL).await;
    }
    event::read()
}

fn is_quit(key: KeyEvent) -> bool {
    matches!(key.code, KeyCode::Char('q') | KeyCode::Esc)
        || (key.code == KeyCode::Char('c') && key.modifiers.contains(KeyModifiers::CONTROL))
}

impl Screen {
    /// Shows the result of a query. After a failure, the old rows and `updated_at` stay unchanged.
    fn update(&mut self, result: Result<Partial<Snapshot>, mqcontainer_admin::Error>, now: i64) {
        let problems = match result {
            Ok(Partial { value, errors }) => {
                let table = value.table();
                let mut lines = table.lines();
                (self.header, self.updated_at) = (lines.next().unwrap_or_default(), Some(now));
                self.rows = lines.collect();
                self.column_widths = table.column_widths();
                value.problems().into_iter().chain(errors.iter().map(ToString::to_string)).collect()
            }
            Err(error) => vec![format!("cannot update: {error}")],
        };
        self.problems = problems.iter().map(|problem| escape(problem).into_owned()).collect();
    }

    fn handle_key(&mut self, key: KeyCode) {
        match key {
            KeyCode::Char(digit @ '1'..='5') => self.view = digit as usize - '1' as usize,
            KeyCode::Tab => self.view = (self.view + 1) % VIEWS.len(),
            KeyCode::BackTab => self.view = (self.view + VIEWS.len() - 1) % VIEWS.len(),
            KeyCode::Down | KeyCode::Char('j') => self.first_row += 1,
            KeyCode::Up | KeyCode::Char('k') => self.first_row = self.first_row.saturating_sub(1),
            KeyCode::PageDown | KeyCode::Char(' ') => self.first_row += self.page_rows,
            KeyCode::PageUp => self.first_row = self.first_row.saturating_sub(self.page_rows),
            KeyCode::Home => self.first_row = 0,
            KeyCode::End => self.first_row = self.rows.len(),
            KeyCode::Right if self.has_more_columns => self.first_column += 1,
            KeyCode::Left => self.first_column = self.first_column.saturating_sub(1),
            _ => {}
        }
    }

    fn draw(&mut self, frame: &mut Frame<'_>) {
        let problems = self.problem_lines(frame.area());
        let (one_line, problem_lines) =
            (Constraint::Length(1), Constraint::Length(problems.len().try_into().unwrap_or(0)));
        let [tabs, alerts, header, body, footer] =
            Layout::vertical([one_line, problem_lines, one_line, Constraint::Fill(1), one_line]).areas(frame.area());
        self.page_rows = usize::from(body.height);
        self.first_row = self.first_row.min(self.rows.len().saturating_sub(self.page_rows));
        let visible = self.rows.iter().skip(self.first_row).take(self.page_rows);
        let rows: Vec<Line<'_>> = visible.map(|row| Line::raw(row.as_str())).collect();
        let status_text = match self.updated_at {
            Some(time) => format!("{} of {} at {}", self.first_row + rows.len(), self.rows.len(), format::time(time)),
            None => "loading".to_owned(),
        };
        let Visible { offset, width, has_more } = visible_columns(&self.column_widths, self.first_column, body.width);
        self.has_more_columns = has_more;
        let (scroll, header, body) = ((0, offset), Rect { width, ..header }, Rect { width, ..body });
        let more = if has_more { "  more →" } else { "" };
        frame.render_widget(Tabs::new(TITLES).select(self.view).highlight_style(Style::new().reversed()), tabs);
        frame.render_widget(Paragraph::new(problems).red().bold(), alerts);
        frame.render_widget(Paragraph::new(self.header.as_str()).bold().scroll(scroll), header);
        frame.render_widget(Paragraph::new(rows).scroll(scroll), body);
        frame.render_widget(
            Line::raw(format!("q quit  Tab view  arrows scroll  {status_text}{more}")).reversed(),
            footer,
        );
    }

    /// Wraps the problems. They take at most a third of the screen.
    fn problem_lines(&self, screen: Rect) -> Vec<Line<'static>> {
        let lines_max = usize::from(screen.height / 3).max(1);
        let (mut lines, mut shown) = (Vec::new(), 0);
        for problem in self.problems.iter().take(PROBLEMS_MAX) {
            if lines.len() < lines_max {
                lines.extend(wrap(problem, screen.width));
                shown += 1;
            }
        }
        lines.truncate(lines_max);
        if shown < self.problems.len() {
            lines.push(format!("and {} more", self.problems.len() - shown));
        }
        lines.into_iter().map(Line::raw).collect()
    }
}

fn wrap(text: &str, width: u16) -> Vec<String> {
    let mut table = comfy_table::Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Dynamic).set_width(width);
    table.add_row([text]).column_iter_mut().for_each(|column| _ = column.set_padding((0, 0)));
    table.lines().collect()
}

/// The part of a table's lines that is on the screen, in characters.
#[derive(Debug, PartialEq, Eq)]
struct Visible {
    offset: u16,
    width: u16,
    has_more: bool,
}

/// Selects whole columns from `first` on, so that no value is cut. A column that is wider than the screen counts as several.
fn visible_columns(widths: &[u16], first: usize, screen_width: u16) -> Visible {
    let (mut spans, mut start) = (Vec::new(), 0_u16);
    for width in widths {
        let end = start.saturating_add(*width);
        let pieces = (start..end).step_by(usize::from(screen_width.max(1)));
        spans.extend(pieces.map(|piece| piece..end.min(piece.saturating_add(screen_width))));
        start = end.saturating_add(Table::COLUMN_GAP);
    }
    let spans = &spans[first.min(spans.len().saturating_sub(1))..];
    let offset = spans.first().map_or(0, |span| span.start);
    let fitting = spans.partition_point(|span| span.end - offset <= screen_width);
    let width = spans[..fitting].last().map_or(0, |span| span.end - offset);
    Visible { offset, width, has_more: fitting < spans.len() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_columns_are_shown() {
        let visible = |first| visible_columns(&[10, 5, 6, 30], first, 20);
        assert_eq!(visible(0), Visible { offset: 0, width: 17, has_more: true });
        assert_eq!(visible(1), Visible { offset: 12, width: 13, has_more: true });
        assert_eq!(visible(3), Visible { offset: 27, width: 20, has_more: true });
        assert_eq!(visible(9), Visible { offset: 47, width: 10, has_more: false });
        assert_eq!(visible_columns(&[], 0, 0), Visible { offset: 0, width: 0, has_more: false });
    }
}
