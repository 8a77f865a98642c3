//! Undoes what pasting, or an env file, does to a value.

/// Strips surrounding whitespace, control characters, byte order marks and quotes. The quotes have to match, because a
/// password may end with one.
pub fn unquoted(text: &str) -> &str {
    let text = text.trim_matches(|it: char| it <= ' ' || it.is_whitespace() || it == '\u{feff}');
    let inside = |quote| text.strip_prefix(quote)?.strip_suffix(quote);
    inside('"').or_else(|| inside('\'')).map_or(text, unquoted)
}
