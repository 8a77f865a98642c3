# Starts a server, runs a command, and stops the server. with-redis and with-postgres source this file. Do not run it.
# shellcheck shell=bash

server_pid=
scratch=
# KILL also ends a server that a test has stopped with SIGSTOP.
stop_signal=KILL

# run_with_server START CMD…: runs START, which starts the server with launch and exports its address, and then CMD.
# START may write to the folder $scratch. After CMD, the server is stopped and the folder is deleted, also after INT,
# TERM or HUP.
run_with_server() {
  trap stop_server EXIT
  scratch=$(mktemp -d)
  "$1"
  run_command "${@:2}"
}

# launch LINE CMD…: starts the server with CMD and waits until its log contains LINE. Returns 1 if the server ends
# before. Job control puts the server into a separate process group. So Ctrl-C in a terminal does not reach it, and the
# command can still use the server while it ends.
launch() {
  local _
  set -m
  "${@:2}" </dev/null >"$scratch/log" 2>&1 &
  server_pid=$!
  set +m
  for _ in {1..400}; do
    if grep -qs "$1" "$scratch/log"; then return; fi
    kill -0 "$server_pid" 2>/dev/null || return 1
    sleep 0.05
  done
  return 1
}

# shellcheck disable=SC2317,SC2329 # called by the trap
stop_server() {
  if [[ -n $server_pid ]]; then
    kill -"$stop_signal" "$server_pid" 2>/dev/null || true
    wait "$server_pid" 2>/dev/null || true
  fi
  [[ -z $scratch ]] || rm -rf "$scratch"
}

# Runs the command in the background, because bash handles signals only after a command in the foreground has ended.
# Background commands normally ignore INT and have no input, so the trap and the redirection below restore both.
run_command() {
  local status is_interrupted=''
  command_pid=''
  # These come first, because the command can run, and cause a signal, before this script continues.
  trap 'forward TERM' TERM HUP
  # A terminal already sends INT to the command.
  trap '[[ -t 0 && $command_pid ]] || forward INT' INT
  (
    trap - INT QUIT EXIT
    exec "$@"
  ) <&0 &
  command_pid=$!
  [[ -z $is_interrupted ]] || forward TERM
  # `wait` also returns when this script gets a signal, while the command may still run. But it must not be called after
  # the command has ended: if a signal arrived in the same moment, bash has missed the end, and would wait forever.
  while
    status=0
    wait "$command_pid" 2>/dev/null || status=$?
    kill -0 "$command_pid" 2>/dev/null
  do :; done
  exit "$status"
}

# forward SIGNAL: sends it to the command, or leaves a note if that has no process ID yet.
forward() {
  if [[ $command_pid ]]; then kill -"$1" "$command_pid" 2>/dev/null || true; else is_interrupted=1; fi
}
