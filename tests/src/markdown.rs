//! Cuts code out of pages and doc comments, so that tests can run it or compare it with their own.

/// The fenced blocks of a page whose language begins with `language`.
#[must_use]
pub fn code_blocks<'a>(page: &'a str, language: &str) -> Vec<&'a str> {
    let blocks = page.split("```").skip(1).step_by(2).filter(|it| it.starts_with(language));
    blocks.filter_map(|block| Some(block.split_once('\n')?.1)).collect()
}

/// The only block of a page that contains `text`.
#[must_use]
#[track_caller]
pub fn code_block<'a>(page: &'a str, text: &str) -> &'a str {
    let mut found = code_blocks(page, "");
    found.retain(|block| block.contains(text));
    assert_eq!(found.len(), 1, "blocks with {text:?}");
    found[0]
}

/// Checks that `source` contains the example with this text in a file below `crates`. Ignores the example's imports,
/// its hidden lines and its layout.
#[track_caller]
pub fn assert_published(path: &str, text: &str, source: &str) {
    assert_contains(source, code_block(&read(path), text));
}

/// Like [`assert_published`], but only for the function that begins with `start`, such as `fn pay`.
#[track_caller]
pub fn assert_function_published(path: &str, start: &str, source: &str) {
    let page = read(path);
    let block = code_block(&page, start);
    let rest = &block[block.find(start).expect("the function")..];
    assert_contains(source, rest.split_inclusive("\n}\n").next().expect("its end"));
}

/// Reads a page, or a source file without the markers of its doc comments.
fn read(path: &str) -> String {
    let file = format!("{}/../crates/{path}", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(file).expect(path);
    let lines = text.lines().map(|line| line.trim_start().strip_prefix("/// ").unwrap_or(line));
    lines.flat_map(|line| [line, "\n"]).collect()
}

#[track_caller]
fn assert_contains(source: &str, code: &str) {
    let without_layout = |code: &str| -> String {
        let lines = code.lines().map(|it| it.trim_start_matches([' ', '/']));
        let shown = lines.filter(|it| !it.starts_with("# ") && !it.starts_with("use "));
        shown.flat_map(|it| it.split([' ', ','])).collect()
    };
    assert!(without_layout(source).contains(&without_layout(code)), "not tested: {code}");
}
