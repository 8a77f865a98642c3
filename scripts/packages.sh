# Unpacks servers and toolchains into a private cache, without root and without changes to the system. Source this file, do not run it.
# shellcheck shell=bash

# is_server FILE [VERSION]: whether FILE is a server whose version begins with VERSION.
is_server() {
  [[ $("$1" --version 2>/dev/null) =~ (" server v="|"(PostgreSQL) "|" version ")"${2:-}" ]]
}

# Prints the folder of the cache. Some users, such as nobody, have no home folder that they can write to.
cache_folder() {
  local folder
  for folder in "${XDG_CACHE_HOME:-${HOME:-/nonexistent}/.cache}/leasehold" "${TMPDIR:-/tmp}/leasehold-cache-$EUID"; do
    if mkdir -p "$folder" 2>/dev/null && [[ -O $folder && -w $folder ]]; then
      echo "$folder"
      return
    fi
  done
  fail 73 "cannot write to ~/.cache or ${TMPDIR:-/tmp}; set XDG_CACHE_HOME"
}

# into_cache NAME VERSION CMD…: runs CMD, which unpacks a server into the current folder and writes a script "start"
# that starts it. If is_server accepts the script, it becomes NAME in the cache. Moving it is the last step, so neither
# an interrupted run nor two runs at the same time leave an incomplete server.
into_cache() {
  local name=$1 version=$2 cache folder
  shift 2
  cache=$(cache_folder) || return
  folder=$(mktemp -d "$cache/unpacked.XXXXXX") || return
  print_message "downloading $name into $cache (only the first time)"
  if (cd "$folder" && "$@" && chmod +x start) >&2 && is_server "$folder/start" "$version"; then
    mv "$folder/start" "$cache/$name"
  else
    rm -rf "$folder"
    return 1
  fi
}

# unpack_packages LIST APT_OPTION…: unpacks the packages that the command LIST prints into the current folder.
unpack_packages() {
  local packages deb
  packages=$("$@") || return
  # shellcheck disable=SC2086 # a list of words
  apt-get "${@:2}" download -qq $packages || return
  for deb in ./*.deb; do
    dpkg-deb -x "$deb" . && rm "$deb" || return
  done
}

# Like unpack_packages, but downloads new package lists first. Those of the system may be missing, old, or for another
# release.
unpack_with_new_lists() {
  local options=(-o "Dir::State::Lists=$PWD/lists" -o "Dir::Cache=$PWD/archives"
    -o APT::Sandbox::User=root "${@:2}")
  mkdir -p lists/partial archives/partial &&
    apt-get "${options[@]}" update -qq && unpack_packages "$1" "${options[@]}" && rm -rf lists archives
}

# package_and_libraries PACKAGE APT_OPTION…: prints PACKAGE and all libraries that it needs, directly or indirectly.
# LLVM is missing, because it is large and PostgreSQL also runs without it.
package_and_libraries() {
  local libraries
  echo "$1"
  libraries=$(apt-cache "${@:2}" depends --important "$1" | sed -n 's/^ *Depends: \(lib[^ ]*\)$/\1/p' | grep -v llvm)
  # shellcheck disable=SC2086 # a list of words
  apt-cache "${@:2}" depends --recurse --important $libraries | grep '^lib' | sort -u
}

# Prints the folders of the unpacked libraries, for LD_LIBRARY_PATH.
library_folders() {
  local folders
  folders=$(
    shopt -s nullglob
    printf '%s:' "$PWD"/usr/lib/*/ "$PWD"/lib/*/
  )
  echo "${folders%:}"
}

# use_rust PACKAGE…: puts conda-forge's toolchain first on PATH, with these parts for other systems. It is older than
# our `rust-version`, so cargo needs --ignore-rust-version, and a wrapper turns on the `features` that became stable since.
use_rust() {
  local version=1.96 features=int_format_into folder said
  folder=$(cache_folder)/rust-$version-$1
  if [[ ! -e $folder/complete ]]; then
    have micromamba || fail 69 "skipped: micromamba is missing"
    print_message "downloading Rust $version into $folder (only the first time)"
    rm -rf "$folder"
    said=$(micromamba create --yes --prefix "$folder" --override-channels --channel conda-forge "rust=$version" "$@" 2>&1) ||
      fail 69 "skipped: cannot get Rust $version from conda-forge: $(tail -n 4 <<<"$said")"
    touch "$folder/complete"
  fi
  PATH=$folder/bin:$PATH
  export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-target}/${folder##*/} CARGO_INCREMENTAL=0 RUSTC_WRAPPER=$folder/with-features
  cat >"$RUSTC_WRAPPER" <<END
#!/bin/sh
case \${CARGO_PKG_NAME:-} in leasehold*) RUSTC_BOOTSTRAP=1 exec "\$@" '-Zcrate-attr=feature($features)' -Aunused-features ;; esac
exec "\$@"
END
  chmod +x "$RUSTC_WRAPPER"
  rustc --version
}
