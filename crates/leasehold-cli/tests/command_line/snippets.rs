//! Runs the shell snippets of the guide as they stand there.

use std::path::Path;

use leasehold_tests::markdown::code_blocks;
use tokio::process::Command;

use crate::{PROGRAM, read};

pub(crate) fn page(name: &str) -> String {
    let path = format!("{}/../leasehold/src/guide/{name}.md", env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(path).expect("a page")
}

/// All shell snippets of a page.
pub(crate) fn snippets(name: &str) -> Vec<String> {
    code_blocks(&page(name), "sh").into_iter().map(str::to_owned).collect()
}

/// The only snippet of a page that contains this text.
pub(crate) fn snippet(page: &str, text: &str) -> String {
    let mut found = snippets(page);
    found.retain(|it| it.contains(text));
    assert_eq!(found.len(), 1, "{text} in {page}");
    found.remove(0)
}

/// The exit code, standard output and standard error of a script. Other tasks go on meanwhile.
pub(crate) async fn sh(url: &str, script: &str) -> (i32, String, String) {
    let folder = tempfile::tempdir().expect("a folder");
    let programs = Path::new(PROGRAM).parent().expect("a folder").display();
    let path = format!("{programs}:{}", std::env::var("PATH").expect("a path"));
    let mut shell = Command::new("sh");
    shell.args(["-c", script]).current_dir(&folder).kill_on_drop(true);
    shell.env_clear().env("PATH", path).env("REDIS_URL", url);
    read(&shell.output().await.expect("a shell"))
}

/// The standard output of a script that has to succeed.
pub(crate) async fn succeeds(url: &str, script: &str) -> String {
    let (code, out, said) = sh(url, script).await;
    assert_eq!(code, 0, "{script}\n{out}{said}");
    out
}
