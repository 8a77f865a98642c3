//! The terminal UI of `top`: draws the [`Board`] (the ranked locks and their totals), and handles key presses.

use std::time::Duration;

use ratatui::Frame;
use ratatui::crossterm::event::{Event, KeyCode, KeyModifiers};
use ratatui::layout::{Constraint, Layout};
use ratatui::style::{Style, Stylize};
use ratatui::text::Line;
use ratatui::widgets::{List, ListState};

use super::board::{Board, Count};
use crate::columns::Columns;
use crate::times::{millis, short, uptime};

/// A count that is older than this is shown with its age.
const MAX_UNMARKED_AGE: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Screen {
    selected: ListState,
}

impl Screen {
    /// Handles an event, such as an arrow key. Returns whether to exit: the user wants to, or the terminal was closed.
    #[expect(clippy::wildcard_enum_match_arm, reason = "other keys do nothing")]
    pub(super) fn should_quit_after(&mut self, event: Option<Event>) -> bool {
        let Some(event) = event else { return true };
        let Some(key) = event.as_key_press_event() else { return false };
        match key.code {
            KeyCode::Down => self.selected.select_next(),
            KeyCode::Up => self.selected.select_previous(),
            KeyCode::Char('c') => return key.modifiers.contains(KeyModifiers::CONTROL),
            code => return [KeyCode::Char('q'), KeyCode::Esc].contains(&code),
        }
        false
    }

    pub(super) fn draw(&mut self, board: &Board, frame: &mut Frame<'_>) {
        let heights = [Constraint::Length(1), Constraint::Length(1), Constraint::Fill(1)];
        let [top, header, rest] = Layout::vertical(heights).areas(frame.area());
        let title = match &board.error {
            Some(error) => Line::from(format!("out of date: {error}")).red(),
            None => Line::from(title(board) + ". Press q to quit"),
        };
        frame.render_widget(title, top);
        let cells: Vec<_> = board.rows.iter().map(|row| row.lock.summary()).collect();
        let columns = Columns::of(&cells).within(rest.width.into()).cutting_names();
        frame.render_widget(Line::from(columns.header()).bold(), header);
        let lines = board.rows.iter().zip(&cells).map(|(row, cells)| {
            let line = Line::from(columns.line(cells));
            if row.lock.waiting > 0 { line.yellow() } else { line }
        });
        let list = List::new(lines).highlight_style(Style::new().reversed());
        frame.render_stateful_widget(list, rest, &mut self.selected);
    }
}

/// The status line with the totals. A partial or stale count is labelled as such.
fn title(board: &Board) -> String {
    let say = |Count { locks, waiting }| {
        format!("{locks} {}, {waiting} waiting", if locks == 1 { "lock" } else { "locks" })
    };
    let (text, count) = match board.total {
        None if board.counting.locks == 0 => return "Searching".into(),
        None => return format!("Still counting: {} locks so far", board.counting.locks),
        Some((count, began)) if uptime() < began + MAX_UNMARKED_AGE => (say(count), count),
        Some((count, began)) => {
            (format!("{} (up to {} ago)", say(count), short(millis(uptime() - began))), count)
        }
    };
    if count.locks > board.rows.len() {
        format!("{text}; {} shown", board.rows.len())
    } else {
        text
    }
}

#[cfg(test)]
mod tests {
    use leasehold::Name;
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;

    use super::*;
    use crate::inventory::Entry;
    use crate::kind::Kind;
    use crate::report::{Lock, Waiter};

    fn drawn(board: &Board) -> String {
        let mut terminal = Terminal::new(TestBackend::new(100, 4)).unwrap();
        terminal.draw(|frame| Screen::default().draw(board, frame)).unwrap();
        terminal.backend().to_string()
    }

    fn find(board: &mut Board, name: &str, waiting_ms: Option<u64>) {
        let entry = Entry { kind: Kind::Latch, name: Name::new(name) };
        let waiters = waiting_ms.map(Waiter::of_age).into_iter().collect();
        let lock = Lock { waiters, ..Lock::new(entry.kind, &entry.name) };
        board.update(&[entry], vec![Some(lock)], true);
    }

    #[test]
    fn awaited_locks_come_first_and_trouble_keeps_them() {
        let mut board = Board::new(2);
        for (name, waiting_ms) in [("free", None), ("young", Some(7)), ("old", Some(9_000))] {
            find(&mut board, name, waiting_ms);
        }
        board.end_round(uptime(), None);
        let shown = drawn(&board);
        let places =
            ["3 locks", "2 shown", "OLDEST WAIT", "old", "young"].map(|text| shown.find(text));
        assert!(places.is_sorted() && places[0].is_some(), "{shown}");
        board.end_round(uptime(), Some("no answer".into()));
        let shown = drawn(&board);
        assert!(shown.contains("out of date: no answer") && shown.contains("young"), "{shown}");
    }

    #[test]
    fn unfinished_count_is_never_shown_as_the_total() {
        let mut board = Board::new(9);
        assert!(drawn(&board).contains("Searching"));
        find(&mut board, "first", None);
        let shown = drawn(&board);
        assert!(shown.contains("1 locks so far") && shown.contains("first"), "{shown}");
        board.update(&board.read_before(Duration::MAX), vec![None], false);
        assert!(!drawn(&board).contains("first"), "it was released");
    }
}
