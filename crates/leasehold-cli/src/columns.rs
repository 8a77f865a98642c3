//! The column widths of `ls` and `top`. In a narrow terminal, other columns shrink or disappear to make room for names.

use unicode_truncate::UnicodeTruncateStr;
use unicode_width::UnicodeWidthStr;

use crate::report::SUMMARY;

type Cells = [String; SUMMARY.len()];

const NAME: usize = 1;
const HOLDER: usize = 2;
const HELD_FOR: usize = 3;
const LEASE: usize = 4;
const OLDEST_WAIT: usize = 6;
const GAP: usize = 2;

/// Other columns shrink so that names of up to this width fit in full.
const MAX_PREFERRED_NAME_WIDTH: usize = 48;

/// The width reserved for a longer name, which would not fit anyway.
const MIN_LONG_NAME_WIDTH: usize = 32;

/// Steps of (column, minimum width), applied in order until the table fits. A minimum of 0 hides the column.
const SHRINK_STEPS: [(usize, usize); 6] =
    [(LEASE, 0), (HOLDER, 12), (OLDEST_WAIT, 0), (HELD_FOR, 0), (HOLDER, 0), (NAME, 12)];

/// The width of each column. A column of width 0 is hidden.
pub(crate) struct Columns {
    widths: [usize; SUMMARY.len()],
    /// The width that the name column keeps while other columns can still shrink.
    reserved_name_width: usize,
    cuts_holders: bool,
    cuts_names: bool,
}

impl Columns {
    /// Sizes the columns for `rows`. Nothing is truncated, so a wider cell in a later row shifts the cells after it.
    pub(crate) fn of(rows: &[Cells]) -> Self {
        let widest =
            |at: usize| rows.iter().map(|row| row[at].width()).fold(SUMMARY[at].len(), usize::max);
        let needs = rows.iter().map(|row| row[NAME].width());
        let needs =
            needs.map(
                |width| if width <= MAX_PREFERRED_NAME_WIDTH { width } else { MIN_LONG_NAME_WIDTH },
            );
        let reserved_name_width = needs.fold(SUMMARY[NAME].len(), usize::max);
        Self {
            widths: std::array::from_fn(widest),
            reserved_name_width,
            cuts_holders: false,
            cuts_names: false,
        }
    }

    /// Shrinks the table towards the terminal width `room`, then gives any spare width to the names and holders.
    pub(crate) fn within(mut self, room: usize) -> Self {
        let wanted = self.widths;
        self.widths[NAME] = self.reserved_name_width;
        for (at, least) in SHRINK_STEPS {
            let excess = self.total().saturating_sub(room);
            if excess > 0 {
                let narrower = if least == 0 { 0 } else { self.widths[at].saturating_sub(excess) };
                self.widths[at] = self.widths[at].min(narrower.max(least));
            }
        }
        for at in [NAME, HOLDER] {
            if self.widths[at] > 0 {
                self.widths[at] =
                    wanted[at].min(self.widths[at] + room.saturating_sub(self.total()));
            }
        }
        Self { cuts_holders: true, ..self }
    }

    /// Enables truncation of long names. The middle is cut out, because names differ most at their ends.
    pub(crate) fn cutting_names(self) -> Self {
        Self { cuts_names: true, ..self }
    }

    pub(crate) fn header(&self) -> String {
        self.line(&SUMMARY.map(str::to_owned))
    }

    pub(crate) fn line(&self, row: &Cells) -> String {
        let mut line = String::new();
        for (at, (cell, width)) in row.iter().zip(self.widths).enumerate().filter(|it| it.1.1 > 0) {
            let cell = match at {
                _ if cell.width() <= width => cell.clone(),
                HOLDER if self.cuts_holders => format!("{}…", cell.unicode_truncate(width - 1).0),
                NAME if self.cuts_names => {
                    let end = cell.unicode_truncate_start(width / 2).0;
                    format!("{}…{end}", cell.unicode_truncate((width - 1) / 2).0)
                }
                _ => cell.clone(),
            };
            line += &cell;
            line += &" ".repeat(width.saturating_sub(cell.width()) + GAP);
        }
        line.trim_end().to_owned()
    }

    fn total(&self) -> usize {
        self.widths.iter().filter(|width| **width > 0).map(|width| width + GAP).sum::<usize>() - GAP
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(name: &str) -> Cells {
        let holder = "import on worker-7f9c6bd8c4-x2x9k, pid 4711";
        ["semaphore", name, holder, "59m 59s", "29s", "12", "1m 1s"].map(str::to_owned)
    }

    #[test]
    fn names_of_48_characters_are_whole_at_80_columns() {
        for length in 1..=MAX_PREFERRED_NAME_WIDTH {
            let row = row(&"n".repeat(length));
            let line =
                Columns::of(std::slice::from_ref(&row)).within(80).cutting_names().line(&row);
            assert!(line.contains(&row[NAME]) && line.contains("import on"), "{line}");
            assert!(line.width() <= 80 && line.contains(" 12"), "{line}");
        }
    }

    #[test]
    fn one_long_name_leaves_room_for_the_times() {
        let rows = [row("short"), row(&"n".repeat(200))];
        let line = Columns::of(&rows).within(80).cutting_names().line(&rows[0]);
        assert!(line.contains("59m 59s"), "{line}");
    }

    #[test]
    fn long_names_keep_both_ends_in_any_terminal() {
        let row = row(&format!("begin{}end", "日本".repeat(100)));
        for room in 30..300 {
            let columns = Columns::of(std::slice::from_ref(&row)).within(room);
            assert!(columns.line(&row).contains(&row[NAME]));
            let line = columns.cutting_names().line(&row);
            assert!(
                line.width() <= room && line.contains("begin") && line.contains("end"),
                "{line}"
            );
        }
    }
}
