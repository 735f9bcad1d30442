#!/usr/bin/env bash
# The caches that one run of .ci/run leaves for the next. Sourced by it, never run.
# shellcheck disable=SC2154 # uses the variables of lib.sh
set -euo pipefail

readonly crate_archives=$faasm_cache/ci-crates
# A run that fills a cache may take as long as one with empty caches.
readonly run_budget_minutes=75

short_hash() {
    sha256sum | cut -c -16
}

# Prints the path of this checkout's archive. The first part of its name changes if no crate can be reused, and the
# second if some cannot.
crate_archive() {
    local compiler dependencies
    compiler=$({
        rustc --version || true
        sed -n '/^#/d; /^\[profile.dev]/,/^"\*"/p' "$repo/Cargo.toml"
    } | short_hash)
    dependencies=$({
        grep '^checksum' "$repo/Cargo.lock"
        sed -n '/^faasm-/d; /^#/d; /^\[workspace.dependencies]/,/^\[profile.release]/p' "$repo/Cargo.toml"
    } | short_hash)
    echo "$crate_archives/$compiler-$dependencies.tar"
}

# A clean checkout reuses the third-party crates that an earlier run has built, but nothing of this project. If their
# versions have changed since, cargo rebuilds only those that are affected.
restore_crates() {
    local wanted archive
    wanted=$(crate_archive)
    archive=$(compgen -G "${wanted%-*}-*.tar" | head -n 1) || return 0
    mkdir -p "$target_directory"
    tar -xf "$archive" -C "$target_directory"
}

save_crates() {
    local archive
    archive=$(crate_archive)
    if [ -e "$archive" ]; then return; fi
    mkdir -p "$crate_archives"
    # The POSIX format keeps the exact modification times, which cargo compares.
    (cd "$target_directory" && tar -c --format=posix --exclude={,lib}'faasm[-_]*' debug/{.fingerprint,build} debug/deps/lib*) >"$archive.$$"
    rm -f "$crate_archives"/*.tar
    mv "$archive.$$" "$archive"
}

# fill_cache NAME MINUTES COMMAND... builds a toolchain that this run lacked, if the run has that many minutes to spare.
# It prints a line for the report, and fails if the build does.
fill_cache() {
    local spare=$((run_budget_minutes * 60 - SECONDS)) status=0
    if [ $spare -lt $(($2 * 60)) ]; then
        echo "$1 was NOT TESTED, and this run has no time to build its toolchain; \`./scripts/setup --all\` does that."
        return
    fi
    timeout --kill-after 10 $spare "${@:3}" >&2 &
    # timeout has its own process group, which Ctrl-C does not reach.
    trap 'kill $!; exit 130' INT TERM
    wait $! || status=$?
    trap - INT TERM
    case $status in
    0) echo "$1 was NOT TESTED. Its toolchain is now cached, so the next run tests it." ;;
    124 | 137) echo "$1 was NOT TESTED. The build of its toolchain ran out of time, and the next run resumes it." ;;
    *) fail "$1 was NOT TESTED, and the build of its toolchain FAILED with status $status; its error is above" ;;
    esac
}
