//! Selects the commands that a fault affects.

/// Selects commands by their content and number. Time plays no role, so the same sequence of commands always gets the
/// same faults.
///
/// The commands of all connections are counted together, in the order in which they arrive at the proxy. The handshake
/// of a client (HELLO, CLIENT) counts too, unless [`Pick::containing`] excludes it.
#[derive(Clone, Debug)]
pub struct Pick {
    rule: Rule,
    containing: String,
    counted: u64,
}

#[derive(Clone, Debug)]
enum Rule {
    Next(u64),
    Every(u64),
    Any,
}

impl Pick {
    /// No command. This ends a fault.
    #[must_use]
    pub fn none() -> Self {
        Self::next(0)
    }

    /// The next `count` commands.
    #[must_use]
    pub fn next(count: u64) -> Self {
        Self::by(Rule::Next(count))
    }

    /// Every `nth` command.
    #[must_use]
    pub fn every(nth: u64) -> Self {
        assert!(nth > 0, "to select no command, use Pick::none()");
        Self::by(Rule::Every(nth))
    }

    /// Every command, if one comes at all. It is for tests which show that a client does not depend on a reply.
    #[must_use]
    pub fn any() -> Self {
        Self::by(Rule::Any)
    }

    /// Restricts the selection to commands that contain this text, such as a script's hash or an argument. Only these
    /// are counted.
    #[must_use]
    pub fn containing(mut self, text: impl Into<String>) -> Self {
        self.containing = text.into();
        self
    }

    /// Counts a command, and returns whether it is selected.
    pub(super) fn selects(&mut self, command: &[u8]) -> bool {
        if !contains(command, self.containing.as_bytes()) {
            return false;
        }
        self.counted += 1;
        match self.rule {
            Rule::Next(count) => self.counted <= count,
            Rule::Every(nth) => self.counted.is_multiple_of(nth),
            Rule::Any => true,
        }
    }

    /// Whether it has selected all commands that it promises: `count` of them, or the first `nth`.
    pub(super) fn has_fired(&self) -> bool {
        match self.rule {
            Rule::Next(least) | Rule::Every(least) => self.counted >= least,
            Rule::Any => true,
        }
    }

    fn by(rule: Rule) -> Self {
        Self { rule, containing: String::new(), counted: 0 }
    }
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    part.is_empty() || bytes.windows(part.len()).any(|window| window == part)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(mut pick: Pick, commands: &[&str]) -> Vec<usize> {
        let numbered = commands.iter().enumerate();
        numbered.filter(|(_, text)| pick.selects(text.as_bytes())).map(|(at, _)| at).collect()
    }

    #[test]
    fn only_matching_commands_are_counted() {
        let commands = ["a", "xa", "b", "xb", "xc", "xd"];
        assert_eq!(selected(Pick::none(), &commands), []);
        assert_eq!(selected(Pick::next(2), &commands), [0, 1]);
        assert_eq!(selected(Pick::next(2).containing("x"), &commands), [1, 3]);
        assert_eq!(selected(Pick::every(2).containing("x"), &commands), [3, 5]);
    }
}
