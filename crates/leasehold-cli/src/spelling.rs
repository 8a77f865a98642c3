//! How tables and messages spell other people's text, and what an operator has to type for such a name.

use leasehold_runtime::engine::escaped_except;

/// Escapes the characters that a terminal would obey or hide. Everything else stays, even backslashes.
pub(crate) fn printable(text: &str) -> String {
    with_hidden_as(text, |it| it.escape_default().to_string())
}

/// Replaces those characters by what `spell` returns.
pub(crate) fn with_hidden_as(text: &str, spell: impl Fn(char) -> String) -> String {
    let chars = Vec::from_iter(text.chars());
    let mut shown = String::new();
    for (at, &it) in chars.iter().enumerate() {
        let before = at.checked_sub(1).map_or(' ', |at| chars[at]);
        if is_hidden(before, it, chars.get(at + 1).copied().unwrap_or(' ')) {
            shown += &spell(it);
        } else {
            shown.push(it);
        }
    }
    shown
}

fn is_hidden(before: char, it: char, after: char) -> bool {
    match it {
        ' '..='~' => false,
        // Joiners and the wide space belong to the spelling of some languages, and of emoji.
        '\u{200c}' | '\u{200d}' | '\u{3000}' => before.is_ascii() || after.is_ascii(),
        // Variation selectors.
        '\u{fe00}'..='\u{fe0f}' => before.is_ascii_alphabetic(),
        // Fillers, which count as letters or marks.
        '\u{34f}' | '\u{115f}' | '\u{1160}' | '\u{3164}' | '\u{ffa0}' => true,
        _ if it.is_alphanumeric() => false, // Saves the allocation below.
        // Behind a letter, a combining mark stays.
        _ => !escaped_except(&format!("a{it}"), &[]).to_string().ends_with(it),
    }
}

/// Escapes the spaces around a name, which would disappear between the columns of a table.
fn with_outer_spaces(name: &str) -> String {
    let rest = name.trim_start_matches(' ');
    let core = rest.trim_end_matches(' ');
    let spaces = |count| r"\u{20}".repeat(count);
    spaces(name.len() - rest.len()) + core + &spaces(rest.len() - core.len())
}

/// The name of a job queue, or a job's key or id, as tables show it.
pub(crate) fn escaped_name(name: &str) -> String {
    printable(&with_outer_spaces(&escaped(name)))
}

/// The name of a lock as tables show it. It is escaped only if it hides something, so that others can be pasted.
pub(crate) fn shown_name(name: &str) -> String {
    if printable(&with_outer_spaces(name)) == name { name.into() } else { escaped_name(name) }
}

/// Escapes backslashes, unprintable characters and bytes that are not UTF-8, as a Rust literal would. Quotes stay.
pub(crate) fn escaped(bytes: impl AsRef<[u8]>) -> String {
    let mut text = String::new();
    for chunk in bytes.as_ref().utf8_chunks() {
        text += &escaped_except(chunk.valid(), &['"', '\'']).to_string();
        text += &chunk.invalid().escape_ascii().to_string();
    }
    text
}

/// The other name that a table prints as `text`, if there is one.
pub(crate) fn unescaped(text: &str) -> Option<String> {
    let mut name = String::new();
    let mut chars = text.chars();
    while let Some(next) = chars.next() {
        if next != '\\' {
            name.push(next);
            continue;
        }
        name.push(match chars.next()? {
            '0' => '\0',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'u' => {
                let digits: String = chars.by_ref().skip(1).take_while(|it| *it != '}').collect();
                char::from_u32(u32::from_str_radix(&digits, 16).ok()?)?
            }
            other => other,
        });
    }
    (name != text && escaped_name(&name) == text).then_some(name)
}

/// The name as one word for any POSIX shell. dash lacks `$'…'`, so `printf` spells what a terminal must not get.
pub(crate) fn quoted(name: &str) -> String {
    if name.contains('\0') {
        return "'(no shell can pass its NUL byte, so use the Rust API)'".into();
    }
    if printable(&escaped(name)) == name.replace('\\', r"\\") {
        return format!("'{}'", name.replace('\'', r"'\''"));
    }
    let spell = |byte: u8| match byte.is_ascii_alphanumeric() {
        true => char::from(byte).to_string(),
        false => format!("\\{byte:03o}"),
    };
    // A command substitution drops line feeds at its end.
    let (start, line_feeds) = name.split_at(name.trim_end_matches('\n').len());
    format!("\"$(printf '{}'){line_feeds}\"", start.bytes().map(spell).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_name_is_read_back() {
        for name in
            [r"CORP\ann", "a\n\t\r\0", "Zürich\x1b[2J", "'\u{301}\u{202e}", r"\u{41}", " a b ", " "]
        {
            assert_eq!(unescaped(&escaped_name(name)).as_deref(), Some(name));
        }
        for text in ["plain", r"CORP\ann", r"a\", r"\u{41}", r"\u{d800}", r"\u"] {
            assert_eq!(unescaped(text), None, "{text}");
        }
    }

    #[test]
    fn only_what_cannot_be_seen_is_escaped() {
        let ordinary = "o'brien \"CORP\\jobs\" Zu\u{308}rich नमस्ते 日本🔒 کتاب\u{200c}ها 👩\u{200d}💻 ❤\u{fe0f} 山田\u{3000}太郎";
        assert_eq!(printable(ordinary), ordinary);
        let hidden = "\r\x1b\u{9b}\u{a0}\u{61c}\u{200b}\u{200e}\u{200f}\u{202e}\u{feff}\u{3164}a\u{fe0f}\u{200d}";
        assert_eq!(printable(hidden), hidden.escape_default().to_string());
        assert_eq!(shown_name(ordinary), ordinary);
        assert_eq!(escaped_name("Zu\u{308}rich नमस्ते"), "Zu\u{308}rich नमस्ते");
        assert_eq!(shown_name(r" a\b  "), r"\u{20}a\\b\u{20}\u{20}");
    }

    #[test]
    fn quoting_leaves_nothing_for_shell_or_terminal() {
        assert_eq!(quoted(r"$(x) CORP\änn"), r"'$(x) CORP\änn'");
        assert_eq!(quoted("o'\x1b\\"), r#""$(printf 'o\047\033\134')""#);
    }

    #[test]
    #[ignore = "needs dash, bash and zsh"]
    fn pasted_word_is_the_name_in_every_shell() {
        use proptest::test_runner::{Config, RngSeed, TestRunner};

        let name = r#"([ -~]|['"\\$`!%\n]|;echo x;|\$\(echo x\)|[^\x00]){1,10}"#;
        let names = proptest::collection::vec(name, 40);
        let config = Config {
            cases: 30,
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..Config::default()
        };
        let paste = |names: Vec<String>| {
            let words = Vec::from_iter(names.iter().map(|name| quoted(name))).join(" ");
            assert!(words.chars().all(|it| it == '\n' || !it.is_control()), "{words:?}");
            let script = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&script, format!("printf '%s\\000' {words}\n")).unwrap();
            // With these options, bash expands `!` as it does at a prompt.
            for shell in [&["dash"][..], &["bash", "-H", "-o", "history"], &["zsh", "-f"]] {
                let folder = tempfile::tempdir().unwrap();
                let mut command = std::process::Command::new(shell[0]);
                command.args(&shell[1..]).current_dir(&folder).env("HISTFILE", "history");
                let printed = command.stdin(script.reopen().unwrap()).output().unwrap().stdout;
                assert_eq!(String::from_utf8_lossy(&printed), names.join("\0") + "\0", "{shell:?}");
            }
            Ok(())
        };
        TestRunner::new(config).run(&names, paste).unwrap();
    }
}
