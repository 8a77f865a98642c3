# Functions for all scripts of this repository. Source this file, do not run it.
# The scripts that the README names also run on macOS, so they and this file keep to bash 3.2 and to BSD tools.
# shellcheck shell=bash

# Prints a message to stderr, after the name of the script.
print_message() { printf '%s: %s\n' "${0##*/}" "$*" >&2; }

# fail STATUS MESSAGE…: prints the message and exits.
fail() {
  local status=$1
  shift
  print_message "$@"
  exit "$status"
}

have() { command -v "$1" >/dev/null 2>&1; }

need_cargo() {
  have cargo || fail 69 "cargo is missing: install Rust with rustup (https://rustup.rs)"
}

may_install() { ((EUID == 0)) && have apt-get; }

# Installs packages of the system. All output goes to stderr, because callers use stdout for their result.
apt_install() {
  print_message "installing $*"
  {
    apt-get update -qq
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "$@" </dev/null
  } >&2
}

# timed TITLE CMD…: runs CMD, prints the time that it took, and returns its status.
timed() {
  local title=$1 begin=$SECONDS status=0
  shift
  printf '\n== %s\n' "$title"
  "$@" || status=$?
  printf '== %s: %d s%s\n' "$title" $((SECONDS - begin)) "$( ((status == 0)) || echo " (FAILED, status $status)")"
  return "$status"
}

# Prints the comment at the top of a script.
print_header() { sed -n '2,/^[^#]/{ s/^# \{0,1\}//p; }' "$1"; }

# cargo_with_progress ARGS…: runs `cargo ARGS…`. Shows how far it is, and its errors and warnings.
cargo_with_progress() {
  CARGO_TERM_PROGRESS_WHEN=always CARGO_TERM_PROGRESS_WIDTH=120 cargo --color=never "$@" 2>&1 |
    follow read_build $'\r' >&2
}

# Cargo ends each version of its progress bar with a carriage return. Its messages are between them.
read_build() {
  local line bar='^ *(Building|Downloading|Fetch) (\[[=> ]*\] +)?(.*[^ ]) *$'
  while IFS= read -r line; do
    if [[ $line =~ $bar ]]; then
      activity="${BASH_REMATCH[1]} ${BASH_REMATCH[3]}"
    elif [[ ! $line =~ ^\ *((Compiling|Downloaded|Executable|Finished)\ |$) ]]; then
      print_line "$line"
    fi
  done <<<"$1"
}

# follow READER [END]: calls the function READER with each line of the input, or with each part up to the character END.
# READER prints with print_line, and sets `activity` to what is going on. A terminal shows that in its last line. A pipe
# or a file gets it every ten seconds, even if the input is silent.
follow() {
  local activity=starting begin=$SECONDS shown=$SECONDS text='' part status=0
  local -a options=(-d "${2:-$'\n'}")
  # In the bash of macOS, `read` does not distinguish a timeout from the end of its input, so it has to wait.
  if ((BASH_VERSINFO[0] >= 4)); then options+=(-t 1); fi
  while ((status != 1)); do
    status=0
    IFS= read -r "${options[@]}" part || status=$?
    text+=$part
    # A larger status means that the time is over. The rest of the line comes later.
    if ((status <= 1)); then
      "$1" "$text"
      text=''
    fi
    if [[ -t 1 ]]; then
      printf '\r\e[K%4d s  %.70s' $((SECONDS - begin)) "$activity"
    elif ((SECONDS - shown >= 10)); then
      printf '%4d s  %s\n' $((SECONDS - begin)) "$activity"
      shown=$SECONDS
    fi
  done
  erase_activity
}

print_line() {
  erase_activity
  printf '%s\n' "$1"
}

erase_activity() { if [[ -t 1 ]]; then printf '\r\e[K'; fi; }
