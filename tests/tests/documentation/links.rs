//! Links in pages and doc comments lead to existing files and headings, on GitHub and in rustdoc.

use std::path::{Path, PathBuf};

use crate::markdown::{check_anchor, definitions, targets};
use crate::{files, pages, read, repository};

type Checked = Result<(), &'static str>;

#[test]
fn links_in_pages_lead_to_files_and_headings() {
    let mut results = Vec::new();
    for page in pages() {
        for link in targets(&read(&page)) {
            results.push((format!("{}: {link}", page.display()), check_page_link(&page, link)));
        }
    }
    assert_all_pass(results);
}

#[test]
fn links_in_doc_comments_lead_to_headings() {
    let all: Vec<_> = files("rs").iter().flat_map(|file| comments(file, &read(file))).collect();
    let mut results = Vec::new();
    for Comment { file, text, .. } in &all {
        for link in targets(text) {
            results.push((format!("{}: {link}", file.display()), check_doc_link(&all, file, link)));
        }
    }
    assert_all_pass(results);
}

#[test]
fn both_definitions_of_a_label_agree() {
    let module = guide().with_extension("rs");
    let rustdoc: String = comments(&module, &read(&module)).into_iter().map(|it| it.text).collect();
    let mut results = Vec::new();
    for page in pages().iter().filter(|page| page.parent() == Some(&guide())) {
        for (label, link) in definitions(&read(page)) {
            let result = check_label(&rustdoc, page, label, link);
            results.push((format!("{}: [{label}]", page.display()), result));
        }
    }
    assert_all_pass(results);
}

fn assert_all_pass(mut results: Vec<(String, Checked)>) {
    assert!(results.len() > 100, "only {} links found", results.len());
    results.retain(|(_, result)| result.is_err());
    assert!(results.is_empty(), "broken links: {results:#?}");
}

fn guide() -> PathBuf {
    repository().join("crates/leasehold/src/guide")
}

fn split_anchor(link: &str) -> (&str, Option<&str>) {
    link.split_once('#').map_or((link, None), |(path, anchor)| (path, Some(anchor)))
}

fn check_file(file: &Path, anchor: Option<&str>) -> Checked {
    match anchor {
        None if file.exists() => Ok(()),
        Some(anchor) if file.is_file() => check_anchor(&read(file), anchor),
        _ => Err("no such file"),
    }
}

/// Checks a web address if it leads to a page of our guide, either rendered or in the repository.
fn check_address(address: &str, anchor: Option<&str>) -> Checked {
    let folders = ["/leasehold/guide/", "/leasehold/src/guide/"];
    let rest = folders.iter().find_map(|folder| address.split_once(folder));
    match rest.and_then(|(_, rest)| rest.split(['/', '.']).next()) {
        None | Some("" | "index" | "plots") => Ok(()),
        Some(page) => check_file(&guide().join(format!("{page}.md")), anchor),
    }
}

fn check_page_link(page: &Path, link: &str) -> Checked {
    match split_anchor(link) {
        _ if link.starts_with("data:") => Ok(()),
        (address, anchor) if address.contains("://") => check_address(address, anchor),
        ("", anchor) => check_file(page, anchor),
        (path, anchor) => check_file(&page.with_file_name(path), anchor),
    }
}

/// Rustdoc checks the path of a link, but not its anchor. This finds the item by the path's last name. For a link within
/// a page, it accepts any comment in the same file.
fn check_doc_link(all: &[Comment], file: &Path, link: &str) -> Checked {
    let (path, anchor) = split_anchor(link);
    if path.contains('/') {
        return check_address(path, anchor);
    }
    // An anchor such as `method.new` names no heading.
    let Some(anchor) = anchor.filter(|it| !it.contains('.')) else { return Ok(()) };
    let name = path.rsplit([':', '@']).next().unwrap_or(path);
    let is_same_page = matches!(name, "" | "Self" | "self");
    if !is_same_page && (path.contains("guide::") || file == guide().with_extension("rs")) {
        return check_file(&guide().join(format!("{name}.md")), Some(anchor));
    }
    if name == "crate" {
        let source = file.ancestors().find(|it| it.ends_with("src")).ok_or("no such file")?;
        return check_file(&source.with_file_name("README.md"), Some(anchor));
    }
    let is_target = |it: &&Comment| if is_same_page { it.file == file } else { it.item == name };
    let text: String = all.iter().filter(is_target).map(|it| it.text.as_str()).collect();
    check_anchor(&text, anchor)
}

/// Compares a page's definition of a label with the one in `guide.rs`, which wins in rustdoc.
fn check_label(rustdoc: &str, page: &Path, label: &str, link: &str) -> Checked {
    let (path, anchor) = split_anchor(link);
    let file = if path.is_empty() { page.to_owned() } else { page.with_file_name(path) };
    let winner = definitions(rustdoc).find(|(other, _)| other.eq_ignore_ascii_case(label));
    match winner.map(|(_, target)| split_anchor(target)) {
        Some((module, it)) if it == anchor && file == guide().join(format!("{module}.md")) => {
            Ok(())
        }
        Some(_) => Err("guide.rs has another target"),
        None if path.ends_with(".md") && !path.contains("://") => Err("guide.rs lacks this label"),
        None => Ok(()),
    }
}

/// The doc comments between two declarations, and the name that the second one declares.
struct Comment {
    file: PathBuf,
    item: String,
    text: String,
}

fn comments(file: &Path, source: &str) -> Vec<Comment> {
    let mut found = Vec::new();
    let mut text = String::new();
    for line in source.lines().map(str::trim_start) {
        if let Some(line) = line.strip_prefix("///").or(line.strip_prefix("//!")) {
            text.extend([line.strip_prefix(' ').unwrap_or(line), "\n"]);
        } else if let Some(item) = declared_name(line) {
            let text = std::mem::take(&mut text);
            found.push(Comment { file: file.into(), item: item.into(), text });
        }
    }
    found.push(Comment { file: file.into(), item: String::new(), text });
    found
}

fn declared_name(line: &str) -> Option<&str> {
    let is_keyword =
        |word| matches!(word, "enum" | "fn" | "mod" | "struct" | "trait" | "type" | "use");
    line.split([' ', '(', '<', ':', ';']).skip_while(|word| !is_keyword(*word)).nth(1)
}

#[test]
fn wrong_links_in_pages_are_found() {
    let text = "[a](#limit-concurrent-requests) [b](#gone) [c](owners.md#owners \"title\") [d](gone.md)\n\
        ```\n[code](ignored.md)\n```\n[e]: owners.md#gone\n[f]: https://example.com/#any\n\
        [g]: https://example.com/leasehold/guide/owners/index.html#owners\n\
        [h]: https://example.com/leasehold/guide/owners/index.html#gone\n\
        [i]: <https://example.com/leasehold/src/guide/gone.md>";
    assert_eq!(targets(text).count(), 9);
    for link in targets(text) {
        let result = check_page_link(&guide().join("limits.md"), link);
        assert_eq!(result.is_err(), link.contains("gone"), "{link}");
    }
}

#[test]
fn wrong_links_in_doc_comments_are_found() {
    let file = Path::new("lock.rs");
    let source = "/// # Order\n/// ```\n/// # hidden\n/// ```\n#[derive(Debug)]\npub struct Lock;\n\
        /// # Bursts\npub async fn push() {}";
    let all = comments(file, source);
    for link in ["#order", "crate::Lock#order", "Self::push#bursts", "guide::owners#owners"] {
        assert_eq!(check_doc_link(&all, file, link), Ok(()), "{link}");
    }
    for link in ["#hidden", "Self#gone", "Self::push#order", "guide::owners#order"] {
        assert_eq!(check_doc_link(&all, file, link), Err("no such heading"), "{link}");
    }
    assert!(check_doc_link(&all, Path::new("other.rs"), "#order").is_err());
}

#[test]
fn differing_definitions_are_found() {
    let page = guide().join("owners.md");
    let check = |label, link| check_label("[a]: limits#one\n[a]: limits#two", &page, label, link);
    assert_eq!(check("A", "limits.md#one"), Ok(()));
    for link in ["limits.md", "limits.md#two", "leases.md#one", "#one", "https://example.com"] {
        assert_eq!(check("a", link), Err("guide.rs has another target"), "{link}");
    }
    assert_eq!(check("b", "limits.md#one"), Err("guide.rs lacks this label"));
}
