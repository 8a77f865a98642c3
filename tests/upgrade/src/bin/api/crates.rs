//! Lists what the published crates of a workspace promise: their items, features and public dependencies.
//!
//! The items come from rustdoc's JSON. That changes between versions, so a new Rust may need a new `public-api`.
//!
//! # Limits
//!
//! - The listing ignores the modules in a type's path, so it would miss a change between two types of one crate that have
//!   the same name.
//! - It doesn't show the values of constants and defaults, nor which feature an item needs. Other tests use them.
//! - rustdoc doesn't show whether the future of an `async fn` is `Send`. Only the tests that spawn it notice a change.

use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::items::Crate;
use crate::scope::Scope;
use crate::support::{Listing, Result, each, output_of, text};

/// Programs have to use the same versions of these crates as we do, although no signature names them: we look for
/// their runtime, recorder, subscriber or crypto provider.
const SHARED: [&str; 4] = ["metrics", "rustls", "tokio", "tracing"];

/// Ends the line of an item that exists if all features are on. Items that need no feature have a second line without
/// it, so that they cannot move behind a feature.
pub(crate) const WITH_FEATURES: &str = " (all features)";

pub(crate) fn list(workspace: &Path, target: &Path, internal: &[&str]) -> Result<Listing> {
    let published = published(workspace)?;
    let is_library = |target: &Value| target["kind"][0] == "lib";
    let libraries = published.iter().filter(|package| each(&package["targets"]).any(is_library));
    let libraries: Vec<_> = libraries.map(|package| text(&package["name"])).collect();
    let list = |features: &[&str], flags: &str| -> Result<Listing> {
        let crates = documented(workspace, target, &libraries, features, flags)?;
        let scope = Scope::new(&crates, internal);
        Ok(crates.iter().flat_map(|it| it.lines(&scope.of(it))).collect())
    };
    let plain = list(&[], "")?;
    // This finds broken links at no extra cost, so the usual run of CI need not render each crate.
    let all = list(
        &["--all-features"],
        "-Drustdoc::broken_intra_doc_links -Drustdoc::private_intra_doc_links",
    )?;
    let mut listing = &plain & &all;
    listing.extend(all.iter().map(|line| format!("{line}{WITH_FEATURES}")));
    for package in &published {
        let name = text(&package["name"]);
        if internal.contains(&&*name.replace('-', "_")) {
            continue;
        }
        listing.insert(format!("crate {name}"));
        listing.extend(features(package, internal));
        if libraries.contains(&name) {
            listing.extend(public_dependencies(package, &all));
        }
    }
    Ok(listing)
}

/// Fails unless the published crates require each other's exact version.
pub(crate) fn check_versions(workspace: &Path) -> Result<()> {
    for package in published(workspace)? {
        let (name, exact) = (text(&package["name"]), format!("={}", text(&package["version"])));
        let is_loose =
            |it: &&Value| it["path"].is_string() && it["kind"] != "dev" && it["req"] != *exact;
        if let Some(loose) = each(&package["dependencies"]).find(is_loose) {
            return Err(format!("{name} has to require {exact} of {}", text(&loose["name"])).into());
        }
    }
    Ok(())
}

/// What `cargo metadata` says about each published package.
fn published(workspace: &Path) -> Result<Vec<Value>> {
    let json = output_of(cargo(workspace).args(["metadata", "--no-deps", "--format-version=1"]))?;
    let metadata: Value = serde_json::from_str(&json)?;
    Ok(each(&metadata["packages"]).filter(|it| it["publish"].is_null()).cloned().collect())
}

/// Reads these libraries from the JSON that rustdoc writes with these flags.
fn documented(
    workspace: &Path,
    target: &Path,
    libraries: &[&str],
    features: &[&str],
    flags: &str,
) -> Result<Vec<Crate>> {
    let target = std::path::absolute(target)?;
    let mut doc = cargo(workspace);
    doc.args(["doc", "--quiet", "--no-deps", "--lib"]).args(features);
    doc.args(libraries.iter().map(|name| format!("--package={name}")));
    // The JSON format is unstable. RUSTC_BOOTSTRAP lets a stable toolchain write it.
    doc.env("RUSTC_BOOTSTRAP", "1");
    doc.env("RUSTDOCFLAGS", format!("-Zunstable-options --output-format=json {flags}"));
    output_of(doc.env("CARGO_TARGET_DIR", &target))?;
    let mut crates = Vec::new();
    for name in libraries {
        let json = target.join(format!("doc/{}.json", name.replace('-', "_")));
        crates.push(Crate::read(&json)?);
        // The next run writes to the same place, and must not be mistaken for this one.
        std::fs::remove_file(json)?;
    }
    Ok(crates)
}

/// The features of a package, and which of them turn on others.
fn features(package: &Value, internal: &[&str]) -> Vec<String> {
    let (name, all) = (text(&package["name"]), &package["features"]);
    let mut lines = Vec::new();
    for (feature, enables) in all.as_object().into_iter().flatten() {
        if internal.contains(&&*format!("{name}/{feature}")) {
            continue;
        }
        lines.push(format!("feature {name}/{feature}"));
        let public = each(enables).map(text).filter(|other| !other.starts_with("dep:"));
        lines.extend(public.map(|other| format!("feature {name}/{feature} enables {other}")));
    }
    lines
}

/// A new major version of a crate changes all of its items that we re-export or name in a signature.
fn public_dependencies(package: &Value, items: &Listing) -> Vec<String> {
    let is_named = |name: &str| {
        let name = name.replace('-', "_");
        let (path, export) = (format!("{name}::"), format!(" is {name}"));
        let has_path =
            |line: &str| line.split(['<', '(', '&', ' ']).any(|it| it.starts_with(&path));
        items.iter().any(|line| has_path(line) || line.ends_with(&export))
    };
    let external =
        each(&package["dependencies"]).filter(|it| it["path"].is_null() && it["kind"].is_null());
    external
        .map(|it| (text(&it["name"]), major(text(&it["req"]))))
        .filter(|(name, _)| SHARED.contains(name) || is_named(name))
        .map(|(name, major)| format!("crate {} uses {name} {major}", text(&package["name"])))
        .collect()
}

/// The part of a requirement that all compatible versions share: `1` of `^1.8.1`, and `0.23` of `^0.23.1`.
fn major(requirement: &str) -> String {
    let parts: Vec<_> = requirement.trim_start_matches(['^', '~', '=']).split('.').collect();
    let zeros = parts.iter().take_while(|part| **part == "0").count();
    parts[..parts.len().min(zeros + 1)].join(".")
}

fn cargo(workspace: &Path) -> Command {
    let mut cargo = Command::new("cargo");
    cargo.current_dir(workspace);
    cargo
}
