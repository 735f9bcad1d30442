#!/usr/bin/env bash
# Cached build steps. Sourced, never run.
#
# A step's key is a hash of its function and its inputs. The key is deleted before the step runs and stored when it has
# succeeded, so an interrupted build resumes at the step that was interrupted.
# shellcheck disable=SC2154 # shares its variables with ./build
set -euo pipefail

# The key of every step so far, and the steps that --check found to be missing or outdated.
declare -A step_keys=()
outdated_steps=()

# No command of a step runs for longer than this. The slowest takes five minutes on one core.
readonly command_seconds=3600

bounded() {
    local status=0
    timeout --foreground "$command_seconds" "$@" || status=$?
    if [ $status -eq 124 ]; then echo "$1 did not finish within $command_seconds s" >&2; fi
    return $status
}

# unpack NAME [TAR_ARGUMENT...] extracts a source into the working directory.
unpack() {
    local archive
    archive=$(fetch_source "$1")
    tar -xf "$archive" --no-same-owner --strip-components=1 "${@:2}"
}

# Prints what identifies an input: `@STEP` is another step, `source:NAME` is a section of sources.ini, an absolute path
# is a file or directory whose contents count, and anything else is a string.
describe_input() {
    if [[ $1 == @* ]]; then
        echo "${step_keys[${1#@}]}"
    elif [[ $1 == source:* ]]; then
        source_field "${1#source:}" sha256
    elif [[ $1 == /* && -d $1 ]]; then
        (cd "$1" && find . -type f -not -name '.*' -not -name '*.pyc' -print0 | sort -z | xargs -0 -r sha256sum)
    elif [[ $1 == /* && -f $1 ]]; then
        sha256sum <"$1"
    else
        echo "$1"
    fi
}

# Redraws a line with the elapsed time, until it is killed or the script exits.
show_elapsed() {
    local started=$SECONDS
    while kill -0 $$ 2>/dev/null; do
        printf '\r%s... %d s' "$1" $((SECONDS - started))
        sleep 1
    done
}

# Runs a function in an empty directory, with its output in a log. Exits if it fails.
run_step() {
    local name=$1 description=$2 function=$3 started=$SECONDS status ticker=
    local directory=$root/build/$name log=$root/logs/$name.log
    rm -rf "$directory"
    mkdir -p "$directory"
    if [ -t 1 ]; then
        show_elapsed "$description" 9>&- &
        ticker=$!
    else
        printf '%s... ' "$description"
    fi
    # In a condition, the function would continue after a command fails.
    set +e
    (
        set -e
        cd "$directory"
        "$function"
    ) >"$log" 2>&1 </dev/null
    status=$?
    set -e
    if [ -n "$ticker" ]; then
        kill "$ticker"
        printf '\r%s... ' "$description"
    fi
    if [ $status -ne 0 ]; then
        echo failed
        tail -n 20 "$log" | cut -c -400 >&2
        fail "the step '$name' failed; the full log is $log. Run the command again to resume from this step"
    fi
    echo "$((SECONDS - started)) s"
    rm -rf "$directory"
}

# step NAME DESCRIPTION FUNCTION INPUT... runs the function, unless it has already run with the same inputs.
step() {
    local name=$1 stamp=$root/steps/$1 key input
    key=$({
        declare -f "$3"
        for input in "${@:4}"; do describe_input "$input"; done
    } | sha256sum)
    step_keys[$name]=$key
    if [ -f "$stamp" ] && [ "$(<"$stamp")" = "$key" ]; then return; fi
    if [ "$check" = yes ]; then
        outdated_steps+=("$name")
        return
    fi
    rm -f "$stamp"
    run_step "$name" "$2" "$3"
    echo "$key" >"$stamp"
}

# rebuild_without STEP FILE... makes a step run again if one of its results has been deleted.
rebuild_without() {
    local file
    for file in "${@:2}"; do
        if [ -e "$file" ]; then continue; fi
        if [ "$check" = yes ]; then outdated_steps+=("$1"); else rm -f "$root/steps/$1"; fi
    done
}
