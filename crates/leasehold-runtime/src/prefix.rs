//! Recognises a key prefix that an env file or an editor has probably changed.

const QUOTES: [char; 7] = ['"', '\'', '`', '“', '”', '‘', '’'];

/// Names a character of this prefix that its author can hardly have meant.
///
/// Nothing removes them, because running processes may have their locks under exactly this prefix.
pub fn prefix_flaw(prefix: &[u8]) -> Option<String> {
    let prefix = String::from_utf8_lossy(prefix);
    let at_edge = |it: Option<char>| it.filter(|it| it.is_whitespace() || QUOTES.contains(it));
    (at_edge(prefix.chars().next()).map(|it| format!("begins with {it:?}")))
        .or_else(|| at_edge(prefix.chars().next_back()).map(|it| format!("ends with {it:?}")))
        .or_else(|| prefix.chars().find(is_invisible).map(|it| format!("contains {it:?}")))
        .or_else(|| prefix.contains(" #").then(|| "contains a comment".to_owned()))
}

fn is_invisible(it: &char) -> bool {
    it.is_control() || matches!(it, '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stray_characters_are_named() {
        for (prefix, flaw) in [
            ("app:\r", r"ends with '\r'"),
            ("\"app:\"\r", r#"begins with '"'"#),
            (" app:", "begins with ' '"),
            ("app:\u{a0}", r"ends with '\u{a0}'"),
            ("\u{feff}app:", r"contains '\u{feff}'"),
            ("app\r:jobs:", r"contains '\r'"),
            ("app: # ours", "contains a comment"),
        ] {
            let warning = prefix_flaw(prefix.as_bytes()).unwrap();
            assert!(warning.contains(flaw) && !warning.contains(char::is_control), "{warning}");
        }
    }

    #[test]
    fn ordinary_prefixes_pass() {
        for prefix in [&b""[..], b"app:", b"my app:", b"o'brien#1:", "Zürich/".as_bytes(), b"\xff"]
        {
            assert_eq!(prefix_flaw(prefix), None);
        }
    }
}
