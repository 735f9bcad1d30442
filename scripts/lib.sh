#!/usr/bin/env bash
# What the scripts share. Sourced, never run.
set -euo pipefail

repo=$(cd -P "$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")/.." && pwd)
readonly repo
# shellcheck disable=SC2034 # used by the scripts
readonly faasm_cache="${FAASM_CACHE:-${XDG_CACHE_HOME:-${HOME:-/tmp}/.cache}/faasm}"
target_directory=$(cd "$repo" && realpath -ms "${CARGO_TARGET_DIR:-target}")
readonly target_directory
# The binary of the tests and of most demos.
# shellcheck disable=SC2034 # used by the scripts
readonly faasm="$target_directory/debug/faasm"

# A line that says what happens now.
say() {
    printf '\n==> %s\n' "$*"
}

fail() {
    printf '%s: %s\n' "$(basename "$0")" "$*" >&2
    exit 1
}

has() {
    command -v "$1" >/dev/null 2>&1
}

# rustup puts cargo where a shell that was open before does not look, or only after the system's older one.
find_cargo() {
    if [[ $(command -v cargo) =~ ^((/usr)?/bin/cargo)?$ ]] && [ -x "${HOME:-}/.cargo/bin/cargo" ]; then
        PATH=$HOME/.cargo/bin:$PATH
    fi
}
find_cargo

# Runs something as root: directly, or with sudo.
as_root() {
    if [ "$(id -u)" = 0 ]; then
        "$@"
    elif has sudo; then
        sudo "$@"
    else
        fail "this command requires root, and sudo is not installed: $*"
    fi
}

# Prints a directory of text files for the demos. Only Debian and its derivatives have the first.
sample_texts() {
    if [ -d /usr/share/common-licenses ]; then echo /usr/share/common-licenses; else echo "$repo/examples"; fi
}

# The comment on top of the running script is its help.
usage() {
    sed -n '2,/^[^#]/{s/^# \{0,1\}//p}' "$0"
}

# shellcheck disable=SC2120 # its options for cargo are optional
build() {
    say "Building faasm"
    # There are no examples. Asking for them selects the features that the tests turn on in the dependencies, which the
    # tests would otherwise build again.
    (cd "$repo" && cargo build --workspace --locked --bin faasm --examples "$@")
}
