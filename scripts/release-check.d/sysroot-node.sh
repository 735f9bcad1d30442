#!/usr/bin/env bash
# Runs a node on the oldest supported glibc, natively or under emulation. Sourced after lib.sh, never run.
# shellcheck disable=SC2154 # uses the variables of lib.sh
set -euo pipefail

# shellcheck source=sdk/toolchains/packages.sh
source "$repo/sdk/toolchains/packages.sh"
# shellcheck source=scripts/package.d/sysroot.sh
source "$repo/scripts/package.d/sysroot.sh"

# These allow for emulation on a busy machine.
readonly node_start_seconds=300 node_stop_seconds=120

# Starts a node with the given command, runs deployed-programs on it, and stops it. Its log stays in the step's directory.
run_programs_on_node() ( # CLIENT OPTIONS_FILE COMMAND...
    local log=$step_dir/node.log deadline=$((SECONDS + node_start_seconds))
    : >"$log"
    "${@:3}" node --bootstrap --data-dir "$work/node" --http 127.0.0.1:0 --quic 127.0.0.1:0 --options "$2" \
        </dev/null >>"$log" 2>&1 &
    node=$!
    trap 'kill -KILL "$node" 2>/dev/null' EXIT
    until [[ $(<"$log") =~ node\ started\ http=([0-9.:]+) ]]; do
        kill -0 "$node" 2>/dev/null || fail "the node exited while starting: $(tail -n 20 "$log")"
        ((SECONDS < deadline)) || fail "the node has not started after $node_start_seconds s; see $log"
        sleep 1
    done
    export FAASM_CLUSTER=http://${BASH_REMATCH[1]} FAASM_TOKEN=$work/node/admin.token
    "$repo/scripts/release-check.d/deployed-programs" "$1"
    say "The same binary as a client"
    timeout $node_stop_seconds "${@:3}" nodes

    kill "$node"
    timeout $node_stop_seconds tail --pid "$node" -f /dev/null ||
        fail "the node has not stopped after $node_stop_seconds s; see $log"
    trap - EXIT
    wait "$node" || fail "the node exited with code $?; see $log"
    "$repo/tests/kit/report-panics" "$log"
)
