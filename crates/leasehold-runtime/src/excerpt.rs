//! Shortens the input that an error quotes. A whole file may have been passed by mistake.

const MAX_CHARS: usize = 120;

/// At most the first line of the text, and an ellipsis if there is more.
pub fn excerpt(text: &str) -> String {
    let line: String = text.chars().take_while(|it| *it != '\n').take(MAX_CHARS).collect();
    if text[line.len()..].trim().is_empty() && text.len() <= line.len() + 2 {
        text.into()
    } else {
        line + "…"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_line_is_kept() {
        assert_eq!(["a b", "a\r\n", "a\nb", ""].map(excerpt), ["a b", "a\r\n", "a…", ""]);
        assert_eq!(excerpt(&"ü".repeat(9_000)), "ü".repeat(MAX_CHARS) + "…");
    }
}
