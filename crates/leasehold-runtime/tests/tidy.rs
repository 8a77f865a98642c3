//! The layers of the crate: each module imports only from those below its own, and no files import each other.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The layers, from the top. A module that is not named here is a value, which every layer may use.
const LAYERS: [&str; 11] = [
    "exports",
    "engine",
    "session",
    "worker",
    "guard",
    "ops",
    "handle",
    "state",
    "telemetry",
    "plan",
    "backend",
];

/// The imports that run upwards. A session owns its queued acquires and its pools, and these refer to the session.
const EXCEPTIONS: [(&str, &str); 2] =
    [("handle::core", "ops::Admission"), ("handle::core", "ops::PermitPools")];

type Module = Vec<String>;
type Imports = BTreeMap<Module, BTreeSet<Module>>;

#[test]
fn imports_run_downwards_and_never_in_a_circle() {
    let imports = imports_in("src");
    assert!(imports.values().flatten().count() > 100, "the imports are found");

    for (module, imported) in &imports {
        for other in imported {
            let [from, to] = [module, other].map(layer);
            let is_sibling = module.first() == other.first();
            assert!(is_sibling || from < to || to == LAYERS.len(), "{module:?} imports {other:?}");
        }
    }
    assert_no_cycle(imports);
}

#[test]
fn job_queue_has_no_import_cycle() {
    let imports = imports_in("../leasehold-queue/src");
    assert!(imports.values().flatten().count() > 30, "the imports are found");
    assert_no_cycle(imports);
}

fn imports_in(folder: &str) -> Imports {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder);
    let mut files = BTreeMap::new();
    read(&root, &root, &mut files);
    files.retain(|module, _| !matches!(module.join("::").as_str(), "" | "simulation"));
    files
        .iter()
        .map(|(module, (is_folder, text))| {
            let mut paths = imported(module, *is_folder, text);
            paths.retain(|path| !EXCEPTIONS.contains(&(&*module.join("::"), &*path.join("::"))));
            // A path such as `crate::Session` would hide the layer of its item.
            let is_item =
                |path: &&Module| path.first().is_some_and(|it| it.starts_with(char::is_uppercase));
            let hidden = paths
                .iter()
                .find(is_item)
                .filter(|_| folder == "src" && layer(module) < LAYERS.len());
            assert_eq!(hidden, None, "{module:?} uses a re-export of the crate's root");
            let found = paths.iter().map(|path| owner(path, &files));
            (module.clone(), found.filter(|found| found != module).collect())
        })
        .collect()
}

fn assert_no_cycle(mut left: Imports) {
    while !left.is_empty() {
        let free = left.iter().find(|(_, uses)| uses.iter().all(|it| !left.contains_key(it)));
        let free = free.map(|(module, _)| module.clone());
        let free = free.unwrap_or_else(|| panic!("these import each other: {left:#?}"));
        left.remove(&free);
    }
}

fn layer(module: &Module) -> usize {
    LAYERS
        .iter()
        .position(|name| module.first().is_some_and(|it| it == name))
        .unwrap_or(LAYERS.len())
}

/// All files by their module: whether it is a folder's, and its code without comments and tests.
fn read(root: &Path, folder: &Path, files: &mut BTreeMap<Module, (bool, String)>) {
    for entry in folder.read_dir().expect("a folder") {
        let path: PathBuf = entry.expect("a file").path();
        if path.is_dir() {
            read(root, &path, files);
            continue;
        }
        let inside = path.strip_prefix(root).expect("below the root").with_extension("");
        let mut module: Module =
            inside.iter().map(|part| part.to_string_lossy().into_owned()).collect();
        let is_folder = module.last().is_some_and(|last| last == "mod" || last == "lib");
        if is_folder {
            module.pop();
        }
        let text = std::fs::read_to_string(&path).expect("UTF-8");
        let code = text.split("#[cfg(test)]").next().unwrap_or_default();
        let code = code.lines().filter(|line| !line.trim_start().starts_with("//"));
        files.insert(module, (is_folder, code.collect::<Vec<_>>().join(" ")));
    }
}

/// The paths that begin with `crate` or `super`, from the root of the crate.
fn imported(module: &Module, is_folder: bool, text: &str) -> Vec<Module> {
    let above = module[..module.len() - usize::from(!is_folder)].to_vec();
    let mut paths = Vec::new();
    for (word, base) in [("crate::", vec![]), ("super::", above)] {
        let base =
            if word == "super::" && is_folder { base[..base.len() - 1].to_vec() } else { base };
        for rest in text.split(word).skip(1) {
            expand(&base, rest, &mut paths);
        }
    }
    paths
}

/// Reads `a::b`, or each path in `a::{b, c::d}`. Returns what follows.
fn expand<'a>(base: &Module, text: &'a str, paths: &mut Vec<Module>) -> &'a str {
    let text = text.trim_start();
    if let Some(mut rest) = text.strip_prefix('{') {
        while !rest.trim_start().starts_with('}') {
            rest = expand(base, rest, paths).trim_start();
            rest = rest.strip_prefix(',').unwrap_or(rest);
        }
        return &rest.trim_start()[1..];
    }
    let end = text.find(|it: char| !it.is_alphanumeric() && it != '_').unwrap_or(text.len());
    let (name, rest) = text.split_at(end);
    let path = [base.as_slice(), &[name.to_owned()]].concat();
    match rest.strip_prefix("::") {
        Some(rest) if !rest.starts_with('<') => expand(&path, rest, paths),
        _ => {
            paths.push(path);
            let rest = rest.trim_start();
            let renamed = rest
                .strip_prefix("as ")
                .map(|it| it.trim_start_matches(|it: char| it != ',' && it != '}' && it != ';'));
            renamed.unwrap_or(rest)
        }
    }
}

/// The file that a path leads to.
fn owner(path: &Module, files: &BTreeMap<Module, (bool, String)>) -> Module {
    let mut module = path.clone();
    while !module.is_empty() && !files.contains_key(&module) {
        module.pop();
    }
    module
}
