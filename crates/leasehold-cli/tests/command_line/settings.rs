//! Errors about settings name the flags of the command, and leave all other words alone.

use leasehold::ConfigError;
use leasehold_tests::Server;

use crate::ended;

#[test]
fn messages_of_the_library_name_flags() {
    let (server, long) = (Server::start(), "lease id ".repeat(60));
    assert_eq!(ended(&server, &["latch", "arm", "armed", "1"]).0, 0);
    for (line, expected) in [
        ("lock a --ttl 25h true", "--ttl must be 1 ms to 24 h, not 90000s"),
        ("lock a --ttl 9 --max-hold 3 true", "--ttl must be at most --max-hold, not 9s"),
        ("lock a --at-least 9 --max-hold 3 true", "--at-least must be at most --max-hold, not 9s"),
        ("lock a --at-least 8d true", "--at-least must be at most 7 days, not 691200s"),
        ("lock a --max-hold 8d true", "--max-hold must be 1 ms to 7 days, not 691200s"),
        ("lock a --label LONG true", "--label must be at most 128 bytes, not 540 bytes"),
        ("lock a --quarantine 0,3s true", "--quarantine must be given at least one server, not 0"),
        ("lock a --quarantine 1,5ms true", "--quarantine must be 10 ms to 24 h long, not 5ms"),
        ("lock LONG true", "name must be 1 to 512 bytes, not 540 bytes"),
        ("ls --connect-timeout 2m", "--connect-timeout must be 1 ms to 60 s, not 120s"),
        ("ls --prefix {", "--prefix must be free of braces, not a text with braces"),
        ("latch arm a 1 --expires 8d", "--expires must be 1 ms to 7 days, not 691200s"),
        ("latch count-down armed --job LONG", "--job must be 1 to 128 bytes, not 540 bytes"),
    ] {
        let words: Vec<_> =
            line.split(' ').map(|it| if it == "LONG" { &long } else { it }).collect();
        let (code, _, said) = ended(&server, &words);
        assert_eq!((code, said), (64, format!("leasehold: {expected}\n")), "{line}");
    }
}

#[test]
fn words_that_resemble_settings_stay_text() {
    let error = ConfigError::new("lease", "a `label` or an id", "lease, `prefix`");
    let rest = "must be a `label` or an id, not lease, `prefix`";
    assert_eq!(error.message_with(|_| "--flag"), format!("--flag {rest}"));
    assert_eq!(error.to_string(), format!("lease {rest}"));
}
