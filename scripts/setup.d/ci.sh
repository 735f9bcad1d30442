#!/usr/bin/env bash
# The caches that one run of .ci/run leaves for the next. Sourced by the scripts in .ci, never run.
# shellcheck disable=SC2154 # uses the variables of lib.sh
set -euo pipefail

readonly crate_archives=$faasm_cache/ci-crates workspace_archives=$faasm_cache/ci-workspace
# Where .ci/enter mounts the checkout. Some tests hide or overlay /mnt, /run and /var.
readonly fixed_path=/opt/faasm-ci fixed_path_marker=$target_directory/built-at-fixed-path
# A run that fills a cache may use the whole budget of one with empty caches.
readonly run_budget_minutes=75

can_mount() {
    [ $EUID = 0 ] && [ -w "$(dirname $fixed_path)" ] && unshare --mount mount --bind "$repo" "$repo" 2>/dev/null
}

# Replaces this script with a run of the command at the fixed path, where the crates of other checkouts can be reused.
# Returns if the checkout is there already, has been built elsewhere, or cannot be mounted.
restart_at_fixed_path() {
    # Another target directory would not move with the checkout.
    if [ "$repo" = $fixed_path ] || [ "${CARGO_TARGET_DIR:-target}" != target ]; then return; fi
    if [ -e "$target_directory" ] && [ ! -e "$fixed_path_marker" ]; then return; fi
    if can_mount; then
        say "Running in a mount namespace, where $fixed_path is $repo; see .ci/enter --help" >&2
        exec "$repo/.ci/enter" "$@"
    fi
    echo "Continuing in $repo, because mounts are not permitted. Crates from other paths cannot be reused." >&2
}

# Makes later runs in this checkout return to the fixed path, where its crates are up to date.
mark_target_directory() {
    if [ "$repo" != $fixed_path ]; then return; fi
    mkdir -p "$target_directory"
    touch "$fixed_path_marker"
}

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
        sed -n '/^checksum/p' "$repo/Cargo.lock"
        sed -n '/^faasm-/d; /^#/d; /^\[workspace.dependencies]/,/^\[profile.release]/p' "$repo/Cargo.toml"
    } | short_hash)
    echo "$crate_archives/$compiler-$dependencies.tar"
}

# Prints the path of the archive of this project's crates. Its name covers what cargo does not notice: the paths of the
# checkout, which the code contains, the wrappers of rustc and rustdoc, the targets of links, and new settings of clippy.
workspace_archive() {
    local key
    key=$({
        crate_archive
        echo "$repo $target_directory"
        cd "$repo"
        cat Cargo.toml Cargo.lock {src,tests}/*/Cargo.toml .cargo/config.toml scripts/{test.d/rustc-wrapper,check.d/rustdoc}
        find . -path ./target -prune -o \( -type l -o -name '*clippy.toml' \) -printf '%p %l\n' | LC_ALL=C sort
    } | short_hash)
    echo "$workspace_archives/$key.tar"
}

source_times() {
    python3 -B "$repo/scripts/setup.d/source_times.py" "$1" "$repo" "$target_directory"
}

# A clean checkout reuses the third-party crates that an earlier run has built. If their versions have changed since,
# cargo rebuilds only those that are affected.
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

# Restores this project's crates into a new target directory. Cargo then rebuilds those whose sources have changed since
# the last run, and those that depend on them.
restore_workspace() {
    local archive
    archive=$(workspace_archive)
    # Results from the future would seem newer than every edit.
    if [ ! -e "$archive" ] || [ "$(stat -c %Y "$archive")" -gt "$(date +%s)" ]; then return; fi
    say "Reusing the unchanged crates of the last run"
    mkdir -p "$target_directory"
    if tar -xf "$archive" -C "$target_directory" && source_times restore; then return; fi
    echo "Rebuilding the workspace, because $archive could not be restored."
    rm -rf "$archive" "$target_directory"
    restore_crates
}

# Test executables and their empty `.rmeta` files have no `faasm` prefix.
list_workspace_results() {
    find . -maxdepth 1 -name source-times.json -o -name .rustdoc_fingerprint.json -o -name doc
    find debug/{.fingerprint,build} -maxdepth 1 -name 'faasm[-_]*'
    find debug/deps -maxdepth 1 -type f \( -name 'libfaasm[-_]*' -o ! -name '*.*' -o -name '*.d' -o -empty \)
}

# A failure only makes the next run slower, so it does not fail this one.
save_workspace() {
    local archive
    archive=$(workspace_archive)
    mkdir -p "$workspace_archives"
    # Each has gigabytes, so only one other is kept. A run that was killed leaves a partial archive.
    find "$workspace_archives" -name '*.tar' -printf '%T@ %p\n' | sort -rn | tail -n +2 | cut -d ' ' -f 2- | xargs -rd '\n' rm -f
    find "$workspace_archives" -name '*.partial' -mmin +60 -delete
    if source_times save &&
        (cd "$target_directory" && list_workspace_results | tar -c --format=posix --files-from -) >"$archive.$$.partial"; then
        mv "$archive.$$.partial" "$archive"
    else
        rm -f "$archive.$$.partial"
        echo "The next run will rebuild more, because $archive could not be saved."
    fi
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
