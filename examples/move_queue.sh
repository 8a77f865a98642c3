#!/bin/sh
# Rescues a job queue after an interrupted resharding. "Moving a job queue" in the guide says when to run which step.
#
# A node deletes the keys of a hash slot when it hears that another node owns that hash slot. That is how
# `redis-cli --cluster fix` can lose jobs: it gives the hash slot to the node with the most keys before it moves the rest.
# So each step checks the state of its nodes first, and a wrong or swapped node deletes no key.
#
# There is no `set -e`: every check ends its step with `&&` or `|| return`.
set -fu

usage() {
  cat <<'END'
usage: move_queue.sh STEP ARGUMENTS

  finish HASH_SLOT SOURCE TARGET    move the remaining keys of every database, and hand the hash slot over
  reopen HASH_SLOT SOURCE TARGET    after a failover of the target, announce the move to the new TARGET
  abandon HASH_SLOT SOURCE          end the move at SOURCE. This frees the locks that have moved, and hides all other
                                    moved keys, so first stop the programs that use them, including the queue's workers
  fetch QUEUE NODE                  pause the queue, bring its jobs back from NODE, and resume it
  set-owner HASH_SLOT NODE OWNER    name the hash slot's new OWNER to a NODE that has missed a failover
  close HASH_SLOT NODE              end the import at NODE if none of its databases has keys in the hash slot, and
                                    check the whole cluster

Each node must be a master, given as host:port. Give QUEUE without the escapes of leasehold's tables.
"Moving a job queue" in the guide says when to run which step. If a step fails, remove the cause and run it again.

fetch runs leasehold. It removes the keys of the queue and of its locks from NODE only after all jobs have reached the owner
and its connected replicas. It takes 200 MB for a million jobs in different keys, and sees only the database in its address:
  REDIS_URL          the address of a node, with its login and database. `leasehold --help` lists the variables for a
                     prefix and for certificates

The other steps run redis-cli:
  REDISCLI_AUTH      the password, if the nodes need one
  REDISCLI_USER      the user of that password, unless it is the default user
  REDISCLI_OPTIONS   further options, such as "--tls --cacert ca.pem". They are split at spaces
  MIGRATE_TO         for finish: the host:port at which SOURCE reaches TARGET, if that is not the one in its CLUSTER NODES

The exit code is 0 after a success, and 64 for wrong arguments.
END
}

main() {
  [ $# -gt 0 ] || refuse "a step is missing"
  step=$1
  shift
  case $step in
    finish) read_arguments "HASH_SLOT SOURCE TARGET" "$@" && finish ;;
    reopen) read_arguments "HASH_SLOT SOURCE TARGET" "$@" && reopen ;;
    abandon) read_arguments "HASH_SLOT SOURCE" "$@" && abandon ;;
    fetch) read_arguments "QUEUE NODE" "$@" && fetch ;;
    set-owner) read_arguments "HASH_SLOT NODE OWNER" "$@" && set_owner ;;
    close) read_arguments "HASH_SLOT NODE" "$@" && close ;;
    -h | --help) usage ;;
    *) refuse "there is no such step" ;;
  esac
}

# The hash slot changes its owner only when all databases of the source are empty, and the target is the first to hear of it.
finish() {
  is_moving && prepare_login || return
  move_keys
  moved=$?
  is_empty "$source" && [ "$moved" = 0 ] && is_moving &&
    at "$target" CLUSTER SETSLOT "$slot" NODE "$target_id" &&
    { at "$source" CLUSTER SETSLOT "$slot" NODE "$target_id" || follows_target; }
}

# A source that has lost its last hash slot becomes a replica of the target, and then refuses SETSLOT.
follows_target() {
  at "$source" CLUSTER NODES | grep -q "myself,slave[^ ]* $target_id " &&
    echo "the move is complete despite that error: $source had no other hash slot, and is now a replica of $target"
}

# Only the right node has keys of the hash slot, but Redis may hide them until that node imports it. So a wrong node is
# left importing, and can miss failovers of the hash slot's owner until it is closed.
reopen() {
  is_leaving && databases "$target" >/dev/null || return
  at "$target" CLUSTER SETSLOT "$slot" IMPORTING "$(at "$source" CLUSTER MYID)" || return
  key_counts "$target" | grep -q '^[1-9]' ||
    fail "$target has no keys of the hash slot $slot, and is left importing it; if it is the wrong node, run close there" ||
    return
  at "$source" CLUSTER SETSLOT "$slot" MIGRATING "$(at "$target" CLUSTER MYID)"
}

abandon() {
  is_leaving && at "$source" CLUSTER SETSLOT "$slot" STABLE
}

# After a failure the queue stays paused, because half a repair would run jobs out of order.
fetch() {
  [ -n "${REDIS_URL:-}" ] || refuse "fetch needs the address of a node in REDIS_URL"
  leasehold --cluster job-queue pause -- "$queue" 7d || return
  leasehold --cluster job-queue repair --from "$node" -- "$queue" &&
    leasehold --cluster job-queue resume -- "$queue" && return
  code=$?
  fail "the queue is still paused, for seven days. Remove the cause or correct NODE, and run fetch again. If no node has \
stray jobs, run 'leasehold --cluster job-queue resume QUEUE' instead"
  return "$code"
}

set_owner() {
  owns_slot "$owner" || fail "$owner does not own the hash slot $slot" || return
  ! owns_slot "$node" || fail "$node owns the hash slot $slot itself" || return
  at "$node" CLUSTER SETSLOT "$slot" NODE "$(at "$owner" CLUSTER MYID)"
}

# After STABLE, Redis can hide the keys that are left, and delete them at its next restart.
close() {
  is_empty "$node" &&
    at "$node" CLUSTER SETSLOT "$slot" STABLE &&
    cli --cluster check "$node"
}

# Stops at the first error. Never add REPLACE: if both nodes have a key, that can delete the backlog.
move_keys() {
  # At the source, the address in TARGET may lead elsewhere, as `localhost` does.
  to=${MIGRATE_TO:-$(at "$source" CLUSTER NODES | sed -n "s/^$target_id \([^@]*\)@.*/\1/p")}
  is_address "$to" || fail "set MIGRATE_TO to the host:port at which $source reaches $target" || return
  for db in $(databases "$source"); do
    while keys=$(next_keys "$db") && [ -n "$keys" ]; do
      before=$(restores) || fail "with MIGRATE_TO, $target has to answer INFO" || return
      reply=$(printf 'MIGRATE %s %s "" %s %s %s KEYS %s\n' "${to%:*}" "${to##*:}" "$db" "$(timeout_ms)" "$login" \
        "$(printf '%s' "$keys" | tr '\n' ' ')" | at "$source" -n "$db")
      case $reply in
        NOKEY) ;;
        OK) has_arrived || fail "$target has not confirmed the keys that were sent to $to" || warn_of_strays || return ;;
        *) fail "$source could not send its keys to $to (see MIGRATE_TO in --help): $reply" || warn_of_strays || return ;;
      esac
    done
  done
}

# A silent target blocks the source, so give up well before the cluster would fail over. But a target is also silent while it
# restores a key, so add a second for each 10 MB. A key that has expired meanwhile causes an error, which counts as 0.
timeout_ms() {
  printf '%s\n' "$keys" | sed 's/^/MEMORY USAGE /' | cli -h "${source%:*}" -p "${source##*:}" -n "$db" |
    awk '{ bytes += $1 } END { printf "%d", 5000 + bytes / 10000 }'
}

has_arrived() {
  [ -z "${MIGRATE_TO:-}" ] || { after=$(restores) && [ "$after" != "$before" ]; }
}

# Always fails. Even a MIGRATE that fails can have moved some keys.
warn_of_strays() {
  [ -n "${MIGRATE_TO:-}" ] && fail "if $to is not $target, its database $db may have some of these keys: $keys
Bring back those that have left $source, or finish leaves them behind. Stop their writers first.
Read each with DUMP and PTTL, and skip it if that time is 0 or -2.
In database $db of $target, RESTORE it with that time (0 for -1), never with REPLACE. Send ASKING before each RESTORE, on the same connection"
}

# Changes whenever the target has received a key. A server outside the cluster would accept the keys too.
restores() {
  [ -n "${MIGRATE_TO:-}" ] || return 0
  stats=$(at "$target" INFO commandstats) && printf '%s\n' "$stats" | sed -n '/^cmdstat_restore/p'
}

# next_keys DB: up to 100 keys, one on each line, quoted as redis-cli reads them back.
next_keys() {
  at "$source" -n "$1" --no-raw CLUSTER GETKEYSINSLOT "$slot" 100 | sed -n 's/^ *[0-9]*) //p'
}

# Sets `login` to the words with which MIGRATE logs in at the target. They go through a pipe, so no process list shows them.
prepare_login() {
  login=
  [ -n "${REDISCLI_AUTH:-}" ] || return 0
  credentials=$(quote "$REDISCLI_AUTH")
  login="AUTH $credentials"
  if [ -n "${REDISCLI_USER:-}" ]; then
    credentials="$(quote "$REDISCLI_USER") $credentials"
    login="AUTH2 $credentials"
  fi
  # If the target refused the login but needed none, MIGRATE would leave the keys on both nodes.
  [ "$(printf 'AUTH %s\n' "$credentials" | at "$target")" = OK ] || fail "$target refuses the login in REDISCLI_AUTH"
}

# quote TEXT: one word for the input of redis-cli, with each byte as \xNN.
quote() {
  printf '"%s"' "$(printf '%s' "$1" | od -An -v -tx1 | tr -d ' \n' | sed 's/../\\x&/g')"
}

# Also sets `target_id`. A restarted source can be empty, and may not have heard of its failover yet. Until it has met the
# other nodes, it reports the cluster as down.
is_moving() {
  at "$source" CLUSTER INFO | grep -q cluster_state:ok || fail "$source is unreachable, or says that the cluster is down" || return
  is_leaving || return
  target_id=$(at "$target" CLUSTER MYID) &&
    at "$source" CLUSTER NODES | grep -qF "[$slot->-$target_id]" &&
    at "$target" CLUSTER NODES | grep -qF "[$slot-<-" && return
  fail "the hash slot $slot is not moving from $source to $target"
}

# A former owner can still list the move, and so do the replicas of the source on Valkey, even while they are empty.
is_leaving() {
  owns_slot "$source" || fail "$source does not own the hash slot $slot; after a failover, name the new master" || return
  at "$source" CLUSTER NODES | grep -qF "[$slot->-" || fail "the hash slot $slot is not leaving $source"
}

# owns_slot NODE: whether the node takes itself for the owner.
owns_slot() {
  at "$1" CLUSTER NODES | grep myself | cut -d' ' -f9- | tr ' ' '\n' |
    awk -F- -v slot="$slot" '/^[0-9]/ && $1 <= slot && slot <= $NF { found = 1 } END { exit !found }'
}

# is_empty NODE: any error counts as "not empty".
is_empty() {
  [ "$(key_counts "$1" | sort -u)" = 0 ] || fail "$1 may still have keys of the hash slot $slot"
}

# key_counts NODE: the number of the hash slot's keys in each database, or an error.
key_counts() {
  all=$(databases "$1") && for db in $all; do
    at "$1" -n "$db" CLUSTER COUNTKEYSINSLOT "$slot" 2>&1 || echo unknown
  done
}

# databases NODE: 0, and every other database that has keys. A cluster of Valkey 9 can have several.
databases() {
  info=$(at "$1" INFO keyspace) || fail "$1 has to answer INFO" || return
  echo 0 && printf '%s\n' "$info" | sed -n 's/^db\([1-9][0-9]*\):.*/\1/p'
}

# at NODE WORDS…: sends a command, and fails if the reply is an error.
at() {
  address=$1
  shift
  cli -e -h "${address%:*}" -p "${address##*:}" "$@"
}

cli() {
  [ -z "${REDISCLI_USER:-}" ] || set -- --user "$REDISCLI_USER" "$@"
  # shellcheck disable=SC2086 # a list of words
  redis-cli ${REDISCLI_OPTIONS:-} "$@"
}

# read_arguments NAMES VALUES…: checks each value, and sets its variable. No message repeats a wrong value, which may be a
# URL with a password.
read_arguments() {
  names=$1
  shift
  for name in $names; do
    [ -n "${1:-}" ] || refuse "$name is missing: $step needs $names"
    case $name in
      HASH_SLOT) is_number "$1" 16383 || refuse "HASH_SLOT must be a number from 0 to 16383" ;;
      QUEUE) ;;
      *) is_address "$1" || refuse "$name must be host:port" ;;
    esac
    case $name in
      HASH_SLOT) slot=$1 ;;
      QUEUE) queue=$1 ;;
      SOURCE) source=$1 ;;
      TARGET) target=$1 ;;
      NODE) node=$1 ;;
      OWNER) owner=$1 ;;
    esac
    shift
  done
  [ $# -eq 0 ] || refuse "too many arguments: $step needs $names"
}

# is_number TEXT MAX: without leading zeros, as CLUSTER NODES prints it.
is_number() {
  case $1 in '' | *[!0-9]* | 0?* | ??????*) false ;; *) [ "$1" -le "$2" ] ;; esac
}

is_address() {
  case $1 in *[!A-Za-z0-9._:%-]*) false ;; ?*:*) is_number "${1##*:}" 65535 ;; *) false ;; esac
}

fail() {
  printf 'move_queue.sh: %s\n' "$1" >&2
  return 1
}

refuse() {
  printf 'move_queue.sh: %s; see move_queue.sh --help\n' "$1" >&2
  exit 64
}

main "$@"
