#!/usr/bin/env bash
# Runs the steps of the set-up side by side, times them and shows their progress. Sourced after lib.sh, never run.
set -euo pipefail

# A log file cannot redraw a line, so it gets a new one at this interval.
readonly log_interval_seconds=60
# How much of the output is printed after a failure.
readonly failure_lines=400

# Prints a number of seconds as M:SS.
minutes_and_seconds() {
    printf '%d:%02d' $(($1 / 60)) $(($1 % 60))
}

# phase NAME COMMAND... runs a command. If it succeeds, its duration is appended to the file $FAASM_PHASES, if any.
phase() {
    local started=$SECONDS
    "${@:2}"
    printf '%7s  %s\n' "$(minutes_and_seconds $((SECONDS - started)))" "$1" >>"${FAASM_PHASES:-/dev/null}"
}

# side_by_side FIRST SECOND runs two functions at once, and fails if either does. Unlike a background job, both sides of
# a pipeline receive Ctrl-C. Nothing is sent through the pipe.
side_by_side() {
    local statuses
    set +e
    (set -e && "$1" >&2) | (set -e && "$2")
    statuses=("${PIPESTATUS[@]}")
    set -e
    [ "${statuses[0]}" = 0 ] || fail "the step ${1//_/ } has failed; its error is above, among the output of another step"
    [ "${statuses[1]}" = 0 ] || exit "${statuses[1]}"
}

# Reads the output of the steps. Prints their headings and warnings, and one line that says how far cargo is.
show_progress() {
    local line erase='' status='Working' started=$SECONDS shown=$SECONDS elapsed
    if [ -t 1 ]; then erase=$'\e[K'; fi
    # A status above 128 means that the time is up.
    while IFS= read -r -t 1 line || [ $? -gt 128 ]; do
        if [[ $line =~ Building\ \[.*\]\ ([0-9]+)/([0-9]+)(: [^[:cntrl:]]*[^[:cntrl:] ])? ]]; then
            status="Building: step ${BASH_REMATCH[1]} of ${BASH_REMATCH[2]}${BASH_REMATCH[3]}"
        elif [[ $line == *' Finished '* ]]; then
            status='Installing'
        elif [[ $line =~ ^(==\>\ |Continuing|The\ build\ failed|setup:\ ) ]]; then
            echo "$erase$line"
        fi
        elapsed=$(minutes_and_seconds $((SECONDS - started)))
        if [ -n "$erase" ]; then
            printf '%s%.79s\r' "$erase" "[$elapsed] $status"
        elif [ $((SECONDS - shown)) -ge $log_interval_seconds ]; then
            shown=$SECONDS
            echo "[$elapsed] $status"
        fi
    done
    printf '%s' "$erase"
}

# with_progress LOG FUNCTION runs a function with its output in a file, and prints the end of that if it fails.
with_progress() {
    local status
    mkdir -p "$(dirname "$1")"
    set +e
    (
        set -e
        export CARGO_TERM_PROGRESS_WHEN=always CARGO_TERM_PROGRESS_WIDTH=100 CARGO_TERM_COLOR=never
        "$2"
    ) 2>&1 | stdbuf -o0 tr '\r' '\n' | tee "$1" | show_progress
    status=${PIPESTATUS[0]}
    set -e
    if [ "$status" = 0 ]; then return; fi
    grep -vE '^ *(Building \[|Compiling |Download|$)' "$1" | tail -n $failure_lines >&2 || true
    fail "the set-up has failed; its full output is in $1"
}
