//! The interactive screen of `mqcontainer top`: key handling, layout, and restoring the terminal on exit.

use std::io;
use std::time::Duration;

use crossterm::event::{self, Event, KeyCode, KeyEvent, KeyModifiers};
use mqcontainer_admin::Partial;
use ratatui::layout::{Constraint, Layout};
use ratatui::style::{Style, Stylize};
use ratatui::text::Line;
use ratatui::widgets::{Paragraph, Tabs};
use ratatui::{DefaultTerminal, Frame};
use tokio::signal::unix::{SignalKind, signal};

use super::{Arguments, Cluster, Snapshot, View, query};
use crate::commands::{escape, format};

const VIEWS: [View; 4] = [View::Brokers, View::Topics, View::Groups, View::Clients];
const TITLES: [&str; 4] = ["1 Brokers", "2 Topics", "3 Groups", "4 Clients"];

/// The interval at which the terminal is checked for keys and for a new size.
const INPUT_INTERVAL: Duration = Duration::from_millis(40);
/// The time allowed for one such check. With a timeout of zero, crossterm does not read the terminal at all.
const INPUT_TIMEOUT: Duration = Duration::from_micros(100);
/// Maximum number of warnings and errors that are listed above the table.
const PROBLEM_LINES_MAX: usize = 3;
/// The number of characters by which the left and right keys scroll.
const HORIZONTAL_SCROLL_STEP: u16 = 16;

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
    /// The horizontal scroll position, in characters.
    first_column: u16,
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
                value.problems().into_iter().chain(errors.iter().map(ToString::to_string)).collect()
            }
            Err(error) => vec![format!("cannot update: {error}")],
        };
        self.problems = problems.iter().map(|problem| escape(problem).into_owned()).collect();
    }

    fn handle_key(&mut self, key: KeyCode) {
        match key {
            KeyCode::Char(digit @ '1'..='4') => self.view = digit as usize - '1' as usize,
            KeyCode::Tab => self.view = (self.view + 1) % VIEWS.len(),
            KeyCode::BackTab => self.view = (self.view + VIEWS.len() - 1) % VIEWS.len(),
            KeyCode::Down | KeyCode::Char('j') => self.first_row += 1,
            KeyCode::Up | KeyCode::Char('k') => self.first_row = self.first_row.saturating_sub(1),
            KeyCode::PageDown | KeyCode::Char(' ') => self.first_row += self.page_rows,
            KeyCode::PageUp => self.first_row = self.first_row.saturating_sub(self.page_rows),
            KeyCode::Home => self.first_row = 0,
            KeyCode::End => self.first_row = self.rows.len(),
            KeyCode::Right if usize::from(self.first_column) < self.header.len() => {
                self.first_column = self.first_column.saturating_add(HORIZONTAL_SCROLL_STEP);
            }
            KeyCode::Left => self.first_column = self.first_column.saturating_sub(HORIZONTAL_SCROLL_STEP),
            _ => {}
        }
    }

    fn draw(&mut self, frame: &mut Frame<'_>) {
        let mut problems: Vec<Line<'_>> =
            self.problems.iter().take(PROBLEM_LINES_MAX).map(|problem| Line::raw(problem.as_str())).collect();
        if self.problems.len() > PROBLEM_LINES_MAX {
            problems.push(Line::raw(format!("and {} more", self.problems.len() - PROBLEM_LINES_MAX)));
        }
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
        let scroll = (0, self.first_column);
        frame.render_widget(Tabs::new(TITLES).select(self.view).highlight_style(Style::new().reversed()), tabs);
        frame.render_widget(Paragraph::new(problems).red().bold(), alerts);
        frame.render_widget(Paragraph::new(self.header.as_str()).bold().scroll(scroll), header);
        frame.render_widget(Paragraph::new(rows).scroll(scroll), body);
        frame.render_widget(Line::raw(format!("q quit  Tab view  arrows scroll  {status_text}")).reversed(), footer);
    }
}
