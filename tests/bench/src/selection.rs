//! Which loads of a part are run.

use crate::published;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Selection<'a> {
    All,
    /// The loads whose figures the documentation shows.
    Published,
    /// The loads whose names contain this text. Each part decides which names count.
    Only(&'a str),
}

impl<'a> Selection<'a> {
    /// The text of `--only`. Without that option it is empty, and every name contains it.
    pub fn text(self) -> &'a str {
        if let Self::Only(text) = self { text } else { "" }
    }

    /// Whether this is a run for the documentation, which doesn't show the cell at this section, row and column.
    pub fn skips(self, place: [&str; 3]) -> bool {
        self == Self::Published && !published::shows(place)
    }
}
