# Builds programs against the last release or another commit, which it takes from git.
# Source this file in the root of the repository, do not run it.
# shellcheck shell=bash

# shellcheck disable=SC2034 # for the scripts that source this file
last_release=$(<tests/upgrade/last_release)
releases=${CARGO_TARGET_DIR:-target}/releases
[[ $releases == /* ]] || releases=$PWD/$releases

# sources_of COMMIT: prints a folder with the sources of this commit. Exits with status 69 if git does not have it.
sources_of() {
  local folder=$releases/$1 unpacked
  if [[ ! -d $folder ]]; then
    git cat-file -e "$1^{commit}" ||
      fail 69 "the git history with the release ${1:0:7} is missing (in a shallow clone: git fetch --unshallow)"
    mkdir -p "$releases"
    unpacked=$(mktemp -d "$folder.XXXXXX")
    git archive "$1" | tar -x -C "$unpacked" || exit
    mv "$unpacked" "$folder"
  fi
  echo "$folder"
}

# build_against COMMIT NAME SOURCE FEATURES [LINE…]: builds the program $releases/debug/NAME from the file SOURCE, with
# these features of that commit's crate `leasehold`. The lines follow the dependencies in its manifest. All programs start
# from our lock file, so that they share the build of their dependencies.
build_against() {
  local sources project=$releases/$2
  sources=$(sources_of "$1") || exit
  mkdir -p "$project"
  cp Cargo.lock "$project"
  cat >"$project/Cargo.toml" <<END
[package]
name = "$2"
edition = "2024"

[[bin]]
name = "$2"
path = '$PWD/$3'

[dependencies]
leasehold = { path = '$sources/crates/leasehold', features = ["${4// /\", \"}"] }
tokio = { version = "1", features = ["full"] }
$(printf '%s\n' "${@:5}")

[lints.cargo]
unused_dependencies = "allow" # Programs share a build only if they have the same dependencies.

[profile.dev]
debug = false

[workspace]
END
  cargo_with_progress build --manifest-path "$project/Cargo.toml" --target-dir "$releases"
}

# build_against_last_release NAME SOURCE: the same for a program of the tests. All of them get the same features and
# dependencies, so that they share one build of the release.
build_against_last_release() {
  build_against "$last_release" "$1" "$2" "fair-lock latch leader metrics multi-lock mutex queue rwlock semaphore" \
    "$(grep -E '^(bstr|metrics-exporter-prometheus|serde_json) ' Cargo.toml)"
}

# build_peers_against COMMIT NAME OPTIONS…: builds the benchmark with that commit's crates, as the program NAME. The
# options are for `cargo build`. It starts from the benchmark's lock file, so the two programs differ only in leasehold.
build_peers_against() {
  local sources project=$releases/$2-$1
  sources=$(sources_of "$1") || exit
  mkdir -p "$project"
  cp tests/bench/Cargo.lock "$project"
  ln -sfn "$PWD/tests/bench/src" "$project/src"
  local -a edits=(-e "s/^name = \"leasehold-peers\"/name = \"$2\"/" -e "s/\"queue-load\"/\"${2%-peers}-queue-load\"/")
  sed "${edits[@]}" -e "s|\"\.\./\.\./crates/|\"$sources/crates/|" tests/bench/Cargo.toml >"$project/Cargo.toml"
  cargo build --manifest-path "$project/Cargo.toml" "${@:3}"
}

# build_command WORKSPACE TARGET FILE: builds the command of a workspace with optimisations, and copies it to FILE. Each
# workspace needs a TARGET of its own, or cargo would take the crates of one for those of the other.
build_command() {
  CARGO_PROFILE_RELEASE_DEBUG=false cargo build --manifest-path "$1/Cargo.toml" --target-dir "$2" --release -p leasehold-cli
  cp "$2/release/leasehold" "$3"
}
