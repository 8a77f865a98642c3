//! Escapes untrusted text from other processes or servers, so that it can't forge log lines or control a terminal.

use std::fmt;

/// Displays the text on one line, and without characters that a terminal would obey. Quotes and backslashes stay.
pub(crate) struct Escaped<'a>(pub(crate) &'a str);

impl fmt::Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const HARMLESS: [char; 3] = ['"', '\'', '\\'];
        for piece in self.0.split_inclusive(HARMLESS) {
            let (text, harmless) = piece.split_at(piece.trim_end_matches(HARMLESS).len());
            write!(f, "{}{harmless}", text.escape_debug())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unprintable_characters_are_escaped() {
        let ordinary = r#"o'brien "CORP\jobs" Zürich 日本🔒"#;
        assert_eq!(Escaped(ordinary).to_string(), ordinary);
        let forged = Escaped("a\x1b[2J\n'\u{9b}\u{202e}").to_string();
        assert_eq!(forged, r"a\u{1b}[2J\n'\u{9b}\u{202e}");
    }
}
