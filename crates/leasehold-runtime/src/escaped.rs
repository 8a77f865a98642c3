//! Escapes untrusted text from other processes or servers, so that it can't forge log lines or control a terminal.

use std::fmt::{self, Write};

use unicode_properties::{GeneralCategoryGroup, UnicodeGeneralCategory};

/// Displays the text on one line, and without characters that a terminal would obey. Quotes and backslashes stay.
pub(crate) struct Escaped<'a>(pub(crate) &'a str);

impl fmt::Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        escaped_except(self.0, &['"', '\'', '\\']).fmt(f)
    }
}

/// Escapes the text as a Rust literal would, except for the characters in `kept`.
///
/// A combining mark also stays if the character before it does. Languages such as Hindi and Thai are unreadable without
/// these marks, and `str::escape_debug` escapes them all.
pub fn escaped_except(text: &str, kept: &[char]) -> impl fmt::Display {
    fmt::from_fn(move |f| {
        let mut stays = false;
        for it in text.chars() {
            stays = kept.contains(&it)
                || it.escape_debug().len() == 1
                || (stays && it.general_category_group() == GeneralCategoryGroup::Mark);
            if stays {
                f.write_char(it)?;
            } else {
                write!(f, "{}", it.escape_debug())?;
            }
        }
        Ok(())
    })
}

/// Shows a key, an id or a name in a message. It is like `{:?}`, but keeps combining marks.
pub fn in_quotes(text: &str) -> impl fmt::Display {
    fmt::from_fn(move |f| write!(f, "\"{}\"", escaped_except(text, &['\''])))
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

    #[test]
    fn marks_stay_unless_they_would_join_other_text() {
        let marked = "Zu\u{308}rich नमस्ते ที่นี่ ❤\u{fe0f}";
        assert_eq!(Escaped(marked).to_string(), marked);
        assert_eq!(in_quotes("नमस्ते 'a' \"b\"\n").to_string(), r#""नमस्ते 'a' \"b\"\n""#);
        let loose = "\u{301}\u{301}\n\u{301}";
        assert_eq!(Escaped(loose).to_string(), loose.escape_default().to_string());
    }
}
