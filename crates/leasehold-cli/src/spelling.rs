//! How tables spell the names and payloads of job queues, and what an operator has to type for such a name.

/// Escapes backslashes, unprintable characters and bytes that are not UTF-8, as a Rust literal would. Quotes stay.
pub(crate) fn escaped(bytes: impl AsRef<[u8]>) -> String {
    const QUOTES: [char; 2] = ['"', '\''];
    let mut text = String::new();
    for chunk in bytes.as_ref().utf8_chunks() {
        for piece in chunk.valid().split_inclusive(QUOTES) {
            let (start, quote) = piece.split_at(piece.trim_end_matches(QUOTES).len());
            text.extend(start.escape_debug().chain(quote.chars()));
        }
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
    (name != text && escaped(&name) == text).then_some(name)
}

/// The name as one word for any POSIX shell. dash lacks `$'…'`, so `printf` spells what a terminal must not get.
pub(crate) fn quoted(name: &str) -> String {
    if name.contains('\0') {
        return "'(no shell can pass its NUL byte, so use the Rust API)'".into();
    }
    if escaped(name) == name.replace('\\', r"\\") {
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
        for name in [r"CORP\ann", "a\n\t\r\0", "Zürich\x1b[2J", "'\u{301}\u{202e}", r"\u{41}"] {
            assert_eq!(unescaped(&escaped(name)).as_deref(), Some(name));
        }
        for text in ["plain", r"CORP\ann", r"a\", r"\u{41}", r"\u{d800}", r"\u"] {
            assert_eq!(unescaped(text), None, "{text}");
        }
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
