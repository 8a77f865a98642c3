//! Finds the links and headings of a Markdown text.

/// Rustdoc's pages already use these ids, so a heading of that name gets a suffix. Unlikely ones are left out.
const RUSTDOC_IDS: [&str; 7] =
    ["fields", "help", "implementations", "layout", "search", "settings", "variants"];

/// The lines outside fenced code blocks.
fn prose(text: &str) -> Vec<&str> {
    let mut lines = Vec::new();
    let mut open_fence = None;
    for line in text.lines() {
        let start = line.trim_start();
        let fence = &start[..start.len() - start.trim_start_matches(['`', '~']).len()];
        match open_fence {
            Some(open) if fence.starts_with(open) => open_fence = None,
            Some(_) => {}
            None if fence.len() >= 3 => open_fence = Some(fence),
            None => lines.push(line),
        }
    }
    lines
}

/// The label and the target of each `[label]: target`.
pub(crate) fn definitions(text: &str) -> impl Iterator<Item = (&str, &str)> {
    prose(text).into_iter().filter_map(|line| {
        let (label, target) = line.trim().strip_prefix('[')?.split_once("]: ")?;
        let target = without_title(target);
        // Text with a space is a sentence that follows a colon.
        (!label.contains(']') && !target.contains(' ')).then_some((label, target))
    })
}

/// The targets of all inline links and definitions.
pub(crate) fn targets(text: &str) -> impl Iterator<Item = &str> {
    let starts = prose(text).into_iter().flat_map(|line| line.split("](").skip(1));
    let inline = starts.filter_map(|rest| rest.split(')').next()).map(without_title);
    inline.chain(definitions(text).map(|(_, target)| target))
}

fn without_title(target: &str) -> &str {
    target.split_once(" \"").map_or(target, |(target, _)| target).trim_matches(['<', '>'])
}

/// Checks that `anchor` leads to the same heading of `text` on GitHub and in rustdoc.
pub(crate) fn check_anchor(text: &str, anchor: &str) -> Result<(), &'static str> {
    let lines = prose(text).into_iter().filter(|line| line.starts_with('#'));
    let headings = lines.filter_map(|line| line.trim_start_matches('#').strip_prefix(' '));
    let matching: Vec<_> = headings.filter(|it| slug(&it.to_lowercase()) == anchor).collect();
    match matching[..] {
        [] => Err("no such heading"),
        [heading] if rustdoc_anchor(heading) == anchor => Ok(()),
        [_] => Err("rustdoc gives this heading another anchor"),
        _ => Err("several headings have this anchor"),
    }
}

/// Unlike GitHub, rustdoc lowercases only ASCII. Outside code, it also turns `--` into a dash, which anchors omit.
fn rustdoc_anchor(heading: &str) -> String {
    let mut parts: Vec<_> = heading.split('`').map(str::to_ascii_lowercase).collect();
    for outside_code in parts.iter_mut().step_by(2) {
        *outside_code = outside_code.replace("--", "–");
    }
    let anchor = slug(&parts.concat());
    if RUSTDOC_IDS.contains(&anchor.as_str()) { anchor + "-1" } else { anchor }
}

fn slug(heading: &str) -> String {
    let is_omitted = |it: char| !it.is_alphanumeric() && !"-_".contains(it);
    heading.trim().replace(' ', "-").replace(is_omitted, "")
}

#[test]
fn anchor_names_one_heading_on_both_sites() {
    let page = "# Can't `repair --from`?\n````sh\n```\n# comment\n````\n## `max_wait`, again\n\
        #[test]\n\n    # indented\n## Settings\n## Use --all\n## Über\n## Twice\n### Twice";
    for anchor in ["cant-repair---from", "max_wait-again"] {
        assert_eq!(check_anchor(page, anchor), Ok(()), "{anchor}");
    }
    for anchor in ["comment", "test", "indented", "Max_wait-again", "settings-1", ""] {
        assert_eq!(check_anchor(page, anchor), Err("no such heading"), "{anchor}");
    }
    for anchor in ["settings", "use---all", "über"] {
        assert_eq!(check_anchor(page, anchor), Err("rustdoc gives this heading another anchor"));
    }
    assert_eq!(check_anchor(page, "twice"), Err("several headings have this anchor"));
}
